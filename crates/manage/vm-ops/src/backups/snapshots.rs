//! Lists and deletes the snapshots of VMs and of single pool disks. `vm_snapshot` creates those of VMs.

use std::collections::{BTreeMap, BTreeSet};

use api::vm_backups::PoolSnapshot;
use api::{Code, Problem, Result, problem};
use cluster::State;
use cluster::pool::Volume;
use jiff::Timestamp;
use peer_api::backups::Backups;
use peer_api::snapshots::SCHEDULE_PREFIX;
use san_config::snapshot::{Consistency, SnapshotInfo, SnapshotState};
use tasks::Running;

use super::definition::Definition;
use crate::database::volume_of;
use crate::goal::Subject;
use crate::{Node, San, look};

/// Start of the name of the snapshot that a rollback takes first.
pub(crate) const SAFETY_PREFIX: &str = "before-rollback-";

/// One disk's part of a snapshot.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) disk: String,
    pub(crate) volume: Volume,
    info: SnapshotInfo,
}

#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) view: PoolSnapshot,
    pub(crate) parts: Vec<Part>,
    pub(crate) definition: Option<Definition>,
}

impl Snapshot {
    fn new(parts: Vec<Part>, definition: Option<Definition>) -> Option<Self> {
        let first = &parts.first()?.info;
        let disks = Vec::from_iter(parts.iter().map(|part| part.disk.clone()));
        let missing = definition.as_ref().and_then(|vm| {
            let (_, disk) = vm
                .disks()
                .find(|(on, disk)| vm.has_data(on) && !disks.iter().any(|has| has == disk))?;
            Some(format!(
                "disk {disk} was deleted or moved, is not in a pool, or no longer has the snapshot"
            ))
        });
        let unusable = parts
            .iter()
            .find(|part| part.info.state != SnapshotState::Complete);
        let unusable = unusable.map(|part| {
            format!(
                "the state of the snapshot of disk {} is \"{}\"",
                part.disk, part.info.state
            )
        });
        let is_frozen = parts
            .iter()
            .all(|part| part.info.labels.consistency == Consistency::Frozen);
        let view = PoolSnapshot {
            name: first.name.clone(),
            created: first.created,
            consistency: if is_frozen {
                Consistency::Frozen
            } else {
                Consistency::Crash
            },
            disks,
            schedule: first
                .labels
                .schedule
                .as_deref()
                .and_then(|label| label.strip_prefix(SCHEDULE_PREFIX))
                .map(str::to_owned),
            problem: missing.or(unusable),
        };
        Some(Self {
            view,
            parts,
            definition,
        })
    }

    /// Whether the SAN is still creating or deleting a part.
    pub(crate) fn is_changing(&self) -> bool {
        self.parts.iter().any(|part| {
            matches!(
                part.info.state,
                SnapshotState::Filling | SnapshotState::Deleting
            )
        })
    }

    /// Keeps all parts from being deleted before `until`.
    pub(crate) async fn lock(&self, node: &Node, until: Timestamp) -> Result<()> {
        for Part { volume, info, .. } in &self.parts {
            San::of(node, &volume.pool)
                .lock_snapshot(volume.id.clone(), info.name.clone(), until)
                .await?;
        }
        Ok(())
    }

    /// Refuses before any part is deleted if one of them must stay.
    pub(crate) fn check_deletable(&self, state: &State, now: Timestamp) -> Result<()> {
        for Part { disk, info, .. } in &self.parts {
            let why = match info.locked_until {
                Some(until) if until > now => {
                    format!("is locked on the SAN until {until:.0}")
                }
                _ if volume_of(state, disk)?.rollback.as_ref() == Some(&info.name) => {
                    "is needed by an unfinished rollback".to_owned()
                }
                _ if info.name.starts_with(SAFETY_PREFIX)
                    && volume_of(state, disk)?.rollback.is_some() =>
                {
                    "has the data from before an unfinished rollback".to_owned()
                }
                _ if info.in_use => {
                    "is in use by a task, an export or a file restore on the SAN (`sanctum vm files VM --snapshot NAME --close` ends a file restore)".to_owned()
                }
                _ => continue,
            };
            return Err(
                problem!(InUse, "snapshot {} of disk {disk} {why}", info.name)
                    .next("try again afterwards"),
            );
        }
        Ok(())
    }

    /// `expired` says that a retention policy asks, not a user.
    pub(crate) async fn delete(&self, node: &Node, expired: bool) -> Result<()> {
        look(node, |state| self.check_deletable(state, node.now()))?;
        // Detached disks go first, so that the VM still lists a partly deleted snapshot.
        for part in self.parts.iter().rev() {
            San::of(node, &part.volume.pool)
                .delete_snapshot(part.volume.id.clone(), part.info.name.clone(), expired)
                .await?;
        }
        Ok(())
    }
}

/// The snapshots of those `disks` that are in a pool.
async fn parts(node: &Node, disks: &BTreeSet<String>) -> Result<Vec<Part>> {
    let mut pools = BTreeMap::<_, Vec<_>>::new();
    for disk in disks {
        if let Ok(volume) = look(node, |state| volume_of(state, disk))
            && !volume.iso
        {
            pools
                .entry(volume.pool.clone())
                .or_default()
                .push((disk, volume));
        }
    }
    let mut parts = Vec::new();
    for (pool, disks) in pools {
        let volumes = disks.iter().map(|(_, volume)| volume.id.clone()).collect();
        let lists = San::of(node, &pool).snapshots(volumes).await?;
        for ((disk, volume), list) in disks.into_iter().zip(lists) {
            parts.extend(list.into_iter().map(|info| Part {
                disk: disk.clone(),
                volume: volume.clone(),
                info,
            }));
        }
    }
    Ok(parts)
}

fn cluster_disks(definition: Definition) -> impl Iterator<Item = String> {
    let resources = definition.role.resources.into_values();
    resources.filter_map(|resource| match resource.kind {
        cluster::model::Kind::Disk { disk } => Some(disk),
        _ => None,
    })
}

/// The snapshots of a VM, oldest first, with their parts on disks that were detached since.
pub(crate) async fn of_vm(node: &Node, vm: &str) -> Result<Vec<Snapshot>> {
    let current = look(node, |state| {
        let current = Definition::of(state, vm)?;
        let volumes = current
            .disks()
            .filter(|(on, _)| current.has_data(on))
            .map(|(_, disk)| volume_of(state, disk));
        // At least one disk must be in a pool.
        volumes.reduce(Result::or).transpose()?;
        Ok::<_, Problem>(current)
    })?;
    let uuid = current.machine.identity.clone();
    let stored = |part: &Part| {
        Definition::parse(part.info.labels.vm_definition.as_ref()?)
            .filter(|stored| stored.machine.identity == uuid)
    };
    let attached = BTreeSet::from_iter(cluster_disks(current));
    let mut all = parts(node, &attached).await?;
    let named = BTreeSet::from_iter(all.iter().filter_map(stored).flat_map(cluster_disks));
    all.extend(parts(node, &(&named - &attached)).await?);
    let mut cuts = BTreeMap::<_, Vec<_>>::new();
    for part in all {
        cuts.entry((part.info.created, part.info.name.clone()))
            .or_default()
            .push(part);
    }
    let snapshot = |parts: Vec<Part>| {
        let definition = stored(parts.first()?)?;
        Snapshot::new(parts, Some(definition))
    };
    Ok(cuts.into_values().filter_map(snapshot).collect())
}

/// The snapshots of a pool disk, oldest first.
pub(crate) async fn of_disk(node: &Node, disk: &str) -> Result<Vec<Snapshot>> {
    look(node, |state| volume_of(state, disk))?;
    let parts = parts(node, &[disk.to_owned()].into()).await?;
    Ok(parts
        .into_iter()
        .filter_map(|part| Snapshot::new(vec![part], None))
        .collect())
}

/// The snapshots of a VM or disk, oldest first.
#[boxed::future]
pub(crate) async fn of(node: &Node, subject: &Subject) -> Result<Vec<Snapshot>> {
    match subject {
        Subject::Vm(vm) => of_vm(node, vm).await,
        Subject::Disk(disk) => of_disk(node, disk).await,
    }
}

pub(crate) fn find(all: Vec<Snapshot>, name: &str) -> Result<Snapshot> {
    all.into_iter().rfind(|snapshot| snapshot.view.name == name).ok_or_else(|| {
        problem!(NotFound, "snapshot {name} does not exist")
            .next("check the name with `sanctum vm snapshots` or `sanctum cluster disk snapshot list`")
    })
}

/// The volume of a disk that can be snapshotted and rolled back by itself.
pub(crate) fn single_volume(state: &State, disk: &str) -> Result<Volume> {
    let volume = volume_of(state, disk)?;
    if volume.iso {
        let what = format!("disk {disk} is an ISO image, which never changes");
        return Err(Problem::new(Code::Refused, what));
    }
    match state
        .roles_of_disk(disk)
        .find(|role| state.roles[*role].role.machine().is_some())
    {
        None => Ok(volume),
        Some(vm) => Err(problem!(Refused, "disk {disk} belongs to VM {vm}")
            .next("use `sanctum vm snapshot` and `sanctum vm rollback`, or detach the disk first")),
    }
}

pub(crate) async fn create_of_disk(
    node: &Node,
    disk: &str,
    name: String,
    running: &Running,
) -> Result<()> {
    let volume = look(node, |state| single_volume(state, disk))?;
    if let Some(snapshot) = volume.rollback {
        let what = format!("the rollback of disk {disk} to snapshot {snapshot} is unfinished");
        return Err(Problem::new(Code::InUse, what).next("repeat the rollback"));
    }
    let san = San::of(node, &volume.pool);
    let task = san.snapshot(volume.id, name).await;
    san.wait(task, running).await.map(drop)
}

/// Refuses to delete disks with a locked snapshot. If the SAN does not respond now, it enforces the lock later.
pub(crate) async fn check_no_locks(node: &Node, disks: &[String]) -> Result<()> {
    let disks = disks.iter().cloned().collect();
    let listed = tokio::time::timeout(crate::limits::STATUS_TIME, parts(node, &disks)).await;
    for Part { disk, info, .. } in listed.into_iter().flatten().flatten() {
        if let Some(until) = info.locked_until.filter(|until| *until > node.now()) {
            let what = format!(
                "cannot delete disk {disk}: its snapshot {} is locked on the SAN until {until:.0}",
                info.name
            );
            return Err(Problem::new(Code::InUse, what).next("try again afterwards"));
        }
    }
    Ok(())
}
