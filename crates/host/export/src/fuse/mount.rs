//! Mounting, unmounting, and cutting a connection that nobody serves.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountFlags, UnmountFlags};

use crate::limits;

/// The type that the kernel's list of mounts shows.
pub const FILE_SYSTEM: &str = "fuse.sanctum";

/// Why a mount cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The file's name cannot be one.
    #[error("invalid file name {0:?} for the FUSE mount")]
    Name(String),
    /// The mount point.
    #[error("cannot use {0} as a mount point")]
    Directory(PathBuf, #[source] io::Error),
    /// Something is mounted there already.
    #[error("{0} is already a mount point; unmount it first")]
    Mounted(PathBuf),
    /// No FUSE in this kernel, or no right to it.
    #[error("cannot open /dev/fuse (run `modprobe fuse`; root is required)")]
    Device(#[source] io::Error),
    /// The kernel refuses.
    #[error("cannot mount FUSE on {0} (root is required)")]
    Mount(PathBuf, #[source] io::Error),
    /// The runtime cannot wait for the device.
    #[error("cannot poll /dev/fuse")]
    Watch(#[source] io::Error),
    /// The kernel's first message did not come, or is not understood.
    #[error("FUSE handshake with the kernel failed: {0}")]
    Handshake(&'static str),
    /// The device failed meanwhile.
    #[error("I/O error on /dev/fuse during the handshake")]
    Io(#[source] io::Error),
}

/// Why a mount is still there.
#[derive(Debug, thiserror::Error)]
pub enum UnmountError {
    /// The list of mounts cannot be read.
    #[error("cannot read /proc/self/mountinfo")]
    List(#[source] io::Error),
    /// The path has no parent directory.
    #[error("invalid mount point {0}")]
    Path(PathBuf),
    /// The file is open, most likely by a loop device.
    #[error("{0} is in use: detach its loop device first")]
    Busy(PathBuf),
    /// The kernel refuses.
    #[error("cannot unmount {0}")]
    Unmount(PathBuf, #[source] io::Error),
    /// The kernel does not come back.
    #[error("timed out unmounting {0}")]
    Late(PathBuf),
}

/// Opens the device and mounts it on a directory. The kernel's first message is in the device then.
pub(super) fn mount(directory: &Path) -> Result<OwnedFd, MountError> {
    match mounted(directory) {
        Ok(None) => {}
        Ok(Some(_)) => return Err(MountError::Mounted(directory.to_owned())),
        Err(error) => return Err(MountError::Directory(directory.to_owned(), error)),
    }
    let flags = OFlags::RDWR | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let device = rustix::fs::open("/dev/fuse", flags, Mode::empty())
        .map_err(|error| MountError::Device(error.into()))?;
    let metadata = std::fs::metadata(directory)
        .and_then(|metadata| match metadata.is_dir() {
            true => Ok(metadata),
            false => Err(io::ErrorKind::NotADirectory.into()),
        })
        .map_err(|error| MountError::Directory(directory.to_owned(), error))?;
    // Without allow_other only this user gets in; the kernel checks the modes by itself.
    let words = format!(
        "fd={},rootmode={:o},user_id={},group_id={},default_permissions",
        device.as_fd().as_raw_fd(),
        metadata.mode() & 0o170_000,
        rustix::process::geteuid().as_raw(),
        rustix::process::getegid().as_raw(),
    );
    let failed = |error| MountError::Mount(directory.to_owned(), error);
    let words = CString::new(words).map_err(|error| failed(error.into()))?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    rustix::mount::mount("sanctum", directory, FILE_SYSTEM, flags, words.as_c_str())
        .map_err(|error| failed(error.into()))?;
    Ok(device)
}

/// The number of the FUSE connection that is mounted on a directory, without touching the mount:
/// looking into one that nobody serves would hang.
///
/// # Errors
/// The list of mounts or the directory's parent cannot be read.
pub fn mounted(directory: &Path) -> io::Result<Option<u64>> {
    let place = resolve(directory)?;
    let list = std::fs::read("/proc/self/mountinfo")?;
    let mut found = list
        .split(|byte| *byte == b'\n')
        .filter_map(|line| entry(line, &place));
    // The last one lies on top.
    Ok(found.next_back())
}

/// The path with its parent's links resolved; its last part is not looked at.
fn resolve(directory: &Path) -> io::Result<PathBuf> {
    let whole = std::path::absolute(directory)?;
    match (whole.parent(), whole.file_name()) {
        (Some(parent), Some(name)) => Ok(parent.canonicalize()?.join(name)),
        _ => Err(io::ErrorKind::InvalidInput.into()),
    }
}

/// The device number of a line of mountinfo, if it is one of ours at that place.
fn entry(line: &[u8], place: &Path) -> Option<u64> {
    let mut words = line.split(|byte| *byte == b' ');
    let number = std::str::from_utf8(words.nth(2)?).ok()?;
    let at = words.nth(1)?;
    let mut after = words.skip_while(|word| *word != b"-");
    let kind = after.nth(1)?;
    if kind != FILE_SYSTEM.as_bytes() || unescape(at) != place.as_os_str().as_bytes() {
        return None;
    }
    let (major, minor) = number.split_once(':')?;
    let (major, minor): (u64, u64) = (major.parse().ok()?, minor.parse().ok()?);
    // The kernel's own form of a device number names the connection's directory.
    Some((major << 20) | minor)
}

/// Octal escapes of mountinfo: space, tab, newline, backslash.
pub(crate) fn unescape(word: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(word.len());
    let mut rest = word;
    while let Some((&first, tail)) = rest.split_first() {
        let code = tail.get(..3).filter(|_| first == b'\\');
        let code = code.and_then(|digits| std::str::from_utf8(digits).ok());
        if let Some(byte) = code.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            out.push(byte);
            rest = &tail[3..];
        } else {
            out.push(first);
            rest = tail;
        }
    }
    out
}

/// Unmounts in order; nothing may be open. Done already: nothing happens. Blocks, within
/// [`limits::UNMOUNT_TIME_MAX`]; must not run on a thread that serves the mount.
///
/// # Errors
/// The file is in use, or the kernel refuses or does not answer: [`cut`] helps then.
pub fn unmount(directory: &Path) -> Result<(), UnmountError> {
    let place = resolve(directory).map_err(|_| UnmountError::Path(directory.to_owned()))?;
    while mounted(directory).map_err(UnmountError::List)?.is_some() {
        match bounded(&place, UnmountFlags::NOFOLLOW)? {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                return Err(UnmountError::Busy(place));
            }
            Err(error) => return Err(UnmountError::Unmount(place, error)),
        }
    }
    Ok(())
}

/// Ends the connection whatever is in flight (all of it fails with EIO, and so does what comes) and
/// takes the mount away. For a mount that nobody serves, or whose disk does not answer.
///
/// # Errors
/// The kernel refuses, or does not answer within [`limits::UNMOUNT_TIME_MAX`].
pub fn cut(directory: &Path) -> Result<(), UnmountError> {
    let place = resolve(directory).map_err(|_| UnmountError::Path(directory.to_owned()))?;
    while let Some(connection) = mounted(directory).map_err(UnmountError::List)? {
        let path = format!("/sys/fs/fuse/connections/{connection}/abort");
        if let Err(error) = std::fs::write(&path, "1") {
            // Then it is the forced unmount that cuts it.
            tracing::debug!(path, %error, "cannot write the abort file of the FUSE connection");
        }
        let flags = UnmountFlags::FORCE | UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
        bounded(&place, flags)?.map_err(|error| UnmountError::Unmount(place.clone(), error))?;
    }
    Ok(())
}

/// umount2(2) on a thread of its own. One that does not come back is left behind: it ends with the
/// connection.
fn bounded(place: &Path, flags: UnmountFlags) -> Result<io::Result<()>, UnmountError> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let owned = place.to_owned();
    std::thread::Builder::new()
        .name("unmount".to_owned())
        .spawn(move || {
            let done = rustix::mount::unmount(owned, flags).map_err(io::Error::from);
            let _ = sender.send(done);
        })
        .map_err(|error| UnmountError::Unmount(place.to_owned(), error))?;
    receiver
        .recv_timeout(limits::UNMOUNT_TIME_MAX)
        .map_err(|_| UnmountError::Late(place.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &[u8] =
        b"52 29 0:47 / /run/a\\040disk rw,nosuid shared:9 - fuse.sanctum sanctum rw";

    #[test]
    fn our_mounts_are_found_in_the_list() {
        assert_eq!(entry(LINE, Path::new("/run/a disk")), Some(47));
        assert_eq!(entry(LINE, Path::new("/run/a")), None);
        let other = LINE.to_vec();
        let other = String::from_utf8(other)
            .expect("text")
            .replace("fuse.sanctum", "fuse.sshfs");
        assert_eq!(entry(other.as_bytes(), Path::new("/run/a disk")), None);
        assert_eq!(entry(b"", Path::new("/")), None);
    }

    #[test]
    fn escapes_that_are_none_stay() {
        assert_eq!(unescape(b"a\\040b\\x\\0"), b"a b\\x\\0");
    }

    #[test]
    fn a_directory_without_a_mount_is_unmounted_already() {
        let directory = tempfile::tempdir().expect("a directory");
        assert_eq!(mounted(directory.path()).expect("readable"), None);
        unmount(directory.path()).expect("nothing to do");
        cut(directory.path()).expect("nothing to do");
    }
}
