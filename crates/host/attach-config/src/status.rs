//! Status of attachments and of attach methods.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::Way;
use crate::disks::Known;

/// State of an attachment.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "AttachmentState")]
pub enum State {
    /// Logging in to the target or creating the block device.
    Connecting,
    /// Connected and usable.
    Online,
    /// Taken offline, or not reconnected when the service started.
    Offline,
    /// All paths are down. I/O is queued until the no-path timeout expires.
    WaitingForPaths,
    /// Another host has taken over the LUN. I/O fails until the disk is taken offline and brought online again.
    Fenced,
    /// An error prevents use of the disk; see `reason`.
    Failed,
}

impl State {
    /// For people.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Online => "online",
            Self::Offline => "offline",
            Self::WaitingForPaths => "waiting for paths",
            Self::Fenced => "fenced",
            Self::Failed => "failed",
        }
    }
}

/// A path of an attachment, with its statistics.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "AttachmentPath")]
pub struct Path {
    /// Portal that the path currently uses.
    pub portal: SocketAddr,
    /// Portal that the path is configured for.
    pub home: SocketAddr,
    /// Initiator session ID (ISID).
    pub isid: String,
    /// Target portal group tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u16>,
    /// Description of the path's state.
    pub state: String,
    /// Whether the path is active.
    pub ready: bool,
    /// ALUA access state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<String>,
    /// Whether header digests are in use.
    pub header_digest: bool,
    /// Whether data digests are in use.
    pub data_digest: bool,
    /// Mean command latency in microseconds.
    pub latency_us: u64,
    /// Commands in flight.
    pub in_flight: usize,
    /// Completed commands.
    pub commands: u64,
    /// Bytes read.
    pub bytes_read: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Retried commands.
    pub replays: u64,
    /// Number of times that the path went down.
    pub losses: u64,
    /// Last error on the path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

/// Status of an attachment.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "AttachmentStatus")]
pub struct Status {
    /// Current state.
    pub state: State,
    /// Why the attachment is not online.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Recommended action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_step: Option<String>,
    /// Attach method.
    pub way: Way,
    /// Path of the block device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<PathBuf>,
    /// Socket of the NBD export.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nbd: Option<PathBuf>,
    /// Details of the LUN. Absent until the first successful login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<Known>,
    /// Paths to the target.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<Path>,
    /// Process ID of the attach process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// Notes and warnings, such as memory that could not be locked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl Status {
    /// In a state, with nothing else known.
    #[must_use]
    pub const fn new(state: State, way: Way) -> Self {
        Self {
            state,
            reason: None,
            next_step: None,
            way,
            device: None,
            nbd: None,
            unit: None,
            paths: Vec::new(),
            pid: None,
            notes: Vec::new(),
        }
    }

    /// Taken offline. `cut`: not all of its sessions were logged out, or proven to be over.
    #[must_use]
    pub fn offline(way: Way, cut: bool) -> Self {
        let offline = Self::new(State::Offline, way);
        match cut {
            false => offline,
            true => offline.because(
                "the sessions were not logged out, so the target may still execute commands that were in flight",
                "before another host uses the disk, wait until the target is reachable, then run `sanctum disk \
                 online DISK` and `sanctum disk offline DISK` on this host",
            ),
        }
    }

    /// With its reason and what to do.
    #[must_use]
    pub fn because(mut self, reason: impl Into<String>, next_step: impl Into<String>) -> Self {
        self.reason = Some(reason.into());
        self.next_step = Some(next_step.into());
        self
    }
}

/// Availability of one attach method on this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct WayReport {
    /// Attach method.
    pub way: Way,
    /// Whether the method is available.
    pub usable: bool,
    /// Description of the method, or why it is unavailable.
    pub reason: String,
}
