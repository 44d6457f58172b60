//! Hosts that share a network: each is a network namespace of the test's thread, joined by a bridge.

use std::fs::File;
use std::net::{IpAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::process::{Command, id};
use std::time::Duration;

use ipnet::IpNet;
use net::{Lease, Mac, Net, NetError, limits};
use nix::sched::{CloneFlags, setns, unshare};
use tokio::time::{Instant, interval, sleep, sleep_until, timeout};

const SECOND: Duration = Duration::from_secs(1);
/// Addresses that wander, in the networks that all hosts have.
const WANDERING: [&str; 2] = ["10.9.0.99/24", "fd09::99/64"];

struct Host {
    space: File,
}

impl Host {
    /// What this thread does from now on happens on this host.
    fn enter(&self) {
        setns(&self.space, CloneFlags::CLONE_NEWNET).unwrap();
    }

    fn net(&self) -> Net {
        self.enter();
        Net::open().unwrap()
    }

    fn ip(&self, arguments: &str) -> String {
        self.enter();
        let output = Command::new("ip")
            .args(arguments.split(' '))
            .output()
            .unwrap();
        assert!(output.status.success(), "ip {arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

/// Hosts with the addresses 10.9.0.1 and fd09::1, and so on; none, and the reason, without root.
fn hosts<const N: usize>() -> Option<[Host; N]> {
    if !nix::unistd::geteuid().is_root() {
        eprintln!("skipped: network namespaces need root");
        return None;
    }
    let hosts = [(); N].map(|()| {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        Host {
            space: File::open("/proc/thread-self/ns/net").unwrap(),
        }
    });
    // The first one has the bridge, and its own address there.
    hosts[0].ip("link add eth0 type bridge");
    for (number, host) in (1..).zip(&hosts) {
        if number > 1 {
            let space = format!("/proc/{}/fd/{}", id(), host.space.as_raw_fd());
            hosts[0].ip(&format!(
                "link add p{number} type veth peer name eth0 netns {space}"
            ));
            hosts[0].ip(&format!("link set p{number} master eth0 up"));
        }
        host.ip("link set eth0 up");
        host.ip(&format!("address add 10.9.0.{number}/24 dev eth0"));
        host.ip(&format!("address add fd09::{number}/64 dev eth0 nodad"));
    }
    Some(hosts)
}

fn lease(life: Duration) -> Lease {
    Lease {
        life,
        by: Instant::now() + 10 * SECOND,
    }
}

async fn mac(net: &Net) -> Mac {
    let interfaces = net.interfaces().await.unwrap();
    interfaces
        .iter()
        .find(|one| one.name == "eth0")
        .unwrap()
        .mac
        .unwrap()
}

#[tokio::test]
async fn an_address_ends_by_itself_unless_it_is_renewed() {
    let Some([_bridge, host]) = hosts() else {
        return;
    };
    let net = host.net();
    let wandering = WANDERING.map(|text| text.parse::<IpNet>().unwrap());
    let mut start = Instant::now();
    for address in wandering {
        net.hold(address, lease(SECOND)).await.unwrap();
    }
    let mut pace = interval(SECOND / 4);
    for _ in 0..10 {
        pace.tick().await;
        start = Instant::now();
        let failed = net
            .renew(&wandering.map(|one| one.addr()), lease(SECOND))
            .await
            .unwrap();
        assert!(failed.is_empty(), "{failed:?}");
    }
    let set = Instant::now();
    for address in wandering {
        let mut seen = Instant::now();
        while net.check(address.addr()).await.is_ok() {
            let late = seen.saturating_duration_since(set + SECOND);
            assert!(
                late <= limits::KERNEL_DELAY,
                "{address} is still there after {late:?}"
            );
            sleep(SECOND / 100).await;
            seen = Instant::now();
        }
        assert!(
            start.elapsed() > SECOND * 9 / 10,
            "{address} went too early"
        );
        eprintln!("{address} went {:?} after its renewal", set.elapsed());
    }
}

#[tokio::test]
async fn what_the_kernel_leaves_for_later_is_ended() {
    let Some([_bridge, host]) = hosts() else {
        return;
    };
    let net = host.net();
    let [first, second] = [WANDERING[0], "10.9.0.98/24"].map(|text| text.parse::<IpNet>().unwrap());
    // A busy machine may be late once.
    for _ in 0..5 {
        net.hold(first, lease(SECOND)).await.unwrap();
        let set = Instant::now();
        // The kernel looks now, and again when a second has passed.
        sleep_until(set + SECOND * 9 / 10).await;
        net.hold(second, lease(60 * SECOND)).await.unwrap();
        while net.check(first.addr()).await.is_ok() {
            sleep(SECOND / 100).await;
        }
        if set.elapsed() < SECOND * 18 / 10 {
            return;
        }
    }
    panic!("addresses stay until the kernel comes");
}

#[tokio::test]
async fn what_is_set_too_late_is_not_there() {
    let Some([_bridge, host]) = hosts() else {
        return;
    };
    let net = host.net();
    let address: IpNet = WANDERING[0].parse().unwrap();
    // Leases that end before, while and after the kernel is told.
    for step in 0..200 {
        let by = Instant::now() + step * Duration::from_micros(10);
        let life = 60 * SECOND;
        let set = net.hold(address, Lease { life, by }).await;
        let there = net.check(address.addr()).await.is_ok();
        assert!(matches!(set, Ok(()) | Err(NetError::Late(_))), "{set:?}");
        assert_eq!(set.is_ok(), there, "{set:?}");
        net.release(address.addr()).await.unwrap();
    }
}

#[tokio::test]
async fn only_what_is_allowed_is_set() {
    let Some([_bridge, host]) = hosts() else {
        return;
    };
    let net = host.net();
    let hold = |text: &str, lease| {
        let (net, address) = (net.clone(), text.parse().unwrap());
        async move { net.hold(address, lease).await }
    };
    let late = Lease {
        by: Instant::now().checked_sub(SECOND / 1000).unwrap(),
        ..lease(SECOND)
    };
    let refused = hold(WANDERING[0], late).await;
    assert!(matches!(refused, Err(NetError::Late(_))), "{refused:?}");
    let refused = hold(WANDERING[0], lease(Duration::ZERO)).await;
    assert!(matches!(refused, Err(NetError::Life(_))), "{refused:?}");
    let refused = hold("10.9.0.99/16", lease(SECOND)).await;
    assert!(
        matches!(refused, Err(NetError::Prefix { .. })),
        "{refused:?}"
    );
    let refused = hold("10.8.0.99/24", lease(SECOND)).await;
    assert!(
        matches!(refused, Err(NetError::NoNetwork { .. })),
        "{refused:?}"
    );
    let refused = hold("10.9.0.2/24", lease(SECOND)).await;
    assert!(
        matches!(refused, Err(NetError::Foreign { .. })),
        "{refused:?}"
    );

    let own: IpAddr = "10.9.0.2".parse().unwrap();
    let failed = net.renew(&[own], lease(SECOND)).await.unwrap();
    assert!(
        matches!(failed[..], [(_, NetError::NotHeld(_))]),
        "{failed:?}"
    );
    net.release(own).await.unwrap();
    let interfaces = net.interfaces().await.unwrap();
    let there = interfaces.iter().find(|one| one.name == "eth0").unwrap();
    assert!(
        there.addresses.iter().any(|net| net.addr() == own),
        "{there:?}"
    );
    assert!(there.held.is_empty(), "{there:?}");
}

#[tokio::test]
async fn a_host_speaks_from_its_own_address() {
    let Some([peer, host]) = hosts() else { return };
    let net = host.net();
    for (address, peer, own) in [
        (WANDERING[0], "10.9.0.1", "10.9.0.2"),
        (WANDERING[1], "fd09::1", "fd09::2"),
    ] {
        let address: IpNet = address.parse().unwrap();
        net.hold(address, lease(60 * SECOND)).await.unwrap();
        let peer: IpAddr = peer.parse().unwrap();
        let any = if peer.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        };
        let socket = UdpSocket::bind(any).unwrap();
        socket.connect((peer, 9)).unwrap();
        assert_eq!(socket.local_addr().unwrap().ip().to_string(), own);
        net.release(address.addr()).await.unwrap();
        let gone = net.check(address.addr()).await;
        assert!(matches!(gone, Err(NetError::NotHeld(_))), "{gone:?}");
    }
    drop(peer);
}

#[tokio::test]
async fn a_probe_finds_who_has_an_address() {
    let Some([_bridge, one, other]) = hosts() else {
        return;
    };
    let there = other.net();
    let mac = mac(&there).await;
    let here = one.net();
    for text in WANDERING {
        let address: IpNet = text.parse().unwrap();
        let patience = SECOND / 5;
        assert_eq!(
            here.probe(address.addr(), patience).await.unwrap(),
            None,
            "{text}"
        );
        there.hold(address, lease(60 * SECOND)).await.unwrap();
        let found = here.probe(address.addr(), 3 * SECOND).await;
        assert_eq!(found.unwrap(), Some(mac), "{text}");
    }
}

#[tokio::test]
async fn an_announcement_moves_an_address() {
    let Some([client, one, other]) = hosts() else {
        return;
    };
    for text in WANDERING {
        let address: IpNet = text.parse().unwrap();
        for host in [&one, &other] {
            let net = host.net();
            let mac = mac(&net).await.to_string();
            net.hold(address, lease(60 * SECOND)).await.unwrap();
            net.announce(address.addr()).await.unwrap();
            if std::ptr::eq(host, &one) {
                // The client begins to know the address.
                client.enter();
                let any = if address.addr().is_ipv4() {
                    "0.0.0.0:0"
                } else {
                    "[::]:0"
                };
                let socket = UdpSocket::bind(any).unwrap();
                socket.send_to(b"hello", (address.addr(), 9)).unwrap();
            }
            let known = || client.ip(&format!("neighbour show {}", address.addr()));
            let moved = timeout(5 * SECOND, async {
                while !known().contains(&mac) {
                    sleep(SECOND / 100).await;
                }
            });
            assert!(
                moved.await.is_ok(),
                "{mac} was announced, the client knows {}",
                known()
            );
            net.release(address.addr()).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_cable_that_leads_nowhere_is_told() {
    let Some([bridge, host]) = hosts() else {
        return;
    };
    let net = host.net();
    let [first, second] = WANDERING.map(|text| text.parse::<IpNet>().unwrap());
    net.hold(first, lease(60 * SECOND)).await.unwrap();
    net.check(first.addr()).await.unwrap();
    bridge.ip("link set p2 down");
    for told in [
        net.check(first.addr()).await,
        net.hold(second, lease(SECOND)).await,
    ] {
        assert!(matches!(told, Err(NetError::NoCarrier(_))), "{told:?}");
    }
    // It is let live on: whoever holds it decides what to do.
    assert!(
        net.renew(&[first.addr()], lease(SECOND))
            .await
            .unwrap()
            .is_empty()
    );
}
