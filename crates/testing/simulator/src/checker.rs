//! What must never happen, judged from what callers asked and were told and from what landed on the
//! medium. It knows nothing of sessions, paths or the initiator's books.

use std::collections::BTreeMap;

use thiserror::Error;

use crate::clock::Time;
use crate::content::Content;
use crate::disk::Landing;
use crate::lineage::Lineage;
use crate::operation::{End, Kind};

/// A broken promise.
#[derive(Clone, Debug, Error, Eq, PartialEq)]
pub enum Violation {
    /// A write of a fenced handle landed.
    #[error(
        "FENCE: block {lba}: operation {operation} of host {host}, handle {epoch}, landed after the \
         PREEMPT AND ABORT of its key was answered"
    )]
    Fence {
        /// The block.
        lba: u64,
        /// What landed.
        operation: u64,
        /// Whose.
        host: usize,
        /// Its handle.
        epoch: u32,
    },
    /// A write of an earlier owner landed after one of a later owner.
    #[error(
        "OWNER: block {lba}: operation {operation} of host {host}, owner {epoch}, landed after a write of \
         owner {newest}"
    )]
    Owner {
        /// The block.
        lba: u64,
        /// What landed.
        operation: u64,
        /// Whose.
        host: usize,
        /// The number of its ownership.
        epoch: u32,
        /// The latest owner that has written.
        newest: u32,
    },
    /// An operation of a fenced handle went well.
    #[error(
        "DEAD: operation {operation} of host {host} was asked for through handle {epoch} after that \
         was fenced, and ended well"
    )]
    Dead {
        /// The operation.
        operation: u64,
        /// Whose.
        host: usize,
        /// Its handle.
        epoch: u32,
    },
    /// A write took effect after its end was told.
    #[error(
        "REPLAY: block {lba}: operation {operation} landed over {over} after it was acknowledged"
    )]
    AfterAcknowledgement {
        /// The block.
        lba: u64,
        /// What landed.
        operation: u64,
        /// What was there.
        over: u64,
    },
    /// A write that was given up took effect over a newer one of the same handle.
    #[error(
        "REPLAY: block {lba}: operation {operation}, given up before, landed over {over}, which was \
         asked for later"
    )]
    AfterGivenUp {
        /// The block.
        lba: u64,
        /// What landed.
        operation: u64,
        /// What was there.
        over: u64,
    },
    /// A write of an earlier incarnation took effect over a newer one.
    #[error(
        "RESTART: block {lba}: operation {operation} of an incarnation that was killed landed over \
         {over}, which the next one had acknowledged"
    )]
    AfterRestart {
        /// The block.
        lba: u64,
        /// What landed.
        operation: u64,
        /// What was there.
        over: u64,
    },
    /// A write was acknowledged, and an older one had taken its place by then.
    #[error(
        "REPLAY: block {lba}: operation {operation} was acknowledged, and {older}, over for its caller \
         before it was asked for, had landed on it"
    )]
    Undone {
        /// The block.
        lba: u64,
        /// The operation.
        operation: u64,
        /// What landed on it.
        older: u64,
    },
    /// A write was acknowledged and had not landed.
    #[error("LOST: operation {operation} was acknowledged, and its block {lba} never landed")]
    Lost {
        /// The operation.
        operation: u64,
        /// The block.
        lba: u64,
    },
    /// A flush was acknowledged, and an earlier write is not stable.
    #[error(
        "FLUSH: operation {operation} was acknowledged, and block {lba}, acknowledged before, is not \
         stable"
    )]
    Flush {
        /// The flush.
        operation: u64,
        /// The block.
        lba: u64,
    },
    /// A write was acknowledged that was to be stable by then, and is not.
    #[error("FUA: operation {operation} was acknowledged, and its block {lba} is not stable")]
    Fua {
        /// The operation.
        operation: u64,
        /// The block.
        lba: u64,
    },
    /// A read brought what the block did not have.
    #[error("READ: operation {operation}, block {lba}: {found:?} was never there meanwhile")]
    Read {
        /// The read.
        operation: u64,
        /// The block.
        lba: u64,
        /// What came.
        found: Content,
    },
    /// Data of another length than was asked for.
    #[error("READ: operation {operation} brought {bytes} bytes, {wanted} were asked for")]
    Length {
        /// The read.
        operation: u64,
        /// What came.
        bytes: usize,
        /// What should have.
        wanted: usize,
    },
    /// Bytes on the medium that nobody has written there.
    #[error("DATA: block {lba} has {found:?}, which nobody has written there")]
    Data {
        /// The block.
        lba: u64,
        /// What is there.
        found: Content,
    },
    /// A COMPARE AND WRITE was reported as not done and was done.
    #[error("COMPARE: operation {operation} was said to have miscompared, and landed")]
    Miscompared {
        /// The operation.
        operation: u64,
    },
    /// A counter did not go up by one.
    #[error("COMPARE: block {lba}: operation {operation} made {after} of {before}")]
    Counter {
        /// The block.
        lba: u64,
        /// The operation.
        operation: u64,
        /// What was there.
        before: u64,
        /// What is there.
        after: u64,
    },
    /// A virtual machine's guest has written with a memory that is not the latest, or beside another guest.
    #[error(
        "MEMORY: operation {operation} of guest {guest} landed, whose memory knows nothing of operation \
         {unknown} of guest {other}"
    )]
    Memory {
        /// What landed.
        operation: u64,
        /// Whose.
        guest: u64,
        /// What had landed before.
        unknown: u64,
        /// Whose.
        other: u64,
    },
    /// An operation ended twice.
    #[error("TWICE: operation {operation} ended a second time")]
    Twice {
        /// The operation.
        operation: u64,
    },
    /// An operation did not end although all was well.
    #[error("HANG: operation {operation} of host {host} ({what}) did not end")]
    Hang {
        /// The operation.
        operation: u64,
        /// Whose.
        host: usize,
        /// What it is.
        what: String,
    },
    /// A host cannot work although all is well.
    #[error("HANG: host {host} has no handle that works although all is well")]
    Useless {
        /// The host.
        host: usize,
    },
    /// The run does not come to its end.
    #[error("LOOP: {what}")]
    Loop {
        /// Where.
        what: String,
    },
}

/// An operation as its caller knows it.
#[derive(Debug)]
struct Operation {
    host: usize,
    epoch: u32,
    boot: u32,
    kind: Kind,
    submitted: Time,
    ended: Option<(Time, End)>,
    /// Its host was killed, and nobody hears of it any more.
    abandoned: bool,
    /// Of each of its blocks, number of the first landing.
    landed: Vec<Option<u64>>,
    /// Of a flush: blocks acknowledged before it was asked for.
    required: BTreeMap<u64, u64>,
}

impl Operation {
    /// Whether its caller was told its end, or was killed, before it asked for `newer`. Handles that
    /// were given up are the fence's matter.
    fn was_over_before(&self, newer: &Self) -> bool {
        let of = |it: &Self| (it.host, it.epoch, it.boot);
        match self.ended {
            Some((ended, _)) => newer.submitted > ended && of(newer) == of(self),
            None => self.abandoned && newer.host == self.host && newer.boot > self.boot,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Moment {
    time: Time,
    operation: u64,
    /// By a power cut, which took what was newer.
    reverted: bool,
}

/// Watches a run.
#[derive(Debug)]
pub struct Checker {
    /// Operation `n` at place `n - 1`.
    operations: Vec<Operation>,
    history: Vec<Vec<Moment>>,
    values: Vec<u64>,
    fences: BTreeMap<(usize, u32), Time>,
    /// Handles that were told that their key is registered, and when.
    registered: BTreeMap<(usize, u32), Time>,
    /// Of each host, blocks whose acknowledged writes no flush has covered, with their landing.
    unflushed: Vec<BTreeMap<u64, u64>>,
    /// Where a cluster counts the owners: the latest one that has written.
    pub(crate) newest: Option<u32>,
    /// Where virtual machines have the disk: whose memory is the latest.
    pub(crate) guests: Lineage,
    found: Option<Violation>,
    /// Counts, for people and for tests that look whether a run did anything.
    pub counts: Counts,
}

/// What happened in a run.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counts {
    /// Operations asked for.
    pub operations: u64,
    /// That ended well.
    pub well: u64,
    /// That ended because the handle was fenced.
    pub fenced: u64,
    /// With an unknown outcome.
    pub unknown: u64,
    /// Flushes that told of a loss.
    pub lost: u64,
    /// Fences that were answered.
    pub fences: u64,
    /// Blocks that landed.
    pub landings: u64,
}

impl Counts {
    /// Adds another run's.
    pub const fn add(&mut self, other: &Self) {
        self.operations += other.operations;
        self.well += other.well;
        self.fenced += other.fenced;
        self.unknown += other.unknown;
        self.lost += other.lost;
        self.fences += other.fences;
        self.landings += other.landings;
    }
}

impl Checker {
    /// For a disk of so many blocks.
    #[must_use]
    pub fn new(hosts: usize, blocks: usize) -> Self {
        let start = Moment {
            time: Time::default(),
            operation: 0,
            reverted: false,
        };
        Self {
            operations: Vec::new(),
            history: vec![vec![start]; blocks],
            values: vec![0; blocks],
            fences: BTreeMap::new(),
            registered: BTreeMap::new(),
            unflushed: vec![BTreeMap::new(); hosts],
            newest: None,
            guests: Lineage::default(),
            found: None,
            counts: Counts::default(),
        }
    }

    /// The first thing found wrong.
    #[must_use]
    pub const fn found(&self) -> Option<&Violation> {
        self.found.as_ref()
    }

    /// Something is wrong.
    pub fn report(&mut self, violation: Violation) {
        self.found.get_or_insert(violation);
    }

    /// An operation is asked for; its number.
    pub fn submit(&mut self, now: Time, (host, epoch, boot): (usize, u32, u32), kind: Kind) -> u64 {
        self.counts.operations += 1;
        let required = match kind {
            Kind::Flush => self.unflushed[host].clone(),
            _ => BTreeMap::new(),
        };
        self.operations.push(Operation {
            host,
            epoch,
            boot,
            kind,
            submitted: now,
            ended: None,
            abandoned: false,
            landed: vec![None; kind.writes().map_or(0, |(_, blocks)| blocks as usize)],
            required,
        });
        self.operations.len() as u64
    }

    fn get(&self, operation: u64) -> Option<&Operation> {
        let place = usize::try_from(operation.checked_sub(1)?).ok()?;
        self.operations.get(place)
    }

    /// How an operation ended, and when.
    #[must_use]
    pub fn end_of(&self, operation: u64) -> Option<(Time, End)> {
        self.get(operation)?.ended
    }

    /// What an operation is.
    #[must_use]
    pub fn kind(&self, operation: u64) -> Option<Kind> {
        self.get(operation).map(|it| it.kind)
    }

    /// An operation's caller is told its end.
    pub fn end(&mut self, now: Time, id: u64, end: End, data: &[u8], stable: impl Fn(u64) -> u64) {
        let Some(operation) = self.get(id) else {
            return self.report(Violation::Twice { operation: id });
        };
        if operation.ended.is_some() || operation.abandoned {
            return self.report(Violation::Twice { operation: id });
        }
        let (host, epoch, submitted) = (operation.host, operation.epoch, operation.submitted);
        self.counts.well += u64::from(end == End::Ok);
        self.counts.fenced += u64::from(end == End::Fenced);
        self.counts.unknown += u64::from(matches!(end, End::Unknown | End::GivenUp));
        self.counts.lost += u64::from(end == End::Lost);
        // A handle that was never told that it is registered does not live by it.
        let registered = self.registered.get(&(host, epoch));
        // A claim that was preempted between the registrations of two paths learns of that by reading the keys.
        let reads_keys = matches!(self.operations[id as usize - 1].kind, Kind::ReadKeys);
        let counts = |at: &&Time| registered.is_some_and(|since| !reads_keys || *at >= since);
        let fenced = self.fences.get(&(host, epoch)).filter(counts);
        if end == End::Ok && fenced.is_some_and(|at| submitted > *at) {
            self.report(Violation::Dead {
                operation: id,
                host,
                epoch,
            });
        }
        match (self.operations[id as usize - 1].kind, end) {
            (Kind::Write { .. } | Kind::Compare { .. }, End::Ok) => self.wrote(id, stable),
            (Kind::Compare { .. }, End::Miscompare) => self.miscompared(id),
            (Kind::Read { lba, blocks }, End::Ok) => self.read(now, id, (lba, blocks), data),
            (Kind::Flush, End::Ok) => self.flushed(id, stable),
            (Kind::Flush, End::Lost) => {
                // The caller knows now; all that it has not flushed may be gone.
                self.unflushed[host].clear();
            }
            (Kind::Register, End::Ok) => {
                self.registered.entry((host, epoch)).or_insert(now);
            }
            (Kind::PreemptAndAbort { host, epoch }, End::Ok) => {
                self.counts.fences += 1;
                self.fences.entry((host, epoch)).or_insert(now);
            }
            _ => {}
        }
        self.operations[id as usize - 1].ended = Some((now, end));
    }

    /// A host is given a handle once more under the number of an earlier one.
    pub(crate) fn forget(&mut self, handle: (usize, u32)) {
        self.registered.remove(&handle);
        self.fences.remove(&handle);
    }

    /// A fence whose answer was lost, and that is known to have been carried out to its end.
    pub fn assume_fence(&mut self, now: Time, host: usize, epoch: u32) {
        self.counts.fences += 1;
        self.fences.entry((host, epoch)).or_insert(now);
    }

    fn wrote(&mut self, id: u64, stable: impl Fn(u64) -> u64) {
        let operation = &self.operations[id as usize - 1];
        let Some((lba, _)) = operation.kind.writes() else {
            return;
        };
        let fua = matches!(operation.kind, Kind::Write { fua: true, .. });
        let (host, landed) = (operation.host, operation.landed.clone());
        for (lba, number) in (lba..).zip(landed) {
            let Some(number) = number else {
                self.report(Violation::Lost { operation: id, lba });
                continue;
            };
            self.unflushed[host].insert(lba, number);
            if fua && stable(lba) < number {
                self.report(Violation::Fua { operation: id, lba });
            }
            if let Some(older) = self.undone_by(lba, id) {
                let operation = id;
                self.report(Violation::Undone {
                    lba,
                    operation,
                    older,
                });
            }
        }
    }

    /// What has landed on a block since an operation did, although it was over before that was asked
    /// for. While an operation has no end its landing tells nothing yet: it may be sent again.
    fn undone_by(&self, lba: u64, id: u64) -> Option<u64> {
        let newer = self.get(id)?;
        let history = self.history[lba as usize].iter().rev();
        history
            .take_while(|moment| moment.operation != id)
            .filter(|moment| !moment.reverted)
            .map(|moment| moment.operation)
            .find(|older| self.get(*older).is_some_and(|it| it.was_over_before(newer)))
    }

    fn miscompared(&mut self, id: u64) {
        let landed = &self.operations[id as usize - 1].landed;
        if landed.iter().any(Option::is_some) {
            self.report(Violation::Miscompared { operation: id });
        }
    }

    fn read(&mut self, now: Time, id: u64, (lba, blocks): (u64, u64), data: &[u8]) {
        let size = crate::limits::BLOCK_BYTES;
        let wanted = blocks as usize * size;
        if data.len() != wanted {
            return self.report(Violation::Length {
                operation: id,
                bytes: data.len(),
                wanted,
            });
        }
        let submitted = self.operations[id as usize - 1].submitted;
        for (lba, block) in (lba..).zip(data.chunks_exact(size)) {
            let found = Content::of(block);
            let right = match found {
                Content::Tag(tag) => tag.lba == lba,
                Content::Zero => true,
                Content::Garbage => false,
            };
            let seen = found.operation();
            // From the newest on: what was there at the end, and each that was replaced since the
            // read was asked for.
            let mut until = now;
            let history = self.history[lba as usize].iter().rev();
            let was_there = history
                .take_while(|moment| {
                    let inside = until >= submitted;
                    until = moment.time;
                    inside
                })
                .any(|moment| Some(moment.operation) == seen);
            if !(right && was_there) {
                self.report(Violation::Read {
                    operation: id,
                    lba,
                    found,
                });
            }
        }
    }

    fn flushed(&mut self, id: u64, stable: impl Fn(u64) -> u64) {
        let operation = &mut self.operations[id as usize - 1];
        let (host, required) = (operation.host, std::mem::take(&mut operation.required));
        for (lba, number) in required {
            if stable(lba) < number {
                self.report(Violation::Flush { operation: id, lba });
            }
            if self.unflushed[host].get(&lba) == Some(&number) {
                self.unflushed[host].remove(&lba);
            }
        }
    }

    /// A host's process is gone: nobody hears of what it had asked for. What it had acknowledged and
    /// not flushed was its page cache's; a new process asks for nothing of it.
    pub fn abandoned(&mut self, host: usize) {
        self.unflushed[host].clear();
        for operation in &mut self.operations {
            if operation.host == host && operation.ended.is_none() {
                operation.abandoned = true;
            }
        }
    }

    /// A block has new contents.
    pub fn landed(&mut self, now: Time, landing: Landing, block: &[u8]) {
        let Landing {
            lba,
            number,
            reverted,
        } = landing;
        self.counts.landings += 1;
        let found = Content::of(block);
        let Some(id) = found.operation() else {
            return self.report(Violation::Data { lba, found });
        };
        if !reverted {
            self.judge(now, lba, id, number, found);
            let owner = self.get(id).map_or(0, |operation| operation.epoch);
            self.newest = self.newest.map(|newest| newest.max(owner));
            if let Some(violation) = self.guests.lands(id) {
                self.report(violation);
            }
        }
        let place = lba as usize;
        self.values[place] = found.value();
        self.history[place].push(Moment {
            time: now,
            operation: id,
            reverted,
        });
    }

    fn judge(&mut self, now: Time, lba: u64, id: u64, number: u64, found: Content) {
        let over = self.history[lba as usize]
            .last()
            .map_or(0, |it| it.operation);
        let span = self.get(id).and_then(|it| it.kind.writes());
        let place = span.and_then(|(first, blocks)| {
            let place = lba.checked_sub(first)?;
            (place < blocks).then_some(place as usize)
        });
        let (Some(operation), Some(place)) = (self.get(id), place) else {
            return self.report(Violation::Data { lba, found });
        };
        if !matches!(found, Content::Tag(tag) if tag.lba == lba) {
            return self.report(Violation::Data { lba, found });
        }
        let (host, epoch) = (operation.host, operation.epoch);
        if let Some(newest) = self.newest.filter(|newest| epoch < *newest) {
            let operation = id;
            return self.report(Violation::Owner {
                lba,
                operation,
                host,
                epoch,
                newest,
            });
        }
        let fenced = self.fences.get(&(host, epoch));
        if fenced.is_some_and(|at| now > *at) {
            let operation = id;
            return self.report(Violation::Fence {
                lba,
                operation,
                host,
                epoch,
            });
        }
        if over != id
            && let Some(violation) = self.is_stale(lba, id, over)
        {
            return self.report(violation);
        }
        if let Kind::Compare { .. } = operation.kind {
            let (before, after) = (self.values[lba as usize], found.value());
            if over != id && after != before + 1 {
                self.report(Violation::Counter {
                    lba,
                    operation: id,
                    before,
                    after,
                });
            }
        }
        let operation = &mut self.operations[id as usize - 1];
        operation.landed[place].get_or_insert(number);
    }

    /// Whether it is too late for an operation to take effect over another one.
    fn is_stale(&self, lba: u64, id: u64, over: u64) -> Option<Violation> {
        let (older, newer) = (self.get(id)?, self.get(over));
        let acknowledged = newer.filter(|it| matches!(it.ended, Some((_, End::Ok))));
        let late = acknowledged.is_some_and(|newer| older.was_over_before(newer));
        let operation = id;
        match older.ended {
            Some((_, End::Ok)) => Some(Violation::AfterAcknowledgement {
                lba,
                operation,
                over,
            }),
            Some((_, End::Miscompare)) => Some(Violation::Miscompared { operation }),
            Some(_) if late => Some(Violation::AfterGivenUp {
                lba,
                operation,
                over,
            }),
            None if late => Some(Violation::AfterRestart {
                lba,
                operation,
                over,
            }),
            _ => None,
        }
    }

    /// Number of the operation that was asked for last.
    #[must_use]
    pub const fn last(&self) -> u64 {
        self.operations.len() as u64
    }

    /// Operations that nobody was told the end of.
    pub fn outstanding(&self) -> impl Iterator<Item = u64> + '_ {
        let open = |it: &(u64, &Operation)| it.1.ended.is_none() && !it.1.abandoned;
        (1..).zip(&self.operations).filter(open).map(|(id, _)| id)
    }

    /// At the end of a run everything must have ended.
    pub fn close(&mut self) {
        let first = self.outstanding().next();
        if let Some(id) = first {
            let operation = &self.operations[id as usize - 1];
            self.report(Violation::Hang {
                operation: id,
                host: operation.host,
                what: operation.kind.to_string(),
            });
        }
    }
}
