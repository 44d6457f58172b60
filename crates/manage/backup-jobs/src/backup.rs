//! Backs up devices from a temporary or named snapshot.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use api::backup::{NewBackup, VmLabels};
use api::{Code, Problem, problem};
use backup_protocol::{
    BackupJob, BackupReport, Handler, Operation, Outcome, PIECE_SIZE, Plan, Source, pieces_of,
};
use changes::errors;
use disk::Extent;
use events::Draft;
use iscsi_target::Service;
use iscsi_target::snapshot::{Opened, SnapshotError};
use jiff::Timestamp;
use san_config::snapshot::SnapshotLabels;
use user_text::size;

use crate::catalog::{self, GROUP_LABEL, SCHEDULE_LABEL};
use crate::details::Details;
use crate::queue::Job;
use crate::sets;
use crate::worker::unexpected;

/// One run of [`Job::back_up`].
struct Run<'a> {
    job: &'a Job,
    service: &'a Service,
    request: &'a NewBackup,
    labels: BTreeMap<String, String>,
    /// What the manifest stores if there is no named snapshot.
    snapshot_labels: SnapshotLabels,
}

/// One disk of a VM to back up.
#[derive(Debug)]
pub struct VmDisk {
    /// Device name.
    pub device: String,
    /// The disk's place in the set.
    pub labels: VmLabels,
    /// The temporary snapshot.
    pub snapshot: Opened,
}

impl Job {
    /// Backs up the disks of a VM as one [set](sets). The first failure ends the job.
    #[boxed::future]
    pub async fn back_up_vm(
        &self,
        service: &Service,
        disks: Vec<VmDisk>,
        definition: &str,
        full: bool,
    ) -> Result<(), Problem> {
        let request = NewBackup {
            devices: disks.iter().map(|disk| disk.device.clone()).collect(),
            snapshot: None,
            full,
        };
        let group = disks
            .first()
            .map(|disk| (GROUP_LABEL.to_owned(), disk.snapshot.checkpoint.clone()));
        for disk in disks {
            let run = Run {
                job: self,
                service,
                request: &request,
                labels: sets::to_labels(&disk.labels).chain(group.clone()).collect(),
                snapshot_labels: SnapshotLabels {
                    schedule: None,
                    consistency: disk.labels.consistency,
                    vm: Some(disk.labels.name),
                    vm_definition: Some(definition.to_owned()),
                },
            };
            let result = Box::pin(run.one(&disk.device, disk.snapshot)).await;
            if let Err(problem) = &result {
                run.record_failure(&disk.device, problem);
            }
            self.results.save(&self.admin).await;
            result?;
        }
        self.warn_if_damaged();
        Ok(())
    }

    /// Backs up the devices from one point in time. If one device fails, the others are still backed up.
    #[boxed::future]
    pub async fn back_up(
        &self,
        service: &Service,
        request: &NewBackup,
        schedule: Option<&str>,
    ) -> Result<(), Problem> {
        let labels =
            BTreeMap::from_iter(schedule.map(|name| (SCHEDULE_LABEL.to_owned(), name.to_owned())));
        let mut run = Run {
            job: self,
            service,
            request,
            labels,
            snapshot_labels: SnapshotLabels::default(),
        };
        let repository = &self.worker.repository;
        self.results.edit(repository, |record| {
            record.running.clone_from(&request.devices)
        });
        self.results.save(&self.admin).await;
        self.task.step("opening the snapshot");
        let snapshots = self
            .admin
            .ask(Box::pin(open(service.clone(), request.clone())))
            .await;
        let result = match snapshots.map_err(|error| errors::snapshot(&error)) {
            Ok(snapshots) => Box::pin(run.all(snapshots)).await,
            Err(problem) => {
                for device in &request.devices {
                    run.record_failure(device, &problem);
                }
                Err(problem)
            }
        };
        self.results
            .edit(repository, |record| record.running.clear());
        if result.is_ok() {
            self.warn_if_damaged();
        }
        self.results.save(&self.admin).await;
        result
    }
}

async fn open(service: Service, request: NewBackup) -> Result<Vec<Opened>, SnapshotError> {
    let Some(name) = &request.snapshot else {
        return service.temporary_snapshots(&request.devices).await;
    };
    let mut snapshots = Vec::new();
    for device in &request.devices {
        snapshots.push(service.open_snapshot(device, name).await?);
    }
    Ok(snapshots)
}

impl Run<'_> {
    async fn all(&mut self, snapshots: Vec<Opened>) -> Result<(), Problem> {
        if let [first, _, ..] = &snapshots[..] {
            self.labels
                .insert(GROUP_LABEL.to_owned(), first.checkpoint.clone());
        }
        let (mut failure, mut outcomes) = (None, Vec::new());
        for (device, snapshot) in self.request.devices.iter().zip(snapshots) {
            match self.one(device, snapshot).await {
                Ok(()) => outcomes.push(format!(
                    "{device}: backed up, but its consistency group is incomplete"
                )),
                Err(problem) => {
                    self.record_failure(device, &problem);
                    outcomes.push(format!("{device}: {}", problem.what));
                    failure.get_or_insert(problem);
                }
            }
        }
        match failure {
            None => Ok(()),
            Some(problem) if outcomes.len() == 1 => Err(problem),
            Some(problem) => Err(outcomes.into_iter().fold(problem, Problem::detail)),
        }
    }

    async fn one(&self, device: &str, mut snapshot: Opened) -> Result<(), Problem> {
        // An RBD snapshot must outlive its reader to become the next base.
        let lease = snapshot.lease.take();
        let operation = Operation::Backup(self.parameters(device, &snapshot)?);
        let (checkpoint, base) = (snapshot.checkpoint.clone(), Arc::new(OnceLock::new()));
        let (service, name) = (self.service.clone(), device.to_owned());
        let mut pieces = Pieces {
            service: service.clone(),
            device: name.clone(),
            snapshot,
            base: Arc::clone(&base),
        };
        let result =
            self.job.worker.start(
                move |session| match session.serve(operation, &mut pieces)? {
                    Outcome::BackedUp(report) => Ok(report),
                    _ => Err(unexpected()),
                },
            );
        let result = result.await;
        let mismatch = result.as_ref().ok().and_then(|report| report.mismatch);
        let is_newest = result.map(|report| self.record_success(*report));
        let holder = matches!(is_newest, Ok(true)).then(|| self.job.name().to_owned());
        let updated = update_base(service, name, holder, checkpoint, base.get().cloned());
        if let Err(error) = self.job.admin.ask(Box::pin(updated)).await {
            tracing::warn!(%error, device, "cannot update the checkpoints; the next backup may read the whole device");
        }
        if let Some(lease) = lease {
            lease.end().await;
        }
        if let Some(offset) = mismatch {
            self.raise_mismatch(device, offset).await;
        }
        is_newest.map(drop)
    }

    fn parameters(&self, device: &str, snapshot: &Opened) -> Result<BackupJob, Problem> {
        let current = self.job.admin.current()?;
        let found = current
            .document
            .iscsi
            .device(device)
            .zip(self.job.live(device));
        let (settings, live) =
            found.ok_or_else(|| problem!(NotFound, "device {device} does not exist"))?;
        let named = self
            .request
            .snapshot
            .as_ref()
            .map(|name| self.service.snapshot(device, name));
        let named = named
            .transpose()
            .map_err(|error| errors::snapshot(&error))?;
        let details = Details {
            block_size: live.block_size,
            physical_blocks: settings.physical_blocks,
            spc3: settings.spc3,
            reservations_by: settings.reservations_by,
            serial: live.serial,
            encrypted: settings.encryption.is_some(),
            group: self.request.devices.clone(),
            snapshot: named.map_or_else(|| self.snapshot_labels.clone(), |named| named.labels),
        };
        let schedule = self.labels.get(SCHEDULE_LABEL);
        let host = schedule.and_then(|name| self.job.admin.group_view()?.backup_host(name));
        Ok(BackupJob {
            source: Source {
                host: host.unwrap_or_else(|| current.document.service.name.clone()),
                device: device.to_owned(),
                identity: live.naa,
                size: snapshot.reader.size(),
                time_ms: snapshot.created.as_millisecond(),
                checkpoint: Some(snapshot.checkpoint.clone()),
                labels: self.labels.clone(),
            },
            details: serde_json::to_value(details).map_err(|error| tasks::internal(&error))?,
            full: self.request.full,
        })
    }

    /// Returns whether this is the device's newest backup. A backup of an old snapshot is not.
    fn record_success(&self, report: BackupReport) -> bool {
        let job = self.job;
        let backup = catalog::info(job.name(), report.backup);
        let what = format!(
            "backed up {} to repository {} as {}: {}, {} read, {} stored",
            backup.device,
            backup.repository,
            backup.short_id(),
            if report.incremental {
                "incremental"
            } else {
                "full"
            },
            size::show(report.read_bytes),
            size::show(backup.stored_bytes),
        );
        job.announce(
            "backup-created",
            &backup.device,
            what,
            std::slice::from_ref(&backup),
        );
        job.task
            .report(|all| *all.read_bytes.get_or_insert(0) += report.read_bytes);
        job.results.edit(&job.worker.repository, |record| {
            record.integrity.add(&backup.id);
            let status = record.device(&backup.device, &backup.naa);
            let is_newest =
                self.request.snapshot.is_none() || status.last_success <= Some(backup.created);
            if is_newest {
                status.last_success = Some(backup.created);
            }
            status.last_failure = None;
            status.tracking_mismatch = report.mismatch.map(|_| Timestamp::now());
            is_newest
        })
    }

    fn record_failure(&self, device: &str, problem: &Problem) {
        if !matches!(problem.code, Code::Cancelled | Code::Busy) {
            let naa = self
                .job
                .live(device)
                .map(|live| live.naa)
                .unwrap_or_default();
            self.job
                .results
                .edit(&self.job.worker.repository, |record| {
                    record.device(device, &naa).last_failure = Some(problem.what.clone());
                });
        }
    }

    /// Raises the alarm and resets tracking, because the backups in other repositories lack the same change.
    async fn raise_mismatch(&self, device: &str, offset: u64) {
        let (service, name) = (self.service.clone(), device.to_owned());
        let reset = self
            .job
            .admin
            .ask(Box::pin(async move { service.stop_tracking(&name).await }));
        let mut next_step =
            "check the disk for errors, and that no other program writes to it".to_owned();
        if let Err(error) = reset.await {
            next_step = format!(
                "{next_step}; then run `sanctum snapshot stop-tracking {device}`, which just failed: {error}"
            );
        }
        let what = format!(
            "Changed-block tracking missed a change of device {device} near byte {offset}. This backup read the whole \
             device and is good; earlier incremental backups can lack the change"
        );
        let draft = Draft::error("backup-tracking-mismatch", device, &what);
        self.job.admin.events().record(draft.next_step(&next_step));
        self.job
            .task
            .report(|report| report.summary.push(format!("warning: {what}")));
    }
}

/// With a `holder`, makes `checkpoint` the base of its next backup. Deletes the checkpoint that is no longer needed.
async fn update_base(
    service: Service,
    device: String,
    holder: Option<String>,
    checkpoint: String,
    base: Option<String>,
) -> Result<(), SnapshotError> {
    let unused = match holder {
        Some(holder) => {
            service
                .hold_checkpoint(&device, &holder, &checkpoint)
                .await?;
            base
        }
        None => Some(checkpoint),
    };
    for known in service.checkpoints(&device)? {
        if known.snapshot.is_none() && unused.as_ref() == Some(&known.id) {
            service.delete_checkpoint(&device, &known.id).await?;
        }
    }
    Ok(())
}

/// Answers the worker's requests from a snapshot.
struct Pieces {
    service: Service,
    device: String,
    snapshot: Opened,
    /// The checkpoint of the parent backup.
    base: Arc<OnceLock<String>>,
}

const fn bytes(extent: Extent) -> Range<u64> {
    extent.offset..extent.offset + extent.len
}

impl Handler for Pieces {
    fn plan(&mut self, checkpoint: Option<&str>) -> io::Result<Plan> {
        let changes = checkpoint.and_then(|since| {
            self.base.get_or_init(|| since.to_owned());
            self.service
                .changes(&self.device, since, Some(&self.snapshot.checkpoint))
                .ok()
        });
        let changes = changes.filter(|changes| !changes.is_everything());
        let (reader, mut allocated) = (&self.snapshot.reader, Vec::new());
        for number in 0..reader.size().div_ceil(PIECE_SIZE) {
            let piece = number * PIECE_SIZE..reader.size().min((number + 1) * PIECE_SIZE);
            if reader.has_data(piece.clone())? {
                allocated.push(piece);
            }
        }
        Ok(Plan {
            allocated: pieces_of(allocated),
            changed: changes.map(|changes| pieces_of(changes.extents(0).map(bytes))),
        })
    }

    fn release(&mut self, bytes: Range<u64>) {
        self.snapshot.reader.release(bytes);
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.snapshot.reader.read_at(offset, buffer)
    }
}
