//! The current results of the health checks, shared by the API, the metrics and the alerts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::health::{Health, HealthCheck};
use parking_lot::Mutex;

/// The latest evaluation, and the checks that other parts of the service report.
#[derive(Debug, Default)]
pub struct Monitor {
    latest: Mutex<Option<Arc<Health>>>,
    reported: Mutex<BTreeMap<&'static str, Vec<HealthCheck>>>,
    alerting_members: Mutex<BTreeSet<String>>,
}

impl Monitor {
    /// The latest evaluation. `None` until the first complete one after a start.
    pub fn latest(&self) -> Option<Arc<Health>> {
        self.latest.lock().clone()
    }

    /// Replaces the failing checks of `source`. The next evaluation includes them, and sets `host` and `since`.
    pub fn report(&self, source: &'static str, checks: Vec<HealthCheck>) {
        self.reported.lock().insert(source, checks);
    }

    /// Whether another host of the cluster has alerts in its own settings.
    pub fn member_has_alerts(&self, host: &str) -> bool {
        self.alerting_members.lock().contains(host)
    }
}
