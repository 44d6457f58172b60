//! Requests between hosts for the snapshots and backups of VMs in pools.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::routing::post;
use axum::{Extension, Router};
use node::trust::Caller;

use super::vm_snapshot::{once, own_node};
use super::{PeerState, is_member, parsed, refused};
use crate::response::Failed;
use crate::vm_backups::backup::Backup;
use crate::vm_backups::san;

pub(super) fn routes() -> Router<PeerState> {
    Router::new()
        .route("/clusters/{cluster}/vm-backup", post(request))
        .route("/clusters/{cluster}/vm-backup-freeze", post(freeze))
}

/// A request to the SAN.
async fn request(
    State(peer): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Bytes, Failed> {
    if !is_member(&peer, &caller) {
        return Err(refused("only members of the cluster may send this request"));
    }
    let work = Box::pin(san::perform(
        peer.app.clone(),
        caller.clone(),
        cluster,
        body,
    ));
    once(&peer, &caller, &headers, work).await
}

/// A request to the VM's owner node.
async fn freeze(
    State(peer): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Bytes, Failed> {
    let node = own_node(&peer, &caller, &cluster)?;
    let backup: Backup = parsed(&body)?;
    let work = Box::pin(async move { backup.freeze_and_cut(&node).await });
    once(&peer, &caller, &headers, work).await
}
