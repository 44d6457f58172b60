//! What the store's database has of a segment.

use peerdist::Algorithm;
use serde::{Deserialize, Serialize};

use super::index::Change;
use super::{Held, Shape};

/// What is known of a segment.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Record {
    algorithm: u8,
    length: u32,
    block_bytes: u32,
    /// A bit for each block.
    held: Vec<u64>,
    /// Milliseconds since 1970.
    pub(super) added: u64,
    pub(super) used: u64,
    /// On the disk.
    pub(super) bytes: u64,
    /// Who brought some of it last: the host that all of it counts for.
    pub(super) source: u64,
}

impl Record {
    pub(super) fn new(shape: &Shape, now: u64, source: u64) -> Self {
        Self {
            algorithm: match shape.algorithm {
                Algorithm::Sha256 => 1,
                Algorithm::Sha384 => 2,
                Algorithm::Sha512 => 3,
                Algorithm::TruncatedSha512 => 4,
            },
            length: shape.length,
            block_bytes: shape.block_bytes,
            held: vec![0; (shape.blocks() as usize).div_ceil(64)],
            added: now,
            used: now,
            bytes: 0,
            source,
        }
    }

    pub(super) fn shape(&self) -> Option<Shape> {
        let algorithm = match self.algorithm {
            1 => Algorithm::Sha256,
            2 => Algorithm::Sha384,
            3 => Algorithm::Sha512,
            4 => Algorithm::TruncatedSha512,
            _ => return None,
        };
        Some(Shape {
            algorithm,
            length: self.length,
            block_bytes: self.block_bytes,
        })
    }

    pub(super) fn held(&self, now: u64) -> Option<Held> {
        let blocks = self.held.iter().zip(0_u32..).flat_map(|(word, at)| {
            (0..64).filter_map(move |bit| (word >> bit & 1 == 1).then_some(at * 64 + bit))
        });
        Some(Held {
            shape: self.shape()?,
            blocks: blocks.collect(),
            age: now.saturating_sub(self.added),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.iter().all(|word| *word == 0)
    }

    pub(super) fn place_bytes(&self, index: u32) -> u64 {
        self.shape().map_or(0, |shape| shape.place_bytes(index))
    }

    pub(super) fn has(&self, index: u32) -> bool {
        let word = self.held.get(index as usize / 64);
        word.is_some_and(|word| word >> (index % 64) & 1 == 1)
    }

    /// What it counts for.
    pub(super) fn all(&self) -> Change {
        Change {
            segments: 1,
            bytes: self.bytes.cast_signed(),
            source: self.source,
            taken_over: (0, 0),
        }
    }

    /// The next block after one that is here, or 0.
    pub(super) fn next(&self, index: u32) -> u32 {
        let blocks = self.shape().map_or(0, |shape| shape.blocks());
        let mut after = index.saturating_add(1)..blocks;
        after.find(|next| self.has(*next)).unwrap_or_default()
    }

    pub(super) fn set(&mut self, index: u32, held: bool) {
        if let Some(word) = self.held.get_mut(index as usize / 64) {
            let bit = 1 << (index % 64);
            *word = if held { *word | bit } else { *word & !bit };
        }
    }
}

/// Reads a record; what is none says nothing.
pub(super) fn read(bytes: &[u8]) -> Option<Record> {
    postcard::from_bytes(bytes).ok()
}

pub(super) fn write(record: &Record) -> Vec<u8> {
    // Nothing in it can fail to be written.
    postcard::to_vec(record).unwrap_or_default()
}
