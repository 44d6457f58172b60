//! Creates and deletes snapshots, for requests and for schedules.

pub(crate) mod script;

use std::sync::Arc;

use api::{Code, Problem};
pub(crate) use changes::errors::snapshot as problem;
use changes::{Admin, AuditEntry, By};
use events::Draft;
use iscsi_target::Service;
use iscsi_target::snapshot::{NewSnapshot, Progress, SnapshotError};
use san_config::snapshot::{Consistency, SnapshotInfo};
use tasks::Running;
use tokio::sync::oneshot;

use self::script::Script;

/// Reports progress to a task, and cancels with it.
pub(crate) fn progress(running: &Arc<Running>) -> Progress {
    let running = Arc::clone(running);
    Arc::new(move |done, total| running.progress(done, total))
}

/// Ends a task that does not change the settings.
pub(crate) fn finish(admin: &Admin, running: &Running, result: Result<(), Problem>) {
    running.finish(result.and_then(|()| Ok(admin.current()?.generation.number)));
}

pub(crate) fn service(admin: &Admin) -> Result<&Service, Problem> {
    admin.san().running().ok_or_else(|| {
        Problem::new(Code::NotFound, "this host has no devices").next("run the command on the SAN")
    })
}

/// Runs an operation of the iSCSI service on that service's runtime.
pub(crate) async fn call<T, F>(
    admin: &Admin,
    operation: impl FnOnce(Service) -> F,
) -> Result<T, Problem>
where
    T: Send + 'static,
    F: Future<Output = Result<T, SnapshotError>> + Send + 'static,
{
    let operation = Box::pin(operation(service(admin)?.clone()));
    admin.ask(operation).await.map_err(|error| problem(&error))
}

/// Checks for lost snapshot files, and measures the free space.
pub(crate) async fn refresh(admin: &Admin) {
    if let Some(service) = admin.san().running().cloned() {
        admin
            .ask(async move { service.refresh_snapshots().await })
            .await;
    }
}

pub(crate) fn find(admin: &Admin, device: &str, name: &str) -> Result<SnapshotInfo, Problem> {
    service(admin)?
        .snapshot(device, name)
        .map_err(|error| problem(&error))
}

/// Records what the caller did to a device.
pub(crate) fn audit(admin: &Admin, by: &By, code: &'static str, device: &str, what: String) {
    let subject = device.to_owned();
    admin.audit(
        by,
        &AuditEntry {
            code,
            subject,
            what,
        },
        None,
    );
}

/// Records a failure, unless the operation was canceled.
pub(crate) fn record_failure(
    admin: &Admin,
    code: &'static str,
    subject: &str,
    what: &str,
    problem: &Problem,
) {
    if problem.code != Code::Cancelled {
        let mut draft = Draft::error(code, subject, what).cause(&problem.what);
        if !problem.next_step.is_empty() {
            draft = draft.next_step(&problem.next_step);
        }
        admin.events().record(draft);
    }
}

/// Whether a clock jump has suspended expiry. An unknown answer counts as yes.
pub(crate) async fn is_expiry_suspended(admin: &Admin) -> bool {
    admin
        .look(|admin| Ok(admin.check_clock()))
        .await
        .unwrap_or(true)
}

/// A snapshot request that has passed the checks.
pub(crate) struct Creation {
    new: NewSnapshot,
    script: Option<Script>,
}

impl Creation {
    pub(crate) async fn check(
        admin: &Admin,
        new: NewSnapshot,
        script: Option<&str>,
    ) -> Result<Self, Problem> {
        let check =
            |service: Service| async move { service.check_snapshot(&new).await.map(|()| new) };
        let new = call(admin, check).await?;
        let script = match script {
            Some(name) => Some(Script::claim(admin, name, &new.name, &new.devices).await?),
            None => None,
        };
        Ok(Self { new, script })
    }

    pub(crate) async fn run(
        self,
        admin: &Admin,
        by: &By,
        running: &Arc<Running>,
    ) -> Result<(), Problem> {
        let Self { mut new, script } = self;
        if let Some(script) = &script
            && script.before(admin, running).await?
        {
            new.labels.consistency = Consistency::Frozen;
        }
        let (progress, (cut, was_cut)) = (progress(running), oneshot::channel());
        let wanted = running.step("saving");
        let create = async move {
            if !wanted {
                return Err(Problem::new(Code::Cancelled, "the snapshot was canceled"));
            }
            call(admin, |service| async move {
                service.create_snapshot(new, progress, Some(cut)).await
            })
            .await
        };
        let after = async {
            // A failure before the cut closes the channel.
            let _ = was_cut.await;
            match script {
                Some(script) => script.after(admin).await,
                None => Ok(()),
            }
        };
        let (created, after) = tokio::join!(create, after);
        for SnapshotInfo { device, name, .. } in created? {
            let what = format!("created snapshot {name} of device {device}");
            audit(admin, by, "snapshot-created", &device, what);
        }
        after.map_err(|problem| problem.detail("the snapshot is complete"))
    }
}

/// Deletes a snapshot for a retention policy. Every expiry of a snapshot passes this function.
pub(crate) async fn expire(admin: &Admin, by: &By, snapshot: SnapshotInfo) -> Result<(), Problem> {
    if is_expiry_suspended(admin).await {
        let what = "old snapshots are kept because the SAN's clock jumped";
        return Err(Problem::new(Code::Refused, what).next(admin.how_to_resume_expiry()));
    }
    delete(admin, by, snapshot).await
}

pub(crate) async fn delete(admin: &Admin, by: &By, snapshot: SnapshotInfo) -> Result<(), Problem> {
    let SnapshotInfo {
        device,
        name,
        locked_until,
        ..
    } = snapshot;
    let object = format!("snapshot {name} of device {device}");
    if locked_until.is_some() && admin.look(|admin| Ok(admin.check_clock())).await? {
        let what =
            format!("cannot delete {object}: it stays locked because the system clock jumped");
        return Err(Problem::new(Code::Refused, what).next(admin.how_to_resume_expiry()));
    }
    let subject = device.clone();
    call(admin, |service| async move {
        service.delete_snapshot(&device, &name).await
    })
    .await
    .map_err(|problem| match problem.code {
        Code::InUse => problem
            .next("wait for the task to end, or end the export with `sanctum snapshot unexport`"),
        _ => problem,
    })?;
    audit(
        admin,
        by,
        "snapshot-deleted",
        &subject,
        format!("deleted {object}"),
    );
    Ok(())
}

/// Refuses to delete a device that a schedule uses, or whose snapshots would be lost with it.
pub(crate) fn check_device_removal(
    admin: &Admin,
    device: &str,
    delete_file: bool,
) -> Result<(), Problem> {
    let refused =
        |why: String| Problem::new(Code::InUse, format!("cannot delete device {device}: {why}"));
    let document = &admin.current()?.document;
    let mut snapshots = admin.snapshots();
    snapshots.retain(|snapshot| snapshot.device == device);
    let locks = snapshots
        .iter()
        .filter_map(|snapshot| Some((snapshot.locked_until?, &snapshot.name)));
    if let Some((until, name)) = locks
        .max()
        .filter(|(until, _)| *until > jiff::Timestamp::now())
    {
        return Err(
            refused(format!("its snapshot {name} is locked until {until:.0}"))
                .next("wait until the lock ends"),
        );
    }
    let mut schedules = document.schedules.iter();
    if let Some(schedule) =
        schedules.find(|schedule| schedule.devices.iter().any(|name| name == device))
    {
        let name = &schedule.name;
        return Err(refused(format!("schedule {name} uses it")).next(format!(
            "change the schedule, or delete it with `sanctum schedule delete {name}`"
        )));
    }
    let backing = document.iscsi.device(device).map(|device| &device.backing);
    let image_stays = !delete_file
        && matches!(
            backing,
            Some(san_config::Backing::Image { .. } | san_config::Backing::Rbd { .. })
        );
    // The snapshots of a disk that cannot be opened cannot be deleted. They stay in the data directory.
    let is_absent = || {
        admin
            .san()
            .devices()
            .iter()
            .any(|live| live.name == device && live.size == 0)
    };
    if snapshots.is_empty() || image_stays || !delete_file && is_absent() {
        return Ok(());
    }
    Err(refused("it has snapshots".to_owned()).next(format!(
        "delete them first with `sanctum snapshot delete {device} --all`"
    )))
}
