//! Limits of consensus, and the timeouts that derive from [`Sensitivity`].
//!
//! Memory that they imply, for a voter: proposals 64 MiB at worst ([`PROPOSALS_MAX`] commands of
//! [`COMMAND_BYTES_MAX`]), requests of peers 64 MiB at worst, two images of the state (one being
//! sent or received, one being written), the store's cache.

use std::time::Duration;

/// The longest command, in bytes.
pub const COMMAND_BYTES_MAX: usize = 256 << 10;
/// Proposals of this voter's callers that wait for their answers; past it callers wait for a place.
/// As many questions of other voters' callers are served.
pub const PROPOSALS_MAX: usize = 256;
/// Log entries in one message.
pub const ENTRIES_MAX: u64 = 256;
/// Bytes of log entries in one message; one entry always goes.
pub const ENTRIES_BYTES_MAX: usize = 1 << 20;
/// Bytes of a snapshot in one message.
pub const SNAPSHOT_PART_BYTES: usize = 1 << 20;
/// The longest image of a state machine, in bytes.
pub const SNAPSHOT_BYTES_MAX: usize = 64 << 20;
/// The longest message between voters, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Requests of other voters' engines that are served at a time; past it the answer is "busy".
pub const SERVED_MAX: usize = 32;
/// Voters and learners of a cluster.
pub const MEMBERS_MAX: usize = 64;
/// The longest name or address of a member, in bytes.
pub const MEMBER_TEXT_MAX: usize = 256;
/// Applied log entries after which a snapshot is made and the log is cut.
pub const LOG_BEFORE_SNAPSHOT: u64 = 4096;
/// Log entries kept behind a snapshot, for members that are a little late.
pub const LOG_KEPT: u64 = 1024;
/// The store's cache, in bytes.
pub const STORE_CACHE_BYTES: usize = 8 << 20;
/// News that a voter tells at once, one after the other. A virtual machine's move takes about ten
/// entries within half a second, each of which waits until the one before is known.
pub const NEWS_AT_ONCE: u32 = 16;
/// How often it tells what is new past these: whoever hears of it looks at the whole state. After
/// each such pause without news one more is told at once again.
pub const NEWS_PAUSE: Duration = Duration::from_millis(20);
/// How long an orderly stop waits for the store to be let go.
pub const STOP_TIME_MAX: Duration = Duration::from_secs(10);

const _: () = assert!(ENTRIES_BYTES_MAX + COMMAND_BYTES_MAX + (64 << 10) <= MESSAGE_BYTES_MAX);
const _: () = assert!(SNAPSHOT_PART_BYTES + (64 << 10) <= MESSAGE_BYTES_MAX);
const _: () = assert!(MEMBERS_MAX * (2 * MEMBER_TEXT_MAX + 64) <= COMMAND_BYTES_MAX);

/// How soon a silent leader is given up: the one setting from which every time derives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sensitivity {
    /// A new leader about two seconds after the old one fell silent. For one rack.
    Fast,
    /// About four seconds: a host may hang for a moment without losing its roles.
    #[default]
    Normal,
    /// About ten seconds, for voters at different sites.
    Wide,
}

/// The times of a cluster. Members with different times, as during an upgrade, are safe, but may elect needlessly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Between two signs of life of a leader.
    pub heartbeat: Duration,
    /// The shortest and the longest time that a voter waits before it stands for election, counted
    /// from the end of `silence`.
    pub election: (Duration, Duration),
    /// A leader or a quorum that was not heard for so long counts as gone. Until then a voter helps
    /// no other candidate.
    pub silence: Duration,
    /// How long a proposal or a read is tried before its caller is told.
    pub patience: Duration,
    /// How long a snapshot may take to its receiver.
    pub snapshot: Duration,
    /// How long a witness waits for others to lead before it stands for election itself.
    pub rescue: Duration,
}

impl Timing {
    /// The times for a sensitivity.
    #[must_use]
    pub const fn of(sensitivity: Sensitivity) -> Self {
        let heartbeat = match sensitivity {
            Sensitivity::Fast => 200,
            Sensitivity::Normal => 400,
            Sensitivity::Wide => 1050,
        };
        Self {
            heartbeat: Duration::from_millis(heartbeat),
            election: (
                Duration::from_millis(heartbeat * 2),
                Duration::from_millis(heartbeat * 4),
            ),
            silence: Duration::from_millis(heartbeat * 4),
            patience: Duration::from_millis(heartbeat * 40),
            snapshot: Duration::from_millis(heartbeat * 100),
            rescue: Duration::from_millis(heartbeat * 20),
        }
    }
}
