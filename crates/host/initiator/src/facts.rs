//! What is known of a unit and its paths, and what happens to them.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use scsi::client::GroupState;
use thiserror::Error;

use crate::config::Isid;

/// What the unit says of itself.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Facts {
    /// Its name: `naa.…`, `eui.…`, `t10.…`; the serial number where it has none of these.
    pub identity: String,
    /// Unit serial number.
    pub serial: String,
    /// Vendor.
    pub vendor: String,
    /// Product.
    pub product: String,
    /// Revision.
    pub revision: String,
    /// SCSI device type: 0 disk, 5 optical drive.
    pub device_type: u8,
    /// Logical blocks.
    pub blocks: u64,
    /// Bytes of a logical block.
    pub block: u32,
    /// Bytes of a physical block.
    pub physical_block: u32,
    /// Bytes of one transfer at most.
    pub transfer_max: u32,
    /// Whether blocks may be without space.
    pub thin: bool,
    /// Whether blocks without space read as zeros.
    pub unmapped_is_zero: bool,
    /// UNMAP is done: blocks and runs of one command at most; `None`: it is not.
    pub unmap: Option<(u32, u32)>,
    /// Blocks of one WRITE SAME at most; `None`: it is not known to be done.
    pub write_same_max: Option<u64>,
    /// Whether WRITE SAME may give space back.
    pub write_same_unmaps: bool,
    /// Blocks of one COMPARE AND WRITE at most; 0: it is not done.
    pub compare_and_write_max: u8,
    /// Whether acknowledged writes are volatile until a flush.
    pub write_cache: bool,
    /// Whether the unit may not be written.
    pub read_only: bool,
}

impl Facts {
    /// Size in bytes.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.blocks * self.block as u64
    }
}

/// Why a handle is dead for good.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum Fence {
    /// A command met RESERVATION CONFLICT.
    #[error("another host has reserved the disk (reservation conflict)")]
    Conflict,
    /// Another host has removed our registration.
    #[error("another host removed this host's registration (registrations preempted)")]
    RegistrationPreempted,
    /// Another host has taken our reservation.
    #[error("another host or the target removed the reservation (reservations preempted)")]
    ReservationPreempted,
    /// A command met RESERVATION CONFLICT after its portal had moved to another portal group.
    #[error(
        "the target's portal moved from portal group {from} to group {to}, where this host's reservation key is not registered"
    )]
    PortalGroupChanged {
        /// The group in which the path was registered.
        from: u16,
        /// The portal's new group.
        to: u16,
    },
    /// Our registration is not there any more.
    #[error("this host's reservation key is no longer registered")]
    KeyMissing,
    /// Its own user has ended it, at once and whatever was in flight.
    #[error("this host gave up access to the disk")]
    GivenUp,
}

/// Where a path stands.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PathState {
    /// No connection; tried again by itself.
    Down,
    /// Connecting or logging in.
    Connecting,
    /// Logged in; being asked whether it may be used.
    Proving,
    /// In use.
    Ready,
    /// It does not answer at the moment.
    Suspect,
    /// Its nexus is not registered, while others of this handle are: not used for I/O.
    Unregistered,
    /// Being logged out, to come back.
    Draining,
    /// Closed for good.
    Closed,
}

impl fmt::Display for PathState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Down => "down",
            Self::Connecting => "connecting",
            Self::Proving => "proving",
            Self::Ready => "ready",
            Self::Suspect => "suspect",
            Self::Unregistered => "unregistered",
            Self::Draining => "draining",
            Self::Closed => "closed",
        })
    }
}

/// A path as it stands, and what went over it since the handle was made.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PathStatus {
    /// Its number.
    pub path: u8,
    /// Portal that it uses now.
    pub portal: SocketAddr,
    /// Portal that it belongs to.
    pub home: SocketAddr,
    /// Its ISID.
    pub isid: Isid,
    /// Target portal group tag, once known.
    pub group: Option<u16>,
    /// State.
    pub state: PathState,
    /// Asymmetric access state, where the unit has such.
    pub access: Option<GroupState>,
    /// Whether headers and data carry digests.
    pub digests: (bool, bool),
    /// Mean time of a command, weighted to the last ones.
    pub latency: Duration,
    /// Commands in flight.
    pub in_flight: usize,
    /// Commands that have ended.
    pub commands: u64,
    /// Bytes read.
    pub bytes_read: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Commands sent again over this or another path.
    pub replays: u64,
    /// Times that it was lost.
    pub losses: u64,
    /// The last trouble.
    pub trouble: Option<String>,
}

/// What happens to an attachment; for logs, events and whoever waits.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum LunEvent {
    /// A path is in use.
    PathReady {
        /// Which.
        path: u8,
        /// Over which portal.
        portal: SocketAddr,
    },
    /// A path is lost, or could not be had.
    PathDown {
        /// Which.
        path: u8,
        /// Over which portal.
        portal: SocketAddr,
        /// Why.
        why: String,
        /// Whether the target refused for a reason that time alone rarely mends.
        refused: bool,
    },
    /// Nothing can be done until a path comes back.
    AllPathsDown,
    /// The handle is dead.
    Fenced(Fence),
    /// Facts are known, or have changed: it grew, its protection changed.
    Facts(Arc<Facts>),
    /// A path leads to another unit than the others, or than what was expected.
    OtherUnit {
        /// Which.
        path: u8,
        /// What it leads to.
        found: String,
        /// What was expected.
        expected: String,
    },
    /// Access states of target port groups have changed.
    AccessChanged {
        /// Which path.
        path: u8,
        /// Its state now.
        access: GroupState,
    },
    /// The unit told something else (additional sense code and qualifier).
    Attention {
        /// On which path.
        path: u8,
        /// Code.
        code: u16,
    },
    /// The unit lost writes that it had acknowledged; the next flush fails.
    Deferred {
        /// Additional sense code and qualifier.
        code: u16,
    },
    /// The unit was reset through a path, to prove what another one left behind dead.
    UnitReset {
        /// Which path.
        path: u8,
    },
    /// A permanent redirection is followed until the handle is made anew.
    Moved {
        /// Which path.
        path: u8,
        /// Where to.
        portal: SocketAddr,
    },
    /// All sessions are logged out.
    Closed,
}
