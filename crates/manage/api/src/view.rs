//! What the service answers: configured things with their live state.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use san_config::Decision;
pub use san_config::info::{
    ClusterInfo, DeviceInfo, DeviceState, ErasingInfo, IsnsInfo, ReservationInfo, SessionInfo,
};

use crate::config::{AccessRule, Device, Portal, Target};

/// A change that was applied and stored.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Applied {
    /// The settings revision that is now active.
    pub generation: u64,
}

/// Service status.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Status {
    /// Version of the service.
    pub version: String,
    /// Role of the service.
    #[serde(default)]
    pub role: ServiceRole,
    /// Process ID.
    pub pid: u32,
    /// Seconds since the service started.
    pub uptime_seconds: u64,
    /// Data directory.
    pub data_dir: PathBuf,
    /// Active settings revision.
    pub generation: u64,
    /// Number of data path threads.
    pub shards: usize,
    /// I/O interface in use for disks and sockets.
    pub driver: String,
    /// Why io_uring is not in use, if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver_reason: Option<String>,
    /// Number of portals, total and listening.
    pub portals: Count,
    /// Number of devices, total and ready.
    pub devices: Count,
    /// Number of targets.
    pub targets: usize,
    /// Number of LUNs.
    pub luns: usize,
    /// Number of open sessions.
    pub sessions: usize,
    /// Problems that need attention, such as a device that is not ready.
    pub attention: Vec<String>,
}

pub use cluster::site::ServiceRole;

/// A count of objects, total and working.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Count {
    /// Number that are working.
    pub working: usize,
    /// Number that are configured and enabled.
    pub total: usize,
}

/// A target and its sessions.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct TargetView {
    /// Configuration.
    #[serde(flatten)]
    pub target: Target,
    /// Number of open sessions.
    pub sessions: usize,
}

/// A LUN that was added.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LunAdded {
    /// LUN number.
    pub number: u16,
    /// The settings revision that is now active.
    pub generation: u64,
}

/// The target and LUN number of a device.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LunPlace {
    /// Target name.
    pub target: String,
    /// LUN number.
    pub number: u16,
}

/// A device with its LUN and status.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct DeviceView {
    /// Configuration.
    #[serde(flatten)]
    pub device: Device,
    /// The LUN that the device backs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lun: Option<LunPlace>,
    /// Runtime status. Omitted if the data path has not loaded the device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<DeviceInfo>,
}

/// A portal and its status.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct PortalView {
    /// Configuration.
    #[serde(flatten)]
    pub portal: Portal,
    /// Whether the portal is listening.
    pub listening: bool,
    /// Number of open connections.
    pub connections: usize,
}

/// The iSNS configuration.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct IsnsShown {
    /// The iSNS server and the registration status, if a server is configured.
    pub isns: Option<IsnsInfo>,
}

/// A CHAP account.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct AccountView {
    /// CHAP user name.
    pub user: String,
    /// Name of the account's secret in the secrets store.
    pub secret: String,
    /// Whether the secret exists.
    pub secret_stored: bool,
    /// Targets and access rules that use the account.
    pub used_by: Vec<String>,
}

/// The result of creating a CHAP account or changing its secret.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SecretStored {
    /// Name of the secret.
    pub secret: String,
    /// The file that stores the secret. Only the service user can read it.
    pub file: PathBuf,
    /// Whether the service generated the secret.
    pub generated: bool,
    /// A warning about the secret, for example that some initiators reject it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// The settings revision that is now active.
    pub generation: u64,
}

/// An access rule at its position.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct RuleView {
    /// Position, from 1. The first matching rule applies.
    pub position: usize,
    /// The rule.
    #[serde(flatten)]
    pub rule: AccessRule,
}

/// A settings document.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SettingsShown {
    /// Revision number.
    pub generation: u64,
    /// The settings document (TOML) as it is stored, with the key names of the first release.
    pub text: String,
    /// The same document with the standard key names, comments and layout unchanged. Older hosts omit this field.
    #[serde(default)]
    pub standard_text: String,
}

/// The changes that applying a document would make.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Difference {
    /// The revision that the document was compared with.
    pub generation: u64,
    /// Whether applying the document would create a revision.
    pub changed: bool,
    /// Unified diff, with the standard key names. Empty if at most secrets, comments or layout differ.
    pub text: String,
    /// Names of the secrets that would be created or replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// Names of the secrets that would be deleted because no account uses them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets_removed: Vec<String>,
}

/// The result of applying a document.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SettingsApplied {
    /// The settings revision that is now active.
    pub generation: u64,
    /// Whether a new revision was created.
    pub changed: bool,
    /// Unified diff, with the standard key names. Empty if at most secrets, comments or layout changed.
    pub text: String,
    /// Names of the secrets that were created or replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// Names of the secrets that were deleted because no account uses them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets_removed: Vec<String>,
    /// Notes, such as settings that take effect at the next restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The policy of a host, if it has one.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct PolicyShown {
    /// The active policy.
    pub policy: Option<PolicyView>,
}

/// Centrally managed settings that are locked on this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct PolicyView {
    /// Policy name.
    pub name: String,
    /// When the policy was applied (RFC 3339).
    pub time: String,
    /// The user who applied the policy.
    pub who: String,
    /// Paths of the locked settings, such as `service.spin_us` or `iscsi.chap[backup]`.
    pub fixes: Vec<String>,
    /// The policy in TOML, with the key names of the first release.
    pub text: String,
}

/// A stored settings revision.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct HistoryEntry {
    /// Number.
    pub generation: u64,
    /// When the revision was created (RFC 3339).
    pub time: String,
    /// The user who made the change.
    pub who: String,
    /// Reason for the change.
    pub why: String,
    /// Whether this is the active revision.
    pub active: bool,
}

/// The next events after a given event.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NextEvents {
    /// Matching events, oldest first. Empty if none occurred before the timeout.
    pub events: Vec<events::Event>,
    /// ID of the last event examined, matching or not. Send it as `since_id` in the next request.
    pub last_id: u64,
    /// Number of events that were overwritten before they could be read.
    pub missed: u64,
}

/// A message of the event stream.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct News {
    /// Events, oldest first.
    pub events: Vec<events::Event>,
    /// Number of events dropped because the client was too slow.
    pub missed: u64,
    /// Active settings revision.
    pub generation: u64,
}

/// A network interface of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct InterfaceView {
    /// Name.
    pub name: String,
    /// Whether this is a loopback interface.
    pub loopback: bool,
    /// Whether the interface is up and has a link.
    pub up: bool,
    /// MTU in bytes.
    pub mtu: u32,
    /// Addresses with their prefix lengths.
    pub addresses: Vec<String>,
}

/// A directory of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Folder {
    /// Path of the directory.
    pub path: PathBuf,
    /// Subdirectories, files and block devices.
    pub entries: Vec<FolderEntry>,
    /// Whether the list was truncated.
    pub more: bool,
}

/// A directory entry.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct FolderEntry {
    /// Name.
    pub name: String,
    /// Whether the entry is a directory.
    pub folder: bool,
    /// File size in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
}

/// I/O statistics of one device or of all devices.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Performance {
    /// Seconds between points.
    pub step: u32,
    /// Time of the last point (RFC 3339).
    pub end: String,
    /// Points, oldest first. Empty until the service has run for one step.
    pub points: Vec<Rates>,
}

/// Average I/O rates per second.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Rates {
    /// Read operations.
    pub reads: f32,
    /// Write operations.
    pub writes: f32,
    /// Bytes read.
    pub bytes_read: f32,
    /// Bytes written.
    pub bytes_written: f32,
    /// Mean command latency in milliseconds; 0 if there were no commands.
    pub latency: f32,
    /// Page cache hits.
    #[serde(default)]
    pub cache_hits: f32,
    /// Page cache misses.
    #[serde(default)]
    pub cache_misses: f32,
}

/// What setting up a data directory made, or found.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SetupReport {
    /// Made now; otherwise everything was there and nothing was changed.
    pub created: bool,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The first portal.
    pub portal: Option<SocketAddr>,
    /// The first target.
    pub target: Option<String>,
    /// The account that initiators log in with.
    pub user: Option<String>,
    /// The file that holds the secrets.
    pub secrets_file: PathBuf,
    /// The socket that `sanctum` will talk to.
    pub socket: PathBuf,
    /// Things a person should know: another port was chosen, and so on.
    pub notes: Vec<String>,
}

pub use crate::task::{Task, TaskState};
