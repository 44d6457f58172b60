//! Requests between hosts for the snapshot of a VM.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use node::links::NUMBER;
use node::node::Node;
use node::trust::Caller;
use serde::Serialize;

use super::{PeerState, host, is_member, of_node, parsed, refused};
use crate::response::Failed;
use crate::vm_snapshot::{Group, san};

/// A request to the VM's owner node.
pub(super) async fn freeze(
    State(peer): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Bytes, Failed> {
    let node = own_node(&peer, &caller, &cluster)?;
    let group: Group = parsed(&body)?;
    let work = Box::pin(async move { group.freeze_and_cut(&node).await });
    once(&peer, &caller, &headers, work).await
}

/// This host's node, if the caller is a node of its cluster.
pub(super) fn own_node(peer: &PeerState, caller: &Caller, cluster: &str) -> Result<Node, Failed> {
    of_node(peer, caller, cluster)?;
    let node = peer
        .clustered
        .node()
        .filter(|node| node.cluster() == cluster);
    node.ok_or_else(|| refused("this host is not a node of that cluster"))
}

/// A request to the SAN.
pub(super) async fn step(
    State(peer): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Bytes, Failed> {
    let is_own = matches!(&caller, Caller::Member { cluster: own, .. } if *own == cluster);
    if !is_own || !is_member(&peer, &caller) {
        return Err(refused("only members of the cluster may send this request"));
    }
    let (app, (group, step)) = (peer.app.clone(), parsed(&body)?);
    let work = Box::pin(async move { san::perform(&app, &cluster, group, step).await });
    once(&peer, &caller, &headers, work).await
}

/// Runs `work` once, although a slow request arrives again over each network.
pub(super) async fn once(
    peer: &PeerState,
    caller: &Caller,
    headers: &HeaderMap,
    work: impl Future<Output = impl Serialize> + Send + 'static,
) -> Result<Bytes, Failed> {
    let number = headers
        .get(NUMBER)
        .and_then(|number| number.to_str().ok()?.parse().ok());
    let number = number.ok_or_else(|| refused("the request has no sequence number"))?;
    let sender = format!("host {}", host(caller)?);
    let work = || async move { serde_json::to_vec(&work.await).unwrap_or_default() };
    let answer = peer.app.repeats().answer(&sender, number, work).await;
    Ok(Bytes::from_owner(answer.unwrap_or_default()))
}
