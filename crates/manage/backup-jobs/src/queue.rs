//! One queue of jobs for each repository.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use api::backup::{
    BackupInfo, Location, NewRepository, Repository, RepositorySpace, RepositoryView,
};
use api::health::HealthCheck;
use api::{Code, Problem, problem};
use backup_protocol::{Operation, Outcome, Secret};
use changes::{Admin, AuditEntry, By};
use events::Draft;
use parking_lot::Mutex;
use san_config::info::DeviceInfo;
use tasks::Running;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

use crate::results::{Record, Results};
use crate::worker::{Worker, canceled, unexpected};
use crate::{catalog, directory, limits};

/// The backup jobs of this host. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Jobs {
    /// By repository name.
    queues: Arc<Mutex<HashMap<String, Queue>>>,
    queries: Arc<Semaphore>,
    pub(crate) results: Arc<Results>,
}

#[derive(Clone, Debug)]
struct Queue {
    places: Arc<Semaphore>,
    turn: Arc<tokio::sync::Mutex<()>>,
    key: Arc<Mutex<Option<Secret>>>,
}

/// A task that has exclusive use of a repository until it is dropped.
#[derive(Debug)]
pub struct Job {
    pub(crate) admin: Admin,
    pub(crate) task: Running,
    pub(crate) worker: Worker,
    pub(crate) results: Arc<Results>,
    by: By,
    _turn: (OwnedMutexGuard<()>, OwnedSemaphorePermit),
}

/// The active settings of a repository.
pub fn repository(admin: &Admin, name: &str) -> Result<Repository, Problem> {
    let current = admin.current()?;
    let found = current
        .document
        .repositories
        .iter()
        .find(|repository| repository.name == name);
    let what = format!("backup repository {name}");
    changes::named(found.cloned(), "backup repository", &what)
}

impl Jobs {
    /// Loads the last results from the data directory. Blocks.
    pub fn open(data_dir: &Path) -> Self {
        Self {
            queues: Arc::default(),
            queries: Arc::new(Semaphore::new(limits::QUERIES_MAX)),
            results: Arc::new(Results::load(data_dir)),
        }
    }

    /// The repositories and their last results, from memory.
    pub fn views(&self, admin: &Admin) -> Vec<RepositoryView> {
        self.results.views(admin)
    }

    /// Exchanges the results of shared repositories with the other gateways.
    #[boxed::future]
    pub async fn exchange(&self, admin: &Admin) {
        self.results.try_exchange(admin).await;
    }

    /// The failing health checks of shared repositories that may be another disk on this gateway.
    pub fn group_checks(&self, admin: &Admin) -> Vec<HealthCheck> {
        self.results.group_checks(admin)
    }

    /// Records the space of a directory repository, or why it is unavailable.
    pub fn record_space(&self, repository: &Repository, space: Result<RepositorySpace, String>) {
        self.results
            .edit(repository, |record| record.space = Some(space));
    }

    /// Exempts the backups that these devices had at `time` from retention.
    #[boxed::future]
    pub async fn hold(&self, admin: &Admin, naas: &[String], time: jiff::Timestamp) {
        let Ok(current) = admin.current() else { return };
        for repository in &current.document.repositories {
            for naa in naas {
                let hold = |it: &mut Record| it.integrity.hold(naa.clone(), time);
                self.results.edit(repository, hold);
            }
        }
        self.results.save(admin).await;
    }

    /// Whether a job of the repository is running or waiting.
    pub fn is_busy(&self, name: &str) -> bool {
        let queues = self.queues.lock();
        queues
            .get(name)
            .is_some_and(|queue| queue.places.available_permits() < limits::JOBS_MAX)
    }

    /// Opens the repository, or initializes it if the destination is empty. Returns whether it was initialized.
    #[boxed::future]
    pub async fn create(&self, admin: &Admin, new: &NewRepository) -> Result<bool, Problem> {
        if let Location::Directory(path) = new.settings.destination() {
            let path = path.to_owned();
            admin
                .look(move |admin| admin.paths().look(&path, directory::check)?)
                .await?;
        }
        let user_secret = new.user_secret.as_ref().map_or("", api::Secret::expose);
        let worker = Worker {
            repository: new.settings.clone(),
            password: Secret(new.password.expose().to_owned()),
            user_secret: Secret(user_secret.to_owned()),
            key: self.queue(admin, &new.settings.name).key,
            task: None,
            results: None,
        };
        // If the location of a repository with backups is empty, its disk is probably not mounted.
        let had_backups = repository(admin, &new.settings.name).is_ok_and(|old| {
            old.location == new.settings.location
                && self.results.edit(&old, |record| record.has_backups())
        });
        let opened = match new.existing.unwrap_or(had_backups) {
            false => self.query(&worker, Operation::Create).await,
            true => self.query(&worker, Operation::Connect).await.map_err(|problem| {
                // The worker reports a missing directory as unreachable.
                let is_unreachable = new.existing.is_none() && problem.code == Code::Internal && problem.next_step.is_empty();
                if is_unreachable || problem.code == Code::NotFound {
                    return problem.next("to start an empty repository there, use `sanctum backup repository create --new`");
                }
                problem
            }),
        };
        match opened? {
            Outcome::Opened { created: false, .. } if new.existing == Some(false) => Err(problem!(
                InvalidRequest,
                "{} already holds a repository",
                new.settings.location
            )
            .next("give another location, or use `sanctum backup repository connect`")),
            Outcome::Opened { created: true, .. } if new.existing.is_none() => {
                let Repository { name, location, .. } = &new.settings;
                let what = format!(
                    "No repository was found at {location}, so {name} is a new, empty repository"
                );
                let next = "if you expected backups there, correct the location with `sanctum backup repository connect --replace`";
                admin
                    .events()
                    .record(Draft::warning("repository-created", name, &what).next_step(next));
                Ok(true)
            }
            Outcome::Opened { created, .. } => Ok(created),
            _ => Err(unexpected()),
        }
    }

    /// Drops the key and the last results of a repository that was removed or initialized again. Its known backups and
    /// damage apply again when it is connected.
    #[boxed::future]
    pub async fn forget(&self, admin: &Admin, name: &str) {
        self.drop_unused_queues(admin);
        self.results.forget(admin, name).await;
    }

    /// The backups in a repository, oldest first.
    #[boxed::future]
    pub async fn list(&self, admin: &Admin, name: &str) -> Result<Vec<BackupInfo>, Problem> {
        self.results.try_exchange(admin).await;
        let worker = self.reader(admin, name)?;
        let may_inherit = self.results.may_inherit(&worker.repository);
        let mut listed = self.query(&worker, Operation::List).await;
        if may_inherit
            && listed.is_ok()
            && self.results.edit(&worker.repository, |record| {
                record.integrity.mismatch().is_some()
            })
        {
            // Another host may have recorded the deletion of backups that the first worker did not know.
            listed = self.query(&worker, Operation::List).await;
        }
        let what = format!("cannot list the backups in repository {name}");
        let listed = listed.map_err(|problem| problem.context(&what));
        catalog::listed(&self.results, &worker.repository, listed?)
    }

    /// Waits until the earlier jobs of the repository have ended, or the task is canceled.
    #[boxed::future]
    pub async fn begin(
        &self,
        admin: &Admin,
        by: &By,
        name: &str,
        task: &Running,
    ) -> Result<Job, Problem> {
        let queue = self.queue(admin, name);
        let place = queue.places.try_acquire_owned().map_err(|_| {
            let what = format!(
                "the repository already has {} running or waiting jobs",
                limits::JOBS_MAX
            );
            Problem::new(Code::Busy, what).next("try again when one has finished")
        })?;
        if queue.turn.try_lock().is_err() {
            task.step("waiting for another job of the repository");
        }
        let turn = tokio::select! {
            biased;
            () = task.cancelled() => return Err(canceled()),
            turn = queue.turn.lock_owned() => turn,
        };
        task.step("starting");
        self.results.try_exchange(admin).await;
        let mut worker = self.worker(admin, name)?;
        if self.results.may_inherit(&worker.repository) {
            // The job needs the known damage from its start. It reports an unreachable destination itself.
            tokio::select! {
            () = task.cancelled() => return Err(canceled()),
            _ = self.query(&worker, Operation::List) => {}
            }
        }
        worker.task = Some(task.clone());
        Ok(Job {
            admin: admin.clone(),
            task: task.clone(),
            worker,
            results: Arc::clone(&self.results),
            by: by.clone(),
            _turn: (turn, place),
        })
    }

    async fn query(&self, worker: &Worker, operation: Operation) -> Result<Outcome, Problem> {
        let query = async {
            let _place = self.queries.acquire().await;
            worker.run(operation).await
        };
        tokio::time::timeout(limits::QUERY_TIME_MAX, query)
            .await
            .map_err(|_| {
                let (location, seconds) = (
                    &worker.repository.location,
                    limits::QUERY_TIME_MAX.as_secs(),
                );
                problem!(TimedOut, "no result from {location} within {seconds} s")
                    .next("check that the destination is reachable")
            })?
    }

    /// A worker that may run beside a job.
    pub(crate) fn reader(&self, admin: &Admin, name: &str) -> Result<Worker, Problem> {
        let mut worker = self.worker(admin, name)?;
        // On some servers, a file that a running job is uploading looks corrupt.
        worker.results.take_if(|_| self.is_busy(name));
        Ok(worker)
    }

    fn worker(&self, admin: &Admin, name: &str) -> Result<Worker, Problem> {
        let repository = repository(admin, name)?;
        // The settings check guarantees that the secrets exist.
        let secret = |name: Option<String>| {
            Secret(
                name.and_then(|name| admin.secret_of(&name))
                    .unwrap_or_default(),
            )
        };
        Ok(Worker {
            password: secret(Some(repository.password_secret())),
            user_secret: secret(repository.login_secret()),
            key: self.queue(admin, name).key,
            task: None,
            results: Some((admin.clone(), Arc::clone(&self.results))),
            repository,
        })
    }

    fn queue(&self, admin: &Admin, name: &str) -> Queue {
        self.drop_unused_queues(admin);
        let new = || Queue {
            places: Arc::new(Semaphore::new(limits::JOBS_MAX)),
            turn: Arc::default(),
            key: Arc::default(),
        };
        self.queues
            .lock()
            .entry(name.to_owned())
            .or_insert_with(new)
            .clone()
    }

    fn drop_unused_queues(&self, admin: &Admin) {
        let mut queues = self.queues.lock();
        queues.retain(|name, queue| {
            Arc::strong_count(&queue.key) > 1 || repository(admin, name).is_ok()
        });
    }
}

impl Job {
    /// The backups in the repository, oldest first.
    #[boxed::future]
    pub async fn list(&self) -> Result<Vec<BackupInfo>, Problem> {
        catalog::listed(
            &self.results,
            &self.worker.repository,
            self.worker.run(Operation::List).await?,
        )
    }

    pub(crate) fn name(&self) -> &str {
        &self.worker.repository.name
    }

    pub(crate) fn live(&self, device: &str) -> Option<DeviceInfo> {
        let mut devices = self.admin.san().devices().into_iter();
        devices.find(|live| live.name == device)
    }

    /// Records a result as an event and in the task's report.
    pub(crate) fn announce(
        &self,
        code: &'static str,
        subject: &str,
        what: String,
        backups: &[BackupInfo],
    ) {
        self.task.report(|report| {
            report.summary.push(what.clone());
            report.backups.extend_from_slice(backups);
        });
        let subject = subject.to_owned();
        self.admin.audit(
            &self.by,
            &AuditEntry {
                code,
                subject,
                what,
            },
            None,
        );
    }
}
