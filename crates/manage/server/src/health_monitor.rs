//! Connects the health checks to the service's view of its cluster, snapshots and backups.

use std::sync::Arc;

use api::health::{HealthCheck, HealthStatus};
use changes::Admin;
use host_ops::cluster_view;
use san_ops::protection;

use crate::App;

/// Evaluates the health checks until the future is dropped.
#[boxed::future]
pub async fn follow_health(app: App) {
    let monitor = Arc::clone(app.health());
    let sources = health::Sources {
        admin: Admin::clone(&app),
        host: app.cluster().clone(),
        protection: Box::new({
            let app = app.clone();
            move || protection(&app)
        }),
        cluster_checks: Box::new({
            let app = app.clone();
            move || {
                [
                    vm_ops::checks(&app.vms),
                    former_nodes(&app),
                    split_brain(&app),
                    storage_ops::checks(&app.storage),
                    Vec::from_iter(host_ops::site::backup::check(&app)),
                ]
                .concat()
            }
        }),
        view: Box::new(move |member| cluster_view::for_health(&app, member)),
    };
    health::follow(monitor, sources).await;
}

fn split_brain(app: &App) -> Vec<HealthCheck> {
    let check = |node: &String| {
        let message = format!("split brain: node {node} runs a separate copy of the cluster");
        HealthCheck::new(HealthStatus::Critical, "split-brain", node, message)
            .cause("quorum was forced, and hosts that were declared lost are running")
            .remedy("run `sanctum cluster forget` on each node where quorum was not forced, then add it again")
    };
    let nodes = app.cluster().node().map(|node| node.member().split_nodes());
    nodes.iter().flatten().map(check).collect()
}

fn former_nodes(app: &App) -> Vec<HealthCheck> {
    let check = |node: &String| {
        let message =
            format!("former node {node} still has the cluster's database from before a restore");
        HealthCheck::new(HealthStatus::Warning, "former-node", node, message)
            .cause("the host was switched on after `sanctum cluster restore`; it runs no roles")
            .remedy("run `sanctum cluster forget` on that host")
    };
    let Some(node) = app.cluster().node() else {
        return Vec::new();
    };
    let mut former = node.former_nodes();
    former.extend(app.cluster().rosters().former_nodes(node.cluster()));
    former.iter().map(check).collect()
}
