//! The part of the ublk driver's protocol that a block device without zones needs. Everything is in
//! the machine's own byte order, as the kernel's structures (`linux/ublk_cmd.h`) are.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::panic
    )
)]
#![expect(
    clippy::host_endian_bytes,
    reason = "the kernel's structures, in this machine's byte order"
)]

use crate::kernel::ublk::{CONTROL_BYTES, Description};
use crate::limits;
use crate::pieces;
use crate::{Shape, VolumeError};

/// Units of the driver's sizes and places.
pub(super) const SECTOR: u32 = 512;
/// The largest logical block of the driver (a page).
pub(super) const BLOCK_MAX: u32 = 4096;
/// No device, or no queue, in a command's header.
const NONE: u32 = u32::MAX;

/// Abilities of the driver and of a device.
pub(super) mod ability {
    /// Survives its server.
    pub(in super::super) const RECOVERY: u64 = 1 << 3;
    /// And hands out again what the server had not answered.
    pub(in super::super) const REISSUE: u64 = 1 << 4;
    /// Commands have the form used here.
    pub(in super::super) const ENCODED: u64 = 1 << 6;
    /// Data goes by pread and pwrite.
    pub(in super::super) const USER_COPY: u64 = 1 << 7;
    /// Sizes change.
    pub(in super::super) const UPDATE_SIZE: u64 = 1 << 10;

    /// What a device here is made with.
    pub(in super::super) const DEVICE: u64 = RECOVERY | REISSUE | ENCODED | USER_COPY;
}

/// Numbers of control commands.
pub(super) mod control {
    use super::encoded;
    const READ: u32 = 2;
    const BOTH: u32 = 3;
    const BYTES: u32 = 32;
    pub(in super::super) const DEVICE_INFO: u32 = encoded(READ, 0x02, BYTES);
    pub(in super::super) const ADD: u32 = encoded(BOTH, 0x04, BYTES);
    pub(in super::super) const DELETE: u32 = encoded(BOTH, 0x05, BYTES);
    pub(in super::super) const START: u32 = encoded(BOTH, 0x06, BYTES);
    pub(in super::super) const STOP: u32 = encoded(BOTH, 0x07, BYTES);
    pub(in super::super) const SET_PARAMETERS: u32 = encoded(BOTH, 0x08, BYTES);
    pub(in super::super) const PARAMETERS: u32 = encoded(READ, 0x09, BYTES);
    pub(in super::super) const START_RECOVERY: u32 = encoded(BOTH, 0x10, BYTES);
    pub(in super::super) const END_RECOVERY: u32 = encoded(BOTH, 0x11, BYTES);
    pub(in super::super) const FEATURES: u32 = encoded(READ, 0x13, BYTES);
    pub(in super::super) const UPDATE_SIZE: u32 = encoded(BOTH, 0x15, BYTES);
}

/// Takes a tag's first request.
pub(super) const FETCH: u32 = encoded(3, 0x20, 16);
/// Answers a tag's request and takes its next one.
pub(super) const COMMIT: u32 = encoded(3, 0x21, 16);

/// An ioctl's number: direction, size and kind.
const fn encoded(direction: u32, number: u32, bytes: u32) -> u32 {
    (direction << 30) | (bytes << 16) | (0x75 << 8) | number
}

/// The header of a control command; length and address are filled in where it is sent.
pub(super) fn header(device: Option<u32>, value: u64) -> [u8; CONTROL_BYTES] {
    let out = Bytes::default()
        .u32(device.unwrap_or(NONE))
        .u16(u16::MAX)
        .u16(0)
        .u64(0)
        .u64(value)
        .u64(0)
        .0;
    out.try_into().unwrap_or([0; CONTROL_BYTES])
}

/// What a device is: `struct ublksrv_ctrl_dev_info`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Info {
    pub(super) queues: u16,
    pub(super) depth: u16,
    pub(super) state: u16,
    pub(super) transfer_max: u32,
    pub(super) id: u32,
    pub(super) pid: i32,
    pub(super) abilities: u64,
    /// Our own mark; the driver only keeps it.
    pub(super) mark: u64,
}

impl Info {
    pub(super) const BYTES: usize = 64;
    /// A state: somebody serves it, or has died just now.
    pub(super) const LIVE: u16 = 1;

    /// A device that the driver shall number.
    pub(super) fn wanted(shape: &Shape, queues: u16, mark: u64) -> Self {
        Self {
            queues: queues.clamp(1, limits::UBLK_QUEUES_MAX),
            depth: limits::UBLK_DEPTH,
            state: 0,
            transfer_max: transfer_max(shape),
            id: NONE,
            pid: i32::try_from(std::process::id()).unwrap_or(0),
            abilities: ability::DEVICE,
            mark,
        }
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        Bytes::default()
            .u16(self.queues)
            .u16(self.depth)
            .u16(self.state)
            .u16(0)
            .u32(self.transfer_max)
            .u32(self.id)
            .u32(self.pid.cast_unsigned())
            .u32(0)
            .u64(self.abilities)
            .u64(self.mark)
            .u64(0)
            .u64(0)
            .u64(0)
            .0
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        let (queues, depth, state) = (fields.u16()?, fields.u16()?, fields.u16()?);
        let _ = fields.u16()?;
        let (transfer_max, id) = (fields.u32()?, fields.u32()?);
        let pid = fields.u32()?.cast_signed();
        let _ = fields.u32()?;
        Some(Self {
            queues,
            depth,
            state,
            transfer_max,
            id,
            pid,
            abilities: fields.u64()?,
            mark: fields.u64()?,
        })
    }
}

/// Whole pages that the volume takes at once.
pub(super) fn transfer_max(shape: &Shape) -> u32 {
    let most = pieces::piece_of(shape).min(limits::UBLK_TRANSFER_MAX);
    let unit = 64 << 10;
    (most / unit).max(1).saturating_mul(unit)
}

/// What is asked for and told of a disk: the first fields of `struct ublk_params`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Parameters {
    pub(super) block: u32,
    pub(super) size: u64,
    pub(super) read_only: bool,
}

impl Parameters {
    pub(super) const BYTES: usize = 64;
    const BASIC: u32 = 1;
    const DISCARD: u32 = 2;
    const READ_ONLY: u32 = 1;
    const ROTATIONAL: u32 = 2;
    const VOLATILE_CACHE: u32 = 4;
    const FUA: u32 = 8;

    /// The structure for a new device.
    pub(super) fn of(shape: &Shape) -> Vec<u8> {
        let mut attributes = 0;
        for (set, attribute) in [
            (shape.read_only, Self::READ_ONLY),
            (shape.rotational, Self::ROTATIONAL),
            (shape.volatile_cache, Self::VOLATILE_CACHE | Self::FUA),
        ] {
            attributes |= if set { attribute } else { 0 };
        }
        let physical = shape.physical_block.max(shape.block);
        let clear = limits::UBLK_CLEAR_BYTES_MAX / SECTOR;
        let discard = if shape.discard { clear } else { 0 };
        let [block_shift, physical_shift] = [shape.block, physical].map(shift);
        Bytes::default()
            .u32(u32::try_from(Self::BYTES).unwrap_or(0))
            .u32(Self::BASIC | Self::DISCARD)
            .u32(attributes)
            .u8(block_shift)
            .u8(physical_shift)
            .u8(physical_shift)
            .u8(physical_shift)
            .u32(transfer_max(shape) / SECTOR)
            .u32(0)
            .u64(sectors(shape.size))
            .u64(0)
            // Alignment and granularity of discards, their length, and that of zeroes.
            .u32(0)
            .u32(physical)
            .u32(discard)
            .u32(clear)
            // One range in each.
            .u16(1)
            .u16(0)
            .u32(0)
            .0
    }

    /// An empty structure for the driver to fill.
    pub(super) fn blank() -> Vec<u8> {
        let length = u32::try_from(Self::BYTES).unwrap_or(0);
        let mut out = Bytes::default().u32(length).0;
        out.resize(Self::BYTES, 0);
        out
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        let _ = fields.u32()?;
        if fields.u32()? & Self::BASIC == 0 {
            return None;
        }
        let attributes = fields.u32()?;
        let block = 1_u32.checked_shl(u32::from(fields.u8()?))?;
        let _ = (fields.u8()?, fields.u16()?, fields.u32()?, fields.u32()?);
        let size = fields.u64()?.checked_mul(u64::from(SECTOR))?;
        Some(Self {
            block,
            size,
            read_only: attributes & Self::READ_ONLY != 0,
        })
    }
}

/// Whole sectors of so many bytes.
pub(super) fn sectors(bytes: u64) -> u64 {
    bytes.checked_div(u64::from(SECTOR)).unwrap_or(0)
}

fn shift(bytes: u32) -> u8 {
    u8::try_from(bytes.max(1).ilog2()).unwrap_or(0)
}

/// What the kernel wants done.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Request {
    Read {
        offset: u64,
        len: u32,
    },
    Write {
        offset: u64,
        len: u32,
        fua: bool,
    },
    Flush,
    Discard {
        offset: u64,
        len: u64,
    },
    Zero {
        offset: u64,
        len: u64,
        may_discard: bool,
        fua: bool,
    },
}

impl Request {
    const FUA: u32 = 1 << 13;
    const NO_UNMAP: u32 = 1 << 15;

    /// `None`: an operation that was not offered.
    pub(super) fn parse(told: &Description) -> Option<Self> {
        let operation = told.operation & 0xFF;
        if operation == 2 {
            // It has no place: the kernel tells none that there is.
            return Some(Self::Flush);
        }
        let offset = told.start.checked_mul(u64::from(SECTOR))?;
        let long = u64::from(told.sectors).saturating_mul(u64::from(SECTOR));
        let len = told.sectors.checked_mul(SECTOR);
        let fua = told.operation & Self::FUA != 0;
        match operation {
            0 => Some(Self::Read { offset, len: len? }),
            1 => Some(Self::Write {
                offset,
                len: len?,
                fua,
            }),
            3 => Some(Self::Discard { offset, len: long }),
            5 => Some(Self::Zero {
                offset,
                len: long,
                may_discard: told.operation & Self::NO_UNMAP == 0,
                fua,
            }),
            _ => None,
        }
    }
}

/// Where the data of a request begins in the device.
pub(super) fn data_place(queue: u16, tag: u16) -> u64 {
    (1 << 31) | (u64::from(queue) << 41) | (u64::from(tag) << 25)
}

/// Results that are no lengths.
pub(super) mod errno {
    pub(in super::super) const EIO: i32 = -5;
    pub(in super::super) const ENODEV: i32 = -19;
    pub(in super::super) const EINVAL: i32 = -22;
    pub(in super::super) const ENOSPC: i32 = -28;
    pub(in super::super) const EROFS: i32 = -30;
    pub(in super::super) const EBADE: i32 = -52;
    pub(in super::super) const ENODATA: i32 = -61;
    pub(in super::super) const ENOLINK: i32 = -67;
    pub(in super::super) const EOPNOTSUPP: i32 = -95;
}

/// What the block layer is told: the codes that it turns into those of a SCSI disk.
pub(super) fn code(error: VolumeError) -> i32 {
    match error {
        VolumeError::Range => errno::EINVAL,
        VolumeError::ReadOnly => errno::EROFS,
        VolumeError::NoSpace => errno::ENOSPC,
        VolumeError::Unsupported => errno::EOPNOTSUPP,
        VolumeError::Fenced => errno::EBADE,
        VolumeError::Unreachable => errno::ENOLINK,
        VolumeError::Medium => errno::ENODATA,
        VolumeError::Failed => errno::EIO,
    }
}

#[derive(Default)]
struct Bytes(Vec<u8>);

impl Bytes {
    fn u8(mut self, value: u8) -> Self {
        self.0.push(value);
        self
    }

    fn u16(mut self, value: u16) -> Self {
        self.0.extend(value.to_ne_bytes());
        self
    }

    fn u32(mut self, value: u32) -> Self {
        self.0.extend(value.to_ne_bytes());
        self
    }

    fn u64(mut self, value: u64) -> Self {
        self.0.extend(value.to_ne_bytes());
        self
    }
}

struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (front, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*front)
    }

    fn u8(&mut self) -> Option<u8> {
        self.take().map(u8::from_ne_bytes)
    }

    fn u16(&mut self) -> Option<u16> {
        self.take().map(u16::from_ne_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_ne_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_ne_bytes)
    }
}

/// The number that the driver answers with, as features.
pub(super) fn features(bytes: &[u8]) -> Option<u64> {
    Fields(bytes).u64()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape() -> Shape {
        Shape {
            size: 1 << 20,
            block: 512,
            physical_block: 4096,
            transfer_max: 256 << 10,
            read_only: false,
            discard: true,
            volatile_cache: true,
            rotational: false,
        }
    }

    #[test]
    fn commands_have_the_kernels_numbers() {
        assert_eq!(control::ADD, 0xC020_7504);
        assert_eq!(control::DEVICE_INFO, 0x8020_7502);
        assert_eq!(control::FEATURES, 0x8020_7513);
        assert_eq!(FETCH, 0xC010_7520);
        assert_eq!(COMMIT, 0xC010_7521);
    }

    #[test]
    fn headers_name_the_device_and_carry_the_value() {
        let bytes = header(Some(7), 0x0102_0304_0506_0708);
        assert_eq!(bytes[..4], 7_u32.to_ne_bytes());
        assert_eq!(bytes[4..6], [0xFF, 0xFF]);
        assert_eq!(bytes[16..24], 0x0102_0304_0506_0708_u64.to_ne_bytes());
        assert_eq!(header(None, 0)[..4], [0xFF; 4]);
    }

    #[test]
    fn a_devices_info_survives_the_way_to_the_kernel() {
        let info = Info::wanted(&shape(), 99, 42);
        assert_eq!(info.queues, limits::UBLK_QUEUES_MAX);
        let bytes = info.bytes();
        assert_eq!(bytes.len(), Info::BYTES);
        assert_eq!(Info::parse(&bytes), Some(info));
        assert_eq!(Info::parse(&bytes[..39]), None);
    }

    #[test]
    fn parameters_tell_the_shape() {
        let bytes = Parameters::of(&shape());
        assert_eq!(bytes.len(), Parameters::BYTES);
        assert_eq!(bytes[8..12], (4_u32 | 8).to_ne_bytes());
        assert_eq!(bytes[12..16], [9, 12, 12, 12]);
        assert_eq!(bytes[16..20], 512_u32.to_ne_bytes());
        // Granularity, discards, zeroes, one range.
        assert_eq!(bytes[44..48], 4096_u32.to_ne_bytes());
        assert_eq!(bytes[48..52], (2_u32 << 20).to_ne_bytes());
        assert_eq!(bytes[56..58], 1_u16.to_ne_bytes());
        let parsed = Parameters {
            block: 512,
            size: 1 << 20,
            read_only: false,
        };
        assert_eq!(Parameters::parse(&bytes), Some(parsed));
        let thick = Shape {
            discard: false,
            read_only: true,
            volatile_cache: false,
            ..shape()
        };
        let bytes = Parameters::of(&thick);
        assert_eq!(bytes[8..12], 1_u32.to_ne_bytes());
        assert_eq!(bytes[48..52], [0; 4]);
        assert_eq!(bytes[52..56], (2_u32 << 20).to_ne_bytes());
    }

    #[test]
    fn transfers_are_whole_pages_within_both_bounds() {
        let of = |transfer_max| {
            let shape = Shape {
                transfer_max,
                ..shape()
            };
            super::transfer_max(&shape)
        };
        assert_eq!(of(64 << 10), 64 << 10);
        assert_eq!(of(100_000), 64 << 10);
        assert_eq!(of(u32::MAX), limits::UBLK_TRANSFER_MAX);
        assert_eq!(of(1), 64 << 10);
    }

    #[test]
    fn requests_are_understood_or_refused() {
        let told = |operation, sectors, start| {
            Request::parse(&Description {
                operation,
                sectors,
                start,
            })
        };
        let read = Request::Read {
            offset: 4096,
            len: 1024,
        };
        assert_eq!(told(0, 2, 8), Some(read));
        let write = Request::Write {
            offset: 0,
            len: 512,
            fua: true,
        };
        assert_eq!(told(1 | 1 << 13, 1, 0), Some(write));
        assert_eq!(told(2, 0, u64::MAX), Some(Request::Flush));
        let zero = Request::Zero {
            offset: 0,
            len: 512 * u64::from(u32::MAX),
            may_discard: false,
            fua: false,
        };
        assert_eq!(told(5 | 1 << 15, u32::MAX, 0), Some(zero));
        assert_eq!(told(0, u32::MAX, 0), None);
        assert_eq!(told(3, 1, u64::MAX), None);
        assert_eq!(told(15, 1, 0), None);
    }

    #[test]
    fn data_lies_apart_for_each_tag() {
        assert_eq!(data_place(0, 0), 0x8000_0000);
        assert_eq!(data_place(0, 1), 0x8000_0000 + (32 << 20));
        assert_eq!(data_place(1, 0), 0x8000_0000 + (1 << 41));
    }
}
