//! Restores single files from backups and snapshots.
//!
//! A session serves the [`disks`] read-only over NBD to libguestfs, whose own VM mounts them ([`reader`]). One task
//! owns both, and runs the session's jobs in turn. Clients fetch the results in parts, so no request lasts long.

mod disks;
mod guestfish;
mod reader;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::files::{FilePart, FilePartState, FileRequest};
use api::{Problem, Result, problem};
use changes::Admin;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until, timeout};

pub(crate) use self::disks::Source;
use self::disks::{Activity, Disks};
use self::reader::Reader;
use crate::limits;

/// The open sessions of a SAN.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<Vec<Arc<Session>>>);

pub(crate) struct Session {
    id: String,
    /// Identifies the pool and cluster that opened it. Empty for the SAN's administrators.
    owner: String,
    source: Source,
    activity: Arc<Activity>,
    /// Closed once the task has released the source.
    queue: mpsc::Sender<Job>,
    /// The recent jobs, by their first request.
    jobs: Mutex<VecDeque<(FileRequest, Arc<tokio::sync::Mutex<Results>>)>>,
    used: Mutex<Instant>,
    /// When a client last asked for a download that is not complete.
    downloading: Mutex<Option<Instant>>,
    close: Notify,
}

/// A download, or one part of a listing.
struct Job {
    request: FileRequest,
    parts: mpsc::Sender<Result<FilePart>>,
}

struct Results {
    parts: mpsc::Receiver<Result<FilePart>>,
    next: usize,
    /// Part `next - 1`, for a request that is repeated.
    last: Option<Result<FilePart>>,
}

fn ended() -> Problem {
    problem!(
        NotFound,
        "the backup or snapshot was closed, or the download was interrupted"
    )
    .next("start again")
}

impl Sessions {
    /// Returns the ID of the owner's session for a source, and starts one if there is none.
    pub(crate) fn open(
        &self,
        admin: &Admin,
        backups: &backup_jobs::Jobs,
        owner: &str,
        source: Source,
    ) -> Result<String> {
        let mut all = self.0.lock();
        all.retain(|session| !session.queue.is_closed());
        if let Some(open) = all
            .iter()
            .find(|it| it.owner == owner && it.source == source)
        {
            *open.used.lock() = Instant::now();
            return Ok(open.id.clone());
        }
        if all.len() >= limits::FILE_SESSIONS_MAX {
            // A search through several backups must not have to close each.
            all.sort_by_cached_key(|it| *it.used.lock());
            if all[0].used.lock().elapsed() < limits::FILE_CLIENT_WAIT {
                return Err(
                    problem!(Busy, "{} backups or snapshots are being browsed", all.len())
                        .next("try again when one is idle"),
                );
            }
            all.remove(0).close.notify_one();
        }
        let (id, (queue, jobs)) = (tasks::new_uuid()?, mpsc::channel(limits::FILE_JOBS_MAX));
        let session = Arc::new(Session {
            id: id.clone(),
            owner: owner.to_owned(),
            source,
            activity: Arc::default(),
            queue,
            jobs: Mutex::default(),
            used: Mutex::new(Instant::now()),
            close: Notify::new(),
            downloading: Mutex::default(),
        });
        all.push(Arc::clone(&session));
        boxed::spawn(session.run(admin.clone(), backups.clone(), jobs));
        Ok(id)
    }

    pub(crate) fn find(&self, owner: &str, id: &str) -> Result<Arc<Session>> {
        self.0
            .lock()
            .iter()
            .find(|it| it.owner == owner && it.id == id)
            .cloned()
            .ok_or_else(ended)
    }
}

impl Session {
    pub(crate) const fn source(&self) -> &Source {
        &self.source
    }

    /// Returns a part when it is ready, or after a short wait.
    pub(crate) async fn read(&self, request: FileRequest) -> Result<FilePart> {
        *self.used.lock() = Instant::now();
        let number = if request.download { request.part } else { 0 };
        let (is_download, results) = (request.download, self.job(request)?);
        let fetch = async {
            let mut results = results.lock().await;
            if results.next == number {
                results.last = results.parts.recv().await;
                results.next += 1;
            }
            results
                .last
                .clone()
                .filter(|_| results.next.checked_sub(1) == Some(number))
                .ok_or_else(ended)?
        };
        let part = timeout(limits::FILE_POLL, fetch)
            .await
            .unwrap_or_else(|_| Ok(FilePart::default()));
        if is_download {
            *self.downloading.lock() = part
                .as_ref()
                .is_ok_and(|it| it.state != FilePartState::Last)
                .then(Instant::now);
        }
        let mut part = part?;
        part.read_bytes = self.activity.read_bytes.load(Relaxed);
        Ok(part)
    }

    /// Finds or starts the job of a request.
    fn job(&self, mut request: FileRequest) -> Result<Arc<tokio::sync::Mutex<Results>>> {
        if request.id.len() > 64
            || request.path.len() > limits::FILE_PATH_BYTES_MAX
            || request.path.contains('\0')
        {
            return Err(problem!(
                InvalidRequest,
                "the path or the request ID is too long or invalid"
            )
            .next("download a folder above it"));
        }
        let has_begun = request.download && std::mem::take(&mut request.part) > 0;
        let mut jobs = self.jobs.lock();
        if let Some((_, results)) = jobs.iter().find(|(known, _)| *known == request) {
            return Ok(Arc::clone(results));
        }
        if has_begun || self.queue.is_closed() {
            return Err(ended());
        }
        let (sender, parts) = mpsc::channel(2);
        let queued = self.queue.try_send(Job {
            request: request.clone(),
            parts: sender,
        });
        queued.map_err(|_| {
            problem!(Busy, "too many listings and downloads are waiting")
                .next("try again when one has finished")
        })?;
        let results = Arc::new(tokio::sync::Mutex::new(Results {
            parts,
            next: 0,
            last: None,
        }));
        jobs.truncate(2 * limits::FILE_JOBS_MAX);
        jobs.push_front((request, Arc::clone(&results)));
        Ok(results)
    }

    /// Ends the session, and waits until it has released its source.
    pub(crate) async fn close(&self) -> Result<()> {
        // Users share a session.
        if self
            .downloading
            .lock()
            .is_some_and(|at| at.elapsed() < limits::FILE_CLIENT_WAIT)
        {
            return Err(
                problem!(InUse, "a download from this backup or snapshot is running")
                    .next("try again when it has ended"),
            );
        }
        self.close.notify_one();
        self.queue.closed().await;
        Ok(())
    }

    async fn run(
        self: Arc<Self>,
        admin: Admin,
        backups: backup_jobs::Jobs,
        mut jobs: mpsc::Receiver<Job>,
    ) {
        let (mut disks, mut reader) = (Disks::default(), None);
        let work = async {
            while let Some(job) = jobs.recv().await {
                let attempt = async {
                    let reader = match &mut reader {
                        Some(reader) => reader,
                        none => {
                            disks.close().await;
                            disks
                                .open(&admin, &backups, &self.source, &self.activity)
                                .await?;
                            none.insert(Reader::start(&disks, Arc::clone(&self.activity)).await?)
                        }
                    };
                    self.perform(reader, &job).await
                };
                let result = Box::pin(attempt).await;
                let result = result.map_err(|problem| match self.activity.failure() {
                    Some(cause) => problem.detail(format!("the backup or snapshot cannot be read: {cause}")).next("try again, or use another one. Check a repository with `sanctum backup verify`"),
                    None => problem,
                });
                // The guest kernel remembers a failed read, so the next job starts again.
                reader.take_if(|reader| !reader.is_ready() || self.activity.failure().is_some());
                let _ = self.deliver(&job, result).await;
            }
        };
        let idle = async {
            loop {
                let deadline = *self.used.lock() + limits::FILE_SESSION_IDLE;
                if deadline <= Instant::now() {
                    break;
                }
                sleep_until(deadline).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = idle => {}
            () = self.close.notified() => {}
        }
        drop(reader);
        disks.close().await;
        self.jobs.lock().clear();
    }

    /// Delivers all parts but the last, which it returns.
    async fn perform(&self, reader: &mut Reader, job: &Job) -> Result<FilePart> {
        let FileRequest {
            path,
            download,
            part,
            ..
        } = &job.request;
        let result = async {
            if !download {
                return reader.list(path, *part).await;
            }
            let mut transfer = reader.download(path).await?;
            let empty = FilePart {
                state: FilePartState::Last,
                folder: transfer.is_folder(),
                ..FilePart::default()
            };
            while let Some(data) = reader.next_data(&mut transfer).await? {
                self.deliver(
                    job,
                    Ok(FilePart {
                        data,
                        state: FilePartState::More,
                        ..empty.clone()
                    }),
                )
                .await?;
            }
            Ok(empty)
        };
        let result = Box::pin(result).await;
        reader
            .check_damage(result, *download)
            .await
            .map_err(|problem| problem.context(&format!("cannot read {path}")))
    }

    async fn deliver(&self, job: &Job, part: Result<FilePart>) -> Result<()> {
        loop {
            match timeout(limits::FILE_CLIENT_WAIT, job.parts.reserve()).await {
                Ok(Ok(place)) => {
                    place.send(part);
                    return Ok(());
                }
                Err(_) if self.queue.capacity() == limits::FILE_JOBS_MAX => {}
                _ => return Err(ended()),
            }
        }
    }
}
