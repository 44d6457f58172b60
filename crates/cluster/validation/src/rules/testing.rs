//! Three sound hosts with a SAN, for tests to break.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use cluster::room::{Capacity, Qemu};
use doctor::collect;
use doctor::facts::{Fact, PathMtu, PortState, Tool};
use doctor::rules::testing::{interface, sound};
use ipnet::IpNet;

use crate::catalogue::TESTS;
use crate::evidence::{ClockSeen, DiskSeen, Evidence, Line, StorageSeen, Trial, WaySeen, networks};
use crate::facts::{About, HostFacts, Machine, Service};
use crate::request::{Outcome, PortalSeen, Step, Table, TargetSeen, UnitSeen, Way};

pub(super) const TARGET: &str = "iqn.2026-11.test:disks";

fn seen<T>(value: T) -> Fact<T> {
    Fact::seen("a test", value)
}

pub(super) fn host(number: u8) -> HostFacts {
    let name = format!("node{number}");
    let nets = [format!("10.0.1.{number}/24"), format!("10.0.2.{number}/24")];
    let mut facts = sound(&name);
    facts.interfaces = seen(vec![
        interface("eth0", &nets[0]),
        interface("eth1", &nets[1]),
    ]);
    facts.peers.clear();
    facts.ports.clear();
    for program in ["lsblk", "mkfs.ext4"] {
        let tool = Tool {
            path: program.into(),
            version: None,
        };
        facts.tools.insert(program.to_owned(), seen(tool));
    }
    let at = |net: &String| SocketAddr::new(net.parse::<IpNet>().unwrap().addr(), 7260);
    HostFacts {
        about: About {
            host: format!("key of {name}"),
            version: "0.1.0".to_owned(),
            feature_level: 1,
            listen: nets.iter().map(at).collect(),
            initiator: format!("iqn.2026-11.test:{name}"),
            data_dir: "/var/lib/sanctum".into(),
            disks: Vec::new(),
            name,
        },
        seen: facts,
        machine: Machine {
            id: Some(format!("id {number}")),
            ..Machine::default()
        },
        disks: seen(Vec::new()),
        initiators: Vec::new(),
        services: seen(vec![Service {
            name: "ssh.service".to_owned(),
            failed: false,
        }]),
        packages: seen(BTreeMap::new()),
        leased: Vec::new(),
        capacity: seen(capacity()),
    }
}

/// Of a host with QEMU and KVM.
fn capacity() -> Capacity {
    let models = [("qemu64", 45), ("EPYC-v1", 90)];
    let qemu = Qemu {
        release: "7.2.22".to_owned(),
        accelerated: true,
        kinds: ["pc-q35-7.2".to_owned()].into(),
        models: models
            .map(|(name, features)| (name.to_owned(), features))
            .into(),
        lacks: ["avx512f".to_owned()].into(),
        without_logins: false,
    };
    Capacity {
        memory: 30 << 10,
        processors: 8,
        maker: "GenuineIntel".to_owned(),
        bridges: ["br0".to_owned()].into(),
        subnets: BTreeMap::new(),
        without_uefi: false,
        extras: [].into(),
        qemu: Some(qemu),
    }
}

pub(super) fn way() -> Way {
    Way {
        echo: Some(vec![Some(200); 100]),
        seen: collect::Way {
            round_trips_us: seen(vec![Some(200)]),
            path: seen(PathMtu {
                carried: 1500,
                tried: 1500,
                believed: None,
                probe: "ICMP echo".to_owned(),
            }),
            port_state: seen(PortState::Open),
            door_state: Some(seen(PortState::Open)),
        },
    }
}

fn unit(lun: u16) -> UnitSeen {
    UnitSeen {
        lun,
        identity: format!("naa.600140500000000{lun}"),
        size: 1 << 30,
        block: 512,
        ..UnitSeen::default()
    }
}

fn disk(lun: u16) -> DiskSeen {
    let line = Line {
        host: "node1".to_owned(),
        step: Step::Register,
        came: Ok(Outcome::Done),
        wanted: None,
        micros: 900,
    };
    let trial = Trial {
        lines: vec![line],
        not_run: None,
    };
    let tests = [
        "persistent-reservations",
        "disk-arbitration",
        "multiple-arbitration",
        "disk-failover",
    ];
    DiskSeen {
        identity: unit(lun).identity,
        name: format!("LUN {lun} of {TARGET}"),
        table: Ok(Table {
            lasting: Some(true),
            ..Table::default()
        }),
        times: vec![("node1".to_owned(), Ok(vec![400; 100]))],
        untouched: None,
        trials: tests.map(|test| (test, trial.clone())).into(),
    }
}

/// Everything fine.
pub(crate) fn site() -> Evidence {
    let hosts: Vec<HostFacts> = (1..=3).map(host).collect();
    let names = || hosts.iter().map(|host| host.name().to_owned());
    let portals = ["10.0.3.100:3260", "10.0.4.100:3260"].map(|at| at.parse().unwrap());
    let target = TargetSeen {
        name: TARGET.to_owned(),
        portals: portals
            .map(|address| PortalSeen {
                address,
                units: Ok(vec![unit(0), unit(1)]),
            })
            .into(),
    };
    let storage = names().map(|host| StorageSeen {
        host,
        portal: portals[0],
        targets: Ok(vec![target.clone()]),
    });
    let clocks = names().map(|host| ClockSeen {
        host,
        ahead_us: Ok(40),
        within_us: 300,
    });
    let addresses = hosts.iter().map(|host| {
        let own = host.about.listen.iter().map(SocketAddr::ip).collect();
        (host.name().to_owned(), own)
    });
    let addresses: BTreeMap<_, Vec<_>> = addresses.collect();
    Evidence {
        clocks: clocks.collect(),
        names: names().map(|name| (name, addresses.clone())).collect(),
        storage: storage.collect(),
        disks: vec![disk(0), disk(1)],
        at_once: disk(0).trials.remove("disk-failover"),
        consent: true,
        ways: ways(&hosts),
        hosts,
        ..Evidence::default()
    }
}

fn ways(hosts: &[HostFacts]) -> Vec<WaySeen> {
    let nets = networks(hosts);
    let mut ways = Vec::new();
    for net in &nets {
        for from in net.members.keys() {
            for (to, other) in net.members.iter().filter(|(to, _)| *to != from) {
                ways.push(WaySeen {
                    net: net.net,
                    from: hosts[*from].name().to_owned(),
                    to: hosts[*to].name().to_owned(),
                    at: other.listens.unwrap(),
                    way: Ok(way()),
                });
            }
        }
    }
    ways
}

/// The tests that say more than a note, in their order, with the worst that they say.
pub(super) fn complaints(evidence: &Evidence) -> Vec<(&'static str, doctor::check::Verdict)> {
    let facts: Vec<_> = evidence
        .hosts
        .iter()
        .map(|host| host.seen.clone())
        .collect();
    let worst = TESTS.iter().filter_map(|test| {
        let findings = super::judge(test, evidence, &facts);
        let worst = findings.iter().map(|finding| finding.verdict).max()?;
        Some((test.name, worst))
    });
    worst
        .filter(|(_, verdict)| *verdict > doctor::check::Verdict::Note)
        .collect()
}
