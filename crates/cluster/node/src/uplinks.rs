//! Finds the networks and bridges of this host that have no link; see [`cluster::uplinks`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use cluster::Command;
use cluster::model::NodeId;
use cluster::uplinks::{LinkFaults, Uplink};
use net::{Interface, InterfaceKind};
use tokio::time::sleep;

use crate::limits;
use crate::node::Inner;

/// Keeps the cluster's record of this node's link faults current. Runs until it is dropped.
pub(crate) async fn report(inner: Arc<Inner>, node: NodeId) {
    let (mut history, mut before) = (History::default(), Vec::new());
    loop {
        if let Ok(mut interfaces) = inner.net.interfaces().await {
            restore_addresses(&mut interfaces, &before);
            let faults = history.update(crate::now(), &without_link(&interfaces));
            let is_news = inner.look(|state| {
                let known = state.link_faults.get(&node).cloned().unwrap_or_default();
                state.settings.feature_level >= cluster::OUTAGES && known != faults
            });
            before = interfaces;
            if is_news {
                // If it fails, the next round reports again.
                let _ = inner.member.ask(Command::Links { node, faults }).await;
            }
        }
        sleep(limits::LINK_POLL).await;
    }
}

/// For each uplink with a recent fault: since when it has been down, if it still is, and when it was down last.
#[derive(Debug, Default)]
struct History(BTreeMap<Uplink, (Option<Instant>, Instant)>);

impl History {
    fn update(&mut self, now: Instant, down: &BTreeSet<Uplink>) -> LinkFaults {
        for uplink in down {
            self.0.entry(uplink.clone()).or_insert((None, now));
        }
        let mut faults = LinkFaults::default();
        self.0.retain(|uplink, (since, last)| {
            if down.contains(uplink) {
                *last = now;
                if now - *since.get_or_insert(now) >= limits::LINK_DOWN_TIME {
                    faults.down.insert(uplink.clone());
                }
            } else {
                *since = None;
            }
            now - *last < limits::LINK_STABLE_TIME
        });
        faults.unstable = self.0.keys().cloned().collect();
        faults
    }
}

/// `NetworkManager` and systemd-networkd remove the addresses of an interface that has lost its carrier.
fn restore_addresses(interfaces: &mut [Interface], before: &[Interface]) {
    for interface in interfaces.iter_mut().filter(|one| !one.carrier) {
        if let Some(old) = before.iter().find(|old| old.index == interface.index) {
            interface.addresses.clone_from(&old.addresses);
        }
    }
}

fn without_link(interfaces: &[Interface]) -> BTreeSet<Uplink> {
    let (mut working, mut failed) = (BTreeSet::new(), BTreeSet::new());
    for interface in interfaces
        .iter()
        .filter(|one| one.kind == InterfaceKind::Network)
    {
        let subnets = interface
            .addresses
            .iter()
            .filter(|net| !net::is_link_local(net.addr()));
        let subnets = subnets.map(|net| Uplink::Subnet(net.trunc()));
        let bridge = interface
            .bridge
            .then(|| Uplink::Bridge(interface.name.clone()));
        match has_link(interface, interfaces) {
            true => working.extend(subnets),
            false => failed.extend(subnets.chain(bridge)),
        }
    }
    let failed = failed.difference(&working).cloned();
    failed.take(limits::LINK_FAULTS_MAX).collect()
}

/// A bridge keeps its carrier while a virtual machine is plugged in, so its other ports decide. One without other
/// ports is a private network of this host.
fn has_link(interface: &Interface, all: &[Interface]) -> bool {
    let works = |one: &Interface| one.up && one.carrier;
    if !interface.bridge {
        return works(interface);
    }
    let ports = all.iter().filter(|one| one.master == Some(interface.index));
    // libvirt, other hypervisors and container runtimes name their ports like this.
    let is_foreign = |name: &str| {
        ["vnet", "tap", "veth"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    let mut ports = ports
        .filter(|port| !resource::is_guest_tap(&port.name) && !is_foreign(&port.name))
        .peekable();
    interface.up && (ports.peek().is_none() || ports.any(works))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn interface(index: u32, name: &str, master: Option<u32>, carrier: bool) -> Interface {
        Interface {
            index,
            name: name.to_owned(),
            kind: InterfaceKind::Network,
            bridge: master.is_none(),
            master,
            up: true,
            carrier,
            mtu: 1500,
            mac: None,
            addresses: Vec::new(),
            held: Vec::new(),
        }
    }

    #[test]
    fn a_virtual_machine_does_not_hide_a_pulled_cable() {
        let mut bridge = interface(1, "br0", None, true);
        bridge.addresses.push("10.0.0.1/24".parse().unwrap());
        let mut all = vec![bridge, interface(2, "vm7n0", Some(1), true)];
        assert_eq!(without_link(&all), BTreeSet::new());
        all.push(interface(3, "eth0", Some(1), false));
        let subnet = Uplink::Subnet("10.0.0.0/24".parse().unwrap());
        assert_eq!(
            without_link(&all),
            [subnet, Uplink::Bridge("br0".to_owned())].into()
        );
        all.push(interface(4, "eth1", Some(1), true));
        assert_eq!(without_link(&all), BTreeSet::new());
    }

    #[test]
    fn a_link_is_unstable_at_once_and_down_after_a_while() {
        let (mut history, start) = (History::default(), crate::now());
        let mut at = |seconds, is_down: bool| {
            let down = is_down.then(|| Uplink::Bridge("br0".to_owned()));
            let faults = history.update(
                start + Duration::from_secs(seconds),
                &down.into_iter().collect(),
            );
            (faults.unstable.len(), faults.down.len())
        };
        assert_eq!(at(0, true), (1, 0));
        assert_eq!(at(2, false), (1, 0));
        assert_eq!(at(3, true), (1, 0));
        assert_eq!(at(6, true), (1, 1));
        assert_eq!(at(7, false), (1, 0));
        assert_eq!(at(16, false), (0, 0));
    }
}
