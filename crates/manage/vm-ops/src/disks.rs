//! Grows pool disks, and adopts or deletes orphans.

use api::{Code, Problem, Result, problem};
use cluster::Command;
use cluster::pool::{Lock, PoolCommand};
use node::pool::VolumeStatus;
use peer_api::volumes::Volumes;
use tasks::Running;

use crate::database::{ask, free_name, refusal, volume_of};
use crate::goal::Goal;
use crate::operation::new_id;
use crate::san::{PendingDisk, San};
use crate::{Node, goal, look};

/// Enlarges a pool disk to `size` bytes. With `running`, that completes the task.
#[boxed::future]
pub(crate) async fn grow(
    node: &Node,
    disk: &str,
    size: u64,
    running: Option<&Running>,
) -> Result<()> {
    node.catch_up().await?;
    let (volume, task) = look(node, |state| {
        let holder = state
            .role_of_disk(disk)
            .and_then(|role| state.lock_holder(role));
        (
            volume_of(state, disk),
            holder.map(|intent| intent.what.clone()),
        )
    });
    let (volume, size) = (volume?, size.div_ceil(512).saturating_mul(512));
    if let Some(task) = task {
        let what = format!("cannot resize disk {disk} during the task \"{task}\"");
        return Err(Problem::new(Code::InUse, what).next("wait for that task"));
    }
    if size < volume.size {
        let what = format!(
            "cannot shrink disk {disk}: it has {}",
            user_text::size::show(volume.size)
        );
        return Err(Problem::new(Code::InvalidRequest, what).next("give the new total size"));
    }
    San::of(node, &volume.pool)
        .grow(volume.id.clone(), size)
        .await?;
    let grown = PoolCommand::Grown(volume.id, size);
    goal::commit(node, grown.into(), None, running).await
}

/// A volume that only the SAN knows, or an image that the SAN does not serve.
async fn orphan(node: &Node, pool: &str, id: &str) -> Result<VolumeStatus> {
    let status = San::of(node, pool).status().await?;
    node.catch_up().await?;
    let found = status.volumes.into_iter().find(|volume| volume.id == id);
    let found =
        found.filter(|volume| !volume.served || !look(node, |state| state.knows_volume(id)));
    found.ok_or_else(|| {
        problem!(NotFound, "pool {pool} has no orphan with ID {id}").next(format!(
            "list the orphans with `sanctum cluster pool show {pool}`"
        ))
    })
}

/// Makes an orphan a cluster disk, or has the SAN serve a missing disk again. Returns the disk's name.
#[boxed::future]
pub(crate) async fn adopt(
    node: &Node,
    pool: &str,
    id: &str,
    name: Option<String>,
    running: &Running,
) -> Result<String> {
    let volume = orphan(node, pool, id).await?;
    let known = look(node, |state| {
        let mut disks = state.disks.iter();
        disks
            .find(|(_, disk)| disk.volume.as_ref().is_some_and(|own| own.id == id))
            .map(|(name, disk)| (name.clone(), disk.clone()))
    });
    let stem = if volume.label.is_empty() {
        "recovered"
    } else {
        &volume.label
    };
    let name = name.unwrap_or_else(|| look(node, |state| free_name(state, stem)));
    look(node, |state| state.check_new_disk(&name)).map_err(refusal)?;
    let granted = San::of(node, pool).adopt(id.to_owned()).await?;
    // No intent is needed: after a failure the volume must remain an orphan.
    let mut pending = PendingDisk::new(node, name, pool, volume.id, granted)?;
    pending.set_iso(volume.sealed);
    if let Some((name, disk)) = known {
        if disk.is_iso() {
            San::of(node, pool).seal(id.to_owned()).await?;
        }
        (pending.name, pending.disk.volume, pending.disk.format) = (name, disk.volume, disk.format);
    }
    goal::complete(node, Command::each(pending.commands()), running).await?;
    node.find_gateways(&pending.name).await;
    Ok(pending.name)
}

/// Marks an orphan for deletion.
#[boxed::future]
pub(crate) async fn delete_orphan(
    node: &Node,
    pool: &str,
    id: &str,
    running: &Running,
) -> Result<()> {
    let (volume, intent) = (orphan(node, pool, id).await?, new_id()?);
    let goal = Goal::NoOrphan(pool.to_owned(), id.to_owned());
    running.set_goal(&goal).await;
    let changes = [
        PoolCommand::Begin {
            id: intent.clone(),
            what: format!("delete orphan {}", volume.label),
            node: node.id().unwrap_or_default(),
            lock: Lock::None,
        },
        PoolCommand::Reserve(intent.clone(), [(volume.id, pool.to_owned())].into()),
        PoolCommand::Discard(intent),
    ];
    ask(node, Command::each(changes.map(Command::from))).await
}
