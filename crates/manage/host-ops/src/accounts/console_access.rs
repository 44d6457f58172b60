//! Decides whether users can sign in at the cluster's addresses: yes, if any node has its console on a network.

use std::collections::BTreeSet;

use super::{has_quorum, shared_node};
use crate::pacer::Pacer;
use crate::{HostOps, limits};

/// The shared record with the fingerprints of the nodes that have their console on a network.
const RECORD: &str = "console-state";

fn is_on_a_network(ops: &HostOps) -> bool {
    let current = ops.current();
    current.is_ok_and(|current| {
        let mut addresses = current.document.service.console.iter();
        addresses.any(|address| !address.ip().is_loopback())
    })
}

/// Whether the cluster's addresses serve the web console and the API.
pub fn is_open(ops: &HostOps) -> bool {
    is_on_a_network(ops)
        || shared_node(ops).is_some_and(|node| {
            let (_, mut hosts) = node.record::<BTreeSet<String>>(RECORD).unwrap_or_default();
            hosts.remove(&ops.cluster().trust().fingerprint().to_string());
            node.member()
                .voter()
                .look(|state| state.nodes.values().any(|node| hosts.contains(&node.host)))
        })
}

/// Keeps this node's entry in the record current.
pub(super) async fn follow(ops: &HostOps) {
    let mut pacer = Pacer::new(ops, ops.cluster(), limits::CONSOLE_POLL);
    loop {
        if let Some(node) = shared_node(ops).filter(has_quorum)
            && let Ok((revision, mut hosts)) = node.record::<BTreeSet<String>>(RECORD)
        {
            let own = ops.cluster().trust().fingerprint().to_string();
            let changed = if is_on_a_network(ops) {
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
