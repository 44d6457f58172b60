//! Operations for the history of statistics.

use super::{Operation, get, operations};
use crate::history::{UsageHistory, UsageQuery};

operations! {
    /// Show up to 30 days of this host's CPU, memory, network and I/O usage
    host_history() query(UsageQuery) -> UsageHistory = get("/host/history");
    /// Show up to 30 days of the CPU, memory, network and I/O usage of a VM, on all nodes that ran it
    machine_history(role: &str) query(UsageQuery) -> UsageHistory = get("/cluster/machines/{role}/history");
}
