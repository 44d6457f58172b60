//! What the agent of a host observes.

use std::collections::{BTreeMap, BTreeSet};

use cluster::model::Millis;
use cluster::storage::{Host, Layout};
use serde::{Deserialize, Serialize};

use crate::limits;

/// The recent reports, by host ID. A host that does not respond has none.
pub type Reports = BTreeMap<u32, Report>;

/// The observations of one host.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Report {
    /// The UUID of its stored layout. Empty if it has none.
    pub fsid: String,
    /// The revision of that layout.
    pub revision: u64,
    /// Its wall clock.
    pub clock: Millis,
    /// Its boot ID.
    pub boot: String,
    /// Its memory in MiB.
    pub memory: u64,
    /// Its probes of all OSDs, by number. A witness has none.
    pub disks: BTreeMap<u32, Probe>,
    /// Its probes of the monitors, by host ID.
    pub monitors: BTreeMap<u32, Probe>,
    /// The kernel names of its own disks. A missing disk has none.
    pub devices: BTreeMap<u32, String>,
    /// Its own OSDs that serve no I/O: they are stopped, frozen or still starting, or their disks hang. Ceph may still list them as up.
    #[serde(default)]
    pub inactive: BTreeSet<u32>,
    /// The OSD that a recovery has stopped for Ceph's offline tool. That can take minutes on a large disk.
    pub repairing: Option<u32>,
    /// Its gateway works. The node that collects the report adds this.
    #[serde(skip)]
    pub gateway: bool,
    /// The roles without a path through its gateway, with their nodes. The collecting node also adds this.
    #[serde(skip)]
    pub unconnected: BTreeMap<String, String>,
    /// What Ceph last reported to it.
    pub facts: Option<Facts>,
}

/// The result of probing a daemon.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Probe {
    /// The last probe succeeded.
    pub answers: bool,
    /// For how long all probes have had this result.
    pub millis: Millis,
}

/// The state of Ceph.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Facts {
    /// The time since the queries began.
    pub age: Millis,
    /// The IDs of the hosts whose monitors are in the quorum.
    pub quorum: BTreeSet<u32>,
    /// The OSDs that are up.
    pub up: BTreeSet<u32>,
    /// The OSDs whose data a recovery has given up.
    #[serde(default)]
    pub given_up: BTreeSet<u32>,
    /// The used bytes of each OSD.
    pub used: BTreeMap<u32, u64>,
    /// Ceph's failing health checks: the name, whether it is an error, and the message.
    pub problems: Vec<(String, bool, String)>,
    /// `None` unless the manager has fresh statistics of all placement groups.
    pub data: Option<Data>,
}

/// Where the data is.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Data {
    /// For each placement group, the host ID of each complete copy that is online. Equal lists appear once.
    pub holders: BTreeSet<Vec<u32>>,
    /// The hosts that have yet to receive data.
    pub receivers: BTreeSet<u32>,
    /// The copies that the pool needs for I/O.
    pub min_copies: usize,
    /// Some data cannot be read or written.
    pub unavailable: bool,
    /// Data must be copied, but none has been for [`limits::STALL`].
    pub stalled: bool,
    /// Size of the data.
    pub stored: u64,
    /// Estimated bytes that are missing or misplaced.
    pub to_copy: u64,
}

impl Probe {
    /// Adds the result of a probe that covers `millis`.
    pub const fn record(&mut self, answers: bool, millis: Millis) {
        self.millis = millis
            + if answers == self.answers {
                self.millis
            } else {
                0
            };
        self.answers = answers;
    }
}

impl Report {
    /// Whether an OSD of `host` has responded for at least `millis`.
    #[must_use]
    pub fn hears(&self, host: &Host, millis: Millis) -> bool {
        host.data_disks().any(|disk| {
            self.disks
                .get(&disk.number)
                .is_some_and(|it| it.answers && it.millis >= millis)
        })
    }

    /// Whether all OSDs of `host` have been silent for at least `millis`.
    #[must_use]
    pub fn misses(&self, host: &Host, millis: Millis) -> bool {
        host.data_disks().all(|disk| {
            self.disks
                .get(&disk.number)
                .is_some_and(|it| !it.answers && it.millis >= millis)
        })
    }

    /// Whether the monitor of `host` responds.
    #[must_use]
    pub fn hears_monitor(&self, host: &Host) -> bool {
        self.monitors.get(&host.id).is_some_and(|it| it.answers)
    }
}

/// The newest facts, unless they are too old.
#[must_use]
pub fn facts(reports: &Reports) -> Option<&Facts> {
    let all = reports.values().filter_map(|report| report.facts.as_ref());
    all.filter(|facts| facts.age < limits::FACTS_AGE_MAX)
        .min_by_key(|facts| facts.age)
}

impl Data {
    /// The fewest copies that any data has outside the hosts `without`. Surplus copies on one server do not count.
    #[must_use]
    pub fn redundancy(&self, share: usize, without: &BTreeSet<u32>) -> usize {
        let count = |hosts: &Vec<u32>| {
            hosts
                .chunk_by(u32::eq)
                .filter(|same| !without.contains(&same[0]))
                .map(|same| same.len().min(share))
                .sum()
        };
        self.holders.iter().map(count).min().unwrap_or(0)
    }

    /// The fewest copies that any data has on the hosts that `counts` selects.
    pub fn copies(&self, counts: &dyn Fn(u32) -> bool) -> usize {
        self.holders
            .iter()
            .map(|hosts| hosts.iter().filter(|id| counts(**id)).count())
            .min()
            .unwrap_or(0)
    }
}

impl Facts {
    /// Whether a server has all its copies. `None` if that is unknown.
    #[must_use]
    pub fn is_complete(&self, layout: &Layout, host: &Host) -> Option<bool> {
        let (data, scheme) = (self.data.as_ref()?, layout.scheme);
        if host.stays() && layout.servers().filter(|host| host.stays()).count() <= scheme.servers()
        {
            return Some(data.copies(&|id| id == host.id) >= scheme.share());
        }
        let (up, down): (Vec<_>, Vec<_>) = host
            .data_disks()
            .partition(|disk| self.up.contains(&disk.number));
        let lacks_nothing = down.is_empty() && !data.receivers.contains(&host.id);
        Some(!up.is_empty() && (lacks_nothing || data.copies(&|_| true) >= scheme.copies()))
    }
}
