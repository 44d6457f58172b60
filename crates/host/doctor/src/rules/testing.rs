//! A sound host, for tests to break: those of this crate, and of crates that judge several hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::json;

use crate::facts::*;

fn seen<T>(value: T) -> Fact<T> {
    Fact::seen("a test", value)
}

/// An address.
pub fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// An interface with one address.
pub fn interface(name: &str, net: &str) -> Interface {
    Interface {
        name: name.to_owned(),
        kind: "physical".to_owned(),
        up: true,
        mtu: 1500,
        mac: "52:54:00:00:00:01".to_owned(),
        addresses: vec![net.parse().unwrap()],
        speed_mbit: Some(10_000),
        duplex: Some("full".to_owned()),
        ..Interface::default()
    }
}

/// A peer that answers.
pub fn peer(host: &str) -> Peer {
    Peer {
        host: host.to_owned(),
        port: 3260,
        address: seen(address(host)),
        route: seen(Route {
            interface: "eth1".to_owned(),
            gateway: None,
            source: None,
            mtu: 1500,
        }),
        port_state: seen(PortState::Open),
        round_trip_us: seen(200),
        path: seen(PathMtu {
            carried: 1500,
            tried: 1500,
            believed: Some(1500),
            probe: "ICMP echo".to_owned(),
        }),
    }
}

fn kernel() -> Kernel {
    let features = [
        "fuse",
        "iscsi_tcp",
        "loop",
        "tun",
        "ublk_drv",
        "vhost_net",
        "qemu_blkio",
        "shmem_huge_pages",
    ];
    Kernel {
        release: seen("6.1.0-18-amd64".to_owned()),
        machine: "x86_64".to_owned(),
        io_uring: seen(Uring {
            works: true,
            why_not: None,
        }),
        features: features
            .map(|name| (name.to_owned(), seen(Feature::Present)))
            .into(),
        kvm: seen(Kvm {
            device: true,
            opens: Ok(()),
        }),
    }
}

fn settings() -> BTreeMap<String, Fact<String>> {
    [
        ("fs.aio-max-nr", "1048576"),
        ("fs.aio-nr", "0"),
        ("net.ipv4.tcp_mtu_probing", "0"),
        ("net.ipv4.tcp_rmem", "4096 131072 16777216"),
        ("net.ipv4.tcp_sack", "1"),
        ("net.ipv4.tcp_slow_start_after_idle", "0"),
        ("net.ipv4.tcp_timestamps", "1"),
        ("net.ipv4.tcp_window_scaling", "1"),
        ("net.ipv4.tcp_wmem", "4096 16384 16777216"),
        ("vm.overcommit_memory", "0"),
    ]
    .map(|(key, value)| (key.to_owned(), seen(value.to_owned())))
    .into()
}

fn tools() -> BTreeMap<String, Fact<Tool>> {
    let names = ["ip", "iscsiadm", "nft", "sfdisk", "qemu-img"];
    names
        .map(|name| {
            let tool = Tool {
                path: format!("/usr/bin/{name}").into(),
                version: Some("8.1.0".to_owned()),
            };
            (name.to_owned(), seen(tool))
        })
        .into()
}

/// A host with nothing wrong.
pub fn sound(name: &str) -> Facts {
    let free = |port| Port {
        port,
        listener: seen(None),
    };
    Facts {
        host: name.to_owned(),
        kernel: kernel(),
        limits: Limits {
            open_files: seen((Some(1024), Some(524_288))),
            locked_memory: seen((None, None)),
        },
        cpu: seen(Cpu {
            vendor: "GenuineIntel".to_owned(),
            model: "Xeon".to_owned(),
            count: 8,
            flags: vec!["vmx".to_owned()],
            is_guest: false,
        }),
        memory: seen(Memory {
            total: 16 << 30,
            available: 8 << 30,
            swap: 0,
        }),
        storage: Storage {
            directory: "/var/lib/sanctum".into(),
            space: seen(Space {
                at: "/var/lib".into(),
                total: 100 << 30,
                available: 50 << 30,
                kind: "ext4".to_owned(),
            }),
            speed: seen(Speed {
                bytes: 8 << 20,
                bytes_per_second: 500 << 20,
                sync_median_us: 300,
                sync_worst_us: 900,
            }),
            images: Vec::new(),
        },
        interfaces: seen(vec![
            interface("eth0", "10.0.1.1/24"),
            interface("eth1", "10.0.2.1/24"),
        ]),
        doubled: seen(Vec::new()),
        settings: settings(),
        clock: seen(Clock {
            synchronised: true,
            source: "chrony".to_owned(),
            offset_us: Some(12),
        }),
        names: Names {
            own: seen(vec![address("10.0.1.1")]),
            reverse: BTreeMap::from([(address("10.0.1.1"), seen(name.to_owned()))]),
            servers: seen(BTreeMap::from([(address("10.0.1.53"), seen(500))])),
        },
        ports: vec![free(3260)],
        ceph: None,
        smb_port: Some(free(445)),
        firewall: Firewall {
            nftables: seen(json!({"nftables": []})),
            iptables: Vec::new(),
            firewalld: seen(None),
            ufw: seen(None),
        },
        tools: tools(),
        installer: seen("apt".to_owned()),
        daemons: seen(BTreeSet::from(["iscsid".to_owned()])),
        peers: vec![peer("10.0.2.2")],
    }
}
