//! Remembers when each VM was last backed up, so that a restore notices if it has found an older backup.

use jiff::Timestamp;
use peer_api::backups::BackupOrder;
use tasks::Running;

use super::limits::LATEST_MAX;
use super::schedules::{read, update};
use crate::Node;

/// Cluster backups omit it, because it would be out of date after a restore.
const RECORD: &str = "vm-backups-state";

/// VM, repository and time. The last change comes first.
type Latest = Vec<(String, String, Timestamp)>;

/// A failure is a warning: the backup matters more than its record.
pub(super) async fn remember(node: &Node, order: &BackupOrder, time: Timestamp, running: &Running) {
    let edit = |all: &mut Latest| {
        all.retain(|(vm, repository, _)| (vm, repository) != (&order.vm, &order.repository));
        all.insert(0, (order.vm.clone(), order.repository.clone(), time));
        all.truncate(LATEST_MAX);
        Ok(())
    };
    if let Err(problem) = update(node, RECORD, &edit).await {
        running.warn(vec![
            problem.context("cannot record the backup's time").what,
        ]);
    }
}

/// The repository and time of a VM's last backup, or of its last one in the repository `only`.
pub(super) fn of(node: &Node, vm: &str, only: Option<&str>) -> Option<(String, Timestamp)> {
    let mut all = read::<Latest>(node, RECORD).ok()?.1.into_iter();
    let found = all.find(|it| it.0 == vm && only.is_none_or(|only| it.1 == only));
    found.map(|(_, repository, time)| (repository, time))
}
