//! Operations that restore single files. They show a guest's data, so only administrators may use them.

use super::{Delete, Operation, Post, action, operations};
use crate::files::{FilePart, FileRequest, FileSession, FileSource};

operations! {
    /// Open a backup or snapshot of a VM or device to browse its files
    open_files() body(FileSource) -> FileSession = action(Post, "/file-sessions");
    /// Read one part of a listing, a file or a folder
    read_files(session: &str) body(FileRequest) -> FilePart = action(Post, "/file-sessions/{session}/read").dry_run();
    /// Close a backup or snapshot
    close_files(session: &str) -> () = action(Delete, "/file-sessions/{session}");
}
