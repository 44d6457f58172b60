//! What a drive holds: what readers see, what is stable, and what of the rest a cut may leave.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use fastrand::Rng;

/// What is written whole or not at all.
const SECTOR: usize = 512;

/// Sectors of a block of the file system, which gives space out in these.
const BLOCK: usize = 8;

/// What nobody has written.
const ZEROS: [u8; SECTOR] = [0; SECTOR];

/// The bytes of a sector.
const fn bytes_of(sector: usize) -> Range<usize> {
    sector * SECTOR..(sector + 1) * SECTOR
}

/// What a change means for the space that the file takes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Room {
    /// Taken when it lands.
    Now,
    /// Taken when it is written back.
    Late,
    /// Given back.
    Back,
}

/// New contents of some sectors.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) sectors: Range<usize>,
    /// `None`: zeros.
    pub(super) bytes: Option<Vec<u8>>,
    pub(super) room: Room,
    /// Its end is not told before it is stable.
    pub(super) durable: bool,
}

impl Change {
    /// The first sectors of it. Nobody hears that these are stable.
    fn part(&self, count: usize) -> Self {
        let bytes = self.bytes.as_ref();
        Self {
            sectors: self.sectors.start..self.sectors.start + count,
            bytes: bytes.map(|bytes| bytes[..count * SECTOR].to_vec()),
            room: self.room,
            durable: false,
        }
    }

    fn sector(&self, sector: usize) -> &[u8] {
        match &self.bytes {
            Some(bytes) => &bytes[bytes_of(sector - self.sectors.start)],
            None => &ZEROS,
        }
    }
}

/// A change that has landed.
#[derive(Debug)]
struct Landed {
    number: u64,
    change: Arc<Change>,
}

/// Drive and file system.
#[derive(Debug)]
pub(super) struct Medium {
    /// What readers see.
    seen: Vec<u8>,
    /// What a cut cannot take.
    stable: Vec<u8>,
    /// By sector, oldest first: what is newer than the stable contents, and may be written already.
    loose: BTreeMap<usize, Vec<Landed>>,
    /// Changes that have not landed.
    flying: BTreeMap<u64, Arc<Change>>,
    /// Changes are numbered when they begin and when they land.
    count: u64,
    space: Space,
}

impl Medium {
    pub(super) fn new(bytes: u64, room: Option<u64>) -> Self {
        // Nobody simulates more than there is memory for.
        let bytes = usize::try_from(bytes).unwrap_or_default();
        let sectors = bytes / SECTOR;
        let all = room.map_or(sectors, |room| {
            usize::try_from(room).unwrap_or(usize::MAX) / SECTOR
        });
        Self {
            seen: vec![0; sectors * SECTOR],
            stable: vec![0; sectors * SECTOR],
            loose: BTreeMap::new(),
            flying: BTreeMap::new(),
            count: 0,
            space: Space {
                taken: vec![false; sectors.div_ceil(BLOCK)],
                all: all.div_ceil(BLOCK),
            },
        }
    }

    pub(super) fn seen(&self) -> &[u8] {
        &self.seen
    }

    /// The sectors of `len` bytes from `offset` on; `None` where these are not whole, or not there.
    pub(super) fn sectors(&self, offset: u64, len: u64) -> Option<Range<usize>> {
        let start = usize::try_from(offset).ok()?;
        let end = start.checked_add(usize::try_from(len).ok()?)?;
        let whole = start.is_multiple_of(SECTOR) && end.is_multiple_of(SECTOR);
        (whole && end <= self.seen.len()).then_some(start / SECTOR..end / SECTOR)
    }

    /// Bytes whose newest contents are not stable.
    pub(super) fn unstable(&self) -> u64 {
        (self.loose.len() * SECTOR) as u64
    }

    /// The number of what began or landed last.
    pub(super) fn number(&self) -> u64 {
        self.count
    }

    /// A change is on its way.
    pub(super) fn begin(&mut self, change: Change) -> u64 {
        self.count += 1;
        self.flying.insert(self.count, Arc::new(change));
        self.count
    }

    /// Readers see it from now on. Its number as one that has landed; `None` where it found no space, or not for
    /// all of it.
    pub(super) fn land(&mut self, flight: u64) -> Option<u64> {
        let change = self.flying.remove(&flight)?;
        match change.room {
            Room::Now if !self.space.take(&change.sectors) => {
                let start = change.sectors.start;
                let mut shorter = (1..change.sectors.len()).rev();
                let fits = shorter.find(|count| self.space.take(&(start..start + count)));
                if let Some(count) = fits {
                    self.show(&Arc::new(change.part(count)));
                }
                return None;
            }
            Room::Now | Room::Late => {}
            Room::Back => self.space.give_back(&change.sectors),
        }
        Some(self.show(&change))
    }

    fn show(&mut self, change: &Arc<Change>) -> u64 {
        self.count += 1;
        for sector in change.sectors.clone() {
            self.seen[bytes_of(sector)].copy_from_slice(change.sector(sector));
        }
        self.loosen(change);
        self.count
    }

    fn loosen(&mut self, change: &Arc<Change>) {
        for sector in change.sectors.clone() {
            self.loose.entry(sector).or_default().push(Landed {
                number: self.count,
                change: Arc::clone(change),
            });
        }
    }

    /// What a killed process had under way has ended: it has landed, in part or whole, or never got so far.
    pub(super) fn end_flights(&mut self, random: &mut Rng) {
        let flights: Vec<u64> = self.flying.keys().copied().collect();
        for flight in flights {
            match random.u8(0..3) {
                0 => {}
                1 => self.land_in_part(flight, random),
                _ => drop(self.land(flight)),
            }
        }
        self.flying.clear();
    }

    /// Only the first sectors of a change land, perhaps none, and it is over.
    pub(super) fn land_in_part(&mut self, flight: u64, random: &mut Rng) {
        let change = self.flying.remove(&flight);
        let Some(change) = change.filter(|change| change.sectors.len() > 1) else {
            return;
        };
        let part = change.part(random.usize(1..change.sectors.len()));
        self.flying.insert(flight, Arc::new(part));
        self.land(flight);
    }

    /// Space for good, before anything is written.
    pub(super) fn reserve(&mut self, sectors: &Range<usize>) -> bool {
        self.space.take(sectors)
    }

    /// What landed up to `number` in these sectors is stable.
    pub(super) fn settle(&mut self, sectors: Range<usize>, number: u64) {
        let found: Vec<usize> = self.loose.range(sectors).map(|(at, _)| *at).collect();
        for sector in found {
            let Some(landed) = self.loose.get_mut(&sector) else {
                continue;
            };
            let count = landed.partition_point(|it| it.number <= number);
            if let Some(last) = landed.drain(..count).next_back() {
                self.stable[bytes_of(sector)].copy_from_slice(last.change.sector(sector));
            }
            if landed.is_empty() {
                self.loose.remove(&sector);
            }
        }
    }

    pub(super) fn settle_all(&mut self, number: u64) {
        self.settle(0..self.stable.len() / SECTOR, number);
    }

    /// Finds space for what is written back now. What finds none is lost; whether there was any.
    pub(super) fn lacks_room(&mut self, number: u64) -> bool {
        let (mut lost, space) = (false, &mut self.space);
        self.loose.retain(|sector, landed| {
            // What was overwritten or given back meanwhile wants nothing.
            let late = landed
                .last()
                .is_some_and(|it| it.number <= number && it.change.room == Room::Late);
            let fits = !late || space.take(&(*sector..*sector + 1));
            lost |= !fits;
            fits
        });
        lost
    }

    /// A part of what landed up to `number` never becomes stable, though readers see it; whether there
    /// was any. Whoever waits for a write of their own is told by that.
    pub(super) fn lose(&mut self, number: u64, random: &mut Rng) -> bool {
        let mut lost = false;
        self.loose.retain(|_, landed| {
            let count = landed.partition_point(|it| it.number <= number);
            let spared = count == 0 || landed.iter().any(|it| it.change.durable);
            if spared || random.bool() {
                return true;
            }
            lost = true;
            landed.drain(..count);
            !landed.is_empty()
        });
        lost
    }

    /// Each sector has its stable contents or newer ones, which are stable now.
    pub(super) fn cut(&mut self, random: &mut Rng) {
        for change in std::mem::take(&mut self.flying).into_values() {
            self.loosen(&change);
        }
        // Now the drive had written nearly all of it, now nearly nothing.
        let written = random.u32(0..=100);
        for (sector, landed) in std::mem::take(&mut self.loose) {
            if random.u32(0..100) < written {
                let one = &landed[random.usize(0..landed.len())];
                self.stable[bytes_of(sector)].copy_from_slice(one.change.sector(sector));
            }
        }
        self.seen.clone_from(&self.stable);
        self.space.recover(&self.stable);
    }
}

/// Space of the file system: which blocks of the file have some.
#[derive(Debug)]
struct Space {
    taken: Vec<bool>,
    /// Blocks that there are for the file.
    all: usize,
}

impl Space {
    fn take(&mut self, sectors: &Range<usize>) -> bool {
        let used = self.taken.iter().filter(|taken| **taken).count();
        let blocks = sectors.start / BLOCK..sectors.end.div_ceil(BLOCK);
        let Some(blocks) = self.taken.get_mut(blocks) else {
            return false;
        };
        let wanted = blocks.iter().filter(|taken| !**taken).count();
        let fits = wanted == 0 || used + wanted <= self.all;
        if fits {
            blocks.fill(true);
        }
        fits
    }

    /// Only whole blocks are given back.
    fn give_back(&mut self, sectors: &Range<usize>) {
        let blocks = sectors.start.div_ceil(BLOCK)..sectors.end / BLOCK;
        if let Some(blocks) = self.taken.get_mut(blocks) {
            blocks.fill(false);
        }
    }

    /// What was only reserved is free again.
    fn recover(&mut self, stable: &[u8]) {
        let blocks = stable.chunks(BLOCK * SECTOR);
        let taken = blocks.map(|block| block.iter().any(|byte| *byte != 0));
        self.taken = taken.collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(sectors: Range<usize>, byte: u8, room: Room) -> Change {
        let bytes = (room != Room::Back).then(|| vec![byte; sectors.len() * SECTOR]);
        Change {
            sectors,
            bytes,
            room,
            durable: false,
        }
    }

    /// The first byte of each sector.
    fn heads(bytes: &[u8]) -> Vec<u8> {
        bytes.iter().step_by(SECTOR).copied().collect()
    }

    #[test]
    fn a_sync_settles_what_had_landed_before_it() {
        let mut medium = Medium::new(2048, None);
        let one = medium.begin(change(0..3, 1, Room::Now));
        medium.land(one).unwrap();
        let sync = medium.number();
        let two = medium.begin(change(1..4, 2, Room::Now));
        medium.land(two).unwrap();
        medium.settle_all(sync);
        assert_eq!(heads(&medium.stable), [1, 1, 1, 0]);
        assert_eq!(heads(medium.seen()), [1, 2, 2, 2]);
        medium.settle(1..2, medium.number());
        assert_eq!(heads(&medium.stable), [1, 2, 1, 0]);
    }

    #[test]
    fn a_cut_chooses_for_each_sector() {
        let (mut random, mut seen) = (Rng::with_seed(1), [false; 4]);
        for _ in 0..200 {
            let mut medium = Medium::new(512, None);
            for byte in 1..3 {
                let flight = medium.begin(change(0..1, byte, Room::Now));
                medium.land(flight).unwrap();
            }
            medium.begin(change(0..1, 3, Room::Now));
            medium.cut(&mut random);
            assert_eq!(medium.seen, medium.stable);
            seen[usize::from(medium.seen[0])] = true;
        }
        assert_eq!(seen, [true; 4]);
    }

    #[test]
    fn space_is_taken_in_blocks_and_late_writes_may_find_none() {
        let mut medium = Medium::new(4 * 4096, Some(2 * 4096));
        let first = medium.begin(change(0..1, 1, Room::Now));
        medium.land(first).unwrap();
        assert!(medium.reserve(&(0..16)));
        assert!(!medium.reserve(&(16..17)));
        let full = medium.begin(change(16..17, 1, Room::Now));
        assert_eq!(medium.land(full), None);
        let late = medium.begin(change(24..25, 1, Room::Late));
        medium.land(late).unwrap();
        assert!(medium.lacks_room(medium.number()));
        assert!(!medium.lacks_room(medium.number()), "it is gone");
        let back = medium.begin(change(8..16, 0, Room::Back));
        medium.land(back).unwrap();
        assert!(medium.reserve(&(24..25)));
    }
}
