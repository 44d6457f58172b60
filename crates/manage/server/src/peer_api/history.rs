//! Gives other nodes this node's part of a VM's usage history.

use api::history::UsagePoint;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use monitoring::history::PeerQuery;
use node::trust::Caller;

use super::{Answer, PeerState, of_node, parsed};

pub(super) async fn of_vm(
    State(peer): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<Vec<UsagePoint>> {
    of_node(&peer, &caller, &cluster)?;
    let PeerQuery { uuid, range } = parsed(&body)?;
    Ok(Json(peer.app.usage().of_local_vm(&uuid, range).points))
}
