//! People and programs that come over the network: who they are, and what keeps others out.
//!
//! | they send | they are |
//! |---|---|
//! | a cookie, and what their page knows besides | whoever signed in with a password there |
//! | a token | the token, with no more rights than its user |
//! | nothing | nobody: they may sign in |
//!
//! Neither half of a session is worth anything alone: the cookie goes to every port of this host, and the other
//! half is known to the page that was signed in with, and to no other site.
//!
//! What somebody may do is looked up with each request, and again when a change gets its turn, so that a right
//! that was taken away counts at once.

pub(crate) mod attempts;
pub(crate) mod book;
pub(crate) mod password;
pub(crate) mod sessions;
pub(crate) mod shares;
pub(crate) mod stay;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use api::people::{COOKIE, GUARD, GUARD_PROTOCOL, UserRole};
use api::{Code, Problem, Secret};
use axum::http::{HeaderMap, header};
use events::Draft;
use node::trust::files;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;

use crate::admin::{Admin, By, blocking};
use crate::peer::Caller;
use crate::{limits, trouble};
use attempts::{Attempts, Of};
use book::{Book, User, check_name};
use sessions::{Opened, Sessions, same, sum};
use shares::Shares;

/// What a token begins with, so that people and scanners know one where it does not belong.
pub(crate) const TOKEN_MARK: &str = "sanctum_";

/// The file whose content makes the first administrator.
const SETUP_FILE: &str = "setup-secret";

/// Where a request comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address(pub(crate) IpAddr);

/// By what somebody is known, for a second look at what they may do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Proof {
    /// A user of this host, at the management socket; or the service itself.
    Here,
    /// A user, with the sum of the hash of the password that they came with.
    User(String, String),
    /// A token by its name, and whose it is.
    Token(String, Option<String>),
}

impl Proof {
    /// Who it is, whatever name is shown for them.
    pub(crate) fn label(&self) -> String {
        match self {
            Self::Here => "here".to_owned(),
            Self::User(name, _) => format!("user {name}"),
            Self::Token(name, _) => format!("token {name}"),
        }
    }

    /// Who has to answer for it: whoever has many tokens is one person all the same.
    pub(crate) fn person(&self) -> String {
        match self {
            Self::Token(_, Some(user)) => format!("user {user}"),
            _ => self.label(),
        }
    }

    pub(crate) fn of(user: &User) -> Self {
        Self::User(user.name.clone(), sum(user.password.expose()))
    }
}

/// Users, tokens, who is signed in, and who tries to be.
#[derive(Debug)]
pub(crate) struct People {
    directory: PathBuf,
    book: RwLock<Arc<Book>>,
    /// Why the file could not be read: nothing is written over it.
    unread: Mutex<Option<Problem>>,
    /// Held while the file is written, on threads that may wait for the disk.
    writing: Mutex<()>,
    sessions: Mutex<Sessions>,
    attempts: Mutex<Attempts>,
    /// Places of passwords that are looked at: each takes a processor and 19 MiB.
    looking: Arc<Semaphore>,
    /// Sum of what makes the first administrator.
    setup: Mutex<Option<String>>,
    /// Places of requests at work.
    pub(crate) requests: Shares,
    /// Those among them that change something.
    pub(crate) changes: Shares,
    /// Places of those who follow the news.
    pub(crate) followers: Shares,
    /// Places of those who look at the screens and serial lines of virtual machines.
    pub(crate) screens: Shares,
    /// Places of those who look from other nodes at what runs here.
    pub(crate) screens_of_nodes: Shares,
}

impl People {
    /// Those of a data directory; nobody yet.
    pub(crate) fn of(data_dir: &Path) -> Self {
        Self {
            directory: data_dir.join("people"),
            book: RwLock::default(),
            unread: Mutex::default(),
            writing: Mutex::default(),
            sessions: Mutex::default(),
            attempts: Mutex::default(),
            looking: Arc::new(Semaphore::new(limits::PASSWORDS_LOOKED_AT)),
            setup: Mutex::default(),
            requests: Shares::new(limits::REQUESTS_EACH, limits::REQUESTS_MAX),
            changes: Shares::new(limits::CHANGES_EACH, limits::CHANGES_MAX),
            followers: Shares::new(limits::FOLLOWERS_EACH, limits::FOLLOWERS_MAX),
            screens: Shares::new(limits::SCREENS_EACH, limits::SCREENS_MAX),
            screens_of_nodes: Shares::new(limits::SCREENS_MAX, limits::SCREENS_MAX),
        }
    }

    /// Reads them. Where there are none, makes the secret for the first administrator. Waits for the disk.
    ///
    /// # Errors
    /// The file cannot be used, or none can be written: nobody comes in over the network then.
    pub(crate) fn load(&self) -> Result<(), Problem> {
        let read = self.read();
        *self.unread.lock() = read.as_ref().err().cloned();
        read
    }

    fn read(&self) -> Result<(), Problem> {
        let failed = |error: &dyn std::fmt::Display| {
            Problem::new(Code::Internal, "users and tokens cannot be read")
                .detail(error.to_string())
                .next("put that right, or remove the file; then start the service again")
        };
        files::make_directory(&self.directory).map_err(|error| failed(&error))?;
        let file = self.file();
        if file.exists() {
            let text = files::read(&file).map_err(|error| failed(&error))?;
            let book: Book = serde_json::from_slice(&text).map_err(|error| failed(&error))?;
            book.check().map_err(|error| failed(&error))?;
            *self.book.write() = Arc::new(book);
        }
        if self.book().users.is_empty() {
            let secret = sessions::chance().map_err(|error| trouble::internal(&error))?;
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
    pub(crate) fn book(&self) -> Arc<Book> {
        Arc::clone(&self.book.read())
    }

    /// Changes them: all of it, or nothing. Waits for the disk.
    fn edit<T>(
        &self,
        by: &By,
        edit: impl FnOnce(&mut Book) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        let _turn = self.writing.lock();
        self.still(&by.caller)?;
        if let Some(problem) = self.unread.lock().clone() {
            return Err(problem);
        }
        let mut book = (*self.book()).clone();
        let value = edit(&mut book)?;
        let text = serde_json::to_vec_pretty(&book).map_err(|error| trouble::internal(&error))?;
        files::write(&self.file(), &text).map_err(|error| {
            Problem::new(
                Code::Internal,
                "users and tokens could not be written; nothing was changed",
            )
            .detail(error.to_string())
            .next("see to the disk of the data directory")
        })?;
        let has_begun = !book.users.is_empty();
        *self.book.write() = Arc::new(book);
        if has_begun && self.setup.lock().take().is_some() {
            // It makes nobody any more, whether or not the file goes.
            let _ = std::fs::remove_file(self.setup_file());
        }
        Ok(value)
    }

    /// Whether a secret makes the first administrator, at this moment.
    pub(crate) fn may_begin(&self, secret: &Secret) -> Result<(), Problem> {
        let wanted = self.setup.lock().clone();
        let wanted = wanted.ok_or_else(|| {
            let next =
                "sign in; or make a user on that host: sanctum user add NAME --role administrator";
            Problem::new(
                Code::Refused,
                "this service has its first administrator already",
            )
            .next(next)
        })?;
        if same(&sum(secret.expose().trim()), &wanted) {
            return Ok(());
        }
        let file = self.setup_file();
        let next = format!(
            "it stands on that host in {}, for root and the service's user",
            file.display()
        );
        Err(Problem::new(Code::Unauthorized, "this is not the setup secret").next(next))
    }

    /// Each try counts as a failure until it is none, so that many at once are no way around it.
    fn let_try(&self, of: &[Of]) -> Result<(Instant, Vec<Instant>), Problem> {
        let now = node::now();
        let mut attempts = self.attempts.lock();
        let wait = of.iter().filter_map(|of| attempts.wait(of, now)).max();
        if let Some(wait) = wait {
            let what = "there were too many wrong passwords";
            let seconds = wait.as_secs() + 1;
            return Err(
                Problem::new(Code::SlowDown, what).next(format!("try again in {seconds} s"))
            );
        }
        let before = of.iter().map(|of| attempts.failed(of.clone(), now));
        Ok((now, before.collect()))
    }

    /// The user with this name and password.
    pub(crate) async fn prove(
        &self,
        admin: &Admin,
        from: Address,
        name: &str,
        password: Secret,
    ) -> Result<User, Problem> {
        check_name(name)?;
        let of = Of::all(from.0, name);
        let (noted, before) = self.let_try(&of)?;
        let user = self.book().user(name).cloned();
        let hash = user.as_ref().map(|user| user.password.clone());
        let place = Arc::clone(&self.looking).acquire_owned().await;
        let looked = blocking(move || {
            let _place = place;
            password::matches(&password, hash.as_ref())
        });
        match (looked.await?, user) {
            (true, Some(user)) => {
                let mut attempts = self.attempts.lock();
                for (of, before) in of.iter().zip(before) {
                    attempts.succeeded(of, noted, before);
                }
                Ok(user)
            }
            (_, user) => {
                // A name that is none may be a password.
                let subject = user.map_or_else(|| "sign-in".to_owned(), |user| user.name);
                let message = format!("Somebody at {} gave a wrong name or password", from.0);
                let draft = Draft::warning("sign-in-refused", &subject, &message);
                admin.events().record(draft.provoked());
                Err(
                    Problem::new(Code::Unauthorized, "name or password are wrong")
                        .next("try again"),
                )
            }
        }
    }

    /// Opens a session for who has proven who they are.
    pub(crate) fn open(&self, user: &User) -> Result<Opened, Problem> {
        let opened = self
            .sessions
            .lock()
            .open(&user.name, user.password.expose(), node::now());
        opened.map_err(|error| trouble::internal(&error))
    }

    /// Ends the session that a request came with.
    pub(crate) fn close(&self, headers: &HeaderMap) {
        if let Some(id) = cookie(headers) {
            self.sessions.lock().end(id);
        }
    }

    /// Where a user is signed in.
    pub(crate) fn sessions_of(&self, user: &str) -> usize {
        self.sessions.lock().of(user)
    }

    /// Who sends a request.
    ///
    /// # Errors
    /// Nobody who is known.
    pub(crate) fn caller(&self, headers: &HeaderMap) -> Result<Caller, Problem> {
        let book = self.book();
        if headers.contains_key(header::AUTHORIZATION) {
            let token = book.shown(bearer(headers));
            let token = token.ok_or_else(|| unknown("the token is wrong, or was removed"))?;
            let role = book
                .role_of(token)
                .ok_or_else(|| unknown("the token has expired"))?;
            let name = match &token.user {
                Some(user) => format!("{user} ({})", token.name),
                None => format!("token {}", token.name),
            };
            return Ok(Caller {
                name,
                role: Some(role),
                proof: Proof::Token(token.name.clone(), token.user.clone()),
            });
        }
        let nobody = || unknown("nobody is signed in");
        let id = cookie(headers).ok_or_else(nobody)?;
        let guard = headers.get(GUARD).and_then(|guard| guard.to_str().ok());
        let guard = guard.or_else(|| guard_of_socket(headers));
        let password = |name: &str| Some(book.user(name)?.password.expose().to_owned());
        let mut sessions = self.sessions.lock();
        let name = sessions.look(id, guard.unwrap_or_default(), node::now(), password);
        let user = name.and_then(|name| book.user(&name)).ok_or_else(nobody)?;
        Ok(Caller {
            name: user.name.clone(),
            role: Some(user.role),
            proof: Proof::of(user),
        })
    }

    /// Whether somebody may still do what they might do when their request came.
    pub(crate) fn still(&self, caller: &Caller) -> Result<(), Problem> {
        let book = self.book();
        let now = match &caller.proof {
            Proof::Here => caller.role,
            Proof::User(name, password) => book
                .user(name)
                .filter(|user| same(&sum(user.password.expose()), password))
                .map(|user| user.role),
            Proof::Token(name, _) => book.token(name).and_then(|token| book.role_of(token)),
        };
        if now >= caller.role {
            return Ok(());
        }
        let what = format!("{} may not do this any more", caller.name);
        Err(Problem::new(Code::Forbidden, what).next("ask an administrator of this host"))
    }

    /// Whether somebody may go on with what a request of theirs has opened: who came with a session has not signed out
    /// since, either. `headers` are those of that request.
    pub(crate) fn goes_on(&self, caller: &Caller, headers: &HeaderMap) -> bool {
        let is_here = match &caller.proof {
            Proof::User(..) => {
                cookie(headers).is_some_and(|id| self.sessions.lock().lasts(id, node::now()))
            }
            // Another one may have its name by now.
            Proof::Token(name, _) => {
                let book = self.book();
                let shown = book.shown(bearer(headers));
                shown.is_some_and(|token| token.name == *name)
            }
            Proof::Here => true,
        };
        is_here && self.still(caller).is_ok()
    }
}

/// Changes users and tokens on a thread that may wait for the disk, and tells of it.
pub(crate) async fn change<T: Send + 'static>(
    admin: &Admin,
    by: By,
    deed: crate::admin::Deed,
    edit: impl FnOnce(&mut Book) -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    if by.expect.is_some() {
        let what = "users and tokens have no versions to rest on";
        return Err(Problem::new(Code::InvalidRequest, what).next("leave the condition out"));
    }
    let changing = admin.clone();
    let changed = blocking(move || {
        let changed = changing.people().edit(&by, edit)?;
        changing.tell_done(&by, &deed, None);
        Ok(changed)
    });
    changed.await?
}

/// The least that somebody has to be for something that not every operator may do.
pub(crate) fn needs(by: &By, least: UserRole, what: &str, next: &str) -> Result<(), Problem> {
    if by.caller.role >= Some(least) {
        return Ok(());
    }
    let what = format!(
        "{} may not {what}: it needs {}",
        by.caller.name,
        least.name()
    );
    Err(Problem::new(Code::Forbidden, what).next(next))
}

fn unknown(what: &str) -> Problem {
    Problem::new(Code::Unauthorized, what).next("sign in")
}

/// The token that a program shows.
fn bearer(headers: &HeaderMap) -> &str {
    let shown = headers.get(header::AUTHORIZATION);
    let shown = shown.and_then(|shown| shown.to_str().ok()?.strip_prefix("Bearer "));
    shown.unwrap_or_default()
}

/// What a page knows that opens a WebSocket.
fn guard_of_socket(headers: &HeaderMap) -> Option<&str> {
    let lines = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let mut protocols = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','));
    protocols.find_map(|protocol| protocol.trim().strip_prefix(GUARD_PROTOCOL))
}

/// What a browser keeps for this host.
fn cookie(headers: &HeaderMap) -> Option<&str> {
    let lines = headers.get_all(header::COOKIE).iter();
    let pairs = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(';'));
    let mut ours = pairs.filter_map(|pair| pair.trim().strip_prefix(COOKIE)?.strip_prefix('='));
    ours.next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cookie_is_found_among_others() {
        let mut headers = HeaderMap::new();
        headers.append(header::COOKIE, "a=b; __Host-sanctumx=no".parse().unwrap());
        assert_eq!(cookie(&headers), None);
        headers.append(
            header::COOKIE,
            "c=d; __Host-sanctum=id; e=f".parse().unwrap(),
        );
        assert_eq!(cookie(&headers), Some("id"));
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
        let people = People::of(directory.path());
        people.load().unwrap();
        let root = By {
            caller: Caller {
                name: "root".to_owned(),
                role: Some(UserRole::Administrator),
                proof: Proof::Here,
            },
            expect: None,
            why: None,
        };
        let anna = User {
            name: "anna".to_owned(),
            role: UserRole::Operator,
            password: Secret::new("hash"),
        };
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
        assert!(people.goes_on(&caller, &one) && people.goes_on(&root.caller, &one));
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
        let people = People::of(directory.path());
        people.load().unwrap();
        let by = |proof, role| By {
            caller: Caller {
                name: "test".to_owned(),
                role: Some(role),
                proof,
            },
            expect: None,
            why: None,
        };
        let root = by(Proof::Here, UserRole::Administrator);
        let user = |name: &str| User {
            name: name.to_owned(),
            role: UserRole::Administrator,
            password: Secret::new("hash"),
        };
        people
            .edit(&root, |book| book.add_user(user("anna")))
            .unwrap();
        assert!(!people.setup_file().exists());
        people
            .edit(&root, |book| book.add_user(user("ben")))
            .unwrap();
        let ben = by(Proof::of(&user("ben")), UserRole::Administrator);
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
        let again = People::of(directory.path());
        again.load().unwrap();
        assert_eq!(again.book().users.len(), 3);
        assert_eq!(
            again.may_begin(&Secret::new("")).unwrap_err().code,
            Code::Refused
        );
    }
}
