//! Login sessions. They are kept in memory, so users sign in again after a restart. The nodes of a site share them.

mod shared;

use std::collections::HashMap;
use std::time::Instant;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::{constant_time, rand};

pub use self::shared::Shared;
use crate::limits;

/// A secret of chance: 256 bits, as hexadecimal digits.
pub fn chance() -> Result<String, Unspecified> {
    let mut bytes = [0_u8; 32];
    rand::fill(&mut bytes)?;
    Ok(hex(&bytes))
}

/// The SHA-256 of a secret, as hexadecimal digits: what is kept of one that is chance.
pub fn sum(secret: impl AsRef<[u8]>) -> String {
    hex(digest(&SHA256, secret.as_ref()).as_ref())
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether two texts are the same, in a time that does not tell where they differ.
pub fn same(one: &str, other: &str) -> bool {
    constant_time::verify_slices_are_equal(one.as_bytes(), other.as_bytes()).is_ok()
}

#[derive(Clone, Debug)]
struct Session {
    user: String,
    /// Sum of the hash of the password that it was opened with: another one ends it.
    password: String,
    /// Sum of what their page sends with each request.
    guard: String,
    begun: Instant,
    seen: Instant,
}

/// A session that was just opened.
#[derive(Debug)]
pub struct Opened {
    /// What the browser keeps.
    pub id: String,
    /// What the page sends with each request.
    pub guard: String,
}

/// All sessions, by the sums of what browsers keep.
#[derive(Debug, Default)]
pub(crate) struct Sessions(HashMap<String, Session>, shared::Exchanged, shared::Ignored);

impl Sessions {
    /// Signs somebody in. Of one user the oldest session makes room, and then that of anybody.
    pub(crate) fn open(
        &mut self,
        user: &str,
        password: &str,
        now: Instant,
    ) -> Result<Opened, Unspecified> {
        self.0.retain(|_, session| session.counts(now));
        while self.of(user) >= limits::USER_SESSIONS_MAX {
            self.end_oldest(|session| session.user == user);
        }
        while self.0.len() >= limits::SESSIONS_MAX {
            self.end_oldest(|_| true);
        }
        let opened = Opened {
            id: chance()?,
            guard: chance()?,
        };
        let session = Session {
            user: user.to_owned(),
            password: sum(password),
            guard: sum(&opened.guard),
            begun: now,
            seen: now,
        };
        self.0.insert(sum(&opened.id), session);
        Ok(opened)
    }

    fn end_oldest(&mut self, of: impl Fn(&Session) -> bool) {
        let mut those = self.0.iter().filter(|(_, session)| of(session));
        let first = those.next();
        let oldest = those.chain(first).min_by_key(|(_, session)| session.seen);
        if let Some(oldest) = oldest.map(|(id, _)| id.clone()) {
            self.0.remove(&oldest);
        }
    }

    /// Whose session this is. `guard` is what their page sends; `password_of` tells the hash of a user's
    /// password: where there is no such user any more, none.
    pub(crate) fn look(
        &mut self,
        id: &str,
        guard: &str,
        now: Instant,
        password_of: impl Fn(&str) -> Option<String>,
    ) -> Option<String> {
        let id = sum(id);
        let session = self.0.get_mut(&id)?;
        let password = password_of(&session.user);
        let is_right = password.is_some_and(|hash| same(&sum(&hash), &session.password));
        if !is_right || !session.counts(now) {
            self.0.remove(&id);
            return None;
        }
        // A page of another site knows the cookie's owner, and not this.
        if !same(&sum(guard), &session.guard) {
            return None;
        }
        session.seen = now;
        Some(session.user.clone())
    }

    /// Whether somebody is still signed in. Asking is no use of the session: it ends as if nobody had asked.
    pub(crate) fn lasts(&self, id: &str, guard: &str, now: Instant) -> bool {
        let session = self.0.get(&sum(id));
        session.is_some_and(|session| session.counts(now) && same(&sum(guard), &session.guard))
    }

    /// Signs somebody out.
    pub(crate) fn end(&mut self, id: &str) {
        self.0.remove(&sum(id));
    }

    /// How many a user has.
    pub(crate) fn of(&self, user: &str) -> usize {
        let sessions = self.0.values();
        sessions.filter(|session| session.user == user).count()
    }
}

impl Session {
    fn counts(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.seen) < limits::SESSION_IDLE_MAX
            && now.saturating_duration_since(self.begun) < limits::SESSION_TIME_MAX
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const HASH: &str = "a hash";

    fn known(_: &str) -> Option<String> {
        Some(HASH.to_owned())
    }

    impl Sessions {
        fn whose(&mut self, opened: &Opened, now: Instant) -> Option<String> {
            self.look(&opened.id, &opened.guard, now, known)
        }
    }

    #[test]
    fn a_session_ends_with_idleness_age_password_and_user() {
        let now = tasks::now();
        let mut sessions = Sessions::default();
        let mut open = || sessions.open("anna", HASH, now).unwrap();
        let (idle, old, changed, gone) = (open(), open(), open(), open());
        assert_eq!(old.id.len(), 64);
        let second = Duration::from_secs(1);
        let late = now + limits::SESSION_IDLE_MAX - second;
        assert_eq!(sessions.whose(&old, late).as_deref(), Some("anna"));
        assert_eq!(sessions.whose(&idle, late + second), None);
        assert_eq!(sessions.whose(&old, now + limits::SESSION_TIME_MAX), None);
        let other = |_: &str| Some("another hash".to_owned());
        assert_eq!(sessions.look(&changed.id, &changed.guard, now, other), None);
        assert_eq!(sessions.whose(&changed, now), None, "it is ended for good");
        assert_eq!(sessions.look(&gone.id, &gone.guard, now, |_| None), None);
    }

    #[test]
    fn asking_whether_a_session_lasts_is_no_use_of_it() {
        let now = tasks::now();
        let mut sessions = Sessions::default();
        let opened = sessions.open("anna", HASH, now).unwrap();
        let end = now + limits::SESSION_IDLE_MAX;
        assert!(sessions.lasts(&opened.id, &opened.guard, end - Duration::from_secs(1)));
        assert!(!sessions.lasts(&opened.id, &opened.guard, end));
        assert!(
            !sessions.lasts("another", &opened.guard, now)
                && !sessions.lasts(&opened.id, "another", now)
        );
    }

    #[test]
    fn neither_half_is_enough() {
        let now = tasks::now();
        let mut sessions = Sessions::default();
        let opened = sessions.open("anna", HASH, now).unwrap();
        for (id, guard) in [
            (&*opened.id, ""),
            ("", &*opened.guard),
            (&*opened.guard, &*opened.id),
        ] {
            assert_eq!(sessions.look(id, guard, now, known), None);
        }
        assert!(sessions.whose(&opened, now).is_some());
    }

    #[test]
    fn the_oldest_makes_room() {
        let now = tasks::now();
        let mut sessions = Sessions::default();
        let first = sessions.open("anna", HASH, now).unwrap();
        let other = sessions.open("ben", HASH, now).unwrap();
        for number in 1..=limits::USER_SESSIONS_MAX {
            let later = now + Duration::from_secs(number as u64);
            sessions.open("anna", HASH, later).unwrap();
        }
        assert_eq!(sessions.of("anna"), limits::USER_SESSIONS_MAX);
        assert_eq!(sessions.whose(&first, now), None);
        assert!(sessions.whose(&other, now).is_some());
    }
}
