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
    /// Why io_uring is not used, where it is not.
    pub ring_reason: Option<String>,
    /// Seconds since the start.
    pub uptime_seconds: u64,
    /// Sessions now.
    pub sessions: usize,
    /// Notices that found no room on their way to the admin floor.
    pub notices_dropped: u64,
}

/// One session.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct SessionInfo {
    /// Target session identifying handle: names the session in commands.
    pub tsih: u16,
    /// Initiator name.
    pub initiator: String,
    /// Initiator session identifier, as 12 hexadecimal digits.
    pub isid: String,
    /// Target name.
    pub target: String,
    /// Portal it came in through.
    pub portal: String,
    /// Address of the initiator.
    pub peer: SocketAddr,
    /// CHAP user, where one was asked for.
    pub user: Option<String>,
    /// Whether headers carry CRC32C.
    pub header_digest: bool,
    /// Whether data carries CRC32C.
    pub data_digest: bool,
    /// TCP connections that it has; 0 while a lost one is waited for.
    #[serde(default = "one")]
    pub connections: usize,
    /// Error recovery level: 1 sends again what is lost on the way, 2 goes on after a lost connection.
    #[serde(default)]
    pub error_recovery_level: u8,
    /// LUN numbers it sees.
    pub luns: Vec<u16>,
    /// Shard that serves it.
    pub shard: usize,
    /// Seconds since login.
    pub age_seconds: u64,
    /// Commands so far.
    pub commands: u64,
    /// Bytes sent to the initiator.
    pub bytes_read: u64,
    /// Bytes received from it.
    pub bytes_written: u64,
}

const fn one() -> usize {
    1
}

/// State of a device.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum DeviceState {
    /// In use.
    Ready,
    /// Not usable, and why.
    NotReady {
        /// In words.
        reason: String,
    },
    /// A RAM disk whose contents ended with an earlier process; `load` accepts it as blank.
    Empty,
    /// The medium of a removable device is out.
    Ejected,
}

/// One device.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct DeviceInfo {
    /// Its name.
    pub name: String,
    /// `image`, `block`, `ram` or `iso`.
    pub kind: String,
    /// File or device node.
    pub path: Option<PathBuf>,
    /// Bytes.
    pub size: u64,
    /// Logical block size in bytes.
    pub block_size: u32,
    /// State.
    #[serde(flatten)]
    pub state: DeviceState,
    /// Cache mode in force.
    pub cache: CacheMode,
    /// Bytes written in write-back that are not known to be stable. What is written twice counts twice, so
    /// a power cut can take no more than that.
    #[serde(default)]
    pub dirty: u64,
    /// So many may be; 0 where there is no page cache.
    #[serde(default)]
    pub dirty_limit: u64,
    /// What is not as its settings would have it, one sentence each: a cache mode that the file
    /// system does not give in full, a file longer than the device, or that it is gone or a flush of it
    /// has failed, and it has to be loaded anew.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Serial number told to initiators.
    pub serial: String,
    /// NAA identifier told to initiators, hexadecimal.
    pub naa: String,
    /// Reservations.
    pub reservations: ReservationInfo,
    /// The failover cluster that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterInfo>,
    /// What is done to all of its data, or has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasing: Option<ErasingInfo>,
    /// Commands running now.
    pub running: usize,
    /// Counters since the service opened it.
    pub counters: DeviceCounters,
}

/// A SANITIZE or FORMAT UNIT that an initiator asked for.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ErasingInfo {
    /// In the words of the standards.
    pub how: String,
    /// How much of it is done.
    pub percent: u8,
    /// It has failed: initiators get at nothing until one of them has it done again.
    pub failed: bool,
}

/// Counters of a device.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct DeviceCounters {
    /// Read commands.
    pub reads: u64,
    /// Bytes read.
    pub bytes_read: u64,
    /// Write commands.
    pub writes: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Operations that the disk failed.
    pub errors: u64,
    /// Reads that came from the host's page cache, since the device was opened.
    #[serde(default)]
    pub cache_hits: u64,
    /// Reads that the page cache did not have. With direct I/O there are neither.
    #[serde(default)]
    pub cache_misses: u64,
    /// Commands by the microseconds from their arrival to their answer: the first ones took none, those at place `n`
    /// less than 2^n and not less than those before, the last ones any longer time.
    pub latency: [u64; LATENCY_BUCKETS],
    /// All these times together, in microseconds.
    pub micros: u64,
}

/// Reservations of a device: persistent ones, or one by RESERVE(6) or RESERVE(10).
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct ReservationInfo {
    /// PRGENERATION.
    pub generation: u32,
    /// Kept over a restart (APTPL).
    pub persistent: bool,
    /// Reservation type in words, where there is a reservation.
    pub kind: Option<String>,
    /// Initiator that holds it; none for the All Registrants types.
    pub holder: Option<String>,
    /// Registered initiator ports: name, ISID in hexadecimal, portal group. Keys are not shown.
    pub registrations: Vec<(String, String, u16)>,
}

/// The failover cluster that a device belongs to, and to whom it gave the device.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ClusterInfo {
    /// The cluster's identity, hexadecimal.
    pub id: String,
    /// How often it has given its roles to a node when it gave this device to its owner.
    pub epoch: u32,
    /// Initiators that may write.
    pub writers: Vec<String>,
}

/// One portal.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct PortalInfo {
    /// Its name.
    pub name: String,
    /// Address and port.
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

/// The iSNS server that is told of portals and targets.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct IsnsInfo {
    /// Its address.
    #[schemars(with = "String")]
    pub server: SocketAddr,
    /// What this host is called there.
    pub entity: String,
    /// It knows of all that is served.
    pub registered: bool,
    /// Why not, in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
