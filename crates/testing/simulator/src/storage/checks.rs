//! Judges the arbiter by the true state of the hosts.

use std::collections::BTreeSet;

use cluster::storage::{Flag, Status};

use super::Run;

pub(super) fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

impl Run {
    fn status(&self, server: usize) -> Status {
        self.storage().of(&server.to_string())
    }

    fn servers(&self, select: impl Fn(usize) -> bool) -> BTreeSet<usize> {
        (0..self.world.servers)
            .filter(|server| select(*server))
            .collect()
    }

    fn current(&self) -> BTreeSet<usize> {
        self.servers(|server| self.status(server).behind.is_none())
    }

    /// Whether the leader can learn the state of each server that is on.
    fn sees_all(&self) -> bool {
        self.leader.as_ref().is_some_and(|(leader, _)| {
            self.servers(|it| self.world.is_on(it) && !self.world.calls(*leader, it))
                .is_empty()
        })
    }

    /// Checks a decision before it is committed.
    pub(super) fn check_decision(
        &self,
        server: usize,
        flags: &[(Flag, bool)],
    ) -> Result<(), String> {
        let (world, is_only_current) = (&self.world, self.current() == [server].into());
        let others = self
            .servers(|other| other != server && !self.status(other).excluded && world.works(other));
        let probes = || self.reports.iter().flat_map(|report| report.disks.values());
        let is_clear =
            self.now - self.disturbed >= 2000 && world.works(server) && world.has_monitors(server);
        match flags[0] {
            (Flag::Excluded, true) => {
                require(
                    probes().any(|it| !it.answers && it.millis > 2500),
                    "EARLY: a short silence excludes a server",
                )?;
                require(
                    flags.contains(&(Flag::Behind, !is_only_current)),
                    "UNRECORDED: an excluded server counts as current",
                )?;
                require(
                    !is_clear || !is_only_current,
                    "CURRENT: the only current server is excluded while it runs",
                )?;
                require(
                    !is_clear || !self.sees_all() || others.len() + 1 >= world.servers,
                    "USELESS: too few servers remain",
                )?;
                let is_single = is_clear
                    && world.faults.len() == 1
                    && self.current().len() == world.servers
                    && world.debt[..world.servers].iter().all(|it| *it == 0);
                require(
                    !is_single || world.suffices(&others),
                    "WRONG: the faulty server stays",
                )
            }
            (Flag::Excluded, false)
                if world.serves()
                    && !is_only_current
                    && self.sees_all()
                    && self.now > self.last_late + 5000 =>
            {
                require(
                    others
                        .iter()
                        .all(|other| self.reports[*other].disks[&(server as u32)].millis > 9000),
                    "HASTY: a server returns after a moment",
                )
            }
            // A late command can take a server down after the statistics were read.
            (Flag::Behind, false) => require(
                world.debt[server] == 0 || self.now < self.last_late + 15_000,
                "FALSE: an outdated server counts as current",
            ),
            _ => Ok(()),
        }
    }

    /// Checks the outcome once nothing has happened for a while.
    pub(super) fn check_calm(&self) -> Result<(), String> {
        let Some((leader, _)) = self
            .leader
            .as_ref()
            .filter(|_| [14_000, 15_000].contains(&(self.now - self.disturbed)))
        else {
            return Ok(());
        };
        let (world, current) = (&self.world, self.current());
        require(
            world.noup == self.sent,
            "FLAGS: Ceph's flags differ from the exclusions",
        )?;
        // Several failures within the age of the statistics can leave a wrong hint, which costs availability.
        if current.iter().any(|server| world.debt[*server] > 0) {
            return Ok(());
        }
        let is_known = |server: &usize| world.calls(*leader, *server) || world.faults.len() < 2;
        let could_serve = |without| {
            let up = self.servers(|server| server != without);
            world.suffices(&up) && !up.is_disjoint(&current) && up.iter().all(is_known)
        };
        require(
            world.serves() || !(0..world.servers).any(could_serve),
            "STALL: I/O waits although enough servers work",
        )?;
        let is_better = |server: &usize| {
            world.works(*server)
                && self.may_lead(*server)
                && (current.len() == 1 || world.calls(*leader, *server))
        };
        require(
            current.contains(leader) || !current.iter().any(is_better),
            "LEADER: a server that is behind keeps leading",
        )
    }
}
