//! Third-party copy: blocks that go from one LUN to another without passing through the initiator.
//!
//! EXTENDED COPY (both lengths of the list identifier) names segments: so many blocks of this LUN from
//! here, to that LUN there. The tokens of Windows' offloaded data transfer take two steps instead:
//! POPULATE TOKEN gives a token that stands for blocks of one LUN, WRITE USING TOKEN writes them to
//! another. What became of either is asked for by RECEIVE COPY RESULTS and its relatives.
//!
//! A copy is a task like any other, and has no way to a disk of its own: it sends *errands*, which are the
//! READ and WRITE commands that the initiator would have sent itself. [`Step::Copy`](crate::Step::Copy)
//! carries them. Whoever runs the task looks the LUN up in the map of the very session, begins the errand
//! against that unit's published state, and resumes the copy with the answer. So reservations, the epoch
//! gate, protection, medium, range and the rights of the map hold for a copy as they do for everybody, in the
//! turn that starts each operation; an errand takes its pass at the gate of its own LUN and gives it back
//! before the next one, so two copies in opposite directions never wait for each other.
//!
//! # Where the standards leave a choice
//!
//! - Segments from block device to block device (02h, 0Ah), LUNs by their identification descriptor (E4h) and
//!   the LUN that the command was sent to (FFFFh). Nothing is held for RECEIVE COPY DATA.
//! - A copy runs in the foreground; IMMED is refused.
//! - Overlapping ranges of one LUN end up as if the source had been read first.
//! - A segment whose length is not in whole blocks of the destination is filled up with zeros where its
//!   PAD bit asks for it, and refused otherwise; CAT is not offered. Offsets inside a block are refused.
//! - Holes of a thin source stay holes where the destination is thin, from [`limits::COPY_HOLE_BYTES`] on.
//! - A token is a point in time copy that is vulnerable to change: see [`token`].
//! - WRITE USING TOKEN ends well before an initiator loses patience, and tells how far it came.
//! - Where a nexus has not heard yet that a medium was changed, or that writes were lost, no copy touches the LUN
//!   on its behalf.

mod device;
mod errand;
mod extended;
mod list;
mod page;
mod results;
mod span;
pub mod token;
mod write;

pub use device::Device;
pub use errand::{Answer, Ask, Errand};
pub(crate) use extended::{Copying, extended};
pub(crate) use page::{operating_parameters, page};
pub(crate) use results::{Results, abort, data, failure, rod_information, status, status_short};
pub(crate) use token::{Populate, populate};
pub(crate) use write::write_using_token;

use crate::command::Status;
#[cfg(doc)]
use crate::limits;
use crate::sense::{Code, Key, Sense};
use crate::wire::{self, Writer};

/// 00/16 OPERATION IN PROGRESS
const IN_PROGRESS: Code = Code(0x0016);
/// 08/04 UNREACHABLE COPY TARGET: the initiator has no such LUN
const UNREACHABLE: Code = Code(0x0804);
/// 0D/01 THIRD PARTY DEVICE FAILURE: the LUN refused, or its disk failed
const DEVICE_FAILURE: Code = Code(0x0d01);
/// 0D/02 COPY TARGET DEVICE NOT REACHABLE: the LUN is not ready, or has no such blocks
const NOT_REACHABLE: Code = Code(0x0d02);
/// 0D/03 INCORRECT COPY TARGET DEVICE TYPE
const WRONG_TYPE: Code = Code(0x0d03);
/// 23/01 INVALID TOKEN OPERATION, UNSUPPORTED TOKEN TYPE
const TOKEN_TYPE: Code = Code(0x2301);
/// 23/04 INVALID TOKEN OPERATION, TOKEN UNKNOWN
const TOKEN_UNKNOWN: Code = Code(0x2304);
/// 23/06 INVALID TOKEN OPERATION, TOKEN REVOKED: what it stood for was written
const TOKEN_REVOKED: Code = Code(0x2306);
/// 26/06 TOO MANY TARGET DESCRIPTORS
const TOO_MANY_DEVICES: Code = Code(0x2606);
/// 26/07 UNSUPPORTED TARGET DESCRIPTOR TYPE CODE
const DEVICE_TYPE: Code = Code(0x2607);
/// 26/08 TOO MANY SEGMENT DESCRIPTORS
const TOO_MANY_SEGMENTS: Code = Code(0x2608);
/// 26/09 UNSUPPORTED SEGMENT DESCRIPTOR TYPE CODE
const SEGMENT_TYPE: Code = Code(0x2609);
/// 26/0A UNEXPECTED INEXACT SEGMENT
const INEXACT: Code = Code(0x260a);
/// 26/0B INLINE DATA LENGTH EXCEEDED
const INLINE_DATA: Code = Code(0x260b);
/// 26/0C INVALID OPERATION FOR COPY SOURCE OR DESTINATION
const INVALID_COPY: Code = Code(0x260c);
/// 26/0D COPY SEGMENT GRANULARITY VIOLATION
const GRANULARITY: Code = Code(0x260d);
/// 2F/02 COMMANDS CLEARED BY DEVICE SERVER: COPY OPERATION ABORT
const CLEARED: Code = Code(0x2f02);
/// 55/0D INSUFFICIENT RESOURCES TO CREATE ROD TOKEN
const NO_TOKEN: Code = Code(0x550d);

/// Where a copy ended, as the sense data say it.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Segment {
    /// Its number in the list, from 0.
    pub number: u16,
    /// The byte of its descriptor that is wrong, or that names the side that failed.
    pub byte: u16,
    /// What that LUN answered; told in the descriptor format alone, the fixed one has no place for it.
    pub forwarded: Option<Forwarded>,
}

/// What a LUN answered to an errand.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Forwarded {
    /// It is the destination; else the source.
    pub destination: bool,
    /// Its status.
    pub status: Status,
    /// Key and code of its sense data.
    pub sense: Option<(Key, Code)>,
}

impl Forwarded {
    /// A forwarded sense data descriptor (type 0Ch), with the sense data in the fixed format.
    pub(crate) fn descriptor(&self) -> Vec<u8> {
        let sense = self
            .sense
            .map(|(key, code)| Sense::new(key, code).to_bytes());
        let sense = sense.unwrap_or_default();
        let mut out = Writer::new();
        out.u8(0x0c)
            .u8(wire::len8(sense.len().saturating_add(2)))
            .u8(if self.destination { 2 } else { 1 })
            .u8(self.status as u8)
            .bytes(&sense);
        out.finish()
    }
}
