//! The networks of a new cluster: their initial purposes, and checks of its address and bridges.

use std::net::{IpAddr, SocketAddr};

use cluster::model::{Network, NetworkRole};
use cluster::{Command, State};
use node::net::{Net, NetError};
use node::node::Node;

use crate::members::look;
use crate::progress::Progress;

/// Refuses an address that this host could not take.
pub(crate) async fn check_free(address: IpAddr) -> Result<(), crate::Error> {
    let owner = async {
        let net = Net::open()?;
        if net
            .interfaces()
            .await?
            .iter()
            .flat_map(|one| &one.addresses)
            .any(|own| own.addr() == address)
        {
            return Ok(Some("this host".to_owned()));
        }
        Ok(net
            .probe(address, crate::limits::ADDRESS_PROBE_TIME)
            .await?
            .map(|mac| format!("the host with the MAC address {mac}")))
    };
    let reason = match owner.await {
        Ok(Some(owner)) => format!("{owner} has it"),
        Ok(None) | Err(NetError::NoEthernet { .. }) => return Ok(()),
        Err(error) => error.to_string(),
    };
    Err(crate::Error::Site(
        format!("the site cannot use the address {address}: {reason}"),
        "give a free address in the network of the nodes",
    ))
}

/// Says if the nodes have bridges, but none in common.
pub(crate) fn advise_on_bridges(node: &Node, progress: &mut Progress) {
    let all = look(node, |state| {
        Vec::from_iter(
            state
                .nodes
                .values()
                .filter_map(|one| Some(one.capacity.as_ref()?.bridges.clone())),
        )
    });
    let mut names = all.iter().flatten().peekable();
    if names.peek().is_some() && !names.any(|name| all.iter().all(|bridges| bridges.contains(name)))
    {
        progress.advise("no bridge has the same name on all nodes, so VMs cannot fail over; fix that with `sanctum host network`");
    }
}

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
