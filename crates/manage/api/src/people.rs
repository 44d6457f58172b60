//! People and programs that use the API over the network.
//!
//! A person signs in with a password and gets a session, which a browser keeps in a cookie. A program, or the
//! command line on another host, sends a token as `Authorization: Bearer …`. At the management socket nobody
//! needs either.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// What somebody may do, from least to most.
#[derive(
    Clone, Copy, Debug, Deserialize, Eq, Hash, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum UserRole {
    /// Looks, and changes nothing.
    Viewer,
    /// Also changes what is served and attached, and moves what a cluster runs.
    Operator,
    /// Everything.
    Administrator,
}

impl UserRole {
    /// As people say it, with its article.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Viewer => "a viewer",
            Self::Operator => "an operator",
            Self::Administrator => "an administrator",
        }
    }
}

/// Header that a page sends with each request: what [`Session::guard`] said when it signed in. The cookie alone is
/// worth nothing, for browsers send it to every port of a host, and for pages of others.
pub const GUARD: &str = "x-sanctum-guard";

/// A page can set no header where it opens a WebSocket, but name protocols: it names this one, with its guard behind it.
pub const GUARD_PROTOCOL: &str = "sanctum-guard.";

/// Where a browser keeps its session. The prefix has browsers refuse one that another host has set.
pub const COOKIE: &str = "__Host-sanctum";

/// Who asks.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Session {
    /// Their name.
    pub name: String,
    /// What they may do.
    pub role: UserRole,
    /// For the header [`GUARD`]; told once, to the page that signs in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<String>,
}

/// Whether a service has no users yet, and how the first one is made.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Beginning {
    /// It waits for its first administrator.
    pub needed: bool,
    /// Its label.
    pub host: String,
}

/// Makes the first administrator.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Begin {
    /// What stands in the file `people/setup-secret` of the data directory.
    pub secret: Secret,
    /// Their name.
    pub user: String,
    /// Their password.
    pub password: Secret,
}

/// A name and a password.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SignIn {
    /// The name.
    pub user: String,
    /// The password.
    pub password: Secret,
}

/// A new password of one's own.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OwnPassword {
    /// The one of now.
    pub old: Secret,
    /// The one to be.
    pub new: Secret,
}

/// A user, without their password.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct UserView {
    /// Their name.
    pub name: String,
    /// What they may do.
    pub role: UserRole,
    /// Where they are signed in now.
    pub sessions: usize,
    /// Their tokens.
    pub tokens: Vec<String>,
}

/// A user to be.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// Their name.
    pub name: String,
    /// What they may do.
    pub role: UserRole,
    /// Their password; one of chance unless given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// What changes of a user; what is absent stays.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct UserChange {
    /// What they may do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<UserRole>,
    /// Their password. They are signed out everywhere, and their tokens go.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// A user that was made.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct UserMade {
    /// Their name.
    pub name: String,
    /// Their password where it is one of chance: it is shown once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// A token, without its secret.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct TokenView {
    /// What it is for.
    pub name: String,
    /// What it may do.
    pub role: UserRole,
    /// Whose it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Who made it; empty where that is not known.
    #[serde(default)]
    pub made_by: String,
    /// When it ends (RFC 3339); never where absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// It has ended.
    pub expired: bool,
}

/// A token to be.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewAccess {
    /// What it is for.
    pub name: String,
    /// What it may do.
    pub role: UserRole,
    /// How many days it counts; for ever unless given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days: Option<u32>,
}

/// A token of one's own, for a program that signs in with one's password once.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OwnAccess {
    /// One's name.
    pub user: String,
    /// One's password.
    pub password: Secret,
    /// Which program it is for, and where.
    pub name: String,
}

/// A token that was made. It is shown once.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct AccessMade {
    /// What it is for.
    pub name: String,
    /// To be sent as `Authorization: Bearer …`.
    pub token: Secret,
    /// What it may do.
    pub role: UserRole,
}

/// Where people and programs reach the API.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ConsoleAt {
    /// The addresses; empty: nowhere.
    pub addresses: Vec<SocketAddr>,
}
