//! A volume as one file of a FUSE mount, for a loop device on top of it.
//!
//! # Why there is a small FUSE here, and not a library
//!
//! The mount must outlive the process that serves it. The kernel keeps a FUSE connection for as
//! long as anybody has its descriptor, and since Linux 6.9 it sends unanswered requests again when
//! told to (`FUSE_NOTIFY_RESEND`). A successor gets a duplicate of the descriptor, on which INIT has
//! long been answered. The `fuser` crate always begins with the handshake
//! (`Session::from_fd` waits for INIT and takes any other request for an error), and keeps what was
//! negotiated to itself. What one file needs is small: [`wire`].
//!
//! # Sketch
//!
//! the kernel's request is read with one readv into 80 bytes (header and a write's fields) and an
//! aligned buffer (its data) → names and attributes are answered at once, so that looking at the
//! mount never waits for the disk → reads, writes, fsync and fallocate become tasks that ask the
//! volume → one writev answers.
//!
//! What it costs: two system calls for each request; the kernel copies a write's data once into our
//! buffer and a read's data once out of the volume's; small writes are copied once more, so that 4
//! KiB do not hold a megabyte. The file is opened for direct I/O with parallel writes, so nothing
//! is cached twice and the loop device's own queue depth arrives here.
//!
//! # The life of the descriptor
//!
//! [`Mount::new`] mounts and answers INIT; a *holder* (the supervisor) takes a duplicate of
//! [`Mount::device`] and the [`State`]. It must not be cloned by the kernel's ioctl: requests
//! belong to the description that read them, and end with it. When the server dies, whatever it had
//! read stays unanswered: file systems see a pause. [`Mount::resume`] tells the kernel to send
//! those again and serves on. A planned restart is the same: [`Handle::stop`], then resume.
//!
//! # What can fail between two steps
//!
//! - *Killed between reading and answering*: the request comes again, so a write may be done twice,
//!   the second time with the same data. Nothing newer can have been written there meanwhile, for
//!   the kernel has not been answered. But a write of the dead process that still floats must not
//!   land after: **the volume given to [`Mount::resume`] must have proven its predecessor's
//!   operations dead** (the initiator does, by reinstating the session).
//! - *Killed before the holder has the descriptor*: the connection ends, the mount fails with
//!   ENOTCONN until it is unmounted. No file system was on it yet.
//! - *Killed and never resumed, with a holder*: everything on the mount waits. The holder ends that
//!   with [`cut`], or by closing its duplicate.
//! - *The disk does not answer*: a pause, however long; the kernel has no bound for FUSE requests
//!   unless an administrator sets one (`fs.fuse.default_request_timeout`; [`crate::guard`] reports
//!   it).
//! - *The disk fails*: the request is answered with the error of the crate's table, which a loop
//!   device passes on as EIO.
//! - *An operation panics*: the request is answered with EIO; the others go on.
//! - *Memory is short*: our own page faults and allocations must not wait for write-back that
//!   waits for us: [`crate::guard::prepare`] before the threads exist.

mod answer;
mod handover;
mod mount;
mod serve;
pub mod wire;

pub use handover::{receive_device, send_device};
pub(crate) use mount::unescape;
pub use mount::{FILE_SYSTEM, MountError, UnmountError, cut, mounted, unmount};
pub use serve::{Ended, Handle, Handover, Mount, ResumeError, ServeError};

use serde::{Deserialize, Serialize};

/// What a successor must know of a mount: what was negotiated, and the file's name.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// The file's name.
    pub name: String,
    /// The minor version of the protocol that was agreed on.
    pub minor: u32,
    /// Bytes of the longest write.
    pub transfer_max: u32,
    /// Whether the kernel sends unanswered requests again (Linux 6.9).
    pub resumable: bool,
}
