//! Collects a VM's history from all nodes.

use api::history::{UsageHistory, UsagePoint, UsageRange};
use api::{Problem, problem};
use boxed::JoinSet;
use cluster::model::Life;
use node::links::Place;
use node::node::Node;
use serde::{Deserialize, Serialize};

use super::store::Store;
use super::{limits, series};

node::routes! {
    /// The receiver's part of a VM's history.
    VM_HISTORY: Node "vm-history" (PeerQuery) -> Vec<UsagePoint>;
}

/// A request for another node's part of a VM's history.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct PeerQuery {
    /// UUID of the VM. A new VM with the name of a deleted VM does not inherit its history.
    pub uuid: String,
    /// The period.
    pub range: UsageRange,
}

/// The history of a VM. Nodes that are down, do not respond or run an older release are listed as missing.
///
/// # Errors
/// The VM does not exist.
#[boxed::future]
pub async fn of_vm(
    store: &Store,
    node: &Node,
    name: &str,
    range: UsageRange,
) -> Result<UsageHistory, Problem> {
    let own = node.id();
    let found = node.member().voter().look(|state| {
        let uuid = state.roles.get(name)?.role.machine()?.identity.clone();
        let others = state.nodes.iter().filter(|(id, _)| Some(**id) != own);
        let peers = others.map(|(_, peer)| {
            let addresses = peer.addresses.clone();
            let place = peer.host.parse().ok().map(|host| Place { host, addresses });
            (peer.name.clone(), place.filter(|_| peer.life != Life::Down))
        });
        Some((uuid, peers.collect::<Vec<_>>()))
    });
    let (uuid, peers) = found.ok_or_else(|| {
        problem!(NotFound, "VM {name} does not exist").next("check the name with `sanctum vm list`")
    })?;
    let mut history = store.of_local_vm(&uuid, range);
    let query = PeerQuery { uuid, range };
    let mut requests = JoinSet::new();
    for (peer, place) in peers {
        let (node, query) = (node.clone(), query.clone());
        requests.spawn(async move { (peer, fetch(&node, place, &query).await) });
    }
    for (peer, points) in requests.join_all().await {
        match points {
            Some(points) => series::merge(&mut history, points),
            None => history.missing_nodes.push(peer),
        }
    }
    history.missing_nodes.sort();
    Ok(history)
}

async fn fetch(node: &Node, place: Option<Place>, query: &PeerQuery) -> Option<Vec<UsagePoint>> {
    let (links, place) = (node.member().links(), place?);
    let response = links.call(&place, VM_HISTORY, query, limits::PEER_TIME_MAX);
    response.await.ok()
}
