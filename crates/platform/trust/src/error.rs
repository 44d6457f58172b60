//! What can go wrong with identities, memberships and keys.

use std::io;
use std::path::PathBuf;

use crate::limits;

/// What went wrong.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TrustError {
    /// Somebody uses the name of a cluster that this host knows.
    #[error("this host already knows cluster {cluster} with a different certificate authority")]
    OtherAuthority {
        /// Its identity.
        cluster: String,
    },
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// A file cannot be written. It holds the old content or the new.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// Others than its owner may use a file.
    #[error(
        "key file {} is accessible to other users (mode {mode:o}): run `chmod 600` on it. If the keys may have \
         leaked, add this host to its clusters again",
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
        "{} is damaged: {why}. Restore it from a backup, or delete it and add this host to its clusters again",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// A file of the administrator's cannot be used.
    #[error("cannot use {}: {why}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// No cluster can have this name.
    #[error(
        "invalid cluster name: use 1 to {} bytes without control characters",
        limits::CLUSTER_NAME_BYTES
    )]
    ClusterName,
    /// A membership that is not one of this host.
    #[error(
        "the certificate for cluster {cluster} does not match this host's key, or was not issued by the cluster's \
         certificate authority"
    )]
    Certificate {
        /// The cluster.
        cluster: String,
    },
    /// There is no room for another membership.
    #[error(
        "this host already belongs to the maximum of {} clusters: choose another host, or remove this host from an \
         unused cluster",
        limits::MEMBERSHIPS_MAX
    )]
    TooManyMemberships,
    /// A key of a kind that hosts do not have.
    #[error("cannot issue a certificate: the other host's key is not a P-256 key")]
    PublicKey,
    /// Bytes that are no keyring.
    #[error("cannot read the cluster keys: {0}")]
    Keyring(&'static str),
    /// A secret that was sealed with another key or under another name, or was changed.
    #[error(
        "cannot decrypt secret {name}: it was modified, or encrypted for another cluster or name. Set the secret again"
    )]
    Sealed {
        /// Its name.
        name: String,
    },
    /// No random numbers, or no cipher.
    #[error("a cryptographic operation or the random number generator failed: {0}")]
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
