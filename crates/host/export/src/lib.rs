//! Exports of a block volume to consumers on the same host.
//!
//! A [`Volume`] is what is exported: it is asked for byte ranges and answers in its own time. Who
//! has one (the initiator service, a test) knows nothing of the ways it is exported, and these know
//! nothing of where the bytes come from.
//!
//! | way | for | chapter |
//! |---|---|---|
//! | an NBD export on a private Unix socket | QEMU, copies, `nbd-client` | [`nbd`] |
//! | a vhost-user-blk queue in shared memory, beside an NBD export | the virtio disks of VMs | [`vhost_user`] |
//! | one file of a FUSE mount | a loop device: any host, any file system | [`fuse`], [`loopdev`] |
//! | a ublk device | a block device, where the kernel has the driver (Linux 6.5) | [`ublk`] |
//!
//! # What it is not
//!
//! No cache, no retries, no paths: what a volume answers is what its consumer is told, and a volume
//! that waits is a pause. No policy: which way, which path, who supervises the process is decided
//! above. It names no initiator.
//!
//! # Key types
//!
//! - [`Volume`], with its [`Shape`] (size and abilities now), its [`Extent`]s and its small closed
//!   [`VolumeError`].
//! - [`nbd::Server`]: one export, one consumer, several connections. [`nbd::engine::Engine`] is its
//!   protocol without a socket.
//! - [`fuse::Mount`]: one file, and a descriptor that outlives the process; [`fuse::Handover`] is
//!   what a successor needs.
//! - [`loopdev::LoopDevice`]: a block device whose contents are a file's.
//! - [`ublk::Device`]: a block device without anything in between, and its [`ublk::State`] for a
//!   successor; [`ublk::probe`] says why there can be none.
//! - [`guard::prepare`]: for a process that serves a disk to the very kernel it runs on.
//!
//! # Sketch
//!
//! What the data does: between the kernel (a socket, /dev/fuse, /dev/ublkc) and the volume's own buffers there
//! is no copy in user space but for what came together with its header and for small FUSE writes.
//! Requests longer than the volume takes are cut into pieces, written one after the other.
//!
//! Who can write when: requests run at once, in no order, as on any disk; a consumer that wants
//! order waits for the answer. Two rules keep that true over a death: what a vanished NBD client
//! began has ended before its next connection changes anything ([`nbd`]), and what a dead FUSE or
//! ublk server left unanswered is done again before anything newer to the same place, provided the
//! volume has proven the dead one's operations dead ([`fuse`], [`ublk`]).
//!
//! Flush: NBD's FLUSH and the file's fsync are [`Volume::flush`] and are answered when it ends.
//! Nothing is held back here, so whatever was answered before is covered, over whichever
//! connection it came: several connections are advertised as safe.
//!
//! # Errors as consumers see them
//!
//! | [`VolumeError`] | NBD | FUSE file | file system on the loop device | ublk device |
//! |---|---|---|---|---|
//! | `Range` | EINVAL | EINVAL | EIO | EIO |
//! | `ReadOnly` | EPERM | EROFS | EIO (the device is read-only before) | EIO (likewise) |
//! | `NoSpace` | ENOSPC | ENOSPC | EIO (the loop driver knows no other) | ENOSPC |
//! | `Unsupported` | ENOTSUP | EOPNOTSUPP | the kernel writes zeroes instead | EOPNOTSUPP |
//! | `Fenced` | EIO | EIO | EIO | EBADE |
//! | `Unreachable` | EIO | EIO | EIO | ENOLINK |
//! | `Medium` | EIO | EIO | EIO | ENODATA |
//! | `Failed` | EIO | EIO | EIO | EIO |
//!
//! The ublk device's are those of a SCSI disk with the same trouble.
//!
//! And from the protocols themselves, where nothing was done: past the end, a change ENOSPC, else
//! EINVAL (reads of the FUSE file end there, as a file's do); not in whole blocks, EINVAL (reads of
//! the FUSE file excepted); zeroes only if fast, ENOTSUP; while the NBD server ends, ESHUTDOWN.
//!
//! # Bounds
//!
//! All in [`limits`]. Memory of an NBD consumer: 64 MiB in flight for each connection, 256 MiB for
//! a server, 64 KiB for each connection besides. Of a FUSE mount: 64 MiB as the kernel is told, and
//! one buffer of 1 MiB. Of a ublk device: 64 MiB for each queue.
//!
//! # Discards
//!
//! NBD's TRIM is [`Volume::discard`]. The loop driver turns both discards and "make this zero" into
//! the punching of a hole, which must read as zeros afterwards, so both are
//! [`Volume::write_zeroes`] with leave to discard, and only where [`Shape::discard`] says that space
//! comes back: else a `mkfs` that discards the disk first would write zeroes all over it.
//!
//! # Where the `unsafe` is
//!
//! In `kernel.rs`: the loop driver's ioctls, for which there is no safe call, the promise that a
//! descriptor stays open while it is waited for, the unlocking of a guest's memory, and (`kernel/ublk.rs`) entries of io_uring and the
//! memory that the ublk driver shares.

#![deny(unsafe_code)]

pub mod fuse;
pub mod guard;
mod kernel;
pub mod limits;
mod local;
pub mod loopdev;
pub mod nbd;
mod pieces;
mod read_only;
pub mod ublk;
pub mod vhost_user;
mod volume;

pub use self::local::LocalTask;
pub use self::read_only::{Image, ReadOnly};
pub use self::volume::{Extent, Shape, Volume, VolumeError};
