//! Runs authentication exchanges, and throttles password guessing.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use lru::LruCache;
use parking_lot::Mutex;
use smb::{FileTime, Step};
use smb_auth::{Acceptor, Context, Credentials, Failure, Identity, ReplayCache};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::limits;
use super::quota::Rate;
use crate::network::source_of;
use crate::store::Clock;

pub(super) struct Logons {
    clock: Clock,
    replays: ReplayCache,
    /// Wrong passwords by source and upper-case user name; without a name, the names that failed from the source.
    failures: Mutex<LruCache<(u64, Option<String>), Failures>>,
    failed: AtomicU64,
    /// Each session holds a reference.
    sessions: Arc<()>,
}

#[derive(Clone, Copy, Default)]
struct Failures {
    recent: Rate,
    /// When all failures will be forgotten.
    forgotten: Option<Instant>,
}

impl Failures {
    fn backlog(&self) -> Duration {
        self.forgotten.map_or(Duration::ZERO, |at| {
            at.saturating_duration_since(Instant::now())
        })
    }

    fn allows_guess(&self) -> bool {
        self.backlog() <= limits::FAILURE_DECAY * (limits::FAILURES_PER_USER - 1)
    }

    /// Counts a failure, and returns the number in the current period.
    fn add(&mut self) -> u32 {
        self.forgotten = Some(Instant::now() + self.backlog() + limits::FAILURE_DECAY);
        self.recent.add()
    }
}

/// The user of a session.
pub(super) struct User {
    pub(super) identity: Identity,
    _session: Arc<()>,
}

impl Logons {
    pub(super) fn new(clock: &Clock) -> Self {
        Self {
            clock: Arc::clone(clock),
            replays: ReplayCache::new(now(clock)),
            failures: Mutex::new(LruCache::unbounded()),
            failed: 0.into(),
            sessions: Arc::default(),
        }
    }

    pub(super) fn step(
        &self,
        acceptor: &mut Acceptor,
        token: &[u8],
        credentials: &Credentials,
        client: IpAddr,
    ) -> Result<Step<User>, Failure> {
        let source = source_of(client);
        let tried = std::cell::Cell::new(None);
        let context = Context {
            credentials,
            replays: &self.replays,
            now: now(&self.clock),
            may_try: &|user| {
                tried.set(Some(user.to_owned()));
                self.failures(source, None).recent.count() < limits::FAILURES_PER_SOURCE
                    && self.failures(source, Some(user.to_owned())).allows_guess()
            },
        };
        match acceptor.step(token, &context) {
            Ok(smb_auth::Step::Continue(token)) => Ok(Step::Continue(token)),
            Ok(smb_auth::Step::Done(logon)) => Ok(Step::Done {
                token: logon.token,
                key: Zeroizing::new(logon.session_key.full().to_vec()),
                expires: logon.expires.map(file_time),
                user: User {
                    identity: logon.identity,
                    _session: Arc::clone(&self.sessions),
                },
            }),
            Err(failure) => {
                self.failed.fetch_add(1, Ordering::Relaxed);
                // Clients repeat a failed logon by themselves, so a name counts once for its source.
                if failure.is_guess() && self.count_failure(source, tried.take()) == 1 {
                    self.count_failure(source, None);
                }
                Err(failure)
            }
        }
    }

    fn failures(&self, source: u64, user: Option<String>) -> Failures {
        self.failures
            .lock()
            .get(&(source, user))
            .copied()
            .unwrap_or_default()
    }

    fn count_failure(&self, source: u64, user: Option<String>) -> u32 {
        let mut failures = self.failures.lock();
        if failures.len() >= limits::FAILURE_RECORDS {
            failures.pop_lru();
        }
        failures
            .get_or_insert_mut((source, user), Failures::default)
            .add()
    }

    pub(super) fn sessions(&self) -> u64 {
        Arc::strong_count(&self.sessions) as u64 - 1
    }

    pub(super) fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }
}

pub(super) fn now(clock: &Clock) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(clock())
}

pub(super) fn file_time(time: SystemTime) -> FileTime {
    let since = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    FileTime::from_unix(
        since.as_secs().try_into().unwrap_or(i64::MAX),
        since.subsec_nanos().into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_a_burst_ten_guesses_a_minute_are_allowed() {
        let mut failures = Failures::default();
        let mut guesses =
            || std::iter::from_fn(|| failures.allows_guess().then(|| failures.add())).count();
        assert_eq!(guesses(), 100);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(guesses(), 10);
    }
}
