//! What each request is answered with.

use std::io::IoSlice;
use std::sync::Arc;

use ring::Buffer;

use super::State;
use super::wire::{self, Attributes, Errno, Fields, Header, Message, Transfer, opcode};
use crate::limits;
use crate::pieces;
use crate::{Shape, Volume, VolumeError};

/// How long the kernel may believe attributes and names: they change only when we say so.
const VALID_SECONDS: u64 = 1 << 30;

/// The body of a reply: bytes, then data from some place on, for so many bytes.
#[derive(Debug, Default)]
pub(super) struct Body {
    bytes: Vec<u8>,
    data: Vec<Buffer>,
    skip: usize,
    take: usize,
}

impl Body {
    fn of(message: Message) -> Self {
        Self {
            bytes: message.0,
            ..Self::default()
        }
    }

    /// Bytes of it.
    pub(super) fn len(&self) -> usize {
        self.bytes.len() + self.take
    }

    /// Its parts.
    pub(super) fn slices(&self) -> Vec<IoSlice<'_>> {
        let mut slices = vec![IoSlice::new(&self.bytes)];
        let (mut skip, mut take) = (self.skip, self.take);
        for piece in &self.data {
            let from = skip.min(piece.len());
            let to = piece.len().min(from + take);
            slices.push(IoSlice::new(&piece[from..to]));
            skip -= from;
            take -= to - from;
        }
        slices
    }
}

type Answer = Result<Body, Errno>;

/// What is answered at once, without asking the disk. `None`: nothing is to be said.
pub(super) fn at_once(
    state: &State,
    shape: &Shape,
    header: &Header,
    body: &[u8],
) -> Option<Answer> {
    let answer = match header.opcode {
        opcode::FORGET | opcode::BATCH_FORGET => return None,
        opcode::LOOKUP => lookup(state, shape, header, body),
        opcode::GETATTR => attributes(state, shape, header.node),
        opcode::SETATTR => set_attributes(state, shape, header, body),
        opcode::OPEN => open(shape, header, body),
        opcode::OPENDIR => Ok(Body::of(Message::default().zeroes(16))),
        opcode::READDIR => directory(state, body),
        opcode::STATFS => Ok(statistics(shape)),
        opcode::RELEASE | opcode::RELEASEDIR | opcode::FSYNCDIR | opcode::DESTROY => {
            Ok(Body::default())
        }
        // Interrupts too: what was begun ends by itself, and the kernel need not tell.
        _ => Err(Errno::NoSys),
    };
    Some(answer)
}

/// Whether a request asks the disk.
pub(super) fn asks_disk(opcode: u32) -> bool {
    matches!(
        opcode,
        opcode::READ | opcode::WRITE | opcode::FSYNC | opcode::FALLOCATE
    )
}

/// Asks the disk.
pub(super) async fn by_disk<V: Volume>(
    volume: Arc<V>,
    header: Header,
    body: Vec<u8>,
    data: Option<Buffer>,
) -> Answer {
    if header.node != wire::FILE {
        return Err(Errno::Inval);
    }
    let shape = volume.shape();
    match header.opcode {
        opcode::READ => {
            let read = Transfer::parse(&body).ok_or(Errno::Inval)?;
            read_range(&*volume, &shape, read).await
        }
        opcode::WRITE => {
            let write = Transfer::parse(&body).ok_or(Errno::Inval)?;
            let data = data.ok_or(Errno::Inval)?;
            write_range(&*volume, &shape, write, data).await
        }
        opcode::FSYNC => {
            volume.flush().await?;
            Ok(Body::default())
        }
        opcode::FALLOCATE => allocate(&*volume, &shape, &body).await,
        _ => Err(Errno::NoSys),
    }
}

fn node_attributes(state: &State, shape: &Shape, node: u64) -> Option<Attributes> {
    let (size, mode) = match node {
        wire::ROOT => (0, 0o040_700),
        wire::FILE if shape.read_only => (shape.size, 0o100_400),
        wire::FILE => (shape.size, 0o100_600),
        _ => return None,
    };
    Some(Attributes {
        node,
        size,
        mode,
        block: state.transfer_max,
    })
}

fn attributes(state: &State, shape: &Shape, node: u64) -> Answer {
    let attributes = node_attributes(state, shape, node).ok_or(Errno::NoEnt)?;
    let message = Message::default().u64(VALID_SECONDS).u32(0).u32(0);
    Ok(Body::of(message.attributes(&attributes)))
}

fn lookup(state: &State, shape: &Shape, header: &Header, body: &[u8]) -> Answer {
    let name = body.split(|byte| *byte == 0).next().unwrap_or(body);
    if header.node != wire::ROOT || name != state.name.as_bytes() {
        return Err(Errno::NoEnt);
    }
    let attributes = node_attributes(state, shape, wire::FILE).ok_or(Errno::NoEnt)?;
    let message = Message::default()
        .u64(wire::FILE)
        .u64(0)
        .u64(VALID_SECONDS)
        .u64(VALID_SECONDS)
        .u32(0)
        .u32(0);
    Ok(Body::of(message.attributes(&attributes)))
}

/// Times are taken and forgotten; the size is the disk's, and mode and owner are ours.
fn set_attributes(state: &State, shape: &Shape, header: &Header, body: &[u8]) -> Answer {
    let mut fields = Fields(body);
    let valid = fields.u32().ok_or(Errno::Inval)?;
    let _padding = fields.u32();
    let _handle = fields.u64();
    let size = fields.u64();
    let resizes = valid & wire::SET_SIZE != 0 && size != Some(shape.size);
    if resizes || valid & wire::SET_OWNERSHIP != 0 {
        return Err(Errno::Perm);
    }
    attributes(state, shape, header.node)
}

fn open(shape: &Shape, header: &Header, body: &[u8]) -> Answer {
    let flags = Fields(body).u32().ok_or(Errno::Inval)?;
    if header.node != wire::FILE {
        return Err(Errno::NoEnt);
    }
    if shape.read_only && flags & wire::O_ACCMODE != 0 {
        return Err(Errno::RoFs);
    }
    let how = wire::OPEN_DIRECT_IO | wire::OPEN_NOFLUSH | wire::OPEN_PARALLEL_DIRECT_WRITES;
    Ok(Body::of(Message::default().u64(0).u32(how).u32(0)))
}

fn directory(state: &State, body: &[u8]) -> Answer {
    let read = Transfer::parse(body).ok_or(Errno::Inval)?;
    let entries: [(u64, u32, &[u8]); 3] = [
        (wire::ROOT, 4, b"."),
        (wire::ROOT, 4, b".."),
        (wire::FILE, 8, state.name.as_bytes()),
    ];
    let mut out = Vec::new();
    for (index, (node, kind, name)) in (1_u64..).zip(entries) {
        let before = out.len();
        if index <= read.offset {
            continue;
        }
        wire::directory_entry(&mut out, node, index, kind, name);
        if out.len() > read.len as usize {
            out.truncate(before);
            break;
        }
    }
    Ok(Body::of(Message(out)))
}

fn statistics(shape: &Shape) -> Body {
    // A loop device takes its discard granularity from the block size that is told here.
    let block = shape.physical_block.max(shape.block);
    let blocks = shape.size / u64::from(block.max(1));
    let message = Message::default()
        .u64(blocks)
        .zeroes(16)
        .u64(1)
        .u64(0)
        .u32(block)
        .u32(u32::try_from(limits::FUSE_NAME_BYTES_MAX).unwrap_or(u32::MAX))
        .u32(block)
        .zeroes(28);
    Body::of(message)
}

async fn read_range<V: Volume>(volume: &V, shape: &Shape, read: Transfer) -> Answer {
    if read.len > limits::REQUEST_BYTES_MAX {
        return Err(Errno::Inval);
    }
    let end = read
        .offset
        .saturating_add(u64::from(read.len))
        .min(shape.size);
    let wanted = end.saturating_sub(read.offset);
    if wanted == 0 {
        return Ok(Body::default());
    }
    // Whole blocks around what was asked for: the size is one of them, so this stays inside.
    let block = u64::from(shape.block.max(1));
    let start = read.offset - read.offset % block;
    let whole = end.next_multiple_of(block) - start;
    let whole = u32::try_from(whole).map_err(|_| Errno::Inval)?;
    let data = pieces::read(volume, shape, start, whole).await?;
    let count = |bytes: u64| usize::try_from(bytes).map_err(|_| Errno::Inval);
    Ok(Body {
        bytes: Vec::new(),
        data,
        skip: count(read.offset - start)?,
        take: count(wanted)?,
    })
}

async fn write_range<V: Volume>(
    volume: &V,
    shape: &Shape,
    write: Transfer,
    data: Buffer,
) -> Answer {
    if shape.read_only {
        return Err(Errno::RoFs);
    }
    let end = write.offset.checked_add(u64::from(write.len));
    if end.is_none_or(|end| end > shape.size) {
        return Err(Errno::NoSpc);
    }
    if !pieces::fits(shape, write.offset, u64::from(write.len)) {
        return Err(Errno::Inval);
    }
    let fua = write.flags & wire::O_DSYNC != 0;
    let piece = pieces::piece_of(shape);
    let data = if write.len <= piece {
        vec![data]
    } else {
        // Only after a resume by a volume that takes less than its predecessor.
        let mut parts = Vec::new();
        let mut rest: &[u8] = &data;
        for length in pieces::lengths(write.len, piece) {
            let (front, tail) = rest.split_at(length as usize);
            parts.push(copied(front));
            rest = tail;
        }
        parts
    };
    pieces::write(volume, write.offset, data, fua).await?;
    Ok(Body::of(Message::default().u32(write.len).u32(0)))
}

/// A buffer that holds these bytes.
pub(super) fn copied(bytes: &[u8]) -> Buffer {
    let mut buffer = Buffer::zeroed(bytes.len());
    buffer.copy_from_slice(bytes);
    buffer
}

async fn allocate<V: Volume>(volume: &V, shape: &Shape, body: &[u8]) -> Answer {
    let mut fields = Fields(body);
    let _handle = fields.u64();
    let (offset, len, mode) = (fields.u64(), fields.u64(), fields.u32());
    let (Some(offset), Some(len), Some(mode)) = (offset, len, mode) else {
        return Err(Errno::Inval);
    };
    // A hole reads as zeros, which a discard alone does not promise. Where the disk gives nothing
    // back the kernel is told so: it would else take a discard for a favour, and we would write
    // zeroes over the whole disk.
    let hole = mode & wire::PUNCH_HOLE != 0 && shape.discard;
    let zero = mode & wire::ZERO_RANGE != 0;
    let known = wire::KEEP_SIZE | wire::PUNCH_HOLE | wire::ZERO_RANGE;
    if mode & !known != 0 || hole == zero {
        return Err(Errno::OpNotSupp);
    }
    if shape.read_only {
        return Err(Errno::RoFs);
    }
    if !pieces::fits(shape, offset, len) {
        return Err(Errno::Inval);
    }
    match volume.write_zeroes(offset, len, hole, false).await {
        Ok(()) => Ok(Body::default()),
        Err(VolumeError::Unsupported) => Err(Errno::OpNotSupp),
        Err(error) => Err(error.into()),
    }
}

impl From<Message> for Body {
    fn from(message: Message) -> Self {
        Self::of(message)
    }
}
