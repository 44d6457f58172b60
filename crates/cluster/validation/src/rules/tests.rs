//! Broken configurations, each caught by the test that is meant for it.

use cluster::State;
use cluster::model::{Disk, Helper, Life, Network, Node, NodeId, Role, Sensitivity};
use cluster::room::{Capacity, Qemu};
use consensus::VoterId;
use doctor::check::Verdict::{self, Failure, NotRun, Warning};
use doctor::facts::{Fact, PortState};
use doctor::rules::testing::{address, interface};
use serde_json::json;

use super::testing::{complaints, host, site, way};
use crate::evidence::Evidence;
use crate::facts::{HostFacts, LocalDisk, Service};
use crate::request::Outcome;

/// What is broken, how, and what has to be said of it.
type Case = (
    &'static str,
    fn(&mut Evidence),
    &'static [(&'static str, Verdict)],
);

fn check(cases: &[Case]) {
    for (what, break_it, wanted) in cases {
        let mut evidence = site();
        break_it(&mut evidence);
        assert_eq!(complaints(&evidence), *wanted, "{what}");
    }
}

#[test]
fn sound_hosts_have_no_complaints() {
    assert_eq!(complaints(&site()), []);
}

#[test]
fn hosts_that_are_not_what_they_should_be() {
    check(&[
        (
            "a host is off",
            |site| {
                site.silent
                    .push(("node4".to_owned(), "no answer".to_owned()))
            },
            &[("answers", Failure)],
        ),
        (
            "a copied data directory",
            |site| site.hosts[1].about.host = site.hosts[0].about.host.clone(),
            &[("identity", Failure)],
        ),
        (
            "two hosts with one initiator name",
            |site| site.hosts[1].about.initiator = site.hosts[0].about.initiator.clone(),
            &[("identity", Failure)],
        ),
        (
            "a copied system",
            |site| site.hosts[1].machine.id = site.hosts[0].machine.id.clone(),
            &[("identity", Warning)],
        ),
        (
            "an old release",
            |site| site.hosts[2].about.version = "0.0.9".to_owned(),
            &[("releases", Warning)],
        ),
        (
            "a clock that is two minutes ahead",
            |site| site.clocks[1].ahead_us = Ok(120_000_000),
            &[("time", Warning)],
        ),
        (
            "a name that leads elsewhere",
            |site| {
                let names = &mut site.names[0].1;
                names.insert("node2".to_owned(), vec![address("10.9.9.9")]);
            },
            &[("names", Warning)],
        ),
        (
            "processors of two vendors",
            |site| {
                let mut cpu = site.hosts[0].seen.cpu.get().unwrap().clone();
                cpu.vendor = "AuthenticAMD".to_owned();
                site.hosts[0].seen.cpu = Fact::seen("a test", cpu);
            },
            &[("processors", Warning)],
        ),
        (
            "no mkfs",
            |site| drop(site.hosts[0].seen.tools.remove("mkfs.ext4")),
            &[("programs", Failure)],
        ),
        (
            "another cluster manager",
            |site| {
                let name = "pacemaker.service".to_owned();
                let failed = false;
                site.hosts[0].services = Fact::seen("a test", vec![Service { name, failed }]);
            },
            &[("failed-services", Warning)],
        ),
    ]);
}

fn capacity(host: &HostFacts) -> Capacity {
    host.capacity.get().unwrap().clone()
}

/// Changes what a host can give to virtual machines.
fn change(host: &mut HostFacts, change: impl FnOnce(&mut Capacity, &mut Qemu)) {
    let mut capacity = capacity(host);
    let mut qemu = capacity.qemu.take().unwrap();
    change(&mut capacity, &mut qemu);
    capacity.qemu = Some(qemu);
    host.capacity = Fact::seen("a test", capacity);
}

fn remove_qemu(host: &mut HostFacts) {
    let qemu = None;
    let capacity = Capacity {
        qemu,
        ..capacity(host)
    };
    host.capacity = Fact::seen("a test", capacity);
}

#[test]
fn hosts_that_virtual_machines_cannot_use() {
    check(&[
        (
            "no QEMU on one",
            |site| remove_qemu(&mut site.hosts[1]),
            &[("qemu", Warning)],
        ),
        (
            "no QEMU at all: then nothing else is said",
            |site| site.hosts.iter_mut().for_each(remove_qemu),
            &[("qemu", NotRun)],
        ),
        (
            "releases that know nothing in common",
            |site| {
                let kinds = ["pc-q35-10.0".to_owned()];
                change(&mut site.hosts[1], |_, qemu| qemu.kinds = kinds.into());
            },
            &[("qemu", Failure)],
        ),
        (
            "virtualization that is switched off on one",
            |site| change(&mut site.hosts[1], |_, qemu| qemu.accelerated = false),
            &[("virtualization", Warning)],
        ),
        (
            "UEFI on some hosts only",
            |site| {
                change(&mut site.hosts[1], |capacity, _| {
                    capacity.without_uefi = true
                })
            },
            &[("machine-parts", Warning)],
        ),
        (
            "a bridge that leads elsewhere on one",
            |site| {
                for (host, net) in site.hosts.iter_mut().zip(["10.0.5.1/24", "10.0.6.2/24"]) {
                    let mut all = host.seen.interfaces.get().unwrap().clone();
                    let mut bridge = interface("br0", net);
                    "bridge".clone_into(&mut bridge.kind);
                    all.push(bridge);
                    host.seen.interfaces = Fact::seen("a test", all);
                }
            },
            &[("bridges", Warning)],
        ),
        (
            "no processor model in common",
            |site| change(&mut site.hosts[1], |_, qemu| qemu.models.clear()),
            &[("processors", Failure)],
        ),
    ]);
}

#[test]
fn firewalls_are_judged_by_the_ports_that_qemu_takes() {
    assert_eq!(doctor::wishes::MOVE_PORTS, vm::limits::MOVE_PORTS);
}

#[test]
fn networks_that_are_broken() {
    check(&[
        (
            "everything over one network",
            |site| {
                for host in &mut site.hosts {
                    let all = host.seen.interfaces.get().unwrap()[..1].to_vec();
                    host.seen.interfaces = Fact::seen("a test", all);
                }
                site.names.clear();
            },
            &[("separation", Warning)],
        ),
        (
            "a host with another prefix",
            |site| {
                let all = vec![
                    interface("eth0", "10.0.1.3/16"),
                    interface("eth1", "10.0.2.3/24"),
                ];
                site.hosts[2].seen.interfaces = Fact::seen("a test", all);
            },
            &[
                ("networks", Warning),
                ("separation", Warning),
                ("prefixes", Failure),
            ],
        ),
        (
            "an address used twice",
            |site| site.hosts[0].seen.doubled = Fact::seen("a test", vec![address("10.0.1.1")]),
            &[("duplicate-address", Failure)],
        ),
        (
            "an address from DHCP",
            |site| site.hosts[0].leased = vec![address("10.0.1.1")],
            &[("address-sources", Warning)],
        ),
    ]);
}

#[test]
fn ways_that_are_broken() {
    check(&[
        (
            "a way that loses packets",
            |site| {
                let mut lossy = way();
                lossy.echo.as_mut().unwrap()[..20].fill(None);
                site.ways[0].way = Ok(lossy);
            },
            &[("communication", Failure)],
        ),
        (
            "heartbeats thrown away by a firewall",
            |site| {
                let mut filtered = way();
                filtered.echo = Some(vec![None; 5]);
                site.ways[0].way = Ok(filtered);
            },
            &[("communication", Failure)],
        ),
        (
            "a switch with small packets",
            |site| {
                let mut narrow = way();
                let mut path = narrow.seen.path.get().unwrap().clone();
                path.carried = 1400;
                narrow.seen.path = Fact::seen("a test", path);
                site.ways[0].way = Ok(narrow);
            },
            &[("packet-size", Failure)],
        ),
        (
            "a port that is closed in one of two networks",
            |site| {
                let mut closed = way();
                closed.seen.port_state = Fact::seen("a test", PortState::Filtered);
                site.ways[0].way = Ok(closed);
            },
            &[("machine-port", Warning)],
        ),
        (
            "a firewall that lets no machine in from one of two networks",
            |site| {
                let mut closed = way();
                closed.seen.door_state = Some(Fact::seen("a test", PortState::Filtered));
                site.ways[0].way = Ok(closed);
            },
            &[("move-ports", Warning)],
        ),
        (
            "hosts that are far apart",
            |site| {
                for one in &mut site.ways {
                    let mut far = way();
                    far.echo = Some(vec![Some(400_000); 100]);
                    one.way = Ok(far);
                }
            },
            &[("timing", Warning)],
        ),
    ]);
}

#[test]
fn disks_that_will_not_do() {
    check(&[
        (
            "no portal was named",
            |site| (site.storage, site.disks) = (Vec::new(), Vec::new()),
            &[
                ("potential-disks", NotRun),
                ("disk-identity", NotRun),
                ("disk-paths", NotRun),
                ("disk-latency", NotRun),
                ("persistent-reservations", NotRun),
                ("disk-arbitration", NotRun),
                ("multiple-arbitration", NotRun),
                ("disk-failover", NotRun),
                ("simultaneous-failover", NotRun),
                ("single-failure", NotRun),
            ],
        ),
        (
            "a host that the SAN does not let in",
            |site| site.storage[1].targets = Err("refused".to_owned()),
            &[("potential-disks", Failure)],
        ),
        (
            "two LUNs with one identity",
            |site| {
                for unit in units(site).filter(|unit| unit.lun == 1) {
                    unit.identity = "naa.6001405000000000".to_owned();
                }
            },
            &[("potential-disks", Warning), ("disk-identity", Failure)],
        ),
        (
            "a disk without a name that lasts",
            |site| units(site).for_each(|unit| unit.identity = format!("serial {}", unit.lun)),
            &[("disk-identity", Failure)],
        ),
        (
            "a portal that cannot be reached",
            |site| {
                let targets = site.storage[0].targets.as_mut().unwrap();
                targets[0].portals[1].units = Err("no answer".to_owned());
            },
            &[("disk-paths", Warning)],
        ),
    ]);
}

#[test]
fn disks_that_do_not_do_what_they_should() {
    check(&[
        (
            "a SAN that ignores reservations",
            |site| {
                let trial = site.disks[0]
                    .trials
                    .get_mut("persistent-reservations")
                    .unwrap();
                trial.lines[0].wanted = Some("it should have been kept off".to_owned());
            },
            &[("persistent-reservations", Failure)],
        ),
        (
            "a SAN that forgets registrations in a power cut",
            |site| site.disks[0].table.as_mut().unwrap().lasting = Some(false),
            &[("persistent-reservations", Warning)],
        ),
        (
            "the next owner reads something else",
            |site| {
                let trial = site.disks[0].trials.get_mut("disk-failover").unwrap();
                trial.lines[0].came = Ok(Outcome::Mark(None));
                trial.lines[0].wanted = Some("it should be what was written".to_owned());
            },
            &[("disk-failover", Failure)],
        ),
        (
            "slow disks",
            |site| site.disks[0].times[0].1 = Ok(vec![80_000; 100]),
            &[("disk-latency", Warning)],
        ),
        (
            "the SAN on a node",
            |site| {
                let all = vec![
                    interface("eth0", "10.0.1.1/24"),
                    interface("eth1", "10.0.2.1/24"),
                    interface("eth2", "10.0.3.100/24"),
                ];
                site.hosts[0].seen.interfaces = Fact::seen("a test", all);
            },
            &[("single-failure", Failure)],
        ),
    ]);
}

fn units(site: &mut Evidence) -> impl Iterator<Item = &mut crate::request::UnitSeen> {
    let targets = site
        .storage
        .iter_mut()
        .flat_map(|seen| seen.targets.as_mut().unwrap());
    let portals = targets.flat_map(|target| &mut target.portals);
    portals.flat_map(|portal| portal.units.as_mut().unwrap())
}

#[test]
fn disks_in_use_are_no_candidates() {
    let mut site = site();
    site.hosts[1].about.disks = vec!["naa.6001405000000000".to_owned()];
    let mounted = LocalDisk {
        identity: "naa.6001405000000001".to_owned(),
        name: "sdb".to_owned(),
        used: vec!["/srv".to_owned()],
        ..LocalDisk::default()
    };
    site.hosts[2].disks = Fact::seen("a test", vec![mounted]);
    let found = crate::evidence::candidates(&site);
    let against: Vec<&str> = found
        .iter()
        .map(|one| one.against.as_deref().unwrap())
        .collect();
    assert_eq!(
        against,
        [
            "in use on node2: attached by Sanctum",
            "in use on node3: /srv (sdb)"
        ]
    );
}

/// A cluster of the site's hosts with a witness, a disk and a role.
fn cluster() -> State {
    let mut state = State::default();
    state.settings.feature_level = 1;
    for number in 1..=3 {
        let about = host(u8::try_from(number).unwrap()).about;
        let node = json!({
            "name": about.name,
            "voter": number,
            "host": about.host,
            "addresses": about.listen,
            "initiator": about.initiator,
            "life": { "state": "up" },
            "feature_level": 1,
        });
        let node: Node = serde_json::from_value(node).unwrap();
        state.nodes.insert(NodeId(number), node);
    }
    state.networks = vec![Network {
        subnet: "10.0.1.0/24".parse().unwrap(),
        role: Default::default(),
    }];
    state
}

fn in_cluster(change: impl Fn(&mut State, &mut Evidence)) -> Vec<(&'static str, Verdict)> {
    let (mut state, mut evidence) = (cluster(), site());
    change(&mut state, &mut evidence);
    evidence.cluster = Some(Box::new(state));
    complaints(&evidence)
}

#[test]
fn clusters_that_are_not_sound() {
    assert_eq!(in_cluster(|_, _| {}), []);
    let two = in_cluster(|state, evidence| {
        state.nodes.remove(&NodeId(3));
        evidence.hosts.truncate(2);
    });
    assert_eq!(two, [("quorum", Warning)]);
    let down = in_cluster(|state, _| state.nodes.get_mut(&NodeId(2)).unwrap().life = Life::Down);
    assert_eq!(down, [("cluster-nodes", Failure)]);
    let nowhere = in_cluster(|state, _| {
        let standing = cluster::Standing {
            role: Role::default(),
            ..cluster::Standing::default()
        };
        state.roles.insert("web".to_owned(), standing);
    });
    assert_eq!(nowhere, [("cluster-roles", Failure)]);
    let blind = in_cluster(|state, _| {
        let disk = Disk {
            target: "iqn.2026-11.test:other".to_owned(),
            lun: 0,
            portals: vec!["10.0.3.100:3260".parse().unwrap()],
            identity: "naa.5000".to_owned(),
            chap: None,
            guests: None,
            gate: None,
            gateways: Vec::new(),
            volume: None,
            format: None,
        };
        state.disks.insert("disk1".to_owned(), disk);
    });
    assert_eq!(blind, [("cluster-disks", Failure)]);
    let old = in_cluster(|state, _| state.settings.feature_level = 2);
    assert_eq!(old, [("feature-level", Failure)]);
    let fast = in_cluster(|state, evidence| {
        state.settings.sensitivity = Sensitivity::Fast;
        evidence.ways[0].way.as_mut().unwrap().echo = Some(vec![Some(150_000); 100]);
    });
    assert_eq!(fast, [("timing", Warning)]);
}

#[test]
fn clusters_without_a_way_or_a_place_for_machines() {
    let apart = in_cluster(|state, _| {
        state.networks[0].role = cluster::model::NetworkRole::Migration;
        let third = state.nodes.get_mut(&NodeId(3)).unwrap();
        third.addresses.retain(|at| at.ip() != address("10.0.1.3"));
    });
    assert_eq!(apart, [("migration-network", Failure)]);
    let standing = json!({
        "role": { "resources": { "machine": { "kind": { "type": "machine", "machine": {
            "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "model": "qemu64",
            "processors": 1, "memory": 2048
        } } } } },
        "at": { "node": 1, "epoch": 1, "order": "run", "reached": { "machine": { "state": "running" } } }
    });
    let with = |standing: &serde_json::Value, memory| {
        in_cluster(|state, site| {
            let standing = serde_json::from_value(standing.clone()).unwrap();
            state.roles.insert("mail".to_owned(), standing);
            for node in state.nodes.values_mut() {
                let capacity = capacity(&site.hosts[0]);
                node.capacity = Some(Capacity { memory, ..capacity });
            }
        })
    };
    assert_eq!(with(&standing, 4096), []);
    assert_eq!(with(&standing, 2048), [("machine-memory", Warning)]);
    let mut asking = standing.clone();
    asking["role"]["resources"]["machine"]["kind"]["machine"]["features"] =
        json!({ "avx512f": true });
    let nowhere = [("machine-memory", Warning), ("machine-parts", Warning)];
    assert_eq!(with(&asking, 4096), nowhere);
}

#[test]
fn a_witness_on_a_node_is_accepted_only_when_told() {
    let witness = |state: &mut State| {
        let helper = Helper {
            name: "san1".to_owned(),
            host: "key of node1".to_owned(),
            certificates: Vec::new(),
            addresses: Vec::new(),
            voter: Some(VoterId(9)),
            feature_level: 1,
        };
        state.helpers.insert("san1".to_owned(), helper);
    };
    assert_eq!(
        in_cluster(|state, _| witness(state)),
        [("single-failure", Failure)]
    );
    let accepted = in_cluster(|state, evidence| {
        witness(state);
        evidence.accept_single_failure = true;
    });
    assert_eq!(accepted, [("single-failure", Warning)]);
}
