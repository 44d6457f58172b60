//! Returns a device to the contents of a snapshot.

use std::ops::Range;
use std::sync::Arc;

use disk::Extent;
use disk::folder::File;
use san_config::snapshot::SnapshotMethod;

use super::error::{Error, ErrorKind};
use super::reader::Reader;
use super::snapshots::Snapshots;
use super::transfer::{self, PIECE_BYTES, Progress, next_data, split};
use crate::tracking::{Changes, REGION_BYTES};

impl Snapshots {
    /// Records the intent, restores the data, and clears the intent. Space beyond a smaller snapshot
    /// becomes zeros. Also resumes or replaces an unfinished rollback, and cannot be canceled. No I/O may
    /// run on the device.
    ///
    /// # Errors
    /// The device is unchanged, unless [`Snapshots::pending_rollback`] names a snapshot.
    pub fn rollback(self: &Arc<Self>, name: &str, progress: Progress<'_>) -> Result<(), Error> {
        self.restore(name, progress)
            .map_err(self.failed_to("roll back to", name))
    }

    fn restore(self: &Arc<Self>, name: &str, progress: Progress<'_>) -> Result<(), Error> {
        let (snapshot, image) = (self.open_reader(name, None)?, self.image()?);
        let (file, size) = (image.file.as_ref(), image.disk.geometry().bytes());
        if snapshot.size() > size {
            let reason = "the snapshot is larger than the device; grow the device first";
            return Err(ErrorKind::Invalid.because(reason));
        }
        if image.disk.features().read_only {
            return Err(ErrorKind::Invalid.because("the device is read-only"));
        }
        self.record_intent(name)?;
        let report = |done| _ = progress(done, size);
        // Reflinks can fail between files that were moved or have different attributes.
        if self.method()? == SnapshotMethod::Copy
            || self.reflink_changes(&snapshot, file, &report).is_err()
        {
            self.copy_differences(&snapshot, file, &report)?;
        }
        if snapshot.size() < size {
            self.before_change(&(snapshot.size()..size))?;
            file.zero(snapshot.size(), size - snapshot.size())?;
        }
        file.sync()?;
        self.save_intent(None)
    }

    fn save_intent(&self, name: Option<String>) -> Result<(), Error> {
        self.update(|catalogue| {
            catalogue.rollback = name;
            Ok(())
        })
    }

    /// A save that fails may still have reached the disk. Unless it can be undone, the rollback counts as
    /// pending: otherwise the next start would run it over newer writes.
    fn record_intent(&self, name: &str) -> Result<(), Error> {
        self.save_intent(Some(name.to_owned()))
            .inspect_err(|error| {
                if self.save_intent(self.pending_rollback()).is_err()
                    && error.kind != ErrorKind::NoSpace
                {
                    self.record(|catalogue| catalogue.rollback = Some(name.to_owned()));
                }
            })
    }

    /// Does what the layers do before a write.
    fn before_change(&self, range: &Range<u64>) -> Result<(), Error> {
        let (offset, len) = (range.start, range.end - range.start);
        let tracker = self.tracker();
        self.image()?;
        self.captures.preserve(&[Extent { offset, len }]);
        if let Some(tracker) = tracker {
            tracker.mark(&[Extent { offset, len }]);
        }
        Ok(())
    }

    fn reflink_changes(
        &self,
        snapshot: &Reader,
        image: &dyn File,
        report: &dyn Fn(u64),
    ) -> Result<(), Error> {
        let changes = match self.tracker() {
            Some(tracker) => tracker.changes(snapshot.checkpoint(), None),
            None => Changes::everything(snapshot.size()),
        };
        for Extent { offset, len } in changes.extents(0) {
            for part in split(offset..snapshot.size().min(offset + len), REGION_BYTES) {
                self.before_change(&part)?;
                transfer::reflink(snapshot.file(), image, &part)?;
                report(part.end);
            }
        }
        Ok(())
    }

    /// Compares contents, because tracking misses other programs' writes to a block device.
    fn copy_differences(
        &self,
        snapshot: &Reader,
        image: &dyn File,
        report: &dyn Fn(u64),
    ) -> Result<(), Error> {
        let mut rest = 0..snapshot.size();
        loop {
            let data = next_data(snapshot.file(), &rest)?.min(next_data(image, &rest)?);
            if data == rest.end {
                return Ok(());
            }
            let start = data - data % PIECE_BYTES;
            let piece = start..rest.end.min(start + PIECE_BYTES);
            let wanted = transfer::read(snapshot.file(), &piece)?;
            if !transfer::read(image, &piece).is_ok_and(|found| found == wanted) {
                self.before_change(&piece)?;
                image.zero(start, piece.end - start)?;
                transfer::write_sparse(image, &wanted, start)?;
            }
            rest.start = piece.end;
            report(piece.end);
        }
    }
}
