//! Runs the branch cache on its own runtime and applies settings changes to it.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::available_parallelism;

use api::{Code, Problem};
use branch::status::Notice;
use branch::{Options, Refused, Service};
use events::{Draft, Severity};
use settings::{Document, Role, Secrets};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::attachments::exposed;
use crate::limits;

/// The branch cache, where this service has one.
#[derive(Debug)]
pub struct BranchCache {
    service: Service,
    runtime: Handle,
    wanted: watch::Sender<Wanted>,
    followed: watch::Receiver<u64>,
}

/// Settings to follow, and their number.
#[derive(Clone, Debug)]
struct Wanted {
    number: u64,
    config: branch_config::Config,
    secrets: Arc<Secrets>,
}

/// The threads that a branch cache needs; none where the service has another role.
pub fn runtime(document: &Document) -> Result<Option<Runtime>, Problem> {
    if document.service.role != Role::Branch {
        return Ok(None);
    }
    let cores = available_parallelism().map_or(1, usize::from);
    let threads = match document.service.shards {
        0 => cores,
        shards => usize::from(shards),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads.max(2))
        .thread_name("branch")
        .enable_all()
        .build();
    runtime.map(Some).map_err(|error| tasks::internal(&error))
}

impl BranchCache {
    /// Starts what a document asks for.
    #[boxed::future]
    pub async fn start(
        directory: PathBuf,
        document: &Document,
        secrets: &Secrets,
        events: events::Store,
        runtime: Handle,
    ) -> Result<Self, Problem> {
        let options = Options {
            directory,
            one_user: false,
        };
        let first = Wanted {
            number: 0,
            config: document.branch.clone(),
            secrets: Arc::new(secrets.clone()),
        };
        let (notices, told) = mpsc::channel(limits::NOTICES_WAITING);
        boxed::spawn_on(&runtime, record(told, events));
        let started = first.clone();
        let service = boxed::spawn_on(&runtime, async move {
            let secret_of = |name: &str| exposed(&started.secrets, name);
            Service::start(options, &started.config, &secret_of, notices).await
        });
        let service = service.await.map_err(|error| tasks::internal(&error))?;
        let service = service.map_err(|error| refused(&error))?;
        let (wanted, changes) = watch::channel(first);
        let (done, followed) = watch::channel(0);
        boxed::spawn_on(&runtime, follow(service.clone(), changes, done));
        Ok(Self {
            service,
            runtime,
            wanted,
            followed,
        })
    }

    /// The service, for what answers at once.
    pub const fn service(&self) -> &Service {
        &self.service
    }

    /// The runtime that the branch cache runs on.
    pub const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Has it follow a change that is in force; false where it takes longer than anybody waits.
    #[boxed::future]
    pub async fn apply(&self, document: &Document, secrets: Arc<Secrets>) -> bool {
        let mut number = 0;
        self.wanted.send_modify(|wanted| {
            number = wanted.number + 1;
            *wanted = Wanted {
                number,
                config: document.branch.clone(),
                secrets,
            };
        });
        let mut followed = self.followed.clone();
        let followed = followed.wait_for(|done| *done >= number);
        matches!(
            timeout(limits::BRANCH_FOLLOWS_MAX, followed).await,
            Ok(Ok(_))
        )
    }

    /// Asks it for something, on its own threads. What has begun goes on to its end.
    pub async fn ask<T, F>(
        &self,
        work: impl FnOnce(Service) -> F + Send + 'static,
    ) -> Result<T, Problem>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Refused>> + Send,
    {
        let service = self.service.clone();
        let done = boxed::spawn_on(&self.runtime, async move { work(service).await });
        let done = done.await.map_err(|error| tasks::internal(&error))?;
        done.map_err(|error| refused(&error))
    }

    /// Ends it. What does not end is left behind: the cache outlives a kill.
    #[boxed::future]
    pub async fn stop(&self) {
        let service = self.service.clone();
        let stopped = boxed::spawn_on(&self.runtime, async move { service.stop().await });
        if !matches!(timeout(limits::BRANCH_STOP_MAX, stopped).await, Ok(Ok(()))) {
            tracing::warn!(
                "the branch cache did not stop in time; unwritten blocks will be fetched again"
            );
        }
    }
}

/// One change after the other; of those that come meanwhile the last alone counts.
async fn follow(
    service: Service,
    mut wanted: watch::Receiver<Wanted>,
    followed: watch::Sender<u64>,
) {
    while wanted.changed().await.is_ok() {
        let now = wanted.borrow_and_update().clone();
        let secret_of = |name: &str| exposed(&now.secrets, name);
        service.apply(&now.config, &secret_of).await;
        followed.send_replace(now.number);
    }
}

async fn record(mut told: mpsc::Receiver<Notice>, events: events::Store) {
    while let Some(notice) = told.recv().await {
        events.record(draft(&notice));
    }
}

/// Words a notice as an event. Others of the network can provoke nearly all of them.
fn draft(notice: &Notice) -> Draft {
    let severity = match notice.good {
        true => Severity::Info,
        false => Severity::Warning,
    };
    let mut draft = Draft::new(severity, notice.code, &notice.subject, &notice.message);
    if let Some(cause) = &notice.cause {
        draft = draft.cause(cause);
    }
    if let Some(next_step) = &notice.next_step {
        draft = draft.next_step(next_step);
    }
    draft.provoked()
}

/// The branch cache would not have it.
pub fn refused(error: &Refused) -> Problem {
    Problem::new(Code::Refused, error.what.clone())
        .causes(error)
        .next(error.next_step.clone())
}

/// What a service of another role answers.
pub fn none() -> Problem {
    Problem::new(Code::NotFound, "this service does not have the branch role").next(
        "set up a branch cache with `sanctum setup --role branch`; if one is running, add `--socket \
         /run/sanctum/branch/api.sock`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn notices_become_events_that_nobody_can_flood() {
        let events = events::Store::in_memory(events::Options::default());
        let (sender, told) = mpsc::channel(1000);
        for good in [true, false].into_iter().cycle().take(1000) {
            let notice = Notice {
                good,
                code: "bad-block",
                subject: "10.0.0.7".to_owned(),
                message: "A block is not what it should be".to_owned(),
                cause: Some("its hash".to_owned()),
                next_step: None,
            };
            sender.send(notice).await.unwrap();
        }
        drop(sender);
        record(told, events.clone()).await;
        let filter = events::Filter {
            limit: Some(1000),
            ..Default::default()
        };
        let recorded = events.query(&filter);
        assert!(recorded.len() < 100, "{}", recorded.len());
        assert_eq!(recorded[0].severity, Severity::Info);
        assert_eq!(recorded[1].severity, Severity::Warning);
        assert_eq!(recorded[1].cause.as_deref(), Some("its hash"));
    }

    #[tokio::test]
    async fn it_follows_changes_and_ends() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("branch");
        std::fs::create_dir(&directory).unwrap();
        let secrets = Secrets::load(temporary.path()).unwrap();
        let events = events::Store::in_memory(events::Options::default());
        let mut document = Document::default();
        assert!(runtime(&document).unwrap().is_none());
        document.service.role = Role::Branch;
        let handle = Handle::current();
        let branched = BranchCache::start(directory, &document, &secrets, events, handle);
        let branched = branched.await.unwrap();
        for percent in [6, 7] {
            document.branch.cache.percent = percent;
            assert!(branched.apply(&document, Arc::new(secrets.clone())).await);
        }
        branched.stop().await;
    }
}
