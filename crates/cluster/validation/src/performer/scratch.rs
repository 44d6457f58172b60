//! The blocks that tests write to: two of them that hold nothing, so that making them empty again puts
//! back what was there, whoever does it, and whatever happened in between.

use std::ops::Range;

/// Where they are looked for: from a mebibyte before the end of the disk. Partition tools leave that free,
/// and the copy of the partition table is behind it.
const BEFORE_END: u64 = 1 << 20;
/// Bytes of the area that is looked through.
const AREA: u64 = 64 << 10;
/// Blocks that hold a mark.
pub(super) const BLOCKS: u32 = 2;
/// What a mark begins with.
const MAGIC: &[u8; 16] = b"sanctum-validate";

/// First block and blocks of the area; `None` where the disk is too small.
pub(super) fn area(blocks: u64, block: u32) -> Option<(u64, u32)> {
    let first = BEFORE_END.checked_div(u64::from(block))?;
    let count = u32::try_from(AREA / u64::from(block)).ok()?;
    // As much again before it, so that it is the end of a disk and not all of it.
    (blocks > 2 * first && count >= BLOCKS).then(|| (blocks - first, count))
}

/// A mark that fills its blocks, the same in each.
pub(super) fn mark(block: u32, number: u32) -> Vec<u8> {
    let unit = MAGIC.iter().copied().chain(number.to_be_bytes());
    let one: Vec<u8> = unit.cycle().take(block as usize).collect();
    one.repeat(BLOCKS as usize)
}

/// What a mark says; `None` where it is none, or not whole.
pub(super) fn read(bytes: &[u8]) -> Option<u32> {
    let number = bytes.get(MAGIC.len()..MAGIC.len() + 4)?;
    let number = u32::from_be_bytes(number.try_into().ok()?);
    let block = u32::try_from(bytes.len()).ok()? / BLOCKS;
    (mark(block, number) == bytes).then_some(number)
}

/// The blocks of the area that have a mark, whole or not, else the first ones that hold nothing.
pub(super) fn place(area: &[u8], block: u32) -> Option<Range<usize>> {
    let length = (block * BLOCKS) as usize;
    let places = || (0..area.len() / length).map(|place| place * length..(place + 1) * length);
    let is_ours = |place: &Range<usize>| {
        area[place.clone()]
            .chunks(block as usize)
            .any(|block| block.starts_with(MAGIC))
    };
    let is_empty = |place: &Range<usize>| area[place.clone()].iter().all(|byte| *byte == 0);
    places().find(is_ours).or_else(|| places().find(is_empty))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_found_again_and_a_torn_one_too() {
        let mut bytes = vec![0; 64 << 10];
        bytes[..700].fill(7);
        let there = place(&bytes, 512).unwrap();
        assert_eq!(there, 1024..2048, "the first blocks hold something");
        bytes[there.clone()].copy_from_slice(&mark(512, 9));
        assert_eq!(place(&bytes, 512), Some(there.clone()));
        assert_eq!(read(&bytes[there.clone()]), Some(9));
        bytes[there.start..there.start + 512].fill(0);
        assert_eq!(place(&bytes, 512), Some(there.clone()));
        assert_eq!(read(&bytes[there]), None);
        assert_eq!(place(&[1; 4096], 512), None);
    }

    #[test]
    fn the_area_is_before_the_end() {
        assert_eq!(area(1 << 20, 512), Some(((1 << 20) - 2048, 128)));
        assert_eq!(area(1 << 20, 4096), Some(((1 << 20) - 256, 16)));
        assert_eq!(area(4096, 512), None);
    }
}
