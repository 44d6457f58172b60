//! Errors of a gateway group.

/// Why an operation of a gateway group failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Ceph refused or is unreachable.
    #[error(transparent)]
    Ceph(#[from] ceph::Error),
    /// An image cannot be used as a disk.
    #[error(transparent)]
    Device(#[from] disk::DeviceError),
    /// A LUN cannot be built from its stored state and its key.
    #[error("{0}")]
    Lun(String),
    /// A record in Ceph cannot be decoded. It is left as it is.
    #[error("the record `{0}` in Ceph is damaged, or was written by a newer release")]
    Record(String),
    /// The other gateways have taken over.
    #[error("this gateway was evicted from its group because its heartbeats did not reach Ceph")]
    Evicted,
    /// There is no working connection, for this reason.
    #[error("{0}")]
    Disconnected(String),
    /// A client outside the group holds the image's exclusive lock.
    #[error(
        "the image {image} is locked by another Ceph client ({holder}); stop that client, or remove a stale lock \
         with `rbd lock remove`"
    )]
    Locked {
        /// Pool and image.
        image: String,
        /// The client's address.
        holder: String,
    },
    /// The group has no gateway of this name.
    #[error("gateway {0} does not exist")]
    NoGateway(String),
    /// The request is not possible now, for this reason.
    #[error("{0}")]
    Refused(String),
    /// A requested move has not finished.
    #[error(
        "the change is saved, but not all LUNs have moved yet; a running backup or a slow Ceph delays a move. Check \
         `sanctum gateway status`"
    )]
    NotMoved,
    /// A worker thread ended without a result.
    #[error("the operation was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
}
