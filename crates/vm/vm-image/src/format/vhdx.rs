//! VHDX, as in Microsoft's MS-VHDX.

use super::{MERGE_CHECKPOINTS, check_size, differencing};
use crate::error::Result;
use crate::input::{Input, guid, le};

const BLOCK_TABLE: u128 = 0x2dc27766_f6234200_9d64115e_9bfd4a08;
const METADATA: u128 = 0x8b7ca206_47904b9a_b8fe575f_050f886e;
const PARAMETERS: u128 = 0xcaa16737_fa364d43_b3b633f0_aa44e76b;
const DISK_SIZE: u128 = 0x2fa54224_cd1b4876_b2115dbe_d83bf4b8;
const SECTOR_SIZE: u128 = 0x8141bf1d_a96f4709_ba47f233_a8faab5f;

const HAS_PARENT: u64 = 1 << 1;
const FULLY_PRESENT: u64 = 6;

/// Returns the virtual size.
pub(super) fn check(input: &Input) -> Result<u64> {
    // The offset in an entry of the region table or the metadata table.
    let find = |entries: &[u8], id, width| {
        let entry = entries.chunks(32).find(|entry| guid(entry) == id);
        entry
            .map(|entry| le(entry, 16, width))
            .ok_or_else(|| input.damaged("VHDX metadata is missing"))
    };
    let regions = input.read((192 << 10) + 16, 2047 * 32)?;
    let (table, metadata) = (
        find(&regions, BLOCK_TABLE, 8)?,
        find(&regions, METADATA, 8)?,
    );
    let items = input.read(metadata, 64 << 10)?;
    let item = |id, len| input.read(metadata + find(&items, id, 4)?, len);
    let parameters = item(PARAMETERS, 8)?;
    if le(&parameters, 4, 4) & HAS_PARENT != 0 {
        return Err(differencing(input, MERGE_CHECKPOINTS));
    }
    let sector = le(&item(SECTOR_SIZE, 4)?, 0, 4);
    if sector != 512 {
        let next_step = "in the guest, copy the data to a disk with 512-byte logical sectors";
        return Err(input.refuse(
            format!("has unsupported logical sectors of {sector} bytes"),
            next_step,
        ));
    }
    let (size, block) = (
        check_size(input, le(&item(DISK_SIZE, 8)?, 0, 8))?,
        le(&parameters, 0, 4),
    );
    if !block.is_power_of_two() || block < 1 << 20 {
        return Err(input.damaged("invalid VHDX block size"));
    }
    // The entries of each 4 GiB are followed by one for a sector bitmap.
    let chunk = 1 << 32;
    for index in 0..size.div_ceil(chunk) {
        let left = chunk.min(size - index * chunk);
        let entries = input.read(
            table.saturating_add(index * (chunk / block + 1) * 8),
            left.div_ceil(block) * 8,
        )?;
        for (entry, slot) in entries.chunks(8).map(|entry| le(entry, 0, 8)).zip(0..) {
            if entry & 7 == FULLY_PRESENT {
                input.require(entry >> 20 << 20, block.min(left - slot * block))?;
            }
        }
    }
    Ok(size)
}
