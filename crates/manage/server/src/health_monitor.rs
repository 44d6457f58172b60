//! Connects the health checks to the service's view of its cluster, snapshots and backups.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::health::{HealthCheck, HealthStatus};
use changes::Admin;
use health::{DeviceSnapshots, Protection};

use crate::app::App;
use crate::{backups, cluster_view, pools, schedules, vm_backups};

/// Evaluates the health checks until the future is dropped.
#[boxed::future]
pub async fn follow_health(app: App) {
    let (monitor, own) = (Arc::clone(app.health()), app.clone());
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
                    app.pool_monitor().checks(),
                    vm_backups::checks(&app),
                    former_nodes(&app),
                ]
                .concat()
            }
        }),
        view: Box::new(move |member| match app.cluster().node() {
            Some(node) => cluster_view::of_node(&app, &node),
            None => cluster_view::of_witness(&app, member),
        }),
    };
    tokio::join!(
        Box::pin(health::follow(monitor, sources)),
        Box::pin(pools::monitor::follow(&own))
    );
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

fn protection(app: &App) -> Protection {
    let mut devices = BTreeMap::<String, DeviceSnapshots>::new();
    if let Some(service) = app.san().running() {
        for snapshot in service.all_snapshots() {
            let device = devices.entry(snapshot.device.clone()).or_default();
            device.snapshots.push(snapshot);
        }
        for (name, device) in &mut devices {
            device.space = service.snapshot_space(name);
        }
    }
    Protection {
        devices,
        repositories: backups::views(app),
        unconnected: backups::unconnected(app),
        schedules: schedules::views(app),
    }
}
