//! Reports disks of former roles that are still in use on this host, such as by a bind mount.

use std::sync::Arc;

use cluster::Command;
use cluster::model::NodeId;
use resource::Host;
use tokio::time::sleep;

use crate::limits;
use crate::node::Inner;

/// Keeps the cluster's record current. Runs until it is dropped.
pub(crate) async fn report(inner: Arc<Inner>, host: Host, node: NodeId) {
    loop {
        let mut roles = host.leftovers().await;
        let is_news = inner.look(|state| {
            roles.retain(|role, _| state.roles.contains_key(role));
            let known = state.leftovers.get(&node).into_iter().flatten();
            state.settings.feature_level >= cluster::OUTAGES
                && !known.map(|(role, _)| role).eq(roles.keys())
        });
        if is_news {
            // If it fails, the next round reports again.
            let _ = inner.member.ask(Command::Leftovers { node, roles }).await;
        }
        sleep(limits::LEFTOVERS_POLL).await;
    }
}
