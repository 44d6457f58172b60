//! Resets of units, of a nexus, of a whole target, and CLEAR TASK SET.

use std::sync::Arc;
use std::time::Duration;

use lun::{Abort, BarrierRequest, LogicalUnit, Overdue};
use scsi::Nexus;

use super::Control;
use crate::group::calls::Operation;
use crate::message::{Farewell, Reset, ResetKind, ShardMessage};
use crate::notice::Notice;
use crate::opening::within;
use crate::registry::SessionShared;

impl Control {
    /// Resets units beside each other, and answers whether all of them are done.
    pub(super) async fn reset_all(&self, reset: Reset) {
        let kind = reset.kind;
        let mut resets = boxed::JoinSet::new();
        for (unit, place) in reset.units {
            let (control, by) = (self.clone(), reset.by.clone());
            resets.spawn(async move {
                let _place = place;
                control.reset(&unit, &by, kind).await.is_ok()
            });
        }
        let mut complete = true;
        while let Some(done) = resets.join_next().await {
            complete &= done.unwrap_or(false);
        }
        let done = ShardMessage::ResetDone {
            connection: reset.connection,
            tag: reset.tag,
            complete,
        };
        // Those that come once it is answered stay.
        let mut ending = match complete && kind == ResetKind::Cold {
            true => self.shared.registry.all(),
            false => Vec::new(),
        };
        ending.retain(|session| session.target == reset.target);
        if complete && kind == ResetKind::Cold {
            self.end_peer_sessions(&reset.target, None).await;
        }
        self.send(reset.shard, done).await;
        self.end_sessions(&ending).await;
    }

    pub(crate) async fn reset(
        &self,
        unit: &Arc<LogicalUnit>,
        by: &Nexus,
        kind: ResetKind,
    ) -> Result<(), Overdue> {
        if unit.shared.is_some() && self.reset_on_owner(unit, by, kind).await? {
            return Ok(());
        }
        let mut durable = self.luns.locked(unit).await?;
        if unit.is_stuck() || unit.shared.is_some() && durable.store.is_none() {
            return Err(Overdue);
        }
        let wrote_through = unit.published().writes_through();
        let applied = match kind {
            ResetKind::ClearTaskSet => None,
            ResetKind::Unit => Some(scsi::change::reset(&unit.published(), Some(by))),
            ResetKind::Warm | ResetKind::Cold => Some(scsi::change::reset(&unit.published(), None)),
            ResetKind::Nexus => Some(scsi::change::nexus_reset(&unit.published(), by)),
        };
        let mut attentions = Vec::new();
        if let Some(mut applied) = applied {
            durable = self
                .luns
                .persist(unit, durable, &mut applied)
                .await
                .map_err(|_| Overdue)?;
            unit.publish(applied.unit);
            attentions = applied.attentions;
        }
        if !matches!(kind, ResetKind::ClearTaskSet | ResetKind::Nexus) {
            self.shared.tell(Notice::LunReset {
                device: unit.name.clone(),
                initiator: by.initiator.to_string(),
            });
        }
        let abort = match kind {
            ResetKind::Nexus => Abort::Nexuses(vec![by.clone()]),
            _ => Abort::All,
        };
        let work = BarrierRequest {
            attentions,
            abort,
            cleared_by: (kind == ResetKind::ClearTaskSet).then(|| by.clone()),
            ..BarrierRequest::new(unit)
        };
        let passed = self.luns.barrier(work).await;
        if passed.is_err() {
            self.luns.declare_stuck(unit, &durable);
        } else if !wrote_through && unit.published().writes_through() {
            // Whoever is told now that the cache is off flushes nothing: what is in it becomes stable first.
            self.write_out(unit).await;
        }
        passed
    }

    /// Returns `true` if another gateway owns the unit and has reset it. Commands of other nexuses that have not reached
    /// the owner yet get the reset's unit attention there.
    async fn reset_on_owner(
        &self,
        unit: &Arc<LogicalUnit>,
        by: &Nexus,
        kind: ResetKind,
    ) -> Result<bool, Overdue> {
        let own = BarrierRequest {
            abort: Abort::Nexuses(vec![by.clone()]),
            cleared_by: (kind == ResetKind::ClearTaskSet).then(|| by.clone()),
            ..BarrierRequest::new(unit)
        };
        let reset = Box::pin(self.on_owner(unit, Operation::Reset(by.clone(), kind)));
        let (aborted, reset) = tokio::join!(self.luns.barrier(own), reset);
        aborted?;
        Ok(reset.map_err(|_| Overdue)?.is_some())
    }

    /// A cold reset is over: all sessions with the target end, that of the initiator which asked for it, too.
    async fn end_sessions(&self, ending: &[Arc<SessionShared>]) {
        let farewell = Farewell {
            reason: "an initiator reset the target",
            within: Duration::ZERO,
            whole: true,
        };
        for session in ending {
            let tsih = session.tsih;
            let message = ShardMessage::SeeOff { tsih, farewell };
            self.send(session.shard, message).await;
        }
    }

    /// A flush that fails makes all later ones fail, and is told then.
    async fn write_out(&self, unit: &LogicalUnit) {
        let Some(disk) = unit.disk() else { return };
        let flushed = within(self.shared.drain_time, move || disk.flush_blocking()).await;
        if let Ok(Err(error)) = flushed {
            let error = lun::chain(&error);
            tracing::error!(device = %unit.name, %error, "cannot flush the write cache");
        }
    }
}
