//! Creates volumes: blank, as copies of other volumes, or from backups.
//!
//! In Ceph, a copy of a template is an RBD clone of a new temporary snapshot. RBD keeps the deleted snapshot, and
//! a deleted source image, for as long as the clone exists.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::backup::RestoreBackup;
use api::task::{ObjectType, TaskKind};
use api::view::{Task, TaskState};
use api::{Code, Problem, Result, problem};
use changes::errors;
use iscsi_target::provision::ImageObserver;
use iscsi_target::provision::pool::Storage;
use iscsi_target::snapshot::Opened;
use node::pool::{NewVolume, Source};
use san_config::Backing;
use san_config::pool::{Pool, volume_size};
use tasks::{Running, blocking};

use super::usage::{snapshot_bytes, sum};
use super::volumes::{check_id, check_size, is_forgotten, remove_files, wait_until_ready};
use super::{by, device, edit, enrolment, find, layout, limits, quota, with_storage};
use crate::SanOps;
use crate::ceph_access::retry;
use crate::goal::Goal;
use crate::pool_state::Creation;

/// Starts or follows a creation. Returns the done and total bytes, or nothing when all volumes exist.
pub(crate) async fn create(
    ops: &SanOps,
    pool: &Pool,
    group: &str,
    volumes: &[NewVolume],
) -> Result<Option<(u64, u64)>> {
    check(pool, group, volumes)?;
    for NewVolume { id, .. } in volumes {
        if is_forgotten(ops, pool, id).await? {
            let what = format!("pool {} already has an image with ID {id}", pool.name);
            return Err(
                Problem::new(Code::AlreadyExists, what).next("use `sanctum cluster pool adopt`")
            );
        }
    }
    let creation = start(ops, pool, group, volumes)?;
    super::nfs::watch(ops, pool).await;
    let task = wait(ops, &creation, limits::CREATE_POLL).await;
    if task.state == TaskState::Running {
        let total = sum(volumes.iter().map(|volume| volume.size));
        let done = creation.finished.load(Relaxed).saturating_add(task.done);
        return Ok(Some((done.min(total), total)));
    }
    forget(ops, &creation);
    task.problem.map_or(Ok(None), Err)
}

/// Cancels the creation of a volume, and waits for its end.
pub(super) async fn cancel(ops: &SanOps, pool: &Pool, id: &str) -> Result<()> {
    let Some(creation) = creation_of(ops, pool, id) else {
        return Ok(());
    };
    // A task that has left the history has ended.
    let _ = ops.tasks().cancel(creation.running.task().id);
    if wait(ops, &creation, limits::DELETE_WAIT).await.state == TaskState::Running {
        return Err(
            problem!(Busy, "the canceled creation of disk {id} has not ended yet")
                .next("try again later"),
        );
    }
    forget(ops, &creation);
    Ok(())
}

pub(super) fn creation_of(ops: &SanOps, pool: &Pool, id: &str) -> Option<Arc<Creation>> {
    let all = ops.pools.creations.lock();
    let has_volume = |it: &&Arc<Creation>| it.volume_ids.iter().any(|own| own == id);
    let mut own = all.iter().filter(|creation| creation.pool_id == pool.id);
    own.find(has_volume).cloned()
}

fn forget(ops: &SanOps, creation: &Arc<Creation>) {
    ops.pools
        .creations
        .lock()
        .retain(|other| !Arc::ptr_eq(other, creation));
}

async fn wait(ops: &SanOps, creation: &Creation, limit: Duration) -> Task {
    let _ = ops.tasks().join(creation.running.task().id, limit).await;
    creation.running.task()
}

fn invalid(what: impl Into<String>) -> Problem {
    Problem::new(Code::InvalidRequest, what)
}

fn check(pool: &Pool, group: &str, volumes: &[NewVolume]) -> Result<()> {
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
    for (index, volume) in volumes.iter().enumerate() {
        let NewVolume { id, label, .. } = volume;
        check_id(id)?;
        check_size(volume.size)?;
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
fn start(ops: &SanOps, pool: &Pool, group: &str, volumes: &[NewVolume]) -> Result<Arc<Creation>> {
    let volume_ids: Vec<_> = volumes.iter().map(|volume| volume.id.clone()).collect();
    let mut all = ops.pools.creations.lock();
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
        all.retain(|creation| creation.running.task().state == TaskState::Running);
    }
    if all.iter().filter(is_own).count() >= limits::CREATIONS_MAX {
        let what = format!("too many disks are being created in pool {}", pool.name);
        return Err(Problem::new(Code::Busy, what).next("try again later"));
    }
    let labels: Vec<_> = volumes.iter().map(|volume| volume.label.as_str()).collect();
    let what = format!("create {} in pool {}", labels.join(", "), pool.name);
    let mut task = by(pool).task(TaskKind::Create, [ObjectType::Pool.named(&pool.name)], what);
    // A cluster must not use up the task slots of the SAN's users.
    task.has_own_limit = true;
    ops.tasks().spawn(task, |running| {
        let creation = Arc::new(Creation {
            pool_id: pool.id.clone(),
            volume_ids,
            running: running.clone(),
            finished: 0.into(),
        });
        all.push(Arc::clone(&creation));
        let job = Job {
            ops: ops.clone(),
            pool: pool.clone(),
            creation,
            running,
        };
        let (group, volumes) = (group.to_lowercase(), volumes.to_vec());
        async move {
            let ids = job.creation.volume_ids.clone();
            let goal = Goal::Volumes {
                pool: job.pool.name.clone(),
                ids: ids.clone(),
            };
            job.running.set_goal(&goal).await;
            let result = Box::pin(job.run(job.running.task().what, group, volumes)).await;
            // In Ceph, another gateway may be creating the same volumes. A failure there is left to the cluster's deletion.
            if result.is_ok() == job.pool.ceph_pool.is_some()
                && let Err(problem) = remove_files(&job.ops, &job.pool, ids).await
            {
                tracing::warn!(pool = job.pool.name, %problem, "cannot delete incomplete images");
            }
            result
        }
    })?;
    Ok(Arc::clone(&all[all.len() - 1]))
}

struct Job {
    ops: SanOps,
    pool: Pool,
    creation: Arc<Creation>,
    running: Running,
}

impl Job {
    async fn run(&self, what: String, group: String, mut volumes: Vec<NewVolume>) -> Result<()> {
        let Self { ops, pool, .. } = self;
        let active = find(ops, &pool.name)?;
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
        let _reservation = quota::reserve(ops, pool, sizes, 0).await?;
        let storage = Arc::new(with_storage(ops, pool, Ok).await?);
        if pool.path.is_some() {
            remove_files(ops, pool, self.creation.volume_ids.clone()).await?;
        }
        let mut images = Vec::new();
        for volume in &volumes {
            if !self.running.progress(0, 0) {
                let what = format!("the creation of disk {} was canceled", volume.label);
                return Err(Problem::new(Code::Cancelled, what));
            }
            images.push(self.write(Arc::clone(&storage), volume).await?);
            self.creation.finished.fetch_add(volume.size, Relaxed);
        }
        let snapshots = snapshot_bytes(ops, pool).await?;
        let added = edit(ops, by(pool), pool, what, move |pool, document| {
            for (volume, backing) in volumes.iter().zip(images) {
                let names = (volume.id.as_str(), volume.label.as_str());
                layout::add(pool, &mut document.iscsi, &group, names, backing)?;
            }
            quota::check(pool, &document.iscsi, snapshots, &[])
        });
        added.await.map(drop)
    }

    /// Writes the complete image of a volume.
    async fn write(&self, storage: Arc<Storage>, volume: &NewVolume) -> Result<Backing> {
        let (mut backing, mut source) = (storage.backing(&volume.id, volume.size), None);
        let (mut snapshot, mut lease, mut parent) = (None, None, None);
        match &volume.source {
            Source::Blank => {}
            Source::Volume { id, template } => {
                let device = device(&self.ops, &self.pool, id)?;
                check_fits(volume, volume_size(&device))?;
                wait_until_ready(&self.ops, &device).await?;
                if let Backing::Rbd { image, .. } = &device.backing {
                    // Release 30bc503b cannot delete an image that has clones.
                    if *template && !self.ops.has_outdated_gateway().await? {
                        parent = Some(image.clone());
                    }
                    let opened = Box::pin(self.temporary_snapshot(&device.name)).await?;
                    (snapshot, lease) = (Some(opened.reader), opened.lease);
                }
                source = Some(device.backing);
            }
            Source::Snapshot { id, name } => {
                let (device, name) = (device(&self.ops, &self.pool, id)?.name, name.clone());
                let open =
                    async move |san: iscsi_target::Service| san.open_snapshot(&device, &name).await;
                let opened = crate::snapshots::call(&self.ops, open).await?;
                check_fits(volume, opened.reader.size())?;
                (snapshot, lease) = (Some(opened.reader), opened.lease);
            }
            Source::Backup { repository, id } => {
                Box::pin(self.restore(volume, &backing, repository, id)).await?
            }
        }
        let (is_restored, size) = (matches!(volume.source, Source::Backup { .. }), volume.size);
        let (owner, running) = (enrolment(&self.pool)?, self.running.clone());
        let written = blocking(move || {
            let progress = |done| running.progress(done, size);
            match (snapshot, parent) {
                (Some(reader), Some(image)) => storage.create_layered(&backing, &image, &reader)?,
                (Some(reader), None) => storage.create_from(&backing, &reader, &progress)?,
                (None, _) if is_restored => {}
                (None, _) => storage.create(&backing, source.as_ref(), &progress)?,
            }
            storage.complete(&mut backing, owner).map(|()| backing)
        });
        let written = written.await;
        if let Some(lease) = lease {
            lease.end().await;
        }
        written?.map_err(|error| {
            errors::snapshot(&error)
                .next("check `sanctum health` and `sanctum capacity` on the SAN")
        })
    }

    /// A device creates one snapshot at a time, so concurrent clones wait for each other.
    async fn temporary_snapshot(&self, device: &str) -> Result<Opened> {
        let attempt = || {
            let devices = [device.to_owned()];
            crate::snapshots::call(&self.ops, move |san| async move {
                san.temporary_snapshots(&devices).await
            })
        };
        let mut opened = retry(Code::Busy, limits::CLONE_WAIT, attempt).await?;
        Ok(opened.swap_remove(0))
    }

    async fn restore(
        &self,
        volume: &NewVolume,
        backing: &Backing,
        repository: &String,
        id: &str,
    ) -> Result<()> {
        let Self {
            ops, pool, running, ..
        } = self;
        if !pool.repositories.contains(repository) {
            let what = format!("pool {} may not use repository {repository}", pool.name);
            return Err(Problem::new(Code::Forbidden, what).next(format!(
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
        let job = ops
            .backups
            .begin(ops, &by(pool), repository, running)
            .await?;
        let restore = job.plan_restore(request).await?;
        if restore.backup.vm.is_none() {
            return Err(problem!(Forbidden, "backup {id} is not a backup of a VM")
                .next("restore it on the SAN with `sanctum backup restore`"));
        }
        if !super::may_read(pool, &restore.backup) {
            return Err(
                problem!(Forbidden, "another cluster made backup {id}").next(format!(
                    "run `sanctum pool set {} --other-clusters true` on the SAN",
                    pool.name
                )),
            );
        }
        check_fits(volume, restore.backup.size)?;
        let restored = job.restore(&restore, ImageObserver::default());
        restored.await.map(drop)
    }
}

fn check_fits(volume: &NewVolume, source: u64) -> Result<()> {
    if volume.size < source {
        return Err(invalid(format!(
            "cannot create disk {} with {} bytes: its source has {source} bytes",
            volume.label, volume.size
        )));
    }
    Ok(())
}
