//! The contents of a device at a cut, while they are being saved piece by piece.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use disk::Extent;
use disk::folder::{File, Folder};
use parking_lot::{Condvar, Mutex};
use san_config::snapshot::SnapshotMethod;

use super::error::{Error, ErrorKind};
use super::pace::Pace;
use super::transfer::{self, PIECE_BYTES};
use super::undo::UndoLog;
use crate::limits::SNAPSHOT_COPY_FREE_MIN;

/// Bytes of a step that count as one block of the undo log, because both take about the same time.
const STEP_BYTES_PER_BLOCK: u64 = 64 << 10;

const SAVE_FAILED: &str = "cannot save the device's data";

/// One bit for each piece.
#[derive(Debug)]
struct Pieces(Vec<AtomicU64>);

impl Pieces {
    fn new(size: u64) -> Self {
        let words = 0..size.div_ceil(64 * PIECE_BYTES);
        Self(words.map(|_| AtomicU64::new(0)).collect())
    }

    fn word(&self, piece: u64) -> &AtomicU64 {
        &self.0[usize::try_from(piece / 64).unwrap_or(usize::MAX)]
    }

    fn has(&self, piece: u64) -> bool {
        self.word(piece).load(Ordering::SeqCst) >> (piece % 64) & 1 == 1
    }

    fn add(&self, piece: u64) {
        self.word(piece)
            .fetch_or(1 << (piece % 64), Ordering::SeqCst);
    }
}

#[derive(Debug)]
pub(super) struct Capture {
    pub(super) file: Arc<dyn File>,
    pub(super) size: u64,
    image: Arc<dyn File>,
    folder: Arc<dyn Folder>,
    method: SnapshotMethod,
    /// Pieces that may change on the device: they are in `file`, or released.
    saved: Pieces,
    released: Pieces,
    /// Present with reflinks. Its blocks may also change on the device.
    undo: Option<UndoLog>,
    /// Set by each change, and cleared by the filler.
    changed: AtomicBool,
    /// Pieces that a thread is saving.
    claimed: Mutex<Vec<Range<u64>>>,
    claim_ended: Condvar,
    /// The last hole found in `image`. It stays valid for unsaved pieces.
    hole: Mutex<Range<u64>>,
    failure: OnceLock<Error>,
}

impl Capture {
    /// Creates the sparse file `name`. Blocks.
    pub(super) fn create(
        folder: &Arc<dyn Folder>,
        name: &str,
        image: &Arc<dyn File>,
        size: u64,
        method: SnapshotMethod,
    ) -> io::Result<Arc<Self>> {
        let mut undo = None;
        if method == SnapshotMethod::Reflink {
            // The log borrows the name, so that a crash or failure leaves no other file to clean up.
            undo = Some(UndoLog::new(folder.create(name, image.as_ref())?, size));
            folder.remove(name)?;
        }
        let file = folder.create(name, image.as_ref())?;
        file.set_len(size)?;
        Ok(Arc::new(Self {
            file,
            size,
            image: Arc::clone(image),
            folder: Arc::clone(folder),
            method,
            saved: Pieces::new(size),
            released: Pieces::new(size),
            undo,
            changed: AtomicBool::new(false),
            claimed: Mutex::default(),
            claim_ended: Condvar::new(),
            hole: Mutex::default(),
            failure: OnceLock::new(),
        }))
    }

    /// Fails the snapshot. Changes no longer wait for it.
    pub(super) fn fail(&self, error: Error) {
        let _claimed = self.claimed.lock();
        self.failure.get_or_init(|| error);
        self.claim_ended.notify_all();
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    fn range(&self, extent: Extent) -> Range<u64> {
        let end = extent.offset.saturating_add(extent.len).min(self.size);
        extent.offset.min(end)..end
    }

    fn is_saved(&self, offset: u64) -> bool {
        self.saved.has(offset / PIECE_BYTES)
    }

    fn may_change(&self, bytes: Range<u64>) -> bool {
        let is_logged = |part| self.undo.as_ref().is_some_and(|undo| undo.has(&part));
        transfer::split(bytes, PIECE_BYTES).all(|part| self.is_saved(part.start) || is_logged(part))
    }

    fn bytes(&self, pieces: &Range<u64>) -> Range<u64> {
        pieces.start * PIECE_BYTES..self.size.min(pieces.end * PIECE_BYTES)
    }

    /// Whether a change must wait for [`Self::preserve`].
    pub(super) fn needs(&self, extents: &[Extent]) -> bool {
        self.changed.store(true, Ordering::Relaxed);
        let may_change = |extent: &Extent| self.may_change(self.range(*extent));
        self.failure.get().is_none() && !extents.iter().all(may_change)
    }

    /// Saves the old data of a change, or fails the snapshot. Blocks.
    pub(super) fn preserve(&self, extents: &[Extent]) {
        let save = |extent: &Extent| self.preserve_range(self.range(*extent));
        if let Err(error) = extents.iter().try_for_each(save) {
            self.fail(error);
        }
    }

    fn preserve_range(&self, bytes: Range<u64>) -> Result<(), Error> {
        self.check()?;
        if self.may_change(bytes.clone()) {
            return Ok(());
        }
        if let Some(undo) = &self.undo {
            let (image, folder) = (self.image.as_ref(), self.folder.as_ref());
            let logged = undo.add(image, folder, &bytes, |offset| self.is_saved(offset));
            if logged.map_err(|error| Error::from(error).context(SAVE_FAILED))? {
                return Ok(());
            }
        }
        let pieces = bytes.start / PIECE_BYTES..bytes.end.div_ceil(PIECE_BYTES);
        self.save(pieces, &mut Pace::new(None), &|_| true)
    }

    /// Saves all pieces. `progress` receives the bytes done. Blocks.
    pub(super) fn fill(&self, progress: &dyn Fn(u64) -> bool) -> Result<(), Error> {
        let mut pace = Pace::new(self.undo.as_ref().map(|_| &self.changed));
        self.save(0..self.size.div_ceil(PIECE_BYTES), &mut pace, progress)?;
        let Some(undo) = &self.undo else {
            return Ok(());
        };
        // Every piece is saved, so the log has all blocks that changed before their reflink.
        let mut next = undo.apply(self.file.as_ref(), 0)?;
        while next.is_some() {
            self.check()?;
            self.check_space()?;
            let count = pace.step / STEP_BYTES_PER_BLOCK;
            let apply = |next: Option<u64>, _| {
                next.map_or(Ok(None), |offset| undo.apply(self.file.as_ref(), offset))
            };
            next = pace.run(|| (0..count).try_fold(next, apply))?;
            transfer::proceed(progress(self.size))?;
        }
        undo.verify()?;
        self.check()
    }

    /// Frees the space of the undo log, after the fill has ended or was canceled. Blocks.
    pub(super) fn clear_log(&self) {
        if let Some(undo) = &self.undo {
            undo.clear();
        }
    }

    fn save(
        &self,
        mut pieces: Range<u64>,
        pace: &mut Pace<'_>,
        progress: &dyn Fn(u64) -> bool,
    ) -> Result<(), Error> {
        while let Some(run) = self.claim(&pieces, pace.pieces()) {
            match self.save_run(&run, pace) {
                Ok(()) => run.clone().for_each(|piece| self.saved.add(piece)),
                Err(error) => {
                    self.fail(error.context(SAVE_FAILED));
                    // Writes to the device may need the space.
                    let _ = self.file.set_len(0);
                }
            }
            self.unclaim(&run);
            pieces.start = run.end;
            transfer::proceed(progress(self.bytes(&run).end))?;
        }
        self.check()
    }

    /// Claims the first unsaved pieces, at most `count`. Waits if another thread is saving the first one.
    fn claim(&self, pieces: &Range<u64>, count: u64) -> Option<Range<u64>> {
        let mut start = pieces.start;
        let mut claimed = self.claimed.lock();
        while self.failure.get().is_none() {
            start = (start..pieces.end).find(|piece| !self.saved.has(*piece))?;
            let is_taken = |piece: &u64| {
                self.saved.has(*piece) || claimed.iter().any(|run| run.contains(piece))
            };
            let limit = pieces.end.min(start + count);
            let end = (start..limit).find(is_taken).unwrap_or(limit);
            if end > start {
                claimed.push(start..end);
                return Some(start..end);
            }
            self.claim_ended.wait(&mut claimed);
        }
        None
    }

    fn unclaim(&self, run: &Range<u64>) {
        self.claimed.lock().retain(|other| other != run);
        self.claim_ended.notify_all();
    }

    /// Saves claimed pieces. If they are in a hole, the rest of the hole also counts as saved: an unsaved
    /// piece has not changed since the cut, so it was a hole then. The undo log has the exceptions.
    fn save_run(&self, run: &Range<u64>, pace: &mut Pace<'_>) -> Result<(), Error> {
        let (image, bytes) = (self.image.as_ref(), self.bytes(run));
        let data = transfer::next_data(image, &(bytes.start..self.size))?;
        if data >= bytes.end {
            let claimed = self.claimed.lock();
            let mut hole = run.end..data / PIECE_BYTES;
            // Another thread may still read its pieces, so only that thread may release them for changes.
            for other in claimed.iter().filter(|other| other.start >= run.end) {
                hole.end = hole.end.min(other.start);
            }
            hole.for_each(|piece| self.saved.add(piece));
            return Ok(());
        }
        if self.method == SnapshotMethod::Copy {
            self.check_space()?;
        }
        let mut done = data - data % PIECE_BYTES;
        while done < bytes.end {
            let part = done..bytes.end.min(done + pace.step);
            done = part.end;
            pace.run(|| transfer::fill(self.method, image, self.file.as_ref(), part))?;
        }
        Ok(())
    }

    fn check_space(&self) -> Result<(), Error> {
        if self.folder.free()? < SNAPSHOT_COPY_FREE_MIN {
            let path = self.folder.path().display();
            let minimum = SNAPSHOT_COPY_FREE_MIN >> 20;
            let reason = format!("no space left in {path}: a copy must leave {minimum} MiB free");
            return Err(ErrorKind::NoSpace.because(reason));
        }
        Ok(())
    }

    /// Runs `look` on the file that has the piece at `offset` as it was at the cut. Blocks.
    pub(super) fn inspect<T>(
        &self,
        offset: u64,
        mut look: impl FnMut(&dyn File) -> io::Result<T>,
    ) -> io::Result<T> {
        let piece = offset / PIECE_BYTES;
        // A change starts only after its piece is saved, so a piece that is unsaved after the read was intact.
        let live = (!self.saved.has(piece)).then(|| look(self.image.as_ref()));
        let live = live.filter(|_| !self.saved.has(piece));
        let found = live.unwrap_or_else(|| look(self.file.as_ref()));
        let failed =
            |error: Error| io::Error::other(error.context("the temporary snapshot failed"));
        self.check().map_err(failed)?;
        if self.released.has(piece) {
            return Err(io::Error::other(
                "this part of the temporary snapshot was released",
            ));
        }
        found
    }

    /// Whether a range within one piece may have held data at the cut. Blocks.
    pub(super) fn has_data(&self, part: &Range<u64>) -> io::Result<bool> {
        self.inspect(part.start, |file| {
            if !std::ptr::addr_eq(file, Arc::as_ptr(&self.image)) {
                return Ok(transfer::next_data(file, part)? < part.end);
            }
            // A search walks all preallocated extents that follow, so one for each piece takes quadratic time.
            let mut hole = self.hole.lock().clone();
            if !hole.contains(&part.start) {
                hole = part.start..transfer::next_data(file, &(part.start..self.size))?;
                self.hole.lock().clone_from(&hole);
            }
            Ok(hole.end < part.end)
        })
    }

    /// Stops preserving the pieces that lie completely inside `range`, and frees their space. Blocks.
    pub(super) fn release(&self, range: &Range<u64>) {
        let end = if range.end < self.size {
            range.end / PIECE_BYTES
        } else {
            self.size.div_ceil(PIECE_BYTES)
        };
        let pieces = range.start.div_ceil(PIECE_BYTES)..end;
        let was_saved = pieces.clone().any(|piece| self.saved.has(piece));
        let claimed = self.claimed.lock();
        for piece in pieces.clone() {
            self.released.add(piece);
            self.saved.add(piece);
        }
        drop(claimed);
        if was_saved {
            let bytes = self.bytes(&pieces);
            // After an error, the space is freed when the snapshot ends.
            let _ = self.file.zero(bytes.start, bytes.end - bytes.start);
        }
    }
}
