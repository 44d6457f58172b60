//! WRITE(6), WRITE(10), WRITE(12), WRITE(16), WRITE ATOMIC(16), and WRITE AND VERIFY.

use super::verify::{Against, Verify};
use super::{Extent, bytes_of, fua, in_range, no_protection, prefix, wrong_length};
use crate::attention::NexusState;
use crate::command::{DiskOp, DiskResult, Response};
use crate::job::{Input, Job, Turn};
use crate::opcodes::{Begun, Start};
use crate::unit::Unit;

/// A write, and what checks it afterwards.
///
/// Where the initiator announces less than the CDB calls for, the whole blocks it announces are
/// written, and the residual tells the rest; part of a block is an error before anything is written.
#[derive(Debug)]
pub(crate) struct Write {
    extent: Extent,
    block_size: u32,
    /// Bytes that the CDB calls for.
    transfer: u32,
    /// Bytes that will come.
    coming: u32,
    fua: bool,
    atomic: bool,
    check: Check,
}

/// What follows the write.
#[derive(Debug)]
enum Check {
    Nothing,
    /// Read back.
    Medium,
    /// Read back and compare.
    Data,
    /// Going on.
    Running(Verify),
}

pub(crate) fn write(start: &Start<'_>, _: &mut NexusState) -> Begun {
    Ok(Job::Write(Write::new(start, Check::Nothing)?))
}

pub(crate) fn write_and_verify(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let check = match start.cdb.u8(1) & 0x06 {
        0 => Check::Medium,
        2 => Check::Data,
        _ => return Err(Response::invalid_cdb(1, Some(2))),
    };
    let mut write = Write::new(start, check)?;
    // What is verified is the medium, not a cache.
    write.fua = true;
    Ok(Job::Write(write))
}

/// WRITE ATOMIC(16). What ATOMIC BOUNDARY cuts the command into must be whole piece by piece. Here all of it is, so
/// the field is only checked.
pub(crate) fn write_atomic(start: &Start<'_>, _: &mut NexusState) -> Begun {
    no_protection(&start.cdb)?;
    let (cdb, unit) = (&start.cdb, start.unit);
    let (boundary, blocks) = (u32::from(cdb.u16(10)), u32::from(cdb.u16(12)));
    let extent = Extent {
        lba: cdb.u64(2),
        blocks,
        at: 12,
    };
    in_range(unit, extent.lba, u64::from(blocks))?;
    check_atomic(unit, &extent, boundary)?;
    let write = Write::of(start, extent, Check::Nothing)?;
    // A part of it would be no whole.
    if write.coming < write.transfer {
        return Err(wrong_length().with_transfer(write.transfer));
    }
    Ok(Job::Write(Write {
        atomic: true,
        ..write
    }))
}

/// Length, alignment and granularity, as the block limits page tells them.
fn check_atomic(unit: &Unit, extent: &Extent, boundary: u32) -> Result<(), Response> {
    let most = unit.limits.max_atomic_write;
    // A part of a physical block would cost a read of the rest.
    let unit = unit.blocks_per_physical();
    let wrong = |at| Err(Response::invalid_cdb(at, Some(7)));
    if !extent.lba.is_multiple_of(u64::from(unit)) {
        return wrong(2);
    }
    if boundary > most || !boundary.is_multiple_of(unit) {
        return wrong(10);
    }
    if extent.blocks > most || !extent.blocks.is_multiple_of(unit) {
        return wrong(extent.at);
    }
    Ok(())
}

impl Write {
    fn new(start: &Start<'_>, check: Check) -> Result<Self, Response> {
        no_protection(&start.cdb)?;
        let extent = Extent::checked(&start.cdb, start.unit)?;
        Self::of(start, extent, check)
    }

    fn of(start: &Start<'_>, mut extent: Extent, check: Check) -> Result<Self, Response> {
        let transfer = bytes_of(start.unit, extent.blocks).unwrap_or(0);
        let coming = transfer.min(start.command.data_out_len);
        let block_size = start.unit.block_size;
        if !coming.is_multiple_of(block_size) {
            return Err(wrong_length().with_transfer(transfer));
        }
        extent.blocks = coming.checked_div(block_size).unwrap_or(0);
        Ok(Self {
            extent,
            block_size,
            transfer,
            coming,
            fua: fua(&start.cdb),
            atomic: false,
            check,
        })
    }

    pub(crate) fn start(&self) -> Turn {
        if self.coming == 0 {
            return Turn::GOOD;
        }
        Turn::Receive(self.coming)
    }

    pub(crate) fn resume(&mut self, with: Input<'_>) -> Turn {
        match with {
            Input::Data(data) => self.received(data),
            Input::Disk(DiskResult::Done) => match &mut self.check {
                Check::Running(verify) => verify.read_next(),
                _ => Turn::GOOD,
            },
            with => match &mut self.check {
                Check::Running(verify) => verify.resume(with),
                _ => Turn::confused(),
            },
        }
    }

    fn received(&mut self, data: &[u8]) -> Turn {
        let data = match prefix(data, self.coming) {
            Ok(data) => data,
            Err(response) => return Turn::Done(response),
        };
        let against = match self.check {
            Check::Medium => Some(Against::Medium),
            Check::Data => Some(Against::Data(data.to_vec())),
            Check::Nothing | Check::Running(_) => None,
        };
        if let Some(against) = against {
            self.check = Check::Running(Verify::new(self.extent, self.block_size, against));
        }
        Turn::Disk(DiskOp::Write {
            lba: self.extent.lba,
            blocks: self.extent.blocks,
            data_offset: 0,
            fua: self.fua,
            atomic: self.atomic,
        })
    }

    pub(crate) const fn is_atomic(&self) -> bool {
        self.atomic
    }

    pub(crate) fn range(&self) -> (u64, u64) {
        self.extent.range()
    }

    pub(crate) fn transfer(&self) -> u32 {
        self.transfer
    }
}
