//! A directed run in which the leader is lost when only the witness has its last commit.

use std::time::Duration;

use cluster::model::NodeWish;
use cluster::{Command, Timing};
use tokio::time::sleep;

use super::chance::Who;
use super::machine::Run;
use super::{PACE, Site, WELL_WITHIN, node_of, now};

/// The role whose address is watched.
pub(super) const ROLE: &str = "loose";
/// Time beyond the lease for the placement, the probe and the new owner's next lease.
pub(super) const MARGIN: Duration = Duration::from_millis(500);
/// The longest time for which only the witness hears the leader, in milliseconds.
const APART_MAX: u64 = 6000;

impl Site {
    /// The leader is cut off instead of switched off, so that a wait that is too short shows as a duplicate address.
    pub(super) async fn lose_leader_behind_witness(&self) -> Result<(), String> {
        self.disks.heal();
        self.until(WELL_WITHIN, || self.unwell()).await?;
        let (nodes, witness) = (0..self.plan.nodes, self.plan.nodes);
        let leading = nodes.clone().find_map(|host| {
            let voter = self.machines[host].service()?.voter;
            voter.state().leads().then_some((host, voter))
        });
        let (leader, voter) = leading.ok_or("no node leads")?;
        let node = node_of(leader);
        if !self.has_address(leader) {
            let command = Command::Move {
                name: ROLE.to_owned(),
                to: Some(node),
                post_copy: false,
            };
            self.ask(&voter, command).await;
        }
        let elsewhere = || (!self.has_address(leader)).then(|| "the move".to_owned());
        self.until(WELL_WITHIN, elsewhere).await?;

        let separate = |host| {
            self.wires.cut(leader, host);
            self.wires.cut(host, leader);
        };
        let others = nodes.filter(|host| *host != leader);
        others.clone().for_each(separate);
        let wish = NodeWish::Active;
        let committed = self.ask(&voter, Command::WishNode { node, wish }).await;
        committed.ok_or("the leader and the witness are no quorum")?;
        let apart = self.chance.within(Who::Faults, APART_MAX);
        sleep(Duration::from_millis(apart)).await;
        separate(witness);

        let stays = || {
            let moved = others.clone().any(|host| self.has_address(host));
            (!moved).then(|| "the address to move".to_owned())
        };
        self.until(Timing::of(PACE).lease + MARGIN, stays).await
    }

    pub(super) fn has_address(&self, host: usize) -> bool {
        let kernel = self.machines[host].kernel.lock();
        let mut runs = kernel.runs.iter().filter(|(place, _)| place.role == ROLE);
        runs.any(|(_, run)| matches!(run, Run::Address(until) if now() < *until))
    }
}
