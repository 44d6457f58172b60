//! WRITE SAME(10), WRITE SAME(16).
//!
//! Zeros, given or implied by NDOB, become operations that make blocks read as zeros, and with UNMAP may
//! give their space back; anything else is written, UNMAP or not. Either goes piece by piece, so that a long
//! run can be aborted and others have their turn.

use super::{Extent, chunk, in_range, next_chunk, no_protection, prefix, wrong_length};
use crate::attention::NexusState;
use crate::command::{DiskOp, DiskResult, Response};
use crate::job::{Input, Job, Turn};
use crate::limits;
use crate::opcodes::{Begun, Start};
use crate::sense::Code;
use crate::unit::Unit;

/// A WRITE SAME under way.
#[derive(Debug)]
pub(crate) struct Same {
    lba: u64,
    blocks: u64,
    block_size: u32,
    unmap: bool,
    /// Zeros, without a data-out buffer or found in it.
    zeros: bool,
    /// Bytes of data-out: one block or none.
    transfer: u32,
    pattern: Vec<u8>,
    done: u64,
}

pub(crate) fn write_same(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let (cdb, unit) = (&start.cdb, start.unit);
    no_protection(cdb)?;
    let sixteen = cdb.opcode() == 0x93;
    let (unmap, anchor) = (cdb.bit(1, 0x08), cdb.bit(1, 0x10));
    // Without UNMAP it means nothing, and with it that the space stays: ANC_SUP says that nobody can ask for that.
    if anchor {
        return Err(Response::invalid_cdb(1, Some(4)));
    }
    if unmap && !unit.thin {
        return Err(Response::invalid_cdb(1, Some(3)));
    }
    // LBDATA and PBDATA: obsolete, and would ask for other contents.
    if cdb.bit(1, 0x06) {
        return Err(Response::invalid_cdb(1, Some(2)));
    }
    let zeros = sixteen && cdb.bit(1, 0x01);
    let extent = Extent::of(cdb);
    let blocks = blocks_of(&extent, unit)?;
    if blocks > unit.limits.max_write_same {
        return Err(Response::invalid_cdb(extent.at, Some(7)));
    }
    let wanted = if zeros { 0 } else { unit.block_size };
    if start.command.data_out_len != wanted {
        return Err(wrong_length().with_transfer(wanted));
    }
    Ok(Job::Same(Same {
        lba: extent.lba,
        blocks,
        block_size: unit.block_size,
        unmap,
        zeros,
        transfer: wanted,
        pattern: Vec::new(),
        done: 0,
    }))
}

/// Blocks to write, at least one: none in the CDB means all up to the end.
fn blocks_of(extent: &Extent, unit: &Unit) -> Result<u64, Response> {
    if extent.blocks > 0 {
        in_range(unit, extent.lba, u64::from(extent.blocks))?;
        return Ok(u64::from(extent.blocks));
    }
    let rest = unit.blocks.checked_sub(extent.lba).filter(|it| *it > 0);
    rest.ok_or_else(|| Response::illegal(Code::LBA_RANGE))
}

impl Same {
    pub(crate) fn start(&mut self) -> Turn {
        match self.transfer {
            0 => self.next(),
            len => Turn::Receive(len),
        }
    }

    pub(crate) fn resume(&mut self, with: Input<'_>) -> Turn {
        match with {
            Input::Data(data) => {
                let block = match prefix(data, self.block_size) {
                    Ok(block) => block,
                    Err(response) => return Turn::Done(response),
                };
                self.zeros = block.iter().all(|b| *b == 0);
                if !self.zeros {
                    self.pattern = block.to_vec();
                }
                self.next()
            }
            Input::Disk(DiskResult::Done) => self.next(),
            _ => Turn::confused(),
        }
    }

    /// The next piece, or the end.
    fn next(&mut self) -> Turn {
        let bytes = if self.zeros {
            limits::ZERO_BYTES
        } else {
            limits::CHUNK_BYTES
        };
        let chunk = chunk(bytes, self.block_size);
        let Some((lba, blocks)) = next_chunk(self.lba, self.blocks, self.done, chunk) else {
            return Turn::GOOD;
        };
        self.done = self.done.saturating_add(u64::from(blocks));
        Turn::Disk(if self.zeros {
            DiskOp::Zero {
                lba,
                blocks: u64::from(blocks),
                unmap: self.unmap,
                fua: false,
            }
        } else {
            DiskOp::WritePattern {
                lba,
                blocks,
                pattern: self.pattern.clone(),
                fua: false,
            }
        })
    }

    pub(crate) fn range(&self) -> (u64, u64) {
        (self.lba, self.blocks)
    }

    pub(crate) fn transfer(&self) -> u32 {
        self.transfer
    }
}
