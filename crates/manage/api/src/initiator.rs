//! `/initiator` and `/disks`: what this host attaches, and the disks that it has.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use attach_config::config::{Attachment, Digest, Proof, Way};
pub use attach_config::disks::{
    Contents, Disk, DiskKind, FileSystem, Initialized, Known, Partition, Zeroing,
};
pub use attach_config::limits::{PATIENCE_SECONDS_MAX, PORTALS_MAX};
pub use attach_config::status::{Path, State, Status, WayReport};

use crate::{Problem, Secret};

/// The initiator of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct InitiatorView {
    /// Initiator name. Omitted until it is generated at first use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Discovery portal settings.
    pub portals: Vec<DiscoveryPortalView>,
    /// Attach methods, in order of preference.
    pub ways: Vec<WayReport>,
    /// Number of attachments, total and online.
    pub attachments: crate::view::Count,
}

/// Discovery portal settings.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct DiscoveryPortalView {
    /// Address and port.
    pub address: SocketAddr,
    /// CHAP user name of this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Whether mutual CHAP is required.
    pub mutual: bool,
}

/// A new initiator name.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewName {
    /// An iSCSI name.
    pub name: String,
}

/// CHAP credentials of this host and, for mutual CHAP, of the target.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Chap {
    /// CHAP user name of this host.
    pub user: String,
    /// CHAP secret.
    pub secret: Secret,
    /// CHAP user name of the target, for mutual CHAP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mutual_user: Option<String>,
    /// CHAP secret of the target, for mutual CHAP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mutual_secret: Option<Secret>,
}

/// A discovery portal to add.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewDiscoveryPortal {
    /// Address and port.
    pub address: SocketAddr,
    /// CHAP credentials for discovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap: Option<Chap>,
}

/// A discovery request.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Discover {
    /// Portal address. Default: all configured discovery portals.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<SocketAddr>,
    /// CHAP credentials for discovery and for the discovered targets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chap: Option<Chap>,
    /// Log in to each target and list its LUNs.
    pub luns: bool,
}

/// The result of discovery.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Discovered {
    /// Targets.
    pub targets: Vec<TargetFound>,
    /// Errors of the portals on which discovery failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
}

/// A discovered target.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct TargetFound {
    /// Name.
    pub name: String,
    /// Portals.
    pub portals: Vec<SocketAddr>,
    /// LUNs, if requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub luns: Vec<LunSeen>,
    /// Why the LUNs could not be listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

/// A LUN of a discovered target.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LunSeen {
    /// Number.
    pub number: u16,
    /// SCSI device type: 0 disk, 5 optical drive.
    pub device_type: u8,
    /// Vendor and product.
    pub model: String,
    /// Unit serial number.
    pub serial: String,
    /// SCSI identifier.
    pub identity: String,
    /// Size in bytes, if reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// ID of the attachment, if the LUN is attached to this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attachment: Option<String>,
}

/// The LUNs to connect.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Which {
    /// The target's only disk. Refused if it has several.
    #[default]
    Only,
    /// All disks of the target.
    All,
    /// The LUN with this number.
    Number(u16),
}

/// LUNs to attach to this host.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Connect {
    /// Target name. May be omitted if the portals have only one target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Portals, one for each path. If empty, discovery finds them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<SocketAddr>,
    /// The LUNs to connect.
    #[serde(default)]
    pub lun: Which,
    /// Attach method.
    #[serde(default)]
    pub way: Way,
    /// CHAP credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap: Option<Chap>,
    /// Header digest.
    #[serde(default)]
    pub header_digest: Digest,
    /// Data digest.
    #[serde(default)]
    pub data_digest: Digest,
    /// Persistent: reconnect when the service starts.
    #[serde(default = "yes")]
    pub favourite: bool,
    /// No-path timeout: seconds that I/O waits without a path. 0 waits forever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patience: Option<u32>,
}

const fn yes() -> bool {
    true
}

/// The result of connecting LUNs.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Connected {
    /// The settings revision that is now active.
    pub generation: u64,
    /// The attachments and their states.
    pub attachments: Vec<AttachmentView>,
}

/// An attachment and its state.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct AttachmentView {
    /// Configuration.
    pub attachment: Attachment,
    /// Current state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
}

/// Changes to an attachment. Omitted fields are unchanged.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct AttachmentChange {
    /// Persistent: reconnect when the service starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub favourite: Option<bool>,
    /// No-path timeout: seconds that I/O waits without a path. 0 waits forever. Takes effect the next time the disk
    /// comes online.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patience: Option<u32>,
}

/// Filter for disks.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct DiskQuery {
    /// Include loop devices that Sanctum did not create.
    pub all: bool,
}

/// Options for creating a partition table, one partition and a file system on a disk.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Initialize {
    /// File system type.
    pub file_system: FileSystem,
    /// File system label.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Confirmation that existing data may be destroyed: the disk's serial number or kernel name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destroy_data: Option<String>,
    /// Expected disk size in bytes. The request is refused if the size differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect_size: Option<u64>,
}

/// Options for wiping a disk.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Wipe {
    /// Confirmation that existing data may be destroyed: the disk's serial number or kernel name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destroy_data: Option<String>,
    /// Expected disk size in bytes. The request is refused if the size differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect_size: Option<u64>,
    /// How much of the disk to erase.
    pub zeroing: Zeroing,
}

/// A disk after a rescan.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Rescanned {
    /// The disk.
    pub disk: Disk,
    /// Previous size in bytes.
    pub before: u64,
    /// How to use the new space, if the disk has grown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_step: Option<String>,
}
