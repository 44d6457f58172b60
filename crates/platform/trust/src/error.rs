//! What can go wrong with identities, memberships and keys.

use std::io;
use std::path::PathBuf;

use crate::limits;

/// What went wrong.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TrustError {
    /// Somebody uses the name of a cluster that this host knows.
    #[error("this host knows the cluster {cluster} by another authority")]
    OtherAuthority {
        /// Its identity.
        cluster: String,
    },
    /// A file cannot be read.
    #[error("{} cannot be read: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// A file cannot be written. It holds the old content or the new.
    #[error("{} cannot be written: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// Others than its owner may use a file.
    #[error(
        "{} may be used by others than its owner (mode {mode:o}), so its keys may be known to them: \
         `chmod 600` it, and where that is to be feared let this host join its clusters anew",
        path.display()
    )]
    TooOpen {
        /// The file.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    /// A file is not what it was when it was written.
    #[error(
        "{} cannot be used: {why}. Take it from a backup, or remove it and let this host join its \
         clusters anew",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// A file of the administrator's cannot be used.
    #[error("{} cannot be used: {why}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// No cluster can have this name.
    #[error(
        "the name of a cluster has 1 to {} bytes and no control characters",
        limits::CLUSTER_NAME_BYTES
    )]
    ClusterName,
    /// A membership that is not one of this host.
    #[error(
        "the certificate for the cluster {cluster} is not for this host's key, or not by that \
         cluster's authority"
    )]
    Certificate {
        /// The cluster.
        cluster: String,
    },
    /// There is no room for another membership.
    #[error(
        "this host is a member of {} clusters, and of no more: choose another host, or remove it from \
         one that is not used",
        limits::MEMBERSHIPS_MAX
    )]
    TooManyMemberships,
    /// A key of a kind that hosts do not have.
    #[error("the other host's key cannot be certified: it is no P-256 key")]
    PublicKey,
    /// Bytes that are no keyring.
    #[error("the cluster's keys cannot be read: {0}")]
    Keyring(&'static str),
    /// A secret that was sealed with another key or under another name, or was changed.
    #[error(
        "the secret {name} cannot be opened: it was sealed for another cluster or under another name, \
         or was changed. Set it again"
    )]
    Sealed {
        /// Its name.
        name: String,
    },
    /// No random numbers, or no cipher.
    #[error("the system's random numbers or cryptography fail: {0}")]
    Crypto(String),
}

impl TrustError {
    /// Whether it says that there is no such file.
    #[must_use]
    pub fn is_absence(&self) -> bool {
        matches!(self, Self::Read { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

impl From<rcgen::Error> for TrustError {
    fn from(error: rcgen::Error) -> Self {
        Self::Crypto(error.to_string())
    }
}

impl From<rustls::Error> for TrustError {
    fn from(error: rustls::Error) -> Self {
        Self::Crypto(error.to_string())
    }
}

impl From<aws_lc_rs::error::Unspecified> for TrustError {
    fn from(error: aws_lc_rs::error::Unspecified) -> Self {
        Self::Crypto(error.to_string())
    }
}

impl From<aws_lc_rs::error::KeyRejected> for TrustError {
    fn from(error: aws_lc_rs::error::KeyRejected) -> Self {
        Self::Crypto(error.to_string())
    }
}
