//! A command's way to the disk and back.

use std::sync::Arc;

use scsi::{DiskOp, DiskResult, Fault, Response, Resume, Status};

use super::command::Phase;
use super::gate::Entry;
use super::{Flaw, San};
use crate::agenda::Timer;
use crate::disk::Work;
use crate::limits::BLOCK_BYTES;
use crate::world::Context;

impl San {
    /// Gets a pass first, then runs.
    pub(super) fn admit_to_disk(&mut self, ctx: &mut Context, key: u64, op: DiskOp) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(running) = process.running.get_mut(&key) else {
            return;
        };
        if !running.passed {
            match process.gate.enter(key, running.task.footprint()) {
                Entry::Granted => running.passed = true,
                Entry::Queued => {
                    running.phase = Phase::Queued(op);
                    return;
                }
                Entry::Full => return self.busy(ctx, key, Status::TaskSetFull),
            }
        }
        self.start_disk(ctx, key, op);
    }

    pub(super) fn granted(&mut self, ctx: &mut Context, key: u64) {
        let Some(running) = self.running(key) else {
            return;
        };
        running.passed = true;
        if running.aborted {
            return self.end_aborted(ctx, key);
        }
        let Phase::Queued(op) = std::mem::replace(&mut running.phase, Phase::Stepping) else {
            return;
        };
        self.recheck(ctx, key, op);
    }

    pub(super) fn start_disk(&mut self, ctx: &mut Context, key: u64, op: DiskOp) {
        let volatile = self.nature.volatile;
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(running) = process.running.get_mut(&key) else {
            return;
        };
        if !process.opened {
            let response = Response::fault(Fault::NotReady, op.writes());
            return self.finish(ctx, key, &response);
        }
        if op.writes() && volatile {
            let Some(session) = process.sessions.get(&running.session) else {
                return;
            };
            let nexus = session.nexus.clone();
            if !self.beside.writers.contains(&nexus) {
                running.phase = Phase::Recording(op);
                let known = process.recording.values().any(|it| *it == nexus);
                if !known {
                    process.recording.insert(key, nexus);
                    let time = self.control_time(ctx);
                    self.timer(ctx, time, Timer::Recorded(key));
                }
                return;
            }
        }
        let work = match &op {
            DiskOp::Read { lba, blocks } => Work::Read {
                lba: *lba,
                blocks: u64::from(*blocks),
            },
            DiskOp::Write {
                lba,
                blocks,
                data_offset,
                fua,
                ..
            } => {
                let at = *data_offset as usize;
                let data = &running.data_out[at..at + *blocks as usize * BLOCK_BYTES];
                Work::Write {
                    lba: *lba,
                    data: data.to_vec(),
                    fua: *fua && self.nature.flaw != Some(Flaw::ForgetsFua),
                }
            }
            DiskOp::Flush if self.nature.flaw == Some(Flaw::FlushesNothing) => {
                return self.resume(ctx, key, Resume::Disk(DiskResult::Done));
            }
            DiskOp::Flush => Work::Flush,
            _ => {
                let response = Response::fault(Fault::Unsupported, op.writes());
                return self.finish(ctx, key, &response);
            }
        };
        running.phase = Phase::Disk;
        let operation = self
            .disk
            .start(ctx.now, work, &mut ctx.agenda, &mut ctx.rng);
        process.on_disk.insert(operation, key);
        ctx.trace
            .line(ctx.now, || format!("disk start o{operation} k{key}"));
    }

    /// A nexus is written down as a writer; its writes go on.
    pub(super) fn recorded(&mut self, ctx: &mut Context, record: u64) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(nexus) = process.recording.remove(&record) else {
            return;
        };
        self.beside.writers.insert(nexus.clone());
        let waits = |key: &u64| {
            let running = process.running.get(key)?;
            let session = process.sessions.get(&running.session)?;
            let mine = session.nexus == nexus && matches!(running.phase, Phase::Recording(_));
            mine.then_some(*key)
        };
        let keys: Vec<u64> = process.running.keys().filter_map(waits).collect();
        for key in keys {
            let Some(running) = self.running(key) else {
                continue;
            };
            if let Phase::Recording(op) = std::mem::replace(&mut running.phase, Phase::Stepping) {
                self.recheck(ctx, key, op);
            }
        }
    }

    /// An operation has come back.
    pub(super) fn disk_done(&mut self, ctx: &mut Context, operation: u64, found: Vec<u8>) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(key) = process.on_disk.remove(&operation) else {
            return;
        };
        ctx.trace
            .line(ctx.now, || format!("disk done o{operation} k{key}"));
        let Some(running) = process.running.get_mut(&key) else {
            return;
        };
        if running.aborted {
            return self.end_aborted(ctx, key);
        }
        if found.is_empty() {
            return self.resume(ctx, key, Resume::Disk(DiskResult::Done));
        }
        let found: Arc<[u8]> = found.into();
        running.last_read = Some(Arc::clone(&found));
        self.resume(ctx, key, Resume::Disk(DiskResult::Read(&found)));
    }
}
