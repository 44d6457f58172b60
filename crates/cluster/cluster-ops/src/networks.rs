//! The initial purposes of a new cluster's networks.

use std::net::{IpAddr, SocketAddr};

use cluster::model::{Network, NetworkRole};
use cluster::{Command, State};
use node::node::Node;

use crate::members::look;
use crate::progress::Progress;

/// Marks the networks with iSCSI portals as storage networks, except those that clients use.
pub(crate) async fn mark_storage(node: &Node, portals: &[SocketAddr], progress: &mut Progress) {
    let _ = node.member().voter().read().await;
    for network in look(node, |state| storage_networks(state, portals)) {
        let what = format!("use {} as a storage network", network.subnet);
        let work = async {
            node.member()
                .ask(Command::SetNetwork { network })
                .await
                .map_err(crate::Error::from)?;
            Ok(String::new())
        };
        // A failure is in the report.
        let _ = progress.step(what, work).await;
    }
}

/// Clients use the networks of the cluster's addresses or, without one, the first network of the first node.
fn storage_networks(state: &State, portals: &[SocketAddr]) -> Vec<Network> {
    let mut clients: Vec<IpAddr> = state
        .settings
        .addresses
        .iter()
        .map(ipnet::IpNet::addr)
        .collect();
    if clients.is_empty() {
        clients.extend(
            state
                .nodes
                .values()
                .next()
                .and_then(|node| node.addresses.first())
                .map(SocketAddr::ip),
        );
    }
    let subnets = state.networks.iter().map(|network| network.subnet);
    let storage = subnets.filter(|subnet| {
        portals.iter().any(|portal| subnet.contains(&portal.ip()))
            && !clients.iter().any(|address| subnet.contains(address))
    });
    storage
        .map(|subnet| Network {
            subnet,
            role: NetworkRole::Storage,
        })
        .collect()
}
