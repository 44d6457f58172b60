//! Checks passwords and one-time codes, with throttling.

use std::sync::Arc;

use api::{Code, Problem, Secret};
use events::Draft;
use tasks::blocking;

use super::Authenticator;
use crate::accounts::{User, check_name};
use crate::caller::Address;
use crate::directory::{Directory, Person};
use crate::throttle::Of;
use crate::{limits, password};

const INCORRECT: &str = "incorrect user name or password";

/// The owner of a correct password.
#[derive(Debug)]
pub enum Verified {
    /// A local user.
    Local(User),
    /// A directory user, who may not be stored yet.
    Directory(Person),
}

fn record_refusal(events: &events::Store, from: Address, subject: &str, reason: &str) {
    let message = format!("Sign-in from {} failed: {reason}", from.0);
    events.record(Draft::warning("sign-in-refused", subject, &message).provoked());
}

fn incorrect() -> Problem {
    Problem::new(Code::Unauthorized, INCORRECT).next("try again")
}

impl Authenticator {
    /// Runs a check, which counts as a failed attempt unless it succeeds.
    async fn throttled<T>(
        &self,
        of: &[Of],
        check: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let (noted, before) = self.let_try(of)?;
        let value = check.await?;
        let mut attempts = self.attempts.lock();
        for (of, before) in of.iter().zip(before) {
            attempts.succeeded(of, noted, before);
        }
        Ok(value)
    }

    /// Checks a password. The name and password of a local user never go to the directory.
    #[boxed::future]
    pub async fn verify_password(
        &self,
        events: &events::Store,
        from: Address,
        name: &str,
        password: Secret,
    ) -> Result<Verified, Problem> {
        let book = self.book();
        let name = book.spelling(name.trim());
        let user = book.user(name).filter(|user| user.directory.is_none());
        if let (None, Some(directory)) = (user, &book.directory) {
            return self
                .ask_directory(directory, events, from, name, &password)
                .await;
        }
        check_name(name)?;
        let check = async {
            let hash = user.map(|user| user.password.clone());
            let place = Arc::clone(&self.looking).acquire_owned().await;
            let matches = blocking(move || {
                let _place = place;
                password::matches(&password, hash.as_ref())
            });
            if let (true, Some(user)) = (matches.await?, user) {
                return Ok(Verified::Local(user.clone()));
            }
            // An unknown name may be a password in the wrong field.
            record_refusal(
                events,
                from,
                user.map_or("sign-in", |user| &user.name),
                INCORRECT,
            );
            Err(incorrect())
        };
        self.throttled(&Of::all(from.0, name), check).await
    }

    async fn ask_directory(
        &self,
        directory: &Directory,
        events: &events::Store,
        from: Address,
        name: &str,
        password: &Secret,
    ) -> Result<Verified, Problem> {
        let bare = directory.bare_name(name);
        if bare.is_empty()
            || name.len() > limits::DIRECTORY_NAME_BYTES
            || bare.contains(char::is_control)
        {
            return Err(incorrect());
        }
        let check = async {
            let (reason, problem) = match directory.authenticate(&self.directory_slots, name, password).await {
                Ok(Ok(person)) => return Ok(Verified::Directory(person)),
                Ok(Err(reason)) => (reason.to_owned(), incorrect()),
                // Only the event has the cause, because the caller is anonymous.
                Err(problem) => (
                    problem.what,
                    Problem::new(Code::Busy, "the directory is unavailable").next("sign in as a local user, or ask an administrator to run `sanctum directory test`"),
                ),
            };
            record_refusal(events, from, "sign-in", &reason);
            Err(problem)
        };
        // Counted apart from a local user of the same name.
        self.throttled(&Of::all(from.0, &format!("{bare}@")), check)
            .await
    }

    /// Runs the check of a user's one-time code. Wrong codes from all addresses count together.
    pub async fn verify_code(
        &self,
        events: &events::Store,
        from: Address,
        user: &str,
        check: impl Future<Output = Result<(), Problem>>,
    ) -> Result<(), Problem> {
        let checked = self.throttled(&[Of::Code(user.to_owned())], check).await;
        checked.inspect_err(|problem| record_refusal(events, from, user, &problem.what))
    }
}
