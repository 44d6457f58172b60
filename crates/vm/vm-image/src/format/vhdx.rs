//! VHDX, as in Microsoft's MS-VHDX.

use super::{MERGE_CHECKPOINTS, check_size, differencing};
use crate::error::Result;
use crate::input::{Input, guid, le};

const BLOCK_TABLE: u128 = 0x2dc27766_f6234200_9d64115e_9bfd4a08;
const METADATA: u128 = 0x8b7ca206_47904b9a_b8fe575f_050f886e;
const PARAMETERS: u128 = 0xcaa16737_fa364d43_b3b633f0_aa44e76b;
const PARENT_LOCATOR: u128 = 0xa8d35f2d_b30b454d_abf7d3d8_4834ab0c;
const DISK_SIZE: u128 = 0x2fa54224_cd1b4876_b2115dbe_d83bf4b8;
const SECTOR_SIZE: u128 = 0x8141bf1d_a96f4709_ba47f233_a8faab5f;

const HAS_PARENT: u64 = 1 << 1;
const FULLY_PRESENT: u64 = 6;

/// The offset in an entry of the region table or the metadata table.
fn find(input: &Input, entries: &[u8], id: u128, width: usize) -> Result<u64> {
    let entry = entries.chunks(32).find(|entry| guid(entry) == id);
    entry
        .map(|entry| le(entry, 16, width))
        .ok_or_else(|| input.damaged("VHDX metadata is missing"))
}

fn region(input: &Input, id: u128) -> Result<u64> {
    find(input, &input.read((192 << 10) + 16, 2047 * 32)?, id, 8)
}

fn item(input: &Input, id: u128, len: u64) -> Result<Vec<u8>> {
    let metadata = region(input, METADATA)?;
    let items = input.read(metadata, 64 << 10)?;
    input.read(metadata + find(input, &items, id, 4)?, len)
}

/// The path of the parent of a differencing disk.
pub(super) fn parent(input: &Input) -> Result<Option<String>> {
    if le(&item(input, PARAMETERS, 8)?, 4, 4) & HAS_PARENT == 0 {
        return Ok(None);
    }
    let locator = item(input, PARENT_LOCATOR, 64 << 10)?;
    let text = |entry: &[u8], field: usize| {
        let [start, len] =
            [le(entry, 4 * field, 4), le(entry, 8 + 2 * field, 2)].map(usize::try_from);
        let units = locator.get(start.ok()?..)?.get(..len.ok()?)?.as_chunks().0;
        String::from_utf16(&Vec::from_iter(
            units.iter().copied().map(u16::from_le_bytes),
        ))
        .ok()
    };
    let mut entries = locator[20..].chunks(12).take(locator[18].into());
    Ok(entries
        .find(|entry| text(entry, 0).is_some_and(|key| key.ends_with("_path")))
        .and_then(|entry| text(entry, 1)))
}

/// Returns the virtual size.
pub(super) fn check(input: &Input) -> Result<u64> {
    let (table, item) = (region(input, BLOCK_TABLE)?, |id, len| item(input, id, len));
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
