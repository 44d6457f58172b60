//! Directed runs of a cluster with a disk witness, which check availability too.

use std::sync::Arc;
use std::time::Duration;

use cluster::model::NodeWish;
use cluster::{Command, Timing};
use consensus::{Failure, Voter};
use tokio::time::sleep;

use super::chance::Who;
use super::journal::Database;
use super::witness_ahead::{MARGIN, ROLE};
use super::{PACE, Site, WELL_WITHIN, node_of, now};

/// How long a state must last to count as stable.
const STABLE: Duration = Duration::from_secs(20);
/// The takeover time that the manual allows.
const SLOW_OPEN: Duration = Duration::from_millis(1500);
/// How often a lease is checked.
const LEASE_CHECK: Duration = Duration::from_millis(20);

/// What happens to the holder, which is the leader's node, or to the LUN.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WitnessCase {
    /// The two nodes lose each other. The holder continues.
    Split,
    /// The other node continues, and takes over the address as soon as with a witness host.
    HolderDies,
    /// The same on an array that needs 1.5 s for the takeover.
    HolderDiesOnSlowArray,
    /// The same for a frozen holder, which thaws later.
    HolderFreezes,
    /// The same for a holder that loses the other node and the LUN.
    HolderIsCutOff,
    /// The holder dies when only the witness has its last commit.
    HolderDiesAhead,
    /// Both nodes continue without the LUN. After the loss of one, the other has no quorum until the LUN returns.
    LunLost,
    /// The follower is off while the holder commits, and starts after the holder has died.
    PartitionInTime,
    /// The LUN is rolled back. The witness never votes again.
    RolledBack,
    /// Of four nodes, one dies and the holder loses the others. It gives up the witness to them.
    HolderIsIsolated,
}

impl Site {
    pub(super) async fn witness_case(self: &Arc<Self>, case: WitnessCase) -> Result<(), String> {
        let holder = self.prepare_holder().await?;
        let (other, array) = ((holder + 1) % self.plan.nodes, self.plan.nodes);
        match case {
            WitnessCase::Split => {
                self.separate(holder, &[other]);
                return self.keeps_lease(holder, STABLE).await;
            }
            WitnessCase::LunLost => return self.lose_lun(holder, other).await,
            WitnessCase::PartitionInTime => return self.partition_in_time(holder, other).await,
            WitnessCase::RolledBack => return self.roll_back(holder, other).await,
            WitnessCase::HolderIsIsolated => {
                self.kill((holder + 2) % self.plan.nodes, true).await;
                self.separate(holder, &Vec::from_iter(0..array));
                return self.has_quorum(other, true).await;
            }
            WitnessCase::HolderDies => self.kill(holder, true).await,
            WitnessCase::HolderDiesOnSlowArray => {
                self.array.delay_opening(SLOW_OPEN);
                self.kill(holder, true).await;
            }
            WitnessCase::HolderFreezes => self.machines[holder].pause.set(true),
            WitnessCase::HolderIsCutOff => self.separate(holder, &[other, array]),
            WitnessCase::HolderDiesAhead => {
                self.separate(holder, &[other]);
                self.commit(holder).await?;
                self.kill(holder, true).await;
            }
        }
        self.keeps_lease(other, Timing::of(PACE).lease + MARGIN)
            .await?;
        if !self.has_address(other) {
            return Err("SLOW: the address has not moved within one lease".to_owned());
        }
        self.keeps_lease(other, STABLE).await
    }

    /// Waits until one node leads, runs the witness and has the address, and returns it.
    async fn prepare_holder(&self) -> Result<usize, String> {
        self.disks.heal();
        let holder = || {
            let (holder, _) = self.running_witness()?;
            let voter = self.voter(holder).ok()?;
            let members = voter.members();
            let all_vote = !members.changing && members.voters.len() == self.machines.len();
            (all_vote && voter.state().leads()).then_some(holder)
        };
        let missing = || "the leader to run the witness".to_owned();
        let unready = || self.unwell().or_else(|| holder().is_none().then(missing));
        self.until(WELL_WITHIN, unready).await?;
        let holder = holder().ok_or_else(missing)?;
        let command = Command::Move {
            name: ROLE.to_owned(),
            to: Some(node_of(holder)),
            post_copy: false,
        };
        self.ask(&self.voter(holder)?, command).await;
        let elsewhere = || (!self.has_address(holder)).then(|| "the move".to_owned());
        self.until(WELL_WITHIN, || elsewhere().or_else(unready))
            .await?;
        sleep(Duration::from_millis(self.chance.within(Who::Faults, 1000))).await;
        Ok(holder)
    }

    async fn lose_lun(self: &Arc<Self>, holder: usize, other: usize) -> Result<(), String> {
        self.stop_array();
        self.keeps_lease(other, STABLE).await?;
        self.kill(holder, true).await;
        self.has_quorum(other, false).await?;
        self.array.start();
        self.has_quorum(other, true).await
    }

    /// The journal checks that the commit survives.
    async fn partition_in_time(
        self: &Arc<Self>,
        holder: usize,
        other: usize,
    ) -> Result<(), String> {
        self.kill(other, true).await;
        self.keeps_lease(holder, STABLE).await?;
        self.commit(holder).await?;
        self.kill(holder, true).await;
        self.start(other).await;
        self.has_quorum(other, true).await
    }

    async fn roll_back(self: &Arc<Self>, holder: usize, other: usize) -> Result<(), String> {
        let roll_back = self.array.snapshot();
        self.commit(holder).await?;
        sleep(Timing::of(PACE).silence).await;
        self.stop_array();
        let undo = self.array.snapshot();
        roll_back();
        self.array.start();
        self.commit(holder).await?;
        let is_refused = |voter: Voter<Database>| voter.state().failure == Some(Failure::Restored);
        let end = now() + STABLE;
        while !self.running_witness().is_some_and(|it| is_refused(it.1)) {
            if now() > end {
                return Err("the rollback was not detected".to_owned());
            }
            sleep(LEASE_CHECK).await;
        }
        self.kill(holder, true).await;
        for _ in 0..20 {
            self.has_quorum(other, false).await?;
        }
        // The run ends with a working witness.
        self.stop_array();
        undo();
        Ok(())
    }

    fn voter(&self, host: usize) -> Result<Voter<Database>, String> {
        let service = self.machines[host].service();
        Ok(service.ok_or("the node is off")?.voter)
    }

    fn separate(&self, host: usize, others: &[usize]) {
        for other in others {
            self.wires.cut(host, *other);
            self.wires.cut(*other, host);
        }
    }

    async fn commit(&self, host: usize) -> Result<(), String> {
        let (node, wish) = (node_of(host), NodeWish::Active);
        let voter = self.voter(host)?;
        let answer = self.ask(&voter, Command::WishNode { node, wish }).await;
        answer.map(drop).ok_or_else(|| "no commit".to_owned())
    }

    /// A read waits for a quorum for eight seconds.
    async fn has_quorum(&self, host: usize, expected: bool) -> Result<(), String> {
        match self.read(&self.voter(host)?).await == expected {
            true => Ok(()),
            false => Err(format!("QUORUM: expected {expected} on host {host}")),
        }
    }

    /// A node whose lease ends stops its roles.
    async fn keeps_lease(&self, host: usize, time: Duration) -> Result<(), String> {
        let end = now() + time;
        while now() < end {
            let lease = self.machines[host].kernel.lock().lease;
            if lease.is_none_or(|start| now() > start + Timing::of(PACE).lease) {
                return Err(format!("STOPPED: the lease of host {host} has ended"));
            }
            sleep(LEASE_CHECK).await;
            self.look()?;
        }
        Ok(())
    }
}
