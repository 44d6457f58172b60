//! Proves a backup: restores it as a VM without NICs, waits for the guest agent, and deletes the VM.
//!
//! The VM is marked as temporary in the commit that adds it. The mark names an intent that lasts as long as the task, so
//! the leader deletes the VM after any failure.

pub(crate) mod results;

use std::time::Duration;

use api::vm_backups::{BackupProof, VmBackup, VmSchedule};
use api::{Result, problem};
use cluster::guest::Ask;
use cluster::inventory::VmCommand;
use cluster::model::{Priority, Wish};
use cluster::pool::Lock;
use jiff::Timestamp;
use tasks::Running;
use tokio::time::{Instant, sleep};

use super::schedules::{self, RUNS, Runs};
use super::{limits, restore};
use crate::cleanup::{delete_discarded, delete_temporary_vms, discard_abandoned};
use crate::create::Draft;
use crate::disk_copy::cancelable;
use crate::{Node, Operation, San, look, screenshot};

/// How long a proof waits for the guest agent.
pub(crate) fn boot_time(seconds: Option<u32>) -> Result<Duration> {
    let (seconds, (least, most)) = (
        seconds.unwrap_or(limits::BOOT_SECONDS),
        limits::BOOT_TIMEOUTS.into_inner(),
    );
    match limits::BOOT_TIMEOUTS.contains(&seconds) {
        true => Ok(Duration::from_secs(seconds.into())),
        false => Err(problem!(
            InvalidRequest,
            "the boot timeout must be between {least} and {most} seconds"
        )),
    }
}

/// The new backups that a run of a schedule has to prove. The VM that has waited longest comes first.
pub(super) async fn due<T>(
    node: &Node,
    schedule: &VmSchedule,
    mut made: Vec<(T, VmBackup)>,
) -> Vec<(T, VmBackup)> {
    let (period, every) = (
        schedule.prove.map_or(0, api::schedule::Period::seconds),
        schedule.every.seconds(),
    );
    // Runs vary in length, which must not put a proof off until the next run.
    let valid = if period > every {
        period - every / 2
    } else {
        0
    };
    let is_recent = |then: Timestamp, now: Timestamp| {
        u64::try_from(now.as_second() - then.as_second()).is_ok_and(|age| age < valid)
    };
    // Backups expire only after the schedule's own proof, so other proofs must not take its place.
    let proved = schedules::read::<Runs>(node, RUNS)
        .ok()
        .and_then(|(_, runs)| runs.get(&schedule.name)?.proved);
    let are_all_due = !proved.is_some_and(|then| is_recent(then, node.now()));
    if are_all_due && valid > 0 && !made.is_empty() {
        let note = |runs: &mut Runs| {
            if let Some(run) = runs.get_mut(&schedule.name) {
                run.proved = Some(node.now());
            }
            Ok(())
        };
        // If this fails, the next run proves all backups again.
        let _ = schedules::update(node, RUNS, &note).await;
    }
    let all = results::all(node).unwrap_or_default();
    let last = |new: &VmBackup| {
        let own = all
            .iter()
            .filter(|it| it.uuid == new.uuid && it.repository == new.repository);
        own.max_by_key(|it| it.created)
    };
    made.retain(|(_, new)| {
        let passed = last(new).filter(|it| it.problem.is_none());
        are_all_due || !passed.is_some_and(|it| is_recent(it.created, new.created))
    });
    made.sort_by_cached_key(|(_, new)| last(new).map(|it| it.time));
    made
}

/// Proves a backup, records the result, and describes a success.
#[boxed::future]
pub(crate) async fn run(
    node: &Node,
    san: San,
    backup: &VmBackup,
    seconds: Option<u32>,
    running: &Running,
) -> Result<String> {
    // A restored VM must not count as the result of an interrupted task.
    let running = &running.part();
    let (vm, id, time, limit) = (
        backup.name(),
        backup.short_id(),
        node.now(),
        boot_time(seconds)?,
    );
    let lease = Operation::begin(node, &format!("prove a backup of VM {vm}"), Lock::None).await?;
    let (name, epoch) = (format!("{vm:.40}-proof-{:.6}", lease.id()), lease.epoch());
    let mut result = Box::pin(create(node, san, backup, (&name, lease.id()), running))
        .await
        .map(|()| 0);
    let mut screenshot_on = None;
    if result.is_ok() {
        running.step(&format!("waiting for the guest agent of VM {name}"));
        result = cancelable(running, boot(node, &name, limit)).await;
        if !running.is_cancelled() && screenshot::keep(node, &name, &backup.uuid).await.is_ok() {
            screenshot_on = look(node, |state| Some(state.node_name(node.id()?)));
        }
    }
    drop(lease);
    running.step(&format!("deleting VM {name}"));
    let note = if delete(node, &name).await {
        String::new()
    } else {
        format!("; VM {name} is deleted later")
    };
    // The next proof of a schedule needs the space. The leader repeats a failed deletion.
    delete_discarded(node, epoch).await;
    if running.is_cancelled() {
        return Err(problem!(Cancelled, "the proof was canceled"));
    }
    let problem = result.as_ref().err().map(|it| {
        it.what
            .chars()
            .take(limits::PROOF_PROBLEM_CHARS_MAX)
            .collect()
    });
    let proof = BackupProof {
        vm: vm.to_owned(),
        uuid: backup.uuid.clone(),
        backup: id.to_owned(),
        repository: backup.repository.clone(),
        created: backup.created,
        time,
        problem,
        screenshot_on,
    };
    let recorded = results::record(node, &proof).await;
    let seconds = result.map_err(|problem| {
        problem.context(&format!("the proof of backup {id} of VM {vm} failed"))
    })?;
    recorded.map(|()| {
        format!("proved backup {id} of VM {vm}: the guest agent responded after {seconds} s{note}")
    })
}

async fn create(
    node: &Node,
    san: San,
    backup: &VmBackup,
    (name, lease): (&str, &str),
    running: &Running,
) -> Result<()> {
    let mut stored = restore::definition(&san, backup, running).await?;
    // A system on a disc could answer for a guest that does not boot.
    stored.retain_optional(|on, _| on == crate::create::SEED && backup.disks.contains_key(on));
    let machine = &mut stored.machine;
    machine.cards.clear();
    (machine.screen, machine.template) = (true, false);
    let original = std::mem::replace(&mut machine.identity, tasks::new_uuid()?);
    machine.bios_uuid.get_or_insert(original);
    let mut disks = restore::sources(backup, machine);
    disks.retain(|on, _| machine.disks().any(|own| own == on));
    let mut role = look(node, |state| {
        restore::adapt(state, &stored, &mut Vec::new())
    });
    (role.after, role.delay, role.apart, role.preferred) = Default::default();
    role.priority = Priority::Low;
    let draft = Draft::of_role(node, name, Some(&san.pool), role, disks, true)?;
    let mut operation = Operation::begin(node, &format!("restore VM {name}"), Lock::None).await?;
    operation.san = Some(san);
    let mut created = Box::pin(draft.create_in(operation, node, running)).await?;
    created
        .changes
        .push(VmCommand::MarkTemporary(lease.to_owned()));
    created.commit(running).await
}

/// Waits for the guest agent, and returns the seconds since the VM's start.
async fn boot(node: &Node, name: &str, limit: Duration) -> Result<u64> {
    let unplaced = || {
        look(node, |state| {
            let waiting = state
                .roles
                .values()
                .filter(|it| it.homeless && it.at.is_none() && it.temporary.is_none());
            waiting.count()
        })
    };
    let (began, mut started, before) = (Instant::now(), None, unplaced());
    loop {
        if unplaced() > before {
            return Err(problem!(
                Refused,
                "it was ended to free memory for a role without a node"
            )
            .next("repeat it later"));
        }
        if let Ok(guest) = node.guest(name, Ask::Look).await {
            let since = started.get_or_insert_with(Instant::now).elapsed();
            if guest.inside.is_some() {
                return Ok(since.as_secs());
            }
        }
        let is_late = started.is_none() && began.elapsed() > limits::PROOF_START_TIME;
        look(node, |state| {
            match state
                .roles
                .get(name)
                .filter(|it| it.role.wish == Wish::Online)
            {
                None => Err(problem!(
                    Refused,
                    "the VM stopped before its guest agent responded"
                )),
                Some(it) if is_late || it.given_up.is_some() || it.homeless && it.at.is_none() => {
                    let (word, why) = host_ops::cluster_view::stands(state, name, it);
                    Err(problem!(
                        Refused,
                        "the VM does not run: {}",
                        why.as_deref().unwrap_or(word)
                    )
                    .next("check `sanctum cluster events`"))
                }
                Some(_) => Ok(()),
            }
        })?;
        if started.is_some_and(|it| it.elapsed() > limit) {
            return Err(problem!(Refused, "the guest agent did not respond within {} s", limit.as_secs())
                .next("look at the screen with `sanctum vm backup screenshot`. The guest needs qemu-guest-agent, and a slow one a longer --boot-timeout"));
        }
        sleep(crate::limits::SWEEP).await;
    }
}

/// Returns whether the VM is gone.
async fn delete(node: &Node, name: &str) -> bool {
    let start = Instant::now();
    while start.elapsed() < limits::PROOF_START_TIME {
        discard_abandoned(node).await;
        delete_temporary_vms(node).await;
        if look(node, |state| !state.roles.contains_key(name)) {
            return true;
        }
        sleep(crate::limits::RETRY).await;
    }
    false
}
