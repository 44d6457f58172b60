//! What the service answers: configured things with their live state.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use san_config::Decision;
pub use san_config::info::{
    ClusterInfo, DeviceInfo, DeviceState, ErasingInfo, IsnsInfo, ReservationInfo, SessionInfo,
};

use crate::Problem;
use crate::config::{AccessRule, Device, Portal, Target};
use crate::initiator::Initialized;

/// A change that is in force and stored.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Applied {
    /// The generation that is active now.
    pub generation: u64,
}

/// The whole service at a glance.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Status {
    /// Version of the service.
    pub version: String,
    /// What the service does.
    #[serde(default)]
    pub role: ServiceRole,
    /// Process id.
    pub pid: u32,
    /// Seconds since the service started.
    pub uptime_seconds: u64,
    /// Where it keeps everything.
    pub data_dir: PathBuf,
    /// The generation of settings in force.
    pub generation: u64,
    /// Shards that serve initiators.
    pub shards: usize,
    /// How disks and sockets are driven.
    pub driver: String,
    /// Why io_uring is not used, where it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver_reason: Option<String>,
    /// Portals, and how many of them listen.
    pub portals: Count,
    /// Devices, and how many of them are ready.
    pub devices: Count,
    /// Targets served.
    pub targets: usize,
    /// LUNs of all targets.
    pub luns: usize,
    /// Sessions open now.
    pub sessions: usize,
    /// What needs a person: a device that is not ready, a portal that does not listen.
    pub attention: Vec<String>,
}

/// What a service does. Each role is a process of its own.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceRole {
    /// Serves LUNs to initiators.
    #[default]
    San,
    /// Runs what fails over, with others in a cluster.
    Node,
    /// Has a vote in clusters of others, and nothing else to do.
    Witness,
    /// Has a part in a branch cache.
    Branch,
}

/// Things, and how many of them work.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Count {
    /// That work.
    pub working: usize,
    /// That are configured and enabled.
    pub total: usize,
}

/// A target and its sessions.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct TargetView {
    /// As configured.
    #[serde(flatten)]
    pub target: Target,
    /// Sessions open now.
    pub sessions: usize,
}

/// A LUN that was added.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LunAdded {
    /// The number it got.
    pub number: u16,
    /// The generation that is active now.
    pub generation: u64,
}

/// Where a device is seen.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LunPlace {
    /// Target by name.
    pub target: String,
    /// Number of the LUN.
    pub number: u16,
}

/// A device, where it is seen, and how it does.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct DeviceView {
    /// As configured.
    #[serde(flatten)]
    pub device: Device,
    /// The LUN it backs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lun: Option<LunPlace>,
    /// As the service runs it; absent while the service does not know it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<DeviceInfo>,
}

/// A portal and whether it listens.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct PortalView {
    /// As configured.
    #[serde(flatten)]
    pub portal: Portal,
    /// Connections are accepted.
    pub listening: bool,
    /// Connections open now.
    pub connections: usize,
}

/// The iSNS server that is told of portals and targets, if there is one.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct IsnsShown {
    /// As configured, and whether it knows all.
    pub isns: Option<IsnsInfo>,
}

/// A CHAP account.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct AccountView {
    /// CHAP_N.
    pub user: String,
    /// Name of its secret in the secrets store.
    pub secret: String,
    /// The store holds a secret of that name.
    pub secret_stored: bool,
    /// Targets and rules that name the account.
    pub used_by: Vec<String>,
}

/// An account that was added or got a new secret.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SecretStored {
    /// Name of the secret.
    pub secret: String,
    /// The file, readable by the service's user only, that holds it.
    pub file: PathBuf,
    /// It was made up by the service.
    pub generated: bool,
    /// What a person should know of it: an initiator that will not take it, and so on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// The generation that is active now.
    pub generation: u64,
}

/// An access rule at its position.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct RuleView {
    /// From 1; the first rule that matches decides.
    pub position: usize,
    /// The rule.
    #[serde(flatten)]
    pub rule: AccessRule,
}

/// The settings in force.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SettingsShown {
    /// Their generation.
    pub generation: u64,
    /// The settings document (TOML) as it is stored, with the key names of the first release.
    pub text: String,
    /// The same document with the standard key names, comments and layout unchanged. Older hosts omit this field.
    #[serde(default)]
    pub standard_text: String,
}

/// What applying a document would change.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Difference {
    /// The generation it was compared with.
    pub generation: u64,
    /// Applying the document would make a generation.
    pub changed: bool,
    /// Lines that go and come, in unified form; empty where settings stay as they are, though
    /// secrets, comments or layout may differ.
    pub text: String,
    /// Names of the secrets that would be new or replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// Names of the secrets that would be removed: no account of the document names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets_removed: Vec<String>,
}

/// The result of applying a document.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SettingsApplied {
    /// The generation that is active now.
    pub generation: u64,
    /// It was made by this change; otherwise all was in force already.
    pub changed: bool,
    /// Lines that went and came, in unified form; empty where the settings are as they were, though
    /// secrets, comments or layout may have changed.
    pub text: String,
    /// Names of the secrets that are new or replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// Names of the secrets that were removed: no account names them any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets_removed: Vec<String>,
    /// What comes into force later: what only a start of the service reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The policy of a host, if it has one.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct PolicyShown {
    /// The one in force.
    pub policy: Option<PolicyView>,
}

/// Settings that somebody has fixed from elsewhere.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct PolicyView {
    /// What it is called.
    pub name: String,
    /// When it was put in force, RFC 3339.
    pub time: String,
    /// Who did.
    pub who: String,
    /// What it fixes, such as `service.spin_us` or `iscsi.chap[backup]`.
    pub fixes: Vec<String>,
    /// As it was written.
    pub text: String,
}

/// A kept generation of settings.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct HistoryEntry {
    /// Its number.
    pub generation: u64,
    /// When it was written, RFC 3339.
    pub time: String,
    /// Who changed it.
    pub who: String,
    /// Why.
    pub why: String,
    /// It is the one in force.
    pub active: bool,
}

/// Events after a number, once there are some.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NextEvents {
    /// Those that the query wants, oldest first; none where none came in time.
    pub events: Vec<events::Event>,
    /// The number to ask after next: of the last event looked at, wanted or not.
    pub last_id: u64,
    /// Events that were overwritten before they could be looked at.
    pub missed: u64,
}

/// News, told as they come.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct News {
    /// Events, oldest first.
    pub events: Vec<events::Event>,
    /// Events that came too fast to be told.
    pub missed: u64,
    /// The generation of settings in force.
    pub generation: u64,
}

/// A network interface of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct InterfaceView {
    /// Its name.
    pub name: String,
    /// It is the host's own, which nobody else reaches.
    pub loopback: bool,
    /// Switched on, with somebody at the other end.
    pub up: bool,
    /// Bytes that a packet may have.
    pub mtu: u32,
    /// Its addresses, with the length of their networks' prefix.
    pub addresses: Vec<String>,
}

/// A directory of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Folder {
    /// The directory itself.
    pub path: PathBuf,
    /// What is in it that could be of use: directories, files, disks.
    pub entries: Vec<FolderEntry>,
    /// There is more than can be told.
    pub more: bool,
}

/// Something in a directory.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct FolderEntry {
    /// Its name.
    pub name: String,
    /// It is a directory itself.
    pub folder: bool,
    /// Size in bytes, of a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
}

/// What went over a device, or over all.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Performance {
    /// Seconds from one point to the next.
    pub step: u32,
    /// When the last point was taken, RFC 3339.
    pub end: String,
    /// Oldest first; none before the service has run for a step.
    pub points: Vec<Rates>,
}

/// What went over a device in a second, on average.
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
    /// Mean time of a command, in milliseconds; 0 where there was none.
    pub latency: f32,
    /// Reads that came from the page cache.
    #[serde(default)]
    pub cache_hits: f32,
    /// Reads that the page cache did not have.
    #[serde(default)]
    pub cache_misses: f32,
}

/// How a task stands.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskState {
    /// At work.
    Running,
    /// Ended well.
    Done,
    /// Ended badly; the problem says why. Nothing of it is left.
    Failed,
    /// Ended by request. Nothing of it is left.
    Cancelled,
}

/// Work that takes long.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Task {
    /// Its number.
    pub id: u64,
    /// What it does, for people.
    pub what: String,
    /// How it stands.
    pub state: TaskState,
    /// What it is at, where it has several steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// Bytes done.
    pub done: u64,
    /// Bytes to do; 0 when unknown.
    pub total: u64,
    /// The file system that its end made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initialized: Option<Initialized>,
    /// Why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
    /// The generation that its end made active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Rises with every change of the fields above.
    pub version: u64,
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
