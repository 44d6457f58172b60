//! Determines the outcome of the tasks that a stop of the service interrupted.

use api::task::TaskKind;
use api::view::DeviceState;
use api::{Code, Problem, Result, problem};
use iscsi_target::provision::{self};
use san_config::Backing;
use san_config::snapshot::SnapshotState;
use tasks::Running;

use crate::backups::has_fault;
use crate::ceph_access::retry;
use crate::devices::deletion::{drop_unused_key, remove_unused};
use crate::devices::restore::finish_replacement;
use crate::goal::{Goal, Image, is_rbd, rbd_name, rbd_note};
use crate::{SanOps, limits, pools, snapshots};

const CHECK_ROLLBACK: &str = "see `sanctum health` and `sanctum event list`";

/// Ends the interrupted tasks of this crate in the background.
pub fn resume_tasks(ops: &SanOps) {
    ops.tasks()
        .resume(|goal, running| Box::pin(check(ops.clone(), goal, running)));
}

pub(crate) async fn check(ops: SanOps, goal: Goal, running: Running) -> Result<()> {
    let on_rbd = |device: &String| snapshots::service(&ops).is_ok_and(|san| is_rbd(san, device));
    let is_in_ceph = match &goal {
        Goal::RollBack(device, ..) => on_rbd(device),
        Goal::Snapshot { devices, .. } => devices.iter().any(on_rbd),
        Goal::Device(_, backing) | Goal::Replaced(_, backing) => backing.is_rbd(),
        Goal::NoDevice(device, _) => device.backing.is_rbd(),
        _ => false,
    };
    if is_in_ceph && ops.current()?.document.iscsi.ceph.is_some() {
        pull_from_ceph(&ops, &running).await.map_err(unknown)?;
    }
    let task = running.task();
    // A restore warns only of lost data. A long report is not stored.
    let loss = task
        .warnings
        .first()
        .filter(|_| task.kind == TaskKind::Restore);
    let loss = loss.map(|loss| format!("only a part was restored: {loss}"));
    match is_reached(ops, goal, running).await {
        Ok(true) => loss.map_or(Ok(()), |loss| Err(Problem::new(Code::Internal, loss))),
        Ok(false) => Err(tasks::interrupted()),
        Err(problem) => Err(loss.into_iter().fold(problem, Problem::detail)),
    }
}

/// A change reaches the gateway group's settings in Ceph before it reaches this host's.
async fn pull_from_ceph(ops: &SanOps, running: &Running) -> Result<()> {
    let deadline = tasks::now() + limits::CEPH_START_WAIT;
    let mut ticks = tasks::ticks(limits::CEPH_START_POLL);
    loop {
        ticks.tick().await;
        let pulled = match ops.ceph_client().await {
            Ok(_) => {
                ops.alone_at_last(|admin| async move { admin.pull_shared().await })
                    .await
            }
            Err(problem) => Err(problem),
        };
        if pulled.is_ok() || tasks::now() > deadline || !running.step("waiting for Ceph") {
            return pulled;
        }
    }
}

async fn is_reached(ops: SanOps, goal: Goal, running: Running) -> Result<bool> {
    let current = ops.current()?;
    let stored = |name: &str| Some(&current.document.iscsi.device(name)?.backing);
    let list = async |name: String| ops.backups.list(&ops, &name).await.map_err(unknown);
    Ok(match goal {
        Goal::Finished => true,
        Goal::Device(name, backing) if stored(&name).is_some_and(|it| is_same(it, &backing)) => {
            true
        }
        Goal::Replaced(old, new) if stored(&old.name).is_some_and(|it| is_same(it, &new)) => {
            finish_replacement(&ops, *old).await?;
            true
        }
        Goal::Replaced(_, backing) => {
            let closed = "the device may stay closed until a restore succeeds";
            return Err(rbd_left(&backing)
                .unwrap_or_else(tasks::interrupted)
                .detail(closed));
        }
        Goal::Device(_, backing) | Goal::Copying(backing) => {
            return Err(rbd_left(&backing).unwrap_or_else(tasks::interrupted));
        }
        Goal::NewImage(name, image)
            if stored(&name).and_then(Backing::path) == Some(&image.path) =>
        {
            true
        }
        Goal::NewImage(name, image) => {
            let left = delete(&ops, name, image).await.err().map(|left| left.what);
            return Err(left.into_iter().fold(tasks::interrupted(), Problem::detail));
        }
        Goal::NoDevice(device, _) if stored(&device.name).is_some() => false,
        Goal::NoDevice(device, image) => {
            let deleted =
                |problem: Problem| problem.detail(format!("device {} was deleted", device.name));
            if let Some(image) = image {
                delete(&ops, device.name.clone(), image)
                    .await
                    .map_err(deleted)?;
                drop_unused_key(&ops, device.name.clone(), device.encryption.clone()).await?;
            }
            return rbd_left(&device.backing).map(deleted).map_or(Ok(true), Err);
        }
        Goal::RollBack(device, name, has_begun, count) => {
            await_snapshots(&ops, std::slice::from_ref(&device), &name).await?;
            let resumed = snapshots::service(&ops)?.await_rollback(&device, &name, count);
            let unclear = |error| unknown(problem!(Refused, "{error}")).next(CHECK_ROLLBACK);
            resumed.await.map_err(unclear)? || has_begun
        }
        Goal::Snapshot { devices, name } => await_snapshots(&ops, &devices, &name).await?,
        Goal::Backup(repository, devices, created, earlier) => {
            let (mut made, now) = (list(repository).await?, jiff::Timestamp::now());
            made.retain(|it| it.host == current.document.service.name && !it.damaged);
            made.retain(|it| created.contains(&it.created.as_millisecond()) && it.created <= now);
            made.retain(|it| devices.contains(&it.device) && !earlier.contains(&it.id));
            running.report(|report| report.backups.clone_from(&made));
            let is_made = |device| made.iter().any(|it| it.device == device);
            devices.into_iter().all(is_made)
        }
        Goal::NoBackups(repository, ids) => {
            let left = list(repository).await?;
            !ids.is_empty() && !left.iter().any(|it| ids.contains(&it.id))
        }
        Goal::Repaired(repository) => has_fault(&ops, &repository) == Some(false),
        Goal::Volumes { pool, ids } => pools::find(&ops, &pool)
            .is_ok_and(|pool| ids.iter().all(|id| pool.volume(id).is_some())),
    })
}

/// Waits until the devices are open. Returns whether each has the snapshot.
async fn await_snapshots(ops: &SanOps, devices: &[String], name: &str) -> Result<bool> {
    let state = || async { has_snapshots(ops, devices, name) };
    retry(Code::Busy, limits::DEVICE_OPEN_WAIT, state)
        .await
        .map_err(unknown)
}

fn rbd_left(backing: &Backing) -> Option<Problem> {
    Some(tasks::interrupted().detail(rbd_note(backing)?))
}

fn unknown(problem: Problem) -> Problem {
    problem.context("the service stopped during the task, and its outcome is unknown")
}

fn is_same(one: &Backing, other: &Backing) -> bool {
    one == other || rbd_name(one).is_some() && rbd_name(one) == rbd_name(other)
}

fn has_snapshots(ops: &SanOps, devices: &[String], name: &str) -> Result<bool> {
    let is_complete = |device: &String| {
        snapshots::find(ops, device, name).is_ok_and(|it| it.state == SnapshotState::Complete)
    };
    for live in ops
        .san()
        .devices()
        .iter()
        .filter(|it| devices.contains(&it.name))
    {
        // An RBD device lists no snapshots until it has loaded its state from Ceph.
        let is_loading =
            is_rbd(snapshots::service(ops)?, &live.name) && live.state != DeviceState::Ready;
        if live.naa.is_empty() || (is_loading && !is_complete(&live.name)) {
            return Err(problem!(Busy, "device {} is not open", live.name));
        }
    }
    Ok(devices.iter().all(is_complete))
}

/// Deletes an image that no device uses. Fails if the file remains.
async fn delete(ops: &SanOps, device: String, image: Image) -> Result<()> {
    let (path, own) = (image.path.clone(), image.clone());
    let deleting = ops.alone_at_last(|admin| async move {
        let path = own.path.clone();
        let found =
            admin.look(move |it| it.paths().look(&own.path.clone(), move |_| own.remains()));
        Ok(match found.await? {
            Some(file) => remove_unused(&admin, device, path, file).await,
            None => None,
        })
    });
    if let Some(deleting) = deleting.await? {
        deleting.ended().await?;
        provision::forget_image(&path, ops.data_dir().path()).ok();
    }
    let left = format!("image {} is left over", path.display());
    let exists = ops.look(move |admin| admin.paths().look(&path, move |_| image.exists()));
    match exists.await? {
        true => Err(problem!(Internal, "{left}; delete it if it is not needed")),
        false => Ok(()),
    }
}
