//! Backs up LUNs to restic repositories and restores them.
//!
//! `sanctumd` starts this program once for each job; [`backup_protocol`] describes their messages. The job runs on
//! its own thread, so that the main thread can end it when the service is gone.

#![forbid(unsafe_code)]

mod backend;
mod backup;
mod browse;
mod catalogue;
mod cipher;
mod damage;
mod deletions;
mod index;
mod layout;
mod limits;
mod lock;
mod pace;
mod pack;
mod plan;
mod privileges;
mod prune;
mod repair;
mod repository;
mod restore;
mod service;
mod store;
mod verify;

use std::fs::Metadata;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use backup_protocol::{Destination, Error, ErrorKind, Job, Operation, Outcome, PROGRAM, Request};

use crate::backend::Backend;
use crate::damage::Damage;
use crate::lock::{Access, Lock};
use crate::repository::Context;
use crate::service::Service;
use crate::store::Store;

type Result<T> = std::result::Result<T, Error>;

fn main() -> ExitCode {
    // On a node, the SAN is protected from the OOM killer. Its worker must not outlast the VMs.
    _ = std::fs::write("/proc/self/oom_score_adj", "0");
    if std::env::args_os()
        .nth(1)
        .is_some_and(|word| word == "--version")
    {
        println!("{PROGRAM} {}", env!("SANCTUM_VERSION"));
        return ExitCode::SUCCESS;
    }
    let Some(mut service) = Service::from_stdin() else {
        eprintln!(
            "{PROGRAM} is started by sanctumd. To manage backups, see `sanctum backup --help`."
        );
        return ExitCode::from(2);
    };
    let job = service.receive_job();
    let service = Arc::new(service);
    let result = job.and_then(|job| supervise(job, &service));
    let code = ExitCode::from(u8::from(result.is_err()));
    service.notify(&Request::Done(result));
    code
}

/// Runs `work` on a thread that the process does not wait for.
fn background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Receiver<T> {
    let (sender, receiver) = sync_channel(1);
    thread::spawn(move || sender.send(work()).is_ok());
    receiver
}

/// Enters a repository's directory. That blocks while the server of a network file system is down.
fn enter(job: &Job, path: &Path, service: &Service) -> Result<Metadata> {
    let (target, create) = (path.to_owned(), matches!(job.operation, Operation::Create));
    let entered = background(move || store::enter_directory(&target, create));
    let timeout = limits::FIRST_RESPONSE.max(Duration::from_secs(job.retry_seconds.into()));
    let started = pace::now();
    while started.elapsed() < timeout {
        if let Ok(result) = entered.recv_timeout(limits::TICK) {
            return result;
        }
        service.heartbeat(Some("no response".to_owned()));
        service.check()?;
    }
    Err(store::no_response(path.display(), timeout))
}

/// Drops privileges. A repository directory becomes the working directory first.
fn confine(job: &Job, service: &Service) -> Result<()> {
    let owner = match &job.destination {
        Destination::Directory { path } => Some(enter(job, path, service)?),
        _ => None,
    };
    privileges::restrict(owner.as_ref()).map_err(|error| {
        let message = format!("the backup worker cannot drop its privileges: {error}");
        Error::new(ErrorKind::Worker, message)
    })
}

fn supervise(job: Job, service: &Arc<Service>) -> Result<Outcome> {
    let boot = lock::boot_id();
    service.phase("opening the repository", 0);
    confine(&job, service)?;
    let store = Arc::new(Store::new(&job)?);
    let damage = Damage::new(service.clone(), store.location.clone());
    let backend = Arc::new(Backend::new(store.clone(), damage));
    let lock = Arc::new(Lock::new(backend.clone(), boot));
    let context = Context {
        service: service.clone(),
        backend: backend.clone(),
        lock: lock.clone(),
        known: Arc::new(job.known.clone()),
    };
    let running = background(move || run(&context, &job));
    let result = loop {
        match running.recv_timeout(limits::TICK) {
            Ok(result) => break result,
            Err(RecvTimeoutError::Disconnected) => {
                let message = "the backup worker crashed; see the service's log";
                break Err(Error::new(ErrorKind::Worker, message));
            }
            Err(RecvTimeoutError::Timeout) => service.heartbeat(store.retrying()),
        }
        if let Err(error) = service.check().and_then(|()| backend.check()) {
            break Err(error);
        }
    };
    // A job thread that still runs must not change the repository once the lock is gone.
    backend.fail(Error::new(ErrorKind::Worker, "the job has ended"));
    let timeout = if result.is_ok() {
        limits::STALL
    } else {
        limits::UNLOCK
    };
    _ = background(move || lock.release()).recv_timeout(timeout);
    result
}

fn run(context: &Context, job: &Job) -> Result<Outcome> {
    let (repository, created) = context.open(job)?;
    let lock = |access| context.lock.acquire(access);
    match &job.operation {
        Operation::Create | Operation::Connect => {
            let id = repository.config().id.to_hex().to_string();
            Ok(Outcome::Opened { id, created })
        }
        Operation::List => {
            let entries = catalogue::list(context, &repository)?.entries;
            Ok(Outcome::Listed(
                entries.into_iter().map(|entry| entry.backup).collect(),
            ))
        }
        Operation::Describe { id } => {
            lock(Access::Read)?;
            restore::describe(context, repository, id)
        }
        Operation::Browse { ids } => browse::run(context, repository, ids),
        Operation::Backup(backup) => {
            lock(Access::Append)?;
            context.backend.store.set_reserve(true);
            // The reserve grows with the index.
            backup::run(context, repository, backup)
                .inspect(|_| context.backend.store.set_reserve(true))
        }
        Operation::Restore { id, test, salvage } => {
            lock(Access::Read)?;
            restore::run(context, repository, id, *test, *salvage)
        }
        Operation::Verify { read_data } => {
            lock(Access::Read)?;
            verify::run(context, repository, *read_data)
        }
        Operation::Prune {
            forget,
            grace_hours,
        } => with_reserve(context, || {
            context.lock.acquire_or_defer()?;
            prune::run(context, repository, forget, *grace_hours)
        }),
        Operation::Repair {
            read_data,
            accept_loss,
        } => with_reserve(context, || {
            lock(Access::Exclusive)?;
            repair::run(context, repository, *read_data, *accept_loss)
        }),
    }
}

/// Lets `work` use the reserved space. After an interruption, a later backup reserves it again.
fn with_reserve(context: &Context, work: impl FnOnce() -> Result<Outcome>) -> Result<Outcome> {
    context.backend.store.set_reserve(false);
    let result = work();
    context.backend.store.set_reserve(true);
    result
}
