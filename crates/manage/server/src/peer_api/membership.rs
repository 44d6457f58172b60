//! Reports of nodes about their cluster's members and their own addresses.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use cluster::Command;
use node::roster::Response;
use node::trust::{Caller, Office};

use super::{Answer, PeerState, member, parsed, refused};
use crate::app::App;

/// Former nodes may ask too: this is how they learn of a restore.
pub(super) async fn roster(
    State(peer): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<Response> {
    if !matches!(&caller, Caller::Member { cluster: shown, office: Office::Voter, .. } if *shown == cluster)
    {
        return Err(refused("only nodes of the cluster may send this request"));
    }
    let host = peer.clustered;
    let own = host
        .node()
        .filter(|node| node.cluster() == cluster)
        .and_then(|node| node.last_restore());
    let response = host.rosters().receive(&cluster, &parsed(&body)?, own);
    boxed::spawn(refuse_former_nodes(peer.app));
    boxed::spawn_blocking(move || {
        if let Err(error) = host.rosters().save() {
            tracing::warn!(%error, "cannot save the list of former cluster members; the next report tries again");
        }
    });
    Ok(Json(response))
}

/// Makes this host's SAN refuse the former nodes that its clusters have reported.
#[boxed::future]
pub async fn refuse_former_nodes(app: App) {
    let (san, host) = (app.san().clone(), app.cluster().clone());
    app.ask(async move {
        if let Some(service) = san.running() {
            service
                .refuse_former_nodes(Box::new(host.rosters().former_initiators()))
                .await;
        }
    })
    .await;
}

/// Commits the new addresses of a node that the leader cannot reach.
pub(super) async fn addresses(
    State(peer): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<()> {
    let (member, host) = member(&peer, &caller, &cluster)?;
    let node = member.voter().look(|state| {
        let is_barred = matches!(&caller, Caller::Member { certificate, .. } if state.is_barred(&certificate.to_string()));
        let (id, _) = state.nodes.iter().find(|(_, node)| !is_barred && node.host == host.to_string())?;
        Some(*id)
    });
    let node = node.ok_or_else(|| refused("only nodes of the cluster may send this request"))?;
    member
        .ask(Command::Hello {
            node,
            hello: parsed(&body)?,
        })
        .await
        .map_err(refused)?;
    Ok(Json(()))
}
