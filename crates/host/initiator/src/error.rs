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
    #[error("no path to the disk answered in time ({last})")]
    Unreachable {
        /// The last trouble of a path.
        last: String,
    },
    /// The command was sent once, its session is dead now, and its outcome was not told. It has
    /// happened or not, and it will not happen later.
    #[error("the session was lost, and whether the command was carried out is not known")]
    Unknown,
    /// A range outside the disk, or longer than a transfer may be. Nothing was done.
    #[error("the range is outside the disk, or longer than one transfer")]
    Range,
    /// Another host's reservation forbids it. Only of commands on reservations; anything else is
    /// fenced by that.
    #[error("another host's reservation forbids it")]
    Conflict,
    /// The blocks are not what COMPARE AND WRITE expected. Nothing was written.
    #[error("the blocks are not what they were expected to be")]
    Miscompare,
    /// The unit may not be written.
    #[error("the disk is write-protected")]
    ReadOnly,
    /// A thin unit has no space left.
    #[error("the disk has no space left behind it")]
    NoSpace,
    /// There is no medium.
    #[error("there is no medium")]
    NoMedium,
    /// The medium failed.
    #[error("the medium failed (sense {key:x}/{code:04x})")]
    Medium {
        /// Sense key.
        key: u8,
        /// Additional sense code and qualifier.
        code: u16,
    },
    /// Writes that were acknowledged earlier are lost; told once.
    #[error("the disk lost writes that it had acknowledged (deferred error, sense {code:04x})")]
    Deferred {
        /// Additional sense code and qualifier.
        code: u16,
    },
    /// The unit does not do this.
    #[error("the disk refuses the command (sense {key:x}/{code:04x})")]
    Refused {
        /// Sense key.
        key: u8,
        /// Additional sense code and qualifier.
        code: u16,
    },
    /// A status that means failure, more often than it is tried again.
    #[error("the command failed with status {status:#04x} again and again")]
    Status {
        /// SCSI status.
        status: u8,
    },
    /// The target broke the protocol again and again.
    #[error("the target's answers make no sense: {0}")]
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
        "there are {} attachments already; detach one first",
        limits::ATTACHMENTS_MAX
    )]
    TooMany,
    /// Two attachments with one initiator port would end each other's sessions for ever.
    #[error(
        "this initiator name and ISID are logged in to that target already; give each LUN of a target \
         an ISID of its own"
    )]
    InUse,
    /// The target refused on every path, for a reason that waiting does not mend.
    #[error("the target refused: {reason}")]
    Refused {
        /// What it said last.
        reason: String,
    },
    /// No path was ready in time.
    #[error("no path was ready in time: {last}")]
    Timeout {
        /// The last trouble of a path.
        last: String,
    },
    /// The unit is another one than the one that was expected.
    #[error("the LUN is {found}, and {expected} was expected; correct the LUN or the identity")]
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
    #[error("cannot connect to {portal}: {why}; check address, port, network and firewall")]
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
    #[error("{portal} did not answer in time; check that an iSCSI target listens there")]
    Timeout {
        /// Where.
        portal: std::net::SocketAddr,
    },
    /// It broke the protocol.
    #[error("{portal} does not speak iSCSI as it should: {why}")]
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
    #[error("shard {shard}: no reactor")]
    Reactor {
        /// Which.
        shard: usize,
        /// Why.
        source: ring::RingError,
    },
    /// A shard's thread could not be started.
    #[error("shard {shard}: no thread")]
    Thread {
        /// Which.
        shard: usize,
        /// Why.
        source: std::io::Error,
    },
}
