//! Restoring single files from a backup or snapshot.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The backup or snapshot to browse. Without `backup` or `snapshot`, it is the newest backup.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct FileSource {
    /// Name of a VM, on a cluster node.
    pub vm: Option<String>,
    /// Name of a device, on a SAN.
    pub device: Option<String>,
    /// Backup ID.
    pub backup: Option<String>,
    /// Snapshot name.
    pub snapshot: Option<String>,
    /// Search only this repository.
    pub repository: Option<String>,
}

/// An open backup or snapshot. It closes after five minutes without a request.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct FileSession {
    /// Session ID.
    pub id: String,
    /// The backup or snapshot, with its time.
    pub description: String,
    /// Why a newer backup may exist.
    pub warnings: Vec<String>,
}

/// A request for one part of a listing or of a download. Repeat it while the response is `waiting`.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct FileRequest {
    /// Random text of up to 64 bytes that is the same for all parts.
    pub id: String,
    /// `/` lists the file systems. Other paths start with one of them, such as `/sda1/etc/hosts`.
    pub path: String,
    /// Return the content instead of a listing. A folder comes as a tar archive.
    pub download: bool,
    /// Number of the part, from 0. Request the parts of a download in order.
    pub part: usize,
}

/// One part of a listing or of a download.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct FilePart {
    /// Whether the part is ready, and whether it is the last.
    pub state: FilePartState,
    /// Whether the path is a folder.
    pub folder: bool,
    /// Entries of a listing.
    pub entries: Vec<FileEntry>,
    /// Content of a download, in Base64.
    pub data: String,
    /// Bytes that the session has read from the backup or snapshot.
    pub read_bytes: u64,
    /// Damage because of which a listing may be incomplete.
    pub warning: Option<String>,
}

/// State of a part.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FilePartState {
    /// The part is not ready yet.
    #[default]
    Waiting,
    /// Another part follows.
    More,
    /// The listing or download is complete.
    Last,
}

/// A file, folder or file system.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct FileEntry {
    /// Name.
    pub name: String,
    /// `file-system`, `folder`, `file`, `link`, `special` or `unreadable`.
    pub kind: String,
    /// Size in bytes.
    pub size: Option<u64>,
    /// Time of the last change, in seconds since 1970.
    pub modified: Option<i64>,
    /// The type and label of a file system, the target of a link, or why the entry cannot be read.
    pub detail: String,
}
