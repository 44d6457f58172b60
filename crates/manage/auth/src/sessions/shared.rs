//! Merges a node's sessions with the record that the nodes of a site share, so that a sign-in survives a failover.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{Session, Sessions};
use crate::limits;

/// The shared sessions, by the hash of their ID. The record holds no secret that opens a session.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Shared(BTreeMap<String, Entry>);

/// A [`Session`] with times in milliseconds since 1970.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct Entry {
    user: String,
    password: String,
    guard: String,
    begun: u64,
    seen: u64,
}

/// The sessions that this node has offered or adopted: when, and whether the record had them.
pub(super) type Exchanged = HashMap<String, (Instant, bool)>;

/// Since when this node has ignored an entry, by its ID and time of activity.
pub(super) type Ignored = HashMap<(String, u64), Instant>;

/// One moment on the monotonic clock and on the wall clock.
struct Clock {
    now: Instant,
    millis: u64,
}

impl Clock {
    fn instant(&self, time: u64) -> Instant {
        let age = Duration::from_millis(self.millis.saturating_sub(time));
        self.now.checked_sub(age).unwrap_or(self.now)
    }

    fn time(&self, at: Instant) -> u64 {
        let age = self.now.saturating_duration_since(at).as_millis();
        self.millis
            .saturating_sub(age.try_into().unwrap_or(u64::MAX))
    }

    fn session(&self, entry: &Entry) -> Session {
        Session {
            user: entry.user.clone(),
            password: entry.password.clone(),
            guard: entry.guard.clone(),
            begun: self.instant(entry.begun),
            seen: self.instant(entry.seen),
        }
    }

    fn entry(&self, session: &Session) -> Entry {
        Entry {
            user: session.user.clone(),
            password: session.password.clone(),
            guard: session.guard.clone(),
            begun: self.time(session.begun),
            seen: self.time(session.seen),
        }
    }
}

impl Sessions {
    /// A session that has ended on either side ends on both. Returns whether `shared` has changed.
    pub(crate) fn merge(&mut self, shared: &mut Shared, now: Instant, clock: u64) -> bool {
        let (Self(local, exchanged, ignored), before) = (self, shared.clone());
        let (was_ignored, slack) = (std::mem::take(ignored), 2 * limits::SHARED_ACTIVITY);
        let clock = Clock { now, millis: clock };
        let is_full = shared.0.len() >= limits::SHARED_SESSIONS_MAX;
        shared.0.retain(|id, entry| {
            let key = (id.clone(), entry.seen);
            let is_current = clock.session(entry).counts(now + slack)
                && Duration::from_millis(entry.seen.saturating_sub(clock.millis)) < slack;
            // Only new activity makes an ignored session valid; a clock that is set back does not.
            let since = was_ignored.get(&key).copied();
            if !exchanged.contains_key(id) && (since.is_some() || !is_current) {
                // This node's clock may be wrong, so only monotonic time ends the session for the others.
                let since = since.unwrap_or(now);
                ignored.insert(key, since);
                return !is_full && now - since < limits::SESSION_IDLE_MAX + slack;
            }
            if exchanged.insert(id.clone(), (now, true)).is_none() {
                local.insert(id.clone(), clock.session(entry));
            }
            let Some(session) = local.get_mut(id) else {
                return false;
            };
            let shared_seen = clock.instant(entry.seen);
            // A time in the future comes from a wrong clock, and is no activity.
            if entry.seen <= clock.millis {
                session.seen = session.seen.max(shared_seen);
            }
            if session.seen.saturating_duration_since(shared_seen) > limits::SHARED_ACTIVITY {
                entry.seen = clock.time(session.seen);
            }
            session.counts(now)
        });
        local.retain(|id, session| {
            session.counts(now)
                && (shared.0.contains_key(id) || !matches!(exchanged.get(id), Some((_, true))))
        });
        for (id, session) in local.iter() {
            if !shared.0.contains_key(id) && shared.0.len() < limits::SHARED_SESSIONS_MAX {
                shared.0.insert(id.clone(), clock.entry(session));
                exchanged.insert(id.clone(), (now, false));
            }
        }
        exchanged
            .retain(|_, (at, _)| now.saturating_duration_since(*at) < limits::SESSION_TIME_MAX);
        *shared != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::Opened;

    /// Two nodes and their record.
    struct Site {
        nodes: [Sessions; 2],
        record: Shared,
        start: Instant,
        minutes: u64,
    }

    impl Site {
        fn signed_in() -> (Self, Opened) {
            let mut site = Self {
                nodes: Default::default(),
                record: Shared::default(),
                start: tasks::now(),
                minutes: 0,
            };
            let opened = site.nodes[0].open("anna", "hash", site.start).unwrap();
            assert!(site.merge(0));
            (site, opened)
        }

        fn now(&self) -> Instant {
            self.start + Duration::from_mins(self.minutes)
        }

        fn merge(&mut self, node: usize) -> bool {
            let now = self.now();
            self.nodes[node].merge(&mut self.record, now, 1_000_000 + self.minutes * 60_000)
        }

        fn works(&mut self, node: usize, opened: &Opened) -> bool {
            let now = self.now();
            self.nodes[node]
                .look(&opened.id, &opened.guard, now, |_| Some("hash".to_owned()))
                .is_some()
        }
    }

    #[test]
    fn a_sign_in_and_a_sign_out_reach_the_other_node() {
        let (mut site, opened) = Site::signed_in();
        assert!(!site.merge(1) && !site.merge(0));
        assert!(site.works(1, &opened));
        site.nodes[1].end(&opened.id);
        assert!(site.merge(1) && !site.merge(0));
        assert!(!site.works(0, &opened) && !site.works(1, &opened));
    }

    #[test]
    fn a_sign_out_holds_although_its_write_fails() {
        let (mut site, opened) = Site::signed_in();
        site.nodes[0].end(&opened.id);
        for _ in 0..2 {
            let stored = site.record.clone();
            assert!(site.merge(0) && !site.works(0, &opened));
            site.record = stored;
        }
    }

    #[test]
    fn a_node_with_a_fast_clock_ends_no_active_session() {
        for skew in [30, 59, 60, 600_000] {
            let (mut site, opened) = Site::signed_in();
            for minutes in 0..200 {
                site.minutes = minutes;
                let (now, clock) = (site.now(), 1_000_000 + (minutes + skew) * 60_000);
                site.nodes[1].merge(&mut site.record, now, clock);
                site.merge(0);
                assert!(site.works(0, &opened), "{skew} minutes fast");
            }
        }
    }

    #[test]
    fn a_clock_that_is_set_back_revives_no_session() {
        let (mut site, opened) = Site::signed_in();
        site.minutes = 100;
        assert!(!site.merge(1));
        let now = site.now();
        site.nodes[1].merge(&mut site.record, now, 1_000_000);
        assert!(!site.works(1, &opened));
        site.minutes = 181;
        assert!(site.merge(1) && site.record == Shared::default());
    }

    #[test]
    fn a_node_that_starts_in_the_past_adopts_no_session() {
        let (mut site, opened) = Site::signed_in();
        site.minutes = 30;
        assert!(site.works(0, &opened) && site.merge(0));
        let now = site.now();
        site.nodes[1].merge(&mut site.record, now, 0);
        assert!(!site.works(1, &opened));
    }

    #[test]
    fn a_failed_write_of_a_sign_in_is_repeated() {
        let (mut site, opened) = Site::signed_in();
        site.record = Shared::default();
        assert!(site.merge(0) && site.works(0, &opened));
    }

    #[test]
    fn activity_on_one_node_counts_on_both_until_the_lifetime_ends() {
        let (mut site, opened) = Site::signed_in();
        for minutes in (30..700).step_by(30) {
            site.minutes = minutes;
            assert!(site.works(0, &opened) && site.merge(0) && !site.merge(1));
        }
        assert!(site.works(1, &opened));
        site.minutes = 721;
        assert!(!site.works(1, &opened));
    }
}
