//! What a node tells people of its networks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use cluster::events::{Code, Note};
use cluster::model::{Life, NodeId};
use net::Interface;

use crate::beat::Ends;
use crate::node::{Inner, Peers};
use crate::pulse::Heart;

/// What was told lately, so that each change is told once.
#[derive(Debug, Default)]
pub(crate) struct Networks {
    /// Ways to other nodes.
    ways: BTreeMap<(NodeId, Ends), Way>,
    /// Nodes that are not heard at all, though the cluster goes on with them.
    apart: BTreeSet<NodeId>,
    /// Own addresses that no interface carries.
    broken: BTreeSet<IpAddr>,
    /// What is to be told.
    news: Vec<Note>,
}

/// A way to another node.
#[derive(Debug)]
struct Way {
    /// Since when something could have been heard there.
    since: Instant,
    /// Whether people were told that it is silent.
    told: bool,
}

impl Networks {
    /// Tells what has changed since the last call.
    pub(crate) fn tend(
        &mut self,
        inner: &Inner,
        own: NodeId,
        heart: &Heart,
        peers: &Peers,
        interfaces: Option<&[Interface]>,
    ) {
        self.ways.retain(|(node, ends), _| {
            let ways = peers.get(node);
            ways.is_some_and(|ways| ways.contains(ends))
        });
        // Without a quorum it is this node that is not heard; that is told otherwise.
        if inner.member.voter().state().quorum {
            for node in peers.keys().copied().filter(|node| own < *node) {
                self.see(inner, own, node, heart);
            }
        }
        if let Some(interfaces) = interfaces {
            for address in &inner.options.listen {
                self.see_own(&inner.options.name, address.ip(), interfaces);
            }
        }
        self.news.drain(..).for_each(|note| inner.member.tell(note));
    }

    fn tell(&mut self, code: Code, about: &str, detail: &str) {
        self.news.push(Note::new(code, about, detail));
    }

    /// Looks at the ways to another node. Of each pair the one with the lower number tells.
    fn see(&mut self, inner: &Inner, own: NodeId, node: NodeId, heart: &Heart) {
        let (one, other, takes_part) = inner.look(|state| {
            let life = state.nodes.get(&node).map(|node| node.life);
            let takes_part = life.is_some_and(|life| life != Life::Down);
            (state.node_name(own), state.node_name(node), takes_part)
        });
        let both = format!("{one} and {other}");
        let (now, bound) = (crate::now(), inner.timing.silence);
        let silent = heart.silent(node);
        if silent.is_none_or(|time| time > bound) {
            // One that was lost is given up long before, and that is told.
            let long = silent.is_some_and(|time| time > 3 * bound);
            if long && takes_part && self.apart.insert(node) {
                self.tell(
                    Code::LinkLost,
                    &both,
                    "other members still reach both nodes",
                );
            }
            // Whatever it starts with when it is back, it takes a moment.
            let ways = self
                .ways
                .iter_mut()
                .filter(|((other, _), _)| *other == node);
            ways.for_each(|(_, way)| way.since = now);
            return;
        }
        if self.apart.remove(&node) {
            self.tell(Code::LinkBack, &both, "");
        }
        for path in heart.paths(node) {
            let news = self.see_way(now, (node, path.ends), path.silent, bound);
            let Some(code) = news else {
                continue;
            };
            let ends = format!("{} and {}", path.ends.0.ip(), path.ends.1.ip());
            let detail = match code {
                Code::NetworkBack => format!("heartbeats between {both} were restored"),
                _ => format!("no heartbeats between {both} on this network"),
            };
            self.tell(code, &ends, &detail);
        }
    }

    /// What is to be told of a way on which nothing was heard for so long.
    fn see_way(
        &mut self,
        now: Instant,
        way: (NodeId, Ends),
        silent: Option<Duration>,
        bound: Duration,
    ) -> Option<Code> {
        let new = || Way {
            since: now,
            told: false,
        };
        let way = self.ways.entry(way).or_insert_with(new);
        let known = now.saturating_duration_since(way.since);
        let is_split = silent.is_none_or(|time| time > 3 * bound) && known > 3 * bound;
        let is_sound = silent.is_some_and(|time| time <= bound);
        let code = match way.told {
            false if is_split => Code::NetworkSplit,
            true if is_sound => Code::NetworkBack,
            _ => return None,
        };
        way.told = !way.told;
        Some(code)
    }

    fn see_own(&mut self, own: &str, address: IpAddr, interfaces: &[Interface]) {
        let trouble = trouble(address, interfaces);
        if let Some(trouble) = trouble {
            if self.broken.insert(address) {
                self.tell(Code::InterfaceFailed, own, &trouble);
            }
        } else if self.broken.remove(&address) {
            let detail = format!("address {address} on {own} is up again");
            self.tell(Code::NetworkBack, &address.to_string(), &detail);
        }
    }
}

/// Why nobody is reached from an address of this host.
fn trouble(address: IpAddr, interfaces: &[Interface]) -> Option<String> {
    let has = |interface: &&Interface| {
        let mut addresses = interface.addresses.iter();
        addresses.any(|one| one.addr() == address)
    };
    let Some(interface) = interfaces.iter().find(has) else {
        return Some(format!("no interface has address {address}"));
    };
    let name = &interface.name;
    match (interface.up, interface.carrier) {
        (true, true) => None,
        (true, false) => Some(format!("{name} ({address}) has no carrier")),
        (false, _) => Some(format!("{name} ({address}) is down")),
    }
}

#[cfg(test)]
mod tests {
    use net::InterfaceKind;

    use super::*;

    #[test]
    fn a_broken_interface_is_told_once_and_so_is_its_return() {
        let address = "10.0.0.1".parse().unwrap();
        let mut interface = Interface {
            index: 2,
            name: "eth0".to_owned(),
            kind: InterfaceKind::Network,
            bridge: false,
            master: None,
            up: true,
            carrier: true,
            mtu: 1500,
            mac: None,
            addresses: vec!["10.0.0.1/24".parse().unwrap()],
            held: Vec::new(),
        };
        let mut networks = Networks::default();
        for carrier in [true, false, false, true, true] {
            interface.carrier = carrier;
            networks.see_own("a", address, std::slice::from_ref(&interface));
        }
        networks.see_own("a", address, &[]);
        let told: Vec<_> = networks
            .news
            .iter()
            .map(|note| (note.number, note.detail.as_str()))
            .collect();
        let wanted = [
            (500, "eth0 (10.0.0.1) has no carrier"),
            (503, "address 10.0.0.1 on a is up again"),
            (500, "no interface has address 10.0.0.1"),
        ];
        assert_eq!(told, wanted);
    }

    #[test]
    fn a_way_is_told_silent_after_a_while_and_back_when_it_is_heard() {
        let (mut networks, start) = (Networks::default(), crate::now());
        let ends = ("10.0.0.1:1".parse().unwrap(), "10.0.0.2:1".parse().unwrap());
        let bound = Duration::from_secs(1);
        let mut see = |after: u64, silent: Option<u64>| {
            let silent = silent.map(Duration::from_secs);
            let now = start + Duration::from_secs(after);
            networks.see_way(now, (NodeId(2), ends), silent, bound)
        };
        // Its other end may not have begun yet.
        assert_eq!(see(0, None), None);
        assert_eq!(see(3, None), None);
        assert_eq!(see(4, None), Some(Code::NetworkSplit));
        assert_eq!(see(5, None), None);
        assert_eq!(see(6, Some(0)), Some(Code::NetworkBack));
        assert_eq!(see(8, Some(2)), None);
        assert_eq!(see(9, Some(0)), None);
        assert_eq!(see(13, Some(4)), Some(Code::NetworkSplit));
    }
}
