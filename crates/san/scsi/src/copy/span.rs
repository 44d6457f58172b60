//! One run of bytes on its way from one LUN to another, piece by piece.

use super::device::Device;
use super::errand::Errand;
use super::{DEVICE_FAILURE, Forwarded, INEXACT, NOT_REACHABLE, UNREACHABLE, WRONG_TYPE};
use crate::client;
use crate::command::{DataIn, Response, Status};
use crate::limits;
use crate::sense::{Code, Key};
use crate::unit::{Kind, Unit};

/// Where a run lies on one of its two LUNs.
#[derive(Clone, Debug)]
pub(super) struct Side {
    device: Device,
    lba: u64,
    block_size: u64,
    /// One past the last block.
    end: u64,
    thin: bool,
    /// Bytes that one command may move.
    most: u64,
    /// Bytes that one command may make zero.
    most_zero: u64,
}

impl Side {
    /// A place on a unit.
    pub(super) fn new(unit: &Unit, lba: u64) -> Result<Self, Code> {
        if unit.kind != Kind::Disk {
            return Err(WRONG_TYPE);
        }
        let block_size = u64::from(unit.block_size.max(1));
        Ok(Self {
            device: Device::of(unit),
            lba,
            block_size,
            end: unit.blocks,
            thin: unit.thin,
            most: u64::from(unit.limits.max_transfer_blocks).saturating_mul(block_size),
            most_zero: match unit.limits.max_write_same {
                0 => u64::MAX,
                blocks => blocks.saturating_mul(block_size),
            },
        })
    }

    pub(super) const fn block_size(&self) -> u64 {
        self.block_size
    }

    /// Bytes as blocks; a part of one counts.
    fn blocks(&self, bytes: u64) -> u64 {
        bytes.div_ceil(self.block_size.max(1))
    }

    /// The block at an offset from the start of the run, in bytes.
    fn at(&self, offset: u64) -> u64 {
        let blocks = offset.checked_div(self.block_size).unwrap_or(0);
        self.lba.saturating_add(blocks)
    }

    /// Whether so many bytes from here on lie inside the unit.
    fn holds(&self, bytes: u64) -> bool {
        let end = self.lba.checked_add(self.blocks(bytes));
        end.is_some_and(|end| end <= self.end)
    }
}

/// What keeps a run from being copied.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Wrong {
    pub(super) code: Code,
    pub(super) place: Place,
    /// What the LUN answered that failed.
    pub(super) forwarded: Option<Forwarded>,
}

/// What of a run is wrong.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Place {
    /// The run itself.
    Run,
    /// Its length.
    Amount,
    /// One of its LUNs.
    Source,
    Destination,
    /// Its blocks there.
    SourceBlocks,
    DestinationBlocks,
}

impl Wrong {
    pub(super) const fn new(code: Code, place: Place) -> Self {
        Self {
            code,
            place,
            forwarded: None,
        }
    }
}

/// Whether a last piece that is no whole block of the destination is filled up.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Rest {
    Refused,
    Padded,
}

/// What is under way.
#[derive(Clone, Copy, Debug)]
enum Work {
    Nothing,
    /// Is there data at the piece?
    Look,
    /// So many bytes.
    Read(u64),
    Write(u64),
    Zero(u64),
}

/// A run that is being copied.
#[derive(Debug)]
pub(super) struct Span {
    /// `None`: zeros.
    source: Option<Side>,
    destination: Side,
    bytes: u64,
    done: u64,
    /// From its end to its start, because the destination lies over the source's rest.
    backwards: bool,
    /// Up to here the source is known to have data, in bytes from the start.
    known: u64,
    work: Work,
    /// How often in a row a LUN was too busy.
    refusals: u32,
}

impl Span {
    /// Checks what can be checked before the first byte moves: what may not be half done.
    pub(super) fn new(
        source: Option<Side>,
        destination: Side,
        bytes: u64,
        rest: Rest,
    ) -> Result<Self, Wrong> {
        let whole = |side: &Side| bytes.is_multiple_of(side.block_size);
        let inexact = source.as_ref().is_some_and(|side| !whole(side));
        if inexact || !whole(&destination) && rest == Rest::Refused {
            return Err(Wrong::new(INEXACT, Place::Run));
        }
        if source.as_ref().is_some_and(|side| !side.holds(bytes)) {
            return Err(Wrong::new(NOT_REACHABLE, Place::SourceBlocks));
        }
        if !destination.holds(bytes) {
            return Err(Wrong::new(NOT_REACHABLE, Place::DestinationBlocks));
        }
        let backwards = source.as_ref().is_some_and(|source| {
            let end = source.lba.saturating_add(source.blocks(bytes));
            source.device == destination.device && (source.lba..end).contains(&destination.lba)
        });
        let thin = source.as_ref().is_some_and(|source| source.thin);
        Ok(Self {
            source,
            destination,
            bytes,
            done: 0,
            backwards,
            known: if thin { 0 } else { u64::MAX },
            work: Work::Nothing,
            refusals: 0,
        })
    }

    /// Blocks that both lie on, in bytes: pieces begin there.
    fn grain(&self) -> u64 {
        let source = self.source.as_ref().map_or(1, |side| side.block_size);
        source.max(self.destination.block_size)
    }

    /// Bytes of a block of the destination.
    pub(super) const fn block_size(&self) -> u64 {
        self.destination.block_size
    }

    /// What is left to do, at most `longest` of it, in whole grains unless it is the end: offset and bytes.
    fn piece(&self, longest: u64) -> (u64, u64) {
        let left = self.bytes.saturating_sub(self.done);
        let grains = longest.checked_div(self.grain()).unwrap_or(1).max(1);
        let len = left.min(grains.saturating_mul(self.grain()));
        (self.offset(len), len)
    }

    /// The piece that is read and written next.
    fn chunk(&self) -> (u64, u64) {
        let source = self.source.as_ref().map_or(u64::MAX, |side| side.most);
        let most = source.min(self.destination.most);
        let (offset, len) = self.piece(most.min(u64::from(limits::CHUNK_BYTES)));
        if self.backwards || self.known <= offset {
            return (offset, len);
        }
        // What follows may be a hole.
        (offset, len.min(self.known.saturating_sub(offset)))
    }

    /// Bytes that are made zero next, of so many that may be.
    fn zeros(&self, bytes: u64) -> u64 {
        let most = u64::from(limits::COPY_ZERO_BYTES).min(self.destination.most_zero);
        self.piece(bytes.min(most)).1
    }

    /// Where the next `len` bytes begin.
    fn offset(&self, len: u64) -> u64 {
        if self.backwards {
            self.bytes.saturating_sub(self.done).saturating_sub(len)
        } else {
            self.done
        }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.done >= self.bytes
    }

    /// What comes next; `None` when all is done.
    pub(super) fn next(&mut self) -> Option<Errand> {
        if self.is_done() {
            return None;
        }
        let Some(source) = &self.source else {
            return Some(self.zero(self.zeros(u64::MAX)));
        };
        let (offset, len) = self.chunk();
        if offset >= self.known {
            let errand = Errand::look(source.device.clone(), source.at(offset));
            self.work = Work::Look;
            return Some(errand);
        }
        Some(self.read(len))
    }

    fn read(&mut self, len: u64) -> Errand {
        self.work = Work::Read(len);
        // Without a source nothing is read.
        let source = self.source.as_ref().unwrap_or(&self.destination);
        let lba = source.at(self.offset(len));
        Errand::read(source.device.clone(), lba, narrow(source.blocks(len)))
    }

    fn write(&mut self, len: u64) -> Errand {
        self.work = Work::Write(len);
        let to = &self.destination;
        let blocks = to.blocks(len);
        let bytes = blocks.saturating_mul(to.block_size);
        let lba = to.at(self.offset(len));
        Errand::write(to.device.clone(), lba, narrow(blocks), narrow(bytes))
    }

    fn zero(&mut self, len: u64) -> Errand {
        self.work = Work::Zero(len);
        let to = &self.destination;
        let lba = to.at(self.offset(len));
        Errand::zero(to.device.clone(), lba, narrow(to.blocks(len)), to.thin)
    }

    /// The errand under way tells something of the source.
    pub(super) const fn is_reading(&self) -> bool {
        matches!(self.work, Work::Look | Work::Read(_))
    }

    /// Takes the answer to an errand; gives the one that has to follow it, whatever else is asked for, or the bytes that
    /// are copied by now.
    pub(super) fn answered(&mut self, response: &Response) -> Result<Progress, Wrong> {
        let work = std::mem::replace(&mut self.work, Work::Nothing);
        let busy = matches!(response.status, Status::Busy | Status::TaskSetFull);
        if busy && self.refusals < limits::COPY_REFUSALS {
            self.refusals = self.refusals.saturating_add(1);
            return Ok(Progress::Copied(0));
        }
        self.refusals = 0;
        if !response.is_good() {
            let destination = matches!(work, Work::Write(_) | Work::Zero(_));
            return Err(failed(response, destination));
        }
        Ok(match work {
            Work::Look => Progress::Next(self.seen(response)),
            Work::Read(len) => Progress::Next(self.write(len)),
            Work::Write(len) | Work::Zero(len) => {
                self.done = self.done.saturating_add(len);
                Progress::Copied(len)
            }
            Work::Nothing => Progress::Copied(0),
        })
    }

    /// Whether there is data where the next piece lies.
    fn seen(&mut self, response: &Response) -> Errand {
        let (offset, len) = self.chunk();
        let at = self.source.as_ref().map_or(0, |side| side.at(offset));
        let block_size = self.source.as_ref().map_or(1, Side::block_size);
        let run = match &response.data {
            DataIn::Inline(bytes) => client::lba_status(bytes, at).ok(),
            DataIn::None | DataIn::Buffer { .. } => None,
        };
        let run = run.and_then(|runs| runs.first().copied());
        // Who says nothing of use has data everywhere.
        let Some(run) = run else {
            self.known = u64::MAX;
            return self.read(len);
        };
        let blocks = u64::from(run.blocks).saturating_sub(at.saturating_sub(run.lba));
        let bytes = blocks.saturating_mul(block_size);
        let least = u64::from(limits::COPY_HOLE_BYTES);
        if self.backwards {
            return match run.mapped || bytes < len {
                true => self.read(len),
                false => self.zero(len),
            };
        }
        let left = self.bytes.saturating_sub(self.done);
        if !run.mapped && bytes >= least.min(left) {
            return self.zero(self.zeros(bytes));
        }
        let (_, sure) = self.piece(bytes.max(least));
        self.known = offset.saturating_add(sure);
        let (_, len) = self.chunk();
        self.read(len)
    }
}

/// How far a run has come.
#[derive(Debug)]
pub(super) enum Progress {
    Next(Errand),
    /// So many bytes more; none where a LUN was too busy, and the piece is to be begun anew.
    Copied(u64),
}

/// A count that the limits above keep far below 2^32.
fn narrow(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Why an errand failed, in the words of the copy.
fn failed(response: &Response, destination: bool) -> Wrong {
    let sense = response.sense.as_ref().map(|it| (it.key, it.code));
    let code = match sense {
        Some((_, Code::NO_SUCH_LUN)) => UNREACHABLE,
        Some((Key::NotReady, _) | (_, Code::LBA_RANGE)) => NOT_REACHABLE,
        _ => DEVICE_FAILURE,
    };
    let forwarded = Forwarded {
        destination,
        status: response.status,
        sense: sense.filter(|_| response.status == Status::CheckCondition),
    };
    Wrong {
        code,
        place: match destination {
            true => Place::Destination,
            false => Place::Source,
        },
        forwarded: Some(forwarded),
    }
}
