//! Status of attachments and of attach methods.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::Way;
use crate::disks::Known;

/// Where an attachment stands.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "AttachmentState")]
pub enum State {
    /// On its way up.
    Connecting,
    /// In use.
    Online,
    /// Taken offline, or not restored at start.
    Offline,
    /// It was in use, and no path answers now: I/O waits.
    WaitingForPaths,
    /// Another host has taken it over: dead until it is taken offline and online again.
    Fenced,
    /// Something stands against it.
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

/// A path of an attachment, and what went over it.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "AttachmentPath")]
pub struct Path {
    /// Portal that it uses now.
    pub portal: SocketAddr,
    /// Portal that it belongs to.
    pub home: SocketAddr,
    /// Its ISID.
    pub isid: String,
    /// Target portal group tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u16>,
    /// Its state, for people.
    pub state: String,
    /// In use.
    pub ready: bool,
    /// Asymmetric access state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<String>,
    /// Headers carry digests.
    pub header_digest: bool,
    /// Data carries digests.
    pub data_digest: bool,
    /// Mean time of a command in microseconds.
    pub latency_us: u64,
    /// Commands in flight.
    pub in_flight: usize,
    /// Commands that have ended.
    pub commands: u64,
    /// Bytes read.
    pub bytes_read: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Commands sent again.
    pub replays: u64,
    /// Times that it was lost.
    pub losses: u64,
    /// Its last trouble.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

/// How an attachment stands.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "AttachmentStatus")]
pub struct Status {
    /// Where.
    pub state: State,
    /// Why it is not in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// What to do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_step: Option<String>,
    /// How it becomes a block device.
    pub way: Way,
    /// The block device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<PathBuf>,
    /// The socket of the NBD export.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nbd: Option<PathBuf>,
    /// What is known of the unit, once it was reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<Known>,
    /// Its paths.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<Path>,
    /// Its process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// What could be better: memory that is not locked, a bound that an administrator has set.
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
                "its sessions were not logged out: the target may still carry out what was on its way \
                 there",
                "before another host uses it: once the target answers, bring the disk online here and \
                 take it offline again",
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

/// What is known of one way on this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct WayReport {
    /// The way.
    pub way: Way,
    /// It can be gone.
    pub usable: bool,
    /// Why, or why not.
    pub reason: String,
}
