//! The identity behind a request.

use std::net::IpAddr;

use api::people::UserRole;

use crate::accounts::User;
use crate::sessions::sum;

/// Who sent a request: a user of the host, or who has come over the network.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Caller {
    /// User name, or `uid N` where there is none.
    pub name: String,
    /// What they may do; none: nothing. At the socket it is everything or nothing.
    pub role: Option<UserRole>,
    /// By what they are known.
    pub proof: Credential,
}

/// Where a request comes from.
#[derive(Clone, Copy, Debug)]
pub struct Address(pub IpAddr);

/// By what somebody is known, for a second look at what they may do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Credential {
    /// A user of this host, at the management socket; or the service itself.
    Here,
    /// A user, with the sum of the hash of the password that they came with.
    User(String, String),
    /// A token by its name, and whose it is.
    Token(String, Option<String>),
    /// A user whom a node of this host's site has authenticated.
    Forwarded(String),
}

impl Credential {
    /// Who it is, whatever name is shown for them.
    pub fn label(&self) -> String {
        match self {
            Self::Here => "here".to_owned(),
            Self::User(name, _) => format!("user {name}"),
            Self::Token(name, _) => format!("token {name}"),
            Self::Forwarded(name) => format!("site user {name}"),
        }
    }

    /// Who has to answer for it: whoever has many tokens is one person all the same.
    pub fn person(&self) -> String {
        match self {
            Self::Token(_, Some(user)) => format!("user {user}"),
            _ => self.label(),
        }
    }

    /// The user who signed in, or who owns the token.
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::User(user, _) | Self::Token(_, Some(user)) => Some(user),
            _ => None,
        }
    }

    /// The credential of a user who signed in with the current password.
    pub fn of(user: &User) -> Self {
        Self::User(user.name.clone(), sum(user.password.expose()))
    }
}
