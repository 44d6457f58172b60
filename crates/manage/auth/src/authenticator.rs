//! Authentication of network clients: passwords, sessions and API tokens.
//!
//! | The request has | The caller is |
//! |---|---|
//! | a session cookie and the matching guard header | the user who signed in |
//! | a bearer token | the token, with at most the rights of its user |
//! | neither | anonymous, and may only sign in |
//!
//! A session needs both parts. The browser sends the cookie to every port of this host, but only the page that signed
//! in knows the guard.
//!
//! Rights are checked for each request, and again when a queued change starts, so a revocation takes effect at once.

mod copy;
mod verify;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use api::people::{COOKIE, GUARD, GUARD_PROTOCOL};
use api::{Code, Problem, Secret};
use hyper::{HeaderMap, header};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use trust::files;

pub use self::copy::SET_ASIDE_FILE;
pub use self::verify::Verified;
use crate::accounts::{Accounts, User};
use crate::caller::{Caller, Credential};
use crate::quota::Quota;
use crate::sessions::{Opened, Sessions, same, sum};
use crate::throttle::{Attempts, Of};
use crate::{limits, sessions};

/// What a token begins with, so that people and scanners know one where it does not belong.
pub const TOKEN_MARK: &str = "sanctum_";

/// The file whose content makes the first administrator.
const SETUP_FILE: &str = "setup-secret";

/// Users, tokens, who is signed in, and who tries to be.
#[derive(Debug)]
pub struct Authenticator {
    directory: PathBuf,
    book: RwLock<Arc<Accounts>>,
    /// Why the file could not be read: nothing is written over it.
    unread: Mutex<Option<Problem>>,
    /// Held while the file is written, on threads that may wait for the disk.
    writing: Mutex<()>,
    /// The accounts in memory are newer than the file.
    unsaved: AtomicBool,
    /// Held during a change of the accounts, so that it cannot overlap their import into a cluster.
    pub changing: tokio::sync::Mutex<()>,
    /// The revision of the site's sessions that was merged last. Held during an exchange, so that revisions are merged in order.
    pub sharing: tokio::sync::Mutex<u64>,
    /// Directory users whose sessions and tokens are refused, because their stored access is not confirmed.
    pub suspended: RwLock<BTreeSet<String>>,
    directory_slots: Semaphore,
    sessions: Mutex<Sessions>,
    attempts: Mutex<Attempts>,
    /// Places of passwords that are looked at: each takes a processor and 19 MiB.
    looking: Arc<Semaphore>,
    /// Sum of what makes the first administrator.
    setup: Mutex<Option<String>>,
    /// Places of requests at work.
    pub requests: Quota,
    /// Those among them that change something.
    pub changes: Quota,
    /// Places of those who follow the news.
    pub followers: Quota,
    /// Places of those who look at the screens and serial lines of virtual machines.
    pub screens: Quota,
    /// Places of those who look from other nodes at what runs here.
    pub screens_of_nodes: Quota,
}

impl Authenticator {
    /// Those of a data directory; nobody yet.
    pub fn of(data_dir: &Path) -> Self {
        Self {
            directory: data_dir.join("people"),
            book: RwLock::default(),
            unread: Mutex::default(),
            writing: Mutex::default(),
            unsaved: AtomicBool::default(),
            changing: tokio::sync::Mutex::default(),
            sharing: tokio::sync::Mutex::default(),
            suspended: RwLock::default(),
            directory_slots: Semaphore::new(limits::DIRECTORY_SIGN_INS_MAX),
            sessions: Mutex::default(),
            attempts: Mutex::default(),
            looking: Arc::new(Semaphore::new(limits::PASSWORDS_LOOKED_AT)),
            setup: Mutex::default(),
            requests: Quota::new(limits::REQUESTS_EACH, limits::REQUESTS_MAX),
            changes: Quota::new(limits::CHANGES_EACH, limits::CHANGES_MAX),
            followers: Quota::new(limits::FOLLOWERS_EACH, limits::FOLLOWERS_MAX),
            screens: Quota::new(limits::SCREENS_EACH, limits::SCREENS_MAX),
            screens_of_nodes: Quota::new(limits::SCREENS_MAX, limits::SCREENS_MAX),
        }
    }

    /// Reads them. Where there are none, makes the secret for the first administrator. Waits for the disk.
    ///
    /// # Errors
    /// The file cannot be used, or none can be written: nobody comes in over the network then.
    pub fn load(&self) -> Result<(), Problem> {
        let read = self.read();
        *self.unread.lock() = read.as_ref().err().cloned();
        read
    }

    fn read(&self) -> Result<(), Problem> {
        let failed = |error: &dyn std::fmt::Display| {
            Problem::new(Code::Internal, "cannot read the users and tokens")
                .detail(error.to_string())
                .next("restore or remove people/people.json and people/sealing.key in the data directory, then restart the service")
        };
        files::make_directory(&self.directory).map_err(|error| failed(&error))?;
        let file = self.file();
        if file.exists() {
            let book = Accounts::read(&file).map_err(|error| {
                *self.book.write() =
                    Arc::new(Accounts::read_without_secrets(&file).unwrap_or_default());
                failed(&error)
            })?;
            *self.book.write() = Arc::new(book);
        }
        if self.book().users.is_empty() {
            let secret = sessions::chance().map_err(|error| tasks::internal(&error))?;
            let text = format!("{secret}\n");
            files::write(&self.setup_file(), text.as_bytes()).map_err(|error| failed(&error))?;
            *self.setup.lock() = Some(sum(&secret));
        }
        Ok(())
    }

    fn file(&self) -> PathBuf {
        self.directory.join("people.json")
    }

    /// Where the secret for the first administrator stands, while there is none.
    pub(crate) fn setup_file(&self) -> PathBuf {
        self.directory.join(SETUP_FILE)
    }

    /// All users and tokens.
    pub fn book(&self) -> Arc<Accounts> {
        Arc::clone(&self.book.read())
    }

    /// Fails if the file could not be read at the start.
    pub fn is_loaded(&self) -> Result<(), Problem> {
        self.unread.lock().clone().map_or(Ok(()), Err)
    }

    /// Changes them on this host alone: all of it, or nothing. Waits for the disk.
    pub fn edit<T>(
        &self,
        caller: &Caller,
        edit: impl FnOnce(&mut Accounts) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        let _turn = self.writing.lock();
        self.still(caller)?;
        self.is_loaded()?;
        let before = self.book();
        let mut book = (*before).clone();
        let value = edit(&mut book)?;
        book.mark_as_edited(&before);
        self.write(&book)?;
        let mut current = self.book.write();
        book.keep_spent(&current);
        *current = Arc::new(book);
        Ok(value)
    }

    fn write(&self, book: &Accounts) -> Result<(), Problem> {
        book.write(&self.file()).map_err(|error| {
            Problem::new(
                Code::Internal,
                "cannot write the users and tokens; nothing was changed",
            )
            .detail(error.to_string())
            .next("check the disk of the data directory, then try again")
        })?;
        if !book.users.is_empty() && self.setup.lock().take().is_some() {
            // It makes nobody any more, whether or not the file goes.
            let _ = std::fs::remove_file(self.setup_file());
        }
        Ok(())
    }

    /// Whether a secret makes the first administrator, at this moment.
    pub fn may_begin(&self, book: &Accounts, secret: &Secret) -> Result<(), Problem> {
        let wanted = self.setup.lock().clone().filter(|_| book.users.is_empty());
        let wanted = wanted.ok_or_else(|| {
            let next =
                "sign in, or create a user on the host with `sanctum user create NAME --role administrator`";
            Problem::new(
                Code::Refused,
                "the first administrator has already been created",
            )
            .next(next)
        })?;
        if same(&sum(secret.expose().trim()), &wanted) {
            return Ok(());
        }
        let file = self.setup_file();
        let next = format!(
            "read the secret from {} on the host, as root or as the service user; the secret changes when the service restarts",
            file.display()
        );
        Err(Problem::new(Code::Unauthorized, "incorrect setup secret").next(next))
    }

    /// Each try counts as a failure until it is none, so that many at once are no way around it.
    fn let_try(&self, of: &[Of]) -> Result<(Instant, Vec<Instant>), Problem> {
        let now = tasks::now();
        let mut attempts = self.attempts.lock();
        let wait = of.iter().filter_map(|of| attempts.wait(of, now)).max();
        if let Some(wait) = wait {
            let what = "too many failed sign-in attempts";
            let seconds = wait.as_secs() + 1;
            return Err(
                Problem::new(Code::SlowDown, what).next(format!("try again in {seconds} s"))
            );
        }
        let before = of.iter().map(|of| attempts.failed(of.clone(), now));
        Ok((now, before.collect()))
    }

    /// Opens a session for who has proven who they are.
    pub fn open(&self, user: &User) -> Result<Opened, Problem> {
        let opened = self
            .sessions
            .lock()
            .open(&user.name, user.password.expose(), tasks::now());
        opened.map_err(|error| tasks::internal(&error))
    }

    /// Ends the session that a request came with.
    pub fn close(&self, headers: &HeaderMap) {
        for id in cookies(headers) {
            self.sessions.lock().end(id);
        }
    }

    /// Exchanges sessions with the site's record. Returns whether `shared` has to be written. Hold [`Self::sharing`].
    pub fn merge_sessions(&self, shared: &mut sessions::Shared, clock: u64) -> bool {
        self.sessions.lock().merge(shared, tasks::now(), clock)
    }

    /// Where a user is signed in.
    pub fn sessions_of(&self, user: &str) -> usize {
        self.sessions.lock().of(user)
    }

    /// Who sends a request.
    ///
    /// # Errors
    /// Nobody who is known.
    pub fn caller(&self, headers: &HeaderMap) -> Result<Caller, Problem> {
        let caller = self.identify(headers)?;
        if self.is_suspended(&caller) {
            return Err(unknown(
                "the directory has not confirmed this user's access",
            ));
        }
        Ok(caller)
    }

    fn is_suspended(&self, caller: &Caller) -> bool {
        caller
            .proof
            .user()
            .is_some_and(|user| self.suspended.read().contains(user))
    }

    fn identify(&self, headers: &HeaderMap) -> Result<Caller, Problem> {
        let book = self.book();
        if headers.contains_key(header::AUTHORIZATION) {
            let token = book.shown(bearer(headers));
            let token = token.ok_or_else(|| unknown("the API token is invalid or was deleted"))?;
            let role = book
                .role_of(token)
                .ok_or_else(|| unknown("the API token has expired"))?;
            let name = match &token.user {
                Some(user) => format!("{user} ({})", token.name),
                None => format!("token {}", token.name),
            };
            return Ok(Caller {
                name,
                role: Some(role),
                proof: Credential::Token(token.name.clone(), token.user.clone()),
            });
        }
        let nobody = || unknown("not signed in, or the session has expired");

        let password = |name: &str| Some(book.user(name)?.password.expose().to_owned());
        let mut sessions = self.sessions.lock();
        let name = cookies(headers)
            .find_map(|id| sessions.look(id, guard(headers), tasks::now(), password));
        let user = name.and_then(|name| book.user(&name)).ok_or_else(nobody)?;
        Ok(Caller {
            name: user.name.clone(),
            role: Some(user.role),
            proof: Credential::of(user),
        })
    }

    /// Whether somebody may still do what they might do when their request came.
    pub fn still(&self, caller: &Caller) -> Result<(), Problem> {
        let book = self.book();
        let now = match &caller.proof {
            Credential::Here | Credential::Forwarded(_) => caller.role,
            Credential::User(name, password) => book
                .user(name)
                .filter(|user| same(&sum(user.password.expose()), password))
                .map(|user| user.role),
            Credential::Token(name, _) => book.token(name).and_then(|token| book.role_of(token)),
        };
        if now >= caller.role && !self.is_suspended(caller) {
            return Ok(());
        }
        let what = format!(
            "{} no longer has permission for this operation",
            caller.name
        );
        Err(Problem::new(Code::Forbidden, what).next("ask an administrator of this host"))
    }

    /// Whether somebody may go on with what a request of theirs has opened: who came with a session has not signed out
    /// since, either. `headers` are those of that request.
    pub fn goes_on(&self, caller: &Caller, headers: &HeaderMap) -> bool {
        let is_here = match &caller.proof {
            Credential::User(..) => cookies(headers)
                .any(|id| self.sessions.lock().lasts(id, guard(headers), tasks::now())),
            // Another one may have its name by now.
            Credential::Token(name, _) => {
                let book = self.book();
                let shown = book.shown(bearer(headers));
                shown.is_some_and(|token| token.name == *name)
            }
            Credential::Here | Credential::Forwarded(_) => true,
        };
        is_here && self.still(caller).is_ok()
    }
}

/// The problem for a request without valid credentials.
pub fn unknown(what: &str) -> Problem {
    Problem::new(Code::Unauthorized, what).next("sign in, or use a valid API token")
}

/// The token that a program shows.
fn bearer(headers: &HeaderMap) -> &str {
    let shown = headers.get(header::AUTHORIZATION);
    let shown = shown.and_then(|shown| shown.to_str().ok()?.strip_prefix("Bearer "));
    shown.unwrap_or_default()
}

/// The second secret of a session, which only the page that signed in knows.
fn guard(headers: &HeaderMap) -> &str {
    let header = headers.get(GUARD).and_then(|guard| guard.to_str().ok());
    header
        .or_else(|| guard_of_socket(headers))
        .unwrap_or_default()
}

/// What a page knows that opens a WebSocket.
fn guard_of_socket(headers: &HeaderMap) -> Option<&str> {
    let lines = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let mut protocols = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','));
    protocols.find_map(|protocol| protocol.trim().strip_prefix(GUARD_PROTOCOL))
}

/// The session IDs that a browser keeps for this host. Each service on the host has its own, named `COOKIE-SUFFIX`.
fn cookies(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(header::COOKIE).iter();
    let pairs = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(';'));
    pairs.filter_map(|pair| {
        let (suffix, id) = pair.trim().strip_prefix(COOKIE)?.split_once('=')?;
        (suffix.is_empty() || suffix.starts_with('-')).then_some(id)
    })
}

#[cfg(test)]
mod tests {
    use api::people::UserRole;

    use super::*;

    #[test]
    fn the_cookie_is_found_among_others() {
        let mut headers = HeaderMap::new();
        headers.append(header::COOKIE, "a=b; __Host-sanctumx=no".parse().unwrap());
        assert_eq!(cookies(&headers).next(), None);
        headers.append(
            header::COOKIE,
            "c=d; __Host-sanctum=id; e=f; __Host-sanctum-1a=own"
                .parse()
                .unwrap(),
        );
        assert_eq!(Vec::from_iter(cookies(&headers)), ["id", "own"]);
    }

    #[test]
    fn a_page_shows_its_guard_among_protocols() {
        let mut headers = HeaderMap::new();
        assert_eq!(guard_of_socket(&headers), None);
        let named = "binary, sanctum-guard.12ab";
        headers.append(header::SEC_WEBSOCKET_PROTOCOL, named.parse().unwrap());
        assert_eq!(guard_of_socket(&headers), Some("12ab"));
    }

    #[test]
    fn who_signs_out_or_is_put_out_does_not_go_on() {
        let directory = tempfile::tempdir().unwrap();
        let people = Authenticator::of(directory.path());
        people.load().unwrap();
        let root = Caller {
            name: "root".to_owned(),
            role: Some(UserRole::Administrator),
            proof: Credential::Here,
        };
        let anna = User::local("anna", UserRole::Operator, Secret::new("hash"));
        let added = people.edit(&root, |book| book.add_user(anna.clone()));
        added.unwrap();
        let opened = || {
            let opened = people.open(&anna).unwrap();
            let mut headers = HeaderMap::new();
            let cookie = format!("{COOKIE}={}", opened.id);
            headers.insert(header::COOKIE, cookie.parse().unwrap());
            headers.insert(GUARD, opened.guard.parse().unwrap());
            headers
        };
        let (one, other) = (opened(), opened());
        let caller = people.caller(&one).unwrap();
        assert!(people.goes_on(&caller, &one) && people.goes_on(&root, &one));
        people.close(&one);
        assert!(!people.goes_on(&caller, &one));
        assert!(people.goes_on(&caller, &other), "another browser's session");
        let removed = people.edit(&root, |book| book.remove_user("anna"));
        removed.unwrap();
        assert!(!people.goes_on(&caller, &other));
    }

    #[test]
    fn a_right_that_was_taken_away_ends_a_change_that_waits() {
        let directory = tempfile::tempdir().unwrap();
        let people = Authenticator::of(directory.path());
        people.load().unwrap();
        let by = |proof, role| Caller {
            name: "test".to_owned(),
            role: Some(role),
            proof,
        };
        let root = by(Credential::Here, UserRole::Administrator);
        let user = |name: &str| User::local(name, UserRole::Administrator, Secret::new("hash"));
        people
            .edit(&root, |book| book.add_user(user("anna")))
            .unwrap();
        assert!(!people.setup_file().exists());
        people
            .edit(&root, |book| book.add_user(user("ben")))
            .unwrap();
        let ben = by(Credential::of(&user("ben")), UserRole::Administrator);
        people
            .edit(&ben, |book| book.add_user(user("carl")))
            .unwrap();
        people
            .edit(&root, |book| book.set_role("ben", UserRole::Viewer))
            .unwrap();
        let refused = people
            .edit(&ben, |book| book.add_user(user("dora")))
            .unwrap_err();
        assert_eq!(refused.code, Code::Forbidden);
        let again = Authenticator::of(directory.path());
        again.load().unwrap();
        assert_eq!(again.book().users.len(), 3);
        assert_eq!(
            again
                .may_begin(&again.book(), &Secret::new(""))
                .unwrap_err()
                .code,
            Code::Refused
        );
    }
}
