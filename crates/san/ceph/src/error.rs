//! Errors of calls to Ceph.

use std::io;
use std::path::PathBuf;

/// Why a call to Ceph failed. Images are named `POOL/IMAGE`.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error(
        "cannot load the Ceph client library: {reason}. Install the package librbd1, version 16.2 or later"
    )]
    Library { reason: String },
    #[error(
        "cannot use the Ceph configuration {path}: {reason}. The service must be able to read the file; \
         `ceph config generate-minimal-conf` prints its contents"
    )]
    Configuration { path: PathBuf, reason: String },
    #[error(
        "cannot authenticate to Ceph as client.{user}: {reason}. Pass the keyring of the gateway's Ceph user \
         (from `ceph auth get`) with --keyring"
    )]
    Authentication { user: String, reason: &'static str },
    #[error(
        "cannot {action}: permission denied. Give the Ceph user the capabilities mon 'profile rbd' and \
         osd 'profile rbd pool=POOL' with `ceph auth caps`"
    )]
    Denied { action: String },
    #[error(
        "cannot {action}: Ceph is unreachable or did not respond in time. Check the network and `ceph status`"
    )]
    Unreachable { action: String },
    #[error("Ceph pool {pool} does not exist. List the pools with `ceph osd pool ls`")]
    NoPool { pool: String },
    #[error("RBD image {image} does not exist. List the images with `rbd ls POOL`")]
    NoImage { image: String },
    #[error("RBD image {image} already exists. Choose another name")]
    ImageExists { image: String },
    #[error(
        "RBD image {image} is locked by another Ceph client ({owner}). Stop that client; \
         `rbd lock ls {image}` shows the lock"
    )]
    Locked { image: String, owner: String },
    #[error(
        "RBD image {image} is open in another Ceph client. `rbd status {image}` lists the clients"
    )]
    InUse { image: String },
    #[error(
        "RBD image {image} has snapshots or clones. Delete the snapshots (`rbd snap ls {image}`), and \
         delete or flatten the clones (`rbd children {image}`, `rbd flatten`)"
    )]
    HasSnapshots { image: String },
    #[error(
        "RBD image {image} lacks the exclusive-lock feature. Enable it with \
         `rbd feature enable {image} exclusive-lock`"
    )]
    NoExclusiveLock { image: String },
    #[error(
        "RBD image {image} has a client cache enabled, which would lose writes in a takeover. Disable it \
         with `rbd config image set {image} {option} {value}`"
    )]
    Cached {
        image: String,
        option: &'static str,
        value: &'static str,
    },
    #[error(
        "cannot {action}: the Ceph cluster or pool is full. Free space, add OSDs or raise the pool's quota"
    )]
    Full { action: String },
    #[error(
        "this gateway has lost its connection to Ceph or its lock on the image. Check `sanctum gateway status` and try again"
    )]
    Fenced,
    #[error("cannot {action}: {}", io::Error::from_raw_os_error(*errno))]
    Other { action: String, errno: i32 },
}

impl Error {
    pub(crate) fn new(action: String, errno: i32) -> Self {
        match errno {
            // Ceph reports a blocklisted client with this number.
            libc::ESHUTDOWN => Self::Fenced,
            libc::ETIMEDOUT => Self::Unreachable { action },
            libc::EPERM | libc::EACCES => Self::Denied { action },
            libc::ENOSPC | libc::EDQUOT => Self::Full { action },
            _ => Self::Other { action, errno },
        }
    }

    /// Like [`Error::new`], for a call that looks up, creates or removes an image.
    pub(crate) fn of_image(verb: &str, image: String, errno: i32) -> Self {
        match errno {
            libc::ENOENT => Self::NoImage { image },
            libc::EEXIST => Self::ImageExists { image },
            libc::EBUSY => Self::InUse { image },
            libc::ENOTEMPTY => Self::HasSnapshots { image },
            _ => Self::new(format!("{verb} RBD image {image}"), errno),
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Full { .. } => Self::new(io::ErrorKind::StorageFull, error),
            _ => Self::other(error),
        }
    }
}
