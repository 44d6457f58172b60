//! Limits of uploads.

use std::time::Duration;

/// Uploads that a node holds at once.
pub(crate) const UPLOADS_MAX: usize = 256;

/// An upload is deleted after this time without a request that uses it.
pub(crate) const UPLOAD_IDLE_MAX: Duration = Duration::from_secs(3600);

/// Time for one chunk of an upload to arrive.
pub(crate) const CHUNK_TIME_MAX: Duration = Duration::from_secs(100);

/// Bytes that uploads leave free, because their file system usually holds the cluster database.
pub(crate) const FREE_BYTES_MIN: u64 = 1 << 30;

/// The file name of an upload, in bytes.
pub(crate) const FILE_NAME_BYTES_MAX: usize = 255;
