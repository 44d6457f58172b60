//! Sets of changed blocks.

use std::collections::BTreeMap;
use std::ops::Range;

use disk::Extent;

/// Granularity of tracking in bytes.
pub const BLOCK_BYTES: u64 = 64 << 10;
/// Bytes for each bit of the write-intent bitmap.
pub const REGION_BYTES: u64 = 64 << 20;

const REGION_BLOCKS: u64 = REGION_BYTES / BLOCK_BYTES;

/// One bit for each block of a region.
pub(super) type Words = [u64; (REGION_BLOCKS / 64) as usize];

/// The numbers of the blocks or regions of `unit` bytes that an extent touches.
pub(super) const fn units(extent: Extent, unit: u64) -> Range<u64> {
    if extent.len == 0 {
        return 0..0;
    }
    extent.offset / unit..extent.offset.saturating_add(extent.len).div_ceil(unit)
}

/// A set of blocks, by region number. A region without changes takes no memory.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Bitmap(pub(super) BTreeMap<u64, Words>);

impl Bitmap {
    pub(super) fn insert(&mut self, extent: Extent) {
        let Range { mut start, end } = units(extent, BLOCK_BYTES);
        while start < end {
            let count = (64 - start % 64).min(end - start);
            let words = self.0.entry(start / REGION_BLOCKS).or_default();
            words[(start % REGION_BLOCKS) as usize / 64] |=
                (u64::MAX >> (64 - count)) << (start % 64);
            start += count;
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (region, added) in &other.0 {
            for (word, added) in self.0.entry(*region).or_default().iter_mut().zip(added) {
                *word |= added;
            }
        }
    }

    /// The members from block `first` on, in ascending order.
    fn blocks(&self, first: u64) -> impl Iterator<Item = u64> {
        let regions = self.0.range(first / REGION_BLOCKS..);
        regions
            .flat_map(|(region, words)| (region * REGION_BLOCKS..).step_by(64).zip(words))
            .filter(move |(base, word)| **word != 0 && base + 64 > first)
            .flat_map(move |(base, word)| {
                (base.max(first)..base + 64).filter(move |block| word >> (block % 64) & 1 == 1)
            })
    }
}

/// The blocks that may differ between two points in time.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Changes {
    /// `None` if the changes are unknown.
    pub(super) bitmap: Option<Bitmap>,
    pub(super) size: u64,
}

impl Changes {
    /// Unknown changes on a device of `size` bytes.
    pub const fn everything(size: u64) -> Self {
        Self { bitmap: None, size }
    }

    /// The blocks that the byte ranges touch.
    pub(crate) fn of_ranges(size: u64, ranges: Vec<Range<u64>>) -> Self {
        let mut bitmap = Bitmap::default();
        for range in ranges {
            let (offset, len) = (range.start, range.end - range.start);
            bitmap.insert(Extent { offset, len });
        }
        let bitmap = Some(bitmap);
        Self { bitmap, size }
    }

    /// Whether the changes are unknown, so that every block counts as changed.
    pub const fn is_everything(&self) -> bool {
        self.bitmap.is_none()
    }

    /// The size of the device at the later point in time, in bytes.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// The total length of the changed extents.
    pub fn bytes(&self) -> u64 {
        self.extents(0).map(|extent| extent.len).sum()
    }

    /// Whether any byte in the range counts as changed.
    pub fn intersects(&self, offset: u64, len: u64) -> bool {
        let len = len.min(self.size.saturating_sub(offset));
        let range = units(Extent { offset, len }, BLOCK_BYTES);
        let next = match &self.bitmap {
            Some(bitmap) => bitmap.blocks(range.start).next(),
            None => Some(range.start),
        };
        next.is_some_and(|block| range.contains(&block))
    }

    /// The changed extents from byte `from` on, in ascending order. Adjacent blocks form one extent.
    pub fn extents(&self, from: u64) -> impl Iterator<Item = Extent> {
        self.extents_in(from..self.size)
    }

    /// Like [`Self::extents`], but clipped to `range`, so the cost does not depend on later changes.
    ///
    /// The iterator is boxed, so that its loop over the blocks is optimized in this crate, not in the caller's.
    pub fn extents_in(&self, range: Range<u64>) -> Box<dyn Iterator<Item = Extent> + Send + '_> {
        let (from, to) = (range.start, range.end.min(self.size));
        let blocks = self.bitmap.iter();
        let mut blocks = blocks
            .flat_map(move |bitmap| bitmap.blocks(from / BLOCK_BYTES))
            .take_while(move |block| block * BLOCK_BYTES < to)
            .peekable();
        let runs = std::iter::from_fn(move || {
            let first = blocks.next()?;
            let mut end = first + 1;
            while blocks.next_if_eq(&end).is_some() {
                end += 1;
            }
            Some((first * BLOCK_BYTES, end * BLOCK_BYTES))
        });
        let extents = runs
            .chain(self.is_everything().then_some((0, self.size)))
            .map(move |(start, end)| Extent {
                offset: start.max(from),
                len: end.min(to).saturating_sub(start.max(from)),
            })
            .filter(|extent| extent.len > 0);
        Box::new(extents)
    }
}
