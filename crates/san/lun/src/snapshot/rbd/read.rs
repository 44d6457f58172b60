//! Reads RBD snapshots and their differences, on any gateway.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ceph::{Image, Pool, Precision, block_on};
use disk::folder::File;
use ring::Buffer;

use super::snapshot_name;
use crate::limits::RBD_EXACT_CHANGES_MAX;
use crate::snapshot::error::Error;
use crate::snapshot::reader::{Decrypt, Reader};
use crate::snapshot::snapshots::Snapshots;
use crate::tracking::{Changes, CheckpointId};

impl Snapshots {
    /// Opens an RBD snapshot, on which the caller holds a lease. Blocks.
    pub fn rbd_reader(
        self: &Arc<Self>,
        pool: &Pool,
        image: &str,
        id: CheckpointId,
        decrypt: Option<Decrypt>,
    ) -> Result<Reader, Error> {
        let size = self.state.lock().catalogue.record(id)?.1.size;
        let image = pool.open_snapshot(image, &snapshot_name(id), true)?;
        let allocated = block_on(image.changes(None, 0..size, Precision::Objects))?;
        let file = Arc::new(SnapshotFile {
            image,
            size,
            allocated,
        });
        Ok(self.new_reader(id, size, file, decrypt))
    }

    /// The blocks that differ between two RBD snapshots. `None` if RBD cannot compare them. Blocks.
    pub fn rbd_changes(
        &self,
        pool: &Pool,
        image: &str,
        since: CheckpointId,
        until: CheckpointId,
    ) -> Result<Option<Changes>, Error> {
        let catalogue = self.catalogue();
        let (Ok((first, old)), Ok((last, new))) =
            (catalogue.record(since), catalogue.record(until))
        else {
            return Ok(None);
        };
        if first > last || old.rollbacks != new.rollbacks {
            return Ok(None);
        }
        let (image, since) = (
            pool.open_snapshot(image, &snapshot_name(until), true)?,
            snapshot_name(since),
        );
        let diff = |range, precision| block_on(image.changes(Some(&since), range, precision));
        let objects = diff(0..new.size, Precision::Objects)?;
        if objects.iter().map(|run| run.end - run.start).sum::<u64>() > RBD_EXACT_CHANGES_MAX {
            return Ok(Some(Changes::of_ranges(new.size, objects)));
        }
        let mut exact = Vec::new();
        for run in objects {
            exact.extend(diff(run, Precision::Bytes)?);
        }
        Ok(Some(Changes::of_ranges(new.size, exact)))
    }
}

/// An RBD snapshot as a read-only sparse file.
#[derive(Debug)]
struct SnapshotFile {
    image: Image,
    size: u64,
    allocated: Vec<Range<u64>>,
}

impl SnapshotFile {
    fn next_run(&self, offset: u64) -> Option<&Range<u64>> {
        self.allocated
            .get(self.allocated.partition_point(|run| run.end <= offset))
    }
}

fn read_only() -> io::Result<()> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl File for SnapshotFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.size)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let len = buffer.len();
        buffer.copy_from_slice(&block_on(self.image.read(
            offset,
            len,
            Buffer::zeroed(len),
        ))?);
        Ok(())
    }

    fn seek_data(&self, offset: u64) -> io::Result<Option<u64>> {
        Ok(self.next_run(offset).map(|run| run.start.max(offset)))
    }

    fn seek_hole(&self, offset: u64) -> io::Result<u64> {
        let run = self.next_run(offset).filter(|run| run.start <= offset);
        Ok(run.map_or(offset, |run| run.end))
    }

    fn extents(&self) -> Option<u64> {
        None
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        read_only()
    }

    fn zero(&self, _: u64, _: u64) -> io::Result<()> {
        read_only()
    }

    fn clone_range(&self, _: &dyn File, _: u64, _: u64) -> io::Result<()> {
        read_only()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only()
    }
}
