//! A model of a SAN. It keeps the promises that `peer_api` makes, with a word as the content of each volume.

use std::collections::{BTreeMap, BTreeSet};

use api::backup::{BackupInfo, BackupTaskReport, VmLabels};
use api::schedule::Retention;
use api::snapshot::SnapshotEstimate;
use api::task::{Task, TaskState};
use api::vm_backups::VmBackup;
use api::{Result, problem};
use iscsi_target::Signed;
use jiff::{SignedDuration, Timestamp};
use node::pool::{Creation, Granted, NewVolume, Source, Status, VolumeStatus};
use node::wire::{DiskGranted, Sealed};
use parking_lot::Mutex;
use peer_api::backups::{BackupOrder, Backups, TaskRef};
use peer_api::snapshots::{Group, GroupSnapshot, SCHEDULE_PREFIX};
use peer_api::volumes::Volumes;
use san_config::snapshot::{
    Consistency, SnapshotInfo, SnapshotLabels, SnapshotMethod, SnapshotSpace, SnapshotState,
};

#[derive(Clone, Debug, Default)]
pub(super) struct Volume {
    pub(super) pool: String,
    pub(super) label: String,
    pub(super) size: u64,
    pub(super) data: String,
    pub(super) is_sealed: bool,
    pub(super) snapshots: Vec<(SnapshotInfo, String)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    pub(super) volumes: BTreeMap<String, Volume>,
    /// Each disk of each backup, with its data and the VM's definition.
    pub(super) backups: Vec<(BackupInfo, String, String)>,
    /// The number of snapshots of a volume that fills the pool.
    pub(super) snapshots_max: Option<usize>,
    /// How many of the oldest disk backups the pool `other` can read. Without any, it has no repository.
    pub(super) backups_of_other: usize,
    /// The name of the repository, if it is not `nas`.
    pub(super) repository: Option<&'static str>,
    deleted: BTreeSet<String>,
    tasks: Vec<Task>,
    ticks: i64,
}

impl Stored {
    /// A time that is later than all earlier ones.
    pub(super) fn now(&mut self) -> Timestamp {
        self.ticks += 1;
        Timestamp::UNIX_EPOCH
            + SignedDuration::from_hours(400_000)
            + SignedDuration::from_secs(self.ticks)
    }

    fn volume(&mut self, id: &str) -> Result<&mut Volume> {
        self.volumes
            .get_mut(id)
            .ok_or_else(|| problem!(NotFound, "no such volume"))
    }

    fn granted(&mut self, id: &str) -> Result<Granted> {
        let secret = || Some(Sealed(b"secret".to_vec().into()));
        let disk = DiskGranted {
            target: Some(format!("iqn.2026-12.example:{id}")),
            identity: format!("naa.{id}"),
            portals: vec!["10.0.9.1:3260".parse().unwrap()],
            chap_user: Some("nodes".into()),
            chap_secret: secret(),
            guests_user: Some("guests".into()),
            guests_secret: secret(),
        };
        Ok(Granted {
            lun: 0,
            size: self.volume(id)?.size,
            disk,
        })
    }

    /// Records finished work. The caller sees a running task, so that it has to follow it.
    fn task(&mut self, uuid: Option<String>, report: BackupTaskReport) -> Task {
        let (id, report) = (self.tasks.len() as u64 + 1, Some(Box::new(report)));
        let task = Task {
            id,
            uuid: uuid.unwrap_or_else(|| format!("task {id}")),
            ..Task::default()
        };
        self.tasks.push(Task {
            state: TaskState::Done,
            report,
            ..task.clone()
        });
        task
    }

    fn check_unused(&mut self, ids: &[&str], name: &str) -> Result<()> {
        for id in ids {
            if Some(self.volume(id)?.snapshots.len()) == self.snapshots_max {
                return Err(problem!(NoSpace, "the pool is full"));
            }
            if self
                .volume(id)?
                .snapshots
                .iter()
                .any(|(info, _)| info.name == name)
            {
                return Err(problem!(AlreadyExists, "the snapshot exists"));
            }
        }
        Ok(())
    }

    fn snapshot(&mut self, ids: &[&str], name: &str, labels: &SnapshotLabels) -> Result<Task> {
        self.check_unused(ids, name)?;
        let created = self.now();
        for id in ids {
            let volume = self.volume(id)?;
            let info = SnapshotInfo {
                device: volume.label.clone(),
                name: name.to_owned(),
                state: SnapshotState::Complete,
                reason: None,
                created,
                size: volume.size,
                method: SnapshotMethod::Reflink,
                path: name.into(),
                checkpoint: None,
                group: Vec::new(),
                locked_until: None,
                in_use: false,
                extents: None,
                pause_micros: None,
                labels: labels.clone(),
            };
            volume.snapshots.push((info, volume.data.clone()));
        }
        Ok(self.task(None, BackupTaskReport::default()))
    }

    fn snapshot_index(&mut self, id: &str, name: &str) -> Result<usize> {
        let index = self
            .volume(id)?
            .snapshots
            .iter()
            .position(|(info, _)| info.name == name);
        index.ok_or_else(|| problem!(NotFound, "no such snapshot"))
    }

    fn find_task(&self, matches: impl Fn(&&Task) -> bool) -> Result<Task> {
        self.tasks
            .iter()
            .find(matches)
            .cloned()
            .ok_or_else(|| problem!(NotFound, "no such task"))
    }
}

/// The SAN, the name of a pool, and the cluster's ID.
pub(super) struct Pool<'a>(
    pub(super) &'a Mutex<Stored>,
    pub(super) &'a str,
    pub(super) &'a str,
);

impl Volumes for Pool<'_> {
    async fn status(&self) -> Result<Status> {
        let stored = self.0.lock();
        let volumes = stored
            .volumes
            .iter()
            .filter(|(_, it)| it.pool == self.1)
            .map(|(id, it)| VolumeStatus {
                id: id.clone(),
                label: it.label.clone(),
                size: it.size,
                allocated: None,
                sealed: it.is_sealed,
                served: true,
            });
        Ok(Status {
            quota: None,
            provisioned: 0,
            free: None,
            ceph: false,
            repositories: vec!["nas".into()],
            volumes: volumes.collect(),
        })
    }

    async fn create(&self, _: String, volumes: Vec<NewVolume>) -> Result<Creation> {
        let (mut stored, mut granted) = (self.0.lock(), Vec::new());
        for NewVolume {
            id,
            label,
            size,
            source,
        } in volumes
        {
            assert!(
                !stored.deleted.contains(&id),
                "the cluster creates a volume that it has deleted"
            );
            let data = match source {
                Source::Blank => "blank".to_owned(),
                Source::Volume { id, .. } => stored.volume(&id)?.data.clone(),
                Source::Snapshot { id, name } => stored
                    .volume(&id)?
                    .snapshots
                    .iter()
                    .find(|it| it.0.name == name)
                    .unwrap()
                    .1
                    .clone(),
                Source::Backup { id, .. } => stored
                    .backups
                    .iter()
                    .find(|it| it.0.id == id)
                    .unwrap()
                    .1
                    .clone(),
            };
            let volume = Volume {
                pool: self.1.to_owned(),
                label,
                size,
                data,
                ..Volume::default()
            };
            stored.volumes.entry(id.clone()).or_insert(volume);
            granted.push(stored.granted(&id)?);
        }
        Ok(Creation::Done(granted))
    }

    async fn adopt(&self, id: String) -> Result<Granted> {
        self.0.lock().granted(&id)
    }

    async fn grow(&self, id: String, size: u64) -> Result<()> {
        self.0
            .lock()
            .volume(&id)
            .map(|volume| volume.size = volume.size.max(size))
    }

    async fn seal(&self, id: String) -> Result<()> {
        self.0
            .lock()
            .volume(&id)
            .map(|volume| volume.is_sealed = true)
    }

    async fn delete(&self, id: String, _: u32) -> Result<()> {
        let mut stored = self.0.lock();
        stored.volumes.remove(&id);
        stored.deleted.insert(id);
        Ok(())
    }
}

impl Backups for Pool<'_> {
    async fn snapshots(&self, volumes: Vec<String>) -> Result<Vec<Vec<SnapshotInfo>>> {
        let list = |id: &String| {
            Ok(self
                .0
                .lock()
                .volume(id)?
                .snapshots
                .iter()
                .map(|it| it.0.clone())
                .collect())
        };
        volumes.iter().map(list).collect()
    }

    async fn snapshot(&self, volume: String, name: String) -> Result<Task> {
        self.0
            .lock()
            .snapshot(&[&volume], &name, &SnapshotLabels::default())
    }

    async fn lock_snapshot(&self, volume: String, name: String, until: Timestamp) -> Result<()> {
        let mut stored = self.0.lock();
        let index = stored.snapshot_index(&volume, &name)?;
        stored
            .volume(&volume)
            .map(|it| it.snapshots[index].0.locked_until = Some(until))
    }

    async fn delete_snapshot(&self, volume: String, name: String, _: bool) -> Result<()> {
        let mut stored = self.0.lock();
        let index = stored.snapshot_index(&volume, &name)?;
        stored
            .volume(&volume)
            .map(|it| drop(it.snapshots.remove(index)))
    }

    async fn check_idle(
        &self,
        _: String,
        _: Option<String>,
    ) -> Result<Option<(u64, SnapshotSpace)>> {
        Ok(None)
    }

    async fn roll_back(&self, volume: String, name: String, _: Box<Signed>) -> Result<Task> {
        let mut stored = self.0.lock();
        let index = stored.snapshot_index(&volume, &name)?;
        let volume = stored.volume(&volume)?;
        volume.data.clone_from(&volume.snapshots[index].1);
        Ok(stored.task(None, BackupTaskReport::default()))
    }

    async fn repositories(&self) -> Result<Vec<String>> {
        let has_one = self.1 == "main" || self.0.lock().backups_of_other > 0;
        Ok(Vec::from_iter(
            has_one.then(|| self.0.lock().repository.unwrap_or("nas").into()),
        ))
    }

    async fn granted_repositories(&self) -> Result<Vec<(String, bool)>> {
        Ok(Vec::from_iter((self.1 == "main").then(|| {
            (self.0.lock().repository.unwrap_or("nas").into(), true)
        })))
    }

    async fn backups(&self, _: String) -> Result<Vec<VmBackup>> {
        let stored = self.0.lock();
        let mut all = Vec::from_iter(stored.backups.iter().map(|it| it.0.clone()));
        if self.1 == "other" {
            all.truncate(stored.backups_of_other);
        }
        Ok(backup_jobs::sets::complete(&all))
    }

    async fn back_up(&self, order: Box<BackupOrder>) -> Result<Task> {
        let (mut stored, mut backups) = (self.0.lock(), Vec::new());
        let created = stored.now();
        let group = format!("{:x<16}", stored.ticks);
        for disk in &order.disks {
            let Volume {
                size, data, label, ..
            } = stored.volume(&disk.volume)?.clone();
            let vm = Some(VmLabels {
                name: order.vm.clone(),
                uuid: order.uuid.clone(),
                cluster: self.2.to_owned(),
                disk: disk.resource.clone(),
                disks: order.disks.len(),
                consistency: Consistency::Crash,
                schedule: order.schedule.clone(),
            });
            let info = BackupInfo {
                id: format!("{group}{label}"),
                repository: order.repository.clone(),
                host: "san".into(),
                device: label,
                naa: disk.volume.clone(),
                created,
                size,
                stored_bytes: 0,
                schedule: None,
                group: Some(group.clone()),
                vm,
                damaged: false,
                held: false,
            };
            backups.push(info.clone());
            stored.backups.push((info, data, order.definition.clone()));
        }
        Ok(stored.task(
            order.task,
            BackupTaskReport {
                backups,
                ..BackupTaskReport::default()
            },
        ))
    }

    async fn thawed(&self, _: TaskRef, _: bool) -> Result<()> {
        Ok(())
    }

    async fn describe(&self, _: String, id: String) -> Result<Task> {
        let mut stored = self.0.lock();
        let vm_definition = stored
            .backups
            .iter()
            .find(|it| it.0.group.as_ref() == Some(&id))
            .map(|it| it.2.clone());
        Ok(stored.task(
            None,
            BackupTaskReport {
                vm_definition,
                ..BackupTaskReport::default()
            },
        ))
    }

    async fn delete_backup(&self, _: String, id: String) -> Result<Task> {
        let mut stored = self.0.lock();
        stored.backups.retain(|it| it.0.group.as_ref() != Some(&id));
        Ok(stored.task(None, BackupTaskReport::default()))
    }

    async fn expire(
        &self,
        _: String,
        name: String,
        _: Vec<String>,
        keep: Retention,
    ) -> Result<Task> {
        assert_eq!(keep.last, 1, "the model has no other policy");
        let mut stored = self.0.lock();
        let newest = stored.backups.last().unwrap().0.created;
        let is_own = |it: &BackupInfo| it.vm.as_ref().unwrap().schedule.as_ref() == Some(&name);
        stored
            .backups
            .retain(|(it, ..)| it.created == newest || !is_own(it));
        Ok(stored.task(None, BackupTaskReport::default()))
    }

    async fn follow(&self, task: TaskRef, _: bool) -> Result<Task> {
        self.0.lock().find_task(|it| it.uuid == task.1)
    }
}

pub(super) struct Cut<'a>(pub(super) &'a Mutex<Stored>, pub(super) &'a Group);

impl Cut<'_> {
    fn volumes(&self) -> Vec<&str> {
        self.1
            .disks
            .iter()
            .map(|identity| identity.trim_start_matches("naa."))
            .collect()
    }
}

impl GroupSnapshot for Cut<'_> {
    async fn estimate(&self) -> Result<Vec<SnapshotEstimate>> {
        Ok(Vec::new())
    }

    async fn check(&self) -> Result<()> {
        self.0.lock().check_unused(&self.volumes(), &self.1.name)
    }

    async fn cut(&self) -> Result<u64> {
        let schedule = self
            .1
            .schedule
            .as_ref()
            .map(|name| format!("{SCHEDULE_PREFIX}{name}"));
        let labels = SnapshotLabels {
            schedule,
            vm_definition: Some(self.1.definition.clone()),
            ..SnapshotLabels::default()
        };
        Ok(self
            .0
            .lock()
            .snapshot(&self.volumes(), &self.1.name, &labels)?
            .id)
    }

    async fn follow(&self, task: u64, _: bool) -> Result<Task> {
        self.0.lock().find_task(|it| it.id == task)
    }

    async fn mark_frozen(&self, _: u64) -> Result<()> {
        Ok(())
    }
}
