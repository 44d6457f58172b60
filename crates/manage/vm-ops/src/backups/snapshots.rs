//! Lists and deletes the snapshots of VMs and of single pool disks. `vm_snapshot` creates those of VMs.

use std::collections::{BTreeMap, BTreeSet};

use api::vm_backups::PoolSnapshot;
use api::{Code, Problem};
use cluster::State;
use cluster::pool::Volume;
use cluster_ops::members::look;
use node::node::Node;
use pool_ops::volume_of;
use san_config::snapshot::{Consistency, SnapshotInfo, SnapshotState};
use tasks::Running;

use super::definition::Definition;
use super::remote::{Remote, Request};
use crate::vm_snapshot::SCHEDULE_PREFIX;

/// Start of the name of the snapshot that a rollback takes first.
pub(super) const SAFETY_PREFIX: &str = "before-rollback-";

/// One disk's part of a snapshot.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) disk: String,
    pub(super) volume: Volume,
    info: SnapshotInfo,
}

#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) view: PoolSnapshot,
    pub(super) parts: Vec<Part>,
    pub(super) definition: Option<Definition>,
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

    /// Refuses before any part is deleted if one of them must stay.
    pub(super) fn check_deletable(&self, state: &State) -> Result<(), Problem> {
        for Part { disk, info, .. } in &self.parts {
            let why = match info.locked_until {
                Some(until) if until > jiff::Timestamp::now() => {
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
                _ if info.in_use => "is in use by a task or an export on the SAN".to_owned(),
                _ => continue,
            };
            return Err(Problem::new(
                Code::InUse,
                format!("snapshot {} of disk {disk} {why}", info.name),
            )
            .next("try again afterwards"));
        }
        Ok(())
    }

    /// `expired` says that a retention policy asks, not a user.
    pub(crate) async fn delete(&self, node: &Node, expired: bool) -> Result<(), Problem> {
        look(node, |state| self.check_deletable(state))?;
        // Detached disks go first, so that the VM still lists a partly deleted snapshot.
        for part in self.parts.iter().rev() {
            let request = Request::DeleteSnapshot {
                volume: part.volume.id.clone(),
                name: part.info.name.clone(),
                expired,
            };
            Remote::of(node, &part.volume.pool)
                .await
                .ask::<()>(node, request)
                .await?;
        }
        Ok(())
    }
}

/// The snapshots of those `disks` that are in a pool.
async fn parts(node: &Node, disks: &BTreeSet<String>) -> Result<Vec<Part>, Problem> {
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
        let lists: Vec<Vec<SnapshotInfo>> = Remote::of(node, &pool)
            .await
            .ask(node, Request::Snapshots { volumes })
            .await?;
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
    definition
        .role
        .resources
        .into_values()
        .filter_map(|resource| match resource.kind {
            cluster::model::Kind::Disk { disk } => Some(disk),
            _ => None,
        })
}

/// The snapshots of a VM, oldest first, with their parts on disks that were detached since.
pub(crate) async fn of_vm(node: &Node, vm: &str) -> Result<Vec<Snapshot>, Problem> {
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
pub(crate) async fn of_disk(node: &Node, disk: &str) -> Result<Vec<Snapshot>, Problem> {
    look(node, |state| volume_of(state, disk))?;
    let parts = parts(node, &[disk.to_owned()].into()).await?;
    Ok(parts
        .into_iter()
        .filter_map(|part| Snapshot::new(vec![part], None))
        .collect())
}

pub(crate) fn find(all: Vec<Snapshot>, name: &str) -> Result<Snapshot, Problem> {
    all.into_iter().rfind(|snapshot| snapshot.view.name == name).ok_or_else(|| {
        Problem::new(Code::NotFound, format!("snapshot {name} does not exist"))
            .next("check the name with `sanctum vm snapshots` or `sanctum cluster disk snapshot list`")
    })
}

/// The volume of a disk that can be snapshotted and rolled back by itself.
pub(super) fn single_volume(state: &State, disk: &str) -> Result<Volume, Problem> {
    let volume = volume_of(state, disk)?;
    if volume.iso {
        return Err(Problem::new(
            Code::Refused,
            format!("disk {disk} is an ISO image, which never changes"),
        ));
    }
    match state
        .roles_of_disk(disk)
        .find(|role| state.roles[*role].role.machine().is_some())
    {
        None => Ok(volume),
        Some(vm) => Err(
            Problem::new(Code::Refused, format!("disk {disk} belongs to VM {vm}")).next(
                "use `sanctum vm snapshot` and `sanctum vm rollback`, or detach the disk first",
            ),
        ),
    }
}

pub(crate) async fn create_of_disk(
    node: &Node,
    disk: &str,
    name: String,
    running: &Running,
) -> Result<(), Problem> {
    let volume = look(node, |state| single_volume(state, disk))?;
    if let Some(snapshot) = volume.rollback {
        return Err(Problem::new(
            Code::InUse,
            format!("the rollback of disk {disk} to snapshot {snapshot} is unfinished"),
        )
        .next("repeat the rollback"));
    }
    let request = Request::Snapshot {
        volume: volume.id,
        name,
    };
    Remote::of(node, &volume.pool)
        .await
        .run(node, request, running)
        .await
        .map(drop)
}

/// Refuses to delete disks with a locked snapshot. If the SAN does not respond now, it enforces the lock later.
pub(crate) async fn check_no_locks(node: &Node, disks: &[String]) -> Result<(), Problem> {
    let disks = disks.iter().cloned().collect();
    let listed = tokio::time::timeout(pool_ops::limits::STATUS_TIME, parts(node, &disks)).await;
    for Part { disk, info, .. } in listed.into_iter().flatten().flatten() {
        if let Some(until) = info
            .locked_until
            .filter(|until| *until > jiff::Timestamp::now())
        {
            let what = format!(
                "cannot delete disk {disk}: its snapshot {} is locked on the SAN until {until:.0}",
                info.name
            );
            return Err(Problem::new(Code::InUse, what).next("try again afterwards"));
        }
    }
    Ok(())
}
