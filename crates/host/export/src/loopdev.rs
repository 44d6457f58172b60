//! Loop devices: a block device whose contents are a file's.
//!
//! # Sketch
//!
//! [`attach`] asks for a free device, binds the file to it in one call with its block size (so that
//! nobody ever sees it half made), and looks at what the kernel made of it. [`LoopDevice::grow`]
//! lets it take the file's size anew. [`LoopDevice::detach`] unbinds, and says who is in the way.
//!
//! Everything here blocks and asks the file's server (statfs, attributes): **never call it on a
//! thread that serves the file**; `tokio::task::spawn_blocking` is right.
//!
//! What can fail between two steps: between "free" and "bind" somebody else takes the device: the
//! next one is tried. We die after binding: the device stays, and is found again by its file
//! ([`find`]). A user keeps the device open: the kernel unbinds it at the last close; until then it
//! is reported as busy.

mod users;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::kernel as ioctl;
use crate::limits;

pub use users::{User, users};

/// How a file is attached.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Options {
    /// Logical block in bytes.
    pub block: u32,
    /// Refuses writes.
    pub read_only: bool,
    /// Looks for partitions, now and whenever the table changes.
    pub partitions: bool,
    /// Detaches by itself when its last user closes it.
    pub autoclear: bool,
    /// Whether seeks cost time.
    pub rotational: bool,
}

/// Why a loop device cannot be had, changed or given up.
#[derive(Debug, thiserror::Error)]
pub enum LoopError {
    /// No loop driver, or no right to it.
    #[error("cannot open /dev/loop-control (run `modprobe loop`; root is required)")]
    Control(#[source] io::Error),
    /// The file.
    #[error("cannot open {0}")]
    File(PathBuf, #[source] io::Error),
    /// The driver has no free device.
    #[error("cannot allocate a loop device")]
    Free(#[source] io::Error),
    /// Others were faster again and again.
    #[error(
        "cannot allocate a loop device: other processes took the free device in all {} attempts",
        limits::LOOP_TRIES_MAX
    )]
    Tries,
    /// The device node.
    #[error("cannot open {0} (check that devtmpfs is mounted on /dev)")]
    Device(PathBuf, #[source] io::Error),
    /// The driver refuses the file.
    #[error("cannot bind {0} to {1} with a block size of {2} bytes")]
    Configure(PathBuf, PathBuf, u32, #[source] io::Error),
    /// The driver does not say what it is bound to.
    #[error("cannot read the status of {0}")]
    Status(PathBuf, #[source] io::Error),
    /// The device is bound to something else by now.
    #[error("{0} is no longer bound to the expected file")]
    Other(PathBuf),
    /// The size.
    #[error("cannot resize {0}")]
    Capacity(PathBuf, #[source] io::Error),
    /// Unbinding.
    #[error("cannot detach {0}")]
    Clear(PathBuf, #[source] io::Error),
    /// Somebody uses it.
    #[error("{0} is in use: {list}", list = list(.1))]
    Busy(PathBuf, Vec<User>),
    /// The list of devices.
    #[error("cannot read /sys/class/block")]
    List(#[source] io::Error),
}

fn list(users: &[User]) -> String {
    if users.is_empty() {
        return "the process that uses it cannot be identified".to_owned();
    }
    let words: Vec<String> = users.iter().map(User::to_string).collect();
    words.join(", ")
}

/// A bound loop device. Dropping it leaves it bound.
#[derive(Debug)]
pub struct LoopDevice {
    path: PathBuf,
    file: PathBuf,
    /// Device and inode of the file.
    identity: (u64, u64),
    direct_io: bool,
}

/// Binds a file to a free loop device. Blocks.
///
/// # Errors
/// See [`LoopError`]. Nothing stays bound.
pub fn attach(file: &Path, options: &Options) -> Result<LoopDevice, LoopError> {
    let failed = |error| LoopError::File(file.to_owned(), error);
    let backing = open(file, options.read_only).map_err(failed)?;
    let metadata = backing.metadata().map_err(failed)?;
    let control = open(Path::new("/dev/loop-control"), false).map_err(LoopError::Control)?;
    for _ in 0..limits::LOOP_TRIES_MAX {
        let number = ioctl::free_device(control.as_fd());
        let number = number.map_err(|error| LoopError::Free(error.into()))?;
        let path = PathBuf::from(format!("/dev/loop{number}"));
        let device = match open(&path, options.read_only) {
            Ok(device) => device,
            Err(error) => return Err(LoopError::Device(path, error)),
        };
        match bind(device.as_fd(), backing.as_fd(), file, options) {
            Ok(()) => {}
            Err(Errno::BUSY) => continue,
            Err(error) => {
                let file = file.to_owned();
                return Err(LoopError::Configure(
                    file,
                    path,
                    options.block,
                    error.into(),
                ));
            }
        }
        let info = ioctl::status(device.as_fd());
        let info = info.map_err(|error| LoopError::Status(path.clone(), error.into()))?;
        set_rotational(&path, options.rotational);
        return Ok(LoopDevice {
            path,
            file: file.to_owned(),
            identity: (metadata.dev(), metadata.ino()),
            direct_io: info.flags & ioctl::DIRECT_IO != 0,
        });
    }
    Err(LoopError::Tries)
}

fn bind(
    device: BorrowedFd<'_>,
    backing: BorrowedFd<'_>,
    file: &Path,
    options: &Options,
) -> Result<(), Errno> {
    let when = |condition: bool, flag: u32| if condition { flag } else { 0 };
    let flags = when(options.read_only, ioctl::READ_ONLY)
        | when(options.autoclear, ioctl::AUTOCLEAR)
        | when(options.partitions, ioctl::PARTSCAN);
    let name = file.as_os_str().as_bytes();
    let configure = |flags| ioctl::configure(device, backing, options.block, flags, name);
    // Newer kernels drop the wish when it cannot be had; older ones refuse it.
    match configure(flags | ioctl::DIRECT_IO) {
        Err(Errno::INVAL) => configure(flags),
        done => done,
    }
}

/// Best effort: it only steers the kernel's guesses.
fn set_rotational(device: &Path, rotational: bool) {
    let name = device.file_name().unwrap_or_default();
    let path = Path::new("/sys/class/block")
        .join(name)
        .join("queue/rotational");
    if let Err(error) = std::fs::write(&path, if rotational { "1" } else { "0" }) {
        tracing::debug!(path = %path.display(), %error, "cannot set the rotational flag");
    }
}

fn open(path: &Path, read_only: bool) -> io::Result<File> {
    OpenOptions::new().read(true).write(!read_only).open(path)
}

/// The loop device that a file is bound to, if one is. Blocks; asks the file's server.
///
/// # Errors
/// The file or the list of devices cannot be read.
pub fn find(file: &Path) -> Result<Option<LoopDevice>, LoopError> {
    let metadata = std::fs::metadata(file);
    let metadata = metadata.map_err(|error| LoopError::File(file.to_owned(), error))?;
    let identity = (metadata.dev(), metadata.ino());
    let entries = std::fs::read_dir("/sys/class/block").map_err(LoopError::List)?;
    for entry in entries.flatten() {
        // Only bound loop devices have this directory.
        if !entry.path().join("loop").is_dir() {
            continue;
        }
        let path = Path::new("/dev").join(entry.file_name());
        let Ok(device) = open(&path, true) else {
            continue;
        };
        let Ok(info) = ioctl::status(device.as_fd()) else {
            continue;
        };
        if same(&info, identity) {
            return Ok(Some(LoopDevice {
                path,
                file: file.to_owned(),
                identity,
                direct_io: info.flags & ioctl::DIRECT_IO != 0,
            }));
        }
    }
    Ok(None)
}

/// Whether a device is bound to the file with that device number and inode.
fn same(info: &ioctl::Info, identity: (u64, u64)) -> bool {
    // The kernel tells the device in its own encoding, which for the numbers of FUSE mounts and
    // disks is the one of stat(2).
    (info.device, info.inode) == identity
}

impl LoopDevice {
    /// Its node, such as `/dev/loop3`.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether it goes around the file's page cache, so that requests run at once.
    pub fn direct_io(&self) -> bool {
        self.direct_io
    }

    /// Takes the file's new size. For a FUSE file tell the mount first
    /// ([`crate::fuse::Handle::changed`]). Blocks; asks the file's server.
    ///
    /// # Errors
    /// See [`LoopError`].
    pub fn grow(&self) -> Result<(), LoopError> {
        // Linux discards the size from a `stat` that overlaps other I/O, and reads of the new space then fail. It always
        // takes the size from the reply to a change of attributes.
        let now = rustix::fs::Timespec {
            tv_sec: 0,
            tv_nsec: rustix::fs::UTIME_NOW,
        };
        let times = rustix::fs::Timestamps {
            last_access: now,
            last_modification: now,
        };
        rustix::fs::utimensat(
            rustix::fs::CWD,
            &self.file,
            &times,
            rustix::fs::AtFlags::empty(),
        )
        .map_err(|error| LoopError::File(self.file.clone(), error.into()))?;
        let device = self.open_ours()?;
        let done = ioctl::set_capacity(device.as_fd());
        done.map_err(|error| LoopError::Capacity(self.path.clone(), error.into()))
    }

    /// Who uses it. Nobody does once another file has its number: those are that one's.
    ///
    /// # Errors
    /// /proc or /sys cannot be read.
    pub fn users(&self) -> io::Result<Vec<User>> {
        if let Err(LoopError::Other(_)) = self.open_ours() {
            return Ok(Vec::new());
        }
        users(&self.path)
    }

    /// Says who has it mounted, swaps to it or has made a device of it: who will not just go away.
    ///
    /// # Errors
    /// [`LoopError::Busy`].
    pub fn refuse_mounted(&self) -> Result<(), LoopError> {
        let mut users = self.users().unwrap_or_default();
        users.retain(|user| !matches!(user, User::Process { .. }));
        match users.is_empty() {
            true => Ok(()),
            false => Err(LoopError::Busy(self.path.clone(), users)),
        }
    }

    /// Unbinds it, after its cached writes are on the file. Not done while somebody uses it. Blocks
    /// for as long as the file's server takes for these writes, and then within
    /// [`limits::LOOP_DETACH_TIME_MAX`].
    ///
    /// # Errors
    /// It is in use, or the kernel refuses. It stays bound then, or is unbound at the last close.
    pub fn detach(&self) -> Result<(), LoopError> {
        self.wait_unused()?;
        let device = match self.open_alone() {
            Err(LoopError::Other(_)) => return Ok(()),
            opened => opened?,
        };
        let failed = |error: Errno| LoopError::Clear(self.path.clone(), error.into());
        rustix::fs::fsync(&device).map_err(failed)?;
        self.clear(device)
    }

    /// As [`LoopDevice::detach`], where nothing can be written any more: what is cached is lost.
    ///
    /// # Errors
    /// It is in use, or the kernel refuses. It stays bound then.
    pub fn detach_unwritten(&self) -> Result<(), LoopError> {
        self.wait_unused()?;
        match self.open_alone() {
            Err(LoopError::Other(_)) => Ok(()),
            opened => self.clear(opened?),
        }
    }

    /// Unbinds it whoever uses it and whatever is cached: for a file whose server is gone, after
    /// [`crate::fuse::cut`]. What still uses it gets errors.
    ///
    /// # Errors
    /// The kernel refuses, or somebody keeps it open: then it is unbound at the last close.
    pub fn detach_forced(&self) -> Result<(), LoopError> {
        match self.open_ours() {
            Err(LoopError::Other(_)) => Ok(()),
            opened => self.clear(opened?),
        }
    }

    fn clear(&self, device: File) -> Result<(), LoopError> {
        match ioctl::clear(device.as_fd()) {
            Ok(()) | Err(Errno::NXIO) => {}
            Err(error) => return Err(LoopError::Clear(self.path.clone(), error.into())),
        }
        // Ours was an open, too.
        drop(device);
        self.wait_unbound()
    }

    /// The device for ourselves, if it is still bound to our file.
    fn open_alone(&self) -> Result<File, LoopError> {
        drop(self.open_ours()?);
        let taken = take_alone(&self.path);
        let taken = taken.map_err(|error| LoopError::Device(self.path.clone(), error))?;
        let device = taken
            .ok_or_else(|| LoopError::Busy(self.path.clone(), self.users().unwrap_or_default()))?;
        // Whoever had it may have detached it meanwhile, and another file may have got its number.
        match ioctl::status(device.as_fd()) {
            Ok(info) if same(&info, self.identity) => Ok(device),
            Ok(_) | Err(Errno::NXIO) => Err(LoopError::Other(self.path.clone())),
            Err(error) => Err(LoopError::Status(self.path.clone(), error.into())),
        }
    }

    /// Programs that only look at a new device (udev, blkid) are waited for; what is mounted or
    /// stands on it is not.
    fn wait_unused(&self) -> Result<(), LoopError> {
        poll(|last| {
            let users = self.users().unwrap_or_default();
            let looks = |user: &User| matches!(user, User::Process { .. });
            if users.is_empty() {
                Some(Ok(()))
            } else if last || !users.iter().all(looks) {
                Some(Err(LoopError::Busy(self.path.clone(), users)))
            } else {
                None
            }
        })
    }

    fn wait_unbound(&self) -> Result<(), LoopError> {
        poll(|last| match self.open_ours() {
            Err(LoopError::Other(_)) => Some(Ok(())),
            Err(error) => Some(Err(error)),
            Ok(_) if last => {
                let users = self.users().unwrap_or_default();
                Some(Err(LoopError::Busy(self.path.clone(), users)))
            }
            Ok(_) => None,
        })
    }

    /// The device, if it is still bound to our file.
    fn open_ours(&self) -> Result<File, LoopError> {
        let device = open(&self.path, true);
        let device = device.map_err(|error| LoopError::Device(self.path.clone(), error))?;
        match ioctl::status(device.as_fd()) {
            Ok(info) if same(&info, self.identity) => Ok(device),
            Ok(_) | Err(Errno::NXIO) => Err(LoopError::Other(self.path.clone())),
            Err(error) => Err(LoopError::Status(self.path.clone(), error.into())),
        }
    }
}

/// A block device for ourselves: while it is, nobody can mount it. None where somebody has it so beyond
/// [`limits::LOOP_DETACH_TIME_MAX`]: a mount, swap, a device made of it, or an unmount that has not ended
/// yet, which is seen nowhere else. Nobody should be told that a device is unused, or take it away,
/// without this. Blocks.
///
/// # Errors
/// The device cannot be opened.
pub fn take_alone(device: &Path) -> io::Result<Option<File>> {
    poll(|last| {
        let flags = OFlags::EXCL.bits().cast_signed();
        let opened = OpenOptions::new()
            .read(true)
            .custom_flags(flags)
            .open(device);
        match opened {
            Ok(device) => Some(Ok(Some(device))),
            Err(error) if error.kind() != io::ErrorKind::ResourceBusy => Some(Err(error)),
            Err(_) => last.then_some(Ok(None)),
        }
    })
}

/// One binding of a loop device. The kernel counts them over all devices (from Linux 5.15 on), so another
/// file under the same number is another binding, whichever host in a container has made it under whatever
/// path.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Binding {
    device: PathBuf,
    /// Empty on kernels that do not count.
    sequence: String,
}

impl Binding {
    /// What a device is bound by now; none where it is not bound. Opens nothing, so it never waits for the
    /// file's server.
    pub fn of(device: &Path) -> Option<Self> {
        let about = Path::new("/sys/class/block").join(device.file_name()?);
        let bound = about.join("loop").is_dir();
        let sequence = std::fs::read_to_string(about.join("diskseq")).unwrap_or_default();
        bound.then(|| Self {
            device: device.to_owned(),
            sequence: sequence.trim().to_owned(),
        })
    }

    /// What [`Binding::note`] has written, if that binding is still there.
    pub fn noted(note: &str) -> Option<Self> {
        let (device, sequence) = note.split_once(' ')?;
        let now = Self::of(Path::new(device))?;
        (now.sequence == sequence).then_some(now)
    }

    /// Itself as a line, for who wants to know it again.
    pub fn note(&self) -> String {
        format!("{} {}", self.device.display(), self.sequence)
    }

    /// The device's node.
    pub fn device(&self) -> &Path {
        &self.device
    }

    /// Unbinds the device where its file's server is gone, unless it is bound anew; whether it was still
    /// this binding. Nothing of the file is looked at, which would hang or fail. Blocks as
    /// [`LoopDevice::detach_forced`] does.
    ///
    /// # Errors
    /// The kernel refuses, or somebody keeps it open: then it is unbound at the last close.
    pub fn detach_stale(&self) -> Result<bool, LoopError> {
        let opened = open(&self.device, true);
        let opened = opened.map_err(|error| LoopError::Device(self.device.clone(), error))?;
        let info = match ioctl::status(opened.as_fd()) {
            Ok(info) => info,
            // Not bound, or no loop device.
            Err(Errno::NXIO | Errno::NOTTY | Errno::INVAL) => return Ok(false),
            Err(error) => return Err(LoopError::Status(self.device.clone(), error.into())),
        };
        // Asked while it is open: from here on it is bound anew only after our close.
        if Self::of(&self.device).as_ref() != Some(self) {
            return Ok(false);
        }
        let stale = LoopDevice {
            path: self.device.clone(),
            file: PathBuf::new(),
            identity: (info.device, info.inode),
            direct_io: false,
        };
        stale.clear(opened)?;
        Ok(true)
    }
}

/// Asks again and again, for the kernel has no event for it; at the bound the question is the last.
fn poll<T>(mut ask: impl FnMut(bool) -> Option<T>) -> T {
    const STEP: std::time::Duration = std::time::Duration::from_millis(20);
    let (_sender, never) = std::sync::mpsc::sync_channel::<()>(1);
    let mut left = limits::LOOP_DETACH_TIME_MAX;
    loop {
        match (ask(left.is_zero()), left.is_zero()) {
            (Some(answer), _) => return answer,
            (None, true) => panic!("the last question has an answer"),
            (None, false) => {}
        }
        let _ = never.recv_timeout(STEP);
        left = left.saturating_sub(STEP);
    }
}
