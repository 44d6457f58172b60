//! Runs blocking Ceph calls with a timeout. A call that times out keeps its thread and may still take effect.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{Code, Problem, Secret};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::Admin;
use crate::shared::{Credentials, Object, State, View, membership, private_key_name};
use crate::{errors, limits};

#[derive(Debug)]
pub(super) struct CephCalls {
    threads: Arc<Semaphore>,
    /// The last call on the shared object that timed out.
    stalled: Mutex<Option<AbortHandle>>,
    disconnected_since: Mutex<Option<Instant>>,
    pub(super) view: Mutex<Option<Arc<View>>>,
}

impl Default for CephCalls {
    fn default() -> Self {
        Self {
            threads: Arc::new(Semaphore::new(limits::CEPH_CALLS_MAX)),
            stalled: Mutex::default(),
            disconnected_since: Mutex::default(),
            view: Mutex::default(),
        }
    }
}

impl CephCalls {
    async fn run<T: Send + 'static>(
        &self,
        limit: Duration,
        work: Box<dyn FnOnce() -> Result<T, Problem> + Send>,
        on_timeout: &(dyn Fn(AbortHandle) + Sync),
    ) -> Result<T, Problem> {
        let permit = Arc::clone(&self.threads).try_acquire_owned();
        let permit = permit.map_err(|_| unavailable("too many requests are waiting for it"))?;
        let mut call = boxed::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        let Ok(done) = timeout(limit, &mut call).await else {
            on_timeout(call.abort_handle());
            return Err(Problem {
                code: Code::TimedOut,
                ..unavailable(&format!("no response within {} s", limit.as_secs()))
            });
        };
        done.map_err(|error| tasks::internal(&error))?
    }
}

impl Admin {
    /// Runs blocking Ceph calls for at most `limit`.
    pub async fn call_ceph<T: Send + 'static>(
        &self,
        limit: Duration,
        work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        self.0.ceph.run(limit, Box::new(work), &drop).await
    }

    /// The gateway's connection to Ceph. Waits briefly for a gateway that is starting, and fails at once if Ceph is
    /// known not to respond.
    #[boxed::future]
    pub async fn ceph_client(&self) -> Result<ceph::Client, Problem> {
        if self
            .0
            .ceph
            .stalled
            .lock()
            .as_ref()
            .is_some_and(|call| !call.is_finished())
        {
            return Err(unavailable("it does not respond"));
        }
        let service = self.san().running().ok_or_else(errors::no_ceph)?;
        let mut ticks = tasks::ticks(limits::CEPH_RETRY_INTERVAL);
        loop {
            ticks.tick().await;
            let mut since = self.0.ceph.disconnected_since.lock();
            if let Ok(client) = service.ceph() {
                *since = None;
                return Ok(client);
            }
            let now = tasks::now();
            if now - *since.get_or_insert(now) > limits::SHARED_CALL_TIME_MAX {
                let error = service.gateways().ok_or_else(errors::no_ceph)?.ceph_error;
                return Err(unavailable(
                    error.as_deref().unwrap_or("this gateway is not connected"),
                ));
            }
        }
    }

    /// The state of this host's gateway group, if it has been read since the service started.
    pub fn group_view(&self) -> Option<Arc<View>> {
        let (current, view) = (self.store().current()?, self.0.ceph.view.lock().clone()?);
        (membership(&current.document)?.group == view.group).then_some(view)
    }

    /// Changes the shared object by compare-and-set, and returns its new state.
    pub(super) async fn update_shared(
        &self,
        edit: &mut (dyn FnMut(&mut State) -> Result<(), Problem> + Send),
    ) -> Result<State, Problem> {
        for _ in 0..limits::SHARED_ATTEMPTS_MAX {
            // The read is a separate call, so that a read that times out is never followed by a write.
            let seen = self.call_shared(Object::read).await?;
            let mut state = seen.state.clone();
            state.observe(jiff::Timestamp::now());
            edit(&mut state)?;
            state.observe(jiff::Timestamp::now());
            let written =
                self.call_shared(move |object| Ok(object.write(&seen, &state)?.then_some(state)));
            let late =
                "if Ceph has received the change, all gateways apply it when Ceph responds again";
            match written.await {
                Ok(None) => {}
                Ok(Some(state)) => return Ok(state),
                Err(problem) if matches!(problem.code, Code::TimedOut | Code::Busy) => {
                    return Err(problem.detail(late));
                }
                Err(problem) => return Err(problem),
            }
        }
        Err(Object::contended())
    }

    /// Runs blocking calls on the shared object of this host's group.
    pub async fn call_shared<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Object) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let settings = self
            .current()?
            .document
            .iscsi
            .ceph
            .clone()
            .ok_or_else(errors::no_ceph)?;
        let secret = Secret::new(
            self.secret_of(&settings.secret)
                .ok_or_else(errors::no_ceph)?,
        );
        let credentials = Credentials {
            secret: Some(secret),
            private_key: self
                .secret_of(&private_key_name(&settings))
                .map(Secret::new),
        };
        let client = self.ceph_client().await?;
        let work = move || work(&Object::open(&client, &settings, credentials)?);
        let calls = &self.0.ceph;
        calls
            .run(limits::SHARED_CALL_TIME_MAX, Box::new(work), &|call| {
                *calls.stalled.lock() = Some(call)
            })
            .await
    }
}

fn unavailable(reason: &str) -> Problem {
    Problem::new(Code::Busy, format!("Ceph is unavailable: {reason}"))
        .next("check `ceph status` and `sanctum gateway status`, then try again")
}
