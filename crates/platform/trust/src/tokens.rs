//! The tokens of this host that wait for somebody to use them.

use std::fmt;
use std::net::SocketAddr;
use std::time::Instant;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::error::TrustError;
use crate::fingerprint::Fingerprint;
use crate::limits;
use crate::token::{Purpose, Token};

/// Why no token is made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MakeError {
    /// Nobody could come with it.
    #[error("cannot create a token: this host has no listen address for other hosts")]
    Nowhere,
    /// Too many wait.
    #[error(
        "cannot create a token: this host already has {} unused tokens, and each expires after {} minutes",
        limits::TOKENS_MAX,
        limits::TOKEN_TIME.as_secs() / 60
    )]
    TooMany,
    /// No random numbers.
    #[error(transparent)]
    Crypto(#[from] TrustError),
}

/// Why a token opens nothing.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// No such token waits.
    #[error(
        "the token is unknown or expired: tokens expire after {} minutes and when sanctumd restarts. Create a new \
         one on that host",
        limits::TOKEN_TIME.as_secs() / 60
    )]
    Unknown,
    /// It was used.
    #[error(
        "the token was already used: create a new one on that host. If you did not use \
         it, it has leaked: check `sanctum event list` there"
    )]
    Used,
    /// It is for something else.
    #[error("this token was created for `{made}`, but a token for `{wanted}` is required")]
    Purpose {
        /// What it was made for.
        made: Purpose,
        /// What it was to be used for.
        wanted: Purpose,
    },
    /// Somebody is trying out tokens.
    #[error(
        "the host received {} invalid tokens within a minute and is rejecting all tokens: try again in a minute",
        limits::GUESSES_MAX
    )]
    Guessing,
}

/// The tokens that were made on this host. They live in memory, for ten minutes.
///
/// Each works once. One for [`Purpose::Validate`] belongs to the host that has used it first, which may
/// use it again, so that several tests need one token. One for [`Purpose::Join`] can be used to
/// validate, too, and is not used up by that. Secrets are compared in constant time.
#[derive(Debug)]
pub struct Tokens {
    host: Fingerprint,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    made: Vec<Made>,
    /// When somebody came with a token that does not exist.
    wrong: Vec<Instant>,
}

struct Made {
    purpose: Purpose,
    secret: Zeroizing<String>,
    until: Instant,
    user: Option<Fingerprint>,
}

impl Made {
    /// Whether nobody can use it any more, not who has used it either.
    fn is_spent(&self) -> bool {
        self.user.is_some() && self.purpose != Purpose::Validate
    }
}

impl fmt::Debug for Made {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Made")
            .field("purpose", &self.purpose)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl Tokens {
    /// None yet, on the host with this fingerprint.
    #[must_use]
    pub fn new(host: Fingerprint) -> Self {
        Self {
            host,
            state: Mutex::default(),
        }
    }

    /// Makes one. `addresses` are those that other hosts reach this one at.
    ///
    /// # Errors
    /// [`MakeError`]
    pub fn make(
        &self,
        purpose: Purpose,
        addresses: &[SocketAddr],
        now: Instant,
    ) -> Result<Token, MakeError> {
        if addresses.is_empty() {
            return Err(MakeError::Nowhere);
        }
        let token = Token::new(purpose, self.host, addresses)?;
        let mut state = self.state.lock();
        state.forget(now);
        if state.made.len() >= limits::TOKENS_MAX {
            // Those that were used are kept to say so, or for one more test of the same host.
            let used = state.made.iter().position(|made| made.user.is_some());
            state.made.remove(used.ok_or(MakeError::TooMany)?);
        }
        state.made.push(Made {
            purpose,
            secret: token.secret(),
            until: now + limits::TOKEN_TIME,
            user: None,
        });
        Ok(token)
    }

    /// Whether `caller` may use a token for this purpose; it is not used by that.
    ///
    /// # Errors
    /// [`Refused`]
    pub fn check(
        &self,
        purpose: Purpose,
        secret: &str,
        caller: Fingerprint,
        now: Instant,
    ) -> Result<(), Refused> {
        self.state.lock().find(purpose, secret, caller, now)?;
        Ok(())
    }

    /// Uses a token.
    ///
    /// # Errors
    /// [`Refused`]
    pub fn consume(
        &self,
        purpose: Purpose,
        secret: &str,
        caller: Fingerprint,
        now: Instant,
    ) -> Result<(), Refused> {
        let mut state = self.state.lock();
        let made = state.find(purpose, secret, caller, now)?;
        if made.purpose == purpose {
            made.user = Some(caller);
        }
        Ok(())
    }
}

impl State {
    fn forget(&mut self, now: Instant) {
        self.made.retain(|made| now < made.until);
        self.wrong
            .retain(|at| now.saturating_duration_since(*at) < limits::GUESS_TIME);
    }

    fn find(
        &mut self,
        wanted: Purpose,
        secret: &str,
        caller: Fingerprint,
        now: Instant,
    ) -> Result<&mut Made, Refused> {
        self.forget(now);
        if self.wrong.len() >= limits::GUESSES_MAX {
            return Err(Refused::Guessing);
        }
        let same = |made: &&mut Made| {
            verify_slices_are_equal(made.secret.as_bytes(), secret.as_bytes()).is_ok()
        };
        let Some(found) = self.made.iter_mut().find(same) else {
            self.wrong.push(now);
            return Err(Refused::Unknown);
        };
        let made = found.purpose;
        if made != wanted && (made, wanted) != (Purpose::Join, Purpose::Validate) {
            return Err(Refused::Purpose { made, wanted });
        }
        if found.is_spent() || found.user.is_some_and(|user| user != caller) {
            return Err(Refused::Used);
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NOW: Duration = Duration::ZERO;

    struct Scene {
        tokens: Tokens,
        start: Instant,
    }

    impl Scene {
        fn new() -> Self {
            Self {
                tokens: Tokens::new(Fingerprint::of(b"host")),
                #[expect(clippy::disallowed_methods, reason = "any moment will do")]
                start: Instant::now(),
            }
        }

        fn try_make(&self, purpose: Purpose) -> Result<Token, MakeError> {
            let addresses = ["10.0.0.1:7260".parse().unwrap()];
            self.tokens.make(purpose, &addresses, self.start)
        }

        fn make(&self, purpose: Purpose) -> Zeroizing<String> {
            self.try_make(purpose).unwrap().secret()
        }

        fn consume(
            &self,
            purpose: Purpose,
            secret: &str,
            caller: &str,
            after: Duration,
        ) -> Result<(), Refused> {
            let caller = Fingerprint::of(caller.as_bytes());
            self.tokens
                .consume(purpose, secret, caller, self.start + after)
        }
    }

    #[test]
    fn one_to_join_works_once_and_tests_before() {
        let scene = Scene::new();
        let secret = scene.make(Purpose::Join);
        assert_eq!(
            scene.consume(Purpose::Validate, &secret, "ann", NOW),
            Ok(())
        );
        let ann = Fingerprint::of(b"ann");
        let checked = scene.tokens.check(Purpose::Join, &secret, ann, scene.start);
        assert_eq!(checked, Ok(()));
        assert_eq!(scene.consume(Purpose::Join, &secret, "ann", NOW), Ok(()));
        for purpose in [Purpose::Join, Purpose::Validate] {
            let again = scene.consume(purpose, &secret, "ann", NOW);
            assert_eq!(again, Err(Refused::Used));
        }
    }

    #[test]
    fn one_to_validate_belongs_to_who_used_it_first() {
        let scene = Scene::new();
        let secret = scene.make(Purpose::Validate);
        assert_eq!(
            scene.consume(Purpose::Validate, &secret, "ann", NOW),
            Ok(())
        );
        assert_eq!(
            scene.consume(Purpose::Validate, &secret, "ann", NOW),
            Ok(())
        );
        let stolen = scene.consume(Purpose::Validate, &secret, "eve", NOW);
        assert_eq!(stolen, Err(Refused::Used));
        let (made, wanted) = (Purpose::Validate, Purpose::Join);
        let other = scene.consume(Purpose::Join, &secret, "ann", NOW);
        assert_eq!(other, Err(Refused::Purpose { made, wanted }));
    }

    #[test]
    fn one_ends_after_ten_minutes() {
        let scene = Scene::new();
        let secret = scene.make(Purpose::Disk);
        let late = scene.consume(Purpose::Disk, &secret, "ann", limits::TOKEN_TIME);
        assert_eq!(late, Err(Refused::Unknown));
    }

    #[test]
    fn guessing_ends_early_and_is_forgotten() {
        let scene = Scene::new();
        let secret = scene.make(Purpose::Join);
        for _ in 0..limits::GUESSES_MAX {
            let wrong = scene.consume(Purpose::Join, "wrong", "eve", NOW);
            assert_eq!(wrong, Err(Refused::Unknown));
        }
        let locked = scene.consume(Purpose::Join, &secret, "ann", NOW);
        assert_eq!(locked, Err(Refused::Guessing));
        let later = scene.consume(Purpose::Join, &secret, "ann", limits::GUESS_TIME);
        assert_eq!(later, Ok(()));
    }

    #[test]
    fn those_that_are_used_up_make_room() {
        let scene = Scene::new();
        let secrets: Vec<_> = (0..limits::TOKENS_MAX)
            .map(|_| scene.make(Purpose::Disk))
            .collect();
        assert!(matches!(
            scene.try_make(Purpose::Disk),
            Err(MakeError::TooMany)
        ));
        scene
            .consume(Purpose::Disk, &secrets[3], "ann", NOW)
            .unwrap();
        let another = scene.make(Purpose::Disk);
        assert_eq!(scene.consume(Purpose::Disk, &another, "ann", NOW), Ok(()));
        assert_eq!(
            scene.consume(Purpose::Disk, &secrets[0], "ann", NOW),
            Ok(())
        );
        let nowhere = scene.tokens.make(Purpose::Disk, &[], scene.start);
        assert!(matches!(nowhere, Err(MakeError::Nowhere)));
    }
}
