//! Opens RBD snapshots, and keeps other gateways from deleting them meanwhile.

use boxed::JoinHandle;
use jiff::Timestamp;
use lun::limits::RBD_LEASE_TIME;
use lun::snapshot::rbd::Change;
use lun::tracking::CheckpointId;
use san_config::snapshot::{SnapshotInfo, SnapshotState};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Request;
use crate::service::Service;
use crate::snapshot::error::{ErrorKind, Result, refuse};
use crate::snapshot::{Opened, on_thread};

/// Marks an RBD snapshot as in use on all gateways. Dropping it ends the lease in the background.
#[derive(Debug)]
pub struct Lease {
    pub(super) id: CheckpointId,
    end: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Lease {
    /// Keeps renewing a lease that the owner has recorded.
    pub(super) fn renew(
        service: &Service,
        device: &str,
        id: CheckpointId,
        token: CheckpointId,
    ) -> Self {
        let (service, device) = (service.clone(), device.to_owned());
        let (end, mut ended) = oneshot::channel();
        let task = boxed::spawn(async move {
            while timeout(RBD_LEASE_TIME / 4, &mut ended).await.is_err() {
                if let Err(error) = service
                    .change_rbd(&device, Change::Lease { id, token })
                    .await
                {
                    tracing::debug!(device, %error, "cannot renew a snapshot lease");
                }
            }
            // The lease expires if this fails.
            let _ = service
                .change_rbd(&device, Change::EndLease { token })
                .await;
        });
        Self { id, end, task }
    }

    /// Ends the lease, and waits for the owner's response.
    #[boxed::future]
    pub async fn end(self) {
        drop(self.end);
        let _ = self.task.await;
    }
}

impl Service {
    /// A complete snapshot and its identifier. Does no I/O.
    pub(in crate::snapshot) fn complete_snapshot(
        &self,
        device: &str,
        name: &str,
    ) -> Result<(SnapshotInfo, CheckpointId)> {
        let snapshot = self.snapshot(device, name)?;
        match snapshot.checkpoint.as_ref().and_then(|id| id.parse().ok()) {
            Some(id) if snapshot.state == SnapshotState::Complete => Ok((snapshot, id)),
            _ => {
                let (state, reason) = (snapshot.state, snapshot.reason.unwrap_or_default());
                refuse(
                    ErrorKind::Invalid,
                    format!("snapshot {name} of device {device} is {state}: {reason}"),
                )
            }
        }
    }

    pub(super) async fn lease(&self, device: &str, name: &str) -> Result<(SnapshotInfo, Lease)> {
        self.ask_owner::<()>(device, Request::Refresh).await?;
        let ((snapshot, id), token) = (
            self.complete_snapshot(device, name)?,
            CheckpointId::random(),
        );
        self.change_rbd(device, Change::Lease { id, token }).await?;
        Ok((snapshot, Lease::renew(self, device, id, token)))
    }

    pub(in crate::snapshot) async fn open_rbd_snapshot(
        &self,
        device: &str,
        name: &str,
    ) -> Result<Opened> {
        let (snapshot, lease) = self.lease(device, name).await?;
        self.open_leased(device, lease, snapshot.created).await
    }

    pub(super) async fn open_leased(
        &self,
        device: &str,
        lease: Lease,
        created: Timestamp,
    ) -> Result<Opened> {
        let (service, unit) = (self.clone(), self.unit(device)?);
        on_thread(move || {
            let (pool, image) = service.pool_and_image(&unit.name)?;
            let reader =
                unit.snapshots
                    .rbd_reader(&pool, &image, lease.id, service.decrypter(&unit)?)?;
            Ok(Opened {
                lease: Some(lease),
                ..Opened::new(reader, created)
            })
        })
        .await
    }
}
