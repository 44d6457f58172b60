//! The parameter lists of EXTENDED COPY: LUNs, and segments between them.

use super::device::{DESCRIPTOR, Device, IDENTIFICATION};
use super::{DEVICE_TYPE, INLINE_DATA, SEGMENT_TYPE, TOO_MANY_DEVICES, TOO_MANY_SEGMENTS};
use crate::command::Response;
use crate::limits;
use crate::sense::{Code, FieldPointer, Key, Sense};
use crate::wire;

/// Bytes before the first descriptor, by the length of the list identifier: one byte, or four.
const SHORT_HEADER: usize = 16;
const LONG_HEADER: usize = 48;

/// Segment from block device to block device; the same with offsets and a length in bytes.
pub(super) const BLOCKS: u8 = 0x02;
pub(super) const BYTES: u8 = 0x0a;

/// What is to be copied.
#[derive(Debug)]
pub(crate) struct List {
    /// By which RECEIVE COPY RESULTS asks; `None` where nobody will.
    pub(super) identifier: Option<u32>,
    pub(super) devices: Vec<Cscd>,
    pub(super) segments: Vec<Descriptor>,
}

/// A LUN of the list.
#[derive(Debug)]
pub(super) struct Cscd {
    pub(super) device: Device,
    /// PERIPHERAL DEVICE TYPE.
    pub(super) kind: u8,
    /// DISK BLOCK LENGTH; 0 does not tell.
    pub(super) block_size: u32,
    /// PAD: what is left of its last block is filled up.
    pub(super) pad: bool,
    /// SPC-3's NUL bit: there is no such LUN.
    pub(super) null: bool,
}

/// A segment.
#[derive(Debug)]
pub(super) struct Descriptor {
    /// Indexes of the list of LUNs, or FFFFh.
    pub(super) source: u16,
    pub(super) destination: u16,
    pub(super) amount: Amount,
    pub(super) source_lba: u64,
    pub(super) destination_lba: u64,
    /// Byte offsets inside the first blocks are not 0.
    pub(super) has_offsets: bool,
}

/// How much a segment copies.
#[derive(Clone, Copy, Debug)]
pub(super) enum Amount {
    /// Blocks of the source.
    SourceBlocks(u16),
    /// Blocks of the destination (DC).
    DestinationBlocks(u16),
    Bytes(u32),
}

/// ILLEGAL REQUEST with a pointer into the list.
fn wrong(code: Code, byte: usize) -> Response {
    let mut sense = Sense::new(Key::IllegalRequest, code);
    sense.field = Some(FieldPointer {
        in_cdb: false,
        byte: wire::len16(byte),
        bit: None,
    });
    Response::check(sense)
}

/// Lengths that the header gives.
struct Lengths {
    header: usize,
    devices: usize,
    segments: usize,
    inline: usize,
}

/// Reads and checks a whole list, as far as it can be checked without the LUNs. `spc3`: as the older standard has it.
pub(super) fn parse(long: bool, list: &[u8], spc3: bool) -> Result<List, Response> {
    let (identifier, lengths) = header(long, list)?;
    let both = lengths.devices.saturating_add(lengths.segments);
    if both > wire::index(limits::COPY_LIST) {
        return Err(Response::illegal(Code::LIST_LENGTH));
    }
    if lengths.inline > 0 {
        return Err(Response::illegal(INLINE_DATA));
    }
    let middle = lengths.header.saturating_add(lengths.devices);
    let end = lengths.header.saturating_add(both);
    let (Some(first), Some(second)) = (list.get(lengths.header..middle), list.get(middle..end))
    else {
        return Err(Response::illegal(Code::LIST_LENGTH));
    };
    Ok(List {
        identifier,
        devices: devices(first, lengths.header, spc3)?,
        segments: segments(second, middle)?,
    })
}

fn header(long: bool, list: &[u8]) -> Result<(Option<u32>, Lengths), Response> {
    let header = if long { LONG_HEADER } else { SHORT_HEADER };
    if list.len() < header {
        return Err(Response::illegal(Code::LIST_LENGTH));
    }
    let (at, identifier, lengths) = if long {
        // List format 1; its header is a descriptor by itself, of type FFh and 32 bytes.
        for (byte, right) in [
            (0, wire::byte(list, 0) == 1),
            (2, wire::be16(list, 2) == 0x20),
            (16, wire::byte(list, 16) == 0xff),
        ] {
            if !right {
                return Err(Response::invalid_parameter(byte, Some(7)));
            }
        }
        // IMMED: a copy in the background is not offered.
        if wire::byte(list, 15) & 0x01 != 0 {
            return Err(Response::invalid_parameter(15, Some(0)));
        }
        let lengths = Lengths {
            header,
            devices: usize::from(wire::be16(list, 42)),
            segments: usize::from(wire::be16(list, 44)),
            inline: usize::from(wire::be16(list, 46)),
        };
        (20, wire::be32(list, 20), lengths)
    } else {
        let lengths = Lengths {
            header,
            devices: usize::from(wire::be16(list, 2)),
            segments: wire::index(wire::be32(list, 8)),
            inline: wire::index(wire::be32(list, 12)),
        };
        (0, u32::from(wire::byte(list, 0)), lengths)
    };
    // LIST ID USAGE: what is held for a copy is nothing in any case, so all but 11b, no identifier, are alike.
    let identifier = match (wire::byte(list, 1) >> 3 & 0x03, identifier) {
        (3, 0) => None,
        (3, _) => return Err(Response::invalid_parameter(at, Some(7))),
        (_, identifier) => Some(identifier),
    };
    Ok((identifier, lengths))
}

fn devices(bytes: &[u8], start: usize, spc3: bool) -> Result<Vec<Cscd>, Response> {
    let mut devices = Vec::new();
    for (number, descriptor) in bytes.chunks(DESCRIPTOR).enumerate() {
        let at = start.saturating_add(number.saturating_mul(DESCRIPTOR));
        if number >= limits::COPY_DEVICES {
            return Err(wrong(TOO_MANY_DEVICES, at));
        }
        if wire::byte(descriptor, 0) != IDENTIFICATION {
            return Err(wrong(DEVICE_TYPE, at));
        }
        if descriptor.len() < DESCRIPTOR {
            return Err(Response::illegal(Code::LIST_LENGTH));
        }
        let flags = wire::byte(descriptor, 1);
        // LU ID TYPE: reserved there, ignored with this type of descriptor since.
        if spc3 && flags & 0xc0 != 0 {
            return Err(wrong(Code::INVALID_PARAMETER, at.saturating_add(1)));
        }
        devices.push(Cscd {
            device: Device::read(descriptor),
            kind: flags & 0x1f,
            block_size: wire::be24(descriptor, 29),
            pad: wire::byte(descriptor, 28) & 0x04 != 0,
            null: spc3 && flags & 0x20 != 0,
        });
    }
    Ok(devices)
}

fn segments(bytes: &[u8], start: usize) -> Result<Vec<Descriptor>, Response> {
    let mut segments = Vec::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        let at = start.saturating_add(bytes.len().saturating_sub(rest.len()));
        if segments.len() >= limits::COPY_SEGMENTS {
            return Err(wrong(TOO_MANY_SEGMENTS, at));
        }
        let kind = wire::byte(rest, 0);
        let len: usize = match kind {
            BLOCKS => 0x18,
            BYTES => 0x1c,
            _ => return Err(wrong(SEGMENT_TYPE, at)),
        };
        let Some((descriptor, after)) = rest.split_at_checked(len.saturating_add(4)) else {
            return Err(Response::illegal(Code::LIST_LENGTH));
        };
        if usize::from(wire::be16(descriptor, 2)) != len {
            return Err(wrong(Code::INVALID_PARAMETER, at.saturating_add(2)));
        }
        segments.push(segment(kind, descriptor));
        rest = after;
    }
    Ok(segments)
}

fn segment(kind: u8, descriptor: &[u8]) -> Descriptor {
    let blocks = wire::be16(descriptor, 10);
    let amount = match (kind, wire::byte(descriptor, 1) & 0x02) {
        (BYTES, _) => Amount::Bytes(wire::be32(descriptor, 8)),
        (_, 0) => Amount::SourceBlocks(blocks),
        _ => Amount::DestinationBlocks(blocks),
    };
    Descriptor {
        source: wire::be16(descriptor, 4),
        destination: wire::be16(descriptor, 6),
        amount,
        source_lba: wire::be64(descriptor, 12),
        destination_lba: wire::be64(descriptor, 20),
        has_offsets: kind == BYTES && wire::be32(descriptor, 28) != 0,
    }
}
