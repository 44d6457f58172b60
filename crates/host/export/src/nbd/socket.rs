//! The socket's path: private, ours, and nobody else's.

use std::ffi::OsStr;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

/// Why a socket cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The path has no directory or no file name.
    #[error("invalid socket path {0}: it must include a directory and a file name")]
    Path(PathBuf),
    /// The directory is absent and cannot be made.
    #[error("cannot create the socket directory {0}")]
    MakeDirectory(PathBuf, #[source] io::Error),
    /// The directory belongs to somebody else, or others may enter it.
    #[error("socket directory {0} must be owned by this user and have mode 0700")]
    Directory(PathBuf),
    /// The lock file cannot be opened.
    #[error("cannot open the lock file {0}")]
    Lock(PathBuf, #[source] io::Error),
    /// Another server has the path.
    #[error("socket {0} is in use by another server; stop that server first")]
    Taken(PathBuf),
    /// Something that is no socket of ours lies there.
    #[error(
        "{0} already exists and is not a socket owned by this user; remove it or choose another path"
    )]
    Foreign(PathBuf),
    /// A dead socket cannot be removed.
    #[error("cannot remove the stale socket {0}")]
    Remove(PathBuf, #[source] io::Error),
    /// The socket cannot be made.
    #[error("cannot listen on {0} (a socket path is limited to 107 bytes)")]
    Bind(PathBuf, #[source] io::Error),
    /// The export's name is longer than the protocol allows.
    #[error("the NBD export name is longer than 4096 bytes")]
    Name,
}

/// A bound socket and the lock that makes it ours. Dropping it removes the socket, if it is still
/// ours; the lock file stays, because removing it would let two servers hold two locks.
#[derive(Debug)]
pub(crate) struct Socket {
    path: PathBuf,
    identity: (u64, u64),
    _lock: File,
}

impl Socket {
    /// Locks the path, removes what a dead server left, and listens.
    pub(crate) fn bind(path: &Path) -> Result<(Self, UnixListener), BindError> {
        let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(BindError::Path(path.to_owned()));
        };
        private_directory(directory)?;
        let mut lock_name = name.to_owned();
        lock_name.push(".lock");
        let lock = lock(&directory.join(lock_name), path)?;
        remove_dead(path)?;
        let failed = |error| BindError::Bind(path.to_owned(), error);
        let (_directory, short) = short(directory, name).map_err(failed)?;
        let listener = UnixListener::bind(short).map_err(failed)?;
        // Until here the directory's mode keeps others out.
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o600)).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let metadata = std::fs::symlink_metadata(path).map_err(failed)?;
        let socket = Self {
            path: path.to_owned(),
            identity: (metadata.dev(), metadata.ino()),
            _lock: lock,
        };
        Ok((socket, listener))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let same = std::fs::symlink_metadata(&self.path)
            .is_ok_and(|metadata| (metadata.dev(), metadata.ino()) == self.identity);
        if same && let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the socket");
        }
    }
}

fn private_directory(directory: &Path) -> Result<(), BindError> {
    if let Err(error) = DirBuilder::new().mode(0o700).create(directory)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(BindError::MakeDirectory(directory.to_owned(), error));
    }
    let private = std::fs::symlink_metadata(directory).is_ok_and(|metadata| {
        metadata.is_dir()
            && metadata.uid() == rustix::process::geteuid().as_raw()
            && metadata.mode() & 0o077 == 0
    });
    if private {
        Ok(())
    } else {
        Err(BindError::Directory(directory.to_owned()))
    }
}

fn lock(path: &Path, socket: &Path) -> Result<File, BindError> {
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .custom_flags(rustix::fs::OFlags::NOFOLLOW.bits().cast_signed())
        .open(path)
        .map_err(|error| BindError::Lock(path.to_owned(), error))?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(BindError::Taken(socket.to_owned())),
        Err(error) => Err(BindError::Lock(path.to_owned(), error.into())),
    }
}

/// Removes a socket of ours that nobody listens on; the caller holds the lock.
fn remove_dead(path: &Path) -> Result<(), BindError> {
    let metadata = match std::fs::symlink_metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(BindError::Remove(path.to_owned(), error)),
    };
    let ours = metadata.uid() == rustix::process::geteuid().as_raw();
    if !metadata.file_type().is_socket() || !ours {
        return Err(BindError::Foreign(path.to_owned()));
    }
    if !is_dead(path) {
        return Err(BindError::Taken(path.to_owned()));
    }
    std::fs::remove_file(path).map_err(|error| BindError::Remove(path.to_owned(), error))
}

/// The same path, short enough for an address however long that of the directory is; good for as long as the descriptor
/// lives.
fn short(directory: &Path, name: &OsStr) -> io::Result<(File, PathBuf)> {
    let directory = File::open(directory)?;
    let path = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name);
    Ok((directory, path))
}

/// Whether a connection is refused. Anything else (accepted, or a queue that is full) is life.
fn is_dead(path: &Path) -> bool {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
        return false;
    };
    let Ok((_directory, short)) = short(directory, name) else {
        return false;
    };
    let address = SocketAddrUnix::new(short);
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None);
    let (Ok(address), Ok(socket)) = (address, socket) else {
        return false;
    };
    rustix::net::connect(&socket, &address) == Err(rustix::io::Errno::CONNREFUSED)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("run").join("disk");
        (directory, path)
    }

    #[test]
    fn a_dead_socket_is_replaced_and_the_end_removes_it() {
        let (_directory, path) = place();
        private_directory(path.parent().expect("a parent")).expect("made");
        drop(UnixListener::bind(&path).expect("bound"));
        let (socket, _listener) = Socket::bind(&path).expect("the dead one is replaced");
        let mode = std::fs::metadata(&path).expect("there").mode();
        assert_eq!(mode & 0o777, 0o600);
        drop(socket);
        assert!(!path.exists());
    }

    #[test]
    fn a_long_path_is_no_trouble() {
        let (directory, _) = place();
        let path = directory.path().join("d".repeat(200)).join("disk");
        let (socket, _listener) = Socket::bind(&path).expect("free");
        assert!(path.exists());
        assert!(matches!(Socket::bind(&path), Err(BindError::Taken(_))));
        drop(socket);
        assert!(!path.exists());
    }

    #[test]
    fn two_servers_never_share_a_path() {
        let (_directory, path) = place();
        let _first = Socket::bind(&path).expect("free");
        assert!(matches!(Socket::bind(&path), Err(BindError::Taken(_))));
        assert!(path.exists());
    }

    #[test]
    fn a_live_socket_without_a_lock_is_left_alone() {
        let (_directory, path) = place();
        private_directory(path.parent().expect("a parent")).expect("made");
        let _stranger = UnixListener::bind(&path).expect("bound");
        assert!(matches!(Socket::bind(&path), Err(BindError::Taken(_))));
        assert!(path.exists());
    }

    #[test]
    fn files_and_open_directories_are_refused() {
        let (directory, path) = place();
        private_directory(path.parent().expect("a parent")).expect("made");
        std::fs::write(&path, b"data").expect("written");
        assert!(matches!(Socket::bind(&path), Err(BindError::Foreign(_))));
        assert!(path.exists());
        let open = directory.path().join("open");
        std::fs::create_dir(&open).expect("made");
        std::fs::set_permissions(&open, PermissionsExt::from_mode(0o755)).expect("set");
        let refused = Socket::bind(&open.join("disk"));
        assert!(matches!(refused, Err(BindError::Directory(_))));
    }

    #[test]
    fn a_socket_that_is_not_ours_any_more_stays() {
        let (_directory, path) = place();
        let (socket, _listener) = Socket::bind(&path).expect("free");
        std::fs::remove_file(&path).expect("removed");
        let _other = UnixListener::bind(&path).expect("bound");
        // An inode number may be used again at once, so this holds only where it was not.
        let metadata = std::fs::metadata(&path).expect("there");
        let same = socket.identity == (metadata.dev(), metadata.ino());
        drop(socket);
        assert_eq!(path.exists(), !same);
    }
}
