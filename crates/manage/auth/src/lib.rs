//! Authentication and access control: users, sessions, API tokens, rate limits and the management socket.

#![forbid(unsafe_code)]

pub mod accounts;
mod authenticator;
mod caller;
pub mod connections;
pub mod directory;
pub mod limits;
pub mod password;
pub mod peer;
pub mod quota;
pub mod sessions;
pub mod socket;
pub mod socket_access;
mod throttle;
pub mod totp;

pub use authenticator::{Authenticator, SET_ASIDE_FILE, TOKEN_MARK, Verified, unknown};
pub use caller::{Address, Caller, Credential};
