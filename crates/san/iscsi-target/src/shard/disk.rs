//! Disk operations of commands: the pass at the unit's gate, the request, what came back.
//!
//! Every check that leads to the disk happens in the turn that starts the operation.

use std::sync::Arc;

use disk::{DiskError, Extent, Reply as DiskReply, Request};
use iscsi::target::TaskAttribute;
use lun::gate::{Claim, Entry, Grant, Waiter};
use lun::{LogicalUnit, Stack, count};
use ring::Buffer;
use scsi::{DiskOp, DiskResult, Fault, Footprint, Nexus, Response, Resume, Status, Step};

use super::command::{Phase, Running, key_of, parts_of};
use super::order::Held;
use super::session::Recorded;
use super::{Finished, Shard};
use crate::message::ControlRequest;
use crate::notice::Notice;

/// What is on the disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct OnDisk {
    /// Bytes asked for.
    len: usize,
    /// The write has the task's own buffer.
    lent: bool,
}

impl Shard {
    /// Gets a pass first, then runs.
    pub(super) fn admit(&mut self, index: usize, op: DiskOp) {
        let running = &self.running[index];
        if running.pass.is_some() {
            return self.start_disk(index, op);
        }
        if running.is_in_line && !self.has_turn(index) {
            self.running[index].phase = Phase::InLine(Held::Disk(op));
            return;
        }
        let claim = match running.task.footprint() {
            _ if running.attribute == TaskAttribute::Ordered => Claim::All,
            Footprint::None => Claim::None,
            Footprint::Shared(first, more) => Claim::Shared(first, more),
            Footprint::Exclusive(lba, blocks) => Claim::Exclusive(lba, blocks),
        };
        match self.enter_gate(index, claim) {
            Entry::Granted(pass) => {
                self.running[index].pass = Some(pass);
                self.start_disk(index, op);
            }
            Entry::Queued => self.running[index].phase = Phase::Queued(Held::Disk(op)),
            Entry::Full => self.finish(index, &Response::status(Status::TaskSetFull)),
        }
    }

    pub(super) fn enter_gate(&mut self, index: usize, claim: Claim) -> Entry {
        let running = &self.running[index];
        let waiter = Waiter {
            shard: self.index,
            key: key_of(index, running.generation),
        };
        let is_first = running.attribute == TaskAttribute::HeadOfQueue;
        let initiator = &running.shared.nexus.initiator;
        let entry = running.unit.gate.enter(claim, waiter, initiator, is_first);
        if running.is_in_line && !matches!(entry, Entry::Full) {
            self.reached_gate(index);
        }
        entry
    }

    pub(super) fn take_grants(&mut self) {
        // Those that come meanwhile are for the next turn.
        for _ in 0..self.board.grants() {
            let Some(Grant { waiter, pass }) = self.board.take_grant() else {
                return;
            };
            let (index, generation) = parts_of(waiter.key);
            let current = self
                .running
                .get_mut(index)
                .filter(|r| r.generation == generation);
            let Some(running) = current else {
                tracing::error!("internal error: a queue slot was granted to an unknown command");
                continue;
            };
            running.pass = Some(pass);
            if running.aborted {
                self.end_aborted(index);
                continue;
            }
            let Phase::Queued(held) = std::mem::replace(&mut running.phase, Phase::Stepping) else {
                tracing::error!(
                    "internal error: a queue slot was granted to a command that was not queued"
                );
                continue;
            };
            self.go_on_past_gate(index, held);
        }
    }

    /// After a wait: does what was allowed then still hold?
    pub(super) fn recheck(&mut self, index: usize, op: DiskOp) {
        let running = &self.running[index];
        let checked = running
            .task
            .recheck(&running.unit.published(), &running.shared.nexus);
        match checked {
            Ok(()) => self.start_disk(index, op),
            Err(response) => self.finish(index, &response),
        }
    }

    fn start_disk(&mut self, index: usize, op: DiskOp) {
        let running = &mut self.running[index];
        if running.is_rerouted() {
            return self.hold(index, false);
        }
        let unit = running.unit.published();
        if op.is_volatile() && unit.volatile_cache && !running.recorded {
            drop(unit);
            return self.record(index, op);
        }
        let opened = running.unit.stack();
        let Some(disk) = opened.as_deref().map(Stack::top) else {
            return self.finish(index, &Response::fault(Fault::NotReady, op.writes()));
        };
        let block = unit.block_size;
        unit.note_write(&op);
        drop(unit);
        let buffer = match running.buffer_bytes(&op, block) {
            0 => None,
            len => match self.take_buffer(index, len) {
                None => return self.finish(index, &Response::status(Status::TaskSetFull)),
                buffer => buffer,
            },
        };
        // What takes many steps (WRITE SAME, GET LBA STATUS, copies) takes a turn for each, so that others come between.
        let running = &mut self.running[index];
        let has_few_steps = matches!(op, DiskOp::Read { .. } | DiskOp::Write { .. })
            && running.part.errand_of().is_none();
        let Some((request, len, lent)) = running.request(op, block, buffer) else {
            return self.finish(index, &Response::status(Status::TaskSetFull));
        };
        running.phase = Phase::Disk(OnDisk { len, lent });
        let key = key_of(index, running.generation);
        let answer = if has_few_steps {
            disk.at_once(request)
        } else {
            Err(request)
        };
        match answer {
            Ok(result) => self.disk_done(key, result),
            Err(request) => {
                let execution = disk.execute(&self.io, request);
                self.reactor.spawn(key, execution);
            }
        }
    }

    /// From a cache that a power cut empties, no write may be acknowledged before its nexus is
    /// recorded beside the device. One request does for all writes of the nexus that come meanwhile.
    fn record(&mut self, index: usize, op: DiskOp) {
        let running = &mut self.running[index];
        let session = self.sessions.get_mut(running.session);
        let recorded = session.and_then(|session| session.recorded_on(&running.unit));
        let waits = match recorded {
            Some(Recorded::Yes) => {
                running.recorded = true;
                return self.start_disk(index, op);
            }
            Some(Recorded::Asked) => true,
            Some(recorded) => {
                let request = running.unit.place().map(|place| ControlRequest::Record {
                    place,
                    unit: Arc::clone(&running.unit),
                    nexus: running.shared.nexus.clone(),
                    shard: self.index,
                });
                let asked = request.is_some_and(|it| self.links.control.try_send(it).is_ok());
                if asked {
                    *recorded = Recorded::Asked;
                }
                asked
            }
            // The LUN left its map.
            None => false,
        };
        if waits {
            running.phase = Phase::Recording(op);
        } else {
            self.finish(index, &Response::status(Status::Busy));
        }
    }

    /// The writes of a nexus that waited for the note go on, or fail with it.
    pub(super) fn recorded(
        &mut self,
        unit: &Arc<LogicalUnit>,
        nexus: &Nexus,
        result: &Result<(), Response>,
    ) {
        for (_, session) in &mut self.sessions {
            if session.shared.nexus == *nexus
                && let Some(recorded) = session.recorded_on(unit)
            {
                *recorded = result.as_ref().map_or(Recorded::No, |()| Recorded::Yes);
            }
        }
        let waits = |running: &Running| {
            matches!(running.phase, Phase::Recording(_))
                && Arc::ptr_eq(&running.unit, unit)
                && running.shared.nexus == *nexus
        };
        for index in self.tasks_where(waits) {
            // Gone where its end was part of what an earlier one led to.
            let Some(running) = self.running.get_mut(index).filter(|it| waits(it)) else {
                continue;
            };
            let Phase::Recording(op) = std::mem::replace(&mut running.phase, Phase::Stepping)
            else {
                continue;
            };
            match result {
                Ok(()) => {
                    running.recorded = true;
                    self.recheck(index, op);
                }
                Err(response) => self.finish(index, response),
            }
        }
    }

    pub(super) fn disk_done(&mut self, key: u64, result: Finished) {
        let (index, generation) = parts_of(key);
        let current = self
            .running
            .get_mut(index)
            .filter(|r| r.generation == generation);
        let Some(running) = current else {
            tracing::error!("internal error: a disk operation completed for an unknown command");
            return;
        };
        let phase = std::mem::replace(&mut running.phase, Phase::Stepping);
        if let Phase::Forwarded(mailbox) = &phase {
            return self.responded(index, mailbox);
        }
        let Phase::Disk(on_disk) = phase else {
            tracing::error!("internal error: a disk operation completed that was never started");
            return;
        };
        if let (Err(DiskError::Busy), Some(shared)) = (&result, &running.unit.shared) {
            // This gateway is fenced, or about to be.
            shared.set_failed(true);
            if !running.aborted {
                return self.hold(index, true);
            }
        }
        if running.aborted {
            return self.end_aborted(index);
        }
        let counts = running.unit.counters.of(self.index);
        let step = match result {
            Ok(DiskReply::Read(buffer)) => {
                count(&counts.reads, 1);
                count(&counts.bytes_read, on_disk.len as u64);
                let buffer = buffer.share();
                let bytes = buffer.get(..on_disk.len).unwrap_or_default();
                let step = running.advance(DiskResult::Read(bytes));
                running.last_read = Some(buffer);
                step
            }
            Ok(DiskReply::Written(buffer)) => {
                count(&counts.writes, 1);
                count(&counts.bytes_written, on_disk.len as u64);
                if on_disk.lent {
                    running.data_out = Some(buffer);
                }
                running.advance(DiskResult::Done)
            }
            Ok(DiskReply::Done) => running.advance(DiskResult::Done),
            Ok(DiskReply::Status { mapped, len }) => {
                let blocks = len / running.block_size();
                running.advance(DiskResult::Status { mapped, blocks })
            }
            Err(error) => {
                count(&counts.errors, 1);
                if running.task.way() == scsi::Way::Writing {
                    count(&counts.write_errors, 1);
                }
                let fault = fault_of(error, running.block_size());
                let step = running.advance(DiskResult::Failed(fault));
                let unit = Arc::clone(&running.unit);
                self.tell_of(&unit, error);
                step
            }
        };
        self.step(index, step);
    }

    fn tell_of(&self, unit: &LogicalUnit, error: DiskError) {
        let device = unit.name.clone();
        let notice = match error {
            DiskError::NoSpace => Notice::NoSpace { device },
            DiskError::OutOfRange
            | DiskError::ReadOnly
            | DiskError::Busy
            | DiskError::Unsupported => return,
            DiskError::Medium { .. } | DiskError::Gone | DiskError::Io { .. } => {
                Notice::DiskError {
                    device,
                    error: error.to_string(),
                }
            }
        };
        self.links.shared.tell(notice);
    }
}

impl Running {
    fn advance(&mut self, result: DiskResult<'_>) -> Step {
        let unit = self.unit.published();
        self.task
            .resume(Resume::Disk(result), &unit, &self.shared.nexus)
    }

    /// Bytes of a logical block; never 0.
    fn block_size(&self) -> u64 {
        u64::from(self.unit.published().block_size).max(1)
    }

    /// Bytes of a fresh buffer that an operation needs: reads, patterns, and writes that do not
    /// begin at the start of the task's own data.
    fn buffer_bytes(&self, op: &DiskOp, block: u32) -> usize {
        match op {
            DiskOp::Read { blocks, .. } | DiskOp::WritePattern { blocks, .. } => {
                bytes_of(*blocks, block)
            }
            DiskOp::Write {
                blocks,
                data_offset,
                ..
            } if *data_offset > 0 => bytes_of(*blocks, block),
            DiskOp::Write { .. }
            | DiskOp::Zero { .. }
            | DiskOp::Flush
            | DiskOp::Unmap(_)
            | DiskOp::Status { .. } => 0,
        }
    }

    /// The disk request for an operation, the bytes it moves, and whether it carries the task's own
    /// data-out buffer. `buffer` has [`Running::buffer_bytes`] bytes. `None`: the task asks for
    /// more than it has, which it does not.
    fn request(
        &mut self,
        op: DiskOp,
        block: u32,
        buffer: Option<Buffer>,
    ) -> Option<(Request, usize, bool)> {
        let wide = u64::from(block);
        Some(match op {
            DiskOp::Read { lba, blocks } => {
                let len = bytes_of(blocks, block);
                let request = Request::Read {
                    offset: lba * wide,
                    len,
                    buffer: buffer?,
                };
                (request, len, false)
            }
            DiskOp::Write {
                lba,
                blocks,
                data_offset,
                fua,
                atomic,
            } => {
                let len = bytes_of(blocks, block);
                let lent = buffer.is_none();
                let request = Request::Write {
                    offset: lba * wide,
                    len,
                    buffer: self.data_to_write(buffer, data_offset as usize, len)?,
                    fua,
                    atomic,
                };
                (request, len, lent)
            }
            DiskOp::WritePattern {
                lba,
                blocks,
                pattern,
                fua,
            } => {
                let len = bytes_of(blocks, block);
                let request = Request::Write {
                    offset: lba * wide,
                    len,
                    buffer: repeated(&pattern, buffer?, len)?,
                    fua,
                    atomic: false,
                };
                (request, len, false)
            }
            DiskOp::Zero {
                lba,
                blocks,
                unmap,
                fua,
            } => {
                let request = Request::Zero {
                    offset: lba * wide,
                    len: blocks * wide,
                    unmap,
                    fua,
                };
                (request, 0, false)
            }
            DiskOp::Flush => (Request::Flush, 0, false),
            DiskOp::Unmap(ranges) => (unmap(&ranges, wide), 0, false),
            DiskOp::Status { lba } => (Request::Status { offset: lba * wide }, 0, false),
        })
    }

    /// What a write has on the disk: the task's own buffer, or a part of it copied to a fresh one.
    fn data_to_write(
        &mut self,
        buffer: Option<Buffer>,
        start: usize,
        len: usize,
    ) -> Option<Buffer> {
        let Some(mut buffer) = buffer else {
            return self.data_out.take();
        };
        let data = self.data_out.as_ref()?.get(start..start + len)?;
        buffer.get_mut(..len)?.copy_from_slice(data);
        Some(buffer)
    }
}

/// A buffer whose first bytes are a pattern over and over.
fn repeated(pattern: &[u8], mut buffer: Buffer, len: usize) -> Option<Buffer> {
    for piece in buffer.get_mut(..len)?.chunks_mut(pattern.len().max(1)) {
        piece.copy_from_slice(pattern.get(..piece.len())?);
    }
    Some(buffer)
}

fn unmap(ranges: &[(u64, u32)], block: u64) -> Request {
    let extents = ranges.iter().map(|(lba, blocks)| Extent {
        offset: lba * block,
        len: u64::from(*blocks) * block,
    });
    Request::Unmap {
        extents: extents.collect(),
    }
}

const fn bytes_of(blocks: u32, block: u32) -> usize {
    blocks as usize * block as usize
}

/// Disk errors in SCSI's words; what SCSI makes of them is `scsi`'s table.
fn fault_of(error: DiskError, block: u64) -> Fault {
    match error {
        // The cluster disk is probably fenced. The initiator repeats the command until the next owner runs it.
        DiskError::Medium { .. } | DiskError::Gone | DiskError::Io { .. }
            if disk::beside::is_on_cluster_disk() =>
        {
            Fault::Busy
        }
        DiskError::OutOfRange => Fault::OutOfRange,
        DiskError::ReadOnly => Fault::ReadOnly,
        DiskError::NoSpace => Fault::NoSpace,
        DiskError::Medium { offset } => Fault::Medium {
            lba: offset / block,
        },
        DiskError::Gone => Fault::Gone,
        DiskError::Busy => Fault::Busy,
        DiskError::Unsupported => Fault::Unsupported,
        DiskError::Io { .. } => Fault::Hardware,
    }
}
