//! What a rollback does before it overwrites data: it checks the free space, and takes a safety snapshot.

use std::collections::BTreeMap;

use api::{Problem, Result};
use changes::errors;
use iscsi_target::snapshot::usage::check_growth;
use peer_api::backups::Backups;
use peer_api::snapshots::GroupSnapshot;
use tasks::Running;

use crate::backups::definition::Definition;
use crate::backups::snapshots::{Part, SAFETY_PREFIX, Snapshot};
use crate::database::volume_of;
use crate::snapshot::VmSnapshot;
use crate::{Node, San, look};

/// Checks that the disks are idle, and that their file systems have room for all of them.
pub(super) async fn check_room(node: &Node, snapshot: &Snapshot) -> Result<()> {
    let mut needed = BTreeMap::new();
    for Part { disk, volume, .. } in &snapshot.parts {
        let san = San::of(node, &volume.pool);
        let answer = san
            .check_idle(volume.id.clone(), Some(snapshot.view.name.clone()))
            .await?;
        if let Some((growth, space)) = answer {
            // Pools whose file systems have the same size may be in the same one.
            let sum = needed.entry(space.total).or_insert(0);
            *sum += growth;
            check_growth(&format!("disk {disk} in pool {}", volume.pool), *sum, space)
                .map_err(|error| errors::snapshot(&error))?;
        }
    }
    Ok(())
}

/// Snapshots the disks that `target` overwrites, and returns the name. The disks of an unfinished rollback are left out:
/// their data is already in its safety snapshot.
pub(super) async fn take(
    node: &Node,
    vm: Option<&str>,
    target: &Snapshot,
    running: &Running,
) -> Result<Option<String>> {
    let mut parts = Vec::from_iter(&target.parts);
    parts.retain(|part| part.volume.rollback.is_none());
    if parts.is_empty() {
        return Ok(None);
    }
    let name = format!(
        "{SAFETY_PREFIX}{}",
        node.now().strftime("%Y%m%dT%H%M%S%.3fZ")
    );
    let failed = |problem: Problem| {
        problem
            .context("nothing was rolled back, because the safety snapshot failed")
            .next("fix the cause, or discard the current data with --no-safety-snapshot")
    };
    // A snapshot of the whole VM also has its hardware, and one rollback returns to it.
    if let Some(vm) = vm
        && let Some(attached) = look(node, |state| pool_disks(state, vm))
        && let Ok(group) = VmSnapshot::of(node, vm, &name).await
    {
        group.check().await.map_err(failed)?;
        group.create(running).await.map_err(failed)?;
        parts.retain(|part| !attached.contains(&part.disk));
    }
    for Part { disk, volume, .. } in parts {
        running.step(&format!("saving the current data of disk {disk}"));
        let san = San::of(node, &volume.pool);
        let task = san.snapshot(volume.id.clone(), name.clone()).await;
        san.wait(task, running).await.map_err(failed)?;
    }
    let full = |problem: Problem| {
        problem.next(format!("free space on the SAN, then repeat the rollback with --no-safety-snapshot; snapshot {name} has the current data"))
    };
    check_room(node, target).await.map_err(full)?;
    Ok(Some(name))
}

/// The disks of a VM, if all are in pools.
fn pool_disks(state: &cluster::State, vm: &str) -> Option<Vec<String>> {
    let vm = Definition::of(state, vm).ok()?;
    let disks = vm.disks().filter(|(on, _)| !vm.is_cdrom(on));
    disks
        .map(|(_, disk)| volume_of(state, disk).ok().map(|_| disk.to_owned()))
        .collect()
}
