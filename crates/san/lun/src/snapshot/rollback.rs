//! Returns a device to the contents of a snapshot.

use std::ops::Range;
use std::sync::Arc;

use disk::Extent;
use disk::folder::File;
use san_config::snapshot::SnapshotMethod;

use super::error::{Error, ErrorKind};
use super::reader::Reader;
use super::snapshots::Snapshots;
use super::transfer::{self, PIECE_BYTES, Progress, next_data};

const REFLINK_STEP: u64 = 8 * PIECE_BYTES;
/// Extents that share one sync of the write-intent bitmap.
const EXTENTS_PER_MARK: usize = 1 << 16;

/// Reports the bytes done, and fails after a cancellation.
type Report<'a> = &'a dyn Fn(u64) -> Result<(), Error>;

impl Snapshots {
    /// Records the intent, restores the data, and clears the intent. Space beyond a smaller snapshot
    /// becomes zeros. Also resumes or replaces an unfinished rollback. Canceling leaves the rollback
    /// pending. No I/O may run on the device.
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
        let report = |done| transfer::proceed(progress(done, size));
        // From this report on, the caller knows that the rollback outlives a crash.
        report(0)?;
        let reflinks = self.method()? == SnapshotMethod::Reflink;
        match reflinks.then(|| self.reflink_all(&snapshot, file, &report)) {
            Some(Ok(())) => {}
            Some(Err(error)) if error.kind == ErrorKind::Cancelled => return Err(error),
            // Reflinks can fail between files that were moved or have different attributes.
            _ => self.copy_differences(&snapshot, file, &report)?,
        }
        if snapshot.size() < size {
            self.before_change(&(snapshot.size()..size))?;
            file.zero(snapshot.size(), size - snapshot.size())?;
        }
        file.sync()?;
        self.state.lock().rolled_back = Some(name.to_owned());
        self.save_intent(None)
    }

    /// The snapshot of the rollback that is pending, or else of the last one that this process finished.
    pub fn last_rollback(&self) -> Option<String> {
        let state = self.state.lock();
        state
            .catalogue
            .rollback
            .clone()
            .or_else(|| state.rolled_back.clone())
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
        let tracker = self.tracker();
        self.image()?;
        self.captures.preserve(&[extent(range)]);
        if let Some(tracker) = tracker {
            tracker.mark(&[extent(range)]);
        }
        Ok(())
    }

    /// Marks only the tracked changes, but reflinks all data. So the result is right even after writes by
    /// another program, and costs no more than a snapshot.
    fn reflink_all(
        &self,
        snapshot: &Reader,
        image: &dyn File,
        report: Report<'_>,
    ) -> Result<(), Error> {
        if let Some(tracker) = self.tracker() {
            let changes = tracker.changes(snapshot.checkpoint(), None);
            let mut extents = changes.extents(0).peekable();
            while extents.peek().is_some() {
                tracker.mark(&Vec::from_iter(extents.by_ref().take(EXTENTS_PER_MARK)));
            }
        }
        for_each_part(snapshot, image, REFLINK_STEP, |part| {
            self.image()?;
            self.captures.preserve(&[extent(part)]);
            transfer::reflink(snapshot.file(), image, part)?;
            report(part.end)
        })
    }

    fn copy_differences(
        &self,
        snapshot: &Reader,
        image: &dyn File,
        report: Report<'_>,
    ) -> Result<(), Error> {
        for_each_part(snapshot, image, PIECE_BYTES, |piece| {
            let wanted = transfer::read(snapshot.file(), piece)?;
            if !transfer::read(image, piece).is_ok_and(|found| found == wanted) {
                self.before_change(piece)?;
                image.zero(piece.start, piece.end - piece.start)?;
                transfer::write_sparse(image, &wanted, piece.start)?;
            }
            report(piece.end)
        })
    }
}

const fn extent(range: &Range<u64>) -> Extent {
    let (offset, len) = (range.start, range.end - range.start);
    Extent { offset, len }
}

/// Visits the parts of `step` bytes in which the snapshot or the image has data.
fn for_each_part(
    snapshot: &Reader,
    image: &dyn File,
    step: u64,
    visit: impl Fn(&Range<u64>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut rest = 0..snapshot.size();
    loop {
        let data = next_data(snapshot.file(), &rest)?.min(next_data(image, &rest)?);
        if data == rest.end {
            return Ok(());
        }
        let start = data - data % step;
        rest.start = rest.end.min(start + step);
        visit(&(start..rest.start))?;
    }
}
