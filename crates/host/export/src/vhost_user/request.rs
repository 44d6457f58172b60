//! Decodes the descriptor chain of a virtio-blk request, and copies its data.

use std::ops::Range;

use virtio_queue::DescriptorChain;
use vm_memory::{Bytes, GuestAddress, GuestMemoryBackend, GuestMemoryMmap};

use super::QueueError;
use crate::{Shape, VolumeError, limits, pieces};

/// The unit of offsets in virtio-blk, whatever the block size.
pub(super) const SECTOR: u64 = 512;

/// Bytes of a request's header, and of the range of a discard.
const HEADER: usize = 16;

const READ: u32 = 0;
const WRITE: u32 = 1;
const FLUSH: u32 = 4;
const DISCARD: u32 = 11;
const WRITE_ZEROES: u32 = 13;

/// What a valid request asks for. Ranges are in bytes: whole blocks inside the volume, and not empty.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Command {
    /// Reads from this offset, for this length.
    Read(u64, u32),
    /// Writes at this offset, for this length.
    Write(u64, u32),
    /// Makes completed writes durable.
    Flush,
    /// Discards from this offset, for this length.
    Discard(u64, u64),
    /// Zeroes from this offset, for this length. The flag allows the space to be released.
    WriteZeroes(u64, u64, bool),
    /// Has no effect, because its range is empty.
    Nothing,
}

/// The buffers of a request.
#[derive(Debug)]
pub struct Request {
    /// Addresses and lengths: first those that the device reads, then those that it writes, without the status byte.
    segments: Vec<(u64, usize)>,
    /// The number of segments that the device reads.
    readable: usize,
    status: GuestAddress,
}

impl Request {
    /// Follows a descriptor chain.
    ///
    /// # Errors
    /// The chain is broken or has no place for a status, so the request cannot be answered.
    pub fn new(chain: DescriptorChain<&GuestMemoryMmap>) -> Result<Self, QueueError> {
        let (mut segments, mut readable, mut is_whole) = (Vec::with_capacity(4), 0, false);
        for descriptor in chain.take(limits::VHOST_QUEUE_SIZE_MAX.into()) {
            if !descriptor.is_write_only() {
                if readable < segments.len() {
                    return Err(QueueError::Chain(
                        "a readable buffer follows a writable one",
                    ));
                }
                readable += 1;
            }
            let (address, len) = (descriptor.addr().0, descriptor.len());
            if address.checked_add(len.into()).is_none() {
                return Err(QueueError::Chain("a buffer's address overflows"));
            }
            segments.push((address, len as usize));
            is_whole = !descriptor.has_next();
        }
        // The iterator ends without an error at a loop or an invalid index.
        if !is_whole {
            return Err(QueueError::Chain("it has no end"));
        }
        match segments[readable..].last_mut() {
            Some((address, len)) if *len > 0 => {
                *len -= 1;
                let status = GuestAddress(*address + *len as u64);
                Ok(Self {
                    segments,
                    readable,
                    status,
                })
            }
            _ => Err(QueueError::Chain("it has no status byte")),
        }
    }

    /// Decodes and checks the request.
    ///
    /// # Errors
    /// The request is invalid, and must fail with this error.
    pub fn command(&self, memory: &GuestMemoryMmap, shape: &Shape) -> Result<Command, VolumeError> {
        let is_mapped = |&(address, len): &(u64, usize)| {
            len == 0 || memory.check_range(GuestAddress(address), len)
        };
        if !self.segments.iter().all(is_mapped) || !memory.address_in_range(self.status) {
            return Err(VolumeError::Range);
        }
        let (sent, wanted) = self.segments.split_at(self.readable);
        let [sent, wanted] =
            [sent, wanted].map(|part| part.iter().map(|(_, len)| len).sum::<usize>());
        let (kind, sector) = self
            .field(memory, 0)
            .map(|words| (words[0], join(words[2], words[3])))?;
        let range = |sector: u64, len: u64| {
            let offset = sector.checked_mul(SECTOR);
            let offset = offset.filter(|offset| len == 0 || pieces::fits(shape, *offset, len));
            offset.ok_or(VolumeError::Range)
        };
        let transfer = |len: usize| {
            let len = u32::try_from(len).ok();
            let len = len.filter(|len| *len <= limits::VHOST_TRANSFER_MAX);
            let len = len.ok_or(VolumeError::Range)?;
            Ok((range(sector, len.into())?, len))
        };
        match (kind, sent - HEADER, wanted) {
            (WRITE | DISCARD | WRITE_ZEROES, ..) if shape.read_only => Err(VolumeError::ReadOnly),
            (READ | WRITE, 0, 0) => Ok(Command::Nothing),
            (READ, 0, len) => transfer(len).map(|(offset, len)| Command::Read(offset, len)),
            (WRITE, len, 0) => transfer(len).map(|(offset, len)| Command::Write(offset, len)),
            (FLUSH, 0, 0) => Ok(Command::Flush),
            (DISCARD | WRITE_ZEROES, HEADER, 0) => {
                let [low, high, sectors, flags] = self.field(memory, HEADER)?;
                let (sector, len) = (join(low, high), u64::from(sectors) * SECTOR);
                match (kind, flags) {
                    _ if len == 0 => Ok(Command::Nothing),
                    (DISCARD, 0) => discard(shape, sector, len),
                    (WRITE_ZEROES, 0 | 1) => {
                        Ok(Command::WriteZeroes(range(sector, len)?, len, flags == 1))
                    }
                    _ => Err(VolumeError::Unsupported),
                }
            }
            (READ | WRITE | FLUSH | DISCARD | WRITE_ZEROES, ..) => Err(VolumeError::Range),
            _ => Err(VolumeError::Unsupported),
        }
    }

    /// Four words of the readable buffers, from `offset`.
    fn field(&self, memory: &GuestMemoryMmap, offset: usize) -> Result<[u32; 4], VolumeError> {
        let mut words = [[0; 4]; 4];
        self.read(memory, offset, words.as_flattened_mut())?;
        Ok(words.map(u32::from_le_bytes))
    }

    fn read(
        &self,
        memory: &GuestMemoryMmap,
        offset: usize,
        into: &mut [u8],
    ) -> Result<(), VolumeError> {
        let segments = &self.segments[..self.readable];
        each_part(segments, offset, into.len(), |address, part| {
            memory.read_slice(&mut into[part], address).is_ok()
        })
    }

    /// Copies the data of a write, from `offset` in that data.
    ///
    /// # Errors
    /// The request has fewer bytes.
    pub fn copy_out(
        &self,
        memory: &GuestMemoryMmap,
        offset: usize,
        into: &mut [u8],
    ) -> Result<(), VolumeError> {
        self.read(memory, HEADER + offset, into)
    }

    /// Copies the data of a read, to `offset` in that data.
    ///
    /// # Errors
    /// The request has less room.
    pub fn copy_in(
        &self,
        memory: &GuestMemoryMmap,
        offset: usize,
        data: &[u8],
    ) -> Result<(), VolumeError> {
        let segments = &self.segments[self.readable..];
        each_part(segments, offset, data.len(), |address, part| {
            memory.write_slice(&data[part], address).is_ok()
        })
    }

    /// Writes the status.
    ///
    /// # Errors
    /// The status byte is outside the shared memory.
    pub fn answer(
        &self,
        memory: &GuestMemoryMmap,
        result: Result<(), VolumeError>,
    ) -> Result<(), QueueError> {
        let status: u8 = match result {
            Ok(()) => 0,
            Err(VolumeError::Unsupported) => 2,
            Err(_) => 1,
        };
        let written = memory.write_obj(status, self.status);
        written.map_err(|_| QueueError::Chain("its status byte is not in shared memory"))
    }
}

fn join(low: u32, high: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

fn discard(shape: &Shape, sector: u64, len: u64) -> Result<Command, VolumeError> {
    let offset = sector.checked_mul(SECTOR);
    match offset.and_then(|offset| pieces::whole_blocks(shape, offset, len)) {
        Some((_, 0)) => Ok(Command::Nothing),
        Some((offset, len)) => Ok(Command::Discard(offset, len)),
        None => Err(VolumeError::Range),
    }
}

/// Calls `copy` for each part of the `len` bytes that start at `skip` in the segments.
fn each_part(
    segments: &[(u64, usize)],
    mut skip: usize,
    len: usize,
    mut copy: impl FnMut(GuestAddress, Range<usize>) -> bool,
) -> Result<(), VolumeError> {
    let mut done = 0;
    for &(address, size) in segments {
        let count = size.saturating_sub(skip).min(len - done);
        if count > 0 && !copy(GuestAddress(address + skip as u64), done..done + count) {
            break;
        }
        (skip, done) = (skip.saturating_sub(size), done + count);
        if done == len {
            return Ok(());
        }
    }
    Err(VolumeError::Range)
}
