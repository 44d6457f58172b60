//! Disks of this host: what is on them, and the few things that are done to a whole disk.
//!
//! # Sketch
//!
//! A look ([`look`], [`list`]) reads sysfs, the mount table and what `blkid` and `wipefs` find on
//! the disk itself; it changes nothing and is stale as soon as it is made. So whatever changes a disk
//! looks, judges ([`refuse`](judge::refuse)), takes the whole disk for itself (`O_EXCL`: the kernel
//! then lets nobody mount it or a partition of it, in any namespace), looks and judges *again*, and
//! only then acts. Each step that acts says in its error what state the disk is in.
//!
//! | what | with |
//! |---|---|
//! | signatures | `wipefs` |
//! | partition table | `sfdisk`, told to leave the kernel alone, which knows the disk as taken |
//! | the kernel's partitions | `partx`: also where the kernel cannot read GPT |
//! | file systems | `mkfs.ext4`, `mkfs.xfs`, which take the partition themselves |
//!
//! Between the end of our hold on the disk and the tool's hold on the partition somebody else may
//! take it; then the tool fails, and says so. It cannot be another table: its id is compared first.

mod claim;
pub mod initialize;
pub mod judge;
mod kernel;
mod look;
pub mod wipe;

pub use attach_config::disks::{
    Contents, Disk, DiskKind, FileSystem, Initialized, Known, Mount, Partition, Signature, Zeroing,
};

pub use self::claim::ClaimError;
pub use self::initialize::{Initialize, InitializeError, initialize};
pub use self::judge::{Refusal, Wish};
pub use self::kernel::{rescan_partitions, settle_partitions};
pub(crate) use self::look::used_by;
pub use self::look::{LookError, find, list, look};
pub use self::wipe::{Wipe, WipeError, Wiped, wipe};
