//! Creates and deletes snapshots, for requests and for schedules.

pub(crate) mod script;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::snapshot::SnapshotEstimate;
use api::task::{ObjectType, TaskObject};
use api::{Code, Problem, Result, problem};
pub(crate) use changes::errors::snapshot as problem;
use changes::{Admin, By};
use iscsi_target::Service;
use iscsi_target::snapshot::{NewSnapshot, Progress, SnapshotError};
use jiff::{SignedDuration, Timestamp};
use san_config::snapshot::{Consistency, SnapshotInfo};
use settings::limits::LOCK_DAYS_MAX;
use tasks::Running;
use tokio::sync::oneshot;

use self::script::Script;

/// Reports progress to a task, and cancels with it.
pub(crate) fn progress(running: &Running) -> Progress {
    let running = running.clone();
    Arc::new(move |done, total| running.progress(done, total))
}

pub(crate) fn service(admin: &Admin) -> Result<&Service> {
    admin.san().running().ok_or_else(|| {
        problem!(NotFound, "this host has no devices").next("run the command on the SAN")
    })
}

/// Runs an operation of the iSCSI service on that service's runtime.
pub(crate) async fn call<T, F>(admin: &Admin, operation: impl FnOnce(Service) -> F) -> Result<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T, SnapshotError>> + Send + 'static,
{
    admin.step("call the data path").await?;
    let operation = Box::pin(operation(service(admin)?.clone()));
    let result = admin.ask(operation).await;
    let _ = admin.step("report the result").await;
    result.map_err(|error| problem(&error))
}

/// Checks for lost snapshot files, and measures the free space.
pub(crate) async fn refresh(admin: &Admin) {
    if let Some(service) = admin.san().running().cloned() {
        admin
            .ask(async move { service.refresh_snapshots().await })
            .await;
    }
}

/// Like [`refresh`] for `devices`, but fails if the result is unknown.
pub(crate) async fn check_files(admin: &Admin, devices: Vec<String>) -> Result<()> {
    let service = service(admin)?.clone();
    let checked = admin.ask(async move { service.check_snapshot_files(&devices).await });
    checked.await.map_err(|error| problem(&error))
}

pub(crate) fn find(admin: &Admin, device: &str, name: &str) -> Result<SnapshotInfo> {
    service(admin)?
        .snapshot(device, name)
        .map_err(|error| problem(&error))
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
    ) -> Result<Self> {
        let check =
            |service: Service| async move { service.check_snapshot(&new).await.map(|()| new) };
        let new = call(admin, check).await?;
        let script = match script {
            Some(name) => Some(Script::claim(admin, name, &new.name, &new.devices).await?),
            None => None,
        };
        Ok(Self { new, script })
    }

    pub(crate) async fn run(self, admin: &Admin, by: &By, running: &Running) -> Result<()> {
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
                return Err(problem!(Cancelled, "the snapshot was canceled"));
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
            admin.record(by, "snapshot-created", &device, what);
        }
        after.map_err(|problem| problem.detail("the snapshot is complete"))
    }
}

/// While this file exists, no snapshot of the pool expires.
pub(crate) fn hold_file(data_dir: &Path, pool_id: &str) -> PathBuf {
    data_dir.join(format!("pool-{pool_id}.keep-snapshots"))
}

/// Refuses to expire a snapshot of a pool that has lost writes, until the administrator has checked its disks.
async fn check_not_held(admin: &Admin, device: &str) -> Result<()> {
    let current = admin.current()?;
    let Some(pool) = current.document.iscsi.pool_of(device) else {
        return Ok(());
    };
    let hold = hold_file(admin.data_dir().path(), &pool.id);
    let advice = format!(
        "check or restore its disks, then delete {} on the SAN",
        hold.display()
    );
    if admin
        .look(move |_| Ok(hold.try_exists().unwrap_or(true)))
        .await?
    {
        return Err(problem!(
            Refused,
            "old snapshots are kept because the NFS server of pool {} has lost writes",
            pool.name
        )
        .next(advice));
    }
    Ok(())
}

/// Deletes a snapshot for a retention policy. Every expiry of a snapshot passes this function.
pub(crate) async fn expire(admin: &Admin, by: &By, snapshot: SnapshotInfo) -> Result<()> {
    if is_expiry_suspended(admin).await {
        let what = "old snapshots are kept because the SAN's clock jumped";
        return Err(Problem::new(Code::Refused, what).next(admin.how_to_resume_expiry()));
    }
    check_not_held(admin, &snapshot.device).await?;
    delete(admin, by, snapshot).await
}

pub(crate) async fn delete(admin: &Admin, by: &By, snapshot: SnapshotInfo) -> Result<()> {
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
    let done = format!("deleted {object}");
    admin.record(by, "snapshot-deleted", &subject, done);
    Ok(())
}

/// Refuses to delete a device that a schedule uses, or whose snapshots would be lost with it.
pub(crate) fn check_device_removal(admin: &Admin, device: &str, delete_file: bool) -> Result<()> {
    let refused = |why: String| problem!(InUse, "cannot delete device {device}: {why}");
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
    let is_absent = || admin.san().device(device).is_some_and(|it| it.size == 0);
    if snapshots.is_empty() || image_stays || !delete_file && is_absent() {
        return Ok(());
    }
    Err(refused("it has snapshots".to_owned()).next(format!(
        "delete them first with `sanctum snapshot delete {device} --all`"
    )))
}

/// The objects of a task on the snapshot `name` of some devices.
pub(crate) fn objects(devices: &[String], name: &str) -> Vec<TaskObject> {
    let devices = ObjectType::Device.each(devices);
    devices.chain([ObjectType::Snapshot.named(name)]).collect()
}

/// Keeps a snapshot from being deleted before `until`.
pub(crate) async fn lock(
    admin: &Admin,
    by: By,
    device: String,
    name: String,
    until: Timestamp,
) -> Result<SnapshotInfo> {
    let object = format!("snapshot {name} of device {device} until {until:.0}");
    let length = until.duration_since(Timestamp::now());
    if !length.is_positive() || length > SignedDuration::from_hours(24 * i64::from(LOCK_DAYS_MAX)) {
        let what = format!(
            "cannot lock {object}: a lock must end in the future, within {LOCK_DAYS_MAX} days"
        );
        return Err(Problem::new(Code::InvalidRequest, what).next("check the date"));
    }
    // No settings change may delete the device between its check for locks and its commit.
    let locked = admin.alone(move |admin| async move {
        admin.expected(&by)?;
        let lock = call(&admin, |service| async move {
            service.lock_snapshot(&device, &name, until).await
        });
        let locked = lock.await?;
        let done = format!("locked {object}");
        admin.record(&by, "snapshot-locked", &locked.device, done);
        Ok(locked)
    });
    locked.await
}

/// The size and duration of a new snapshot.
pub(crate) async fn estimate(admin: &Admin, device: String) -> Result<SnapshotEstimate> {
    let estimate = async move |san: Service| san.estimate_snapshot(&device).await;
    call(admin, estimate).await
}

/// Deletes the internal snapshots of an RBD device. Fails if it has others.
pub(crate) async fn prepare_image_removal(admin: &Admin, device: String) -> Result<()> {
    let prepare = async move |san: Service| san.prepare_image_removal(&device).await;
    call(admin, prepare).await
}
