//! The validation error, and checks that several kinds of setting share.

use std::collections::HashSet;
use std::net::SocketAddr;

/// Something in the configuration cannot be served.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{path}: {reason}")]
pub struct ConfigError {
    /// Where, such as `target[1].lun[0].device`.
    pub path: String,
    /// What is wrong and what would be right.
    pub reason: String,
}

/// What a configuration defines, for checking references to it.
pub(crate) struct Known<'a> {
    pub(crate) groups: HashSet<u16>,
    pub(crate) portals: HashSet<&'a str>,
    pub(crate) devices: HashSet<&'a str>,
    pub(crate) accounts: HashSet<&'a str>,
}

pub(crate) fn fail(path: impl Into<String>, reason: impl Into<String>) -> Result<(), ConfigError> {
    Err(ConfigError {
        path: path.into(),
        reason: reason.into(),
    })
}

/// Bounds a list that stands in the document.
pub(crate) fn no_more(path: &str, have: usize, most: usize) -> Result<(), ConfigError> {
    if have > most {
        return fail(path, format!("has {have} entries; the limit is {most}"));
    }
    Ok(())
}

pub(crate) fn no_longer(path: &str, text: &str, most: usize) -> Result<(), ConfigError> {
    if text.len() > most {
        return fail(
            path,
            format!("has {} bytes; the limit is {most}", text.len()),
        );
    }
    Ok(())
}

/// An address of somebody else.
pub(crate) fn check_peer(path: &str, address: SocketAddr) -> Result<(), ConfigError> {
    let ip = address.ip();
    if address.port() == 0 || ip.is_unspecified() || ip.is_multicast() {
        return fail(
            path,
            format!("{address}: must be a unicast address with a nonzero port"),
        );
    }
    Ok(())
}

pub(crate) fn refer(
    path: &str,
    what: &str,
    name: &str,
    known: &HashSet<&str>,
) -> Result<(), ConfigError> {
    if known.contains(name) {
        return Ok(());
    }
    fail(path, format!("{what} `{name}` does not exist"))
}

pub(crate) fn check_ceph_name(path: &str, name: &str) -> Result<(), ConfigError> {
    if name.is_empty() || name.contains(|c: char| c.is_control() || matches!(c, '/' | '@')) {
        return fail(
            path,
            "must not be empty or contain `/`, `@` or control characters",
        );
    }
    no_longer(path, name, crate::limits::CEPH_NAME_BYTES_MAX)
}
