//! What a run has seen on all hosts together: what rules judge.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use cluster::State;
use doctor::facts::Interface;
use doctor::rules::cables;
use ipnet::IpNet;

use crate::facts::HostFacts;
use crate::request::{Outcome, Step, Table, TargetSeen, UnitSeen, Way};

/// Everything that a run has seen.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// Hosts that answered.
    pub(crate) hosts: Vec<HostFacts>,
    /// Hosts that did not, and why.
    pub(crate) silent: Vec<(String, String)>,
    /// How far each clock is ahead of the first host's.
    pub(crate) clocks: Vec<ClockSeen>,
    /// Addresses of the hosts' names, as each host finds them.
    pub(crate) names: Vec<(String, BTreeMap<String, Vec<IpAddr>>)>,
    /// Ways between hosts.
    pub(crate) ways: Vec<WaySeen>,
    /// What each host found at each portal.
    pub(crate) storage: Vec<StorageSeen>,
    /// Disks that could be a cluster's.
    pub(crate) disks: Vec<DiskSeen>,
    /// All disks taken over at once.
    pub(crate) at_once: Option<Trial>,
    /// For each cluster disk on a third-party array.
    pub(crate) fencing: BTreeMap<String, Fencing>,
    /// The cluster that the hosts are in.
    pub(crate) cluster: Option<Box<State>>,
    /// Witness and SAN may live on a node.
    pub(crate) accept_single_failure: bool,
    /// Disks may be reserved and written to.
    pub(crate) consent: bool,
}

/// A host's clock.
#[derive(Clone, Debug)]
pub(crate) struct ClockSeen {
    pub(crate) host: String,
    /// Microseconds that it is ahead of the first one's, or why it is not known.
    pub(crate) ahead_us: Result<i64, String>,
    /// How wrong that can be.
    pub(crate) within_us: u64,
}

/// A way between two hosts.
#[derive(Clone, Debug)]
pub(crate) struct WaySeen {
    pub(crate) net: IpNet,
    pub(crate) from: String,
    pub(crate) to: String,
    /// The other host's machine listener, or where it should be.
    pub(crate) at: SocketAddr,
    pub(crate) way: Result<Way, String>,
}

/// What a host found at a portal.
#[derive(Clone, Debug)]
pub(crate) struct StorageSeen {
    pub(crate) host: String,
    pub(crate) portal: SocketAddr,
    pub(crate) targets: Result<Vec<TargetSeen>, String>,
}

/// A disk that could be a cluster's.
#[derive(Clone, Debug)]
pub(crate) struct DiskSeen {
    pub(crate) identity: String,
    /// What people know it by.
    pub(crate) name: String,
    /// Who is registered, as the first host sees it.
    pub(crate) table: Result<Table, String>,
    /// Microseconds of reads, by host.
    pub(crate) times: Vec<(String, Result<Vec<u64>, String>)>,
    /// Why nothing was reserved and written there.
    pub(crate) untouched: Option<String>,
    /// What was tried, by the name of its test.
    pub(crate) trials: BTreeMap<&'static str, Trial>,
}

/// Steps on disks, and what they came to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trial {
    pub(crate) lines: Vec<Line>,
    /// Why it could not be made.
    pub(crate) not_run: Option<String>,
}

/// A step.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) host: String,
    pub(crate) step: Step,
    pub(crate) came: Result<Outcome, String>,
    /// What should have come of it, where that was something else.
    pub(crate) wanted: Option<String>,
    pub(crate) micros: u64,
}

/// A network that hosts are in.
#[derive(Clone, Debug)]
pub(crate) struct Shared<'a> {
    pub(crate) net: IpNet,
    /// By the host's place among [`Evidence::hosts`].
    pub(crate) members: BTreeMap<usize, Member<'a>>,
}

/// A host's part of a network.
#[derive(Clone, Debug)]
pub(crate) struct Member<'a> {
    pub(crate) interface: &'a Interface,
    pub(crate) address: IpAddr,
    /// Its machine listener there.
    pub(crate) listens: Option<SocketAddr>,
    /// Hardware that its packets leave by.
    pub(crate) cables: BTreeSet<&'a str>,
}

/// A disk as all hosts see it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Candidate {
    pub(crate) unit: UnitSeen,
    pub(crate) target: String,
    pub(crate) portals: BTreeSet<SocketAddr>,
    /// Hosts that see it.
    pub(crate) hosts: BTreeSet<String>,
    /// Why it cannot be a cluster disk, or not be tested.
    pub(crate) against: Option<String>,
}

impl Candidate {
    /// `disk1, LUN 0 of iqn.…`
    pub(crate) fn name(&self) -> String {
        format!("LUN {} of {}", self.unit.lun, self.target)
    }
}

/// Whether other hosts can have an address of the same network.
pub(crate) fn is_shared(net: &IpNet) -> bool {
    let local = match net.addr() {
        IpAddr::V4(address) => address.is_link_local() || address.is_loopback(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.is_loopback(),
    };
    !local && net.prefix_len() < net.max_prefix_len()
}

/// The networks of hosts, without those inside a host.
pub(crate) fn networks(hosts: &[HostFacts]) -> Vec<Shared<'_>> {
    let mut found: BTreeMap<IpNet, BTreeMap<usize, Member<'_>>> = BTreeMap::new();
    for (index, host) in hosts.iter().enumerate() {
        let all = host.seen.interfaces.get().map_or(&[][..], Vec::as_slice);
        for interface in all.iter().filter(|one| one.up && one.kind != "loopback") {
            let cables = cables(interface, all);
            let nets = interface.addresses.iter().filter(|net| is_shared(net));
            for net in nets.filter(|_| !cables.is_empty()) {
                let mut listeners = host.about.listen.iter();
                let member = Member {
                    interface,
                    address: net.addr(),
                    listens: listeners.find(|at| at.ip() == net.addr()).copied(),
                    cables: cables.clone(),
                };
                let members = found.entry(net.trunc()).or_default();
                let known = members.get(&index);
                if known.is_none_or(|known| known.listens.is_none() && member.listens.is_some()) {
                    members.insert(index, member);
                }
            }
        }
    }
    let found = found.into_iter();
    found
        .map(|(net, members)| Shared { net, members })
        .collect()
}

/// The units that hosts found, each once, with what speaks against using it.
pub(crate) fn candidates(evidence: &Evidence) -> Vec<Candidate> {
    let mut found: BTreeMap<(String, u16), Candidate> = BTreeMap::new();
    let mut other: BTreeMap<(String, u16), String> = BTreeMap::new();
    for (seen, target) in seen_targets(evidence) {
        for portal in &target.portals {
            for unit in portal.units.iter().flatten() {
                let place = (target.name.clone(), unit.lun);
                let known = found.entry(place.clone()).or_insert_with(|| Candidate {
                    unit: unit.clone(),
                    target: target.name.clone(),
                    ..Candidate::default()
                });
                known.portals.insert(portal.address);
                known.hosts.insert(seen.host.clone());
                if known.unit != *unit {
                    let who = format!(
                        "{} sees a different disk at this LUN than the other hosts",
                        seen.host
                    );
                    other.insert(place, who);
                }
            }
        }
    }
    let all: Vec<Candidate> = found.values().cloned().collect();
    let judged = found.into_iter().map(|(place, mut one)| {
        let differs = other.remove(&place);
        one.against = differs.or_else(|| against(evidence, &one, &all));
        one
    });
    judged.collect()
}

/// Targets with who sees them.
pub(crate) fn seen_targets(
    evidence: &Evidence,
) -> impl Iterator<Item = (&StorageSeen, &TargetSeen)> {
    let seen = evidence.storage.iter();
    seen.flat_map(|seen| {
        seen.targets
            .iter()
            .flatten()
            .map(move |target| (seen, target))
    })
}

fn against(evidence: &Evidence, one: &Candidate, all: &[Candidate]) -> Option<String> {
    let unit = &one.unit;
    if unit.device_type != 0 {
        return Some("the LUN is not a disk".to_owned());
    }
    if unit.size == 0 || unit.block == 0 {
        return Some("the LUN does not report its size".to_owned());
    }
    let disks = evidence.cluster.iter().flat_map(|cluster| &cluster.disks);
    if let Some((name, _)) = disks
        .into_iter()
        .find(|(_, disk)| disk.identity == unit.identity)
    {
        return Some(format!("already cluster disk {name}"));
    }
    if evidence
        .cluster
        .iter()
        .any(|it| it.is_witness_disk(&unit.identity))
    {
        return Some("the cluster's disk witness".to_owned());
    }
    let missing = evidence.hosts.iter().map(HostFacts::name);
    let missing: Vec<&str> = missing.filter(|name| !one.hosts.contains(*name)).collect();
    if !missing.is_empty() {
        return Some(format!("not visible to {}", missing.join(" and ")));
    }
    let twin = all.iter().find(|other| {
        other.unit.identity == unit.identity
            && (&other.target, other.unit.lun) != (&one.target, unit.lun)
    });
    if let Some(twin) = twin {
        return Some(format!("{} has the same identifier", twin.name()));
    }
    evidence.hosts.iter().find_map(|host| {
        let used = used(host, &unit.identity)?;
        Some(format!("in use on {}: {used}", host.name()))
    })
}

/// What a host uses a disk for.
fn used(host: &HostFacts, identity: &str) -> Option<String> {
    if host.about.disks.iter().any(|disk| disk == identity) {
        return Some("attached by Sanctum".to_owned());
    }
    let mut disks = host.disks.get()?.iter();
    let disk = disks.find(|disk| disk.identity == identity && !disk.used.is_empty())?;
    Some(format!("{} ({})", disk.used.join(", "), disk.name))
}

/// Whether an array can fence a disk with persistent reservations.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Fencing {
    /// The test passed.
    Works,
    /// A role holds a reservation on the disk, so a takeover cannot be tried.
    Reserved,
    /// It is unknown, for this reason.
    Untested(String),
    /// The array failed in this way.
    Fails(String),
}

impl Fencing {
    /// What the role of a disk shows, if the role is on a node.
    pub(crate) fn of_role(cluster: &cluster::State, disk: &str) -> Option<Self> {
        use cluster::model::{Kind, Reached};
        let standing = cluster.roles.get(cluster.role_of_disk(disk)?)?;
        let mut resources = standing.role.resources.iter();
        let (name, _) = resources
            .find(|(_, one)| matches!(&one.kind, Kind::Disk { disk: own } if own == disk))?;
        Some(match standing.at.as_ref()?.reached.get(name) {
            Some(Reached::Running) => Self::Reserved,
            Some(Reached::Failed { why, .. }) => Self::Fails(why.clone()),
            _ => Self::Untested("the disk's role is starting or stopping".to_owned()),
        })
    }
}
