//! What can fail.

use thiserror::Error;

use crate::facts::Fence;
use crate::limits;

/// How an operation on a LUN failed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpError {
    /// The handle is dead: another host has taken the disk over. Attach anew to use it again.
    #[error("the disk was fenced: {0}")]
    Fenced(Fence),
    /// No path answered within the patience that was set. What was to be changed may be changed or
    /// not, and nothing else is changed until that is settled.
    #[error("I/O failed: no path to the disk within the timeout ({last})")]
    Unreachable {
        /// The last trouble of a path.
        last: String,
    },
    /// The command was sent once, its session is dead now, and its outcome was not told. It has
    /// happened or not, and it will not happen later.
    #[error("the session was lost; the outcome of the command is unknown")]
    Unknown,
    /// A range outside the disk, or longer than a transfer may be. Nothing was done.
    #[error("the I/O range is outside the disk or exceeds the maximum transfer length")]
    Range,
    /// Another host's reservation forbids it. Only of commands on reservations; anything else is
    /// fenced by that.
    #[error("reservation conflict: another host has reserved the disk")]
    Conflict,
    /// The blocks are not what COMPARE AND WRITE expected. Nothing was written.
    #[error("COMPARE AND WRITE miscompare: the blocks do not contain the expected data")]
    Miscompare,
    /// The unit may not be written.
    #[error("the disk is write-protected")]
    ReadOnly,
    /// A thin unit has no space left.
    #[error("the thin-provisioned disk is out of space; free space on the SAN")]
    NoSpace,
    /// There is no medium.
    #[error("no medium is present in the drive")]
    NoMedium,
    /// The medium failed.
    #[error("medium error on the disk (sense {key:x}/{code:04x})")]
    Medium {
        /// Sense key.
        key: u8,
        /// Additional sense code and qualifier.
        code: u16,
    },
    /// Writes that were acknowledged earlier are lost; told once.
    #[error(
        "the disk lost acknowledged writes (deferred error, sense {code:04x}); check its file systems"
    )]
    Deferred {
        /// Additional sense code and qualifier.
        code: u16,
    },
    /// The unit does not do this.
    #[error("the disk rejected the command (sense {key:x}/{code:04x})")]
    Refused {
        /// Sense key.
        key: u8,
        /// Additional sense code and qualifier.
        code: u16,
    },
    /// A status that means failure, more often than it is tried again.
    #[error("the command failed repeatedly with SCSI status {status:#04x}")]
    Status {
        /// SCSI status.
        status: u8,
    },
    /// The target broke the protocol again and again.
    #[error("protocol error from the target: {0}")]
    Protocol(String),
    /// The handle was detached, or its service stopped.
    #[error("the disk was detached")]
    Detached,
}

/// Why a LUN could not be attached, or a target not be asked.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttachError {
    /// What was asked for makes no sense.
    #[error("{0}")]
    Invalid(&'static str),
    /// As many attachments as there may be.
    #[error(
        "the limit of {} attachments is reached; disconnect a LUN first",
        limits::ATTACHMENTS_MAX
    )]
    TooMany,
    /// Two attachments with one initiator port would end each other's sessions for ever.
    #[error(
        "a session with this initiator name and ISID is already logged in to the target; use a different ISID for \
         each LUN of a target"
    )]
    InUse,
    /// The target refused on every path, for a reason that waiting does not mend.
    #[error("the target refused the connection: {reason}")]
    Refused {
        /// What it said last.
        reason: String,
    },
    /// No path was ready in time.
    #[error("timed out waiting for a path to the target: {last}")]
    Timeout {
        /// The last trouble of a path.
        last: String,
    },
    /// The unit is another one than the one that was expected.
    #[error(
        "the LUN identifies as {found}, expected {expected}; correct the LUN number or the expected identifier"
    )]
    OtherUnit {
        /// What it says it is.
        found: String,
        /// What was expected.
        expected: String,
    },
    /// A command on the way failed.
    #[error(transparent)]
    Operation(#[from] OpError),
    /// The service has stopped.
    #[error("the initiator service has stopped")]
    Stopped,
}

/// Why a portal could not be asked for its targets.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiscoverError {
    /// There is nobody.
    #[error("cannot connect to {portal}: {why}; check the address, port, network and firewall")]
    Connect {
        /// Where.
        portal: std::net::SocketAddr,
        /// What the system says.
        why: String,
    },
    /// The target refused the login.
    #[error("{portal} refused the discovery session: {why}")]
    Refused {
        /// Where.
        portal: std::net::SocketAddr,
        /// What it said.
        why: String,
    },
    /// It did not answer in time.
    #[error("discovery on {portal} timed out; check that an iSCSI target listens on that address")]
    Timeout {
        /// Where.
        portal: std::net::SocketAddr,
    },
    /// It broke the protocol.
    #[error("iSCSI protocol error from {portal}: {why}")]
    Protocol {
        /// Where.
        portal: std::net::SocketAddr,
        /// How.
        why: String,
    },
    /// The service has stopped.
    #[error("the initiator service has stopped")]
    Stopped,
}

/// Why the service did not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// Options out of their range.
    #[error("{0}")]
    Invalid(&'static str),
    /// A shard's reactor could not be made.
    #[error("cannot start the I/O driver of initiator shard {shard}")]
    Reactor {
        /// Which.
        shard: usize,
        /// Why.
        source: ring::RingError,
    },
    /// A shard's thread could not be started.
    #[error("cannot start the thread of initiator shard {shard}")]
    Thread {
        /// Which.
        shard: usize,
        /// Why.
        source: std::io::Error,
    },
}
