//! Creates volumes: blank, as copies of other volumes, or from backups.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::backup::RestoreBackup;
use api::view::{Task, TaskState};
use api::{Code, Problem};
use changes::errors;
use iscsi_target::provision::pool::Storage;
use node::pool::{NewVolume, Source};
use san_config::Backing;
use san_config::pool::{Pool, volume_size};
use tasks::{Running, Tasks, blocking};
use tokio::time::timeout;

use super::usage::{snapshot_bytes, sum};
use super::volumes::{check_id, check_size, is_forgotten, remove_files, wait_until_ready};
use super::{by, device, edit, enrolment, find, layout, limits, quota, with_storage};
use crate::app::App;
use crate::pool_state::Creation;

/// Starts or follows a creation. Returns the done and total bytes, or nothing when all volumes exist.
pub(crate) async fn create(
    app: &App,
    pool: &Pool,
    group: &str,
    volumes: &[NewVolume],
) -> Result<Option<(u64, u64)>, Problem> {
    check(pool, group, volumes)?;
    for NewVolume { id, .. } in volumes {
        if is_forgotten(app, pool, id).await? {
            let what = format!("pool {} already has an image with ID {id}", pool.name);
            return Err(
                Problem::new(Code::AlreadyExists, what).next("use `sanctum cluster pool adopt`")
            );
        }
    }
    let creation = start(app, pool, group, volumes)?;
    let task = wait(&creation, limits::CREATE_POLL).await?;
    if task.state == TaskState::Running {
        let total = sum(volumes.iter().map(|volume| volume.size));
        return Ok(Some((
            total.min(creation.finished.load(Relaxed).saturating_add(task.done)),
            total,
        )));
    }
    forget(app, &creation);
    task.problem.map_or(Ok(None), Err)
}

/// Cancels the creation of a volume, and waits for its end.
pub(super) async fn cancel(app: &App, pool: &Pool, id: &str) -> Result<(), Problem> {
    let Some(creation) = creation_of(app, pool, id) else {
        return Ok(());
    };
    creation.tasks.cancel(creation.task)?;
    if wait(&creation, limits::DELETE_WAIT).await?.state == TaskState::Running {
        return Err(Problem::new(
            Code::Busy,
            format!("the canceled creation of disk {id} has not ended yet"),
        )
        .next("try again later"));
    }
    forget(app, &creation);
    Ok(())
}

pub(super) fn creation_of(app: &App, pool: &Pool, id: &str) -> Option<Arc<Creation>> {
    let all = app.pools().creations.lock();
    all.iter()
        .find(|creation| {
            creation.pool_id == pool.id && creation.volume_ids.iter().any(|own| own == id)
        })
        .cloned()
}

fn forget(app: &App, creation: &Arc<Creation>) {
    app.pools()
        .creations
        .lock()
        .retain(|other| !Arc::ptr_eq(other, creation));
}

async fn wait(creation: &Creation, limit: Duration) -> Result<Task, Problem> {
    let _ = timeout(limit, creation.tasks.wait(creation.task, Some(u64::MAX))).await;
    creation.tasks.wait(creation.task, None).await
}

fn invalid(what: impl Into<String>) -> Problem {
    Problem::new(Code::InvalidRequest, what)
}

fn check(pool: &Pool, group: &str, volumes: &[NewVolume]) -> Result<(), Problem> {
    let fits = |text: &str| (1..=limits::NAME_BYTES_MAX).contains(&text.len());
    if !fits(group) || !group.chars().all(|c| c.is_ascii_hexdigit() || c == '-') {
        return Err(invalid("invalid disk group: expected a UUID or a disk ID"));
    }
    if volumes.len() > limits::GROUP_VOLUMES_MAX.into() {
        return Err(invalid(format!(
            "cannot create more than {} disks at once",
            limits::GROUP_VOLUMES_MAX
        )));
    }
    for (
        index,
        NewVolume {
            id, label, size, ..
        },
    ) in volumes.iter().enumerate()
    {
        check_id(id)?;
        check_size(*size)?;
        layout::check_not_deleted(pool, id)?;
        if !fits(label) || label.contains(char::is_control) {
            return Err(invalid(format!(
                "invalid name of disk {id}: use 1 to {} printable characters",
                limits::NAME_BYTES_MAX
            )));
        }
        if volumes[..index].iter().any(|other| other.id == *id) {
            return Err(invalid(format!("disk {id} is listed twice")));
        }
    }
    Ok(())
}

/// Returns the creation of these volumes, and starts it if there is none.
fn start(
    app: &App,
    pool: &Pool,
    group: &str,
    volumes: &[NewVolume],
) -> Result<Arc<Creation>, Problem> {
    let volume_ids: Vec<_> = volumes.iter().map(|volume| volume.id.clone()).collect();
    let mut all = app.pools().creations.lock();
    let is_own = |creation: &&Arc<Creation>| creation.pool_id == pool.id;
    match all
        .iter()
        .filter(is_own)
        .find(|other| other.volume_ids.iter().any(|id| volume_ids.contains(id)))
    {
        Some(same) if same.volume_ids == volume_ids => return Ok(Arc::clone(same)),
        Some(_) => return Err(invalid("another request is creating some of these disks")),
        None => {}
    }
    if all.len() >= limits::CREATIONS_MAX {
        all.retain(|creation| creation.running.strong_count() > 0);
    }
    if all.iter().filter(is_own).count() >= limits::CREATIONS_MAX {
        return Err(Problem::new(
            Code::Busy,
            format!("too many disks are being created in pool {}", pool.name),
        )
        .next("try again later"));
    }
    let labels: Vec<_> = volumes.iter().map(|volume| volume.label.as_str()).collect();
    let tasks = Tasks::default();
    let (running, task) = tasks.begin(
        format!("create {} in pool {}", labels.join(", "), pool.name),
        0,
    )?;
    let running = Arc::new(running);
    let creation = Arc::new(Creation {
        pool_id: pool.id.clone(),
        volume_ids,
        tasks,
        task: task.id,
        finished: 0.into(),
        running: Arc::downgrade(&running),
    });
    all.push(Arc::clone(&creation));
    let job = Job {
        app: app.clone(),
        pool: pool.clone(),
        creation: Arc::clone(&creation),
        running,
    };
    let (group, volumes) = (group.to_lowercase(), volumes.to_vec());
    boxed::spawn(async move {
        let result = Box::pin(job.run(task.what, group, volumes)).await;
        // In Ceph, another gateway may be creating the same volumes. A failure there is left to the cluster's deletion.
        if result.is_ok() == job.pool.ceph_pool.is_some()
            && let Err(problem) =
                remove_files(&job.app, &job.pool, job.creation.volume_ids.clone()).await
        {
            tracing::warn!(pool = job.pool.name, %problem, "cannot delete incomplete images");
        }
        job.running.finish(result.map(|()| 0));
    });
    Ok(creation)
}

struct Job {
    app: App,
    pool: Pool,
    creation: Arc<Creation>,
    running: Arc<Running>,
}

impl Job {
    async fn run(
        &self,
        what: String,
        group: String,
        mut volumes: Vec<NewVolume>,
    ) -> Result<(), Problem> {
        let Self { app, pool, .. } = self;
        let active = find(app, &pool.name)?;
        volumes.retain(|volume| active.volume(&volume.id).is_none());
        volumes
            .iter()
            .try_for_each(|volume| layout::check_not_deleted(&active, &volume.id))?;
        if volumes.is_empty() {
            return Ok(());
        }
        let sizes = volumes
            .iter()
            .map(|volume| (volume.id.clone(), volume.size))
            .collect();
        let _reservation = quota::reserve(app, pool, sizes, 0).await?;
        let storage = Arc::new(with_storage(app, pool, Ok).await?);
        if pool.path.is_some() {
            remove_files(app, pool, self.creation.volume_ids.clone()).await?;
        }
        let mut images = Vec::new();
        for volume in &volumes {
            if !self.running.progress(0, 0) {
                return Err(Problem::new(
                    Code::Cancelled,
                    format!("the creation of disk {} was canceled", volume.label),
                ));
            }
            images.push(self.write(Arc::clone(&storage), volume).await?);
            self.creation.finished.fetch_add(volume.size, Relaxed);
        }
        let snapshots = snapshot_bytes(app, pool).await?;
        let added = edit(app, by(pool), pool, what, move |pool, document| {
            for (volume, backing) in volumes.iter().zip(images) {
                layout::add(
                    pool,
                    &mut document.iscsi,
                    &group,
                    (&volume.id, &volume.label),
                    backing,
                )?;
            }
            quota::check(pool, &document.iscsi, snapshots, &[])
        });
        added.await.map(drop)
    }

    /// Writes the complete image of a volume.
    async fn write(&self, storage: Arc<Storage>, volume: &NewVolume) -> Result<Backing, Problem> {
        let (mut backing, mut source) = (storage.backing(&volume.id, volume.size), None);
        match &volume.source {
            Source::Blank => {}
            Source::Volume { id } => {
                let device = device(&self.app, &self.pool, id)?;
                check_fits(volume, volume_size(&device))?;
                wait_until_ready(&self.app, &device).await?;
                source = Some(device.backing);
            }
            Source::Backup { repository, id } => {
                Box::pin(self.restore(volume, &backing, repository, id)).await?
            }
        }
        let (is_restored, size) = (matches!(volume.source, Source::Backup { .. }), volume.size);
        let (owner, running, tasks) = (
            enrolment(&self.pool)?,
            Arc::clone(&self.running),
            self.app.tasks().clone(),
        );
        let written = blocking(move || {
            if !is_restored {
                storage.create(&backing, source.as_ref(), &|done| {
                    running.progress(done, size) && !tasks.is_closed()
                })?;
            }
            storage.complete(&mut backing, owner).map(|()| backing)
        });
        written.await?.map_err(|error| {
            errors::snapshot(&error)
                .next("check `sanctum health` and `sanctum capacity` on the SAN")
        })
    }

    async fn restore(
        &self,
        volume: &NewVolume,
        backing: &Backing,
        repository: &String,
        id: &str,
    ) -> Result<(), Problem> {
        let Self {
            app, pool, running, ..
        } = self;
        if !pool.repositories.contains(repository) {
            return Err(Problem::new(
                Code::Forbidden,
                format!("pool {} may not use repository {repository}", pool.name),
            )
            .next(format!(
                "run `sanctum pool set {} --repository {repository}` on the SAN",
                pool.name
            )));
        }
        let request = RestoreBackup {
            backup: id.to_owned(),
            name: match backing {
                Backing::Rbd { image, .. } => Some(image.clone()),
                _ => None,
            },
            path: backing.path().map(ToOwned::to_owned),
            pool: pool.ceph_pool.clone(),
            encrypt: Some(false),
            ..RestoreBackup::default()
        };
        let job = app
            .backups()
            .begin(app, &by(pool), repository, running)
            .await?;
        let restore = job.plan_restore(request).await?;
        if restore.backup.vm.is_none() {
            return Err(Problem::new(
                Code::Forbidden,
                format!("backup {id} is not a backup of a VM"),
            )
            .next("restore it on the SAN with `sanctum backup restore`"));
        }
        if !super::may_read(pool, &restore.backup) {
            return Err(
                Problem::new(Code::Forbidden, format!("another cluster made backup {id}")).next(
                    format!(
                        "run `sanctum pool set {} --other-clusters true` on the SAN",
                        pool.name
                    ),
                ),
            );
        }
        check_fits(volume, restore.backup.size)?;
        job.restore(&restore).await.map(drop)
    }
}

fn check_fits(volume: &NewVolume, source: u64) -> Result<(), Problem> {
    if volume.size < source {
        return Err(invalid(format!(
            "cannot create disk {} with {} bytes: its source has {source} bytes",
            volume.label, volume.size
        )));
    }
    Ok(())
}
