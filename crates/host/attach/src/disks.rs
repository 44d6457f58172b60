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

pub use self::claim::ClaimError;
pub use self::initialize::{FileSystem, Initialize, InitializeError, Initialized, initialize};
pub use self::judge::{Refusal, Wish};
pub use self::kernel::{rescan_partitions, settle_partitions};
pub(crate) use self::look::used_by;
pub use self::look::{
    Contents, Disk, DiskKind, LookError, Mount, Partition, Signature, find, list, look,
};
pub use self::wipe::{Wipe, WipeError, Wiped, Zeroing, wipe};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What is known of a disk beside what the kernel shows: from its attachment.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "KnownUnit")]
pub struct Known {
    /// The attachment.
    pub attachment: String,
    /// Kernel name of the block device, such as `loop3`.
    pub device: String,
    /// Name of the unit (`naa.…`).
    pub identity: String,
    /// Unit serial number.
    pub serial: String,
    /// Vendor and product.
    pub model: String,
    /// The unit's size in bytes, as the target told last.
    pub size: u64,
    /// Paths in use, and paths in all.
    pub paths: (usize, usize),
    /// Keys registered by all hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// Who holds the reservation, for people; nobody where `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// It is reserved by another host, in a way that forbids this one to write.
    #[serde(default)]
    pub reserved_by_other: bool,
    /// Why it is dead for good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fenced: Option<String>,
    /// The unit may not be written.
    #[serde(default)]
    pub read_only: bool,
}
