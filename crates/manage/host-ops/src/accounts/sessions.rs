//! Shares the sessions of the web console between the nodes of a site.

use auth::sessions::Shared;
use node::records::RecordError;
use tokio::time::timeout;

use super::has_quorum;
use crate::pacer::Pacer;
use crate::{HostOps, limits};

const RECORD: &str = "sessions-state";

pub(super) async fn follow(ops: &HostOps) {
    let mut pacer = Pacer::new(ops, ops.cluster(), limits::CONSOLE_POLL);
    loop {
        share(ops).await;
        pacer.wait(false).await;
    }
}

/// Exchanges sign-ins and sign-outs with the other nodes. Without quorum they stay on this node until it returns.
#[boxed::future]
pub async fn share(ops: &HostOps) {
    let Some(node) = cluster_ops::site::node_of(ops.cluster())
        .ok()
        .filter(has_quorum)
    else {
        return;
    };
    let exchange = async {
        let mut merged = ops.auth().sharing.lock().await;
        loop {
            let (revision, mut shared) = node.record::<Shared>(RECORD)?;
            // After a restart, the replica may still have sessions that have ended since.
            if revision != *merged {
                if node.member().voter().read().await.is_err() {
                    return Ok(());
                }
                if node.record::<Shared>(RECORD)?.0 != revision {
                    continue;
                }
            }
            *merged = revision;
            if !ops.auth().merge_sessions(&mut shared, node::clock()) {
                return Ok(());
            }
            match node.set_record(RECORD, revision, &shared).await {
                Ok(()) | Err(RecordError::Conflict(_)) => {}
                Err(error) => return Err(error),
            }
        }
    };
    let result = timeout(limits::SESSIONS_SHARE_TIME, Box::pin(exchange)).await;
    if !matches!(result, Ok(Ok(()))) {
        tracing::debug!(?result, "cannot share the sessions; will retry");
    }
}
