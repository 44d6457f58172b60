//! READ CD and READ CD MSF: sectors of a CD, whole or in part.

use super::{is_cd, sector};
use crate::attention::NexusState;
use crate::command::{DataIn, DiskOp, DiskResult, Response};
use crate::job::{Input, Job, Turn};
use crate::limits;
use crate::opcodes::{Begun, Start};
use crate::sense::Code;
use crate::unit::Unit;
use crate::wire::{Cdb, Writer};

/// 64/00 ILLEGAL MODE FOR THIS TRACK
const WRONG_MODE: Code = Code(0x6400);

/// A read of whole sectors or of parts of them: one disk operation.
#[derive(Debug)]
pub(crate) struct ReadCd {
    lba: u32,
    blocks: u32,
    block_size: u32,
    /// Parts of each sector, as the CDB has them.
    wanted: u8,
}

/// The first block, and how many.
fn extent(cdb: &Cdb) -> Result<(u32, u32), Response> {
    if cdb.opcode() == 0xbe {
        return Ok((cdb.u32(2), cdb.u24(6)));
    }
    let block = |at: usize| {
        let [minutes, seconds, frames] =
            [0, 1, 2].map(|n: usize| u32::from(cdb.u8(at.saturating_add(n))));
        let time = minutes.saturating_mul(60).saturating_add(seconds);
        let frame = time.saturating_mul(75).saturating_add(frames);
        let known = seconds < 60 && frames < 75;
        let block = frame.checked_sub(150).filter(|_| known);
        let at = u16::try_from(at).unwrap_or(0);
        block.ok_or_else(|| Response::invalid_cdb(at, Some(7)))
    };
    let (first, end) = (block(3)?, block(6)?);
    let blocks = end.checked_sub(first);
    let blocks = blocks.ok_or_else(|| Response::invalid_cdb(6, Some(7)))?;
    Ok((first, blocks))
}

pub(crate) fn read_cd(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let (cdb, unit) = (&start.cdb, start.unit);
    let (lba, blocks) = extent(cdb)?;
    // Sectors of any type, or of data in mode 1.
    if !matches!(cdb.u8(1) >> 2 & 0x07, 0 | 2) {
        return Err(Response::illegal(WRONG_MODE));
    }
    // There are neither error pointers nor subchannels.
    if cdb.u8(9) & 0x06 != 0 {
        return Err(Response::invalid_cdb(9, Some(2)));
    }
    if cdb.u8(10) & 0x07 != 0 {
        return Err(Response::invalid_cdb(10, Some(2)));
    }
    let wanted = cdb.u8(9) & 0xf8;
    let data_alone = wanted == sector::WANTS_DATA;
    if !data_alone && !is_cd(unit) {
        return Err(Response::illegal(WRONG_MODE));
    }
    let end = u64::from(lba).saturating_add(u64::from(blocks));
    if end > unit.blocks {
        return Err(Response::illegal(Code::LBA_RANGE));
    }
    let most = if data_alone {
        unit.limits.max_transfer_blocks
    } else {
        limits::RAW_BLOCKS
    };
    if blocks > most {
        return Err(Response::invalid_cdb(6, Some(7)));
    }
    if blocks == 0 || wanted == 0 {
        return Ok(Job::good());
    }
    Ok(Job::ReadCd(ReadCd::new(unit, lba, blocks, wanted)))
}

impl ReadCd {
    const fn new(unit: &Unit, lba: u32, blocks: u32, wanted: u8) -> Self {
        Self {
            lba,
            blocks,
            block_size: unit.block_size,
            wanted,
        }
    }

    pub(crate) fn start(&self) -> Turn {
        Turn::Disk(DiskOp::Read {
            lba: u64::from(self.lba),
            blocks: self.blocks,
        })
    }

    pub(crate) fn resume(&self, with: Input<'_>) -> Turn {
        let Input::Disk(DiskResult::Read(bytes)) = with else {
            return Turn::confused();
        };
        if self.wanted == sector::WANTS_DATA {
            let len = self.blocks.saturating_mul(self.block_size);
            let mut response = Response::good().with_transfer(len);
            response.data = DataIn::Buffer { len };
            return Turn::Done(response);
        }
        let size = crate::wire::index(self.block_size).max(1);
        let mut out = Writer::new();
        for (lba, data) in (self.lba..).zip(bytes.chunks(size)) {
            sector::write(&mut out, lba, data, self.wanted);
        }
        Turn::Done(Response::data(out.finish(), u32::MAX))
    }

    pub(crate) fn range(&self) -> (u64, u64) {
        (u64::from(self.lba), u64::from(self.blocks))
    }
}
