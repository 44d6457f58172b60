//! Starts, serves and stops one worker process.

use std::io;
use std::net::Shutdown;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::sync::Arc;

use api::backup::{Location, Repository};
use api::{Code, Problem, problem};
use backup_protocol::{
    Destination, EXIT_TIMEOUT, ErrorKind, Finding, Flaw, Handler, Operation, Outcome, PROGRAM,
    Plan, Progress, Secret,
};
use changes::Admin;
use parking_lot::Mutex;
use tasks::Running;
use tokio::process::{Child, Command};
use tokio::sync::watch;

use crate::limits;
use crate::results::Results;

/// Everything that a worker needs to open a repository.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    pub(crate) repository: Repository,
    pub(crate) password: Secret,
    pub(crate) user_secret: Secret,
    /// The derived key from an earlier worker. It is never stored.
    pub(crate) key: Arc<Mutex<Option<Secret>>>,
    /// Receives the progress, and can cancel the worker.
    pub(crate) task: Option<Running>,
    /// Stores the worker's findings.
    pub(crate) results: Option<(Admin, Arc<Results>)>,
}

/// The connection to a started worker.
pub(crate) struct Session {
    worker: Worker,
    socket: Arc<UnixStream>,
    /// Set at each progress report and transfer. It is false while none is expected.
    reporting: watch::Sender<bool>,
}

impl Worker {
    /// Runs an operation that needs no device.
    pub(crate) async fn run(&self, operation: Operation) -> Result<Outcome, Problem> {
        struct NoDevice;
        impl Handler for NoDevice {}
        self.start(move |session| session.serve(operation, &mut NoDevice))
            .await
    }

    /// Starts the process and runs `serve` on a blocking thread. Dropping the future kills the process.
    pub(crate) async fn start<T: Send + 'static>(
        &self,
        serve: impl FnOnce(&Session) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        if let Some((admin, _)) = &self.results {
            admin.step("run the worker").await?;
        }
        let (mut child, socket) = tasks::blocking(spawn).await?.map_err(|error| {
            problem!(Internal, "cannot start {PROGRAM}: {error}").next(format!(
                "install {PROGRAM} in the same directory as sanctumd"
            ))
        })?;
        let socket = Arc::new(socket);
        let (reporting, reports) = watch::channel(false);
        let session = Session {
            worker: self.clone(),
            socket: Arc::clone(&socket),
            reporting,
        };
        let mut served = Box::pin(tasks::blocking(move || serve(&session)));
        let finished = match &self.task {
            None => Some((&mut served).await),
            Some(task) => tokio::select! {
                biased;
                () = task.cancelled() => None,
                result = &mut served => Some(result),
                problem = stalled(reports) => Some(Err(problem)),
            },
        };
        socket.shutdown(Shutdown::Both).ok();
        let exit = tokio::time::timeout(EXIT_TIMEOUT, child.wait()).await;
        drop(child);
        if let Some((admin, _)) = &self.results {
            admin.step("report the result of the worker").await.ok();
        }
        match (finished, exit) {
            // The operation can have succeeded just before it was canceled.
            (None, _) => served.await?.map_err(|_| canceled()),
            (Some(Ok(Err(problem))), Ok(Ok(status))) if status.code().is_none() => {
                Err(problem.detail(format!("{PROGRAM} ended with {status}")))
            }
            (Some(result), _) => result?,
        }
    }

    fn destination(&self) -> Destination {
        let Repository {
            user, region, ca, ..
        } = self.repository.clone();
        let secret = self.user_secret.clone();
        match self.repository.destination() {
            Location::Directory(path) => Destination::Directory { path: path.into() },
            Location::Rest(url) => Destination::Rest {
                url: url.into(),
                login: user.zip(Some(secret)),
                ca,
            },
            Location::S3(url) => Destination::S3 {
                url: url.into(),
                region: region.unwrap_or_else(|| region_of(url).to_owned()),
                access_key: user.unwrap_or_default(),
                secret_key: secret,
                ca,
            },
        }
    }
}

/// The region in an S3 host name such as `s3.eu-central-1.amazonaws.com`, or the default region.
fn region_of(url: &str) -> &str {
    let host = url.split(['/', ':']).nth(3).unwrap_or_default();
    let region = [".amazonaws.com", ".backblazeb2.com", ".wasabisys.com"]
        .iter()
        .find_map(|provider| host.strip_suffix(provider)?.rsplit('.').next())
        .map(|label| label.trim_start_matches("s3-"));
    region
        .filter(|region| region.split('-').count() > 2)
        .unwrap_or("us-east-1")
}

/// Ends when the worker has stopped reporting.
async fn stalled(mut reports: watch::Receiver<bool>) -> Problem {
    loop {
        match tokio::time::timeout(limits::SILENCE_MAX, reports.changed()).await {
            Ok(Err(_)) => std::future::pending().await,
            Err(_) if *reports.borrow() => break,
            _ => {}
        }
    }
    let minutes = limits::SILENCE_MAX.as_secs() / 60;
    problem!(
        TimedOut,
        "the job stalled: no response from the device or from {PROGRAM} for {minutes} minutes"
    )
    .next("check the system log for disk errors, then run the job again")
}

fn spawn() -> io::Result<(Child, UnixStream)> {
    let (ours, theirs) = UnixStream::pair()?;
    let child = Command::new(std::env::current_exe()?.with_file_name(PROGRAM))
        .env_clear()
        .env("TZ", "UTC0")
        .envs(Flaw::variable())
        .envs(outgoing::environment())
        .current_dir("/")
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::null())
        // Ctrl-C on the service's terminal must not end the worker before it removes its repository lock.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    Ok((child, ours))
}

impl Session {
    /// Sends the operation, and passes the worker's requests for data to `device`. Blocks.
    pub(crate) fn serve(
        &self,
        operation: Operation,
        device: &mut dyn Handler,
    ) -> Result<Outcome, Problem> {
        let (worker, reporting) = (&self.worker, &self.reporting);
        let known = worker.results.as_ref().map(|(_, results)| {
            results.edit(&worker.repository, |record| record.integrity.known.clone())
        });
        let remedy = match operation {
            Operation::Restore {
                test: false,
                salvage: false,
                ..
            }
            | Operation::Describe { .. } => {
                "restore another backup, or the intact part of this one with `sanctum backup restore --salvage`; then run `sanctum backup repair`"
            }
            Operation::Repair { .. } => {
                "check that the repository is fully mounted or copied, back up the devices again, and repeat the repair. \
                 If backups are still incomplete, `sanctum backup restore --salvage` restores their intact part, and a \
                 repair with --accept-loss deletes them"
            }
            _ => "back up the devices again, then run `sanctum backup repair`",
        };
        let job = backup_protocol::Job {
            destination: worker.destination(),
            trusted: outgoing::current().trusted.clone(),
            password: worker.password.clone(),
            key: worker.key.lock().clone(),
            device_rate: NonZeroU64::new(worker.repository.device_rate),
            transfer_rate: NonZeroU64::new(worker.repository.transfer_rate),
            retry_seconds: if worker.task.is_some() {
                limits::JOB_RETRY_SECONDS
            } else if matches!(operation, Operation::Browse { .. }) {
                limits::BROWSE_RETRY_SECONDS
            } else {
                limits::QUERY_RETRY_SECONDS
            },
            known: known.unwrap_or_default(),
            operation,
        };
        reporting.send_replace(true);
        let result = backup_protocol::serve(
            &*self.socket,
            &job,
            &mut Relay {
                worker,
                device,
                reporting,
            },
        );
        reporting.send_replace(false);
        result.map_err(|error| {
            let code = match error.kind {
                ErrorKind::WrongPassword => {
                    let next = "give the password that the repository was created with";
                    return Problem::new(Code::InvalidRequest, error.message).next(next);
                }
                ErrorKind::Full => Code::NoSpace,
                ErrorKind::Locked => Code::InUse,
                ErrorKind::NotFound => Code::NotFound,
                ErrorKind::Invalid | ErrorKind::Denied => Code::InvalidRequest,
                ErrorKind::Damaged => {
                    return Problem::new(Code::Internal, error.message).next(remedy);
                }
                ErrorKind::Unreachable | ErrorKind::Device | ErrorKind::Worker => Code::Internal,
            };
            Problem::new(code, error.message)
        })
    }
}

/// Handles progress, findings and the key, and forwards the other requests.
struct Relay<'a> {
    worker: &'a Worker,
    reporting: &'a watch::Sender<bool>,
    device: &'a mut dyn Handler,
}

impl Handler for Relay<'_> {
    fn progress(&mut self, progress: Progress) {
        self.reporting.send_replace(true);
        if let Some(task) = &self.worker.task {
            task.step(&progress.phase);
            task.progress(progress.done, progress.total);
        }
    }

    fn finding(&mut self, finding: Finding) {
        let Worker {
            repository,
            task,
            results,
            ..
        } = self.worker;
        if let Some((admin, results)) = results {
            results.apply(repository, &finding, task.is_some());
            results.save_now(admin);
        }
    }

    fn key(&mut self, key: Secret) {
        *self.worker.key.lock() = Some(key);
    }

    fn plan(&mut self, checkpoint: Option<&str>) -> io::Result<Plan> {
        // Listing the extents of a large device is one long request.
        self.reporting.send_replace(false);
        let plan = self.device.plan(checkpoint);
        self.reporting.send_replace(true);
        plan
    }

    fn release(&mut self, bytes: Range<u64>) {
        self.device.release(bytes);
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.reporting.send_replace(true);
        self.device.read(offset, buffer)
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.reporting.send_replace(true);
        self.device.write(offset, data)
    }

    fn details(&mut self, details: serde_json::Value) {
        self.device.details(details);
    }

    fn next_chunk(&mut self, previous: Result<(), String>) -> io::Result<(usize, u64)> {
        self.device.next_chunk(previous)
    }

    fn zero(&mut self, bytes: Range<u64>) -> io::Result<()> {
        self.device.zero(bytes)
    }
}

pub(crate) fn canceled() -> Problem {
    problem!(Cancelled, "the job was canceled")
}

/// The error for a result that does not belong to the operation.
pub(crate) fn unexpected() -> Problem {
    problem!(Internal, "{PROGRAM} returned an unexpected result").next(format!(
        "install the same release of sanctumd and {PROGRAM}, and restart the service"
    ))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_region_is_taken_from_known_host_names() {
        for (host, region) in [
            ("s3.eu-central-1.amazonaws.com", "eu-central-1"),
            ("s3-eu-west-1.amazonaws.com:443", "eu-west-1"),
            ("s3.us-west-004.backblazeb2.com", "us-west-004"),
            ("s3.amazonaws.com", "us-east-1"),
            ("s3-external-1.amazonaws.com", "us-east-1"),
            ("s3.my-own-nas.example", "us-east-1"),
        ] {
            assert_eq!(super::region_of(&format!("https://{host}/bucket")), region);
        }
    }
}
