//! Numbers of logical units as SAM writes them, and REPORT LUNS: the initiator's own map, nothing
//! beyond it.

use crate::attention::{Attention, NexusState};
use crate::command::Response;
use crate::job::Job;
use crate::limits;
use crate::opcodes::{Begun, Start};
use crate::wire::{self, Cdb, Writer};

/// Shortest allocation length that SPC allows.
const SHORTEST: u32 = 16;

/// The eight bytes of a LUN, big-endian: peripheral device addressing up to 255, flat space addressing
/// beyond. Numbers go up to 16,383; of a larger one the lowest 14 bits count.
#[must_use]
pub const fn sam_lun(number: u16) -> u64 {
    let [high, low] = number.to_be_bytes();
    let method = if high == 0 { 0 } else { 0x40 };
    u64::from_be_bytes([method | high & 0x3f, low, 0, 0, 0, 0, 0, 0])
}

/// The number in the eight bytes of a LUN; `None` for forms of more than one level.
#[must_use]
pub const fn lun_number(lun: u64) -> Option<u16> {
    match lun.to_be_bytes() {
        [0, low, 0, 0, 0, 0, 0, 0] => Some(u16::from_be_bytes([0, low])),
        [high @ 0x40..=0x7f, low, 0, 0, 0, 0, 0, 0] => Some(u16::from_be_bytes([high & 0x3f, low])),
        _ => None,
    }
}

pub(crate) fn begin(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let response = report(&start.cdb, start.command.luns)?;
    // Whoever reads the list knows of its change.
    state.clear(Attention::LunsChanged);
    Ok(Job::Answer(response))
}

/// The list for a CDB.
pub(crate) fn report(cdb: &Cdb, luns: &[u16]) -> Result<Response, Response> {
    let allocation = cdb.u32(6);
    if allocation < SHORTEST {
        return Err(Response::invalid_cdb(6, Some(7)));
    }
    let shown = match cdb.u8(2) {
        // All that can be addressed; all; all that are not part of a conglomerate.
        0x00 | 0x02 | 0x11 => luns,
        // Well known, administrative and subsidiary logical units: there are none.
        0x01 | 0x10 | 0x12 => &[],
        _ => return Err(Response::invalid_cdb(2, Some(7))),
    };
    let mut out = Writer::new();
    out.u32(0).u32(0);
    for lun in shown.iter().take(limits::REPORTED_LUNS) {
        out.u64(sam_lun(*lun));
    }
    let len = wire::len32(out.after(8));
    out.set_u32(0, len);
    Ok(Response::data(out.finish(), allocation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn luns_of_one_level_are_written_and_read() {
        for (number, first) in [(0, 0), (7, 7), (255, 0xff), (256, 0x4100), (16_383, 0x7fff)] {
            assert_eq!(sam_lun(number), first << 48);
            assert_eq!(lun_number(first << 48), Some(number));
        }
        // Flat space addressing may be used for small numbers, too.
        assert_eq!(lun_number(0x4007 << 48), Some(7));
        for other in [
            1,
            0x0107 << 48,
            0x0007_0001 << 32,
            0x8007 << 48,
            0xc101 << 48,
        ] {
            assert_eq!(lun_number(other), None, "{other:016x}");
        }
    }
}
