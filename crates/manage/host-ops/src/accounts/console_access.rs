//! Decides whether users can sign in at the cluster's addresses: yes, if any node has its console on a network.

use std::collections::BTreeSet;

use super::{has_quorum, shared_node};
use crate::app::App;
use crate::limits;
use crate::pacer::Pacer;

/// The shared record with the fingerprints of the nodes that have their console on a network.
const RECORD: &str = "console-state";

fn is_on_a_network(app: &App) -> bool {
    let current = app.current();
    current.is_ok_and(|current| {
        current
            .document
            .service
            .console
            .iter()
            .any(|address| !address.ip().is_loopback())
    })
}

/// Whether the cluster's addresses serve the web console and the API.
pub(crate) fn is_open(app: &App) -> bool {
    is_on_a_network(app)
        || shared_node(app).is_some_and(|node| {
            let (_, mut hosts) = node.record::<BTreeSet<String>>(RECORD).unwrap_or_default();
            hosts.remove(&app.cluster().trust().fingerprint().to_string());
            node.member()
                .voter()
                .look(|state| state.nodes.values().any(|node| hosts.contains(&node.host)))
        })
}

/// Keeps this node's entry in the record current.
pub(super) async fn follow(app: &App) {
    let mut pacer = Pacer::new(app, app.cluster(), limits::LISTENERS_TEND);
    loop {
        if let Some(node) = shared_node(app).filter(has_quorum)
            && let Ok((revision, mut hosts)) = node.record::<BTreeSet<String>>(RECORD)
        {
            let own = app.cluster().trust().fingerprint().to_string();
            let changed = if is_on_a_network(app) {
                hosts.insert(own)
            } else {
                hosts.remove(&own)
            };
            if changed && let Err(error) = node.set_record(RECORD, revision, &hosts).await {
                tracing::debug!(%error, "cannot share the console setting; will retry");
            }
        }
        pacer.wait(false).await;
    }
}
