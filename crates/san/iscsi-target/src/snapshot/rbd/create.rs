//! Creates the RBD snapshots of a consistency group, whose members can have different owners.
//!
//! Each owner pauses I/O and creates its snapshot. No owner resumes before all have paused, so the snapshots show one
//! moment. An owner also resumes after [`RBD_PAUSE_MAX`], which fails the group.

use std::collections::HashMap;
use std::sync::Arc;

use boxed::JoinSet;
use jiff::Timestamp;
use lun::LogicalUnit;
use lun::snapshot::New;
use lun::snapshot::rbd::{Change, Paused};
use lun::tracking::CheckpointId;
use parking_lot::Mutex;
use san_config::snapshot::{SnapshotInfo, check_name};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::{Lease, Request};
use crate::limits::{RBD_PAUSE_MAX, SNAPSHOT_DRAIN_TIME_MAX};
use crate::service::{Service, ServiceError};
use crate::snapshot::claims::Operation;
use crate::snapshot::create::check_members;
use crate::snapshot::error::{ErrorKind, Result, refuse};
use crate::snapshot::{NewSnapshot, Opened};

/// Ends the running pauses, by device and snapshot.
pub(in crate::snapshot) type Pauses = Mutex<HashMap<(String, CheckpointId), oneshot::Sender<()>>>;

fn commit(id: CheckpointId, new: &NewSnapshot, pause_micros: Option<u64>) -> Change {
    let group = if new.devices.len() > 1 {
        new.devices.clone()
    } else {
        Vec::new()
    };
    let new = Box::new(New {
        name: new.name.clone(),
        created: Timestamp::now(),
        labels: new.labels.clone(),
        locked_until: new.locked_until,
    });
    Change::Commit {
        id,
        new,
        group,
        pause_micros,
    }
}

fn interrupted(device: &str) -> Result<()> {
    let message = format!(
        "cannot create a snapshot of device {device}: it changed its owner, or I/O was paused for more than {} s. \
         Check `sanctum gateway status` and `ceph status`, then try again",
        RBD_PAUSE_MAX.as_secs()
    );
    refuse(ErrorKind::Failed, message)
}

impl Service {
    /// Whether the members of a group are RBD devices. Refuses a mixture.
    pub(in crate::snapshot) fn is_rbd_group(&self, devices: &[String]) -> Result<bool> {
        let Some(rbd) = devices.iter().find(|device| self.is_rbd(device)) else {
            return Ok(false);
        };
        check_members(devices)?;
        let Some(other) = devices.iter().find(|device| !self.is_rbd(device)) else {
            return Ok(true);
        };
        self.unit(other)?;
        let message = format!(
            "devices {rbd} and {other} cannot form a consistency group, because only {rbd} is stored in Ceph; \
             use separate snapshots, backups or schedules"
        );
        refuse(ErrorKind::Unsupported, message)
    }

    pub(in crate::snapshot) async fn check_rbd_snapshot(&self, new: &NewSnapshot) -> Result<()> {
        let name = &new.name;
        check_name(name).or_else(|message| refuse(ErrorKind::Invalid, message))?;
        self.ask_owners(&new.devices, Request::Refresh).await?;
        match new
            .devices
            .iter()
            .find(|device| self.snapshot(device, name).is_ok())
        {
            Some(device) => refuse(
                ErrorKind::Exists,
                format!("device {device} already has a snapshot {name}"),
            ),
            None => Ok(()),
        }
    }

    pub(in crate::snapshot) async fn create_rbd_snapshot(
        &self,
        new: NewSnapshot,
        cut: Option<oneshot::Sender<()>>,
    ) -> Result<Vec<SnapshotInfo>> {
        self.check_rbd_snapshot(&new).await?;
        let start = Instant::now();
        let id = self.cut_group(&new.devices).await?;
        let commit = commit(id, &new, start.elapsed().as_micros().try_into().ok());
        if let Some(cut) = cut {
            let _ = cut.send(());
        }
        let committed = self.ask_owners(&new.devices, Request::Change(commit)).await;
        self.abort_if_failed(&new.devices, id, committed).await?;
        new.devices
            .iter()
            .map(|device| self.snapshot(device, &new.name))
            .collect()
    }

    pub(in crate::snapshot) async fn temporary_rbd_snapshots(
        &self,
        devices: &[String],
    ) -> Result<Vec<Opened>> {
        let (id, created) = (self.cut_group(devices).await?, Timestamp::now());
        let leases = Vec::from_iter(
            devices
                .iter()
                .map(|device| Lease::renew(self, device, id, id)),
        );
        let mut opened = Vec::new();
        for (device, lease) in devices.iter().zip(leases) {
            opened.push(self.open_leased(device, lease, created).await?);
        }
        Ok(opened)
    }

    /// Creates a snapshot of a claimed unit of this gateway, on which no I/O runs.
    pub(in crate::snapshot) async fn snapshot_idle_rbd(
        &self,
        unit: &Arc<LogicalUnit>,
        new: &NewSnapshot,
    ) -> Result<()> {
        let id = CheckpointId::random();
        self.create_in_ceph(unit, id).await?;
        let commit = commit(id, new, None);
        self.as_owner(unit, |owner| Ok(owner.apply(commit)?)).await
    }

    /// Sends a request to all owners at once, and waits for all responses.
    async fn ask_owners(&self, devices: &[String], request: Request) -> Result<()> {
        let requests = devices
            .iter()
            .map(|device| self.ask_owner::<()>(device, request.clone()));
        JoinSet::from_iter(requests)
            .join_all()
            .await
            .into_iter()
            .collect()
    }

    async fn cut_group(&self, devices: &[String]) -> Result<CheckpointId> {
        let id = CheckpointId::random();
        let cut = self.ask_owners(devices, Request::Cut(id)).await;
        let resumed = self.ask_owners(devices, Request::Resume(id)).await;
        self.abort_if_failed(devices, id, cut.and(resumed)).await?;
        Ok(id)
    }

    async fn abort_if_failed(
        &self,
        devices: &[String],
        id: CheckpointId,
        result: Result<()>,
    ) -> Result<()> {
        if result.is_err() {
            // An owner that misses the request removes an unnamed snapshot when its lease expires.
            let _ = self
                .ask_owners(devices, Request::Change(Change::Abort { id }))
                .await;
        }
        result
    }

    async fn create_in_ceph(&self, unit: &Arc<LogicalUnit>, id: CheckpointId) -> Result<()> {
        if unit.disk().is_some_and(|disk| disk.broken().is_some()) {
            return interrupted(&unit.name);
        }
        let size = unit.published().blocks * u64::from(unit.published().block_size);
        self.as_owner(unit, move |owner| Ok(owner.create(id, size)?))
            .await
    }

    /// Serves [`Request::Cut`]. A task keeps the pause after the response.
    pub(super) async fn cut_and_pause(&self, device: &str, id: CheckpointId) -> Result<()> {
        let (units, claims) = self
            .claim_group(&[device.to_owned()], Operation::Create)
            .await?;
        let guards = (claims, self.keep_owner(device).await?);
        let (service, key) = (self.clone(), (device.to_owned(), id));
        let (respond, response) = oneshot::channel();
        boxed::spawn(async move {
            let (_guards, unit) = (guards, &units[0]);
            let _paused =
                match Paused::new(&service.inner.control.luns, unit, SNAPSHOT_DRAIN_TIME_MAX).await
                {
                    Ok(paused) => paused,
                    Err(error) => return drop(respond.send(Err(ServiceError::from(error).into()))),
                };
            let (pauses, (resume, resumed)) =
                (service.shared().claims.pauses(), oneshot::channel());
            pauses.lock().insert(key.clone(), resume);
            let pause = async {
                let _ = respond.send(service.create_in_ceph(unit, id).await);
                let _ = resumed.await;
            };
            let _ = timeout(RBD_PAUSE_MAX, pause).await;
            pauses.lock().remove(&key);
        });
        response.await.unwrap_or_else(|_| interrupted(device))
    }

    /// Serves [`Request::Resume`].
    pub(super) fn end_pause(&self, device: &str, id: CheckpointId) -> Result<()> {
        let pause = self
            .shared()
            .claims
            .pauses()
            .lock()
            .remove(&(device.to_owned(), id));
        match pause.map(|resume| resume.send(())) {
            Some(Ok(())) => Ok(()),
            _ => interrupted(device),
        }
    }
}
