//! What is asked of a unit, and how each kind of request may be sent again.

use std::ops::Range;
use std::time::Instant;

use iscsi::initiator::TaskId;
use ring::{Buffer, Pool, SharedBuffer};
use scsi::client;

use crate::error::OpError;
use crate::facts::Facts;
use crate::limits;

/// An operation. Blocks are logical blocks of the unit.
#[derive(Clone, Debug)]
pub enum Operation {
    /// READ(16) of whole blocks.
    Read {
        /// First block.
        lba: u64,
        /// Blocks, not 0.
        blocks: u32,
        /// Bytes of them.
        len: u32,
    },
    /// WRITE(16) of whole blocks.
    Write {
        /// First block.
        lba: u64,
        /// Blocks, not 0.
        blocks: u32,
        /// The data.
        data: SharedBuffer,
        /// Which part of them.
        range: Range<usize>,
        /// Stable before it ends.
        fua: bool,
    },
    /// SYNCHRONIZE CACHE of everything.
    Flush,
    /// COMPARE AND WRITE: `data` are the blocks to compare and then those to write.
    CompareAndWrite {
        /// First block.
        lba: u64,
        /// Blocks, not 0.
        blocks: u8,
        /// Twice `blocks` blocks.
        data: SharedBuffer,
        /// Stable before it ends.
        fua: bool,
    },
    /// Anything else.
    Command(Command),
    /// READ CAPACITY, and facts published anew.
    Rescan,
}

/// A command of the caller's own making.
#[derive(Clone, Debug)]
pub struct Command {
    /// The CDB.
    pub cdb: [u8; 16],
    /// Data that go out: all of them.
    pub data: Option<SharedBuffer>,
    /// Bytes that may come in.
    pub read_len: u32,
    /// How it may be sent again.
    pub class: Class,
    /// Whether a RESERVATION CONFLICT is its answer, and no fence: commands on reservations.
    pub conflict_is_answer: bool,
    /// The path it has to take; any where `None`.
    pub path: Option<u8>,
}

impl Command {
    /// A command that changes nothing and reads up to `read_len` bytes.
    #[must_use]
    pub const fn report(cdb: [u8; 16], read_len: u32) -> Self {
        Self {
            cdb,
            data: None,
            read_len,
            class: Class::Harmless,
            conflict_is_answer: false,
            path: None,
        }
    }
}

/// How a command may be sent again when its answer did not come.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Class {
    /// At once: done twice, or late, it does no harm (reads, flushes).
    Harmless,
    /// Only when the session that carried it is proven dead (writes): done twice in a row it does
    /// no harm, done late it does.
    Changing,
    /// Never: its outcome is told as unknown, once the session is proven dead.
    Once,
}

/// What came of an operation.
#[derive(Debug)]
pub enum Answer {
    /// Done.
    Done,
    /// What was read.
    Data(Buffer),
    /// Facts, read anew.
    Facts(std::sync::Arc<Facts>),
}

/// Where a request stands.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    /// To be sent, not before a moment.
    Waiting { not_before: Option<Instant> },
    /// Sent.
    InFlight {
        path: u8,
        task: TaskId,
        since: Instant,
    },
    /// Sent on a path whose session was lost, and whose end is not proven. `taken`: the target had
    /// said that it has the command.
    InDoubt {
        path: u8,
        taken: bool,
        lost: Instant,
    },
}

/// A request until its end.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) ticket: u64,
    pub(super) operation: Operation,
    pub(super) stage: Stage,
    /// Where read data go; as long as what was asked for.
    pub(super) buffer: Option<Buffer>,
    /// Bytes of it that have come in this attempt.
    pub(super) received: u32,
    /// Which attempt is in flight, of all that this core ever made; 0: none. What belongs to another
    /// one is not looked at.
    pub(super) attempt: u64,
    pub(super) tries: u8,
    pub(super) attentions: u16,
    /// Unit attentions for a changed access state, which never fail the request.
    pub(super) access_changes: u16,
    pub(super) backoffs: u32,
    pub(super) deadline: Option<Instant>,
    /// Of a flush: acknowledged writes were lost before it was answered (the sense code).
    pub(super) lost: Option<u16>,
    /// Of a flush: it went well, and what went over another path may be lost all the same.
    pub(super) unheard: bool,
    /// Changes that had been acknowledged when it was asked for.
    pub(super) changes: u64,
}

impl Request {
    pub(super) fn new(
        pool: &Pool,
        ticket: u64,
        operation: Operation,
        deadline: Option<Instant>,
    ) -> Self {
        let read_len = read_len(&operation);
        Self {
            ticket,
            operation,
            stage: Stage::Waiting { not_before: None },
            buffer: (read_len > 0).then(|| buffer(pool, read_len as usize)),
            received: 0,
            attempt: 0,
            tries: 0,
            attentions: 0,
            access_changes: 0,
            backoffs: 0,
            deadline,
            lost: None,
            unheard: false,
            changes: 0,
        }
    }

    pub(super) const fn class(&self) -> Class {
        match &self.operation {
            Operation::Read { .. } | Operation::Flush | Operation::Rescan => Class::Harmless,
            Operation::Write { .. } => Class::Changing,
            Operation::CompareAndWrite { .. } => Class::Once,
            Operation::Command(command) => command.class,
        }
    }

    pub(super) const fn path(&self) -> Option<u8> {
        match &self.operation {
            Operation::Command(command) => command.path,
            _ => None,
        }
    }

    pub(super) const fn conflict_is_answer(&self) -> bool {
        matches!(&self.operation, Operation::Command(command) if command.conflict_is_answer)
    }

    pub(super) fn cdb(&self) -> [u8; 16] {
        match &self.operation {
            Operation::Read { lba, blocks, .. } => client::read(*lba, *blocks),
            Operation::Write {
                lba, blocks, fua, ..
            } => client::write(*lba, *blocks, *fua),
            Operation::Flush => client::synchronize_cache(),
            Operation::CompareAndWrite {
                lba, blocks, fua, ..
            } => client::compare_and_write(*lba, *blocks, *fua),
            Operation::Command(command) => command.cdb,
            Operation::Rescan => client::read_capacity(32),
        }
    }

    pub(super) fn data(&self) -> Option<(SharedBuffer, Range<usize>)> {
        match &self.operation {
            Operation::Write { data, range, .. } => Some((data.clone(), range.clone())),
            Operation::CompareAndWrite { data, .. } => Some((data.clone(), 0..data.len())),
            Operation::Command(command) => {
                let data = command.data.as_ref()?;
                Some((data.clone(), 0..data.len()))
            }
            _ => None,
        }
    }

    pub(super) fn read_len(&self) -> u32 {
        read_len(&self.operation)
    }

    /// Whether all of the data have to come.
    pub(super) const fn is_whole(&self) -> bool {
        matches!(self.operation, Operation::Read { .. })
    }

    /// Bytes that go out.
    pub(super) fn write_len(&self) -> usize {
        match &self.operation {
            Operation::Write { range, .. } => range.len(),
            Operation::CompareAndWrite { data, .. } => data.len(),
            Operation::Command(command) => command.data.as_ref().map_or(0, |data| data.len()),
            _ => 0,
        }
    }
}

/// A buffer to read into. One of the pool may hold what it held before: only what was received is handed
/// on.
fn buffer(pool: &Pool, len: usize) -> Buffer {
    pool.take(len).unwrap_or_else(|| Buffer::zeroed(len))
}

fn read_len(operation: &Operation) -> u32 {
    match operation {
        Operation::Read { len, .. } => *len,
        Operation::Command(command) => command.read_len,
        Operation::Rescan => 32,
        _ => 0,
    }
}

/// Refuses what cannot be right, before anything is done.
pub(super) fn check(operation: &Operation, facts: Option<&Facts>) -> Result<(), OpError> {
    let (lba, blocks, len) = match operation {
        Operation::Read { lba, blocks, len } => (*lba, *blocks, *len as usize),
        Operation::Write {
            lba,
            blocks,
            data,
            range,
            ..
        } => {
            if data.get(range.clone()).is_none() {
                return Err(OpError::Range);
            }
            (*lba, *blocks, range.len())
        }
        Operation::CompareAndWrite {
            lba, blocks, data, ..
        } => (*lba, u32::from(*blocks), data.len() / 2),
        Operation::Command(command) => {
            let len = command.data.as_ref().map_or(0, |data| data.len());
            let max = limits::TRANSFER_BYTES_MAX;
            let fits = command.read_len <= max && len <= max as usize;
            return if fits { Ok(()) } else { Err(OpError::Range) };
        }
        Operation::Flush | Operation::Rescan => return Ok(()),
    };
    let Some(facts) = facts else {
        let fits = blocks > 0 && len <= limits::TRANSFER_BYTES_MAX as usize;
        return if fits { Ok(()) } else { Err(OpError::Range) };
    };
    let end = lba.checked_add(u64::from(blocks));
    let whole = len as u64 == u64::from(blocks) * u64::from(facts.block);
    let inside = end.is_some_and(|end| end <= facts.blocks);
    if blocks == 0 || !whole || !inside || len > facts.transfer_max as usize {
        return Err(OpError::Range);
    }
    Ok(())
}
