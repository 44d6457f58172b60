//! Checks that the sparse extents of a VMDK contain every grain that their tables list.

use crate::error::Result;
use crate::format::check_size;
use crate::input::{Input, le};

const COMPRESSED: u64 = 1 << 16;
const DIRECTORY_IN_FOOTER: u64 = u64::MAX;
/// The signature of SEsparse, the snapshot format of VMFS 6.
pub(super) const SPACE_EFFICIENT: u64 = 0xcafe_babe;

/// A field that counts sectors, in bytes.
pub(super) fn bytes(header: &[u8], offset: usize) -> u64 {
    le(header, offset, 8).saturating_mul(512)
}

/// Checks a hosted extent (`KDMV`) or an ESXi delta (`COWD`), and returns its virtual size.
pub(super) fn check(input: &Input) -> Result<u64> {
    let mut header = input.read(0, 512)?;
    let (size, grain, entries, directory, flags) = if header.starts_with(b"COWD") {
        let field = |offset| le(&header, offset, 4) * 512;
        (field(12), field(16), 4096, field(20), 0)
    // Without a capacity, QEMU would open the files that the embedded descriptor names.
    } else if header.starts_with(b"KDMV") && bytes(&header, 12) != 0 {
        if le(&header, 56, 8) == DIRECTORY_IN_FOOTER {
            header = input.read(input.len.saturating_sub(1024), 512)?;
            if !header.starts_with(b"KDMV") {
                return Err(input.truncated("the VMDK footer is missing"));
            }
        }
        (
            bytes(&header, 12),
            bytes(&header, 20),
            le(&header, 44, 4),
            bytes(&header, 56),
            le(&header, 8, 4),
        )
    } else {
        return Err(input.damaged("invalid VMDK header"));
    };
    check_size(input, size)?;
    if !(512..=1 << 30).contains(&grain) || !(1..=4096).contains(&entries) {
        return Err(input.damaged("invalid VMDK header"));
    }
    let directory = input.read(directory, size.div_ceil(grain * entries) * 4)?;
    // The sector and the disk offset of the last grain in the file.
    let (mut last, mut table_bytes) = ((0, 0), 0);
    for (table, index) in directory.chunks(4).map(|entry| le(entry, 0, 4)).zip(0..) {
        if table > 1 {
            // Bounds the work if many entries point to one table.
            table_bytes += entries * 4;
            input.require(0, table_bytes)?;
            for (entry, number) in input
                .read(table * 512, entries * 4)?
                .chunks(4)
                .zip(index * entries..)
            {
                last = last.max((le(entry, 0, 4), number * grain));
            }
        }
    }
    // 0 and 1 stand for grains of zeros.
    if let (sector @ 2.., offset) = last {
        let len = match flags & COMPRESSED {
            0 => grain.min(size.saturating_sub(offset)),
            _ => 12 + le(&input.read(sector * 512, 12)?, 8, 4),
        };
        input.require(sector * 512, len)?;
    }
    Ok(size)
}

/// Checks an SEsparse extent, and returns its virtual size.
pub(super) fn check_space_efficient(input: &Input) -> Result<u64> {
    const GRAIN: u64 = 4096;
    const TABLE: u64 = 4096 * 8;
    const ALLOCATED: u64 = 3;
    let header = input.read(0, 512)?;
    if (le(&header, 0, 8), bytes(&header, 24), bytes(&header, 32))
        != (SPACE_EFFICIENT, GRAIN, TABLE)
    {
        return Err(input.damaged("invalid SEsparse header"));
    }
    let size = check_size(input, bytes(&header, 16))?;
    let (tables, grains) = (bytes(&header, 144), bytes(&header, 192));
    let directory = input.read(bytes(&header, 128), size.div_ceil(GRAIN * TABLE / 8) * 8)?;
    for (entry, count) in directory
        .chunks(8)
        .filter(|entry| le(entry, 0, 8) != 0)
        .zip(1..)
    {
        // Bounds the work if many entries point to one table.
        input.require(0, count * TABLE)?;
        let table = input.read(tables.saturating_add(le(entry, 0, 4) * TABLE), TABLE)?;
        for entry in table
            .chunks(8)
            .map(|entry| le(entry, 0, 8))
            .filter(|entry| entry >> 60 == ALLOCATED)
        {
            // The low 12 bits of the grain's number are stored above the other 48.
            let number = ((entry >> 48) & 0xfff) | ((entry % (1 << 48)) << 12);
            input.require(grains, (number + 1).saturating_mul(GRAIN))?;
        }
    }
    Ok(size)
}
