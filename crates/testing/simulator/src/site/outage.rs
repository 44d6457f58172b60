//! Directed runs in which the SAN is unreachable for all nodes or for one, or the leader is lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::model::{Epoch, NodeId};
use tokio::time::sleep;

use super::founding::GUEST;
use super::{LOOK_EVERY, Site, WELL_WITHIN, WitnessCase, host_of, now};

/// How long the outage lasts.
const OUTAGE: Duration = Duration::from_secs(180);

/// Roles leave a node that alone has lost the SAN within this time.
const FAILOVER: Duration = Duration::from_secs(20);

/// What is lost.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outage {
    /// The SAN, for all nodes: every role must continue where it is.
    All,
    /// The SAN, for the node of the virtual machine: the machine must fail over.
    Owner,
    /// The leader, when only the witness has its last commit: its address must move within one lease.
    WitnessAhead,
    /// A case of the disk witness.
    Witness(WitnessCase),
}

impl Site {
    pub(super) async fn outage(self: &Arc<Self>, outage: Outage) -> Result<(), String> {
        if outage == Outage::WitnessAhead {
            return self.lose_leader_behind_witness().await;
        }
        if let Outage::Witness(case) = outage {
            return self.witness_case(case).await;
        }
        self.until(WELL_WITHIN, || self.unwell()).await?;
        let (before, starts) = (self.placements(), self.tally.lock().started);
        let owner = before.get(GUEST).map(|(node, _)| host_of(*node));
        let affected = |host: &usize| outage == Outage::All || Some(*host) == owner;
        let micros = u64::try_from(OUTAGE.as_micros()).unwrap_or(u64::MAX);
        for host in (0..self.plan.nodes).filter(affected) {
            self.disks.part(host, micros);
        }
        if outage == Outage::Owner {
            let stays = || (self.tally.lock().started == starts).then(|| "the failover".to_owned());
            return self.until(FAILOVER, stays).await;
        }
        sleep(OUTAGE).await;
        let landings = self.disks.landings();
        let waits = || (self.disks.landings() == landings).then(|| "the next write".to_owned());
        self.until(WELL_WITHIN, || waits().or_else(|| self.unwell()))
            .await?;
        let after = self.placements();
        match after == before && self.tally.lock().started == starts {
            true => Ok(()),
            false => Err(format!(
                "RESTART: roles were at {before:?}, and are at {after:?}"
            )),
        }
    }

    fn placements(&self) -> BTreeMap<String, (NodeId, Epoch)> {
        let Some(service) = self.machines[0].service() else {
            return BTreeMap::new();
        };
        service.voter.look(|database| {
            let roles = database.state.roles.iter();
            let placed = roles.filter_map(|(name, role)| Some((name, role.at.as_ref()?)));
            placed
                .map(|(name, at)| (name.clone(), (at.node, at.epoch)))
                .collect()
        })
    }

    /// Waits until nothing is `missing`.
    pub(super) async fn until(
        &self,
        bound: Duration,
        missing: impl Fn() -> Option<String>,
    ) -> Result<(), String> {
        let end = now() + bound;
        while let Some(what) = missing() {
            if now() > end {
                return Err(format!("HANG: waited {bound:?} for {what}"));
            }
            sleep(LOOK_EVERY).await;
            self.look()?;
        }
        Ok(())
    }
}
