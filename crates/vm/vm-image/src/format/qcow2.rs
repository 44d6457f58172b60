//! qcow2, as in QEMU's `docs/interop/qcow2`.

use super::{CONVERT, check_size, encrypted};
use crate::error::Result;
use crate::input::{Input, be};

pub(super) const MAGIC: &[u8] = b"QFI\xfb";
const BACKING_FORMAT: u64 = 0xe279_2aca;

const CORRUPT: u64 = 1 << 1;
const DATA_FILE: u64 = 1 << 2;
const SUBCLUSTERS: u64 = 1 << 4;

const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED: u64 = 1 << 62;
const ZERO: u64 = 1;

/// The name of the backing file, and whether that is declared raw.
pub(super) fn backing(input: &Input) -> Result<Option<(String, bool)>> {
    let header = input.read(0, 104)?;
    let offset = be(&header, 8, 8);
    if offset == 0 {
        return Ok(None);
    }
    let name =
        String::from_utf8_lossy(&input.read(offset, be(&header, 16, 4).min(1023))?).into_owned();
    let mut at = if be(&header, 4, 4) == 2 {
        72
    } else {
        be(&header, 100, 4)
    };
    // Header extensions precede the name, in the first cluster.
    while at < offset.min(2 << 20) {
        let extension = input.read(at, 11)?;
        match be(&extension, 0, 4) {
            0 => break,
            BACKING_FORMAT => return Ok(Some((name, extension.ends_with(b"\x03raw")))),
            _ => at += 8 + be(&extension, 4, 4).next_multiple_of(8),
        }
    }
    Ok(Some((name, false)))
}

/// Returns the virtual size.
pub(super) fn check(input: &Input) -> Result<u64> {
    let header = input.read(0, 104)?;
    let features = match be(&header, 4, 4) {
        2 => 0,
        3 => be(&header, 72, 8),
        version => {
            return Err(input.refuse(
                format!("has the unsupported qcow version {version}"),
                CONVERT,
            ));
        }
    };

    if features & DATA_FILE != 0 {
        return Err(input.refuse("refers to another file for its data", CONVERT));
    }
    if be(&header, 32, 4) != 0 {
        return Err(encrypted(input));
    }
    let bits = be(&header, 20, 4);
    if features & CORRUPT != 0 || !(9..=21).contains(&bits) {
        return Err(input.damaged("its header is invalid or marks it as corrupt"));
    }
    let size = check_size(input, be(&header, 24, 8))?;
    let (cluster, width) = (1 << bits, if features & SUBCLUSTERS == 0 { 8 } else { 16 });
    let span = cluster / width as u64 * cluster;
    let directory = input.read(be(&header, 40, 8), size.div_ceil(span) * 8)?;
    let mut table_bytes = 0;
    for (entry, index) in directory.chunks(8).zip(0..) {
        let table = be(entry, 0, 8) & OFFSET;
        if table == 0 {
            continue;
        }
        // Bounds the work if many entries point to one table.
        table_bytes += cluster;
        input.require(0, table_bytes)?;
        for (entry, slot) in input.read(table, cluster)?.chunks(width).zip(0..) {
            let left = size.saturating_sub(index * span + slot * cluster);
            input.require(0, data_end(entry, bits, left))?;
        }
    }
    Ok(size)
}

/// The file size that an L2 entry needs. `left` is the distance from its cluster to the end of the disk.
fn data_end(entry: &[u8], bits: u64, left: u64) -> u64 {
    let word = be(entry, 0, 8);
    if word & COMPRESSED != 0 {
        let shift = 70 - bits;
        let (offset, more_sectors) = (word % (1 << shift), (word % COMPRESSED) >> shift);
        return offset.max((offset / 512 + more_sectors) * 512) + 1;
    }
    let len = match entry.len() {
        8 if word & ZERO != 0 => 0,
        8 => 1 << bits,
        _ => u64::from(64 - be(entry, 12, 4).leading_zeros()) << (bits - 5),
    };
    match (word & OFFSET, len.min(left)) {
        (0, _) | (_, 0) => 0,
        (offset, len) => offset + len,
    }
}
