//! Connects the health checks to the service's view of its cluster.

use std::sync::Arc;

use changes::Admin;

use crate::app::App;
use crate::cluster_view;

/// Evaluates the health checks until the future is dropped.
pub async fn follow_health(app: App) {
    let monitor = Arc::clone(app.health());
    let sources = health::Sources {
        admin: Admin::clone(&app),
        host: app.cluster().clone(),
        protection: Box::new(health::Protection::default),
        view: Box::new(move |member| match app.cluster().node() {
            Some(node) => cluster_view::of_node(&app, &node),
            None => cluster_view::of_witness(&app, member),
        }),
    };
    health::follow(monitor, sources).await;
}
