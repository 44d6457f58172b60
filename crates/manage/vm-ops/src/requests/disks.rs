//! Requests about a cluster's pools and their disks.

use api::cluster_pools::{Adoption, ClusterPool, NewPoolDisk, PoolDiskSize};
use api::task::ObjectType::ClusterDisk;
use api::task::{ObjectType, Task, TaskKind};
use api::{Code, Problem, Result, problem};
use changes::{By, Names};
use cluster::Command;
use cluster::model::Disk;
use cluster::pool::Lock;
use user_text::size;

use crate::backups::snapshots::check_no_locks;
use crate::operation::{NewDisk, Operation};
use crate::service::{VmOps, task, task_on};
use crate::{database, disks, goal, monitor};

/// Refuses the size of a new disk that probably lacks its unit.
pub(super) fn check_size(bytes: u64) -> Result<()> {
    let least = crate::limits::DISK_BYTES_MIN;
    if bytes >= least {
        return Ok(());
    }
    let what = format!(
        "a disk of {} is too small: the minimum is {}",
        size::show(bytes),
        size::show(least)
    );
    Err(Problem::new(Code::InvalidRequest, what).next("give the size with a unit, such as 40G"))
}

/// Lists the cluster's pools.
#[boxed::future]
pub async fn list(ops: VmOps) -> Result<Vec<ClusterPool>> {
    Ok(ops.monitor.survey(&ops.node()?).await)
}

/// Shows a pool with its disks and orphans.
#[boxed::future]
pub async fn show(ops: VmOps, pool: String) -> Result<ClusterPool> {
    monitor::view(&ops.node()?, &pool).await
}

/// Makes an orphan a cluster disk.
#[boxed::future]
pub async fn adopt(ops: VmOps, by: By, names: Names, adoption: Adoption) -> Result<Task> {
    let (pool, id) = names;
    let what = format!("adopt orphan {id}");
    let task = task(TaskKind::Change, [ObjectType::Pool.named(&pool)], what);
    ops.spawn(by, task, |node, running| async move {
        let name = disks::adopt(&node, &pool, &id, adoption.name, &running).await?;
        Ok(format!("adopted orphan {id} as cluster disk {name}"))
    })
}

/// Deletes an orphan.
#[boxed::future]
pub async fn delete_orphan(ops: VmOps, by: By, names: Names) -> Result<Task> {
    let (pool, id) = names;
    let objects = [ObjectType::Pool.named(&pool), ClusterDisk.named(&id)];
    let new_task = task(TaskKind::Change, objects, format!("delete orphan {id}"));
    ops.spawn(by, new_task, |node, running| async move {
        disks::delete_orphan(&node, &pool, &id, &running).await?;
        Ok(format!("deleted orphan {id}"))
    })
}

/// Creates a disk in a pool.
#[boxed::future]
pub async fn create_disk(ops: VmOps, by: By, new: NewPoolDisk) -> Result<Task> {
    let NewPoolDisk {
        name,
        size,
        pool,
        format,
    } = new;
    check_size(size)?;
    if let Some(format) = format
        .as_deref()
        .filter(|format| !["ext4", "xfs"].contains(format))
    {
        return Err(
            problem!(InvalidRequest, "unknown file system {format:?}").next("use ext4 or xfs")
        );
    }
    let what = format!("create disk {name}");
    let task = task(TaskKind::Create, [ClusterDisk.named(&name)], what.clone());
    ops.spawn(by, task, |node, running| async move {
        let pool = database::choose(&node, pool.as_deref())?;
        let mut operation = Operation::begin(&node, &what, Lock::None).await?;
        let new = vec![NewDisk::blank(&name, size)];
        let mut created = operation
            .create(&pool, &tasks::new_uuid()?, new, &running)
            .await?;
        let formatted = created.pop().filter(|_| format.is_some());
        let formatted = formatted.map(|disk| Command::AddDisk {
            name: name.clone(),
            disk: Disk { format, ..disk },
        });
        operation
            .commit(Vec::from_iter(formatted), &running)
            .await?;
        Ok(format!("created cluster disk {name} in pool {pool}"))
    })
}

/// Enlarges a pool disk.
#[boxed::future]
pub async fn resize_disk(ops: VmOps, by: By, name: String, new: PoolDiskSize) -> Result<Task> {
    let task = task_on(TaskKind::Change, ClusterDisk, &name, "resize disk");
    ops.spawn(by, task, |node, running| async move {
        disks::grow(&node, &name, new.size, Some(&running)).await?;
        Ok(format!(
            "resized cluster disk {name} to {}",
            size::show(new.size)
        ))
    })
}

/// Deletes a pool disk with its data.
#[boxed::future]
pub async fn delete_disk(ops: VmOps, by: By, name: String) -> Result<Task> {
    let task = task_on(TaskKind::Delete, ClusterDisk, &name, "delete disk");
    ops.spawn(by, task, |node, running| async move {
        check_no_locks(&node, std::slice::from_ref(&name)).await?;
        let delete = Command::DeleteDisk { name: name.clone() };
        goal::complete(&node, delete, &running).await?;
        Ok(format!("deleted cluster disk {name}"))
    })
}
