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
    /// The name that targets know this host by; none before it is first needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Where targets are looked for.
    pub portals: Vec<DiscoveryPortalView>,
    /// Ways from a LUN to a block device, best first.
    pub ways: Vec<WayReport>,
    /// Attachments, and how many of them are online.
    pub attachments: crate::view::Count,
}

/// Where targets are looked for.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct DiscoveryPortalView {
    /// Address and port.
    pub address: SocketAddr,
    /// The user that this host proves itself as.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The target has to prove itself, too.
    pub mutual: bool,
}

/// A new name of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewName {
    /// An iSCSI name.
    pub name: String,
}

/// How this host proves itself, and the target to it.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Chap {
    /// CHAP_N of this host.
    pub user: String,
    /// Its secret.
    pub secret: Secret,
    /// CHAP_N that the target has to give.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mutual_user: Option<String>,
    /// The target's secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mutual_secret: Option<Secret>,
}

/// A portal to look for targets at.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewDiscoveryPortal {
    /// Address and port.
    pub address: SocketAddr,
    /// What is proven there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap: Option<Chap>,
}

/// Where to look for targets.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Discover {
    /// There alone; all portals of the settings where it is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<SocketAddr>,
    /// What is proven there, and to the targets found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chap: Option<Chap>,
    /// Logs in to each target and asks for its LUNs.
    pub luns: bool,
}

/// What was found.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Discovered {
    /// Targets.
    pub targets: Vec<TargetFound>,
    /// Portals that did not answer as they should.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
}

/// A target that was found.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct TargetFound {
    /// Its name.
    pub name: String,
    /// Its portals.
    pub portals: Vec<SocketAddr>,
    /// Its LUNs, where they were asked for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub luns: Vec<LunSeen>,
    /// Why they are not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

/// A LUN that a target has.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LunSeen {
    /// Its number.
    pub number: u16,
    /// SCSI device type: 0 disk, 5 optical drive.
    pub device_type: u8,
    /// Vendor and product.
    pub model: String,
    /// Unit serial number.
    pub serial: String,
    /// Name of the unit.
    pub identity: String,
    /// Size in bytes, where it tells.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The attachment that it is on this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attachment: Option<String>,
}

/// Which LUNs of a target.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Which {
    /// The one disk that it has; refused where it has several.
    #[default]
    Only,
    /// All disks that it has.
    All,
    /// That of this number.
    Number(u16),
}

/// LUNs to become disks of this host.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Connect {
    /// The target's name; where it is absent the one target at the portals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Its portals, one path each; where there are none the target is looked for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub portals: Vec<SocketAddr>,
    /// Which LUNs.
    #[serde(default)]
    pub lun: Which,
    /// How they become block devices.
    #[serde(default)]
    pub way: Way,
    /// What is proven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap: Option<Chap>,
    /// Digest of headers.
    #[serde(default)]
    pub header_digest: Digest,
    /// Digest of data.
    #[serde(default)]
    pub data_digest: Digest,
    /// Restored when the service starts.
    #[serde(default = "yes")]
    pub favourite: bool,
    /// How long I/O waits without a path, in seconds; 0 is for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patience: Option<u32>,
}

const fn yes() -> bool {
    true
}

/// What was connected.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Connected {
    /// The generation that is active now.
    pub generation: u64,
    /// The attachments, as they stand.
    pub attachments: Vec<AttachmentView>,
}

/// An attachment, and how it stands.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct AttachmentView {
    /// As configured.
    pub attachment: Attachment,
    /// How it stands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
}

/// What to change of an attachment; what is absent stays.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct AttachmentChange {
    /// Restored when the service starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub favourite: Option<bool>,
    /// How long I/O waits without a path, in seconds; 0 is for ever. Counts from the next time that
    /// it comes online.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patience: Option<u32>,
}

/// Which disks.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct DiskQuery {
    /// Loop devices that are not ours, too.
    pub all: bool,
}

/// A disk to be given a partition table, one partition and a file system.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Initialize {
    /// The file system.
    pub file_system: FileSystem,
    /// Its label.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// What a person typed to have data destroyed: the disk's serial number, or its kernel name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destroy_data: Option<String>,
    /// The size that the disk must have, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect_size: Option<u64>,
}

/// A disk to be made blank.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Wipe {
    /// What a person typed to have data destroyed: the disk's serial number, or its kernel name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destroy_data: Option<String>,
    /// The size that the disk must have, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect_size: Option<u64>,
    /// How much of it.
    pub zeroing: Zeroing,
}

/// A disk after it was looked at anew.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Rescanned {
    /// The disk.
    pub disk: Disk,
    /// Its size before, in bytes.
    pub before: u64,
    /// What a person does next, where it has grown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_step: Option<String>,
}
