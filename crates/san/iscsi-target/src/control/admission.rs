//! Whether a login becomes a session, and whose old session ends before.

use std::sync::Arc;

use scsi::Nexus;

use super::Control;
use crate::message::{ConnectionId, Login, Refusal, ShardMessage};
use crate::registry::{Obstacle, SessionShared};

impl Control {
    pub(super) async fn admit(&self, shard: usize, connection: ConnectionId, login: &Login) {
        let outcome = self.admission(shard, login).await;
        let admitted = outcome.as_ref().map_or(0, |session| session.tsih);
        let message = ShardMessage::Admitted {
            connection,
            outcome,
        };
        if !self.send(shard, message).await {
            // The shard is gone, and nobody opens the session.
            self.shared.registry.remove(admitted);
        }
    }

    async fn admission(&self, shard: usize, login: &Login) -> Result<Arc<SessionShared>, Refusal> {
        let tag = self
            .shared
            .exports
            .load()
            .group_tag(&login.target, &login.portal);
        let nexus = Nexus::new(login.initiator.as_str(), login.isid, tag);
        let until = tokio::time::Instant::now() + self.shared.drain_time;
        loop {
            let exports = self.shared.exports.load_full();
            let target = exports.target(&login.target).ok_or(Refusal::NotFound)?;
            let luns = exports.luns_for(login)?;
            let speaks = luns.iter().any(|lun| {
                let unit = lun.unit.published();
                let gate = unit.gate.as_ref();
                gate.is_some_and(|gate| gate.speaks(&nexus.initiator))
            });
            // Whose session makes room for this one.
            let before = match speaks {
                true => Nexus::whole(Arc::clone(&nexus.initiator)),
                false => nexus.clone(),
            };
            let now = (self.shared.clock)();
            let exclusive = !target.allow_multiple;
            if exclusive
                && self
                    .peer_sessions(&login.target)
                    .await
                    .iter()
                    .flatten()
                    .any(|other| other.initiator != nexus.initiator)
            {
                return Err(Refusal::Taken);
            }
            if speaks {
                if login.is_abandoned() {
                    return Err(Refusal::Abandoned);
                }
                self.end_peer_sessions(&login.target, Some(&before)).await;
            }
            match self
                .shared
                .registry
                .admit(login, (&nexus, &before), shard, exclusive, now)
            {
                // Its LUNs are looked up by the shard, in the turn that opens it: only so can no
                // change of the configuration slip in between.
                Ok(session) => return Ok(session),
                Err(Obstacle::Refused(refusal)) => return Err(refusal),
                // The session may be that of the initiator's next attempt, which overtook this one.
                Err(Obstacle::Old(..)) if login.is_abandoned() => return Err(Refusal::Abandoned),
                Err(Obstacle::Old(old, ended)) => {
                    let reason = "the initiator logged in again with the same ISID";
                    self.send(
                        old.shard,
                        ShardMessage::End {
                            tsih: old.tsih,
                            reason,
                        },
                    )
                    .await;
                    tokio::time::timeout_at(until, ended)
                        .await
                        .map_or(Err(Refusal::Stuck), |_| Ok(()))?;
                }
            }
        }
    }
}
