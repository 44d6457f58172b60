//! The disk under the target: a cache that outlives the process, and a medium that outlives a power
//! cut.

use std::collections::BTreeMap;

use crate::agenda::{Agenda, Event};
use crate::clock::Time;
use crate::limits::{BLOCK_BYTES, MILLISECOND};

/// What is asked of the disk.
#[derive(Clone, Debug)]
pub enum Work {
    /// Reads blocks.
    Read {
        /// First block.
        lba: u64,
        /// Blocks.
        blocks: u64,
    },
    /// Writes whole blocks.
    Write {
        /// First block.
        lba: u64,
        /// The bytes.
        data: Vec<u8>,
        /// Stable when it ends.
        fua: bool,
    },
    /// Makes stable what had landed when it was asked for.
    Flush,
}

#[derive(Debug)]
struct Operation {
    work: Work,
    /// What a read has found.
    found: Vec<u8>,
    /// The medium as it was when a flush was asked for, with the number of each block's landing.
    snapshot: Option<(Vec<u8>, Vec<u64>)>,
    landed: bool,
    /// Nobody waits for it any more; it goes on.
    orphan: bool,
}

/// A block has new contents.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Landing {
    /// The block.
    pub lba: u64,
    /// Landings are numbered.
    pub number: u64,
    /// By a power cut, which took the newer contents.
    pub reverted: bool,
}

/// How the disk behaves in a run.
#[derive(Clone, Debug)]
pub struct Nature {
    /// Longest time of an operation that does not stall.
    pub latency: u64,
    /// Of a thousand operations, so many stall.
    pub stalls: u32,
    /// Longest stall.
    pub stall: u64,
}

/// The disk.
#[derive(Debug)]
pub struct Disk {
    visible: Vec<u8>,
    /// Number of the landing that gave a block its contents.
    numbers: Vec<u64>,
    stable: Vec<u8>,
    stable_numbers: Vec<u64>,
    operations: BTreeMap<u64, Operation>,
    started: u64,
    landings: u64,
    nature: Nature,
    /// Everything that starts before this time stalls until then.
    pub stalled_until: Time,
}

impl Disk {
    /// A disk full of zeros.
    #[must_use]
    pub fn new(blocks: usize, nature: Nature) -> Self {
        let bytes = vec![0; blocks * BLOCK_BYTES];
        Self {
            stable: bytes.clone(),
            visible: bytes,
            numbers: vec![0; blocks],
            stable_numbers: vec![0; blocks],
            operations: BTreeMap::new(),
            started: 0,
            landings: 0,
            nature,
            stalled_until: Time::default(),
        }
    }

    /// A block as readers see it.
    #[must_use]
    pub fn block(&self, lba: u64) -> &[u8] {
        let at = lba as usize * BLOCK_BYTES;
        &self.visible[at..at + BLOCK_BYTES]
    }

    /// Number of the landing whose contents of a block are stable.
    #[must_use]
    pub fn stable_number(&self, lba: u64) -> u64 {
        self.stable_numbers[lba as usize]
    }

    /// Starts an operation; [`Event::Land`] and then [`Event::DiskDone`] follow.
    pub fn start(
        &mut self,
        now: Time,
        work: Work,
        agenda: &mut Agenda,
        rng: &mut fastrand::Rng,
    ) -> u64 {
        self.started += 1;
        let snapshot =
            matches!(work, Work::Flush).then(|| (self.visible.clone(), self.numbers.clone()));
        let operation = Operation {
            work,
            found: Vec::new(),
            snapshot,
            landed: false,
            orphan: false,
        };
        self.operations.insert(self.started, operation);
        let mut time = rng.u64(50..=self.nature.latency.max(51));
        if rng.u32(0..1000) < self.nature.stalls {
            time += rng.u64(MILLISECOND..=self.nature.stall.max(MILLISECOND));
        }
        let end = now.after(time).max(self.stalled_until);
        // It may land long before its end is told, or at the last moment.
        let land = Time(rng.u64(now.0..=end.0));
        let operation = self.started;
        agenda.at(land, Event::Land { operation });
        agenda.at(end, Event::DiskDone { operation });
        operation
    }

    /// An operation does its work. What it changed.
    pub fn land(&mut self, id: u64) -> Vec<Landing> {
        let Some(operation) = self.operations.get_mut(&id) else {
            return Vec::new();
        };
        operation.landed = true;
        match &operation.work {
            Work::Read { lba, blocks } => {
                let at = *lba as usize * BLOCK_BYTES;
                let end = at + *blocks as usize * BLOCK_BYTES;
                operation.found = self.visible[at..end].to_vec();
                Vec::new()
            }
            Work::Write { lba, data, fua } => {
                let mut landings = Vec::new();
                for (lba, block) in (*lba..).zip(data.as_chunks::<BLOCK_BYTES>().0) {
                    self.landings += 1;
                    let (at, place) = (lba as usize * BLOCK_BYTES, lba as usize);
                    self.visible[at..at + BLOCK_BYTES].copy_from_slice(block);
                    self.numbers[place] = self.landings;
                    if *fua {
                        self.stable[at..at + BLOCK_BYTES].copy_from_slice(block);
                        self.stable_numbers[place] = self.landings;
                    }
                    landings.push(Landing {
                        lba,
                        number: self.landings,
                        reverted: false,
                    });
                }
                landings
            }
            Work::Flush => Vec::new(),
        }
    }

    /// An operation has ended: what a read has found; `None` where nobody waits for it.
    pub fn done(&mut self, id: u64) -> Option<Vec<u8>> {
        let operation = self.operations.remove(&id)?;
        if let Some((bytes, numbers)) = operation.snapshot {
            for (place, number) in numbers.into_iter().enumerate() {
                if number > self.stable_numbers[place] {
                    let at = place * BLOCK_BYTES;
                    self.stable[at..at + BLOCK_BYTES].copy_from_slice(&bytes[at..at + BLOCK_BYTES]);
                    self.stable_numbers[place] = number;
                }
            }
        }
        (!operation.orphan).then_some(operation.found)
    }

    /// The process was killed: of what is under way the kernel has some, and the rest is lost.
    pub fn killed(&mut self, rng: &mut fastrand::Rng) -> Vec<u64> {
        let mut lost = Vec::new();
        self.operations.retain(|id, operation| {
            let keep = operation.landed || rng.bool();
            if !keep {
                lost.push(*id);
            }
            keep
        });
        for operation in self.operations.values_mut() {
            operation.orphan = true;
        }
        lost
    }

    /// Whether the kernel is at work for a process that is gone: nobody else gets the disk.
    #[must_use]
    pub fn is_claimed(&self) -> bool {
        self.operations.values().any(|operation| operation.orphan)
    }

    /// The power was cut. What was not stable is gone, but for what the drive had written by itself.
    pub fn power_cut(&mut self, rng: &mut fastrand::Rng) -> Vec<Landing> {
        self.operations.clear();
        let mut landings = Vec::new();
        let keep = rng.u32(0..1000);
        for place in 0..self.numbers.len() {
            if self.numbers[place] == self.stable_numbers[place] {
                continue;
            }
            let at = place * BLOCK_BYTES;
            if rng.u32(0..1000) < keep {
                self.stable[at..at + BLOCK_BYTES]
                    .copy_from_slice(&self.visible[at..at + BLOCK_BYTES]);
                self.stable_numbers[place] = self.numbers[place];
                continue;
            }
            self.visible[at..at + BLOCK_BYTES].copy_from_slice(&self.stable[at..at + BLOCK_BYTES]);
            self.numbers[place] = self.stable_numbers[place];
            landings.push(Landing {
                lba: place as u64,
                number: self.stable_numbers[place],
                reverted: true,
            });
        }
        landings
    }
}
