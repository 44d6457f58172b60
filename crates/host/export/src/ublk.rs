//! A volume as a ublk block device: no network protocol and no file system in between.
//!
//! # Why the driver's protocol is spoken here, and not through a library
//!
//! The `libublk` crate (0.4) makes its bindings in its build script and needs libclang on every
//! machine that builds; it brings a second asynchronous runtime, writes files of its own below
//! /run, and waits without bounds. What one device needs is eleven commands over io_uring: the
//! structures in `wire`, the two rings in the file with this crate's unsafe code.
//!
//! # Sketch
//!
//! the driver ends a command of a tag (its request is in shared memory) → the queue's thread starts
//! a task on the runtime → the task copies a write's data by pread from the driver's device into
//! the buffer that the volume takes, or a read's data by pwrite out of the volume's buffer → the
//! thread is told the result and sends it with the command that takes the tag's next request.
//!
//! What it costs: one copy by the kernel, no copy here; a wake of the queue's thread for the
//! answers of a turn. No memory of ours is known to the driver, and none is held for idle tags. The
//! thread never waits for the disk.
//!
//! Bounds: tags. [`limits::UBLK_DEPTH`](crate::limits::UBLK_DEPTH) requests of at most
//! [`limits::UBLK_TRANSFER_MAX`](crate::limits::UBLK_TRANSFER_MAX) for each queue: 64 MiB.
//!
//! # Flush, FUA, discard, zeroes
//!
//! Each is the volume's operation of that name. A volume with a volatile cache is shown with one
//! and with FUA; one that gives no space back takes no discards; zeroes are always taken, and the
//! kernel says whether space may be given back.
//!
//! # What can fail between two steps
//!
//! - *Killed with requests in flight*: the driver keeps the device and hands the requests out again
//!   to whoever calls [`Device::resume`]; file systems see a pause. A write may be done twice, the
//!   second time with the same data, and nothing newer can have been written there meanwhile, for
//!   nobody has been answered. But a write of the dead process that still floats must not land
//!   after: **the volume must have proven its predecessor's operations dead.**
//! - *Killed before the state was kept*: the device stays, unserved, and nobody knows it as ours;
//!   an administrator takes it away. Keep [`Device::state`] as soon as there is one.
//! - *Killed and never resumed*: everything waits; [`remove`] ends it.
//! - *The number was given to another device*: [`State::mark`] tells them apart.
//! - *The disk does not answer while the device is made*: the kernel looks for partitions, and
//!   cannot be stopped while it does. After a bound its reads fail, and the device is taken away.
//! - *The disk does not answer while it is to be taken away*: [`Device::stop`] writes what is dirty
//!   first, and gives up after a bound without having changed anything; [`Device::cut`] does not
//!   ask, and lets everything fail.
//! - *The disk does not answer otherwise*: a pause, however long.
//! - *An operation panics*: its request fails, the others go on.
//! - *Memory is short*: as with FUSE, [`crate::guard::prepare`] before the threads exist.
//!
//! # Errors
//!
//! The block layer is told what a SCSI disk would tell: `Medium` ENODATA, `NoSpace` ENOSPC,
//! `Unreachable` ENOLINK, `Fenced` EBADE, `Unsupported` EOPNOTSUPP, all others EIO.

mod control;
mod device;
mod queue;
mod wire;
mod work;

use std::fmt;
use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::Shape;
use crate::loopdev::User;

pub use device::{Device, remove};

/// How a device is made.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Queues, each with a thread: 1 to [`crate::limits::UBLK_QUEUES_MAX`].
    pub queues: u16,
}

impl Default for Options {
    fn default() -> Self {
        Self { queues: 1 }
    }
}

/// What a successor must know of a device.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// The driver's number of it.
    pub id: u32,
    /// What the driver remembers for us: that it is the same device.
    pub mark: u64,
}

/// How serving ended without our doing.
#[derive(Debug)]
pub enum Ended {
    /// Somebody took the device away.
    Removed,
    /// The driver failed.
    Failed(io::Error),
}

/// What the driver can do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Features(u64);

impl Features {
    /// Whether devices change their size while they are used (Linux 6.16).
    pub fn grows(self) -> bool {
        self.0 & wire::ability::UPDATE_SIZE != 0
    }

    fn lacking(self) -> String {
        let words: Vec<&str> = [
            (wire::ability::RECOVERY, "recovery"),
            (wire::ability::REISSUE, "request reissue"),
            (wire::ability::ENCODED, "ioctl-encoded commands"),
            (wire::ability::USER_COPY, "user copy"),
        ]
        .into_iter()
        .filter(|(bit, _)| self.0 & bit == 0)
        .map(|(_, word)| word)
        .collect();
        words.join(", ")
    }
}

/// Why there can be no ublk device here.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Missing {
    /// No driver.
    #[error("/dev/ublk-control does not exist (run `modprobe ublk_drv`)")]
    Driver(#[source] io::Error),
    /// No right to it.
    #[error("the ublk driver requires root (CAP_SYS_ADMIN)")]
    Permission(#[source] io::Error),
    /// The control device fails.
    #[error("cannot use /dev/ublk-control")]
    Control(#[source] io::Error),
    /// No io_uring.
    #[error("io_uring is not available (check `sysctl kernel.io_uring_disabled`)")]
    Ring(#[source] io::Error),
    /// The driver tells nothing of itself.
    #[error("the ublk driver is too old (Linux 6.5 or later is required)")]
    TooOld(#[source] io::Error),
    /// The driver cannot do something.
    #[error("the ublk driver does not support {0}; use a newer kernel")]
    Lacks(String),
    /// The driver does not answer.
    #[error("the ublk driver is not responding")]
    Late,
}

/// What went wrong with a device.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeviceError {
    /// There can be none here.
    #[error(transparent)]
    Missing(#[from] Missing),
    /// The disk does not fit.
    #[error(
        "cannot attach the disk with ublk: the block size must be 512 to 4096 bytes, and a resumed device cannot \
         shrink or change its block size ({0:?})"
    )]
    Shape(Shape),
    /// The driver makes none.
    #[error("cannot create the ublk device")]
    Add(#[source] io::Error),
    /// The driver does not take the parameters.
    #[error("the ublk driver rejected the disk parameters")]
    Parameters(#[source] io::Error),
    /// The server's side of the device.
    #[error("cannot open {0}")]
    Open(PathBuf, #[source] io::Error),
    /// A queue cannot be served.
    #[error("cannot serve a queue of the ublk device")]
    Queue(#[source] io::Error),
    /// The device does not start.
    #[error("cannot start the ublk device")]
    Start(#[source] io::Error),
    /// A bound passed.
    #[error("timed out {0}")]
    Late(&'static str),
    /// There is no such device any more.
    #[error(
        "ublk device {0} no longer exists or belongs to another program; attach the disk again"
    )]
    Gone(u32),
    /// A living process serves it.
    #[error(
        "process {0} is still serving the ublk device; stop the process or wait for it to exit"
    )]
    Served(i32),
    /// It cannot be taken over.
    #[error("cannot recover the ublk device")]
    Recover(#[source] io::Error),
    /// The kernel changes no sizes.
    #[error(
        "cannot resize {0} online (Linux 6.16 or later is required); take the disk offline and bring it online again"
    )]
    SizeFixed(PathBuf),
    /// The size does not change.
    #[error("cannot resize the ublk device")]
    Size(#[source] io::Error),
    /// Users cannot be looked for.
    #[error("cannot check whether the ublk device is in use")]
    Users(#[source] io::Error),
    /// Somebody uses it.
    #[error("{0} is in use ({list}); unmount it first", list = listed(.1))]
    Busy(PathBuf, Vec<User>),
    /// Dirty pages cannot be written.
    #[error("the ublk device was not detached: cannot flush cached writes")]
    Sync(#[source] io::Error),
    /// It does not stop.
    #[error("cannot stop the ublk device")]
    Stop(#[source] io::Error),
    /// It is not deleted.
    #[error("cannot delete the ublk device")]
    Delete(#[source] io::Error),
}

fn listed(users: &[User]) -> impl fmt::Display {
    if users.is_empty() {
        return "by an unfinished unmount or an unidentified process".to_owned();
    }
    let words: Vec<String> = users.iter().map(User::to_string).collect();
    words.join(", ")
}

/// Whether ublk devices can be had here, and what the driver can do. Needs a tokio runtime.
///
/// # Errors
/// Why not.
#[boxed::future]
pub async fn probe() -> Result<Features, Missing> {
    control::Control::open()?.features().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_driver_lacks_is_said() {
        let old = Features(wire::ability::RECOVERY | wire::ability::ENCODED);
        let error = Missing::Lacks(old.lacking());
        let text = error.to_string();
        assert!(
            text.contains("reissue") && text.contains("user copy"),
            "{text}"
        );
        assert!(!old.grows());
        assert!(Features(wire::ability::UPDATE_SIZE).grows());
    }

    #[tokio::test]
    async fn a_machine_without_the_driver_is_told_so() {
        if std::path::Path::new("/dev/ublk-control").exists() {
            eprintln!("skipped: this machine has the ublk driver");
            return;
        }
        let error = probe().await.expect_err("no driver");
        assert!(matches!(error, Missing::Driver(_)), "{error}");
        assert!(error.to_string().contains("modprobe ublk_drv"), "{error}");
    }
}
