//! What a drive is asked of a disc besides its blocks: the structure of a DVD, keys, speeds, positions.

use super::{DATA_TRACK, address, blocks, is_cd};
use crate::attention::NexusState;
use crate::command::Response;
use crate::job::Job;
use crate::limits;
use crate::listed::Listed;
use crate::mode::SPEED;
use crate::opcodes::{Begun, Start};
use crate::sense::Code;
use crate::unit::Unit;
use crate::wire::{self, Writer};

/// 30/02 CANNOT READ MEDIUM - INCOMPATIBLE FORMAT
const WRONG_FORMAT: Code = Code(0x3002);

/// Where the data of a DVD begin, as sectors are counted there.
const FIRST_SECTOR: u32 = 0x03_0000;

/// Formats of READ DVD STRUCTURE, and the length of each with its header.
const STRUCTURES: [(u8, u16); 3] = [(0x00, 2052), (0x01, 8), (0x04, 2052)];

/// READ DVD STRUCTURE: a DVD-ROM of one layer, without protection and region.
pub(crate) fn read_structure(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let (cdb, unit) = (&start.cdb, start.unit);
    if is_cd(unit) {
        return Err(Response::illegal(WRONG_FORMAT));
    }
    if cdb.u8(1) & 0x0f != 0 || cdb.u8(6) != 0 {
        let at = if cdb.u8(6) != 0 { 6 } else { 1 };
        return Err(Response::invalid_cdb(at, Some(7)));
    }
    let mut out = Writer::new();
    out.u32(0);
    match cdb.u8(7) {
        0x00 => physical(&mut out, unit),
        0x01 => {
            out.u32(0);
        }
        // What its maker wrote: nothing.
        0x04 => {
            out.pad_to(2052);
        }
        0xff => {
            for (format, len) in STRUCTURES {
                // Can be read.
                out.u8(format).u8(0x40).u16(len);
            }
        }
        _ => return Err(Response::invalid_cdb(7, Some(7))),
    }
    let len = wire::len16(out.after(2));
    out.set_u16(0, len);
    Ok(Job::data(out.finish(), u32::from(cdb.u16(8))))
}

fn physical(out: &mut Writer, unit: &Unit) {
    let last = FIRST_SECTOR.saturating_add(blocks(unit).saturating_sub(1));
    // Book type DVD-ROM, part version 1; 120 mm, the rate is not told; one layer, pressed.
    out.u8(0x01).u8(0x0f).u8(0x01).u8(0);
    out.u32(FIRST_SECTOR).u32(last).u32(0).pad_to(2052);
}

/// REPORT KEY: the one question that drives without content protection answer is that for their region: there is
/// none, and nothing is kept from anybody.
pub(crate) fn report_key(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    if cdb.u8(7) != 0 {
        return Err(Response::invalid_cdb(7, Some(7)));
    }
    if cdb.u8(10) & 0x3f != 0x08 {
        return Err(Response::invalid_cdb(10, Some(5)));
    }
    let mut out = Writer::new();
    out.u16(6).u16(0).u32(0);
    Ok(Job::data(out.finish(), u32::from(cdb.u16(8))))
}

/// GET PERFORMANCE: one speed from the first block to the last; nothing about writing.
pub(crate) fn get_performance(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let (cdb, unit) = (&start.cdb, start.unit);
    let mut out = Writer::new();
    out.u32(0).u8(0).u24(0);
    // Nominal performance of reading; bits 1 and 0 ask for exceptions, of which there are none.
    let nominal = cdb.u8(1) & 0x07 == 0;
    match cdb.u8(10) {
        0x00 if nominal && cdb.u16(8) > 0 => {
            let last = blocks(unit).saturating_sub(1);
            let speed = u32::from(SPEED);
            out.u32(0).u32(speed).u32(last).u32(speed);
        }
        0x00 | 0x03 => {}
        _ => return Err(Response::invalid_cdb(10, Some(7))),
    }
    let len = wire::len32(out.after(4));
    out.set_u32(0, len);
    Ok(Job::data(out.finish(), u32::MAX))
}

/// SET STREAMING: accepted; an image has one speed.
pub(crate) fn set_streaming(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let list = u32::from(start.cdb.u16(9));
    Listed::begin(start, 9, list, limits::STREAMING_LIST, |_, _, _| Ok(None))
}

/// READ SUB-CHANNEL: nothing is played. The disc has neither a catalog number nor a recording code.
pub(crate) fn read_sub_channel(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    let time = cdb.bit(1, 0x02);
    let mut out = Writer::new();
    // No current audio status to return.
    out.u8(0).u8(0x15).u16(0);
    if cdb.bit(2, 0x40) {
        match cdb.u8(3) {
            0x01 => {
                out.u8(0x01).u8(DATA_TRACK).u8(1).u8(1);
                address(&mut out, 0, time);
                // Within the track, which begins there.
                out.u32(0);
            }
            0x02 | 0x03 => {
                out.u8(cdb.u8(3)).pad_to(24);
            }
            _ => return Err(Response::invalid_cdb(3, Some(7))),
        }
    }
    let len = wire::len16(out.after(4));
    out.set_u16(2, len);
    Ok(Job::data(out.finish(), u32::from(cdb.u16(7))))
}
