//! Three hosts, their networks, and a model of Ceph. With two servers, the third host is the witness.

use std::collections::BTreeSet;

use storage_rules::report::{Data, Facts};

pub(super) const HOSTS: usize = 3;

/// What can fail.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Fault {
    Power(usize),
    /// The OSDs of a server are frozen.
    Osds(usize),
    /// Its node service is down.
    Service(usize),
    /// Its cable to the storage network.
    Cable(usize),
    /// All links between a server and the next one.
    Partition(usize),
}

/// Ceph marks nothing down by itself here, as with two servers. It never serves outdated data.
#[derive(Debug, Default)]
pub(super) struct World {
    pub(super) servers: usize,
    pub(super) faults: BTreeSet<Fault>,
    pub(super) noup: BTreeSet<u32>,
    up: BTreeSet<usize>,
    /// The ticks that each server needs to catch up.
    pub(super) debt: [u32; HOSTS],
}

impl World {
    pub(super) fn new(servers: usize) -> Self {
        Self {
            servers,
            ..Self::default()
        }
    }

    fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    pub(super) fn is_on(&self, host: usize) -> bool {
        !self.has(Fault::Power(host))
    }

    pub(super) fn works(&self, server: usize) -> bool {
        self.is_on(server) && !self.has(Fault::Osds(server))
    }

    /// On the shared network.
    pub(super) fn reaches(&self, one: usize, other: usize) -> bool {
        let is_cut =
            |one, other| self.has(Fault::Partition(one)) && (one + 1) % self.servers == other;
        self.is_on(one) && self.is_on(other) && !is_cut(one, other) && !is_cut(other, one)
    }

    /// Whether the services of two hosts reach each other.
    pub(super) fn calls(&self, one: usize, other: usize) -> bool {
        self.reaches(one, other)
            && !self.has(Fault::Service(one))
            && !self.has(Fault::Service(other))
    }

    /// Whether a probe of the OSDs of `other` succeeds.
    pub(super) fn hears(&self, one: usize, other: usize) -> bool {
        self.reaches(one, other)
            && self.works(other)
            && (one == other || !self.has(Fault::Cable(one)) && !self.has(Fault::Cable(other)))
    }

    pub(super) fn has_monitors(&self, host: usize) -> bool {
        (0..HOSTS)
            .filter(|other| self.reaches(host, *other))
            .count()
            > 1
    }

    /// Whether I/O works if exactly these servers are up.
    pub(super) fn suffices(&self, up: &BTreeSet<usize>) -> bool {
        up.len() + 1 >= self.servers
            && up.iter().any(|server| self.debt[*server] == 0)
            && up
                .iter()
                .all(|one| up.iter().all(|other| self.hears(*one, *other)))
    }

    pub(super) fn serves(&self) -> bool {
        self.suffices(&self.up)
    }

    pub(super) fn tick(&mut self) {
        for server in 0..self.servers {
            if self.noup.contains(&(server as u32)) {
                self.up.remove(&server);
            } else if self.works(server) && self.has_monitors(server) {
                self.up.insert(server);
            }
        }
        if self.serves() {
            for (server, debt) in self.debt.iter_mut().enumerate() {
                *debt = if self.up.contains(&server) {
                    debt.saturating_sub(1)
                } else {
                    (*debt + 2).min(200)
                };
            }
        }
    }

    pub(super) fn facts(&self) -> Facts {
        let up = || self.up.iter().map(|server| *server as u32);
        let (holders, receivers): (Vec<_>, Vec<_>) =
            up().partition(|id| self.debt[*id as usize] == 0);
        let data = Data {
            holders: [holders].into(),
            receivers: receivers.into_iter().collect(),
            unavailable: !self.serves(),
            ..Data::default()
        };
        Facts {
            up: up().collect(),
            data: Some(data),
            ..Facts::default()
        }
    }
}
