//! Errors of snapshot operations.

use serde::{Deserialize, Serialize};

use crate::service::ServiceError;

pub(super) type Result<T> = std::result::Result<T, SnapshotError>;

/// Why a snapshot operation failed.
#[derive(Clone, Debug, Deserialize, Serialize, thiserror::Error)]
#[error("{message}")]
pub struct SnapshotError {
    /// The cause, for programs.
    pub kind: ErrorKind,
    /// The complete message for the user.
    pub message: String,
}

/// The cause of a [`SnapshotError`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ErrorKind {
    /// The device, snapshot or checkpoint does not exist.
    NotFound,
    /// The name or path is taken.
    Exists,
    /// The request is invalid.
    Invalid,
    /// This kind of device has no snapshots.
    Unsupported,
    /// The snapshot is locked.
    Locked,
    /// The snapshot or device is in use.
    InUse,
    /// Another operation must finish first.
    Busy,
    /// The file system has too little free space.
    LowSpace,
    /// The caller canceled, or the service is stopping.
    Cancelled,
    /// Any other failure.
    Failed,
}

pub(super) const fn refuse<T>(kind: ErrorKind, message: String) -> Result<T> {
    Err(SnapshotError { kind, message })
}

pub(super) fn busy<T>(device: &str, reason: &str) -> Result<T> {
    refuse(
        ErrorKind::Busy,
        format!("device {device} is busy: {reason}; try again when it has finished"),
    )
}

impl From<ServiceError> for SnapshotError {
    fn from(error: ServiceError) -> Self {
        let kind = match error {
            ServiceError::NotFound { .. } => ErrorKind::NotFound,
            _ => ErrorKind::Failed,
        };
        Self {
            kind,
            message: lun::chain(&error),
        }
    }
}

impl From<ceph::Error> for SnapshotError {
    fn from(error: ceph::Error) -> Self {
        lun::snapshot::Error::from(error).into()
    }
}

impl From<disk::DeviceError> for SnapshotError {
    fn from(error: disk::DeviceError) -> Self {
        let kind = match error {
            disk::DeviceError::Exists { .. } | disk::DeviceError::Leftover { .. } => {
                ErrorKind::Exists
            }
            disk::DeviceError::NoSpace { .. } => ErrorKind::LowSpace,
            _ => ErrorKind::Failed,
        };
        Self {
            kind,
            message: lun::chain(&error),
        }
    }
}

impl From<lun::snapshot::Error> for SnapshotError {
    fn from(error: lun::snapshot::Error) -> Self {
        use lun::snapshot::ErrorKind as Engine;
        let kind = match error.kind {
            Engine::NotFound => ErrorKind::NotFound,
            Engine::Exists => ErrorKind::Exists,
            Engine::Invalid => ErrorKind::Invalid,
            Engine::Locked => ErrorKind::Locked,
            Engine::InUse => ErrorKind::InUse,
            Engine::Busy => ErrorKind::Busy,
            Engine::NoSpace => ErrorKind::LowSpace,
            Engine::Cancelled => ErrorKind::Cancelled,
            Engine::Failed => ErrorKind::Failed,
        };
        Self {
            kind,
            message: error.message,
        }
    }
}
