//! Remembers when each VM was last backed up, so that a restore notices if it has found an older backup.

use api::Result;
use jiff::Timestamp;
use peer_api::backups::BackupOrder;

use super::limits::LATEST_MAX;
use super::schedules::{read, rewriting, update};
use crate::{Node, look};

/// Cluster backups omit it, because it would be out of date after a restore.
const RECORD: &str = "vm-backups-state";

/// VM, repository and time. The backup that started last comes first.
type Latest = Vec<(String, String, Timestamp)>;

/// Records the start of a backup, and later the time that the SAN gave it.
pub(crate) async fn remember(
    node: &Node,
    order: &BackupOrder,
    start: Timestamp,
    created: Option<Timestamp>,
) -> Result<()> {
    // Below this level, a node of an older release can make a later backup without recording it.
    if look(node, |state| state.settings.feature_level < cluster::SITES) {
        return Ok(());
    }
    let own = (order.vm.clone(), order.repository.clone(), start);
    let edit = |all: &mut Latest| {
        if created.is_none() {
            all.retain(|it| it.0 != own.0);
            all.insert(0, own.clone());
            all.truncate(LATEST_MAX);
        }
        // If another backup started meanwhile, the clocks of nodes and SANs cannot tell which has the later snapshot.
        all.retain(|it| it.0 != own.0 || *it == own);
        if let Some(entry) = all.iter_mut().find(|it| **it == own) {
            entry.2 = created.unwrap_or(start);
        }
        Ok(())
    };
    update(node, RECORD, &edit).await
}

/// Deletes a VM's entry, which a backup could not update. A restore then warns that there is no record.
pub(crate) async fn forget(node: &Node, vm: &str) -> Result<()> {
    let edit = |all: &mut Latest| {
        all.retain(|it| it.0 != vm);
        Ok(())
    };
    update(node, RECORD, &edit).await
}

/// The command that moves a VM's entry to its new name.
pub(crate) fn renaming(node: &Node, old: &str, new: &str) -> Result<cluster::Command> {
    rewriting(node, RECORD, &|all: &mut Latest| {
        all.retain(|it| it.0 != new);
        all.iter_mut()
            .filter(|it| it.0 == old)
            .for_each(|it| new.clone_into(&mut it.0));
        Ok(())
    })
}

/// The repository and time of a VM's last backup.
pub(crate) fn of(node: &Node, vm: &str) -> Option<(String, Timestamp)> {
    let mut all = read::<Latest>(node, RECORD).ok()?.1.into_iter();
    let found = all.find(|it| it.0 == vm);
    found.map(|(_, repository, time)| (repository, time))
}
