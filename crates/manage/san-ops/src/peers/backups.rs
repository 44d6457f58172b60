//! A cluster's snapshots and backups. It reaches only the volumes and repositories of its pools, and deletes only its own backups.

use api::backup::{BackupInfo, VmLabels};
use api::schedule::Retention;
use api::task::{ObjectType, Task, TaskKind, TaskObject};
use api::vm_backups::VmBackup;
use api::{Code, Problem, Result, problem};
use backup_jobs::{Job, VmDisk, sets};
use changes::{By, errors};
use iscsi_target::Signed;
use iscsi_target::snapshot::NewSnapshot;
use iscsi_target::snapshot::usage::rollback_growth;
use jiff::Timestamp;
use node::pool::SignedCall;
use peer_api::Encoded;
use peer_api::backups::{BackupOrder, Backups, Request, TaskRef};
use san_config::pool::Pool;
use san_config::snapshot::{Consistency, SnapshotInfo, SnapshotSpace};
use tasks::{NewTask, Running};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::following::{follow, is_own};
use crate::goal::Goal;
use crate::snapshots::{self, Creation, call};
use crate::{SanOps, limits, pools};

/// Verifies and performs a request of a member of `cluster`.
#[boxed::future]
pub async fn serve(ops: SanOps, cluster: String, call: SignedCall) -> Encoded {
    let (pool, request): (_, Request) =
        pools::verify(&ops, &cluster, peer_api::BACKUPS.name, &call)?;
    snapshots::service(&ops)?;
    let access = Access {
        by: pools::by(&pool),
        ops,
        cluster,
        pool,
    };
    request.serve(&access).await
}

/// A cluster's verified access to one pool.
#[derive(Clone)]
pub(crate) struct Access {
    pub(crate) ops: SanOps,
    pub(crate) cluster: String,
    pub(crate) pool: Pool,
    pub(crate) by: By,
}

impl Access {
    fn device(&self, volume: &str) -> Result<String> {
        pools::device_of(&self.ops, &self.pool, volume)
    }

    /// The disks of a VM can be in several pools of its cluster.
    pub(super) fn own_pool(&self, name: &str) -> Result<Pool> {
        let owner = |pool: &Pool| {
            pool.cluster
                .as_ref()
                .map(|owner| (owner.id.clone(), owner.public_key.clone()))
        };
        let current = self.ops.current()?;
        let mut pools = current.document.iscsi.pools.iter();
        let found = pools.find(|pool| pool.name == name && owner(pool) == owner(&self.pool));
        found.cloned().ok_or_else(|| {
            problem!(Refused, "pool {name} is not granted to this cluster")
                .next("check `sanctum pool list` on the SAN")
        })
    }

    fn own_labels<'a>(&self, backup: &'a BackupInfo) -> Option<&'a VmLabels> {
        backup.vm.as_ref().filter(|vm| vm.cluster == self.cluster)
    }

    /// A task of the cluster, whose failure is recorded as an event.
    fn task(&self, kind: TaskKind, objects: impl Into<Vec<TaskObject>>, what: &str) -> NewTask {
        let what = format!("{what} for cluster {}", self.cluster);
        let mut task = self.by.task(kind, objects, what);
        task.objects.push(ObjectType::Cluster.named(&self.cluster));
        task.alert(crate::backups::failure_event(kind), &self.pool.name)
    }

    fn find_task(&self, (id, tag): &TaskRef) -> Result<Option<Task>> {
        let mut all = self.ops.tasks().list().into_iter();
        // A node of release 30bc503b returns the description as the tag.
        match all.rfind(|task| task.uuid == *tag || (task.id, &task.what) == (*id, tag)) {
            Some(task) if !is_own(&task, &self.cluster) => Err(problem!(
                Forbidden,
                "the task does not belong to this cluster"
            )),
            found => Ok(found),
        }
    }

    /// Starts a task that waits for its turn in a repository.
    fn start_job<F>(
        &self,
        repository: String,
        mut task: NewTask,
        work: impl FnOnce(Self, Job, Running) -> F + Send + 'static,
    ) -> Result<Task>
    where
        F: Future<Output = Result<()>> + Send,
    {
        check_granted(&self.pool, &repository)?;
        task.objects.push(ObjectType::Repository.named(&repository));
        let own = self.clone();
        self.ops.tasks().spawn(task, |running| async move {
            let jobs = &own.ops.backups;
            let job = jobs.begin(&own.ops, &own.by, &repository, &running).await?;
            Box::pin(work(own, job, running)).await
        })
    }
}

impl Backups for Access {
    async fn snapshots(&self, volumes: Vec<String>) -> Result<Vec<Vec<SnapshotInfo>>> {
        let devices = volumes
            .iter()
            .map(|volume| self.device(volume))
            .collect::<Result<_>>()?;
        snapshots::check_files(&self.ops, devices).await?;
        let service = snapshots::service(&self.ops)?;
        let list = |volume: &String| {
            service
                .snapshots(&self.device(volume)?)
                .map_err(|error| errors::snapshot(&error))
        };
        volumes.iter().map(list).collect()
    }

    async fn snapshot(&self, volume: String, name: String) -> Result<Task> {
        let (own, devices) = (self.clone(), vec![self.device(&volume)?]);
        let what = format!("create snapshot {name} of device {}", devices[0]);
        let objects = snapshots::objects(&devices, &name);
        let task = self.task(TaskKind::Snapshot, objects, &what);
        let goal = Goal::Snapshot {
            devices: devices.clone(),
            name: name.clone(),
        };
        let quota = pools::reserve_snapshots(&self.ops, &devices).await?;
        let new = NewSnapshot {
            devices,
            name,
            ..NewSnapshot::default()
        };
        let creation = Creation::check(&self.ops, new, None).await?;
        self.ops.tasks().spawn(task, |running| async move {
            let _quota = quota;
            running.set_goal(&goal).await;
            creation.run(&own.ops, &own.by, &running).await
        })
    }

    async fn lock_snapshot(&self, volume: String, name: String, until: Timestamp) -> Result<()> {
        let (by, device) = (self.by.clone(), self.device(&volume)?);
        let locked = snapshots::lock(&self.ops, by, device, name, until);
        locked.await.map(drop)
    }

    async fn delete_snapshot(&self, volume: String, name: String, expired: bool) -> Result<()> {
        let snapshot = snapshots::find(&self.ops, &self.device(&volume)?, &name)?;
        match expired {
            true => snapshots::expire(&self.ops, &self.by, snapshot).await,
            false => snapshots::delete(&self.ops, &self.by, snapshot).await,
        }
    }

    async fn check_idle(
        &self,
        volume: String,
        snapshot: Option<String>,
    ) -> Result<Option<(u64, SnapshotSpace)>> {
        let (ops, device) = (&self.ops, pools::device(&self.ops, &self.pool, &volume)?);
        snapshots::service(ops)?
            .check_idle(&device.name, "roll back")
            .map_err(|error| errors::service(&error))?;
        let Some((image, name)) = device.backing.path().map(ToOwned::to_owned).zip(snapshot) else {
            return Ok(None);
        };
        let snapshot = snapshots::find(ops, &device.name, &name)?;
        pools::with_storage(ops, &self.pool, move |_| {
            Ok(rollback_growth(&image, &snapshot))
        })
        .await
    }

    async fn roll_back(&self, volume: String, name: String, fence: Box<Signed>) -> Result<Task> {
        let (own, device, epoch) = (self.clone(), self.device(&volume)?, fence.call.epoch);
        let object = format!("device {device} to snapshot {name} at epoch {epoch}");
        let objects = snapshots::objects(std::slice::from_ref(&device), &name);
        let task = self.task(TaskKind::RollBack, objects, &format!("roll back {object}"));
        self.ops.tasks().spawn(task, |running| async move {
            let (san, subject) = (snapshots::service(&own.ops)?, device.clone());
            let progress = crate::goal::rollback(&running, san, &device, &name).await;
            let rollback = call(&own.ops, |service| async move {
                service.advance(&fence).await?;
                service
                    .rollback_fenced(&device, &name, epoch, progress)
                    .await
            });
            rollback.await?;
            let done = format!("rolled back {object}");
            own.ops
                .record(&own.by, "snapshot-rolled-back", &subject, done);
            Ok(())
        })
    }

    async fn repositories(&self) -> Result<Vec<String>> {
        crate::backups::usable(&self.ops, &self.pool.repositories).await
    }

    async fn granted_repositories(&self) -> Result<Vec<(String, bool)>> {
        let is_connected = |name| backup_jobs::repository(&self.ops, name).is_ok();
        let names = self.pool.repositories.iter();
        Ok(names.map(|it| (it.clone(), is_connected(it))).collect())
    }

    async fn backups(&self, repository: String) -> Result<Vec<VmBackup>> {
        check_granted(&self.pool, &repository)?;
        let mut backups = self.ops.backups.list(&self.ops, &repository).await?;
        backups.retain(|backup| pools::may_read(&self.pool, backup));
        Ok(sets::complete(&backups))
    }

    /// The cut comes before the wait for the repository, because the guest is frozen now.
    async fn back_up(&self, order: Box<BackupOrder>) -> Result<Task> {
        let mut devices = Vec::new();
        for disk in &order.disks {
            let pool = self.own_pool(&disk.pool)?;
            check_granted(&pool, &order.repository)?;
            devices.push(pools::device_of(&self.ops, &pool, &disk.volume)?);
        }
        let names = devices.clone();
        let opened = call(&self.ops, |service| async move {
            service.temporary_snapshots(&names).await
        })
        .await?;
        let (report, thawed) = oneshot::channel();
        let what = format!("back up VM {} to repository {}", order.vm, order.repository);
        let objects = [ObjectType::Vm.named(&order.vm)];
        let mut task = self.task(TaskKind::BackUp, objects, &what);
        task.uuid = order
            .task
            .clone()
            .filter(|uuid| uuid.len() == 36 && self.find_task(&(0, uuid.clone())) == Ok(None));
        let repository = order.repository.clone();
        let cut = opened.first().map_or(0, |it| it.created.as_millisecond());
        let goal = Goal::Backup(repository.clone(), devices.clone(), cut..=cut, Vec::new());
        let task = self.start_job(repository, task, move |own, job, running| async move {
            running.set_goal(&goal).await;
            let consistency = match timeout(limits::THAW_REPORT_TIME, thawed).await {
                Ok(Ok(true)) => Consistency::Frozen,
                _ => Consistency::Crash,
            };
            let mut disks = Vec::new();
            for ((device, snapshot), disk) in devices.into_iter().zip(opened).zip(&order.disks) {
                let labels = VmLabels {
                    name: order.vm.clone(),
                    uuid: order.uuid.clone(),
                    cluster: own.cluster.clone(),
                    disk: disk.resource.clone(),
                    disks: order.disks.len(),
                    consistency,
                    schedule: order.schedule.clone(),
                };
                disks.push(VmDisk {
                    device,
                    labels,
                    snapshot,
                });
            }
            let service = snapshots::service(&own.ops)?;
            job.back_up_vm(service, disks, &order.definition, order.full)
                .await
        })?;
        let mut thaws = self.ops.schedules.thaws.lock();
        thaws.retain(|_, waiting| !waiting.is_closed());
        thaws.insert(task.id, report);
        Ok(task)
    }

    async fn thawed(&self, task: TaskRef, frozen: bool) -> Result<()> {
        let (task, thaws) = (self.find_task(&task)?, &self.ops.schedules.thaws);
        if let Some(waiting) = task.and_then(|task| thaws.lock().remove(&task.id)) {
            let _ = waiting.send(frozen);
        }
        Ok(())
    }

    async fn describe(&self, repository: String, id: String) -> Result<Task> {
        let objects = [ObjectType::Backup.named(&id)];
        let task = self.task(TaskKind::Restore, objects, &format!("read VM backup {id}"));
        self.start_job(repository, task, |own, job, _| async move {
            job.report_definition(&members(&own.pool, &job, &id).await?[0])
                .await
        })
    }

    async fn delete_backup(&self, repository: String, id: String) -> Result<Task> {
        let what = format!("delete VM backup {id}");
        let objects = [ObjectType::Backup.named(&id)];
        let task = self.task(TaskKind::Delete, objects, &what);
        self.start_job(repository.clone(), task, |own, job, running| async move {
            let members = members(&own.pool, &job, &id).await?;
            if !members
                .iter()
                .all(|backup| own.own_labels(backup).is_some())
            {
                let next = "delete it from that cluster, or with `sanctum backup prune` on the SAN";
                return Err(problem!(Refused, "another cluster made the backup").next(next));
            }
            let ids = members.iter().map(|it| it.id.clone()).collect();
            running.set_goal(&Goal::NoBackups(repository, ids)).await;
            job.prune(&members).await
        })
    }

    async fn expire(
        &self,
        repository: String,
        schedule: String,
        uuids: Vec<String>,
        keep: Retention,
    ) -> Result<Task> {
        let what = format!("delete old backups of VM schedule {schedule}");
        let objects = [ObjectType::VmSchedule.named(&schedule)];
        let task = self.task(TaskKind::Prune, objects, &what);
        let name = repository.clone();
        self.start_job(repository, task, move |own, job, running| async move {
            let is_own = |backup: &BackupInfo| {
                own.own_labels(backup).is_some_and(|vm| {
                    vm.schedule.as_ref() == Some(&schedule) && uuids.contains(&vm.uuid)
                })
            };
            let all = Vec::from_iter(job.list().await?.into_iter().filter(is_own));
            let expired = backup_jobs::catalog::expired(&all, &keep).into_iter();
            let goal = Goal::NoBackups(name, expired.map(|it| it.id).collect());
            running.set_goal(&goal).await;
            job.expire(&keep, &is_own).await
        })
    }

    async fn follow(&self, task: TaskRef, cancel: bool) -> Result<Task> {
        follow(&self.ops, self.find_task(&task)?, cancel).await
    }
}

pub(super) fn check_granted(pool: &Pool, repository: &str) -> Result<()> {
    if pool.repositories.iter().any(|name| name == repository) {
        return Ok(());
    }
    let name = &pool.name;
    let what = format!("repository {repository} is not granted to pool {name}");
    Err(Problem::new(Code::Refused, what).next(format!(
        "run `sanctum pool set {name} --repository {repository}` on the SAN"
    )))
}

/// The disks in the backup of a VM; at least one.
async fn members(pool: &Pool, job: &Job, id: &str) -> Result<Vec<BackupInfo>> {
    let mut backups = job.list().await?;
    backups.retain(|backup| pools::may_read(pool, backup) && backup.group.as_deref() == Some(id));
    if backups.is_empty() {
        return Err(problem!(NotFound, "VM backup {id} does not exist")
            .next("see `sanctum vm backup list`"));
    }
    Ok(backups)
}
