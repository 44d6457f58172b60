//! Types for cluster maintenance.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Name of the role that holds the cluster's own addresses. A cluster stop leaves it running.
pub const CORE_ROLE: &str = cluster::CORE;

/// The maintenance mode of a role or of the cluster.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MaintenanceMode {
    /// While enabled, nothing is monitored, restarted or moved.
    pub enabled: bool,
}

/// Recent output of a resource's agent, unit or program.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ResourceOutput {
    /// The node on which the resource wrote the lines.
    pub node: String,
    /// Resource name.
    pub resource: String,
    /// The last lines, oldest first. They may include earlier start attempts on this node.
    pub lines: Vec<String>,
}

/// Where a cluster disk is attached.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct DiskDevice {
    /// The node that owns the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The block device on that node. Omitted if the disk is not attached or belongs to a VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<PathBuf>,
}
