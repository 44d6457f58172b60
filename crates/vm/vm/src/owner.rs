//! A machine's directory has the group of the user that its QEMU runs as, whose number is the same: what is put there is to be
//! that user's. It owns the directory itself only until it has made its sockets.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use tokio::net::UnixStream;

/// Connects to a socket in a machine's directory, and to nobody but that machine's QEMU: a guest that has got so far as to be
/// QEMU could put a link to another machine's socket there.
///
/// # Errors
/// Nobody listens there, or somebody else.
#[boxed::future]
pub async fn reach(socket: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(socket).await?;
    let directory = socket.parent().unwrap_or_else(|| Path::new("."));
    let owner = std::fs::metadata(directory)?.gid();
    if stream.peer_cred()?.uid() != owner {
        let why = "the socket is served by a user other than the VM's QEMU user";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    Ok(stream)
}

/// Gives a new file in a machine's directory to that directory's owner.
pub(crate) fn give(file: &File, directory: &Path) -> io::Result<()> {
    let owner = std::fs::metadata(directory)?.gid();
    fchown(file, Some(owner), Some(owner))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn only_who_has_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let [ours, theirs] = ["ours", "theirs"].map(|name| directory.path().join(name));
        std::fs::create_dir(&ours).unwrap();
        std::fs::create_dir(&theirs).unwrap();
        let _listener = UnixListener::bind(ours.join("monitor.sock")).unwrap();
        symlink(ours.join("monitor.sock"), theirs.join("monitor.sock")).unwrap();
        assert!(reach(&theirs.join("monitor.sock")).await.is_ok());
        if !rustix::process::geteuid().is_root() {
            eprintln!("skipped: another user's directory needs root");
            return;
        }
        chown(&theirs, None, Some(0x7000_0001)).unwrap();
        let error = reach(&theirs.join("monitor.sock")).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
        assert!(reach(&ours.join("monitor.sock")).await.is_ok());
    }
}
