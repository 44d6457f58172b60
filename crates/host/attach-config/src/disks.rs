//! Descriptions of the disks of a host, and options for initializing and wiping them.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits;

/// Details of an attached LUN, as reported by its attachment.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "KnownUnit")]
pub struct Known {
    /// Attachment ID.
    pub attachment: String,
    /// Kernel name of the block device, such as `loop3`.
    pub device: String,
    /// Identifier of the logical unit (`naa.…`).
    pub identity: String,
    /// Unit serial number.
    pub serial: String,
    /// Vendor and product.
    pub model: String,
    /// Size in bytes, as last reported by the target.
    pub size: u64,
    /// Number of active paths and total number of paths.
    pub paths: (usize, usize),
    /// Persistent reservation keys registered by all hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// Description of the reservation holder. Absent if the LUN is not reserved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// Whether another host's reservation prevents this host from writing.
    #[serde(default)]
    pub reserved_by_other: bool,
    /// Why this host was fenced from the LUN. Absent if it is not fenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fenced: Option<String>,
    /// Whether the LUN is read-only.
    #[serde(default)]
    pub read_only: bool,
}

/// How a disk is connected to this host.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskKind {
    /// A Sanctum attachment.
    Attached,
    /// A kernel iSCSI session that Sanctum does not manage.
    KernelIscsi,
    /// A loop device that Sanctum does not manage.
    Loop,
    /// Any other disk.
    Local,
}

/// Data detected on a disk or partition.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Contents {
    /// Partition table type (`gpt`, `dos`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// Partition table ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_id: Option<String>,
    /// Content type: a file system, RAID member, LVM physical volume, swap and so on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holds: Option<String>,
    /// File system label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// UUID of the file system or volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uuid: Option<String>,
    /// All signatures found, including stale ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signatures: Vec<Signature>,
}

impl Contents {
    /// Nothing that is known stands there.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.table.is_none() && self.holds.is_none() && self.signatures.is_empty()
    }

    /// What stands there, in a few words; none where nothing does.
    #[must_use]
    pub fn words(&self) -> Option<String> {
        if let Some(holds) = &self.holds {
            let label = self.label.as_ref().map(|label| format!(" `{label}`"));
            return Some(format!("{holds}{}", label.unwrap_or_default()));
        }
        if let Some(table) = &self.table {
            return Some(format!("a {table} partition table"));
        }
        let first = self.signatures.first()?;
        Some(format!("{} signature", first.kind))
    }
}

/// A signature (magic number) on a disk.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Signature {
    /// Signature type, such as `ext4`.
    pub kind: String,
    /// Offset in bytes.
    pub offset: u64,
}

/// A partition.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Partition {
    /// Kernel name.
    pub name: String,
    /// Partition number.
    pub number: u32,
    /// Start offset in bytes.
    pub start: u64,
    /// Size in bytes.
    pub size: u64,
    /// Data detected on the partition.
    pub contents: Contents,
}

/// A mount or swap area on a disk or one of its partitions.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Mount {
    /// Kernel name of the mounted device.
    pub device: String,
    /// Mount point, or `swap` for a swap area.
    pub at: PathBuf,
}

/// A disk of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Disk {
    /// Kernel name.
    pub name: String,
    /// Device node.
    pub path: PathBuf,
    /// Major and minor number.
    pub number: (u32, u32),
    /// How the disk is connected to this host.
    pub kind: DiskKind,
    /// Size in bytes.
    pub size: u64,
    /// Logical block size in bytes.
    pub block: u32,
    /// Physical block size in bytes.
    pub physical_block: u32,
    /// Whether the disk is read-only.
    pub read_only: bool,
    /// Vendor and model.
    pub model: String,
    /// Serial number. Empty if unknown.
    pub serial: String,
    /// World Wide Name (WWN). Empty if the disk has none.
    pub identity: String,
    /// Backing file of a loop device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backing_file: Option<PathBuf>,
    /// Data detected on the whole disk.
    pub contents: Contents,
    /// Why the disk's contents could not be read. Such a disk is not treated as blank.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unread: Option<String>,
    /// Partitions of the disk.
    pub partitions: Vec<Partition>,
    /// Mounts of the disk and its partitions that are visible to the service.
    pub mounts: Vec<Mount>,
    /// Devices stacked on the disk or its partitions: LVM volumes, RAID arrays, encrypted volumes.
    pub holders: Vec<String>,
    /// Descriptions of the processes that have the disk open or mounted in another mount namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    /// Details from the disk's attachment, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known: Option<Known>,
}

impl Disk {
    /// The word that confirms its destruction: the serial number; where there is none, its kernel
    /// name.
    #[must_use]
    pub fn word(&self) -> &str {
        if self.serial.is_empty() {
            &self.name
        } else {
            &self.serial
        }
    }

    /// What is on it, in a few words; none where it is blank.
    #[must_use]
    pub fn words(&self) -> Option<String> {
        if let Some(why) = &self.unread {
            return Some(format!("unknown: {why}"));
        }
        if self.partitions.is_empty() {
            return self.contents.words();
        }
        let parts = self.partitions.iter().map(|part| {
            let holds = part.contents.words();
            format!(
                "{} ({})",
                part.name,
                holds.unwrap_or_else(|| "blank".to_owned())
            )
        });
        Some(format!(
            "partitions {}",
            parts.collect::<Vec<_>>().join(", ")
        ))
    }

    /// Whether nothing known is on it.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.unread.is_none() && self.partitions.is_empty() && self.contents.is_blank()
    }
}

/// A file system that Sanctum can create.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileSystem {
    /// ext4.
    #[default]
    Ext4,
    /// XFS.
    Xfs,
}

impl FileSystem {
    /// As tools name it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }

    /// Smallest disk that it is made on, in bytes.
    #[must_use]
    pub const fn min_size(self) -> u64 {
        match self {
            Self::Ext4 => limits::EXT4_BYTES_MIN,
            Self::Xfs => limits::XFS_BYTES_MIN,
        }
    }

    const fn label_max(self) -> usize {
        match self {
            Self::Ext4 => limits::EXT4_LABEL_BYTES_MAX,
            Self::Xfs => limits::XFS_LABEL_BYTES_MAX,
        }
    }

    /// Whether a file system of this kind may be labelled so.
    ///
    /// # Errors
    /// Why not.
    pub fn check_label(self, label: &str) -> Result<(), String> {
        let most = self.label_max();
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let starts_well = label
            .bytes()
            .next()
            .is_some_and(|byte| byte.is_ascii_alphanumeric());
        if starts_well && label.len() <= most && label.bytes().all(plain) {
            return Ok(());
        }
        Err(format!(
            "invalid {} label: use 1 to {most} letters, digits, hyphens, underscores and dots, starting with a \
             letter or digit",
            self.name()
        ))
    }
}

/// Result of initializing a disk.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Initialized {
    /// Kernel name of the disk.
    pub disk: String,
    /// Device node of the new partition.
    pub partition: PathBuf,
    /// File system type.
    pub file_system: FileSystem,
    /// File system UUID, for use in /etc/fstab.
    pub uuid: String,
    /// File system label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// How much of a disk is wiped.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Zeroing {
    /// Wipe only the signatures and both ends of the disk. The remaining data can still be recovered.
    #[default]
    Edges,
    /// Overwrite the whole disk with zeros.
    Zero,
    /// Discard (unmap) all blocks of a thin-provisioned disk.
    Discard,
}
