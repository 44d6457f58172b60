//! Descriptions of the disks of a host, and options for initializing and wiping them.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits;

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

/// How a disk comes to this host.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskKind {
    /// One of our attachments.
    Attached,
    /// The kernel's own iSCSI.
    KernelIscsi,
    /// A loop device of somebody else.
    Loop,
    /// Any other disk.
    Local,
}

/// What stands on a disk or a partition.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Contents {
    /// Kind of the partition table (`gpt`, `dos`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// Its id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_id: Option<String>,
    /// File system, member of a RAID or volume group, swap …: what the whole holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holds: Option<String>,
    /// Its label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Its id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uuid: Option<String>,
    /// Every signature that is found, also stale ones.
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
        Some(format!("a signature of {}", first.kind))
    }
}

/// A magic number on a disk.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Signature {
    /// What has such.
    pub kind: String,
    /// Where, in bytes.
    pub offset: u64,
}

/// A partition.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Partition {
    /// Kernel name.
    pub name: String,
    /// Its number.
    pub number: u32,
    /// Where it begins, in bytes.
    pub start: u64,
    /// Its size in bytes.
    pub size: u64,
    /// What is on it.
    pub contents: Contents,
}

/// A mount of a disk or of a partition of it, or swap on it.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Mount {
    /// Kernel name of what is mounted.
    pub device: String,
    /// Where; `swap` for swap.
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
    /// How it comes here.
    pub kind: DiskKind,
    /// Size in bytes.
    pub size: u64,
    /// Logical block in bytes.
    pub block: u32,
    /// Physical block in bytes.
    pub physical_block: u32,
    /// It may not be written.
    pub read_only: bool,
    /// Vendor and model.
    pub model: String,
    /// Serial number, where the kernel or the attachment knows it.
    pub serial: String,
    /// World-wide name, where there is one.
    pub identity: String,
    /// The file behind a loop device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backing_file: Option<PathBuf>,
    /// What is on the whole of it.
    pub contents: Contents,
    /// Why it is not known what is on it; it is not blank then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unread: Option<String>,
    /// Its partitions.
    pub partitions: Vec<Partition>,
    /// Where it, or a part of it, is mounted as far as this process sees.
    pub mounts: Vec<Mount>,
    /// Devices made of it, or of a part: volumes, RAID, encryption.
    pub holders: Vec<String>,
    /// Processes that have it open, or mounted in a namespace of their own, in words.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    /// What its attachment knows.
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
            return Some(format!("not known: {why}"));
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

/// A file system that can be made.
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
            "a label of {} is 1 to {most} letters, digits, hyphens, underscores and dots, and \
             starts with a letter or a digit",
            self.name()
        ))
    }
}

/// What was made.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Initialized {
    /// The disk.
    pub disk: String,
    /// Its one partition.
    pub partition: PathBuf,
    /// The file system.
    pub file_system: FileSystem,
    /// Its id: what belongs into /etc/fstab.
    pub uuid: String,
    /// Its label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// What happens to the blocks between the ends of a disk.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Zeroing {
    /// They stay: what was there can still be read block by block.
    #[default]
    Edges,
    /// All are written with zeros.
    Zero,
    /// All are given back to a thin disk.
    Discard,
}
