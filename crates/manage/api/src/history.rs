//! Types for the history of statistics.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A period that ends now.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum UsageRange {
    /// One hour in steps of 15 seconds.
    #[default]
    Hour,
    /// 24 hours in steps of 5 minutes.
    Day,
    /// 7 days in steps of 30 minutes.
    Week,
    /// 30 days in steps of 2 hours.
    Month,
}

/// The part of the history to return.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct UsageQuery {
    /// The period. Default: `hour`.
    pub range: UsageRange,
}

/// Resource usage of a host or VM over time.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct UsageHistory {
    /// Length of a step, in seconds.
    pub step: u64,
    /// Start of the first step, in seconds since 1970.
    pub start: u64,
    /// Start of the current step, in seconds since 1970.
    pub end: u64,
    /// The steps that have measurements, oldest first.
    pub points: Vec<UsagePoint>,
    /// Nodes that did not return their part of a VM's history.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
}

/// Average resource usage during one step.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct UsagePoint {
    /// Start of the step, in seconds since 1970.
    pub time: u64,
    /// Seconds that the measurements cover.
    pub seconds: f32,
    /// CPU usage, in percent of all CPUs or vCPUs.
    pub cpu: f32,
    /// I/O wait, in percent of all CPUs. Zero for a VM.
    pub io_wait: f32,
    /// Used memory in bytes. For a VM, the resident memory of its QEMU process.
    pub memory_used: f32,
    /// Installed or assigned memory in bytes.
    pub memory_total: f32,
    /// Bytes per second received by the NICs.
    pub network_received: f32,
    /// Bytes per second sent by the NICs.
    pub network_sent: f32,
    /// Bytes per second read from the disks.
    pub disk_read: f32,
    /// Bytes per second written to the disks.
    pub disk_written: f32,
    /// Bytes per second that initiators read from this host. Zero for a VM.
    pub iscsi_read: f32,
    /// Bytes per second that initiators wrote to this host. Zero for a VM.
    pub iscsi_written: f32,
    /// Read commands per second from initiators. Zero for a VM.
    pub iscsi_read_iops: f32,
    /// Write commands per second from initiators. Zero for a VM.
    pub iscsi_write_iops: f32,
}
