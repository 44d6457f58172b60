//! Operations for schedules.

use super::{Delete, Operation, Operator, Post, Put, action, get, govern, operate, operations};
use crate::schedule::{Expiring, Retention, Schedule, ScheduleView};
use crate::view::{Applied, Task};

operations! {
    /// List the schedules of snapshots and backups
    schedules() -> Vec<ScheduleView> = get("/schedules");
    /// Create a schedule
    add_schedule() body(Schedule) -> Applied = govern(Post, "/schedules");
    /// Show a schedule
    schedule(schedule: &str) -> ScheduleView = get("/schedules/{schedule}");
    /// Replace the settings of a schedule; its name cannot change
    replace_schedule(schedule: &str) body(Schedule) -> Applied = govern(Put, "/schedules/{schedule}");
    /// Delete a schedule; its snapshots and backups are kept
    remove_schedule(schedule: &str) -> Applied = govern(Delete, "/schedules/{schedule}");
    /// Run a schedule now and apply its retention policy
    run_schedule(schedule: &str) -> Task = operate(Post, "/schedules/{schedule}/run");
    /// List the snapshots or backups of a schedule that a retention policy would delete now
    preview_schedule(schedule: &str) body(Retention) -> Vec<Expiring>
        = action(Post, "/schedules/{schedule}/preview").by(Operator).dry_run();
}
