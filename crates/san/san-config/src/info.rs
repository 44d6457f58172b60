//! Status of the running service, as the API reports it: sessions, devices and portals.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backing::CacheMode;
use crate::limits::LATENCY_BUCKETS;

/// The service as a whole.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Status {
    /// Shards running.
    pub shards: usize,
    /// The I/O driver in use: `io_uring` or `epoll`.
    pub ring: String,
    /// Why io_uring is not in use. Absent if it is in use.
    pub ring_reason: Option<String>,
    /// Seconds since the start.
    pub uptime_seconds: u64,
    /// Sessions now.
    pub sessions: usize,
    /// Notices that found no room on their way to the admin floor.
    pub notices_dropped: u64,
}

/// An iSCSI session.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct SessionInfo {
    /// Target session identifying handle (TSIH), which identifies the session in commands.
    pub tsih: u16,
    /// Initiator name.
    pub initiator: String,
    /// Initiator session ID (ISID), as 12 hexadecimal digits.
    pub isid: String,
    /// Target name.
    pub target: String,
    /// Portal that the initiator logged in through.
    pub portal: String,
    /// IP address and port of the initiator.
    pub peer: SocketAddr,
    /// CHAP user name, if the session is authenticated.
    pub user: Option<String>,
    /// Whether header digests (CRC32C) are in use.
    pub header_digest: bool,
    /// Whether data digests (CRC32C) are in use.
    pub data_digest: bool,
    /// Number of TCP connections. It is 0 while the target waits for a lost connection to be recovered.
    #[serde(default = "one")]
    pub connections: usize,
    /// Error recovery level: 0 (session recovery), 1 (retransmission of lost PDUs) or 2 (connection recovery).
    #[serde(default)]
    pub error_recovery_level: u8,
    /// LUN numbers presented to the initiator.
    pub luns: Vec<u16>,
    /// Worker thread (shard) that serves the session.
    pub shard: usize,
    /// Seconds since login.
    pub age_seconds: u64,
    /// Number of commands since login.
    pub commands: u64,
    /// Bytes sent to the initiator.
    pub bytes_read: u64,
    /// Bytes received from the initiator.
    pub bytes_written: u64,
}

const fn one() -> usize {
    1
}

/// State of a device.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum DeviceState {
    /// The device is ready for I/O.
    Ready,
    /// The device cannot be used.
    NotReady {
        /// Why the device is not ready.
        reason: String,
    },
    /// A RAM disk that lost its contents when the service stopped. Load the device to use it as a blank disk.
    Empty,
    /// The medium of a removable device is ejected.
    Ejected,
}

/// Status of a device.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct DeviceInfo {
    /// Name.
    pub name: String,
    /// Device type: `image`, `block`, `ram`, `iso` or `rbd`.
    pub kind: String,
    /// Path of the file or device node.
    pub path: Option<PathBuf>,
    /// Size in bytes.
    pub size: u64,
    /// Logical block size in bytes.
    pub block_size: u32,
    /// Device state.
    #[serde(flatten)]
    pub state: DeviceState,
    /// Active cache mode.
    pub cache: CacheMode,
    /// Unflushed bytes in write-back mode. Data written twice counts twice, so this is an upper bound on the loss in a
    /// power failure.
    #[serde(default)]
    pub dirty: u64,
    /// Limit on unflushed bytes. It is 0 if the device does not use the page cache.
    #[serde(default)]
    pub dirty_limit: u64,
    /// Warnings about the device, such as a cache mode that the file system does not fully support, a file larger than
    /// the device, a missing disk or a failed flush.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Serial number reported to initiators.
    pub serial: String,
    /// NAA identifier reported to initiators, in hexadecimal.
    pub naa: String,
    /// SCSI reservations.
    pub reservations: ReservationInfo,
    /// The failover cluster that the device belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterInfo>,
    /// An erase operation that is running or has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasing: Option<ErasingInfo>,
    /// Number of commands in flight.
    pub running: usize,
    /// I/O statistics since the service opened the device.
    pub counters: DeviceCounters,
}

/// A SANITIZE or FORMAT UNIT operation requested by an initiator.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ErasingInfo {
    /// Erase method, such as "SANITIZE, block erase".
    pub how: String,
    /// Progress in percent.
    pub percent: u8,
    /// Whether the erase failed. The data then stays inaccessible until an initiator repeats the command.
    pub failed: bool,
}

/// I/O statistics of a device.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct DeviceCounters {
    /// Number of read commands.
    pub reads: u64,
    /// Bytes read.
    pub bytes_read: u64,
    /// Number of write commands.
    pub writes: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Number of failed disk operations.
    pub errors: u64,
    /// Reads served from the host's page cache since the device was opened.
    #[serde(default)]
    pub cache_hits: u64,
    /// Reads that missed the page cache. Direct I/O counts as neither a hit nor a miss.
    #[serde(default)]
    pub cache_misses: u64,
    /// Histogram of command latency. Bucket 0 counts commands under 1 microsecond, bucket `n` counts those from 2^(n-1)
    /// to under 2^n microseconds, and the last bucket also counts all slower commands.
    pub latency: [u64; LATENCY_BUCKETS],
    /// Sum of all command latencies, in microseconds.
    pub micros: u64,
}

/// Reservations of a device: persistent reservations, or a RESERVE(6) or RESERVE(10) reservation.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct ReservationInfo {
    /// Persistent reservation generation counter (PRGENERATION).
    pub generation: u32,
    /// Whether the reservations persist through a restart or power loss (APTPL).
    pub persistent: bool,
    /// Reservation type, such as "Write Exclusive". Absent if there is no reservation.
    pub kind: Option<String>,
    /// Initiator that holds the reservation. Absent for the All Registrants types.
    pub holder: Option<String>,
    /// Registered initiator ports: initiator name, ISID in hexadecimal, and portal group tag. Reservation keys are not
    /// shown.
    pub registrations: Vec<(String, String, u16)>,
}

/// The failover cluster that a device belongs to, and the initiators that have write access.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ClusterInfo {
    /// Cluster ID, in hexadecimal.
    pub id: String,
    /// Ownership epoch at which the cluster assigned the device to its current owner. The epoch increases with each
    /// assignment of a role.
    pub epoch: u32,
    /// Initiators that have write access.
    pub writers: Vec<String>,
}

/// One portal.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct PortalInfo {
    /// Name.
    pub name: String,
    /// IP address and port.
    pub address: SocketAddr,
    /// Target portal group tag.
    pub group: u16,
    /// Told to listen.
    pub enabled: bool,
    /// Does listen.
    pub listening: bool,
    /// Connections now.
    pub connections: usize,
    /// Connections that it has served since it is there.
    pub served: u64,
}

/// Status of the registration with the iSNS server.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct IsnsInfo {
    /// IP address and port of the iSNS server.
    #[schemars(with = "String")]
    pub server: SocketAddr,
    /// Entity identifier of this host on the iSNS server.
    pub entity: String,
    /// Whether all portals and targets are registered.
    pub registered: bool,
    /// Why the registration failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
