//! The undo log: old contents of blocks that changed before their piece was reflinked.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use disk::folder::{File, Folder};
use parking_lot::Mutex;

use super::transfer;
use crate::limits::{SNAPSHOT_COPY_FREE_MIN, SNAPSHOT_UNDO_BLOCKS_MAX, SNAPSHOT_UNDO_CHANGE_MAX};

const BLOCK_BYTES: u64 = 4096;

#[derive(Debug)]
pub(super) struct UndoLog {
    /// A scratch file without a name. It has one slot for each block.
    file: Arc<dyn File>,
    /// Size of the image.
    size: u64,
    used: AtomicU32,
    /// The slot of each block. An entry never changes.
    slots: Mutex<BTreeMap<u64, u32>>,
}

fn blocks(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / BLOCK_BYTES..bytes.end.div_ceil(BLOCK_BYTES)
}

impl UndoLog {
    pub(super) fn new(file: Arc<dyn File>, size: u64) -> Self {
        Self {
            file,
            size,
            used: AtomicU32::new(0),
            slots: Mutex::default(),
        }
    }

    fn bytes(&self, blocks: &Range<u64>) -> Range<u64> {
        blocks.start * BLOCK_BYTES..self.size.min(blocks.end * BLOCK_BYTES)
    }

    /// Whether the log has all blocks of a range.
    pub(super) fn has(&self, bytes: &Range<u64>) -> bool {
        let slots = self.slots.lock();
        blocks(bytes).all(|block| slots.contains_key(&block))
    }

    /// Logs the blocks of a range. Returns `false` if the range is too long, or the log or the file system
    /// too full. `is_saved` tells whether the piece at an offset is saved. Blocks.
    pub(super) fn add(
        &self,
        image: &dyn File,
        folder: &dyn Folder,
        bytes: &Range<u64>,
        is_saved: impl Fn(u64) -> bool,
    ) -> io::Result<bool> {
        if bytes.end - bytes.start > SNAPSHOT_UNDO_CHANGE_MAX {
            return Ok(false);
        }
        let blocks = blocks(bytes);
        let Some(first) = self.allocate(&blocks, folder.free()?) else {
            return Ok(false);
        };
        let old = transfer::read(image, &self.bytes(&blocks))?;
        self.file.write_at(&old, u64::from(first) * BLOCK_BYTES)?;
        // A change starts only after its block is logged or saved, so a block that is neither was read intact.
        let mut slots = self.slots.lock();
        for (block, slot) in blocks.zip(first..) {
            if !is_saved(block * BLOCK_BYTES) {
                slots.entry(block).or_insert(slot);
            }
        }
        Ok(true)
    }

    /// The first of the slots for `blocks`. Leaves the free space that [`Self::apply`] needs for all slots.
    fn allocate(&self, blocks: &Range<u64>, free: u64) -> Option<u32> {
        let room = free.saturating_sub(SNAPSHOT_COPY_FREE_MIN) / BLOCK_BYTES;
        let grow = |used| {
            let used = u64::from(used) + (blocks.end - blocks.start);
            u32::try_from(used)
                .ok()
                .filter(|_| used <= room.min(SNAPSHOT_UNDO_BLOCKS_MAX))
        };
        self.used
            .try_update(Ordering::SeqCst, Ordering::SeqCst, grow)
            .ok()
    }

    /// Fails if a write to the log was lost, in which case [`Self::apply`] may have read wrong data. Blocks.
    pub(super) fn verify(&self) -> io::Result<()> {
        match self.used.load(Ordering::SeqCst) {
            0 => Ok(()),
            _ => self.file.sync(),
        }
    }

    /// Frees the log's space. The log must not be applied afterwards. Blocks.
    pub(super) fn clear(&self) {
        let _ = self.file.set_len(0);
    }

    /// Writes the first logged block from `offset` on to the snapshot, and returns its end. Blocks.
    pub(super) fn apply(&self, snapshot: &dyn File, offset: u64) -> io::Result<Option<u64>> {
        let slots = self.slots.lock();
        let Some((&block, &slot)) = slots.range(offset.div_ceil(BLOCK_BYTES)..).next() else {
            return Ok(None);
        };
        drop(slots);
        let bytes = self.bytes(&(block..block + 1));
        let (start, len) = (u64::from(slot) * BLOCK_BYTES, bytes.end - bytes.start);
        let old = transfer::read(self.file.as_ref(), &(start..start + len))?;
        // A write to a shared block would make XFS reserve 128 KiB.
        snapshot.zero(bytes.start, len)?;
        transfer::write_sparse(snapshot, &old, bytes.start)?;
        Ok(Some(bytes.end))
    }
}

#[cfg(test)]
mod tests {
    use disk::folder::LocalFolder;

    use super::*;

    /// A log, and its image with two blocks of ones.
    fn log(folder: &LocalFolder) -> (UndoLog, Arc<dyn File>) {
        folder.replace("image", &[1; 8192]).unwrap();
        let image = folder.open("image", true).unwrap();
        let file = folder.create("log", image.as_ref()).unwrap();
        (UndoLog::new(file, 8192), image)
    }

    #[test]
    fn a_late_read_does_not_replace_logged_or_saved_blocks() {
        let directory = tempfile::tempdir().unwrap();
        let folder = LocalFolder::beside(&directory.path().join("image"));
        let (log, image) = log(&folder);
        let add = |bytes| log.add(image.as_ref(), &folder, &bytes, |offset| offset >= 4096);
        assert!(add(0..512).unwrap());
        image.write_at(&[2; 8192], 0).unwrap();
        assert!(add(0..8192).unwrap());
        assert_eq!(log.apply(image.as_ref(), 0).unwrap(), Some(4096));
        assert_eq!(log.apply(image.as_ref(), 4096).unwrap(), None);
        assert_eq!(
            folder.read("image").unwrap(),
            [[1; 4096], [2; 4096]].concat()
        );
    }

    #[test]
    fn the_undo_log_is_limited_by_its_size_and_by_free_space() {
        let directory = tempfile::tempdir().unwrap();
        let (log, _) = log(&LocalFolder::beside(&directory.path().join("image")));
        let free = SNAPSHOT_COPY_FREE_MIN + 2 * BLOCK_BYTES;
        assert_eq!(log.allocate(&(0..2), free), Some(0));
        assert_eq!(log.allocate(&(0..1), free), None);
        assert_eq!(
            log.allocate(&(2..SNAPSHOT_UNDO_BLOCKS_MAX), u64::MAX),
            Some(2)
        );
        assert_eq!(log.allocate(&(0..1), u64::MAX), None);
    }
}
