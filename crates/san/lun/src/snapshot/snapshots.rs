//! The snapshots of one device: recovery, listing, locks and deletion.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use disk::Disk;
use disk::folder::{File, Folder};
use jiff::Timestamp;
use parking_lot::Mutex;
use san_config::snapshot::{Consistency, SnapshotInfo, SnapshotMethod, SnapshotState};

use super::catalogue::{Catalogue, CatalogueStore, Entry, PARTIAL};
use super::error::{Error, ErrorKind};
use super::layer::Captures;
use super::rbd::snapshot_name;
use crate::stack::Layer;
use crate::tracking::{CheckpointId, Tracker};

/// An open image or block device.
#[derive(Clone, Debug)]
pub struct Image {
    /// The back end, without layers.
    pub disk: Arc<dyn Disk>,
    /// Blocking access to its stored bytes.
    pub file: Arc<dyn File>,
}

/// The snapshots and the tracker of one device. Methods block unless they say "No I/O".
#[derive(Debug)]
pub struct Snapshots {
    pub(super) device: String,
    pub(super) folder: Arc<dyn Folder>,
    pub(super) captures: Captures,
    store: Arc<dyn CatalogueStore>,
    /// Serializes changes of the catalogue. Taken before `state`.
    pub(super) updating: Mutex<()>,
    /// Never held during I/O.
    pub(super) state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) catalogue: Catalogue,
    /// The snapshot that this process is creating.
    pub(super) filling: Option<CheckpointId>,
    /// One item for each open reader.
    pub(super) readers: Vec<CheckpointId>,
    /// The done and total bytes of an RBD rollback.
    pub(super) rollback_progress: (u64, u64),
    /// The snapshot of the last rollback that this process finished.
    pub(super) rolled_back: Option<String>,
    /// Complete snapshots whose file is unusable, with the reason.
    lost: BTreeMap<CheckpointId, String>,
    image: Option<Image>,
    tracker: Option<Tracker>,
}

impl State {
    /// Whether the entry was filling in an earlier process, and waits for the outcome of its group.
    pub(super) fn is_unsettled(&self, entry: &Entry) -> bool {
        entry.state == SnapshotState::Filling && self.filling != Some(entry.id)
    }

    /// The entry as users see it.
    pub(super) fn shown(&self, entry: &Entry) -> Entry {
        match self.lost.get(&entry.id) {
            Some(reason) if entry.state == SnapshotState::Complete => Entry {
                state: SnapshotState::Lost,
                reason: Some(reason.clone()),
                ..entry.clone()
            },
            _ if self.is_unsettled(entry) => entry.interrupted(),
            _ => entry.clone(),
        }
    }

    pub(super) fn require_complete(&self, entry: &Entry) -> Result<(), Error> {
        self.shown(entry).require_complete()
    }

    fn is_in_use(&self, entry: &Entry) -> bool {
        self.readers.contains(&entry.id)
            || self.catalogue.rbd.is_leased(entry.id, Timestamp::now())
            || self.catalogue.rollback.as_ref() == Some(&entry.name)
    }
}

impl Snapshots {
    /// The snapshots of a device that is not open yet. No I/O.
    pub fn new(
        device: &str,
        folder: Arc<dyn Folder>,
        store: Arc<dyn CatalogueStore>,
        catalogue: Catalogue,
    ) -> Arc<Self> {
        Arc::new(Self {
            device: device.to_owned(),
            folder,
            captures: Captures::default(),
            store,
            updating: Mutex::default(),
            state: Mutex::new(State {
                catalogue,
                ..State::default()
            }),
        })
    }

    /// Attaches the opened device, cleans up after a crash and resumes tracking. Install
    /// [`Self::layers`] before the first write. Does not save the catalogue: recovery can be repeated.
    pub fn open(&self, mut catalogue: Catalogue, image: Image) {
        if !catalogue.is_empty()
            && let Err(error) = self.recover(&mut catalogue)
        {
            tracing::warn!(device = %self.device, %error, "cannot remove unfinished snapshot files");
        }
        let (folder, disk) = (Arc::clone(&self.folder), Arc::clone(&image.disk));
        let tracker = catalogue
            .tracking
            .then(|| Tracker::open(&self.device, folder, disk));
        let mut state = self.state.lock();
        (state.catalogue, state.image, state.tracker) = (catalogue, Some(image), tracker);
        drop(state);
        self.recheck();
    }

    fn recover(&self, catalogue: &mut Catalogue) -> io::Result<()> {
        let files = self.folder.list()?;
        for partial in files.iter().filter(|name| name.ends_with(PARTIAL)) {
            self.folder.remove(partial)?;
        }
        for entry in catalogue.entries.clone() {
            let exists = files.contains(&entry.file());
            match entry.state {
                SnapshotState::Filling if exists && !entry.group.is_empty() => {}
                SnapshotState::Filling => {
                    self.remove_files(&entry)?;
                    catalogue.replace(entry.interrupted());
                }
                SnapshotState::Deleting => {
                    self.remove_files(&entry)?;
                    catalogue.remove(entry.id);
                }
                SnapshotState::Failed if exists => self.remove_files(&entry)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Fails unfinished snapshots, saves tracking and releases the device. Call it after the last write.
    pub fn close(&self) {
        let mut state = self.state.lock();
        let (_image, tracker) = (state.image.take(), state.tracker.take());
        drop(state);
        let closed = ErrorKind::Failed.because("the device was closed");
        self.captures.fail_all(&closed);
        if let Some(tracker) = tracker {
            tracker.close();
        }
    }

    /// The layers that the unit's stack needs; none without tracking. No I/O.
    pub fn layers(&self) -> Vec<Arc<dyn Layer>> {
        match self.tracker() {
            Some(tracker) => vec![Arc::new(self.captures.clone()), Arc::new(tracker)],
            None => Vec::new(),
        }
    }

    /// The tracker, while the device is open and tracked. No I/O.
    pub fn tracker(&self) -> Option<Tracker> {
        self.state.lock().tracker.clone()
    }

    /// The directory of the snapshot files. No I/O.
    pub fn directory(&self) -> &Path {
        self.folder.path()
    }

    /// Whether a snapshot is being created, or a temporary one exists. No I/O.
    pub fn is_filling(&self) -> bool {
        self.state.lock().filling.is_some() || !self.captures.is_empty()
    }

    /// The snapshot of an unfinished rollback. The device must not be served meanwhile. No I/O.
    pub fn pending_rollback(&self) -> Option<String> {
        self.state.lock().catalogue.rollback.clone()
    }

    /// All snapshots, oldest first. No I/O.
    pub fn list(&self) -> Vec<SnapshotInfo> {
        let state = self.state.lock();
        let entries = state.catalogue.entries.iter();
        entries.map(|entry| self.info(&state, entry)).collect()
    }

    /// The method that a new snapshot would use.
    ///
    /// # Errors
    /// The device is not open.
    pub fn method(&self) -> Result<SnapshotMethod, Error> {
        if self.folder.can_reflink(self.image()?.file.as_ref()) {
            return Ok(SnapshotMethod::Reflink);
        }
        Ok(SnapshotMethod::Copy)
    }

    /// Checks which snapshot files are lost, or have returned.
    pub fn recheck(&self) {
        let entries = self.state.lock().catalogue.entries.clone();
        for entry in entries
            .iter()
            .filter(|each| each.state == SnapshotState::Complete)
        {
            let _ = self.open_file(entry);
        }
    }

    /// Deletes a snapshot. Its checkpoint stays. After an I/O error, the call can be repeated.
    ///
    /// # Errors
    /// The snapshot is unknown, locked at `now`, filling or in use; I/O errors.
    pub fn delete(&self, name: &str, now: Timestamp) -> Result<(), Error> {
        let recorded = self.update(|catalogue| {
            let (entry, state) = (catalogue.named(name)?, self.state.lock());
            if state.filling == Some(entry.id) {
                return Err(ErrorKind::InUse.because("it is still being created"));
            }
            state
                .shown(entry)
                .check_deletion(now, state.is_in_use(entry))?;
            (entry.state, entry.locked_until) = (SnapshotState::Deleting, None);
            Ok(entry.clone())
        });
        let deleted = recorded.and_then(|entry| {
            self.remove_files(&entry)?;
            self.record(|catalogue| catalogue.remove(entry.id));
            self.state.lock().lost.remove(&entry.id);
            Ok(())
        });
        deleted.map_err(self.failed_to("delete", name))
    }

    /// Locks a complete snapshot, or extends its lock.
    ///
    /// # Errors
    /// The snapshot is unknown or not complete, or has a longer lock; I/O errors.
    pub fn lock(&self, name: &str, until: Timestamp) -> Result<SnapshotInfo, Error> {
        let locked = self.update(|catalogue| {
            let entry = catalogue.named(name)?;
            self.state.lock().require_complete(entry)?;
            entry.lock(until)?;
            Ok(self.info(&self.state.lock(), entry))
        });
        locked.map_err(self.failed_to("lock", name))
    }

    /// Records that the initiator's file systems were frozen at the cut.
    ///
    /// # Errors
    /// The snapshot is unknown or not complete; I/O errors.
    pub fn mark_frozen(&self, name: &str) -> Result<(), Error> {
        let marked = self.update(|catalogue| {
            let entry = catalogue.named(name)?;
            entry.labels.consistency = Consistency::Frozen;
            self.state.lock().require_complete(entry)
        });
        marked.map_err(self.failed_to("label", name))
    }

    /// Ends tracking and forgets all checkpoints. Remove the layers afterwards.
    ///
    /// # Errors
    /// A snapshot is filling; I/O errors.
    pub fn stop_tracking(&self) -> Result<(), Error> {
        let stopped = self.update(|catalogue| {
            if self.is_filling() {
                return Err(ErrorKind::Busy.because("a snapshot or backup is running"));
            }
            let tracker = self.state.lock().tracker.take();
            if let Some(tracker) = tracker {
                tracker.remove();
            }
            catalogue.tracking = false;
            Ok(())
        });
        stopped
            .map_err(|error| error.context(format!("cannot stop tracking device {}", self.device)))
    }

    /// Call it inside [`Self::update`].
    pub(super) fn start_tracking(&self, catalogue: &mut Catalogue, image: &Image) {
        if self.tracker().is_none() {
            let (folder, disk) = (Arc::clone(&self.folder), Arc::clone(&image.disk));
            let tracker = Tracker::create(&self.device, folder, disk);
            let mut state = self.state.lock();
            state.tracker = state.image.is_some().then_some(tracker);
        }
        catalogue.tracking = true;
    }

    pub(super) fn image(&self) -> Result<Image, Error> {
        let image = self.state.lock().image.clone();
        image.ok_or_else(|| ErrorKind::Failed.because("the device is not open"))
    }

    /// Changes the catalogue of an open device. The change takes effect only if it is saved.
    pub(super) fn update<T>(
        &self,
        change: impl FnOnce(&mut Catalogue) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let _updating = self.updating.lock();
        self.image()?;
        let mut catalogue = self.state.lock().catalogue.clone();
        let value = change(&mut catalogue)?;
        self.store.save(&catalogue)?;
        self.state.lock().catalogue = catalogue;
        Ok(value)
    }

    /// Makes a change that recovery would also make, so it takes effect even if it cannot be saved.
    pub(super) fn record(&self, change: impl FnOnce(&mut Catalogue)) {
        let _updating = self.updating.lock();
        let mut state = self.state.lock();
        change(&mut state.catalogue);
        let catalogue = state.catalogue.clone();
        drop(state);
        if let Err(error) = self.store.save(&catalogue) {
            tracing::warn!(device = %self.device, %error, "cannot save the snapshot catalogue");
        }
    }

    pub(super) fn remove_files(&self, entry: &Entry) -> io::Result<()> {
        self.folder.remove(&entry.file())?;
        self.folder.remove(&entry.partial_file())?;
        self.folder.sync()
    }

    /// Opens the file of a complete snapshot, and records whether it is lost.
    pub(super) fn open_file(&self, entry: &Entry) -> Result<Arc<dyn File>, Error> {
        let problem = match self.folder.open(&entry.file(), false) {
            Ok(file) if file.size()? == entry.size => {
                self.state.lock().lost.remove(&entry.id);
                return Ok(file);
            }
            Ok(_) => "has the wrong size",
            Err(error) if error.kind() == io::ErrorKind::NotFound => "is missing",
            Err(error) => return Err(error.into()),
        };
        let path = self.directory().join(entry.file());
        let reason = format!("the file {} {problem}", path.display());
        self.state.lock().lost.insert(entry.id, reason.clone());
        let reason = format!("{reason}; put the file back, or use another snapshot or a backup");
        Err(ErrorKind::Invalid.because(reason).context("it is lost"))
    }

    pub(super) fn failed_to(&self, verb: &str, name: &str) -> impl FnOnce(Error) -> Error + use<> {
        let context = format!("cannot {verb} snapshot {name} of device {}", self.device);
        move |error| error.context(context)
    }

    pub(super) fn info(&self, state: &State, entry: &Entry) -> SnapshotInfo {
        let entry = state.shown(entry);
        SnapshotInfo {
            device: self.device.clone(),
            path: match entry.method {
                SnapshotMethod::Rbd => {
                    format!("{}@{}", state.catalogue.rbd.image, snapshot_name(entry.id)).into()
                }
                _ => self.directory().join(entry.file()),
            },
            checkpoint: (entry.state != SnapshotState::Failed).then(|| entry.id.to_string()),
            in_use: state.is_in_use(&entry),
            name: entry.name,
            state: entry.state,
            reason: entry.reason,
            created: entry.created,
            size: entry.size,
            method: entry.method,
            group: entry.group,
            locked_until: entry.locked_until,
            extents: entry.extents,
            pause_micros: entry.pause_micros,
            labels: entry.labels,
        }
    }
}
