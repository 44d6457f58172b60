//! A user's credentials for a file server, as they travel from the command line to the proxy.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::HeaderValue;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The authorization scheme that carries a [`Ticket`].
const TICKET: &str = "Sanctum-Ticket";

/// What a session signs in with. It has no `Debug`, so it cannot be logged.
pub(crate) enum Credentials {
    Password {
        domain: String,
        user: String,
        password: Zeroizing<String>,
    },
    Ticket(Ticket),
}

/// A Kerberos ticket for one file server, with its session key. It opens no other service.
#[derive(Deserialize, Serialize)]
pub(crate) struct Ticket {
    pub(super) user: String,
    pub(super) realm: String,
    pub(super) key_type: u16,
    pub(super) key: Vec<u8>,
    pub(super) der: Vec<u8>,
}

impl Ticket {
    /// Whether the session key is an AES-128 or AES-256 key (RFC 3962).
    pub(super) fn is_aes(&self) -> bool {
        matches!((self.key_type, self.key.len()), (17, 16) | (18, 32))
    }

    /// The value of an `Authorization` header.
    pub(crate) fn to_header(&self) -> Option<HeaderValue> {
        let encoded = STANDARD.encode(postcard::to_vec(self).ok()?);
        let mut value = HeaderValue::from_str(&format!("{TICKET} {encoded}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

impl Credentials {
    /// Reads an `Authorization` header. Guest and anonymous logons are refused, because their sessions are not signed.
    pub(crate) fn of(header: &HeaderValue) -> Option<Self> {
        let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
        let decoded = Zeroizing::new(STANDARD.decode(encoded).ok()?);
        let is_named = |user: &str| !user.is_empty() && !user.eq_ignore_ascii_case("guest");
        if scheme == TICKET {
            let ticket: Ticket = postcard::from_bytes(&decoded).ok()?;
            return (ticket.is_aes() && is_named(&ticket.user)).then_some(Self::Ticket(ticket));
        }
        let (account, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
        let (domain, user) = account.split_once('\\').unwrap_or(("", account));
        (scheme.eq_ignore_ascii_case("basic") && is_named(user)).then(|| Self::Password {
            domain: domain.to_owned(),
            user: user.to_owned(),
            password: Zeroizing::new(password.to_owned()),
        })
    }
}
