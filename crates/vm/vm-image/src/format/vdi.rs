//! VirtualBox's VDI, version 1.1.

use super::{check_size, differencing};
use crate::error::Result;
use crate::input::{Input, guid, has_magic, le};

/// Entries of the block map from this value on stand for zeros.
const UNALLOCATED: u64 = 0xffff_fffe;

pub(super) const MERGE: &str =
    "delete the VM's snapshots in VirtualBox, or export the VM as an OVA";

pub(super) fn is_vdi(head: &[u8]) -> bool {
    head.len() >= 512 && has_magic(head, 64, b"\x7f\x10\xda\xbe")
}

/// The UUID of the image and that of its parent, which is 0 without one.
pub(super) fn uuids(header: &[u8]) -> (u128, u128) {
    (guid(&header[0x188..]), guid(&header[0x1a8..]))
}

/// Returns the virtual size.
pub(super) fn check(input: &Input) -> Result<u64> {
    let header = input.read(0, 512)?;
    if le(&header, 0x4c, 4) > 2 || uuids(&header).1 != 0 {
        return Err(differencing(input, MERGE));
    }
    let (size, block) = (
        check_size(input, le(&header, 0x170, 8))?,
        le(&header, 0x178, 4),
    );
    if block != 1 << 20 || le(&header, 0x17c, 4) != 0 {
        return Err(input.damaged("invalid VDI block size"));
    }
    let map = input.read(le(&header, 0x154, 4), size.div_ceil(block) * 4)?;
    for (entry, index) in map.chunks(4).map(|entry| le(entry, 0, 4)).zip(0..) {
        if entry < UNALLOCATED {
            input.require(
                le(&header, 0x158, 4) + entry * block,
                block.min(size - index * block),
            )?;
        }
    }
    Ok(size)
}
