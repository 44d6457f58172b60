//! `iscsi://[user@]host[:port]/target/lun`, the form that libiscsi and QEMU use.

use std::fmt;
use std::str::FromStr;

use iscsi::limits::NAME_BYTES_MAX;
use thiserror::Error;

/// iSCSI's port.
pub const PORT: u16 = 3260;

/// Highest LUN that a URL may name: flat addressing has 14 bits.
const LUN_MAX: u16 = 0x3fff;

/// One LUN of one target at one portal.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Url {
    /// CHAP user.
    pub user: Option<String>,
    /// Host name, IPv4 address, or IPv6 address without its brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// The target's name.
    pub target: String,
    /// The LUN's number.
    pub lun: u16,
}

/// What is wrong with a URL. None of them repeats it: there may be a secret in it.
#[derive(Clone, Debug, Error, Eq, PartialEq)]
pub enum UrlError {
    /// It begins otherwise.
    #[error("the scheme must be iscsi://")]
    Scheme,
    /// A secret in it.
    #[error(
        "the URL contains a secret (user%secret@), which other users can see in the process list and which the \
         shell history keeps"
    )]
    Secret,
    /// Not host, target and LUN.
    #[error("expected iscsi://[user@]host[:port]/target/lun")]
    Form,
    /// Something behind the LUN.
    #[error("query options (?…) are not supported")]
    Query,
    /// No port.
    #[error("`{0}` is not a valid TCP port")]
    Port(String),
    /// No name.
    #[error("`{0}` is not a valid iSCSI name (iqn.…, eui.…, naa.…)")]
    Target(String),
    /// No LUN.
    #[error("`{0}` is not a valid LUN number (0 to {LUN_MAX})")]
    Lun(String),
}

impl FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let rest = text.strip_prefix("iscsi://").ok_or(UrlError::Scheme)?;
        // First of all, so that no other error repeats a part of it. A secret may hold any
        // character, slashes too.
        let (before, _) = rest.rsplit_once('@').unwrap_or_default();
        if before.contains('%') {
            return Err(UrlError::Secret);
        }
        if rest.contains('?') {
            return Err(UrlError::Query);
        }
        let (user, rest) = match rest.split_once('@') {
            Some((user, rest)) if !user.is_empty() => (Some(user.to_owned()), rest),
            Some(_) => return Err(UrlError::Form),
            None => (None, rest),
        };
        let mut parts = rest.split('/');
        let (Some(portal), Some(target), Some(lun), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(UrlError::Form);
        };
        let (host, port) = portal_parts(portal)?;
        let is_name = ["iqn.", "eui.", "naa."]
            .iter()
            .any(|kind| target.starts_with(kind));
        if !is_name || target.len() > NAME_BYTES_MAX {
            return Err(UrlError::Target(target.to_owned()));
        }
        let number = lun.parse().ok().filter(|lun| *lun <= LUN_MAX);
        Ok(Self {
            user,
            host: host.to_owned(),
            port,
            target: target.to_owned(),
            lun: number.ok_or_else(|| UrlError::Lun(lun.to_owned()))?,
        })
    }
}

fn portal_parts(portal: &str) -> Result<(&str, u16), UrlError> {
    let (host, port) = match portal.strip_prefix('[') {
        Some(rest) => {
            let (host, rest) = rest.split_once(']').ok_or(UrlError::Form)?;
            let port = rest.strip_prefix(':');
            if port.is_none() && !rest.is_empty() {
                return Err(UrlError::Form);
            }
            (host, port)
        }
        None => match portal.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (portal, None),
        },
    };
    if host.is_empty() {
        return Err(UrlError::Form);
    }
    let bad = |port: &str| UrlError::Port(port.to_owned());
    let port = port.map_or(Ok(PORT), |port| port.parse().map_err(|_| bad(port)))?;
    if port == 0 {
        return Err(bad("0"));
    }
    Ok((host, port))
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("iscsi://")?;
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        let (host, port) = (&self.host, self.port);
        if host.contains(':') {
            write!(f, "[{host}]:{port}")?;
        } else {
            write!(f, "{host}:{port}")?;
        }
        write!(f, "/{}/{}", self.target, self.lun)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_libiscsi_prints_is_read() {
        let read = |text: &str| text.parse::<Url>().unwrap();
        let url = read("iscsi://10.0.0.5:3261/iqn.2026-11.a:b/7");
        assert_eq!(
            (url.host.as_str(), url.port, url.lun),
            ("10.0.0.5", 3261, 7)
        );
        assert_eq!(url.user, None);
        for text in [
            "iscsi://10.0.0.5:3260/iqn.2026-11.a:b/0",
            "iscsi://me@san.example.org:3260/iqn.2026-11.a:b/16383",
            "iscsi://[2001:db8::1]:3260/eui.0123456789abcdef/1",
        ] {
            assert_eq!(read(text).to_string(), text);
        }
        assert_eq!(read("iscsi://[::1]/naa.5000/1").port, PORT);
        assert_eq!(read("iscsi://san/iqn.a/1").host, "san");
    }

    #[test]
    fn secrets_are_refused_and_not_repeated() {
        for text in [
            "iscsi://me%s3cret@h/iqn.a/1",
            "iscsi://me%s3/cret@h/iqn.a/1",
            "iscsi://me%s3@cret@h/x",
            "iscsi://me%s3cret?@h",
        ] {
            let error = text.parse::<Url>().unwrap_err();
            assert_eq!(error, UrlError::Secret, "{text}");
            assert!(!error.to_string().contains("s3"), "{error}");
        }
    }

    #[test]
    fn what_is_none_is_refused() {
        for (text, error) in [
            ("http://h/iqn.a/1", UrlError::Scheme),
            ("iscsi://h/iqn.a", UrlError::Form),
            ("iscsi://h/iqn.a/1/2", UrlError::Form),
            ("iscsi:///iqn.a/1", UrlError::Form),
            ("iscsi://@h/iqn.a/1", UrlError::Form),
            ("iscsi://[::1/iqn.a/1", UrlError::Form),
            ("iscsi://[::1]x/iqn.a/1", UrlError::Form),
            ("iscsi://h:0/iqn.a/1", UrlError::Port("0".to_owned())),
            ("iscsi://h:x/iqn.a/1", UrlError::Port("x".to_owned())),
            ("iscsi://h/disk/1", UrlError::Target("disk".to_owned())),
            ("iscsi://h/iqn.a/-1", UrlError::Lun("-1".to_owned())),
            ("iscsi://h/iqn.a/16384", UrlError::Lun("16384".to_owned())),
            ("iscsi://h/iqn.a/1?x=y", UrlError::Query),
        ] {
            assert_eq!(text.parse::<Url>(), Err(error), "{text}");
        }
    }
}
