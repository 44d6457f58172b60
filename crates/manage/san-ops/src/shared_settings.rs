//! Follows the gateway group's shared settings, and reports a failure as a health check.

use api::Problem;
use api::health::{HealthCheck, HealthStatus};

use crate::SanOps;

const CHECK: &str = "gateway-settings";

/// Applies changes from the other gateways until the future is dropped.
#[boxed::future]
pub(crate) async fn follow_shared_settings(ops: SanOps) {
    let check = |problem: Problem| {
        let name = ops.san().gateways().unwrap_or_default().name;
        let message = format!("Gateway {name} cannot apply the shared settings of its group");
        HealthCheck::new(HealthStatus::Warning, CHECK, &name, message)
            .cause([vec![problem.what], problem.details].concat().join(": "))
            .remedy(problem.next_step)
    };
    let report = |problem: Option<Problem>| {
        let mut checks = ops
            .group_view()
            .map(|view| view.checks())
            .unwrap_or_default();
        checks.extend(problem.map(check));
        ops.health().report(CHECK, checks);
    };
    tokio::join!(
        Box::pin(ops.follow_shared(report)),
        Box::pin(share_image_keys(&ops))
    );
}

/// Shares the keys of kept images once after each start or join.
async fn share_image_keys(ops: &SanOps) {
    let (mut changes, mut is_done) = (ops.watch_changes(), false);
    let mut ticks = tasks::ticks(crate::limits::GATEWAY_HOSTS_POLL);
    loop {
        let is_member = crate::shared_schedules::is_member(ops);
        is_done &= is_member;
        if is_done || !is_member {
            let _ = changes.changed().await;
        } else {
            ticks.tick().await;
            is_done = ops.share_image_keys().await.is_ok();
        }
    }
}
