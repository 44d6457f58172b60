//! `/disks`: the disks of this host.

#[cfg(test)]
mod tests;

use api::initiator::{AttachmentView, Disk, DiskQuery, Initialize, Known, Rescanned, Wipe};
use api::task::{ObjectType, TaskKind};
use api::view::Task;
use api::{Code, Problem, Result, problem};
use attach::disks::{self, InitializeError, LookError, Refusal, WipeError};
use changes::{Admin, AuditEntry, By};
use services::attachments::order_trouble;
use tasks::{Running, blocking};

use super::initiator::{no_attachment, view};
use crate::disk_outcome::Goal;
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::disks(), list)
        .on(op::disk_online(), online)
        .on(op::disk_offline(), offline)
        .on(op::initialize_disk(), initialize)
        .on(op::wipe_disk(), wipe)
        .on(op::rescan_disk(), rescan)
}

async fn list(admin: Admin, DiskQuery { all }: DiskQuery) -> Result<Vec<Disk>> {
    refresh(&admin).await;
    let listed = admin.look_at_disks(move |admin| {
        let known = admin.initiator().supervisor.known();
        disks::list(&known, all).map_err(|error| look_trouble(&error))
    });
    listed.await
}

/// Reads the reservations of all attachments anew, as far as they answer.
async fn refresh(admin: &Admin) {
    let known = admin.initiator().supervisor.known();
    let asked = known.into_iter().map(|unit| {
        let supervisor = admin.initiator().supervisor.clone();
        boxed::spawn(async move { supervisor.reservations(&unit.attachment).await.map(drop) })
    });
    for asked in asked.collect::<Vec<_>>() {
        let _ = asked.await;
    }
}

/// The attachment that a person names by its id or by its disk.
async fn attachment(admin: &Admin, name: String) -> Result<String> {
    let config = &admin.current()?.document.initiator;
    if config.attachment(&name).is_some() {
        return Ok(name);
    }
    let found = admin.look(move |admin| {
        let known = admin.initiator().supervisor.known();
        let disk = disks::find(&name, &known).map_err(|error| look_trouble(&error))?;
        let unit = known.into_iter().find(|unit| unit.device == disk);
        unit.map(|unit| unit.attachment).ok_or_else(|| {
            problem!(Refused, "disk {disk} is not attached by this host's initiator")
                .next("only attached LUNs can be set online or offline; list them with `sanctum initiator list`")
        })
    });
    found.await
}

async fn online(admin: Admin, name: String, by: By) -> Result<AttachmentView> {
    admin.expected(&by)?;
    let id = attachment(&admin, name).await?;
    let online = admin.initiator().supervisor.online(&id).await;
    online.map_err(|error| order_trouble(&error))?;
    super::initiator::settled(&admin, &id).await;
    let done = format!("brought disk {id} online");
    admin.record(&by, "disk-taken-online", &id, done);
    shown(&admin, &id)
}

async fn offline(admin: Admin, name: String, by: By) -> Result<AttachmentView> {
    admin.expected(&by)?;
    let id = attachment(&admin, name).await?;
    let offline = admin.initiator().supervisor.offline(&id).await;
    offline.map_err(|error| order_trouble(&error))?;
    let done = format!("took disk {id} offline");
    admin.record(&by, "disk-taken-offline", &id, done);
    shown(&admin, &id)
}

fn shown(admin: &Admin, id: &str) -> Result<AttachmentView> {
    let current = admin.current()?;
    let at = current.document.initiator.attachment(id);
    let at = at.ok_or_else(|| no_attachment(id))?;
    Ok(view(admin, at))
}

async fn initialize(admin: Admin, name: String, by: By, how: Initialize) -> Result<Task> {
    let wish = disks::Initialize {
        file_system: how.file_system,
        label: how.label,
        destroy: how.destroy_data,
        expect_size: how.expect_size,
    };
    let action = (TaskKind::Change, "initialize", "disk-initialized");
    run(&admin, by, action, name, move |disk, known, running| {
        let made = disks::initialize(disk, known, &wish, &mut |step| running.step(step));
        running.initialized(made.map_err(|error| initialize_trouble(&error))?);
        Ok(())
    })
    .await
}

async fn wipe(admin: Admin, name: String, by: By, how: Wipe) -> Result<Task> {
    let wish = disks::Wipe {
        destroy: how.destroy_data,
        expect_size: how.expect_size,
        zeroing: how.zeroing,
    };
    let action = (TaskKind::Delete, "wipe", "disk-wiped");
    run(&admin, by, action, name, move |disk, known, running| {
        let mut report = |done, total| running.progress(done, total);
        let wiped = disks::wipe(disk, known, &wish, &mut report);
        wiped.map(drop).map_err(|error| wipe_trouble(&error))
    })
    .await
}

/// Runs long work on a disk as a task, one at a time for each disk.
async fn run(
    admin: &Admin,
    by: By,
    (kind, verb, code): (TaskKind, &str, &'static str),
    name: String,
    work: impl FnOnce(&str, &dyn Fn() -> Vec<Known>, &Running) -> Result<()> + Send + 'static,
) -> Result<Task> {
    admin.expected(&by)?;
    let disk = found(admin, name).await?;
    let what = format!("{verb} disk {disk}");
    let claim = admin.working_on(&disk).ok_or_else(|| {
        problem!(Busy, "another operation on disk {disk} is in progress")
            .next("wait for it to finish, then try again")
    })?;
    let task = by.task(kind, [ObjectType::Disk.named(&disk)], what.clone());
    let (own, runtime) = (admin.clone(), tokio::runtime::Handle::current());
    let entry = AuditEntry::new(code, &disk, format!("completed the task: {what}"));
    let run = move |running: Running| {
        let _claim = claim;
        // With the reservations that the targets report now.
        let known = || {
            runtime.block_on(refresh(&own));
            own.initiator().supervisor.known()
        };
        runtime.block_on(running.set_goal(&Goal::DiskWorkStarted));
        work(&disk, &known, &running)?;
        own.audit(&by, &entry, None);
        runtime.block_on(running.set_goal(&Goal::DiskWorkFinished));
        Ok(())
    };
    admin.tasks().spawn(task, |running| async {
        blocking(move || run(running)).await?
    })
}

/// The kernel name of a disk that a person names.
async fn found(admin: &Admin, name: String) -> Result<String> {
    let status = admin.initiator().supervisor.status(&name);
    if let Some(status) = status.filter(|status| status.device.is_none()) {
        return Err(problem!(
            Refused,
            "disk {name} has no block device: it is {}",
            status.state.words()
        )
        .next(format!("bring it online with `sanctum disk online {name}`")));
    }
    let found = admin.look(move |admin| {
        let known = admin.initiator().supervisor.known();
        disks::find(&name, &known).map_err(|error| look_trouble(&error))
    });
    found.await
}

async fn rescan(admin: Admin, name: String, by: By) -> Result<Rescanned> {
    admin.expected(&by)?;
    let disk = found(&admin, name).await?;
    let name = disk.clone();
    let before = admin.look_at_disks(move |admin| {
        let known = admin.initiator().supervisor.known();
        disks::look(&name, &known).map_err(|error| look_trouble(&error))
    });
    let before = before.await?;
    if let Some(known) = &before.known {
        let rescanned = admin.initiator().supervisor.rescan(&known.attachment).await;
        rescanned.map_err(|error| order_trouble(&error))?;
    }
    let after = blocking(move || {
        let known = admin.initiator().supervisor.known();
        disks::settle_partitions(&disk, &known).map_err(|error| look_trouble(&error))
    });
    let disk = after.await??;
    let next_step = (disk.size > before.size)
        .then(|| grow_step(&disk))
        .flatten();
    Ok(Rescanned {
        before: before.size,
        disk,
        next_step,
    })
}

/// What a person does after a disk has grown.
fn grow_step(disk: &Disk) -> Option<String> {
    let tool = |holds: &str, at: &str| match holds {
        "ext2" | "ext3" | "ext4" => format!("run `resize2fs {at}`"),
        "xfs" => "run `xfs_growfs MOUNTPOINT`".to_owned(),
        "LVM2_member" => format!("run `pvresize {at}`"),
        other => format!("resize {other} with its own tools"),
    };
    let path = disk.path.display();
    if let Some(last) = disk.partitions.iter().max_by_key(|part| part.start) {
        let holds = last.contents.holds.as_deref();
        let then = holds.map(|holds| tool(holds, &format!("/dev/{}", last.name)));
        let then = then
            .map(|then| format!(", then {then}"))
            .unwrap_or_default();
        return Some(format!(
            "extend partition {} with `growpart {path} {}` (or `echo ', +' | sfdisk -N {} --force {path}; partx -u \
             {path}`){then}",
            last.number, last.number, last.number
        ));
    }
    let holds = disk.contents.holds.as_deref()?;
    Some(tool(holds, &path.to_string()))
}

fn look_trouble(error: &LookError) -> Problem {
    let (code, next) = match error {
        LookError::Unknown(_) => (
            Code::NotFound,
            "list the disks with `sanctum disk list --all`",
        ),
        LookError::Partition { .. } => {
            (Code::InvalidRequest, "give the whole disk, not a partition")
        }
        LookError::Several { .. } => (
            Code::InvalidRequest,
            "give the kernel name of one disk, as shown by `sanctum disk list`",
        ),
        LookError::Tool { .. } => (
            Code::Refused,
            "check that the named program is installed and works, then try again",
        ),
        _ => (Code::Internal, "see the service log on this host"),
    };
    Problem::new(code, error.to_string()).next(next)
}

fn refused(refusal: &Refusal, text: String) -> Problem {
    let code = match refusal.in_use() {
        true => Code::InUse,
        false => Code::Refused,
    };
    Problem::new(code, text).next(refusal.next_step())
}

fn initialize_trouble(error: &InitializeError) -> Problem {
    let text = error.to_string();
    match error {
        InitializeError::Look(error) => look_trouble(error),
        InitializeError::Refused(refusal) => refused(refusal, text),
        InitializeError::Label(_) => {
            Problem::new(Code::InvalidRequest, text).next("choose another label")
        }
        InitializeError::Claim(_) => Problem::new(Code::Refused, text)
            .next("check what uses the disk with `sanctum disk list`, then try again"),
        InitializeError::Cancelled { .. } => Problem::new(Code::Cancelled, text),
        _ => {
            Problem::new(Code::Internal, text).next("check `sanctum disk list` and the system log")
        }
    }
}

fn wipe_trouble(error: &WipeError) -> Problem {
    let text = error.to_string();
    match error {
        WipeError::Look(error) => look_trouble(error),
        WipeError::Refused(refusal) => refused(refusal, text),
        WipeError::Claim(_) => Problem::new(Code::Refused, text)
            .next("check what uses the disk with `sanctum disk list`, then try again"),
        WipeError::Cancelled { .. } => Problem::new(Code::Cancelled, text),
        _ => {
            Problem::new(Code::Internal, text).next("check `sanctum disk list` and the system log")
        }
    }
}
