//! Types for health and capacity.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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

/// Health of a host and of its cluster.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Health {
    /// The highest severity of `checks`.
    pub status: HealthStatus,
    /// The failing checks, most severe first.
    pub checks: Vec<HealthCheck>,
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
    /// Estimated days until the file system is full. Absent if usage is not growing or too little is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days_until_full: Option<f64>,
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
    /// Estimated days until the device's file system is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days_until_full: Option<f64>,
}
