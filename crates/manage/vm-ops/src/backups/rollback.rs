//! Rolls a VM or a pool disk back to a snapshot.
//!
//! A safety snapshot first keeps the current data.
//! One commit marks all disks before the first of them changes, and no role starts with a marked disk. A second commit
//! clears the marks and sets the definition. After a failure in between, the user repeats the rollback. Each disk is
//! first fenced at the operation's epoch, so the SAN refuses the late request of an abandoned rollback.

mod safety;

use api::vm_backups::PoolRollback;
use api::{Problem, Result, problem};
use cluster::model::Role;
use cluster::pool::{Lock, PoolCommand};
use cluster::{Command, State};
use iscsi_target::{Advance, Hex, Signed};
use peer_api::backups::Backups;
use tasks::Running;

use super::definition::{Definition, drop_missing_needs, is_iso};
use super::snapshots::{self, Snapshot};
use crate::{Node, Operation, San, database, goal, look};

/// Returns notes about the safety snapshot, and about disks that differ from the snapshot's.
pub(crate) async fn vm(
    node: &Node,
    vm: &str,
    name: &str,
    options: PoolRollback,
    running: &Running,
) -> Result<Vec<String>> {
    look(node, |state| Definition::of(state, vm))?;
    let what = format!("roll back VM {vm} to snapshot {name}");
    let operation = Operation::begin(node, &what, Lock::Stopped(vm.to_owned())).await?;
    let mut snapshot = usable(snapshots::of_vm(node, vm).await?, name)?;
    let stored = snapshot
        .definition
        .take()
        .ok_or_else(|| problem!(Internal, "the snapshot has no VM definition"))?;
    snapshot.parts.retain(|part| {
        stored
            .disks()
            .any(|(on, disk)| disk == part.disk && stored.has_data(on))
    });
    let (role, mut notes) = look(node, |state| redefine(state, vm, stored))?;
    let set = Command::SetRole {
        name: vm.to_owned(),
        role: Box::new(role),
    };
    let vm = Some((vm, set));
    notes.extend(run(node, operation, &snapshot, vm, options, running).await?);
    Ok(notes)
}

pub(crate) async fn disk(
    node: &Node,
    disk: &str,
    name: &str,
    options: PoolRollback,
    running: &Running,
) -> Result<Option<String>> {
    look(node, |state| snapshots::single_volume(state, disk))?;
    let lock = look(node, |state| {
        state.roles_of_disk(disk).next().map(str::to_owned)
    })
    .map_or(Lock::None, Lock::Stopped);
    let what = format!("roll back disk {disk} to snapshot {name}");
    let operation = Operation::begin(node, &what, lock).await?;
    let snapshot = usable(snapshots::of_disk(node, disk).await?, name)?;
    run(node, operation, &snapshot, None, options, running).await
}

fn usable(all: Vec<Snapshot>, name: &str) -> Result<Snapshot> {
    let snapshot = snapshots::find(all, name)?;
    match &snapshot.view.problem {
        None => Ok(snapshot),
        Some(why) => Err(problem!(Refused, "snapshot {name} is incomplete: {why}")
            .next("choose another snapshot, or restore a backup")),
    }
}

/// The VM's role with the stored hardware. Its placement and other resources stay.
fn redefine(state: &State, vm: &str, mut stored: Definition) -> Result<(Role, Vec<String>)> {
    let current = Definition::of(state, vm)?;
    let other_user = |disk: &str| {
        state
            .roles_of_disk(disk)
            .find(|role| *role != vm)
            .map(str::to_owned)
    };
    let is_attached = |disk: &str| current.disks().any(|(_, own)| own == disk);
    stored.adopt_state_disk(&current);
    // A former state disk may hold other data by now.
    let state_disk = stored.machine.memory_on.clone();
    let mut role = state.roles[vm].role.clone();
    let mut notes = stored.retain_optional(|on, disk| match state_disk.as_deref() == Some(on) {
        true => role.memory_disk() == Some(disk),
        false => {
            is_iso(state, disk) || (state.disks.contains_key(disk) && other_user(disk).is_none())
        }
    });
    for (on, disk) in stored.disks().filter(|(on, _)| stored.has_data(on)) {
        if let Some(other) = other_user(disk) {
            return Err(
                problem!(InUse, "disk {disk} of the snapshot is in use by {other}")
                    .next(format!("detach the disk from {other} first")),
            );
        }
        if !is_attached(disk) {
            notes.push(format!("disk {disk} is attached again as {on}"));
        }
    }
    for (on, disk) in current.disks() {
        if !current.is_cdrom(on) && stored.disks().all(|(_, old)| old != disk) {
            notes.push(format!(
                "disk {disk} was added after the snapshot, so it is detached and keeps its data"
            ));
        }
    }
    stored.renew_generation()?;
    stored.machine.template = current.machine.template;
    let replaced = current.resources();
    role.resources
        .retain(|name, _| !replaced.contains_key(name));
    role.resources.extend(stored.resources());
    drop_missing_needs(&mut role.resources);
    Ok((role, notes))
}

async fn run(
    node: &Node,
    operation: Operation,
    snapshot: &Snapshot,
    vm: Option<(&str, Command)>,
    options: PoolRollback,
    running: &Running,
) -> Result<Option<String>> {
    let (vm, set) = vm.unzip();
    let name = &snapshot.view.name;
    let mark = |name: Option<&String>| {
        Command::from(PoolCommand::MarkRollback {
            intent: operation.id().to_owned(),
            disks: snapshot.parts.iter().map(|it| it.disk.clone()).collect(),
            snapshot: name.cloned(),
        })
    };
    // The marks need the open intent, and the new definition needs its lock released.
    let close = PoolCommand::Commit(operation.id().to_owned()).into();
    let finish = Command::each([mark(None), close].into_iter().chain(set));
    // A definition that the cluster would refuse must not cost the current data.
    look(node, State::clone)
        .apply(0, &finish)
        .map_err(database::refusal)?;
    safety::check_room(node, snapshot).await?;
    let safety = match options.no_safety_snapshot {
        true => None,
        false => Box::pin(safety::take(node, vm, snapshot, running)).await?,
    };
    database::ask(node, mark(Some(name))).await?;
    // Only the marks keep the snapshot from being deleted, so check it again before any data changes.
    if let Err(problem) = check_parts(node, snapshot).await {
        if snapshot
            .parts
            .iter()
            .all(|part| part.volume.rollback.is_none())
        {
            database::ask(node, mark(None)).await?;
        }
        return Err(problem);
    }
    let unfinished = |problem: Problem| {
        problem.next("fix the cause and repeat the rollback; until then, the disks cannot be used")
    };
    for part in &snapshot.parts {
        running.step(&format!("rolling back disk {}", part.disk));
        let fence = Box::new(fence(node, &part.disk, operation.epoch().0));
        let san = San::of(node, &part.volume.pool);
        let task = san
            .roll_back(part.volume.id.clone(), name.clone(), fence)
            .await;
        san.wait(task, running).await.map_err(unfinished)?;
    }
    goal::complete(node, finish, running)
        .await
        .map_err(unfinished)?;
    Ok(safety.map(|name| format!("snapshot {name} has the previous data")))
}

async fn check_parts(node: &Node, snapshot: &Snapshot) -> Result<()> {
    for part in &snapshot.parts {
        let all = snapshots::of_disk(node, &part.disk).await?;
        usable(all, &snapshot.view.name)?;
    }
    Ok(())
}

/// The call that leaves a disk without a writer.
fn fence(node: &Node, disk: &str, epoch: u32) -> Signed {
    let lun = look(node, |state| Some(state.disks.get(disk)?.identity.clone())).unwrap_or_default();
    #[expect(
        clippy::default_trait_access,
        reason = "the type is in the protocol layer"
    )]
    let call = Advance {
        lun,
        epoch,
        writers: Default::default(),
        after: None,
        machine: None,
    };
    let signature = Hex(node.keyring().sign(call.to_be_signed().as_bytes()));
    Signed { call, signature }
}
