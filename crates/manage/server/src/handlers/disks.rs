//! `/disks`: the disks of this host.

use api::initiator::{AttachmentView, Disk, DiskQuery, Initialize, Known, Rescanned, Wipe};
use api::operations::table as op;
use api::view::Task;
use api::{Code, Problem};
use attach::disks::{self, InitializeError, LookError, Refusal, WipeError};
use axum::Json;
use axum::extract::State;
use changes::{Admin, By};
use services::attachments::order_trouble;
use tasks::{Running, blocking};

use super::initiator::{deed, no_attachment, view};
use crate::extract::{Body, Names, Params};
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::disks(), list)
        .on(op::disk_online(), online)
        .on(op::disk_offline(), offline)
        .on(op::initialize_disk(), initialize)
        .on(op::wipe_disk(), wipe)
        .on(op::rescan_disk(), rescan)
}

async fn list(
    State(admin): State<Admin>,
    Params(DiskQuery { all }): Params<DiskQuery>,
) -> Answer<Vec<Disk>> {
    refresh(&admin).await;
    let listed = admin.look_at_disks(move |admin| {
        let known = admin.initiator().supervisor.known();
        disks::list(&known, all).map_err(|error| look_trouble(&error))
    });
    Ok(Json(listed.await?))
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
async fn attachment(admin: &Admin, name: String) -> Result<String, Problem> {
    if admin
        .current()?
        .document
        .initiator
        .attachment(&name)
        .is_some()
    {
        return Ok(name);
    }
    let found = admin.look(move |admin| {
        let known = admin.initiator().supervisor.known();
        let disk = disks::find(&name, &known).map_err(|error| look_trouble(&error))?;
        let unit = known.into_iter().find(|unit| unit.device == disk);
        unit.map(|unit| unit.attachment).ok_or_else(|| {
            let what = format!("disk {disk} is not attached by this host's initiator");
            Problem::new(Code::Refused, what)
                .next("only attached LUNs can be set online or offline; list them with `sanctum initiator list`")
        })
    });
    found.await
}

async fn online(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
) -> Answer<AttachmentView> {
    admin.expected(&by)?;
    let id = attachment(&admin, name).await?;
    let online = admin.initiator().supervisor.online(&id).await;
    online.map_err(|error| order_trouble(&error))?;
    super::initiator::settled(&admin, &id).await;
    admin.audit(
        &by,
        &deed(
            "disk-taken-online",
            &id,
            format!("brought disk {id} online"),
        ),
        None,
    );
    shown(&admin, &id)
}

async fn offline(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
) -> Answer<AttachmentView> {
    admin.expected(&by)?;
    let id = attachment(&admin, name).await?;
    let offline = admin.initiator().supervisor.offline(&id).await;
    offline.map_err(|error| order_trouble(&error))?;
    admin.audit(
        &by,
        &deed("disk-taken-offline", &id, format!("took disk {id} offline")),
        None,
    );
    shown(&admin, &id)
}

fn shown(admin: &Admin, id: &str) -> Answer<AttachmentView> {
    let current = admin.current()?;
    let at = current.document.initiator.attachment(id);
    let at = at.ok_or_else(|| no_attachment(id))?;
    Ok(Json(view(admin, at)))
}

/// What is known of attachments, with the reservations as the targets tell them now. Blocks: on
/// threads that may.
fn asked_again(admin: &Admin, runtime: &tokio::runtime::Handle) -> Vec<Known> {
    runtime.block_on(refresh(admin));
    admin.initiator().supervisor.known()
}

async fn initialize(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
    Body(how): Body<Initialize>,
) -> Answer<Task> {
    admin.expected(&by)?;
    let disk = found(&admin, name).await?;
    let wish = disks::Initialize {
        file_system: how.file_system,
        label: how.label,
        destroy: how.destroy_data,
        expect_size: how.expect_size,
    };
    let what = format!("initialize disk {disk}");
    let runtime = tokio::runtime::Handle::current();
    run(
        &admin,
        by,
        "disk-initialized",
        disk,
        what,
        move |admin, disk, running| {
            let known = || asked_again(admin, &runtime);
            let mut tell = |step: &'static str| running.step(step);
            let made = disks::initialize(disk, &known, &wish, &mut tell);
            let made = made.map_err(|error| initialize_trouble(&error))?;
            running.initialized(made);
            Ok(())
        },
    )
    .await
}

async fn wipe(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
    Body(how): Body<Wipe>,
) -> Answer<Task> {
    admin.expected(&by)?;
    let disk = found(&admin, name).await?;
    let wish = disks::Wipe {
        destroy: how.destroy_data,
        expect_size: how.expect_size,
        zeroing: how.zeroing,
    };
    let what = format!("wipe disk {disk}");
    let runtime = tokio::runtime::Handle::current();
    run(
        &admin,
        by,
        "disk-wiped",
        disk,
        what,
        move |admin, disk, running| {
            let known = || asked_again(admin, &runtime);
            let mut tell = |done, total| running.progress(done, total);
            let wiped = disks::wipe(disk, &known, &wish, &mut tell);
            wiped.map(drop).map_err(|error| wipe_trouble(&error))
        },
    )
    .await
}

/// Runs long work on a disk as a task, one at a time for each disk.
async fn run(
    admin: &Admin,
    by: By,
    code: &'static str,
    disk: String,
    what: String,
    work: impl FnOnce(&Admin, &str, &Running) -> Result<(), Problem> + Send + 'static,
) -> Answer<Task> {
    let claim = admin.working_on(&disk).ok_or_else(|| {
        Problem::new(
            Code::Busy,
            format!("another operation on disk {disk} is in progress"),
        )
        .next("wait for it to finish, then try again")
    })?;
    let (running, task) = admin.tasks().begin(what.clone(), 0)?;
    let admin = admin.clone();
    boxed::spawn(async move {
        let at = admin.clone();
        let subject = disk.clone();
        // When the work panics, `running` is dropped there, which ends the task as failed.
        let worked = blocking(move || {
            let done = work(&at, &disk, &running);
            (running, done)
        });
        let Ok((running, done)) = worked.await else {
            return;
        };
        drop(claim);
        if done.is_ok() {
            admin.audit(
                &by,
                &deed(code, &subject, format!("completed the task: {what}")),
                None,
            );
        }
        let generation = admin
            .current()
            .map_or(0, |current| current.generation.number);
        running.end(done.map(|()| generation));
    });
    Ok(Json(task))
}

/// The kernel name of a disk that a person names.
async fn found(admin: &Admin, name: String) -> Result<String, Problem> {
    let status = admin.initiator().supervisor.status(&name);
    if let Some(status) = status.filter(|status| status.device.is_none()) {
        let what = format!(
            "disk {name} has no block device: it is {}",
            status.state.words()
        );
        return Err(Problem::new(Code::Refused, what)
            .next(format!("bring it online with `sanctum disk online {name}`")));
    }
    let found = admin.look(move |admin| {
        let known = admin.initiator().supervisor.known();
        disks::find(&name, &known).map_err(|error| look_trouble(&error))
    });
    found.await
}

async fn rescan(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
) -> Answer<Rescanned> {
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
    Ok(Json(Rescanned {
        before: before.size,
        disk,
        next_step,
    }))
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
