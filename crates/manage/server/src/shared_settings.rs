//! Follows the gateway group's shared settings, and reports a failure as a health check.

use api::Problem;
use api::health::{HealthCheck, HealthStatus};

use crate::app::App;

const CHECK: &str = "gateway-settings";

/// Applies changes from the other gateways until the future is dropped.
#[boxed::future]
pub async fn follow_shared_settings(app: App) {
    let check = |problem: Problem| {
        let name = app.san().gateways().unwrap_or_default().name;
        let message = format!("Gateway {name} cannot apply the shared settings of its group");
        HealthCheck::new(HealthStatus::Warning, CHECK, &name, message)
            .cause([vec![problem.what], problem.details].concat().join(": "))
            .remedy(problem.next_step)
    };
    let report = |problem: Option<Problem>| {
        app.health()
            .report(CHECK, Vec::from_iter(problem.map(check)))
    };
    app.follow_shared(report).await;
}
