//! What a rollback does before it overwrites data: it checks the free space, and takes a safety snapshot.

use std::collections::BTreeMap;

use api::Problem;
use changes::errors;
use cluster_ops::members::look;
use iscsi_target::snapshot::usage::check_growth;
use node::node::Node;
use pool_ops::volume_of;
use san_config::snapshot::SnapshotSpace;
use tasks::Running;

use crate::vm_backups::definition::Definition;
use crate::vm_backups::remote::{Remote, Request};
use crate::vm_backups::snapshots::{Part, SAFETY_PREFIX, Snapshot};
use crate::vm_snapshot::Group;

/// Checks that the disks are idle, and that their file systems have room for all of them.
pub(super) async fn check_room(node: &Node, snapshot: &Snapshot) -> Result<(), Problem> {
    let mut needed = BTreeMap::new();
    for Part { disk, volume, .. } in &snapshot.parts {
        let request = Request::CheckIdle {
            volume: volume.id.clone(),
            snapshot: Some(snapshot.view.name.clone()),
        };
        let answer: Option<(u64, SnapshotSpace)> = Remote::of(node, &volume.pool)
            .await
            .ask(node, request)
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
) -> Result<Option<String>, Problem> {
    let mut parts = Vec::from_iter(
        target
            .parts
            .iter()
            .filter(|part| part.volume.rollback.is_none()),
    );
    if parts.is_empty() {
        return Ok(None);
    }
    let name = format!(
        "{SAFETY_PREFIX}{}",
        jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ")
    );
    let failed = |mut problem: Problem| {
        problem.what = format!(
            "nothing was rolled back, because the safety snapshot failed: {}",
            problem.what
        );
        problem.next("fix the cause, or discard the current data with --no-safety-snapshot")
    };
    // A snapshot of the whole VM also has its hardware, and one rollback returns to it.
    if let Some(vm) = vm
        && let Some(attached) = look(node, |state| pool_disks(state, vm))
        && let Ok(group) = Group::of(node, vm, &name).await
    {
        group.check(node).await.map_err(failed)?;
        group.create(node, running).await.map_err(failed)?;
        parts.retain(|part| !attached.contains(&part.disk));
    }
    for Part { disk, volume, .. } in parts {
        running.step(&format!("saving the current data of disk {disk}"));
        let request = Request::Snapshot {
            volume: volume.id.clone(),
            name: name.clone(),
        };
        Remote::of(node, &volume.pool)
            .await
            .run(node, request, running)
            .await
            .map_err(failed)?;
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
