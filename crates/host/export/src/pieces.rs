//! Long transfers in pieces that the volume takes.

use ring::{Buffer, SharedBuffer};

use crate::{Shape, Volume, VolumeError};

/// Bytes of one piece: what the volume takes at once, in whole blocks.
pub(crate) fn piece_of(shape: &Shape) -> u32 {
    let block = shape.block.max(1);
    (shape.transfer_max / block).max(1).saturating_mul(block)
}

/// Lengths of the pieces of `len` bytes.
pub(crate) fn lengths(len: u32, piece: u32) -> impl Iterator<Item = u32> {
    let piece = piece.max(1);
    (0..len.div_ceil(piece)).map(move |index| (len - index * piece).min(piece))
}

/// Whether a range is in whole blocks, not empty, and inside the volume.
pub(crate) fn fits(shape: &Shape, offset: u64, len: u64) -> bool {
    let block = u64::from(shape.block.max(1));
    len > 0
        && offset.is_multiple_of(block)
        && len.is_multiple_of(block)
        && offset.checked_add(len).is_some_and(|end| end <= shape.size)
}

/// The offset and length of the whole blocks in a range, which may be none. `None` if the range leaves the volume.
///
/// QEMU passes on a discard of a part of a block, and an error would pause the guest.
pub(crate) fn whole_blocks(shape: &Shape, offset: u64, len: u64) -> Option<(u64, u64)> {
    let end = offset.checked_add(len).filter(|end| *end <= shape.size)?;
    let block = u64::from(shape.block.max(1));
    let start = offset.checked_next_multiple_of(block)?;
    Some((start, (end - end % block).saturating_sub(start)))
}

/// Reads a range. A volume that gives another length than it was asked for has failed.
pub(crate) async fn read<V: Volume>(
    volume: &V,
    shape: &Shape,
    offset: u64,
    len: u32,
) -> Result<Vec<Buffer>, VolumeError> {
    let mut pieces = Vec::new();
    let mut at = offset;
    for length in lengths(len, piece_of(shape)) {
        let data = volume.read(at, length).await?;
        if data.len() != length as usize {
            return Err(VolumeError::Failed);
        }
        pieces.push(data);
        at += u64::from(length);
    }
    Ok(pieces)
}

/// Writes pieces one after the other.
pub(crate) async fn write<V: Volume>(
    volume: &V,
    offset: u64,
    pieces: Vec<Buffer>,
    fua: bool,
) -> Result<(), VolumeError> {
    let mut at = offset;
    for piece in pieces {
        let len = piece.len() as u64;
        volume.write(at, SharedBuffer::from(piece), fua).await?;
        at += len;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(block: u32, transfer_max: u32) -> Shape {
        Shape {
            size: 1 << 20,
            block,
            physical_block: block,
            transfer_max,
            read_only: false,
            discard: true,
            volatile_cache: true,
            rotational: false,
        }
    }

    #[test]
    fn pieces_are_whole_blocks() {
        assert_eq!(piece_of(&shape(4096, 100_000)), 98_304);
        assert_eq!(piece_of(&shape(4096, 1)), 4096);
        let all: Vec<u32> = lengths(10_000, 4096).collect();
        assert_eq!(all, [4096, 4096, 1808]);
        assert_eq!(lengths(0, 4096).count(), 0);
        assert_eq!(
            lengths(u32::MAX, 1 << 20).map(u64::from).sum::<u64>(),
            u64::from(u32::MAX)
        );
    }

    #[test]
    fn ranges_are_checked_at_their_edges() {
        let shape = shape(512, 65_536);
        assert!(fits(&shape, 0, 1 << 20));
        assert!(fits(&shape, (1 << 20) - 512, 512));
        assert!(!fits(&shape, 1 << 20, 512));
        assert!(!fits(&shape, (1 << 20) - 512, 1024));
        assert!(!fits(&shape, 0, 0));
        assert!(!fits(&shape, 1, 512));
        assert!(!fits(&shape, 0, 513));
        assert!(!fits(&shape, u64::MAX - 511, 512));
    }
}
