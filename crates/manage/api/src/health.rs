//! Types for health and capacity.

mod cluster;

use std::fmt;
use std::path::PathBuf;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::cluster::{cluster_checks, role_failed};
use crate::view::{Applied, Task};

/// Overall health, or the severity of a failing check.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum HealthStatus {
    /// No check fails.
    #[default]
    Ok,
    /// Service continues, but needs attention.
    Warning,
    /// Service or data is lost or at immediate risk.
    Critical,
}

impl fmt::Display for HealthStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Critical => "critical",
        })
    }
}

/// Where a check was evaluated.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum CheckScope {
    /// On the host that answers, about that host.
    #[default]
    Host,
    /// From the state of the cluster. Every node with quorum reports the check.
    Cluster,
    /// On another node, the witness or a SAN of the cluster, about that host.
    Member,
}

/// A failing health check. `name`, `subject` and `host` identify the problem for as long as it lasts.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct HealthCheck {
    /// Stable identifier in kebab-case, such as `node-down`.
    pub name: String,
    /// The affected object, such as a node, role, device or mount point.
    pub subject: String,
    /// The affected host. Absent for a check of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Where the check was evaluated.
    pub scope: CheckScope,
    /// Severity.
    pub severity: HealthStatus,
    /// What is wrong.
    pub message: String,
    /// The known or likely cause.
    pub cause: String,
    /// Recommended action.
    pub remedy: String,
    /// When the service first saw the problem.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub since: Timestamp,
}

impl HealthCheck {
    /// A failing check of this host.
    pub fn new(severity: HealthStatus, name: &str, subject: &str, message: String) -> Self {
        Self {
            name: name.to_owned(),
            subject: subject.to_owned(),
            severity,
            message,
            ..Self::default()
        }
    }

    /// Sets the cause.
    #[must_use]
    pub fn cause(mut self, cause: impl Into<String>) -> Self {
        self.cause = cause.into();
        self
    }

    /// Sets the remedy.
    #[must_use]
    pub fn remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = remedy.into();
        self
    }
}

/// Health of a host and of its cluster.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Health {
    /// The highest severity of `checks`.
    pub status: HealthStatus,
    /// The failing checks that are not muted, most severe first.
    pub checks: Vec<HealthCheck>,
    /// The failing checks that are muted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub muted: Vec<HealthCheck>,
    /// The active mutes, whether or not their checks fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mutes: Vec<HealthMute>,
}

/// Keeps a failing check out of the health status and the alerts for a time.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct HealthMute {
    /// Name of the check.
    pub check: String,
    /// The muted subject and host.
    #[serde(flatten)]
    pub filter: MuteFilter,
    /// Where the mute is stored: on this host, in the cluster, or on the member `host`.
    pub scope: CheckScope,
    /// The highest severity that is muted.
    pub severity: HealthStatus,
    /// Why the check is muted.
    pub reason: String,
    /// End of the mute.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub until: Timestamp,
    /// The user who muted the check.
    pub by: String,
}

impl HealthMute {
    /// Whether the mute applies to `check`.
    pub fn covers(&self, check: &HealthCheck) -> bool {
        self.check == check.name
            && check.severity <= self.severity
            && (self.filter).selects(Some(&check.subject), check.host.as_ref())
    }
}

impl fmt::Display for HealthMute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = self.filter.subject.as_deref().unwrap_or("all subjects");
        write!(f, "{} for {subject}", self.check)?;
        (self.filter.host.iter()).try_for_each(|host| write!(f, " on {host}"))
    }
}

/// Selects some of the problems, or mutes, of one check.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct MuteFilter {
    /// The affected object. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The affected host. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

impl MuteFilter {
    /// Whether the filter includes this subject and host.
    pub fn selects(&self, subject: Option<&String>, host: Option<&String>) -> bool {
        (self.subject.is_none() || self.subject.as_ref() == subject)
            && (self.host.is_none() || self.host.as_ref() == host)
    }
}

/// A request to mute a check. It replaces a mute with the same check, subject and host.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewMute {
    /// Name of the check, such as `disk-health`.
    pub check: String,
    /// The affected object. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The affected host. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Why the check is muted.
    pub reason: String,
    /// End of the mute, at most a year from now.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub until: Timestamp,
    /// Mute the check even if it does not fail yet, or becomes critical later.
    #[serde(default)]
    pub force: bool,
}

/// Space of a host's storage. On a node, it includes the cluster's other hosts.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct StorageCapacity {
    /// File systems that hold images, a data directory, a cache or a role's data.
    pub file_systems: Vec<FileSystemSpace>,
    /// The devices of this host.
    pub devices: Vec<DeviceSpace>,
}

/// Space of a file system, in bytes.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct FileSystemSpace {
    /// The host that has mounted the file system.
    pub host: String,
    /// Mount point.
    pub mount_point: String,
    /// Total size.
    pub size: u64,
    /// Used space.
    pub used: u64,
    /// Space that the service can still use.
    pub free: u64,
    /// Sum of the sizes of the images on the file system.
    pub provisioned: u64,
    /// The part of `provisioned` that thin images have not allocated yet.
    #[serde(default)]
    pub unallocated: u64,
    /// The part of `used` that only snapshots hold.
    #[serde(default)]
    pub snapshot_bytes: u64,
    /// Severity of the file system's usage.
    #[serde(default)]
    pub status: HealthStatus,
    /// Estimated days until the file system is full. Absent if usage is not growing or too little is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days_until_full: Option<f64>,
}

impl FileSystemSpace {
    /// Usage in percent, rounded down. As in `df`, blocks reserved for root do not count.
    pub fn percent_used(&self) -> u8 {
        let usable = u128::from(self.used) + u128::from(self.free);
        u8::try_from(u128::from(self.used) * 100 / usable.max(1)).unwrap_or(100)
    }
}

/// Space of a device, in bytes.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct DeviceSpace {
    /// Name of the device.
    pub name: String,
    /// Mount point of the file system that holds the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mount_point: Option<String>,
    /// The size that initiators see.
    pub provisioned: u64,
    /// Allocated space.
    pub used: u64,
    /// Space that the device can still allocate, limited by its file system.
    pub free: u64,
    /// Number of snapshots.
    #[serde(default)]
    pub snapshots: usize,
    /// Space that the snapshots hold in addition to `used`. Absent if it has not been measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_bytes: Option<u64>,
    /// Estimated days until the device's file system is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days_until_full: Option<f64>,
}

/// The location of an image, which need not exist.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct ImageQuery {
    /// Absolute path of the image; for administrators only. Default: a file in the service's image directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
}

/// The task that creates a device.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct DeviceTask {
    /// The task.
    #[serde(flatten)]
    pub task: Task,
    /// Present if the image overcommits its file system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The result of changing a device.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct DeviceChanged {
    /// The applied change.
    #[serde(flatten)]
    pub applied: Applied,
    /// Present if the image was resized and overcommits its file system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
