//! Each rule on a sound host, and on one that is broken in one way.

use serde_json::json;

use super::testing::{address, interface, peer, sound};
use super::*;
use crate::check::{Finding, Verdict, judge};
use crate::facts::*;
use crate::fix::Fix;
use crate::report::{Report, Style};
use crate::wishes::Wishes;

fn wishes(role: Role) -> Wishes {
    Wishes {
        link_mbit: Some(10_000),
        networks: ["public=eth0", "storage=10.0.2.0/24"]
            .map(|text| text.parse().unwrap())
            .into(),
        ..Wishes::of(role)
    }
}

/// What is not as it should be.
fn faults(host: &Facts, wishes: &Wishes) -> Vec<Finding> {
    let found = judge(CHECKS, std::slice::from_ref(host), wishes);
    found
        .into_iter()
        .filter(|finding| finding.verdict != Verdict::Ok)
        .collect()
}

/// The one fault, and its verdict.
#[track_caller]
fn fault(role: Role, break_it: impl FnOnce(&mut Facts, &mut Wishes)) -> Finding {
    let (mut host, mut wishes) = (sound("a"), wishes(role));
    break_it(&mut host, &mut wishes);
    let mut found = faults(&host, &wishes);
    assert_eq!(found.len(), 1, "{found:#?}");
    let finding = found.remove(0);
    assert!(
        finding.why.len() > 20 || finding.verdict == Verdict::NotRun,
        "{finding:#?}"
    );
    assert!(
        !finding.mend.is_empty() || finding.verdict == Verdict::NotRun,
        "{finding:#?}"
    );
    finding
}

#[track_caller]
fn is(finding: &Finding, check: &str, verdict: Verdict) {
    assert_eq!(
        (finding.check.as_str(), finding.verdict),
        (check, verdict),
        "{finding:#?}"
    );
}

fn set(host: &mut Facts, key: &str, value: &str) {
    host.settings
        .insert(key.to_owned(), Fact::seen("a test", value.to_owned()));
}

fn sysctl(key: &str, value: &str) -> Option<Fix> {
    Some(Fix::Sysctl {
        key: key.to_owned(),
        value: value.to_owned(),
    })
}

fn interfaces(host: &mut Facts) -> &mut Vec<Interface> {
    match &mut host.interfaces.known {
        Known::Value(all) => all,
        Known::Unknown(why) => panic!("{why}"),
    }
}

#[test]
fn a_sound_host_has_no_faults() {
    for role in Role::ALL {
        assert_eq!(faults(&sound("a"), &wishes(role)), []);
    }
}

#[test]
fn checks_have_names_of_their_own() {
    let names: std::collections::BTreeSet<&str> = CHECKS.iter().map(|check| check.id).collect();
    assert_eq!(names.len(), CHECKS.len());
}

#[test]
fn switched_off_tcp_is_found_and_switched_on() {
    for (key, check, verdict) in [
        ("net.ipv4.tcp_sack", "tcp-sack", Verdict::Warning),
        (
            "net.ipv4.tcp_timestamps",
            "tcp-timestamps",
            Verdict::Warning,
        ),
        (
            "net.ipv4.tcp_window_scaling",
            "tcp-window-scaling",
            Verdict::Failure,
        ),
    ] {
        let found = fault(Role::San, |host, _| set(host, key, "0"));
        is(&found, check, verdict);
        assert_eq!(found.fix, sysctl(key, "1"));
        assert_eq!(found.mend, format!("sysctl -w {key}=1"));
    }
    let found = fault(Role::San, |host, _| {
        set(host, "net.ipv4.tcp_slow_start_after_idle", "1")
    });
    is(&found, "tcp-idle", Verdict::Note);
    assert_eq!(found.fix, None, "notes are not mended");
}

#[test]
fn buffers_are_measured_against_the_link() {
    let tiny = "4096 16384 262144";
    let found = fault(Role::San, |host, _| set(host, "net.ipv4.tcp_wmem", tiny));
    is(&found, "tcp-send-buffer", Verdict::Failure);
    assert_eq!(found.fix, sysctl("net.ipv4.tcp_wmem", "4096 16384 4194304"));
    // Nobody wished for the speed that the interface tells.
    let found = fault(Role::San, |host, wishes| {
        set(host, "net.ipv4.tcp_rmem", tiny);
        wishes.link_mbit = None;
    });
    is(&found, "tcp-receive-buffer", Verdict::Warning);
    // A longer way needs more.
    let found = fault(Role::San, |host, _| {
        host.peers[0].round_trip_us = Fact::seen("a test", 20_000);
        set(host, "net.ipv4.tcp_wmem", "4096 16384 67108864");
    });
    is(&found, "tcp-receive-buffer", Verdict::Failure);
}

#[test]
fn buffers_have_a_bound_and_are_reckoned_by_the_way_of_each_peer() {
    let bound = "4096 131072 67108864";
    let found = fault(Role::San, |host, _| {
        host.peers[0].round_trip_us = Fact::seen("a test", 800_000);
        set(host, "net.ipv4.tcp_wmem", bound);
    });
    assert_eq!(found.fix, sysctl("net.ipv4.tcp_rmem", bound));
    // A far peer by a slow link: the fast one beside it does not count.
    let (mut host, mut wishes) = (sound("a"), wishes(Role::San));
    wishes.link_mbit = None;
    interfaces(&mut host)[1].speed_mbit = Some(1000);
    host.peers[0].round_trip_us = Fact::seen("a test", 50_000);
    assert_eq!(faults(&host, &wishes), []);
}

fn narrow(host: &mut Facts, gateway: bool, believed: u32) {
    host.peers[0].path = Fact::seen(
        "a test",
        PathMtu {
            carried: 1400,
            tried: 1500,
            believed: Some(believed),
            probe: "ICMP echo".to_owned(),
        },
    );
    host.peers[0].route = Fact::seen(
        "a test",
        Route {
            interface: "eth1".to_owned(),
            gateway: gateway.then(|| address("10.0.2.254")),
            source: None,
            mtu: 1500,
        },
    );
}

#[test]
fn a_narrow_path_is_found_and_told_apart() {
    let found = fault(Role::Node, |host, _| narrow(host, true, 1400));
    is(&found, "path-mtu", Verdict::Warning);
    assert_eq!(found.fix, None);
    let found = fault(Role::Node, |host, _| narrow(host, true, 1500));
    is(&found, "path-mtu", Verdict::Failure);
    assert_eq!(found.fix, sysctl("net.ipv4.tcp_mtu_probing", "1"));
    let found = fault(Role::Node, |host, _| {
        narrow(host, true, 1500);
        set(host, "net.ipv4.tcp_mtu_probing", "1");
    });
    is(&found, "path-mtu", Verdict::Warning);
    let found = fault(Role::Node, |host, _| narrow(host, false, 1500));
    is(&found, "path-mtu", Verdict::Failure);
    let wanted = Fix::InterfaceMtu {
        interface: "eth1".to_owned(),
        mtu: 1400,
        was: 1500,
    };
    assert_eq!(found.fix, Some(wanted));
}

#[test]
fn an_interface_is_not_narrowed_where_that_is_not_sure() {
    // Another peer of the segment takes more.
    let found = fault(Role::Node, |host, _| {
        narrow(host, false, 1500);
        host.peers.push(peer("10.0.2.3"));
    });
    assert_eq!(found.fix, None);
    // The interface carries another.
    let found = fault(Role::Node, |host, _| {
        narrow(host, false, 1500);
        let mut vlan = interface("vlan7", "10.0.7.1/24");
        vlan.lower = Some("eth1".to_owned());
        interfaces(host).push(vlan);
    });
    assert_eq!(found.fix, None);
}

#[test]
fn ports_of_peers_are_told_apart() {
    for (state, word) in [
        (PortState::Closed, "closed"),
        (PortState::Filtered, "filtered"),
        (PortState::Rejected, "blocked"),
        (PortState::Unreachable, "unreachable"),
    ] {
        let found = fault(Role::Node, |host, _| {
            host.peers[0].port_state = Fact::seen("a test", state);
        });
        is(&found, "peer-port", Verdict::Failure);
        assert!(found.saw.contains(word), "{}", found.saw);
        assert_eq!(found.subject, "10.0.2.2:3260");
    }
}

/// Both networks become VLANs of one interface.
fn on_vlans(all: &mut Vec<Interface>, kind: &str) {
    for one in all.iter_mut() {
        (one.kind, one.lower) = ("vlan".to_owned(), Some("eth9".to_owned()));
        one.speed_mbit = None;
    }
    let mut below = interface("eth9", "10.0.9.1/24");
    below.kind = kind.to_owned();
    below.addresses.clear();
    all.push(below);
}

fn bond(second: bool) -> Bond {
    Bond {
        mode: "active-backup".to_owned(),
        members: [("eth4".to_owned(), true), ("eth5".to_owned(), second)].into(),
    }
}

#[test]
fn networks_inside_a_host_lead_nowhere() {
    let inner = |host: &mut Facts| {
        let mut docker = interface("docker0", "172.17.0.1/16");
        docker.kind = "bridge".to_owned();
        docker.speed_mbit = None;
        interfaces(host).push(docker);
    };
    let found = fault(Role::Node, |host, wishes| {
        inner(host);
        wishes.networks.clear();
        interfaces(host).remove(0);
        host.names.own = Fact::seen("a test", vec![address("10.0.2.1")]);
    });
    is(&found, "separation", Verdict::Warning);
    // Idle, it is not a cable that is pulled; and each host has the same address there.
    let [mut one, mut other] = [sound("a"), sound("b")];
    for host in [&mut one, &mut other] {
        inner(host);
        interfaces(host)[2].up = false;
        assert_eq!(faults(host, &wishes(Role::Node)), []);
    }
    let found = judge(CHECKS, &[one, other], &wishes(Role::Node));
    assert!(found.iter().all(|one| one.subject != "172.17.0.1"));
}

#[test]
fn one_network_for_everything_is_found() {
    let found = fault(Role::Node, |_, wishes| {
        wishes.networks = ["public=eth1", "storage=10.0.2.0/24"]
            .map(|t| t.parse().unwrap())
            .into();
    });
    is(&found, "separation", Verdict::Failure);
    assert!(
        found.saw.contains("networks share one interface"),
        "{}",
        found.saw
    );
    // Without a word of purposes.
    let found = fault(Role::Node, |host, wishes| {
        wishes.networks.clear();
        interfaces(host).remove(0);
        host.names.own = Fact::seen("a test", vec![address("10.0.2.1")]);
    });
    is(&found, "separation", Verdict::Warning);
    // Two VLANs of one cable are one network, too.
    let found = fault(Role::Node, |host, _| {
        on_vlans(interfaces(host), "physical");
    });
    is(&found, "separation", Verdict::Failure);
    let found = fault(Role::Node, |host, _| {
        on_vlans(interfaces(host), "bond");
        interfaces(host)[2].bond = Some(bond(true));
    });
    is(&found, "separation", Verdict::Warning);
    assert!(found.saw.contains("VLANs on one bond"), "{}", found.saw);
    let found = fault(Role::San, |_, wishes| {
        wishes.networks.push("private=10.0.3.0/24".parse().unwrap());
    });
    is(&found, "separation", Verdict::Failure);
    assert!(found.saw.contains("matches no interface"), "{}", found.saw);
}

#[test]
fn interfaces_of_one_segment_and_doubled_addresses_are_found() {
    let found = fault(Role::San, |host, _| {
        interfaces(host).push(interface("eth2", "10.0.2.9/24"));
    });
    // The storage network is then on both, each alone.
    is(&found, "same-segment", Verdict::Warning);
    let found = fault(Role::San, |host, _| {
        interfaces(host)[0].duplicates.push(address("10.0.1.1"));
    });
    is(&found, "duplicate-address", Verdict::Failure);
    let found = fault(Role::San, |host, _| {
        host.doubled = Fact::seen("arping -D", vec![address("10.0.2.1")]);
    });
    is(&found, "duplicate-address", Verdict::Failure);
    let hosts = [sound("a"), sound("b")];
    let found = judge(CHECKS, &hosts, &wishes(Role::Node));
    let twice = found.iter().filter(|one| one.check == "duplicate-address");
    assert_eq!(
        twice.map(|one| one.verdict).collect::<Vec<_>>(),
        [Verdict::Failure; 2]
    );
}

#[test]
fn links_and_bonds_are_judged() {
    let found = fault(Role::San, |host, _| {
        interfaces(host)[1].speed_mbit = Some(1000)
    });
    is(&found, "link-speed", Verdict::Failure);
    // The port for managing the host may be slower, whether or not it is told which one that is.
    let mut host = sound("a");
    interfaces(&mut host)[0].speed_mbit = Some(1000);
    let mut wishes = wishes(Role::San);
    assert_eq!(faults(&host, &wishes), []);
    host.peers.clear();
    wishes.networks.clear();
    assert_eq!(faults(&host, &wishes), []);
    let found = fault(Role::San, |host, _| {
        let mut one = interface("bond0", "10.0.9.1/24");
        one.kind = "bond".to_owned();
        one.bond = Some(bond(false));
        interfaces(host).push(one);
    });
    is(&found, "bond", Verdict::Warning);
    assert!(found.saw.contains("eth5"), "{}", found.saw);
}

#[test]
fn jumbo_packets_can_be_wished_for() {
    let found = fault(Role::San, |_, wishes| wishes.mtu = Some(9000));
    is(&found, "packet-size", Verdict::Failure);
    assert!(found.mend.contains("dev eth1 mtu 9000"), "{}", found.mend);
    // The interface would send them, and the segment does not carry them: not to be made smaller.
    let found = fault(Role::San, |host, wishes| {
        wishes.mtu = Some(9000);
        interfaces(host)[1].mtu = 9000;
        narrow(host, false, 1500);
    });
    is(&found, "path-mtu", Verdict::Failure);
    assert_eq!(found.fix, None);
    // A router that tells makes it work, but not as wished.
    let found = fault(Role::San, |host, wishes| {
        wishes.mtu = Some(1500);
        narrow(host, true, 1400);
    });
    is(&found, "path-mtu", Verdict::Failure);
}

#[test]
fn name_servers_are_judged() {
    let found = fault(Role::Node, |host, _| {
        let silent = Fact::unknown("DNS query", "timed out");
        host.names.servers = Fact::seen("a test", [(address("10.0.1.53"), silent)].into());
    });
    is(&found, "name-servers", Verdict::Warning);
    let found = fault(Role::Node, |host, _| {
        host.names.servers = Fact::seen("a test", std::collections::BTreeMap::new());
    });
    is(&found, "name-servers", Verdict::Note);
}

#[test]
fn ports_of_our_own_are_judged() {
    let listener = |program: Option<&str>| Listener {
        address: address("0.0.0.0"),
        program: program.map(str::to_owned),
        pid: program.map(|_| 77),
    };
    for (program, verdict) in [(Some("tgtd"), Verdict::Failure), (None, Verdict::Warning)] {
        let found = fault(Role::San, |host, _| {
            host.ports[0].listener = Fact::seen("a test", Some(listener(program)));
        });
        is(&found, "own-port", verdict);
    }
    let mut host = sound("a");
    host.ports[0].listener = Fact::seen("a test", Some(listener(Some("sanctumd"))));
    assert_eq!(faults(&host, &wishes(Role::San)), []);
}

fn blocking() -> serde_json::Value {
    json!({"nftables": [
        {"chain": {"family": "inet", "table": "filter", "name": "input", "handle": 1,
            "type": "filter", "hook": "input", "prio": 0, "policy": "drop"}}]})
}

#[test]
fn firewalls_are_judged_by_whoever_is_in_charge() {
    let found = fault(Role::San, |host, _| {
        host.firewall.nftables = Fact::seen("a test", blocking());
    });
    is(&found, "firewall", Verdict::Failure);
    let wanted = "nft insert rule inet filter input ip saddr 10.0.2.0/24 tcp dport 3260 accept \
                  comment sanctum";
    assert_eq!(found.mend, wanted);
    // Rules under a manager are the manager's: nothing is put beside it.
    let found = fault(Role::San, |host, _| {
        host.firewall.nftables = Fact::seen("a test", blocking());
        let manager = Firewalld {
            default_zone: "dmz".to_owned(),
            ..Firewalld::default()
        };
        host.firewall.firewalld = Fact::seen("a test", Some(manager));
    });
    assert!(matches!(found.fix, Some(Fix::Firewalld { ref zone, .. }) if zone == "dmz"));
    let found = fault(Role::San, |host, _| {
        host.firewall.ufw = Fact::seen("a test", Some(Ufw::default()));
    });
    assert!(matches!(found.fix, Some(Fix::Ufw { .. })));
    let found = fault(Role::San, |host, _| {
        host.firewall.nftables = Fact::seen("a test", blocking());
        host.firewall.ufw = Fact::unknown("ufw status", "it did not end");
    });
    assert_eq!(found.fix, None, "whose rules these are is not known");
}

#[test]
fn datagrams_are_let_in_by_rules_of_their_own() {
    let mend = |change: &dyn Fn(&mut Facts)| {
        let found = fault(Role::Branch, |host, wishes| {
            wishes.udp_ports = vec![3702];
            change(host);
        });
        is(&found, "firewall", Verdict::Failure);
        found.mend
    };
    let nft = mend(&|host| host.firewall.nftables = Fact::seen("a test", blocking()));
    assert!(nft.contains("udp dport 3702 accept"), "{nft}");
    let firewalld = mend(&|host| {
        host.firewall.firewalld = Fact::seen("a test", Some(Firewalld::default()));
    });
    assert!(firewalld.contains("--add-port=3702/udp"), "{firewalld}");
    let ufw = mend(&|host| host.firewall.ufw = Fact::seen("a test", Some(Ufw::default())));
    assert!(ufw.contains("3702"), "{ufw}");
}

#[test]
fn ports_for_moves_are_let_in_together() {
    let found = |change: &dyn Fn(&mut Facts)| {
        let found = fault(Role::Node, |host, _| {
            let name = "qemu-system-x86_64";
            let tool = Tool {
                path: format!("/usr/bin/{name}").into(),
                version: None,
            };
            host.tools
                .insert(name.to_owned(), Fact::seen("a test", tool));
            change(host);
        });
        is(&found, "move-firewall", Verdict::Warning);
        found
    };
    let nft = found(&|host| host.firewall.nftables = Fact::seen("a test", blocking()));
    let wanted = "nft insert rule inet filter input tcp dport 7300-7331 accept comment sanctum";
    assert_eq!(nft.mend, wanted);
    let firewalld = found(&|host| {
        host.firewall.firewalld = Fact::seen("a test", Some(Firewalld::default()));
    });
    assert!(firewalld.mend.contains("--add-port=7300-7331/tcp"));
    // A part of them does not do.
    let ufw = found(&|host| {
        let rule = UfwRule {
            to: "7300:7309/tcp".to_owned(),
            action: "ALLOW".to_owned(),
            from: "Anywhere".to_owned(),
        };
        let manager = Ufw {
            allows: false,
            rules: vec![rule],
        };
        host.firewall.ufw = Fact::seen("a test", Some(manager));
    });
    assert_eq!(ufw.mend, "ufw allow 7310:7331/tcp");
    // Where no machine can run, none comes.
    let mut host = sound("a");
    host.firewall.nftables = Fact::seen("a test", blocking());
    assert_eq!(faults(&host, &wishes(Role::Node)), []);
}

#[test]
fn rules_that_nft_does_not_tell_are_read_elsewhere() {
    let listing = |program: &str, rules: Result<&str, &str>| Iptables {
        family: "ip".to_owned(),
        program: program.to_owned(),
        rules: Fact::from(
            "iptables-save",
            rules.map(str::to_owned).map_err(str::to_owned),
        ),
    };
    let blocking = "*filter\n:INPUT DROP [0:0]\n-A INPUT -p tcp --dport 22 -j ACCEPT\nCOMMIT\n";
    let found = fault(Role::San, |host, _| {
        host.firewall.iptables = vec![listing("iptables-legacy", Ok(blocking))];
    });
    is(&found, "firewall", Verdict::Failure);
    let command = "iptables-legacy -I INPUT -p tcp --dport 3260 -j ACCEPT";
    assert!(found.mend.starts_with(command), "{}", found.mend);
    // What `nft` tells of the same table is not taken for a second one.
    let opaque = json!({"nftables": [
        {"chain": {"family": "ip", "table": "filter", "name": "INPUT", "type": "filter",
            "hook": "input", "policy": "drop"}},
        {"rule": {"family": "ip", "table": "filter", "chain": "INPUT", "handle": 2,
            "expr": [{"xt": {"type": "match", "name": "conntrack"}}, {"accept": null}]}}]});
    let mut host = sound("a");
    host.firewall.nftables = Fact::seen("a test", opaque);
    let open = blocking.replace("22", "3260");
    host.firewall.iptables = vec![listing("iptables", Ok(&open))];
    assert_eq!(faults(&host, &wishes(Role::San)), []);
    host.firewall.nftables = Fact::seen("a test", json!({"nftables": []}));
    host.firewall.iptables = vec![listing("iptables", Err("not installed"))];
    assert_eq!(faults(&host, &wishes(Role::San)), []);
    let found = fault(Role::San, |host, _| {
        host.firewall.iptables = vec![listing("iptables-legacy", Err("not installed"))];
    });
    is(&found, "firewall", Verdict::NotRun);
}

/// The check that finds it, how it comes out, and what breaks the host.
type Break = (&'static str, Verdict, fn(&mut Facts));

#[track_caller]
fn each_is_found(faults: &[Break]) {
    for (check, verdict, break_it) in faults {
        let found = fault(Role::Node, |host, _| break_it(host));
        is(&found, check, *verdict);
    }
}

#[test]
fn kernels_limits_and_memory_are_judged() {
    each_is_found(&[
        ("kernel", Verdict::Warning, |h| {
            h.kernel.release = Fact::seen("t", "4.19.0".to_owned())
        }),
        ("io-uring", Verdict::Warning, |h| {
            h.kernel.io_uring = Fact::seen(
                "t",
                Uring {
                    works: false,
                    why_not: Some("x".to_owned()),
                },
            );
        }),
        ("open-files", Verdict::Warning, |h| {
            h.limits.open_files = Fact::seen("t", (Some(1024), Some(4096)));
        }),
        ("locked-memory", Verdict::Warning, |h| {
            h.limits.locked_memory = Fact::seen("t", (Some(65536), Some(65536)));
        }),
        ("memory", Verdict::Warning, |h| {
            h.memory = Fact::seen(
                "t",
                Memory {
                    total: 4 << 30,
                    available: 1 << 20,
                    swap: 0,
                },
            );
        }),
        ("overcommit", Verdict::Note, |h| {
            set(h, "vm.overcommit_memory", "2")
        }),
    ]);
}

#[test]
fn clocks_programs_and_devices_are_judged() {
    each_is_found(&[
        ("clock", Verdict::Warning, |h| {
            h.clock = Fact::seen(
                "t",
                Clock {
                    synchronised: false,
                    source: "chrony".to_owned(),
                    offset_us: None,
                },
            );
        }),
        ("clock", Verdict::NotRun, |h| {
            h.clock = Fact::unknown("chronyc", "not installed")
        }),
        ("tools", Verdict::Warning, |h| {
            h.tools.insert(
                "sfdisk".to_owned(),
                Fact::unknown("sfdisk", "not installed"),
            );
        }),
        ("names", Verdict::Warning, |h| {
            h.names.own = Fact::seen("t", vec![address("127.0.1.1")]);
        }),
        ("virtualization", Verdict::Warning, |h| {
            h.kernel.kvm = Fact::seen(
                "t",
                Kvm {
                    device: false,
                    opens: Err("gone".to_owned()),
                },
            );
        }),
        ("block-device", Verdict::Failure, |h| {
            // The kernel's module is there, and nobody who would use it.
            h.daemons = Fact::seen("t", [].into());
            for name in ["fuse", "ublk_drv"] {
                h.kernel
                    .features
                    .insert(name.to_owned(), Fact::seen("t", Feature::Absent));
            }
        }),
        ("block-device", Verdict::Failure, |h| {
            for name in ["fuse", "iscsi_tcp", "ublk_drv"] {
                h.kernel
                    .features
                    .insert(name.to_owned(), Fact::seen("t", Feature::Absent));
            }
        }),
    ]);
}

#[test]
fn commands_are_those_that_help_here() {
    let clock = |source: &str| Clock {
        synchronised: false,
        source: source.to_owned(),
        offset_us: Some(0),
    };
    let found = fault(Role::San, |host, _| {
        host.clock = Fact::seen("t", clock("chrony"));
    });
    assert_eq!(found.saw, "not synchronized (source: chrony)");
    let expected = "check the time servers with `chronyc sources -v`";
    assert!(found.mend.starts_with(expected), "{}", found.mend);
    for (installer, command) in [("apt", "apt install chrony"), ("dnf", "dnf install chrony")] {
        let found = fault(Role::San, |host, _| {
            host.installer = Fact::seen("t", installer.to_owned());
            host.clock = Fact::seen("t", clock("adjtimex"));
        });
        assert!(found.mend.starts_with(command), "{}", found.mend);
    }
    let found = fault(Role::Node, |host, _| {
        host.installer = Fact::seen("t", "dnf".to_owned());
        let missing = Fact::unknown("lsblk", "not installed");
        host.tools.insert("lsblk".to_owned(), missing);
    });
    assert_eq!(found.mend, "dnf install util-linux");
    // The switch came with Linux 6.6: where it is not, it is not named.
    for (value, is_named) in [(None, false), (Some("0"), false), (Some("2"), true)] {
        let found = fault(Role::San, |host, _| {
            if let Some(value) = value {
                set(host, "kernel.io_uring_disabled", value);
            }
            let why_not = Some("it is forbidden".to_owned());
            host.kernel.io_uring = Fact::seen(
                "t",
                Uring {
                    works: false,
                    why_not,
                },
            );
        });
        assert_eq!(found.mend.contains("io_uring_disabled"), is_named);
    }
}

#[test]
fn versions_of_distributions_in_support_are_fine() {
    let mut host = sound("a");
    for release in ["5.14.0-427.el9.x86_64", "5.15.0-91-generic"] {
        host.kernel.release = Fact::seen("t", release.to_owned());
        assert_eq!(faults(&host, &wishes(Role::Node)), []);
    }
    let tool = |version: &str| Tool {
        path: "/usr/bin/it".into(),
        version: Some(version.to_owned()),
    };
    host.tools
        .insert("qemu-img".to_owned(), Fact::seen("t", tool("6.2.0")));
    assert_eq!(faults(&host, &wishes(Role::Node)), []);
    let found = fault(Role::Node, |host, _| {
        host.tools
            .insert("nft".to_owned(), Fact::seen("t", tool("0.8.2")));
    });
    is(&found, "tools", Verdict::Warning);
}

#[test]
fn the_data_directory_is_judged() {
    let space = |available: u64, kind: &str| Space {
        at: "/srv".into(),
        total: 100 << 30,
        available,
        kind: kind.to_owned(),
    };
    for (space, verdict) in [
        (space(50 << 30, "tmpfs"), Verdict::Failure),
        (space(1 << 20, "ext4"), Verdict::Failure),
        (space(50 << 30, "nfs4"), Verdict::Warning),
        (space(4 << 30, "xfs"), Verdict::Warning),
    ] {
        let found = fault(Role::San, |host, _| {
            host.storage.space = Fact::seen("t", space)
        });
        is(&found, "space", verdict);
    }
    let found = fault(Role::San, |host, _| {
        host.storage.speed = Fact::seen(
            "t",
            Speed {
                bytes: 1,
                bytes_per_second: 100 << 20,
                sync_median_us: 30_000,
                sync_worst_us: 90_000,
            },
        );
    });
    is(&found, "disk-speed", Verdict::Warning);
}

fn broken_report() -> Report {
    let mut host = sound("<node>");
    set(&mut host, "net.ipv4.tcp_sack", "0");
    narrow(&mut host, true, 1500);
    host.clock = Fact::unknown("chronyc", "not installed");
    host.memory = Fact::seen(
        "t",
        Memory {
            total: 16 << 30,
            available: 8 << 30,
            swap: 1 << 30,
        },
    );
    let taken = "2026-11-24T12:00:00Z".to_owned();
    Report::new(taken, CHECKS, vec![host], wishes(Role::Node))
}

#[test]
fn the_report_as_text() {
    let report = broken_report();
    insta::assert_snapshot!(report.text(Style::default()));
    let colored = report.text(Style {
        color: true,
        all: true,
    });
    assert!(colored.contains("\x1b[1;31mfailure") && colored.contains("TCP timestamps"));
}

#[test]
fn the_report_as_html() {
    let report = broken_report();
    let html = report.html();
    insta::assert_snapshot!(html.split("<h2>Collected data").next().unwrap_or_default());
    assert!(!html.contains("<node>") && !html.contains("<script"));
    assert!(!html.contains("http"), "nothing is fetched");
}

#[test]
fn the_report_as_json_is_read_back() {
    let report = broken_report();
    assert!(report.fails());
    let text = serde_json::to_string_pretty(&report).unwrap();
    insta::assert_snapshot!(text.split("\"hosts\"").next().unwrap_or_default());
    let back: Report = serde_json::from_str(&text).unwrap();
    assert_eq!(back, report);
}
