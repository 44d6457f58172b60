//! Stored users and API tokens.
//!
//! They are kept in `people/people.json` (mode 0600) and not in the settings: a rollback, or the import of an old
//! export, must not restore a removed user, password or token. On a cluster node, the file is a copy of the
//! cluster's accounts.

mod file;
mod linked;
mod merge;

use std::collections::BTreeSet;

use api::people::UserRole;
use api::{Code, Problem, Secret, problem};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::linked::Link;
pub use self::merge::{Clash, ClashKind, Origin, Version};
use crate::directory::Directory;
use crate::limits;
use crate::sessions::{same, sum};
use crate::totp::Totp;

/// A person.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct User {
    /// What they sign in as.
    pub name: String,
    /// The user's role.
    pub role: UserRole,
    /// The argon2id hash of their password. A directory user has a random value instead.
    pub password: Secret,
    /// The second factor, if it is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totp: Option<Totp>,
    /// Set for a directory user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<Link>,
}

impl User {
    /// A local user with a password hash and no second factor.
    pub fn local(name: &str, role: UserRole, password: Secret) -> Self {
        Self {
            name: name.to_owned(),
            role,
            password,
            totp: None,
            directory: None,
        }
    }
}

/// A program, or a person's command line on another host.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Token {
    /// What it is for.
    pub name: String,
    /// What it may do; never more than its user.
    pub role: UserRole,
    /// The SHA-256 of what is shown.
    pub sum: Secret,
    /// Whose it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Who made it.
    #[serde(default)]
    pub made_by: String,
    /// When the token expires. `None`: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Timestamp>,
}

impl Token {
    /// Whether it counts no more.
    pub fn expired(&self) -> bool {
        self.expires.is_some_and(|end| end <= Timestamp::now())
    }

    fn is_of(&self, user: &str) -> bool {
        self.user.as_deref() == Some(user)
    }
}

/// All of them.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Accounts {
    /// All users.
    pub users: Vec<User>,
    /// All API tokens.
    pub tokens: Vec<Token>,
    /// The directory whose users can sign in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<Directory>,
    /// Name clashes between the accounts of cluster nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clashes: Vec<Clash>,
    /// Set in a host's copy of a cluster's accounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    #[serde(default, skip_serializing_if = "merge::Imports::is_empty")]
    imports: merge::Imports,
}

impl Accounts {
    /// Finds a user by name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.iter().find(|user| user.name == name)
    }

    /// The stored spelling of a user name that was typed in another letter case, if only one user fits. Otherwise `typed`.
    pub fn spelling<'a>(&'a self, typed: &'a str) -> &'a str {
        let mut similar = self
            .users
            .iter()
            .filter(|user| user.name.eq_ignore_ascii_case(typed));
        match (similar.next(), similar.next()) {
            (Some(only), None) => &only.name,
            _ => typed,
        }
    }

    /// Finds a token by name.
    pub fn token(&self, name: &str) -> Option<&Token> {
        self.tokens.iter().find(|token| token.name == name)
    }

    /// The tokens of a user.
    pub fn tokens_of(&self, user: &str) -> impl Iterator<Item = &Token> {
        self.tokens.iter().filter(move |token| token.is_of(user))
    }

    /// What a token may do now; none: nothing.
    pub fn role_of(&self, token: &Token) -> Option<UserRole> {
        if token.expired() {
            return None;
        }
        match &token.user {
            None => Some(token.role),
            Some(user) => Some(token.role.min(self.user(user)?.role)),
        }
    }

    /// The token that somebody shows. All are compared, so that the time tells nothing.
    pub fn shown(&self, text: &str) -> Option<&Token> {
        let shown = sum(text);
        let fits: Vec<bool> = self
            .tokens
            .iter()
            .map(|token| same(token.sum.expose(), &shown))
            .collect();
        let place = fits.iter().position(|fits| *fits)?;
        self.tokens.get(place)
    }

    /// Adds a user with an unused name.
    pub fn add_user(&mut self, user: User) -> Result<(), Problem> {
        if self.user(&user.name).is_some() {
            let what = format!("user {} already exists", user.name);
            let next = format!(
                "choose another name, or change the user with `sanctum user set {}`",
                user.name
            );
            return Err(Problem::new(Code::AlreadyExists, what).next(next));
        }
        room(self.users.len(), limits::USERS_MAX, "users")?;
        self.users.push(user);
        Ok(())
    }

    /// Changes a user's role. One administrator must remain.
    pub fn set_role(&mut self, name: &str, role: UserRole) -> Result<(), Problem> {
        self.find_local(name)?.role = role;
        self.keeps_an_administrator()
    }

    /// Whoever knows the one of before is out: sessions end with it, and so do the user's tokens.
    pub fn set_password(&mut self, name: &str, hash: Secret) -> Result<(), Problem> {
        self.find_local(name)?;
        self.replace_password(name, hash)
    }

    fn replace_password(&mut self, name: &str, hash: Secret) -> Result<(), Problem> {
        self.find(name)?.password = hash;
        self.tokens.retain(|token| !token.is_of(name));
        self.drop_resolved_clashes();
        Ok(())
    }

    /// Gives a second factor to a user who has none.
    pub fn enable_totp(&mut self, name: &str, totp: Totp) -> Result<(), Problem> {
        self.can_enable_totp(name)?;
        self.find(name)?.totp = Some(totp);
        Ok(())
    }

    /// Checks that a user exists and has no second factor.
    pub fn can_enable_totp(&self, name: &str) -> Result<(), Problem> {
        if self
            .user(name)
            .ok_or_else(|| none("user", name))?
            .totp
            .is_none()
        {
            return Ok(());
        }
        let what = format!("two-factor authentication is already enabled for {name}");
        Err(Problem::new(Code::AlreadyExists, what)
            .next("disable it first, or have an administrator run `sanctum user totp reset NAME`"))
    }

    /// Removes a user's second factor.
    pub fn disable_totp(&mut self, name: &str) -> Result<(), Problem> {
        self.find(name)?.totp.take().map(drop).ok_or_else(|| {
            let what = format!("two-factor authentication is not enabled for {name}");
            Problem::new(Code::NotFound, what).next("check the name with `sanctum user list`")
        })
    }

    /// Accepts a one-time code or a recovery code, and marks it as used.
    pub fn spend_code(&mut self, name: &str, code: &Secret) -> Result<(), Problem> {
        let totp = self.find(name)?.totp.as_mut();
        totp.map_or(Ok(()), |totp| totp.spend(code, Timestamp::now()))
    }

    /// Marks the codes as used that `other` has accepted. Returns whether any was new.
    pub(crate) fn keep_spent(&mut self, other: &Self) -> bool {
        let mut changed = false;
        for ours in self.users.iter_mut().filter_map(|user| user.totp.as_mut()) {
            for theirs in other.users.iter().filter_map(|user| user.totp.as_ref()) {
                changed |= ours.keep_spent(theirs);
            }
        }
        changed
    }

    fn drop_resolved_clashes(&mut self) {
        let mut clashes = std::mem::take(&mut self.clashes);
        clashes.retain(|clash| match clash.kind {
            ClashKind::User => self.user(&clash.new).is_some(),
            ClashKind::Token => self.token(&clash.new).is_some(),
            ClashKind::Directory | ClashKind::Edits => true,
        });
        self.clashes = clashes;
    }

    /// Their tokens go with them.
    pub fn remove_user(&mut self, name: &str) -> Result<(), Problem> {
        let role = self.find(name)?.role;
        self.users.retain(|user| user.name != name);
        self.tokens.retain(|token| !token.is_of(name));
        self.drop_resolved_clashes();
        match role {
            UserRole::Administrator => self.keeps_an_administrator(),
            _ => Ok(()),
        }
    }

    /// One that has ended makes room for the next of its name; those of users, whose names are chance, go.
    pub fn add_token(&mut self, token: Token) -> Result<(), Problem> {
        self.tokens
            .retain(|other| !other.expired() || (other.user.is_none() && other.name != token.name));
        if self.token(&token.name).is_some() {
            let what = format!("token {} already exists", token.name);
            let next = format!(
                "choose another name, or delete the token with `sanctum token delete {}`",
                token.name
            );
            return Err(Problem::new(Code::AlreadyExists, what).next(next));
        }
        room(self.tokens.len(), limits::TOKENS_MAX, "tokens")?;
        if let Some(user) = &token.user {
            self.find(user)?;
            room(
                self.tokens_of(user).count(),
                limits::OWN_TOKENS_MAX,
                "tokens per user",
            )?;
        }
        self.tokens.push(token);
        Ok(())
    }

    /// Removes a token.
    pub fn remove_token(&mut self, name: &str) -> Result<(), Problem> {
        let found = self.tokens.iter().position(|token| token.name == name);
        let found = found.ok_or_else(|| none("token", name))?;
        self.tokens.remove(found);
        self.drop_resolved_clashes();
        Ok(())
    }

    fn find(&mut self, name: &str) -> Result<&mut User, Problem> {
        let found = self.users.iter_mut().find(|user| user.name == name);
        found.ok_or_else(|| none("user", name))
    }

    fn find_local(&mut self, name: &str) -> Result<&mut User, Problem> {
        let user = self.find(name)?;
        if user.directory.is_none() {
            return Ok(user);
        }
        let what = format!("the password and role of {name} come from the directory");
        Err(Problem::new(Code::Refused, what)
            .next("change the account or its groups in the directory"))
    }

    /// Or nobody could mend it over the network.
    fn keeps_an_administrator(&self) -> Result<(), Problem> {
        let mut users = self.users.iter().filter(|user| user.directory.is_none());
        if users.any(|user| user.role == UserRole::Administrator) {
            return Ok(());
        }
        let what = "the last administrator cannot be deleted or given another role";
        Err(Problem::new(Code::Refused, what).next(
            "first make another local user an administrator with `sanctum user set NAME --role administrator`",
        ))
    }

    /// Whether a file that somebody may have edited holds together.
    pub fn check(&self) -> Result<(), String> {
        let users: BTreeSet<&str> = self.users.iter().map(|user| &*user.name).collect();
        let tokens: BTreeSet<&str> = self.tokens.iter().map(|token| &*token.name).collect();
        match users.len() == self.users.len() && tokens.len() == self.tokens.len() {
            true => Ok(()),
            false => Err("a user or token is listed twice".to_owned()),
        }
    }
}

/// Refuses what is no name for a user or a token: where people type a password in its place, too, nothing of it
/// is kept.
pub fn check_name(name: &str) -> Result<(), Problem> {
    let fits = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    if (1..=limits::USER_NAME_BYTES).contains(&name.len()) && name.bytes().all(fits) {
        return Ok(());
    }
    let most = limits::USER_NAME_BYTES;
    let rule = format!("use 1 to {most} letters, digits, \"-\", \"_\" and \".\"");
    Err(problem!(InvalidRequest, "invalid user name").next(rule))
}

/// As [`check_name`], for a user or token to create. The error repeats the start of the name.
pub fn check_new_name(kind: &str, name: &str) -> Result<(), Problem> {
    let shown: String = name.chars().take(limits::USER_NAME_BYTES + 1).collect();
    check_name(name).map_err(|problem| Problem {
        what: format!("invalid {kind} name {shown:?}"),
        ..problem
    })
}

/// The first of `name`, `name-2`, `name-3` and so on that is not taken.
fn unused(name: &str, taken: impl Fn(&str) -> bool) -> String {
    let numbered = (2_u32..).map(|number| format!("{name}-{number}"));
    std::iter::once(name.to_owned())
        .chain(numbered)
        .find(|name| !taken(name))
        .unwrap_or_default()
}

fn room(have: usize, most: usize, things: &str) -> Result<(), Problem> {
    if have < most {
        return Ok(());
    }
    Err(problem!(Refused, "the limit of {have} {things} is reached")
        .next("delete unused users or tokens; see `sanctum user list` and `sanctum token list`"))
}

fn none(kind: &str, name: &str) -> Problem {
    problem!(NotFound, "{kind} {name} does not exist")
        .next(format!("check the name with `sanctum {kind} list`"))
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    fn user(name: &str, role: UserRole) -> User {
        User::local(name, role, Secret::new("hash"))
    }

    fn token(name: &str, of: Option<&str>) -> Token {
        Token {
            name: name.to_owned(),
            role: UserRole::Administrator,
            sum: Secret::new(sum(name)),
            made_by: String::new(),
            user: of.map(str::to_owned),
            expires: None,
        }
    }

    fn book() -> Accounts {
        let mut book = Accounts::default();
        book.add_user(user("anna", UserRole::Administrator))
            .unwrap();
        book.add_user(user("ben", UserRole::Viewer)).unwrap();
        book.add_token(token("backup", None)).unwrap();
        book.add_token(token("cli", Some("ben"))).unwrap();
        book
    }

    #[test]
    fn a_token_is_never_more_than_its_user_and_goes_with_them() {
        let mut book = book();
        let role = |book: &Accounts, shown: &str| book.role_of(book.shown(shown)?);
        assert_eq!(role(&book, "cli"), Some(UserRole::Viewer));
        assert_eq!(role(&book, "backup"), Some(UserRole::Administrator));
        assert_eq!(role(&book, "other"), None);
        book.set_role("ben", UserRole::Operator).unwrap();
        assert_eq!(role(&book, "cli"), Some(UserRole::Operator));
        book.set_password("ben", Secret::new("another")).unwrap();
        assert_eq!(role(&book, "cli"), None);
        book.add_token(token("cli", Some("ben"))).unwrap();
        book.remove_user("ben").unwrap();
        assert_eq!(role(&book, "cli"), None);
        assert_eq!(role(&book, "backup"), Some(UserRole::Administrator));
    }

    #[test]
    fn there_is_always_an_administrator() {
        let mut book = book();
        for refused in [
            book.clone().remove_user("anna"),
            book.clone().set_role("anna", UserRole::Operator),
        ] {
            assert_eq!(refused.unwrap_err().code, Code::Refused);
        }
        book.remove_user("ben").unwrap();
        assert_eq!(book.remove_user("anna").unwrap_err().code, Code::Refused);
    }

    #[test]
    fn names_are_given_once_and_an_ended_token_makes_room() {
        let mut book = book();
        let again = book.add_user(user("anna", UserRole::Viewer));
        assert_eq!(again.unwrap_err().code, Code::AlreadyExists);
        assert_eq!(
            book.add_token(token("cli", None)).unwrap_err().code,
            Code::AlreadyExists
        );
        let yesterday = Timestamp::now() - SignedDuration::from_hours(24);
        book.tokens[1].expires = Some(yesterday);
        assert_eq!(book.role_of(&book.tokens[1]), None);
        book.add_token(token("cli", None)).unwrap();
        assert_eq!(book.tokens.len(), 2);
        assert!(check_name("correct horse battery").is_err());
        assert!(check_name("anna.b-c_1").is_ok());
        let refused = check_new_name("user", "bob@corp.local").unwrap_err();
        assert_eq!(refused.what, "invalid user name \"bob@corp.local\"");
    }
}
