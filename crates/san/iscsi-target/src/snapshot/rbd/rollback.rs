//! Starts a rollback on a device's owner, and follows it across takeovers.

use std::sync::Arc;

use lun::LogicalUnit;
use san_config::snapshot::SnapshotInfo;
use tokio::sync::Notify;
use tokio::time::{Instant, interval};

use super::Request;
use crate::limits::{RBD_ROLLBACK_STALL_MAX, ROLLBACK_POLL};
use crate::service::Service;
use crate::snapshot::claims::Operation;
use crate::snapshot::error::{ErrorKind, Result, refuse};
use crate::snapshot::rollback::{newest_safety_snapshot, replaced};
use crate::snapshot::{Progress, on_thread};

impl Service {
    pub(in crate::snapshot) async fn roll_back_rbd(
        &self,
        device: &str,
        name: &str,
        fenced: Option<u32>,
        progress: Progress,
    ) -> Result<SnapshotInfo> {
        self.ask_owner::<()>(device, Request::Refresh).await?;
        let start = match fenced {
            Some(epoch) => Request::StartFencedRollback(name.to_owned(), epoch),
            None => Request::StartRollback(name.to_owned()),
        };
        let safety = self.ask_owner(device, start).await?;
        // The first report tells the caller that the rollback is recorded.
        let (first, count) = (Arc::clone(&progress), self.rollback_count(device));
        on_thread(move || Ok(first(0, 0))).await?;
        self.follow_rbd_rollback(device, name, count, progress)
            .await?;
        Ok(safety)
    }

    /// Waits until the device's owner has no running or unfinished rollback. Returns whether one to `name` was seen.
    /// Fails if any other has started since [`Self::rollback_count`] returned `count`.
    pub(in crate::snapshot) async fn follow_rbd_rollback(
        &self,
        device: &str,
        name: &str,
        mut count: u64,
        progress: Progress,
    ) -> Result<bool> {
        let (mut polls, mut last_running) = (interval(ROLLBACK_POLL), Instant::now());
        let mut was_seen = false;
        loop {
            polls.tick().await;
            let answer = self.ask_owner(device, Request::RollbackProgress).await;
            let (last, pending) = self.unit(device)?.snapshots.last_rbd_rollback();
            // An older release gives a resumed rollback a new number.
            if matches!(answer, Ok(Some(_))) && pending.as_deref() == Some(name) {
                (count, was_seen) = (last, true);
            }
            match answer {
                Ok(None) if last == count => return Ok(was_seen),
                Ok(None) => return replaced(device, name),
                Ok(Some((done, total))) => {
                    progress(done, total);
                    last_running = Instant::now();
                }
                Err(error) if last_running.elapsed() > RBD_ROLLBACK_STALL_MAX => return Err(error),
                Err(_) => {}
            }
        }
    }

    /// Why an initiator may be using the device through another gateway.
    pub(in crate::snapshot) async fn peer_login(&self, device: &str) -> Option<String> {
        for target in &self.config().targets {
            if !target.luns.iter().any(|lun| lun.device == device) {
                continue;
            }
            let Some(sessions) = self.inner.control.peer_sessions(&target.name).await else {
                return Some(
                    "another gateway did not report its sessions; check `sanctum gateway status`"
                        .to_owned(),
                );
            };
            if let Some(nexus) = sessions.first() {
                return Some(format!(
                    "{} is logged in on another gateway; log out all initiators of target {}",
                    nexus.initiator, target.name
                ));
            }
        }
        None
    }

    /// Serves [`Request::StartRollback`].
    pub(super) async fn start_rollback(
        &self,
        unit: &LogicalUnit,
        name: String,
        fenced: Option<u32>,
    ) -> Result<SnapshotInfo> {
        let (snapshot, _) = self.complete_snapshot(&unit.name, &name)?;
        let recorded = Arc::new(Notify::new());
        let notify = Arc::clone(&recorded);
        let progress = Arc::new(move |_, _| {
            notify.notify_one();
            true
        });
        tokio::select! {
            result = self.roll_back_here(&unit.name, &name, fenced, progress) => result,
            () = recorded.notified() => Ok(newest_safety_snapshot(unit).unwrap_or(snapshot)),
        }
    }

    /// Serves [`Request::RollbackProgress`].
    pub(super) fn rollback_progress(&self, unit: &LogicalUnit) -> Result<Option<(u64, u64)>> {
        if self.shared().claims.on_device(&unit.name) == Some(Operation::Rollback) {
            return Ok(Some(unit.snapshots.rollback_progress()));
        }
        if unit.snapshots.pending_rollback().is_none() {
            return Ok(None);
        }
        let reason = unit
            .trouble()
            .unwrap_or_else(|| "its rollback is unfinished".to_owned());
        refuse(
            ErrorKind::Failed,
            format!("device {} is not ready: {reason}", unit.name),
        )
    }
}
