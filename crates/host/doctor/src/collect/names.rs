//! Name resolution: the host's own names, asked the way every program here asks, in processes that
//! can be ended; and whether the name servers answer at all.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::thread;

use crate::collect::{Roots, now, run};
use crate::facts::{Fact, Interface, Names};
use crate::limits;

pub(super) fn look(roots: &Roots, host: &str, interfaces: &Fact<Vec<Interface>>) -> Names {
    let addresses = interfaces.get().into_iter().flatten();
    let addresses = addresses
        .filter(|interface| interface.kind != "loopback")
        .flat_map(|interface| &interface.addresses)
        .map(ipnet::IpNet::addr)
        .filter(|address| !crate::rules::is_link_local(*address));
    // All at once: where no name server answers, each of them waits to its bound.
    thread::scope(|scope| {
        let servers = scope.spawn(|| servers(roots));
        let reverse: Vec<_> = addresses
            .take(limits::ADDRESSES_MAX)
            .map(|address| (address, scope.spawn(move || backward(address))))
            .collect();
        let own = Fact::from(format!("getent ahosts {host}"), forward(host));
        let named = |(address, name): (IpAddr, thread::ScopedJoinHandle<'_, Result<_, _>>)| {
            let how = format!("getent hosts {address}");
            let name = name.join().map(|name| Fact::from(how, name));
            (address, name.unwrap_or_else(|_| super::broken("getent")))
        };
        Names {
            own,
            reverse: reverse.into_iter().map(named).collect(),
            servers: servers
                .join()
                .unwrap_or_else(|_| super::broken("resolv.conf")),
        }
    })
}

pub(super) fn broken() -> Names {
    Names {
        own: super::broken("getent"),
        reverse: BTreeMap::new(),
        servers: super::broken("resolv.conf"),
    }
}

/// systemd's own server passes questions on to those that are named here.
const BEHIND_SYSTEMD: (&str, IpAddr) = (
    "/run/systemd/resolve/resolv.conf",
    IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53)),
);

fn servers(roots: &Roots) -> Fact<BTreeMap<IpAddr, Fact<u64>>> {
    let path = "/etc/resolv.conf";
    let named = roots.text(path).map(|text| {
        let direct = listed(&text);
        match roots.text(BEHIND_SYSTEMD.0) {
            Ok(text) if direct.contains(&BEHIND_SYSTEMD.1) => listed(&text),
            _ => direct,
        }
    });
    let asked = named.map(|servers| {
        thread::scope(|scope| {
            let asking: Vec<_> = servers
                .into_iter()
                .map(|server| {
                    let server_at = SocketAddr::new(server, 53);
                    (server, scope.spawn(move || asked(server_at)))
                })
                .collect();
            let told = asking.into_iter().map(|(server, answer)| {
                let answer = answer.join().map(|time| Fact::from("DNS query", time));
                (
                    server,
                    answer.unwrap_or_else(|_| super::broken("DNS query")),
                )
            });
            told.collect()
        })
    });
    Fact::from(path, asked)
}

/// The servers of a `resolv.conf`; one with a zone (`fe80::1%eth0`) is left out.
fn listed(text: &str) -> Vec<IpAddr> {
    let words = text.lines().map(|line| line.split_whitespace());
    let named = words.filter_map(|mut words| {
        let is_server = words.next() == Some("nameserver");
        words.next().filter(|_| is_server)?.parse().ok()
    });
    named.take(limits::NAME_SERVERS_MAX).collect()
}

/// Who serves the root (RFC 1035, 4.1): every name server has an answer to that, if only a refusal.
const QUESTION: [u8; 17] = [
    0x53, 0x61, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, // identifier, recursion wanted, one question
    0, 0, 2, 0, 1, // the root, NS, IN
];

/// In how many microseconds a name server answers.
fn asked(server: SocketAddr) -> Result<u64, String> {
    let any: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).map_err(|error| error.to_string())?;
    let ask = || {
        socket.connect(server)?;
        socket.set_read_timeout(Some(limits::NAME_SERVER_TIME))?;
        let begun = now();
        socket.send(&QUESTION)?;
        // Connected: only this server's packets come here, and the first is the answer.
        socket.recv(&mut [0; 512])?;
        Ok::<_, std::io::Error>(now().duration_since(begun))
    };
    let mut last = String::new();
    for _ in 0..limits::NAME_SERVER_TRIES {
        match ask() {
            Ok(time) => return Ok(u64::try_from(time.as_micros()).unwrap_or(u64::MAX)),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                "timed out".clone_into(&mut last);
            }
            Err(error) => last = error.to_string(),
        }
    }
    Err(last)
}

/// The addresses of a name, each once.
pub(super) fn forward(host: &str) -> Result<Vec<IpAddr>, String> {
    let output = run(&["getent", "ahosts", host])?;
    if !output.success {
        return Err(format!("cannot resolve {host}"));
    }
    let mut found: Vec<IpAddr> = Vec::new();
    for line in output.stdout.lines() {
        let word = line.split_whitespace().next().unwrap_or_default();
        // A host without IPv4 is told of IPv4 addresses in the clothes of IPv6.
        if let Ok(address) = word.parse::<IpAddr>().map(|address| address.to_canonical())
            && !found.contains(&address)
        {
            found.push(address);
        }
    }
    Ok(found)
}

fn backward(address: IpAddr) -> Result<String, String> {
    let output = run(&["getent", "hosts", &address.to_string()])?;
    let name = output.stdout.split_whitespace().nth(1).map(str::to_owned);
    name.ok_or_else(|| format!("no reverse DNS entry for {address}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_has_a_name_and_an_address() {
        let found = forward("localhost").unwrap();
        assert!(found.iter().all(IpAddr::is_loopback) && !found.is_empty());
        assert!(forward("no-such-host.invalid").is_err());
    }

    #[test]
    fn name_servers_are_listed() {
        let text = "# mine\nsearch example\nnameserver 10.0.0.53\nnameserver fe80::1%eth0\n\
                    nameserver fd00::53\noptions edns0\n";
        let wanted = ["10.0.0.53", "fd00::53"].map(|text| text.parse::<IpAddr>().unwrap());
        assert_eq!(listed(text), wanted);
    }

    #[test]
    fn a_name_server_that_answers_is_told_from_one_that_is_not_there() {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let serving = thread::spawn(move || {
            let mut question = [0; 64];
            let (length, from) = server.recv_from(&mut question).unwrap();
            server.send_to(&question[..length], from).unwrap();
            length
        });
        assert!(asked(address).is_ok());
        assert_eq!(serving.join().unwrap(), QUESTION.len());
        // Its socket is closed now.
        assert!(asked(address).unwrap_err().contains("refused"));
    }
}
