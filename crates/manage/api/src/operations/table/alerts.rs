//! Operations for alerts.

use super::{Delete, Operation, Patch, Post, action, get, govern, operations};
use crate::alerts::{AlertChange, AlertView, NewAlert};

operations! {
    /// List the alerts of this host and its cluster
    alerts() -> Vec<AlertView> = get("/alerts");
    /// Create an alert; on a cluster node, the alert is cluster-wide
    add_alert() body(NewAlert) -> AlertView = govern(Post, "/alerts");
    /// Show an alert
    alert(alert: &str) -> AlertView = get("/alerts/{alert}");
    /// Change an alert
    change_alert(alert: &str) body(AlertChange) -> AlertView = govern(Patch, "/alerts/{alert}");
    /// Delete an alert with its secrets and queued messages
    remove_alert(alert: &str) -> AlertView = govern(Delete, "/alerts/{alert}");
    /// Send a test message from this host and wait for its delivery
    test_alert(alert: &str) -> AlertView = action(Post, "/alerts/{alert}/test");
}
