//! The SAN's side. A cluster reaches only the volumes and repositories of its pools, and deletes only its own backups.

use std::sync::Arc;

use api::backup::{BackupInfo, VmLabels};
use api::schedule::Retention;
use api::view::Task;
use api::{Code, Problem};
use axum::body::Bytes;
use backup_jobs::{Job, VmDisk, sets};
use changes::{By, errors};
use futures_util::future::BoxFuture;
use iscsi_target::Signed;
use iscsi_target::snapshot::NewSnapshot;
use iscsi_target::snapshot::usage::rollback_growth;
use node::trust::Caller;
use san_config::pool::Pool;
use san_config::snapshot::Consistency;
use serde_json::{Value, json};
use tasks::Running;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::limits;
use super::remote::{BackupOrder, ROUTE, Request, TaskRef};
use crate::app::App;
use crate::snapshots::{self, Creation, call};
use crate::{pools, vm_snapshot};

type Work = BoxFuture<'static, Result<(), Problem>>;

/// Verifies and performs a request.
pub(crate) async fn perform(
    app: App,
    caller: Caller,
    cluster: String,
    body: Bytes,
) -> Result<Value, Problem> {
    let (pool, request) = pools::verify(&app, &caller, &cluster, ROUTE, &body)?;
    let by = pools::by(&pool);
    Access {
        app,
        cluster,
        pool,
        by,
    }
    .perform(request)
    .await
}

/// A cluster's verified access to one pool.
#[derive(Clone)]
struct Access {
    app: App,
    cluster: String,
    pool: Pool,
    by: By,
}

impl Access {
    fn granted_repositories(&self) -> Vec<(&String, bool)> {
        let names = self.pool.repositories.iter();
        Vec::from_iter(names.map(|name| (name, backup_jobs::repository(&self.app, name).is_ok())))
    }

    async fn perform(&self, request: Request) -> Result<Value, Problem> {
        let app = &self.app;
        let service = snapshots::service(app)?;
        let device = |volume: &str| pools::device_of(app, &self.pool, volume);
        Ok(match request {
            Request::Snapshots { volumes } => {
                snapshots::refresh(app).await;
                let list = |volume: &String| {
                    service
                        .snapshots(&device(volume)?)
                        .map_err(|error| errors::snapshot(&error))
                };
                json!(volumes.iter().map(list).collect::<Result<Vec<_>, _>>()?)
            }
            Request::Snapshot { volume, name } => {
                json!(self.snapshot(device(&volume)?, name).await?)
            }
            Request::DeleteSnapshot {
                volume,
                name,
                expired,
            } => {
                let snapshot = snapshots::find(app, &device(&volume)?, &name)?;
                match expired {
                    true => snapshots::expire(app, &self.by, snapshot).await?,
                    false => snapshots::delete(app, &self.by, snapshot).await?,
                }
                Value::Null
            }
            Request::CheckIdle { volume, snapshot } => {
                self.check_idle(&device(&volume)?, snapshot).await?
            }
            Request::RollBack {
                volume,
                name,
                fence,
            } => json!(self.roll_back(device(&volume)?, name, *fence)?),
            Request::Repositories => {
                json!(crate::backups::usable(app, &self.pool.repositories).await?)
            }
            Request::GrantedRepositories => json!(self.granted_repositories()),
            Request::Backups { repository } => {
                check_granted(&self.pool, &repository)?;
                let mut backups = app.backups().list(app, &repository).await?;
                backups.retain(|backup| pools::may_read(&self.pool, backup));
                json!(sets::complete(&backups))
            }
            Request::BackUp(order) => json!(self.back_up(*order).await?),
            Request::Thawed { task, frozen } => {
                self.check_task(&task)?;
                if let Some(waiting) = app.schedules().thaws.lock().remove(&task) {
                    let _ = waiting.send(frozen);
                }
                Value::Null
            }
            Request::Describe { repository, id } => json!(self.describe(repository, id)?),
            Request::DeleteBackup { repository, id } => json!(self.delete_backup(repository, id)?),
            Request::Expire {
                repository,
                schedule,
                uuids,
                keep,
            } => json!(self.expire(repository, schedule, uuids, keep)?),
            Request::Follow { task, cancel } => {
                self.check_task(&task)?;
                json!(vm_snapshot::san::follow(app, &task.1, task.0, cancel).await?)
            }
        })
    }

    async fn check_idle(&self, device: &str, snapshot: Option<String>) -> Result<Value, Problem> {
        let app = &self.app;
        snapshots::service(app)?
            .check_idle(device, "roll back")
            .map_err(|error| errors::service(&error))?;
        let image = app
            .current()?
            .document
            .iscsi
            .device(device)
            .and_then(|device| device.backing.path())
            .map(ToOwned::to_owned);
        let Some((image, name)) = image.zip(snapshot) else {
            return Ok(Value::Null);
        };
        let snapshot = snapshots::find(app, device, &name)?;
        pools::with_storage(app, &self.pool, move |_| {
            Ok(json!(rollback_growth(&image, &snapshot)))
        })
        .await
    }

    /// The disks of a VM can be in several pools of its cluster.
    fn own_pool(&self, name: &str) -> Result<Pool, Problem> {
        let owner = |pool: &Pool| {
            pool.cluster
                .as_ref()
                .map(|owner| (owner.id.clone(), owner.public_key.clone()))
        };
        let current = self.app.current()?;
        let found = current
            .document
            .iscsi
            .pools
            .iter()
            .find(|pool| pool.name == name && owner(pool) == owner(&self.pool));
        found.cloned().ok_or_else(|| {
            Problem::new(
                Code::Refused,
                format!("pool {name} is not granted to this cluster"),
            )
            .next("check `sanctum pool list` on the SAN")
        })
    }

    fn task_name(&self, what: &str) -> String {
        format!("{what} for cluster {}", self.cluster)
    }

    fn check_task(&self, (_, what): &TaskRef) -> Result<(), Problem> {
        match what.ends_with(&self.task_name("")) {
            true => Ok(()),
            false => Err(Problem::new(
                Code::Forbidden,
                "the task does not belong to this cluster",
            )),
        }
    }

    /// Starts a task, whose failure is recorded as the event `failed`.
    fn start(
        &self,
        what: &str,
        failed: &'static str,
        work: impl FnOnce(Self, Arc<Running>) -> Work,
    ) -> Result<Task, Problem> {
        let (running, task) = self.app.tasks().begin(self.task_name(what), 0)?;
        let (running, what, own) = (Arc::new(running), format!("Cannot {what}"), self.clone());
        let work = work(self.clone(), Arc::clone(&running));
        boxed::spawn(async move {
            let result = work.await;
            if let Err(problem) = &result {
                snapshots::record_failure(&own.app, failed, &own.pool.name, &what, problem);
            }
            snapshots::finish(&own.app, &running, result);
        });
        Ok(task)
    }

    /// Starts a task that waits for its turn in a repository.
    fn start_job(
        &self,
        repository: String,
        what: &str,
        failed: &'static str,
        work: impl FnOnce(Self, Job) -> Work + Send + 'static,
    ) -> Result<Task, Problem> {
        check_granted(&self.pool, &repository)?;
        self.start(what, failed, |own, running| {
            Box::pin(async move {
                let job = own
                    .app
                    .backups()
                    .begin(&own.app, &own.by, &repository, &running)
                    .await?;
                work(own, job).await
            })
        })
    }

    async fn snapshot(&self, device: String, name: String) -> Result<Task, Problem> {
        let what = format!("create snapshot {name} of device {device}");
        let new = NewSnapshot {
            devices: vec![device],
            name,
            ..NewSnapshot::default()
        };
        let quota = pools::reserve_snapshots(&self.app, &new.devices).await?;
        let creation = Creation::check(&self.app, new, None).await?;
        self.start(&what, "snapshot-failed", |own, running| {
            Box::pin(async move {
                let _quota = quota;
                creation.run(&own.app, &own.by, &running).await.map(drop)
            })
        })
    }

    fn roll_back(&self, device: String, name: String, fence: Signed) -> Result<Task, Problem> {
        let object = format!(
            "device {device} to snapshot {name} at epoch {}",
            fence.call.epoch
        );
        self.start(
            &format!("roll back {object}"),
            "rollback-failed",
            |own, running| {
                Box::pin(async move {
                    let (progress, subject) = (snapshots::progress(&running), device.clone());
                    call(&own.app, |service| async move {
                        service.advance(&fence).await?;
                        service
                            .rollback_fenced(&device, &name, fence.call.epoch, progress)
                            .await
                    })
                    .await?;
                    snapshots::audit(
                        &own.app,
                        &own.by,
                        "snapshot-rolled-back",
                        &subject,
                        format!("rolled back {object}"),
                    );
                    Ok(())
                })
            },
        )
    }

    /// The cut comes before the wait for the repository, because the guest is frozen now.
    async fn back_up(&self, order: BackupOrder) -> Result<Task, Problem> {
        let mut devices = Vec::new();
        for disk in &order.disks {
            let pool = self.own_pool(&disk.pool)?;
            check_granted(&pool, &order.repository)?;
            devices.push(pools::device_of(&self.app, &pool, &disk.volume)?);
        }
        let names = devices.clone();
        let opened = call(&self.app, |service| async move {
            service.temporary_snapshots(&names).await
        })
        .await?;
        let (report, thawed) = oneshot::channel();
        let what = format!("back up VM {} to repository {}", order.vm, order.repository);
        let task = self.start_job(
            order.repository.clone(),
            &what,
            "backup-failed",
            move |own, job| {
                Box::pin(async move {
                    let consistency = match timeout(limits::THAW_REPORT_TIME, thawed).await {
                        Ok(Ok(true)) => Consistency::Frozen,
                        _ => Consistency::Crash,
                    };
                    let mut disks = Vec::new();
                    for ((device, snapshot), disk) in
                        devices.into_iter().zip(opened).zip(&order.disks)
                    {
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
                    job.back_up_vm(
                        snapshots::service(&own.app)?,
                        disks,
                        &order.definition,
                        order.full,
                    )
                    .await
                })
            },
        )?;
        let mut thaws = self.app.schedules().thaws.lock();
        thaws.retain(|_, waiting| !waiting.is_closed());
        thaws.insert((task.id, task.what.clone()), report);
        Ok(task)
    }

    fn describe(&self, repository: String, id: String) -> Result<Task, Problem> {
        self.start_job(
            repository,
            &format!("read VM backup {id}"),
            "restore-failed",
            |own, job| {
                Box::pin(async move {
                    job.report_definition(&members(&own.pool, &job, &id).await?[0])
                        .await
                })
            },
        )
    }

    fn delete_backup(&self, repository: String, id: String) -> Result<Task, Problem> {
        self.start_job(repository, &format!("delete VM backup {id}"), "repository-prune-failed", |own, job| Box::pin(async move {
            let members = members(&own.pool, &job, &id).await?;
            if !members.iter().all(|backup| own.own_labels(backup).is_some()) {
                return Err(Problem::new(Code::Refused, "another cluster made the backup")
                    .next("delete it from that cluster, or with `sanctum backup prune` on the SAN"));
            }
            job.prune(&members).await
        }))
    }

    fn expire(
        &self,
        repository: String,
        schedule: String,
        uuids: Vec<String>,
        keep: Retention,
    ) -> Result<Task, Problem> {
        let what = format!("delete old backups of VM schedule {schedule}");
        self.start_job(
            repository,
            &what,
            "repository-prune-failed",
            move |own, job| {
                Box::pin(async move {
                    let is_own = |backup: &BackupInfo| {
                        own.own_labels(backup).is_some_and(|vm| {
                            vm.schedule.as_ref() == Some(&schedule) && uuids.contains(&vm.uuid)
                        })
                    };
                    job.expire(&keep, &is_own).await
                })
            },
        )
    }

    fn own_labels<'a>(&self, backup: &'a BackupInfo) -> Option<&'a VmLabels> {
        backup.vm.as_ref().filter(|vm| vm.cluster == self.cluster)
    }
}

fn check_granted(pool: &Pool, repository: &str) -> Result<(), Problem> {
    if pool.repositories.iter().any(|name| name == repository) {
        return Ok(());
    }
    let name = &pool.name;
    Err(Problem::new(
        Code::Refused,
        format!("repository {repository} is not granted to pool {name}"),
    )
    .next(format!(
        "run `sanctum pool set {name} --repository {repository}` on the SAN"
    )))
}

/// The disks in the backup of a VM; at least one.
async fn members(pool: &Pool, job: &Job, id: &str) -> Result<Vec<BackupInfo>, Problem> {
    let mut backups = job.list().await?;
    backups.retain(|backup| pools::may_read(pool, backup) && backup.group.as_deref() == Some(id));
    if backups.is_empty() {
        return Err(
            Problem::new(Code::NotFound, format!("VM backup {id} does not exist"))
                .next("see `sanctum vm backup list`"),
        );
    }
    Ok(backups)
}
