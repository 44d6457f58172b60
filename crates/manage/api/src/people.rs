//! People and programs that use the API over the network.
//!
//! A person signs in with a password and gets a session, which a browser keeps in a cookie. A program, or the
//! command line on another host, sends a token as `Authorization: Bearer …`. At the management socket nobody
//! needs either.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// User roles, from least to most privileged.
#[derive(
    Clone, Copy, Debug, Deserialize, Eq, Hash, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum UserRole {
    /// Read-only access.
    Viewer,
    /// Can also change targets, devices and attachments, and start, stop and move cluster roles.
    Operator,
    /// Full access.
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

/// The authenticated user.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Session {
    /// User name.
    pub name: String,
    /// User role.
    pub role: UserRole,
    /// CSRF token for the header [`GUARD`]. Returned only at sign-in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<String>,
    /// Whether the user comes from the directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub directory: bool,
    /// Whether two-factor authentication is enabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub totp: bool,
}

/// Whether the first administrator must still be created.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Beginning {
    /// True if the service has no administrator yet.
    pub needed: bool,
    /// Host name.
    pub host: String,
    /// The cluster whose users sign in at this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
}

/// The first administrator to create.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Begin {
    /// Contents of the file `people/setup-secret` in the data directory.
    pub secret: Secret,
    /// User name.
    pub user: String,
    /// Password.
    pub password: Secret,
}

/// Sign-in credentials.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SignIn {
    /// User name.
    pub user: String,
    /// Password.
    pub password: Secret,
    /// A one-time code or a recovery code. If one is needed and missing, the error's `details` contain `totp-required`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Secret>,
}

/// A change of the caller's own password.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OwnPassword {
    /// Current password.
    pub old: Secret,
    /// New password.
    pub new: Secret,
}

/// A user.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct UserView {
    /// User name.
    pub name: String,
    /// User role.
    pub role: UserRole,
    /// Number of open sessions.
    pub sessions: usize,
    /// Names of the user's API tokens.
    pub tokens: Vec<String>,
    /// Whether the user comes from the directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub directory: bool,
    /// Whether two-factor authentication is enabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub totp: bool,
    /// Whether the directory denies the user access.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
}

/// A user to create.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// User name.
    pub name: String,
    /// User role.
    pub role: UserRole,
    /// Password. Generated if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// Changes to a user. Omitted fields are unchanged.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct UserChange {
    /// User role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<UserRole>,
    /// New password. Ends all of the user's sessions and deletes the user's API tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// A user that was created.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct UserMade {
    /// User name.
    pub name: String,
    /// The password, if it was generated. It is returned only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// An API token, without its secret.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct TokenView {
    /// Token name.
    pub name: String,
    /// Role of the token.
    pub role: UserRole,
    /// The user who owns the token, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The user who created the token. Empty if unknown.
    #[serde(default)]
    pub made_by: String,
    /// Expiry time (RFC 3339). Omitted if the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Whether the token has expired.
    pub expired: bool,
}

/// An API token to create.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewAccess {
    /// Token name.
    pub name: String,
    /// Role of the token.
    pub role: UserRole,
    /// Lifetime in days. Default: no expiry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days: Option<u32>,
}

/// A personal API token to create, authenticated by the user's password.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OwnAccess {
    /// User name.
    pub user: String,
    /// Password.
    pub password: Secret,
    /// A one-time code or a recovery code. If one is needed and missing, the error's `details` contain `totp-required`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Secret>,
    /// Description of the client, such as the program and its host.
    pub name: String,
}

/// A new API token. It is returned only once.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct AccessMade {
    /// Token name.
    pub name: String,
    /// The token. Send it as `Authorization: Bearer …`.
    pub token: Secret,
    /// Role of the token.
    pub role: UserRole,
}

/// Addresses of the web console and API.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ConsoleAt {
    /// Listen addresses. An empty list disables network access.
    pub addresses: Vec<SocketAddr>,
}
