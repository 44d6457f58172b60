//! The tracker of one device: the order of its file operations, and its two threads.

use std::sync::{Arc, Weak};
use std::thread::{self, Thread};

use disk::{Disk, Extent, Stamp};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, oneshot};

use super::bitmap::{Changes, REGION_BYTES};
use super::files::{self, Dir, HistoryFiles, IntentFile};
use super::format::{Intent, Usage};
use super::history::{CheckpointId, History, random};
use super::marks::Marks;
use super::outside::{Outside, stamp};
use crate::limits::{TRACKING_SAVE_INTERVAL, TRACKING_STAMP_INTERVAL};

/// Tracks the changed blocks of one open device. Clones share their state.
///
/// No method returns an I/O error: see [`Tracker::problem`].
#[derive(Clone, Debug)]
pub struct Tracker(Arc<Shared>);

/// The locks are taken in the order of the fields. Only the first two are held during I/O, and a shard
/// takes only `marks`.
#[derive(Debug)]
struct Shared {
    files: Mutex<HistoryFiles>,
    intent: Mutex<IntentFile>,
    history: Mutex<History>,
    marks: Mutex<Marks>,
    status: Mutex<Status>,
    /// Notified after each attempt to write the intent file.
    synced: Notify,
    device: String,
    generation: u64,
    outside: Outside,
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(saver) = &self.marks.get_mut().saver {
            saver.unpark();
        }
    }
}

#[derive(Debug)]
struct Status {
    /// `None` once the tracker is closed. The disk's lock also protects the tracking files.
    disk: Option<Arc<dyn Disk>>,
    /// The last known size of the disk.
    size: u64,
    problem: Option<String>,
}

impl Tracker {
    /// Starts tracking without checkpoints, and replaces any earlier tracking files. Blocks.
    pub fn create(device: &str, dir: Dir, back_end: Arc<dyn Disk>) -> Self {
        let tracker = Self::new(device, dir, back_end, random(), History::default());
        tracker.save();
        tracker
    }

    /// Resumes tracking, or restarts it if the files cannot be trusted. Call it each time a tracked
    /// device is opened, before any change. Blocks.
    pub fn open(device: &str, dir: Dir, back_end: Arc<dyn Disk>) -> Self {
        let loaded = files::load(&dir).and_then(|(intent, history)| {
            check_unchanged(intent.usage, back_end.as_ref())?;
            Ok((intent, history))
        });
        let (intent, history) = match loaded {
            Ok(loaded) => loaded,
            Err(reason) => {
                tracing::warn!(%device, %reason, "changed-block tracking restarts; the next backup reads the whole device");
                return Self::create(device, dir, back_end);
            }
        };
        let tracker = Self::new(device, dir, back_end, intent.generation, history);
        for region in intent.regions {
            let (offset, len) = (region * REGION_BYTES, REGION_BYTES);
            tracker.0.marks.lock().record(&[Extent { offset, len }]);
        }
        tracker.0.marks.lock().end_period();
        tracker.save();
        tracker
    }

    fn new(device: &str, dir: Dir, disk: Arc<dyn Disk>, generation: u64, history: History) -> Self {
        Self(Arc::new(Shared {
            files: Mutex::new(HistoryFiles::new(Arc::clone(&dir), &history)),
            intent: Mutex::new(IntentFile::new(dir)),
            history: Mutex::new(history),
            marks: Mutex::default(),
            synced: Notify::new(),
            device: device.to_owned(),
            generation,
            outside: Outside::watch(device, disk.as_ref()),
            status: Mutex::new(Status {
                size: disk.geometry().bytes(),
                disk: Some(disk),
                problem: None,
            }),
        }))
    }

    /// Adds a checkpoint. Call it while the unit is quiesced, and [`Tracker::save`] afterwards. No I/O.
    pub fn cut(&self, id: CheckpointId) {
        let size = self.size();
        self.current_marks().cut(id, size);
    }

    /// Looks for writes by other programs that the kernel has not reported. Call it before a cut. Blocks.
    pub(crate) fn audit(&self) {
        let own_changes = || self.0.marks.lock().count;
        if self
            .disk()
            .is_some_and(|disk| self.0.outside.audit(disk.as_ref(), own_changes))
        {
            self.mark_everything(&mut self.0.marks.lock());
        }
    }

    /// The marks, including the writes by other programs up to now.
    fn current_marks(&self) -> MutexGuard<'_, Marks> {
        self.0.outside.poll();
        let mut marks = self.0.marks.lock();
        if self.0.outside.has_written() {
            self.mark_everything(&mut marks);
        }
        marks
    }

    fn mark_everything(&self, marks: &mut Marks) {
        if marks.record_outside(self.size()) {
            tracing::warn!(device = %self.0.device, "another program may have written to the device; the next backup reads all of it");
        }
    }

    /// The blocks that may differ between two checkpoints, or between a checkpoint and the device.
    /// With an unknown checkpoint, everything has changed. No I/O.
    pub fn changes(&self, since: CheckpointId, until: Option<CheckpointId>) -> Changes {
        let history = self.history().clone();
        let changes = history.changes(since, until, self.size());
        match self.0.outside {
            Outside::Unknown => Changes::everything(changes.size),
            _ => changes,
        }
    }

    /// The checkpoints, oldest first. No I/O.
    pub fn checkpoints(&self) -> Vec<CheckpointId> {
        self.history().ids().collect()
    }

    /// Why the tracking files cannot be written at present. A crash may then lose checkpoints.
    pub fn problem(&self) -> Option<String> {
        self.0.status.lock().problem.clone()
    }

    /// Protects a checkpoint from deletion, in place of the holder's previous one. Returns `false` if
    /// the checkpoint is unknown. Blocks.
    pub fn hold(&self, holder: &str, id: CheckpointId) -> bool {
        self.history().hold(holder, id);
        self.save();
        self.history().is_held(id)
    }

    /// Ends a holder's protection of its checkpoint. Blocks.
    pub fn release(&self, holder: &str) {
        self.history().holds.remove(holder);
        self.save();
    }

    /// Merges a checkpoint into the next one, unless it is held. Blocks.
    pub fn delete(&self, id: CheckpointId) {
        let mut history = self.history();
        if history.position(id).is_some() && !history.is_held(id) {
            history.delete(id);
            drop(history);
            self.save();
        }
    }

    /// Durably records a change that bypasses the layer. Call it before the change, and allow no cut
    /// until the change has ended. Blocks.
    pub fn mark(&self, extents: &[Extent]) {
        while !self.0.marks.lock().record(extents) {
            self.write_intent(self.0.intent.lock(), None);
        }
        self.start_saver(&mut self.0.marks.lock());
    }

    /// Makes the checkpoints durable, and clears the write intent of regions that have not changed
    /// since the last cut or save. Blocks.
    pub fn save(&self) {
        self.save_all(false);
    }

    /// Records a clean stop and releases the disk. Call it after the last change. Blocks.
    pub fn close(&self) {
        self.audit();
        self.0.marks.lock().end_period();
        self.save_all(true);
    }

    /// Ends tracking, removes its files and releases the disk. Blocks.
    pub fn remove(&self) {
        let files = self.0.files.lock();
        let _disk = self.0.status.lock().disk.take();
        self.write_intent(self.0.intent.lock(), None);
        *self.history() = History::default();
        if let Err(error) = files.remove() {
            self.report(&format!("cannot remove the tracking files: {error}"));
        }
    }

    /// Records a change. Returns `false` if the caller must wait for [`Self::next_sync`] and call again.
    pub(super) fn admit(&self, extents: &[Extent]) -> bool {
        let mut marks = self.0.marks.lock();
        let admitted = marks.record(extents);
        self.start_saver(&mut marks);
        if marks.sync_wanted {
            self.start_syncer(marks);
        }
        admitted
    }

    /// Waits until the intent file has the image's current stamp. Never waits for a sync: the timer then records the stamp.
    pub(super) async fn stamp_recorded(&self) {
        let (sender, recorded) = oneshot::channel();
        {
            let mut marks = self.0.marks.lock();
            if marks.sync_wanted || marks.writing {
                return;
            }
            marks.stamp_waiters.push(sender);
            self.start_syncer(marks);
        }
        recorded.await.ok();
    }

    fn start_syncer(&self, mut marks: MutexGuard<'_, Marks>) {
        if !marks.syncing {
            marks.syncing = true;
            drop(marks);
            let tracker = self.clone();
            if spawn("tracking-sync", move || tracker.sync_while_wanted()).is_none() {
                // Blocking the shard is better than failing the write.
                self.sync_while_wanted();
            }
        }
    }

    pub(super) fn next_sync(&self) -> Notified<'_> {
        self.0.synced.notified()
    }

    /// Each round covers all changes that arrived during the previous one.
    fn sync_while_wanted(&self) {
        loop {
            let mut file = self.0.intent.lock();
            let mut marks = self.0.marks.lock();
            let (sync, waiters) = (marks.sync_wanted, std::mem::take(&mut marks.stamp_waiters));
            if !sync && waiters.is_empty() {
                marks.syncing = false;
                return;
            }
            drop(marks);
            self.record_stamp(&mut file);
            drop(waiters);
            if sync {
                self.write_intent(file, None);
            }
        }
    }

    /// Records that all changes up to the image's current stamp are tracked.
    fn record_stamp(&self, file: &mut IntentFile) {
        // The stamp is read first, so that it covers no write that the marks lack.
        if matches!(self.0.outside, Outside::Watched(..))
            && let Some(stamp) = self.disk().and_then(|disk| stamp(disk.as_ref()))
            && file.usage() != Usage::Stamped(Some(stamp))
            && !self.current_marks().outdated
        {
            file.restamp(self.0.generation, Usage::Stamped(Some(stamp)));
        }
    }

    fn usage(&self, disk: &dyn Disk) -> Usage {
        match (&self.0.outside, stamp(disk)) {
            (Outside::Unknown, _) | (_, None) => Usage::Unguarded,
            // It may have lost blocks that an earlier checkpoint had.
            _ if crate::writers::is_loss(disk) => Usage::Unguarded,
            (_, stamp) => Usage::Stamped(stamp),
        }
    }

    fn start_saver(&self, marks: &mut Marks) {
        if marks.saver.is_none() {
            let shared = Arc::downgrade(&self.0);
            marks.saver = spawn("tracking-save", move || save_until_idle(&shared));
        }
    }

    /// The history, with all changes and cuts up to now.
    fn history(&self) -> MutexGuard<'_, History> {
        let mut history = self.0.history.lock();
        let mut marks = self.current_marks();
        let cuts = std::mem::take(&mut marks.cuts);
        let recent = std::mem::take(&mut marks.recent);
        drop(marks);
        for cut in cuts {
            history.record(&cut.recent);
            history.cut(cut.id, cut.size);
        }
        history.record(&recent);
        history
    }

    fn disk(&self) -> Option<Arc<dyn Disk>> {
        self.0.status.lock().disk.clone()
    }

    fn size(&self) -> u64 {
        let mut status = self.0.status.lock();
        if let Some(disk) = &status.disk {
            status.size = disk.geometry().bytes();
        }
        status.size
    }

    fn report(&self, problem: &str) {
        let previous = self.0.status.lock().problem.replace(problem.to_owned());
        if previous.is_none() {
            tracing::warn!(device = %self.0.device, %problem, "changed-block tracking is not saved; after a crash, the next backup may read the whole device");
        }
    }

    fn save_all(&self, closing: bool) {
        let mut files = self.0.files.lock();
        let Some(disk) = self.disk() else { return };
        let period = self.0.marks.lock().end_period();
        let mut history = self.history().clone();
        let new: Vec<_> = history.ids().filter(|id| !files.has(*id)).collect();
        // A broken disk may lose writes from before the cut, or undo one when it is opened again.
        if !new.is_empty() && (disk.flush_blocking().is_err() || disk.broken().is_some()) {
            for id in new {
                history.delete(id);
                self.history().delete(id);
            }
        }
        let saved = files.save(self.0.generation, &history);
        let intent = self.0.intent.lock();
        match &saved {
            Ok(()) => self.0.marks.lock().clear_before(period),
            Err(error) => self.report(&format!("cannot save the checkpoints: {error}")),
        }
        let closed = closing.then(|| {
            self.0.status.lock().disk = None;
            self.usage(disk.as_ref())
        });
        if self.write_intent(intent, closed) && saved.is_ok() {
            self.0.status.lock().problem = None;
        } else {
            self.start_saver(&mut self.0.marks.lock());
        }
    }

    /// Writes the intent file and wakes the waiting changes. After an error, or if the tracker was closed
    /// earlier, invalidates the file and returns `false`.
    fn write_intent(&self, mut file: MutexGuard<'_, IntentFile>, closed: Option<Usage>) -> bool {
        self.0.marks.lock().writing = true;
        let usage = closed.or_else(|| self.disk().map(|disk| self.usage(disk.as_ref())));
        // A torn overwrite could pair the new stamp with the old regions. A missing file is created atomically.
        let outdated = std::mem::take(&mut self.current_marks().outdated);
        let usage = usage.filter(|_| !outdated || file.invalidate().is_ok());
        let written = usage.is_some_and(|usage| {
            let regions = self.0.marks.lock().begin_sync(usage != Usage::Unguarded);
            let intent = Intent {
                generation: self.0.generation,
                usage,
                regions,
            };
            let written = file.write(&intent, self.size());
            match &written {
                Ok(()) => self.0.marks.lock().end_sync(&intent.regions),
                Err(error) => self.report(&format!("cannot save the write-intent bitmap: {error}")),
            }
            written.is_ok()
        });
        if !written {
            if let Err(error) = file.invalidate() {
                tracing::error!(device = %self.0.device, %error, "cannot invalidate the write-intent bitmap; check the file system, and run a full backup after a crash");
            }
            self.0.marks.lock().unguard();
        }
        if closed.is_some() {
            file.close();
        }
        self.0.marks.lock().writing = false;
        self.0.synced.notify_waiters();
        written
    }
}

/// Saves periodically until no region is marked, so an idle device has no timer.
fn save_until_idle(shared: &Weak<Shared>) {
    let ticks = TRACKING_SAVE_INTERVAL.as_millis() / TRACKING_STAMP_INTERVAL.as_millis();
    for tick in (1..=ticks).cycle() {
        thread::park_timeout(TRACKING_STAMP_INTERVAL);
        let Some(tracker) = shared.upgrade().map(Tracker) else {
            return;
        };
        if tick < ticks {
            if let Some(mut file) = tracker.0.intent.try_lock() {
                tracker.record_stamp(&mut file);
            }
            continue;
        }
        tracker.save();
        let mut marks = tracker.0.marks.lock();
        if tracker.disk().is_none() || marks.is_idle() && tracker.problem().is_none() {
            marks.saver = None;
            return;
        }
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Option<Thread> {
    let builder = thread::Builder::new().name(name.to_owned());
    Some(builder.spawn(work).ok()?.thread().clone())
}

fn stamp_at_open(disk: &dyn Disk) -> Option<Stamp> {
    disk.maintenance()?.stamp_at_open()
}

/// Checks that the device shows no sign of a change that the tracking files lack.
fn check_unchanged(usage: Usage, disk: &dyn Disk) -> Result<(), &'static str> {
    let found = stamp_at_open(disk);
    let unchanged = match usage {
        Usage::Unguarded | Usage::Stamped(None) => {
            return Err("other programs may have written to the device unnoticed");
        }
        Usage::Stamped(stamp) => stamp == found,
        Usage::Open { inode, seconds } => found
            .is_some_and(|found| found.inode == inode && found.seconds < seconds.saturating_sub(1)),
    };
    let reason = "the image was changed or replaced while it was not tracked, or a crash interrupted its writes";
    unchanged.then_some(()).ok_or(reason)
}
