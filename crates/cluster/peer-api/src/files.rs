//! A cluster's requests for the files in a VM's backup or snapshot. Each can be repeated.

use api::files::{FilePart, FileRequest};

crate::service::service! {
    /// The file sessions of one pool.
    trait Files;
    /// Opens these disk backups, and returns the session's ID.
    OpenBackup open_backup { repository: String, ids: Vec<String> } -> String;
    /// Opens a snapshot of volumes, each with the SAN's name for its pool. Returns the session's ID.
    OpenSnapshot open_snapshot { volumes: Vec<(String, String)>, name: String } -> String;
    /// Returns a part when it is ready, or after a short wait.
    Read read { session: String, request: FileRequest } -> FilePart;
    /// Closes a session.
    Close close { session: String } -> ();
}
