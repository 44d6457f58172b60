//! READ CAPACITY(10), READ CAPACITY(16).

use crate::attention::NexusState;
use crate::command::Response;
use crate::job::Job;
use crate::opcodes::{Begun, Start};
use crate::unit::Unit;
use crate::wire::Writer;

/// Bytes of READ CAPACITY(10) data, which has no allocation length.
const SHORT: u32 = 8;

/// The last block; a unit without blocks has no medium to speak of.
fn last(unit: &Unit) -> Result<u64, Response> {
    let last = unit.blocks.checked_sub(1);
    last.ok_or_else(|| Response::check(unit.no_medium()))
}

pub(crate) fn capacity10(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let last = last(start.unit)?;
    let mut out = Writer::new();
    // Beyond 32 bits the largest value sends the initiator to READ CAPACITY(16).
    out.u32(u32::try_from(last).unwrap_or(u32::MAX))
        .u32(start.unit.block_size);
    Ok(Job::data(out.finish(), SHORT))
}

pub(crate) fn capacity16(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let unit = start.unit;
    let exponent = unit.blocks_per_physical().ilog2();
    // LBPME and LBPRZ: unmapped blocks read as zeros.
    let provisioning = if unit.thin { 0xc000 } else { 0 };
    let mut out = Writer::new();
    out.u64(last(unit)?)
        .u32(unit.block_size)
        .u8(0)
        .u8(u8::try_from(exponent & 0x0f).unwrap_or(0))
        .u16(provisioning)
        .pad_to(32);
    Ok(Job::data(out.finish(), start.cdb.u32(10)))
}
