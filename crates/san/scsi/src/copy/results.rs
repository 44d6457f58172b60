//! What became of copies, and the commands that ask.
//!
//! Kept for each nexus and unit, as list identifiers count there, until another copy takes the identifier, room is
//! needed, the unit is reset or the nexus is gone.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{IN_PROGRESS, token::Rod};
use crate::attention::NexusState;
use crate::command::{Response, Status};
use crate::job::Job;
use crate::limits;
use crate::opcodes::{Begun, Start};
use crate::sense::Sense;
use crate::wire::{self, Writer};

/// Units of a transfer count: bytes, MiB, blocks.
const BYTES: u8 = 0x00;
const MEBIBYTES: u8 = 0x02;
const BLOCKS: u8 = 0xf1;

/// COPY OPERATION STATUS: done; failed; done, but not all of it; under way in the foreground; ended by somebody.
const COMPLETED: u8 = 0x01;
const FAILED: u8 = 0x02;
const PARTLY: u8 = 0x04;
const RUNNING: u8 = 0x11;
const TERMINATED: u8 = 0x60;

/// Milliseconds after which it is worth asking again.
const ASK_AGAIN: u32 = 100;

/// The copies of a nexus at a unit.
#[derive(Debug, Default)]
pub(crate) struct Results(Mutex<Inside>);

#[derive(Debug, Default)]
struct Inside {
    last: u64,
    /// Oldest first.
    records: Vec<Record>,
}

/// One copy.
#[derive(Clone, Debug)]
struct Record {
    key: u64,
    identifier: Option<u32>,
    /// SERVICE ACTION of its command.
    action: u8,
    state: State,
    /// COPY OPERATION ABORT came for it.
    is_cancelled: bool,
    bytes: u64,
    blocks: u64,
    segments: u16,
    rod: Option<Arc<Rod>>,
}

#[derive(Clone, Debug)]
enum State {
    Running,
    /// It was aborted, or kept from going on.
    Terminated,
    /// With this; `true`: all of it was done.
    Ended(Status, Option<Sense>, bool),
}

impl Results {
    fn inside(&self) -> MutexGuard<'_, Inside> {
        // Nothing is done under the lock that could leave it half changed.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The unit was reset: what has ended is forgotten, and the rest once it has.
    pub(crate) fn forget(&self) {
        let mut inside = self.inside();
        let running = |record: &Record| matches!(record.state, State::Running);
        inside.records.retain(running);
        for record in &mut inside.records {
            record.identifier = None;
        }
    }

    fn find(&self, identifier: u32) -> Option<Record> {
        let inside = self.inside();
        let mut records = inside.records.iter();
        records
            .find(|record| record.identifier == Some(identifier))
            .cloned()
    }
}

/// A copy under way. Dropped without an end, it was aborted.
#[derive(Debug)]
pub(super) struct Entry {
    results: Arc<Results>,
    key: u64,
}

impl Entry {
    /// Enters a copy; one that has ended under the same identifier is forgotten.
    pub(super) fn open(
        results: &Arc<Results>,
        identifier: Option<u32>,
        action: u8,
    ) -> Result<Self, Response> {
        let mut inside = results.inside();
        let running = |record: &&Record| matches!(record.state, State::Running);
        let same = |record: &Record| identifier.is_some() && record.identifier == identifier;
        if inside.records.iter().filter(running).any(same) {
            return Err(Response::illegal(IN_PROGRESS));
        }
        if inside.records.iter().filter(running).count() >= limits::COPIES {
            return Err(Response::status(Status::TaskSetFull));
        }
        inside.records.retain(|record| !same(record));
        if inside.records.len() >= limits::COPY_RESULTS {
            let ended = inside.records.iter().position(|it| !running(&it));
            ended.map(|place| inside.records.remove(place));
        }
        inside.last = inside.last.wrapping_add(1);
        let key = inside.last;
        inside.records.push(Record {
            key,
            identifier,
            action,
            state: State::Running,
            is_cancelled: false,
            bytes: 0,
            blocks: 0,
            segments: 0,
            rod: None,
        });
        drop(inside);
        let results = Arc::clone(results);
        Ok(Self { results, key })
    }

    fn with<T>(&self, act: impl FnOnce(&mut Record) -> T) -> Option<T> {
        let mut inside = self.results.inside();
        let mut records = inside.records.iter_mut();
        records.find(|record| record.key == self.key).map(act)
    }

    /// So many bytes more, in blocks of the destination.
    pub(super) fn copied(&self, bytes: u64, block_size: u64) {
        self.with(|record| {
            record.bytes = record.bytes.saturating_add(bytes);
            record.blocks = record.bytes.div_ceil(block_size.max(1));
        });
    }

    /// One segment more.
    pub(super) fn segment(&self) {
        self.with(|record| record.segments = record.segments.saturating_add(1));
    }

    /// It gave a token.
    pub(super) fn token(&self, rod: &Arc<Rod>) {
        self.with(|record| record.rod = Some(Arc::clone(rod)));
    }

    /// Whether anything has been copied.
    pub(super) fn has_copied(&self) -> bool {
        self.with(|record| record.bytes > 0).unwrap_or(false)
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.with(|record| record.is_cancelled).unwrap_or(false)
    }

    /// It ends with this; `whole`: all that was asked for is done.
    pub(super) fn end(self, response: &Response, whole: bool) {
        let sense = response.sense.clone();
        self.with(|record| record.state = State::Ended(response.status, sense, whole));
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut inside = self.results.inside();
        for record in &mut inside.records {
            if record.key == self.key && matches!(record.state, State::Running) {
                record.state = State::Terminated;
            }
        }
        // Nobody can ask for it.
        let gone = |it: &Record| it.key == self.key && it.identifier.is_none();
        inside.records.retain(|record| !gone(record));
    }
}

/// The record that a command asks for, by a list identifier in byte 2: of one byte, or of four.
fn asked_for(start: &Start<'_>, state: &mut NexusState, long: bool) -> Result<Record, Response> {
    let identifier = match long {
        true => start.cdb.u32(2),
        false => u32::from(start.cdb.u8(2)),
    };
    let found = state.copies().find(identifier);
    found.ok_or_else(|| Response::invalid_cdb(2, Some(7)))
}

/// COPY OPERATION ABORT: the copy ends after the piece that is under way.
pub(crate) fn abort(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let record = asked_for(start, state, true)?;
    if !matches!(record.state, State::Running) {
        return Err(Response::invalid_cdb(2, Some(7)));
    }
    for other in &mut state.copies().inside().records {
        other.is_cancelled |= other.key == record.key;
    }
    Ok(Job::good())
}

/// RECEIVE COPY STATUS(LID1), once called COPY STATUS.
pub(crate) fn status_short(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let record = asked_for(start, state, false)?;
    let status = match &record.state {
        State::Running => 0,
        State::Ended(Status::Good, ..) => 1,
        State::Ended(..) | State::Terminated => 2,
    };
    let (units, count) = match u32::try_from(record.bytes) {
        Ok(bytes) => (BYTES, bytes),
        Err(_) => (
            MEBIBYTES,
            u32::try_from(record.bytes >> 20).unwrap_or(u32::MAX),
        ),
    };
    let mut out = Writer::new();
    out.u32(8)
        .u8(status)
        .u16(record.segments)
        .u8(units)
        .u32(count);
    Ok(Job::data(out.finish(), start.cdb.u32(10)))
}

/// RECEIVE COPY DATA: nothing is ever held.
pub(crate) fn data(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let long = start.cdb.u8(1) & 0x1f == 0x06;
    let record = asked_for(start, state, long)?;
    let mut out = match long {
        true => record.long(BYTES),
        false => Writer::new(),
    };
    if long {
        out.u32(0);
    }
    Ok(finished(out, start.cdb.u32(10)))
}

/// Writes how many bytes follow into the first four.
fn finished(mut out: Writer, allocation: u32) -> Job {
    out.pad_to(4);
    let len = wire::len32(out.after(4));
    out.set_u32(0, len);
    Job::data(out.finish(), allocation)
}

/// RECEIVE COPY FAILURE DETAILS(LID1), once called FAILED SEGMENT DETAILS: forgotten when all of it was taken.
pub(crate) fn failure(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let record = asked_for(start, state, false)?;
    let allocation = start.cdb.u32(10);
    let (status, sense) = match &record.state {
        State::Running => return Err(Response::invalid_cdb(2, Some(7))),
        State::Ended(Status::Good, ..) | State::Terminated => {
            return Ok(finished(Writer::new(), allocation));
        }
        State::Ended(status, sense, _) => (*status, sense.as_ref()),
    };
    let sense = sense.map(Sense::to_bytes).unwrap_or_default();
    let mut out = Writer::new();
    out.pad_to(56)
        .u8(status as u8)
        .u8(0)
        .u16(wire::len16(sense.len()))
        .bytes(&sense);
    if wire::len32(out.len()) <= allocation {
        let mut inside = state.copies().inside();
        inside.records.retain(|other| other.key != record.key);
    }
    Ok(finished(out, allocation))
}

/// RECEIVE COPY STATUS(LID4).
pub(crate) fn status(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let record = asked_for(start, state, true)?;
    Ok(finished(record.long(BYTES), start.cdb.u32(10)))
}

/// RECEIVE ROD TOKEN INFORMATION: the same with a count in blocks, and the token of a POPULATE TOKEN.
pub(crate) fn rod_information(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let record = asked_for(start, state, true)?;
    let mut out = record.long(BLOCKS);
    match record.rod.as_deref().and_then(Rod::token) {
        Some(token) => {
            let len = wire::len32(token.len().saturating_add(2));
            out.u32(len).u16(0).bytes(token)
        }
        None => out.u32(0),
    };
    Ok(finished(out, start.cdb.u32(10)))
}

impl Record {
    /// What the answers for long list identifiers have in common: 32 bytes and the sense data.
    fn long(&self, units: u8) -> Writer {
        let (status, delay) = match &self.state {
            State::Running => (RUNNING, ASK_AGAIN),
            State::Terminated => (TERMINATED, 0),
            State::Ended(Status::Good, _, true) => (COMPLETED, 0),
            State::Ended(Status::Good, _, false) => (PARTLY, 0),
            State::Ended(..) => (FAILED, 0),
        };
        let (completion, sense) = match &self.state {
            State::Ended(status, sense, _) => (*status as u8, sense.as_ref()),
            State::Running | State::Terminated => (0, None),
        };
        let sense = sense.map(Sense::to_bytes).unwrap_or_default();
        let count = if units == BLOCKS {
            self.blocks
        } else {
            self.bytes
        };
        let mut out = Writer::new();
        out.u32(0)
            .u8(self.action)
            .u8(status)
            .u16(self.segments)
            .u32(delay)
            .u8(completion)
            .u8(wire::len8(sense.len()))
            .u8(wire::len8(sense.len()))
            .u8(units)
            .u64(count)
            .u16(self.segments)
            .pad_to(32)
            .bytes(&sense);
        out
    }
}
