//! Decides which pieces a backup reads, and tests the changed-block tracking on a sample of the others.

use std::ops::Range;
use std::time::Duration;

use backup_protocol::{BackupJob, ErrorKind, PIECE_SIZE, PieceRanges};
use rustic_core::jiff::Timestamp;

use crate::backend::id_of;
use crate::layout::{MANIFEST, Part, Reader, ZEROS_TIME, split};
use crate::repository::Context;
use crate::{Result, limits};

/// What a backup does with a piece.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Zeros,
    Read,
    /// Take the parent's data, which has this modification time.
    Keep(Timestamp),
}

pub(crate) struct Plan {
    size: u64,
    steps: Vec<Step>,
    pub(crate) sequence: u64,
    /// Modification time of new files. rustic skips a file that has the parent's size and time, so this is later than
    /// every time in the parent, even if the clock went back.
    pub(crate) modified: Timestamp,
    pub(crate) incremental: bool,
    pub(crate) sampled_bytes: u64,
    pub(crate) mismatch: Option<u64>,
}

/// A set of pieces.
struct Pieces(PieceRanges);

impl Pieces {
    fn new(mut ranges: PieceRanges) -> Self {
        ranges.sort_unstable_by_key(|range| range.start);
        ranges.dedup_by(|next, last| {
            let overlaps = next.start <= last.end;
            if overlaps {
                last.end = last.end.max(next.end);
            }
            overlaps
        });
        Self(ranges)
    }

    fn contains(&self, bytes: &Range<u64>) -> bool {
        let piece = bytes.start / PIECE_SIZE;
        let index = self.0.partition_point(|range| range.end <= piece);
        self.0
            .get(index)
            .is_some_and(|range| range.contains(&piece))
    }
}

pub(crate) fn is_zero(data: &[u8]) -> bool {
    static ZEROS: [u8; 4096] = [0; 4096];
    data.chunks(ZEROS.len())
        .all(|block| block == &ZEROS[..block.len()])
}

impl Plan {
    /// A parent that cannot be read leads to a full backup.
    pub(crate) fn new(
        context: &Context,
        job: &BackupJob,
        parent: Option<&Reader<'_>>,
        time: Timestamp,
    ) -> Result<Self> {
        let manifest = parent.and_then(|parent| parent.manifest().ok());
        let sequence = manifest
            .as_ref()
            .map_or(0, |manifest| manifest.sequence.wrapping_add(1));
        let checkpoint = manifest
            .and_then(|manifest| manifest.source.checkpoint)
            .filter(|_| !job.full);
        let parent = parent.filter(|_| checkpoint.is_some());
        let extents = context.service.plan(checkpoint)?;
        let allocated = Pieces::new(extents.allocated);
        let full = || {
            let step = |bytes| {
                if allocated.contains(&bytes) {
                    Step::Read
                } else {
                    Step::Zeros
                }
            };
            split(0..job.source.size, PIECE_SIZE).map(step).collect()
        };
        let mut plan = Self {
            size: job.source.size,
            steps: full(),
            sequence,
            modified: time.max(after(ZEROS_TIME)),
            incremental: false,
            sampled_bytes: 0,
            mismatch: None,
        };
        if let Some((parent, changed)) = parent.zip(extents.changed) {
            match plan.keep_unchanged(parent, &Pieces::new(changed)) {
                Ok(()) if plan.mismatch.is_none() => plan.incremental = true,
                Err(error) if error.kind != ErrorKind::Damaged => return Err(error),
                _ => plan.steps = full(),
            }
        }
        Ok(plan)
    }

    /// The byte ranges of the pieces that are read, or of those that are not.
    pub(crate) fn ranges(&self, read: bool) -> impl Iterator<Item = Range<u64>> {
        let pieces = split(0..self.size, PIECE_SIZE).zip(&self.steps);
        pieces
            .filter(move |(_, step)| (**step == Step::Read) == read)
            .map(|(bytes, _)| bytes)
    }

    pub(crate) fn take_steps(&mut self) -> impl Iterator<Item = (Range<u64>, Step)> + use<> {
        split(0..self.size, PIECE_SIZE).zip(std::mem::take(&mut self.steps))
    }

    fn keep_unchanged(&mut self, parent: &Reader<'_>, changed: &Pieces) -> Result<()> {
        let service = &parent.context.service;
        service.phase("comparing with the previous backup", self.size);
        let written = parent.top_level(MANIFEST)?.meta.mtime;
        self.modified = self.modified.max(after(written.unwrap_or(ZEROS_TIME)));
        let mut steps = split(0..self.size, PIECE_SIZE).zip(&mut self.steps);
        for folder in parent.folders()? {
            for (old, (bytes, step)) in parent.pieces(&folder)?.into_iter().zip(&mut steps) {
                let Some(modified) = old.node.meta.mtime else {
                    continue;
                };
                self.modified = self.modified.max(after(modified));
                if old.bytes != bytes || changed.contains(&bytes) {
                    continue;
                }
                let Some(lengths) = blob_lengths(parent, &old) else {
                    continue;
                };
                let turn = bytes.start / PIECE_SIZE % limits::REREAD_CYCLE;
                let same = if *step == Step::Zeros {
                    lengths.is_empty()
                } else if turn == self.sequence % limits::REREAD_CYCLE {
                    self.sampled_bytes += bytes.end - bytes.start;
                    matches(&old, &lengths, &service.read(bytes)?)
                } else {
                    true
                };
                if !same {
                    self.mismatch = Some(old.bytes.start);
                    return Ok(());
                }
                *step = if lengths.is_empty() {
                    Step::Zeros
                } else {
                    Step::Keep(modified)
                };
            }
            service.advance(folder.bytes.end - folder.bytes.start);
        }
        Ok(())
    }
}

fn after(time: Timestamp) -> Timestamp {
    time + Duration::from_millis(1)
}

/// The lengths of a piece's blobs, or `None` if the repository has lost one.
fn blob_lengths(parent: &Reader<'_>, piece: &Part) -> Option<Vec<usize>> {
    let blobs = piece.node.content.iter().flatten();
    blobs
        .map(|id| Some(parent.repository.get_index_entry(id).ok()?.data_length() as usize))
        .collect()
}

/// Compares `data` with a stored piece by its hashes, without downloading it.
fn matches(piece: &Part, lengths: &[usize], mut data: &[u8]) -> bool {
    let mut blobs = piece.node.content.iter().flatten().zip(lengths);
    blobs.all(|(id, &length)| {
        data.split_off(..length)
            .is_some_and(|blob| id_of(blob) == **id)
    }) && is_zero(data)
}
