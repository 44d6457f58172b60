//! Creates the snapshots of a consistency group. A single snapshot is a group of one.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use san_config::snapshot::{SnapshotInfo, SnapshotLabels, SnapshotState, check_name};

use super::capture::Capture;
use super::catalogue::{Catalogue, Entry};
use super::error::{Error, ErrorKind};
use super::snapshots::Snapshots;
use super::transfer::Progress;
use crate::limits::{CATALOGUE_BYTES_MAX, FAILED_SNAPSHOTS_MAX, SNAPSHOTS_MAX};
use crate::tracking::CheckpointId;

/// A snapshot to create.
#[derive(Clone, Debug, Default, serde::Deserialize, serde::Serialize)]
pub struct New {
    /// Snapshot name.
    pub name: String,
    /// The current time.
    pub created: Timestamp,
    /// Information to store with the snapshot.
    pub labels: SnapshotLabels,
    /// End of the snapshot's lock.
    pub locked_until: Option<Timestamp>,
}

/// Snapshots that are being created. The devices must not grow meanwhile.
#[derive(Debug)]
#[must_use = "call `finish` or `abort`"]
pub struct Group(Vec<Member>);

#[derive(Debug)]
struct Member {
    owner: Arc<Snapshots>,
    entry: Entry,
    capture: Arc<Capture>,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.owner.captures.remove(&self.capture);
        self.owner.state.lock().filling = None;
    }
}

impl Group {
    /// Records the snapshots as filling, creates their files and starts tracking. Blocks.
    ///
    /// # Errors
    /// The name is invalid or taken, a device is busy or at its limit; I/O errors.
    pub fn begin(devices: &[Arc<Snapshots>], new: &New) -> Result<Self, Error> {
        check_name(&new.name).map_err(|message| ErrorKind::Invalid.because(message))?;
        let names = devices.iter().map(|each| each.device.clone());
        let names: Vec<_> = names.filter(|_| devices.len() > 1).collect();
        let (id, mut group) = (CheckpointId::random(), Self(Vec::new()));
        for device in devices {
            match device.begin(new, id, &names) {
                Ok(member) => group.0.push(member),
                Err(error) => {
                    group.abort();
                    return Err(device.failed_to("create", &new.name)(error));
                }
            }
        }
        Ok(group)
    }

    /// Fixes the contents of the snapshots. All units must be quiesced and have their
    /// [layers](Snapshots::layers). No I/O.
    pub fn cut(&self) {
        for member in &self.0 {
            member.owner.cut(member.entry.id, &member.capture);
        }
    }

    /// Fills the snapshots after the cut and records them as complete. `pause` is the time for which
    /// the cut held I/O. Blocks.
    ///
    /// # Errors
    /// All snapshots of the group have failed. After a cancellation they are not listed.
    pub fn finish(
        mut self,
        pause: Duration,
        progress: Progress<'_>,
    ) -> Result<Vec<SnapshotInfo>, Error> {
        let filled = self.fill(pause, progress);
        let committed = filled.and_then(|()| self.commit());
        if let Err(error) = &committed {
            self.discard((error.kind != ErrorKind::Cancelled).then_some(&error.message));
        }
        committed
    }

    /// Removes the snapshots. Blocks.
    pub fn abort(self) {
        self.discard(None);
    }

    fn fill(&mut self, pause: Duration, progress: Progress<'_>) -> Result<(), Error> {
        let total = self.0.iter().map(|member| member.entry.size).sum();
        let mut before = 0;
        for member in &mut self.0 {
            let filled = member.fill(&|done| progress(before + done, total));
            filled.map_err(member.owner.failed_to("create", &member.entry.name))?;
            member.entry.extents = member.capture.file.extents();
            member.entry.pause_micros = pause.as_micros().try_into().ok();
            before += member.entry.size;
        }
        Ok(())
    }

    fn commit(&self) -> Result<Vec<SnapshotInfo>, Error> {
        let commit = |Member { owner, entry, .. }: &Member| {
            let saved = owner.update(|catalogue| {
                catalogue.replace(entry.completed());
                Ok(owner.info(&owner.state.lock(), &entry.completed()))
            });
            saved.map_err(owner.failed_to("create", &entry.name))
        };
        let committed: Result<Vec<_>, _> = self.0.iter().map(commit).collect();
        if committed.is_err() {
            // No file may be removed while a member still records "complete".
            for Member { owner, entry, .. } in &self.0 {
                owner.record(|catalogue| catalogue.replace(entry.clone()));
            }
        }
        committed
    }

    fn discard(&self, reason: Option<&String>) {
        for Member {
            owner,
            entry,
            capture,
        } in &self.0
        {
            owner.captures.remove(capture);
            capture.clear_log();
            // The open file keeps its space after its removal, and the catalogue may need that space.
            if owner
                .folder
                .remove(&entry.file())
                .and_then(|()| owner.folder.sync())
                .is_ok()
            {
                let _ = capture.file.set_len(0);
            }
            owner.discard(entry, reason.map(|reason| entry.failed(reason)));
        }
    }
}

impl Member {
    fn fill(&self, progress: &dyn Fn(u64) -> bool) -> Result<(), Error> {
        let Self {
            owner,
            entry,
            capture,
        } = self;
        // This also flushes the image, so that no reflink has to wait for write-back.
        if let Some(tracker) = owner.tracker() {
            tracker.save();
        }
        let filled = capture.fill(progress);
        capture.clear_log();
        filled?;
        owner.captures.remove(capture);
        owner.audit_device()?;
        capture.file.sync()?;
        owner.folder.rename(&entry.partial_file(), &entry.file())?;
        Ok(owner.folder.sync()?)
    }
}

impl Snapshots {
    fn begin(
        self: &Arc<Self>,
        new: &New,
        id: CheckpointId,
        group: &[String],
    ) -> Result<Member, Error> {
        let image = self.image()?;
        self.audit_device()?;
        let entry = Entry {
            name: new.name.clone(),
            id,
            state: SnapshotState::Filling,
            reason: None,
            created: new.created,
            size: image.disk.geometry().bytes(),
            method: self.method()?,
            group: group.to_vec(),
            locked_until: new.locked_until,
            extents: None,
            pause_micros: None,
            labels: new.labels.clone(),
        };
        if *self.state.lock().filling.get_or_insert(id) != id {
            return Err(ErrorKind::Busy.because("another snapshot is being created"));
        }
        let recorded = self.update(|catalogue| {
            add(catalogue, &entry)?;
            self.start_tracking(catalogue, &image);
            Ok(())
        });
        let capture = recorded.and_then(|()| {
            let name = entry.partial_file();
            let capture =
                Capture::create(&self.folder, &name, &image.file, entry.size, entry.method);
            Ok(capture.inspect_err(|_| self.discard(&entry, None))?)
        });
        Ok(Member {
            capture: capture.inspect_err(|_| self.state.lock().filling = None)?,
            owner: Arc::clone(self),
            entry,
        })
    }

    /// Tracks unreported writes by other programs, and refuses a device whose stored bytes may differ from what initiators wrote.
    pub(super) fn audit_device(&self) -> Result<(), Error> {
        if let Some(tracker) = self.tracker() {
            tracker.audit();
        }
        if self.pending_rollback().is_some() {
            return Err(ErrorKind::InUse.because("a rollback has not finished"));
        }
        match self.image()?.disk.broken() {
            Some(error) => {
                Err(ErrorKind::Failed.because(format!("the device has failed: {error}")))
            }
            None => Ok(()),
        }
    }

    pub(super) fn cut(&self, id: CheckpointId, capture: &Arc<Capture>) {
        self.captures.add(capture);
        let size = self.image().map(|image| image.disk.geometry().bytes());
        match self.tracker() {
            Some(tracker) if size == Ok(capture.size) => tracker.cut(id),
            _ => capture.fail(ErrorKind::Failed.because("the device was closed or reconfigured")),
        }
    }

    /// Removes an unfinished snapshot, and lists `failed` in its place.
    fn discard(&self, entry: &Entry, failed: Option<Entry>) {
        let leftover = self.remove_files(entry).err();
        let leftover = leftover.map(|error| entry.failed(&error.to_string()));
        self.record(|catalogue| match failed.or(leftover) {
            Some(failed) => catalogue.replace(failed),
            None => catalogue.remove(entry.id),
        });
        if let Some(tracker) = self.tracker() {
            tracker.delete(entry.id);
        }
    }

    fn has_complete(&self, id: CheckpointId) -> bool {
        let state = self.state.lock();
        let mut entries = state.catalogue.entries.iter();
        entries.any(|entry| entry.id == id && state.require_complete(entry).is_ok())
    }
}

/// Adds an entry. It replaces a failed snapshot of the same name, and the oldest failed ones.
pub(super) fn add(catalogue: &mut Catalogue, new: &Entry) -> Result<(), Error> {
    let entries = catalogue.entries.clone().into_iter().rev();
    let failed = entries.filter(|entry| entry.state == SnapshotState::Failed);
    for (count, entry) in (1..).zip(failed) {
        if count >= FAILED_SNAPSHOTS_MAX || entry.name == new.name {
            catalogue.remove(entry.id);
        }
    }
    if catalogue.named(&new.name).is_ok() {
        return Err(ErrorKind::Exists.because("a snapshot with this name already exists"));
    }
    catalogue.entries.push(new.clone());
    let bytes = serde_json::to_vec(catalogue).map_or(0, |text| text.len());
    if catalogue.entries.len() > SNAPSHOTS_MAX || bytes > CATALOGUE_BYTES_MAX {
        let reason =
            "the device has too many snapshots; delete some with `sanctum snapshot delete`";
        return Err(ErrorKind::Invalid.because(reason));
    }
    Ok(())
}

/// Resolves groups that a crash interrupted after their files were complete. If one member recorded
/// "complete", all do. Otherwise all fail, once all members are open. Call it with all devices after any
/// were opened. Blocks.
pub fn settle_groups(devices: &[Arc<Snapshots>]) {
    let is_open = |name: &String| {
        devices
            .iter()
            .any(|each| each.device == *name && each.image().is_ok())
    };
    for device in devices.iter().filter(|each| each.image().is_ok()) {
        let state = device.state.lock();
        let entries = state.catalogue.entries.iter();
        let unsettled: Vec<_> = entries
            .filter(|each| state.is_unsettled(each))
            .cloned()
            .collect();
        drop(state);
        for entry in unsettled {
            if devices.iter().any(|other| other.has_complete(entry.id)) {
                device.record(|catalogue| catalogue.replace(entry.completed()));
                device.recheck();
            } else if entry.group.iter().all(is_open) {
                device.discard(&entry, Some(entry.interrupted()));
            }
        }
    }
}
