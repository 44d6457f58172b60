//! What callers ask of an initiator, what they are told, and the interface through which the
//! simulation drives one.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

/// What an operation is, as the checker sees it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// Reads blocks.
    Read {
        /// First block.
        lba: u64,
        /// Blocks.
        blocks: u64,
    },
    /// Writes blocks.
    Write {
        /// First block.
        lba: u64,
        /// Blocks.
        blocks: u64,
        /// Stable before it is answered.
        fua: bool,
    },
    /// Makes stable what was acknowledged.
    Flush,
    /// Raises a counter by COMPARE AND WRITE.
    Compare {
        /// Its block.
        lba: u64,
    },
    /// Registers the handle's key.
    Register,
    /// Reads the keys.
    ReadKeys,
    /// Reserves: write exclusive, registrants only.
    Reserve,
    /// Takes a key away; with it ends, or has ended, what its holder has under way.
    PreemptAndAbort {
        /// Whose key.
        host: usize,
        /// Of which handle.
        epoch: u32,
    },
}

impl Kind {
    /// Blocks it writes: first and count.
    #[must_use]
    pub const fn writes(self) -> Option<(u64, u64)> {
        match self {
            Self::Write { lba, blocks, .. } => Some((lba, blocks)),
            Self::Compare { lba } => Some((lba, 1)),
            _ => None,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read { lba, blocks } => write!(f, "r {lba}+{blocks}"),
            Self::Write { lba, blocks, fua } => {
                write!(f, "w {lba}+{blocks}{}", if *fua { " fua" } else { "" })
            }
            Self::Flush => f.write_str("flush"),
            Self::Compare { lba } => write!(f, "caw {lba}"),
            Self::Register => f.write_str("register"),
            Self::ReadKeys => f.write_str("keys"),
            Self::Reserve => f.write_str("reserve"),
            Self::PreemptAndAbort { host, epoch } => write!(f, "preempt h{host}e{epoch}"),
        }
    }
}

/// How an operation ended, as far as safety is concerned.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum End {
    /// Done.
    Ok,
    /// The handle is dead.
    Fenced,
    /// The comparison found a difference: nothing was written.
    Miscompare,
    /// Perhaps done, perhaps not; it does not happen any more.
    Unknown,
    /// Given up: perhaps done, perhaps not, and perhaps still to be.
    GivenUp,
    /// Of a flush: earlier writes may be lost.
    Lost,
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ok => "ok",
            Self::Fenced => "fenced",
            Self::Miscompare => "miscompare",
            Self::Unknown => "unknown",
            Self::GivenUp => "given-up",
            Self::Lost => "lost",
        })
    }
}

/// What an initiator is asked for.
#[derive(Clone, Debug)]
pub enum Request {
    /// READ
    Read {
        /// First block.
        lba: u64,
        /// Blocks.
        blocks: u32,
    },
    /// WRITE
    Write {
        /// First block.
        lba: u64,
        /// Whole blocks.
        data: Arc<[u8]>,
        /// Stable before it is answered.
        fua: bool,
    },
    /// SYNCHRONIZE CACHE
    Flush,
    /// COMPARE AND WRITE of one block.
    Compare {
        /// The block.
        lba: u64,
        /// What has to be there, then what is to be there.
        data: Arc<[u8]>,
    },
    /// REGISTER this key through every path; the handle is alive by it from then on.
    Register {
        /// The key.
        key: u64,
    },
    /// READ KEYS
    ReadKeys,
    /// RESERVE, write exclusive, registrants only.
    Reserve {
        /// Our key.
        key: u64,
    },
    /// PREEMPT AND ABORT, or PREEMPT where the target is trusted to drain before it answers that.
    PreemptAndAbort {
        /// Our key.
        key: u64,
        /// The key that goes.
        victim: u64,
    },
}

/// What comes of it.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// Data of a read.
    pub data: Vec<u8>,
    /// The registered keys; after a RESERVE that failed, the holder's key.
    pub keys: Vec<u64>,
}

/// A path's connection; an old name never means a new one.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct LinkId {
    /// The path.
    pub path: u8,
    /// Its connections are numbered.
    pub generation: u32,
}

/// What an initiator wants done.
#[derive(Debug)]
pub enum Action {
    /// Connect.
    Connect {
        /// As this link.
        link: LinkId,
        /// To this portal.
        portal: usize,
    },
    /// Close.
    Close {
        /// The link.
        link: LinkId,
        /// By an RST.
        abrupt: bool,
    },
    /// Tell a caller.
    Complete {
        /// The operation.
        ticket: u64,
        /// Its end.
        end: End,
        /// What came of it.
        answer: Answer,
    },
    /// For the trace.
    Note(String),
}

/// An initiator without I/O: one attachment of one logical unit.
pub trait Initiator: Send {
    /// A caller asks.
    fn submit(&mut self, now: Instant, ticket: u64, request: Request);
    /// [`Action::Connect`] succeeded.
    fn connected(&mut self, now: Instant, link: LinkId, entropy: [u8; 32]);
    /// Bytes came.
    fn received(&mut self, now: Instant, link: LinkId, bytes: &[u8]);
    /// A link is over, or did not come about.
    fn closed(&mut self, now: Instant, link: LinkId, why: &str);
    /// What is to be sent, once nothing is being sent on that link.
    fn take_output(&mut self, link: LinkId) -> Vec<u8>;
    /// Runs the clocks.
    fn tick(&mut self, now: Instant);
    /// When [`Initiator::tick`] is due.
    fn due(&self) -> Option<Instant>;
    /// What is to be done.
    fn next_action(&mut self) -> Option<Action>;
}
