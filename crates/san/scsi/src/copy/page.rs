//! What copies may ask for: the third-party copy page (8Fh) and RECEIVE COPY OPERATING PARAMETERS.

use super::device::IDENTIFICATION;
use super::list::{BLOCKS, BYTES};
use super::{token, write};
use crate::attention::NexusState;
use crate::job::Job;
use crate::limits;
use crate::opcodes::{self, Begun, Start};
use crate::unit::Unit;
use crate::wire::{self, Writer};

/// Codes of the descriptors that EXTENDED COPY takes.
const DESCRIPTORS: [u8; 3] = [BLOCKS, BYTES, IDENTIFICATION];

/// Bytes that a token's user best moves at a time: what is done within seconds, so that other hosts' patience with
/// the command lasts.
const OPTIMAL_BYTES: u64 = 64 << 20;

/// A descriptor of the page: its type, and what follows, in a multiple of four bytes.
fn descriptor(out: &mut Writer, kind: u16, fill: impl FnOnce(&mut Writer)) {
    let mut inside = Writer::new();
    fill(&mut inside);
    let len = inside.len().next_multiple_of(4);
    inside.pad_to(len);
    out.u16(kind).u16(wire::len16(len)).bytes(&inside.finish());
}

/// A number of descriptors as the standards write it.
fn count(count: usize) -> u16 {
    wire::len16(count)
}

/// The page behind its header.
pub(crate) fn page(out: &mut Writer, unit: &Unit) {
    let blocks = |bytes: u64| bytes.checked_div(u64::from(unit.block_size)).unwrap_or(0);
    // Block device ROD limits: what Windows reads.
    descriptor(out, 0x0000, |out| {
        out.pad_to(6)
            .u16(count(limits::TOKEN_RANGES))
            .u32(limits::TOKEN_SECONDS_MAX)
            .u32(limits::TOKEN_SECONDS)
            // No limit to what a token may stand for.
            .u64(0)
            .u64(blocks(OPTIMAL_BYTES));
    });
    descriptor(out, 0x0001, |out| supported_commands(out, unit));
    descriptor(out, 0x0004, |out| {
        out.u32(0)
            .u16(count(limits::COPY_DEVICES))
            .u16(count(limits::COPY_SEGMENTS))
            .u32(limits::COPY_LIST)
            // No inline data.
            .u32(0)
            .pad_to(28);
    });
    descriptor(out, 0x0008, |out| {
        out.u8(wire::len8(DESCRIPTORS.len())).bytes(&DESCRIPTORS);
    });
    // The LUN that the command was sent to, as a copy's source or destination.
    descriptor(out, 0x000c, |out| {
        out.u16(2).u16(0xffff);
    });
    descriptor(out, 0x0106, token_features);
    descriptor(out, 0x0108, |out| {
        out.u16(0).u16(128);
        // Tokens of ours go out and come in; nobody is given that of zeros.
        for (kind, ways) in [(token::VULNERABLE, 0x03), (write::ZEROS, 0x02)] {
            let end = out.len().saturating_add(64);
            out.u32(kind).u8(ways).pad_to(end);
        }
    });
    descriptor(out, 0x8001, |out| {
        out.u32(u32::from(count(limits::COPIES)))
            .u32(u32::from(count(limits::COPIES)))
            .u32(limits::COPY_SEGMENT_BYTES)
            // Segments of any number of blocks.
            .u8(0)
            .u8(0)
            .pad_to(32);
    });
}

/// Every service action of THIRD-PARTY COPY OUT and IN, as the table of commands has them.
fn supported_commands(out: &mut Writer, unit: &Unit) {
    let mut list = Writer::new();
    for code in [0x83, 0x84] {
        let own = opcodes::all(unit).filter(|opcode| opcode.code == code);
        let actions: Vec<u8> = own.filter_map(|opcode| opcode.action).collect();
        list.u8(code).u8(wire::len8(actions.len())).bytes(&actions);
    }
    out.u8(wire::len8(list.len())).bytes(&list.finish());
}

/// ROD token features: tokens of other arrays are not taken.
fn token_features(out: &mut Writer) {
    out.pad_to(12)
        .u32(1)
        .u32(u32::MAX)
        .u32(limits::TOKEN_SECONDS_MAX)
        .pad_to(42)
        .u16(48);
    // Block devices: no limit, and what is best for one transfer and one segment.
    out.u8(0)
        .u8(0)
        .u16(44)
        .u16(0)
        .u16(0)
        .u64(0)
        .u64(OPTIMAL_BYTES)
        .u64(u64::MAX)
        .u64(OPTIMAL_BYTES)
        .u64(0);
}

/// RECEIVE COPY OPERATING PARAMETERS.
pub(crate) fn operating_parameters(start: &Start<'_>, _: &mut NexusState) -> Begun {
    // A copy moves whole blocks.
    let granularity = start.unit.block_size.checked_ilog2().unwrap_or(0);
    let mut out = Writer::new();
    out.u32(0)
        // SNLID: a list identifier is not needed.
        .u8(0x01)
        .u24(0)
        .u16(count(limits::COPY_DEVICES))
        .u16(count(limits::COPY_SEGMENTS))
        .u32(limits::COPY_LIST)
        .u32(limits::COPY_SEGMENT_BYTES)
        // No inline data, no held data, no stream devices.
        .u32(0)
        .u32(0)
        .u32(0)
        .u16(0)
        .u16(count(limits::COPIES))
        .u8(wire::len8(limits::COPIES))
        .u8(u8::try_from(granularity).unwrap_or(0))
        .u8(0)
        .u8(0)
        .u24(0)
        .u8(wire::len8(DESCRIPTORS.len()))
        .bytes(&DESCRIPTORS);
    let len = wire::len32(out.after(4));
    out.set_u32(0, len);
    Ok(Job::data(out.finish(), start.cdb.u32(10)))
}
