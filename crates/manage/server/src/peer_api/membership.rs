//! Reports of nodes about their cluster's members and their own addresses.

use api::Result;
use cluster::Command;
use cluster::command::Hello;
use node::roster::{Report, Response};
use node::trust::{Caller, Office};

use super::{Call, member, refused};
use crate::App;

/// Former nodes may ask too: this is how they learn of a restore.
pub(super) async fn roster(request: Call, report: Report) -> Result<Response> {
    let Call {
        app,
        caller,
        cluster,
        ..
    } = request;
    if !matches!(&caller, Caller::Member { office, .. } if *office == Office::Voter) {
        return Err(refused("only nodes of the cluster may send this request"));
    }
    let host = app.cluster().clone();
    let own = host
        .node()
        .filter(|node| node.cluster() == cluster)
        .and_then(|node| node.last_restore());
    let response = host.rosters().receive(&cluster, &report, own);
    boxed::spawn(refuse_former_nodes(app));
    boxed::spawn_blocking(move || {
        if let Err(error) = host.rosters().save() {
            tracing::warn!(%error, "cannot save the list of former cluster members; the next report tries again");
        }
    });
    Ok(response)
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
pub(super) async fn addresses(request: Call, hello: Hello) -> Result<()> {
    let Call {
        app,
        caller,
        cluster,
        ..
    } = request;
    let (member, host) = member(&app, &caller, &cluster)?;
    let node = member.voter().look(|state| {
        let is_barred = matches!(&caller, Caller::Member { certificate, .. } if state.is_barred(&certificate.to_string()));
        let (id, _) = state.nodes.iter().find(|(_, node)| !is_barred && node.host == host.to_string())?;
        Some(*id)
    });
    let node = node.ok_or_else(|| refused("only nodes of the cluster may send this request"))?;
    member
        .ask(Command::Hello { node, hello })
        .await
        .map_err(refused)?;
    Ok(())
}
