//! Tokens that stand for blocks (ROD tokens), and POPULATE TOKEN, which gives them.
//!
//! A token of ours is a *point in time copy that is vulnerable to change* (type 00800001h): it stands for the
//! blocks as they were when POPULATE TOKEN ended, and dies with the first write to any of them. So nobody ever copies
//! something else by it, such as a file that got the blocks of a deleted one.
//!
//! How that holds over all sessions and shards: the [`Rod`] lies in the *published unit*, which every write looks at
//! anyway, in the turn that starts it; where there is none, that look is all it costs. A write to its blocks marks it
//! as dead before it starts ([`Unit::note_write`]). POPULATE TOKEN is a change of the unit: after the rod is
//! published each shard passes the barrier, where writes that had begun before mark it, too
//! ([`Task::note_write`](crate::Task::note_write)). A copy looks at the mark after each read: if it is not set
//! then, no write had begun that the read could have seen.
//!
//! A token works for the initiator name that asked for it alone, in any session whose LUN map has the source. It
//! ends after some time without use, and with the process.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::device;
use super::results::{Entry, Results};
use super::{NO_TOKEN, TOKEN_TYPE};
use crate::attention::NexusState;
use crate::change::{Applied, Change};
use crate::command::{DiskOp, Response, Status};
use crate::job::{Input, Job, Turn};
use crate::limits;
use crate::nexus::Nexus;
use crate::opcodes::{Begun, Start};
use crate::reservation::Access;
use crate::sense::Code;
use crate::unit::Unit;
use crate::wire::{self, Writer};

/// Bytes of a token.
pub(super) const TOKEN: usize = 512;

/// ROD TYPE: point in time copy, change vulnerable; whichever the copy manager likes; any point in time copy.
pub(super) const VULNERABLE: u32 = 0x0080_0001;
const DEFAULT: u32 = 0x0080_0000;
const ANY: u32 = 0x0080_ffff;

/// OPERATION CODE of POPULATE TOKEN.
const THIRD_PARTY_COPY_OUT: u8 = 0x83;

/// Bytes of a list before its first range, and of a range.
const HEADER: usize = 16;
const RANGE: usize = 16;

/// A representation of data: what a token stands for.
pub struct Rod {
    initiator: Arc<str>,
    /// (first block, blocks), as asked for.
    ranges: Vec<(u64, u32)>,
    /// Seconds that it lives without use.
    timeout: u32,
    token: OnceLock<Vec<u8>>,
    is_dead: AtomicBool,
    /// Milliseconds since it was used.
    idle: AtomicU32,
}

impl fmt::Debug for Rod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Whoever has the token may read by it.
        f.debug_struct("Rod")
            .field("initiator", &self.initiator)
            .field("ranges", &self.ranges.len())
            .finish_non_exhaustive()
    }
}

/// Each is one of its kind.
impl PartialEq for Rod {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Rod {}

impl Rod {
    /// Makes the token, of bytes that nobody can guess. Once, before it is published.
    pub fn seal(&self, unit: &Unit, secret: &[u8; 32]) {
        let bytes = self
            .blocks()
            .saturating_mul(u64::from(unit.block_size.max(1)));
        let (number, rest) = secret.split_at(8);
        let mut out = Writer::new();
        out.u32(VULNERABLE)
            .u16(0)
            .u16(wire::len16(TOKEN.saturating_sub(8)))
            .bytes(number)
            .bytes(&device::descriptor(unit))
            .u64(0)
            .u64(bytes)
            .pad_to(96)
            .u32(unit.block_size)
            .pad_to(128)
            .bytes(rest)
            .pad_to(TOKEN);
        // A second one would be as good; the first one stays.
        let _ = self.token.set(out.finish());
    }

    /// The token, once it is sealed.
    pub(super) fn token(&self) -> Option<&[u8]> {
        self.token.get().map(Vec::as_slice)
    }

    /// Whether this token of this initiator stands for it. Takes as long for each wrong one.
    pub(super) fn is(&self, token: &[u8], initiator: &str) -> bool {
        let own = self.token().unwrap_or_default();
        let difference = own.iter().zip(token).fold(0, |sum, (a, b)| sum | a ^ b);
        own.len() == TOKEN
            && token.len() == TOKEN
            && difference == 0
            && *self.initiator == *initiator
    }

    pub(super) fn ranges(&self) -> &[(u64, u32)] {
        &self.ranges
    }

    /// Blocks that it stands for.
    pub(super) fn blocks(&self) -> u64 {
        let blocks = self.ranges.iter().map(|range| u64::from(range.1));
        blocks.fold(0, u64::saturating_add)
    }

    /// Whether it still stands for what it was made of.
    pub(super) fn is_good(&self) -> bool {
        !self.is_dead.load(Ordering::SeqCst)
    }

    /// Nothing is read by it any more.
    pub(super) fn kill(&self) {
        self.is_dead.store(true, Ordering::SeqCst);
    }

    /// It is used.
    pub(super) fn touch(&self) {
        self.idle.store(0, Ordering::Relaxed);
    }

    /// So much time has passed; whether it is still of use.
    fn age(&self, time: Duration) -> bool {
        let time = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        let idle = self.idle.load(Ordering::Relaxed).saturating_add(time);
        self.idle.store(idle, Ordering::Relaxed);
        if idle > self.timeout.saturating_mul(1000) {
            self.kill();
        }
        self.is_good()
    }

    fn note_write(&self, lba: u64, blocks: u64) {
        let end = lba.saturating_add(blocks);
        let hit = |(first, count): &(u64, u32)| {
            *first < end && lba < first.saturating_add(u64::from(*count))
        };
        if self.ranges.iter().any(hit) {
            self.kill();
        }
    }
}

impl Unit {
    /// A change of blocks is about to start on the disk: tokens that stand for any of them are dead. To be called
    /// with each operation, before it starts, for the unit as it is published in that turn.
    #[inline]
    pub fn note_write(&self, op: &DiskOp) {
        if self.rods.is_empty() {
            return;
        }
        match op {
            DiskOp::Write { lba, blocks, .. } | DiskOp::WritePattern { lba, blocks, .. } => {
                self.note_written(*lba, u64::from(*blocks));
            }
            DiskOp::Zero { lba, blocks, .. } => self.note_written(*lba, *blocks),
            DiskOp::Unmap(ranges) => {
                for (lba, blocks) in ranges {
                    self.note_written(*lba, u64::from(*blocks));
                }
            }
            DiskOp::Read { .. } | DiskOp::Flush | DiskOp::Status { .. } => {}
        }
    }

    pub(crate) fn note_written(&self, lba: u64, blocks: u64) {
        self.rods.iter().for_each(|rod| rod.note_write(lba, blocks));
    }

    /// All tokens are dead: its contents are others now, whatever was written.
    pub fn revoke_tokens(&mut self) {
        self.rods.iter().for_each(|rod| rod.kill());
        self.rods = Vec::new();
    }

    /// So much time has passed since the last call. The unit without its dead tokens, where there are any: to be
    /// published, without a barrier.
    pub fn age_tokens(&self, time: Duration) -> Option<Self> {
        let alive = |rod: &&Arc<Rod>| rod.age(time);
        let rods: Vec<_> = self.rods.iter().filter(alive).cloned().collect();
        if rods.len() == self.rods.len() {
            return None;
        }
        let mut next = self.clone();
        next.rods = rods;
        Some(next)
    }
}

/// Adds a sealed rod to the unit.
pub(crate) fn add(unit: &Unit, nexus: &Nexus, rod: &Arc<Rod>) -> Result<Applied, Response> {
    if !unit.allows(nexus, Access::Read) {
        return Err(Response::conflict());
    }
    // The gate of the command once more: what erases a medium, which another nexus may have begun, looks at no rods.
    let erasing = unit.erasing.as_ref();
    let busy = erasing.and_then(|erasing| erasing.trouble(THIRD_PARTY_COPY_OUT));
    if let Some(sense) = busy.or_else(|| unit.medium.trouble(unit.kind)) {
        return Err(Response::check(sense));
    }
    let mut rods = unit.rods.clone();
    rods.retain(|rod| rod.is_good());
    let own = |other: &&Arc<Rod>| other.initiator == rod.initiator;
    if rods.iter().filter(own).count() >= limits::TOKENS_PER_INITIATOR {
        let rested = rods.iter().filter(own);
        let longest = rested.max_by_key(|it| it.idle.load(Ordering::Relaxed));
        if let Some(longest) = longest.cloned() {
            longest.kill();
            rods.retain(|rod| rod.is_good());
        }
    }
    if rods.len() >= limits::TOKENS {
        return Err(Response::illegal(NO_TOKEN));
    }
    rods.push(Arc::clone(rod));
    let mut next = unit.clone();
    next.rods = rods;
    Ok(Applied::new(next))
}

/// POPULATE TOKEN.
#[derive(Debug)]
pub(crate) struct Populate {
    initiator: Arc<str>,
    identifier: u32,
    list_len: u32,
    results: Arc<Results>,
    made: Option<(Arc<Rod>, Entry, u32)>,
}

pub(crate) fn populate(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let most = HEADER.saturating_add(limits::TOKEN_RANGES.saturating_mul(RANGE));
    let list_len = list_len(start, HEADER, most)?;
    Ok(Job::Populate(Box::new(Populate {
        initiator: Arc::clone(&start.command.nexus.initiator),
        identifier: start.cdb.u32(6),
        list_len,
        results: Arc::clone(state.copies()),
        made: None,
    })))
}

/// PARAMETER LIST LENGTH of the commands of THIRD-PARTY COPY OUT: nothing, or what can be right.
pub(super) fn list_len(start: &Start<'_>, least: usize, most: usize) -> Result<u32, Response> {
    let len = start.cdb.u32(10);
    let possible = len == 0 || (least..=most).contains(&wire::index(len));
    if !possible || start.command.data_out_len < len {
        return Err(Response::illegal(Code::LIST_LENGTH).with_transfer(len));
    }
    Ok(len)
}

/// What POPULATE TOKEN asks for: blocks, and the seconds that the token is to live.
struct Wanted {
    ranges: Vec<(u64, u32)>,
    timeout: u32,
}

fn parse(list: &[u8], unit: &Unit) -> Result<Wanted, Response> {
    let timeout = match wire::be32(list, 4) {
        0 => limits::TOKEN_SECONDS,
        seconds @ 1..=limits::TOKEN_SECONDS_MAX => seconds,
        _ => return Err(Response::invalid_parameter(4, Some(7))),
    };
    // RTV: the initiator wants a certain type.
    let wanted = wire::be32(list, 8);
    if wire::byte(list, 2) & 0x02 != 0 && ![VULNERABLE, DEFAULT, ANY].contains(&wanted) {
        return Err(Response::illegal(TOKEN_TYPE));
    }
    let ranges = ranges(list, HEADER, unit)?;
    Ok(Wanted { ranges, timeout })
}

/// The range descriptors of a list, whose length stands right before the first one: inside the unit, and no block twice.
pub(super) fn ranges(list: &[u8], start: usize, unit: &Unit) -> Result<Vec<(u64, u32)>, Response> {
    let data = usize::from(wire::be16(list, 0)).saturating_add(2);
    let field = start.saturating_sub(2);
    let len = usize::from(wire::be16(list, field));
    let end = start.saturating_add(len);
    let Some(descriptors) = list.get(start..end).filter(|_| end <= data) else {
        return Err(Response::illegal(Code::LIST_LENGTH));
    };
    let count = len.checked_div(RANGE).unwrap_or(0);
    if count == 0 || count > limits::TOKEN_RANGES {
        return Err(Response::invalid_parameter(wire::len16(field), Some(7)));
    }
    let read = |it: &[u8; RANGE]| (wire::be64(it, 0), wire::be32(it, 8));
    let ranges: Vec<_> = descriptors
        .as_chunks::<RANGE>()
        .0
        .iter()
        .map(read)
        .collect();
    let end = |range: &(u64, u32)| range.0.checked_add(u64::from(range.1));
    if ranges
        .iter()
        .any(|range| end(range).is_none_or(|end| end > unit.blocks))
    {
        return Err(Response::illegal(Code::LBA_RANGE));
    }
    let mut sorted: Vec<_> = ranges.iter().filter(|range| range.1 > 0).collect();
    sorted.sort_unstable();
    let mut next = 0;
    for range in sorted {
        if range.0 < next {
            return Err(Response::invalid_parameter(wire::len16(start), Some(7)));
        }
        next = end(range).unwrap_or(u64::MAX);
    }
    Ok(ranges)
}

impl Populate {
    pub(crate) fn start(&self) -> Turn {
        match self.list_len {
            0 => Turn::GOOD,
            len => Turn::Receive(len),
        }
    }

    pub(crate) fn resume(&mut self, with: Input<'_>, unit: &Unit) -> Turn {
        let Input::Data(data) = with else {
            return Turn::confused();
        };
        self.received(data, unit).unwrap_or_else(Turn::Done)
    }

    fn received(&mut self, data: &[u8], unit: &Unit) -> Result<Turn, Response> {
        let list = data.get(..wire::index(self.list_len)).unwrap_or(data);
        let Wanted { ranges, timeout } = parse(list, unit)?;
        let entry = Entry::open(&self.results, Some(self.identifier), 0x10)?;
        let rod = Arc::new(Rod {
            initiator: Arc::clone(&self.initiator),
            ranges,
            timeout,
            token: OnceLock::new(),
            is_dead: AtomicBool::new(false),
            idle: AtomicU32::new(0),
        });
        self.made = Some((Arc::clone(&rod), entry, unit.block_size));
        Ok(Turn::Change(Change::Token(rod)))
    }

    /// The rod is published, and every shard looks at it.
    pub(crate) fn changed(&mut self) -> Turn {
        let Some((rod, entry, block_size)) = self.made.take() else {
            return Turn::confused();
        };
        if !rod.is_good() {
            // Some of it was being written meanwhile.
            return Turn::Done(Response::status(Status::Busy));
        }
        let size = u64::from(block_size);
        entry.copied(rod.blocks().saturating_mul(size), size);
        entry.token(&rod);
        entry.end(&Response::good(), true);
        Turn::GOOD
    }

    pub(crate) fn transfer(&self) -> u32 {
        self.list_len
    }
}
