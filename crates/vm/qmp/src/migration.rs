//! Moves of a running machine to another QEMU, or into a file.

use serde::{Deserialize, Serialize};

use crate::command::{Done, commands};

/// The phase of a move.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// There is none.
    #[default]
    None,
    /// Connections are made.
    Setup,
    /// Memory is copied while the guest runs.
    Active,
    /// The guest stands still, all but the last of its state has gone, and [`Proceed`] is waited for.
    PreSwitchover,
    /// The state of its devices leaves.
    Device,
    /// It was called off and is being ended.
    Cancelling,
    /// It was called off.
    Cancelled,
    /// The guest runs over there.
    Completed,
    /// The guest runs on here.
    Failed,
    /// The guest's state has gone, and the other QEMU takes it in; what is still here of its memory will follow.
    PostcopyDevice,
    /// The guest runs over there, or may, and what is still here of its memory follows: first what it wants.
    PostcopyActive,
    /// The same, but the connection has broken: the guest stands still where it wants memory.
    PostcopyPaused,
    /// A new connection is being taken into use.
    PostcopyRecover,
    /// One that we do not know.
    #[serde(untagged)]
    Other(String),
}

impl Status {
    /// Nothing more comes of it.
    #[must_use]
    pub fn is_over(&self) -> bool {
        matches!(
            self,
            Self::None | Self::Cancelled | Self::Completed | Self::Failed
        )
    }

    /// The guest has changed over, and not all of its memory.
    #[must_use]
    pub fn is_split(&self) -> bool {
        matches!(
            self,
            Self::PostcopyDevice
                | Self::PostcopyActive
                | Self::PostcopyPaused
                | Self::PostcopyRecover
        )
    }
}

/// What has been copied.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Memory {
    /// All of it, in bytes.
    pub total: u64,
    /// Bytes that have travelled.
    pub transferred: u64,
    /// Bytes that have not.
    pub remaining: u64,
    /// The rate, in megabits a second.
    pub mbps: f64,
    /// Pages that the guest changes in a second.
    pub dirty_pages_rate: u64,
    /// Bytes of a page.
    pub page_size: u64,
    /// Passes over the memory so far, with the one that is under way.
    pub dirty_sync_count: u64,
    /// Of what has travelled, what did so after the guest.
    pub postcopy_bytes: u64,
}

/// How a move stands. Times are in milliseconds.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Progress {
    /// Its phase.
    pub status: Status,
    /// What is copied.
    pub ram: Memory,
    /// Since it began.
    pub total_time: u64,
    /// How long the guest stood still. Known once the move is completed.
    pub downtime: Option<u64>,
    /// How long it would stand still now.
    pub expected_downtime: Option<u64>,
    /// By how much its processors are slowed down, so that the copy gets ahead.
    pub cpu_throttle_percentage: u8,
    /// Why it failed.
    pub error_desc: Option<String>,
    /// Where a machine that waits for another's memory listens.
    pub socket_address: Vec<Address>,
}

/// An address at which memory is waited for.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default)]
pub struct Address {
    /// Its host.
    pub host: String,
    /// Its port, in decimal digits.
    pub port: String,
}

/// The answer to [`QueryMemory`].
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct MemorySize {
    /// What it was started with, in bytes.
    pub base_memory: u64,
}

/// What a QEMU may do in a move.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ability {
    /// Tells by events how it goes.
    Events,
    /// Waits for [`Proceed`] with the guest standing still.
    PauseBeforeSwitchover,
    /// Touches no disk before the guest runs over there.
    LateBlockActivate,
    /// Slows the guest down where the copy does not get ahead.
    AutoConverge,
    /// Several connections.
    Multifd,
    /// Of pages that have gone before only the differences go.
    Xbzrle,
    /// The guest may change over before all its memory has, see [`StartPostcopy`].
    PostcopyRam,
}

/// One that is to be used, or not.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
pub struct Choice {
    /// Which.
    pub capability: Ability,
    /// Whether.
    pub state: bool,
}

/// What a connection that died may be known by: that of a move.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Instance {
    /// The move's.
    Migration,
}

commands! {
    /// How the move stands.
    "query-migrate" QueryProgress {} -> Progress;
    /// Chooses what is used; both ends need the same.
    "migrate-set-capabilities" Choose {
        /// Those that are not named stay as they are.
        capabilities: Vec<Choice>
    } -> Done;
    /// Waits for another QEMU, in one that was started for that.
    "migrate-incoming" Receive {
        /// Such as `tcp:ADDRESS:PORT`, or `fd:NAME`.
        uri: String
    } -> Done;
    /// Begins a move.
    "migrate" Send {
        /// See [`Receive`].
        uri: String
    } -> Done;
    /// Goes on where a move waits with its guest standing still.
    "migrate-continue" Proceed {
        /// The current state, [`WAITS`] or [`CANCELLING`]; otherwise the command is refused.
        state: &'static str
    } -> Done;
    /// Has the guest change over now; what is left of its memory follows. It waits for [`Proceed`] first, as any other.
    "migrate-start-postcopy" StartPostcopy {} -> Done;
    /// How much memory the machine has.
    "query-memory-size-summary" QueryMemory {} -> MemorySize;
    /// Calls the move off: the guest runs on here.
    "migrate_cancel" Cancel {} -> Done;
    /// Takes an object away, such as a key.
    "object-del" Remove {
        /// Its name.
        id: String
    } -> Done;
    /// Sets what follows; what is none stays as it is.
    "migrate-set-parameters" Tune {
        /// How long the guest may stand still, in milliseconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        downtime_limit: Option<u64>,
        /// Bytes a second; 0 for no limit.
        #[serde(skip_serializing_if = "Option::is_none")]
        max_bandwidth: Option<u64>,
        /// The same for what follows a guest.
        #[serde(skip_serializing_if = "Option::is_none")]
        max_postcopy_bandwidth: Option<u64>,
        /// Connections with [`Ability::Multifd`].
        #[serde(skip_serializing_if = "Option::is_none")]
        multifd_channels: Option<u8>,
        /// Bytes of pages that are remembered to find differences: a power of two.
        #[serde(skip_serializing_if = "Option::is_none")]
        xbzrle_cache_size: Option<u64>,
        /// The most that the guest is slowed down, in percent.
        #[serde(skip_serializing_if = "Option::is_none")]
        max_cpu_throttle: Option<u8>,
        /// The object with the keys of its connections.
        #[serde(skip_serializing_if = "Option::is_none")]
        tls_creds: Option<String>
    } -> Done;
}

impl Tune {
    /// Sets nothing but how long the guest may stand still, in milliseconds.
    #[must_use]
    pub const fn standstill(downtime_limit: u64) -> Self {
        Self {
            downtime_limit: Some(downtime_limit),
            max_bandwidth: None,
            max_postcopy_bandwidth: None,
            multifd_channels: None,
            xbzrle_cache_size: None,
            max_cpu_throttle: None,
            tls_creds: None,
        }
    }
}

/// Ends connections that nobody answers on. QEMU itself may wait for them.
#[derive(Clone, Debug, Serialize)]
pub struct Cut {
    /// Whose.
    pub instances: Vec<Instance>,
}

impl crate::Command for Cut {
    const NAME: &'static str = "yank";
    type Answer = Done;
    const AT_ONCE: bool = true;
}

/// What both ends of a move know beforehand: a key of this move alone.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct AddKey {
    qom_type: &'static str,
    /// The object's name, for [`Tune::tls_creds`].
    pub id: String,
    /// Where the file `keys.psk` lies.
    pub dir: String,
    /// Which of its keys the client shows; the server takes any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// Which end this is.
    pub endpoint: Endpoint,
    /// The ciphers, in GnuTLS's words.
    pub priority: &'static str,
}

/// AES with 128 bits first: processors do it twice as fast as what GnuTLS prefers by itself.
const CIPHERS: &str = "NORMAL:-CIPHER-ALL:+AES-128-GCM:+AES-256-GCM:+CHACHA20-POLY1305";

/// The end of a connection with TLS.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Endpoint {
    /// Which connects: that of the machine that moves.
    Client,
    /// Which listens.
    Server,
}

impl AddKey {
    /// A key in a directory.
    #[must_use]
    pub fn new(id: &str, dir: &str, username: &str, endpoint: Endpoint) -> Self {
        Self {
            qom_type: "tls-creds-psk",
            id: id.to_owned(),
            dir: dir.to_owned(),
            username: (endpoint == Endpoint::Client).then(|| username.to_owned()),
            endpoint,
            priority: CIPHERS,
        }
    }
}

impl crate::Command for AddKey {
    const NAME: &'static str = "object-add";
    type Answer = Done;
}

/// What [`Proceed`] names.
pub const WAITS: &str = "pre-switchover";

/// The state that [`Proceed`] names to wake a cancelled migration.
pub const CANCELLING: &str = "cancelling";
