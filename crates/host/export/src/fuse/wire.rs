//! The part of the FUSE kernel protocol that one file needs. Everything is in the machine's own
//! byte order, as the kernel's structures are.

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

use crate::VolumeError;

/// Bytes of a request's header.
pub const HEADER_BYTES: usize = 40;
/// Bytes between the header of a write and its data.
pub const WRITE_BYTES: usize = 40;
/// Bytes of a reply's header.
pub const REPLY_BYTES: usize = 16;

/// Major version of the protocol.
pub const MAJOR: u32 = 7;
/// Newest minor version whose structures are known here (7.40).
pub const MINOR: u32 = 40;
/// Oldest minor version that will do (7.28: the number of pages of a request).
pub const MINOR_MIN: u32 = 28;

/// The root directory.
pub const ROOT: u64 = 1;
/// The file.
pub const FILE: u64 = 2;

/// Operations.
pub mod opcode {
    #![expect(missing_docs, reason = "the kernel's names")]
    pub const LOOKUP: u32 = 1;
    pub const FORGET: u32 = 2;
    pub const GETATTR: u32 = 3;
    pub const SETATTR: u32 = 4;
    pub const OPEN: u32 = 14;
    pub const READ: u32 = 15;
    pub const WRITE: u32 = 16;
    pub const STATFS: u32 = 17;
    pub const RELEASE: u32 = 18;
    pub const FSYNC: u32 = 20;
    pub const INIT: u32 = 26;
    pub const OPENDIR: u32 = 27;
    pub const READDIR: u32 = 28;
    pub const RELEASEDIR: u32 = 29;
    pub const FSYNCDIR: u32 = 30;
    pub const DESTROY: u32 = 38;
    pub const BATCH_FORGET: u32 = 42;
    pub const FALLOCATE: u32 = 43;
}

/// Abilities agreed on at INIT.
pub mod ability {
    /// Several reads at once.
    pub const ASYNC_READ: u64 = 1;
    /// Writes longer than a page.
    pub const BIG_WRITES: u64 = 1 << 5;
    /// Asynchronous direct I/O.
    pub const ASYNC_DIO: u64 = 1 << 15;
    /// Lookups at once.
    pub const PARALLEL_DIROPS: u64 = 1 << 18;
    /// A cut connection is told from an unmounted one.
    pub const ABORT_ERROR: u64 = 1 << 21;
    /// The number of pages of a request is agreed on.
    pub const MAX_PAGES: u64 = 1 << 22;
    /// The upper 32 abilities are looked at.
    pub const INIT_EXT: u64 = 1 << 30;
    /// Requests are sent again when asked to.
    pub const HAS_RESEND: u64 = 1 << 39;

    /// All that this server wants, where the kernel has it.
    pub const WANTED: u64 = ASYNC_READ
        | BIG_WRITES
        | ASYNC_DIO
        | PARALLEL_DIROPS
        | ABORT_ERROR
        | MAX_PAGES
        | INIT_EXT
        | HAS_RESEND;
}

/// The file is read and written around the page cache.
pub const OPEN_DIRECT_IO: u32 = 1;
/// Closing sends nothing.
pub const OPEN_NOFLUSH: u32 = 1 << 5;
/// Direct writes run at once.
pub const OPEN_PARALLEL_DIRECT_WRITES: u32 = 1 << 6;

/// SETATTR: the size is to be set.
pub const SET_SIZE: u32 = 1 << 3;
/// SETATTR: mode, owner or group are to be set.
pub const SET_OWNERSHIP: u32 = 0b111;

/// fallocate(2): the size stays.
pub const KEEP_SIZE: u32 = 1;
/// fallocate(2): a hole.
pub const PUNCH_HOLE: u32 = 2;
/// fallocate(2): zeroes.
pub const ZERO_RANGE: u32 = 0x10;

/// open(2): synchronous data (the bit that O_SYNC has, too).
pub const O_DSYNC: u32 = 0o10000;
/// open(2): the access mode's bits.
pub const O_ACCMODE: u32 = 3;

/// Notification: forget what is known of a node.
pub const NOTIFY_INVAL_INODE: i32 = 2;
/// Notification: send unanswered requests again.
pub const NOTIFY_RESEND: i32 = 7;

/// Errors of system calls that replies carry.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(i32)]
pub enum Errno {
    /// Not permitted.
    Perm = 1,
    /// No such name.
    NoEnt = 2,
    /// The disk failed, is fenced, or cannot be reached.
    Io = 5,
    /// Not in whole blocks.
    Inval = 22,
    /// Past the end, or no space behind a thin disk.
    NoSpc = 28,
    /// Read-only.
    RoFs = 30,
    /// The operation is never supported: the kernel does not ask again.
    NoSys = 38,
    /// This one is not supported.
    OpNotSupp = 95,
}

impl From<VolumeError> for Errno {
    /// The one table of errors; the crate's documentation shows it beside NBD's.
    fn from(error: VolumeError) -> Self {
        match error {
            VolumeError::Range => Self::Inval,
            VolumeError::ReadOnly => Self::RoFs,
            VolumeError::NoSpace => Self::NoSpc,
            VolumeError::Unsupported => Self::OpNotSupp,
            VolumeError::Fenced
            | VolumeError::Unreachable
            | VolumeError::Medium
            | VolumeError::Failed => Self::Io,
        }
    }
}

/// Reads fields off the front.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a>(pub &'a [u8]);

impl Fields<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (front, rest) = self.0.split_at_checked(N)?;
        self.0 = rest;
        front.try_into().ok()
    }

    /// A 32-bit number.
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_ne_bytes)
    }

    /// A 64-bit number.
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_ne_bytes)
    }
}

/// A request's header.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Header {
    /// Bytes of the whole request.
    pub len: u32,
    /// See [`opcode`].
    pub opcode: u32,
    /// Given back in the reply.
    pub unique: u64,
    /// Which node.
    pub node: u64,
}

impl Header {
    /// Reads a header.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes.get(..HEADER_BYTES)?);
        Some(Self {
            len: fields.u32()?,
            opcode: fields.u32()?,
            unique: fields.u64()?,
            node: fields.u64()?,
        })
    }
}

/// A read's or a write's fields.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Transfer {
    /// In bytes.
    pub offset: u64,
    /// In bytes.
    pub len: u32,
    /// open(2)'s flags.
    pub flags: u32,
}

impl Transfer {
    /// Reads the fields: handle, offset, size, flags of the request, owner, flags of the file.
    pub fn parse(body: &[u8]) -> Option<Self> {
        let mut fields = Fields(body);
        let _handle = fields.u64()?;
        let offset = fields.u64()?;
        let len = fields.u32()?;
        let _request_flags = fields.u32()?;
        let _owner = fields.u64()?;
        let flags = fields.u32()?;
        Some(Self { offset, len, flags })
    }
}

/// What INIT says.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Init {
    /// The kernel's major version.
    pub major: u32,
    /// The kernel's minor version.
    pub minor: u32,
    /// Its abilities.
    pub abilities: u64,
    /// Its read-ahead.
    pub readahead: u32,
}

impl Init {
    /// Reads the fields.
    pub fn parse(body: &[u8]) -> Option<Self> {
        let mut fields = Fields(body);
        let (major, minor) = (fields.u32()?, fields.u32()?);
        let readahead = fields.u32()?;
        let low = u64::from(fields.u32()?);
        let high = if low & ability::INIT_EXT == 0 {
            0
        } else {
            u64::from(fields.u32()?)
        };
        Some(Self {
            major,
            minor,
            abilities: low | (high << 32),
            readahead,
        })
    }
}

/// Attributes that differ between the nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Attributes {
    /// The node.
    pub node: u64,
    /// Bytes.
    pub size: u64,
    /// Type and permissions.
    pub mode: u32,
    /// Preferred I/O size.
    pub block: u32,
}

/// A message under construction.
#[derive(Debug, Default)]
pub struct Message(pub Vec<u8>);

impl Message {
    /// A 16-bit number.
    pub fn u16(mut self, value: u16) -> Self {
        self.0.extend(value.to_ne_bytes());
        self
    }

    /// A 32-bit number.
    pub fn u32(mut self, value: u32) -> Self {
        self.0.extend(value.to_ne_bytes());
        self
    }

    /// A 64-bit number.
    pub fn u64(mut self, value: u64) -> Self {
        self.0.extend(value.to_ne_bytes());
        self
    }

    /// Zero bytes.
    pub fn zeroes(mut self, count: usize) -> Self {
        self.0.resize(self.0.len().saturating_add(count), 0);
        self
    }

    /// `struct fuse_attr`.
    pub fn attributes(self, attributes: &Attributes) -> Self {
        self.u64(attributes.node)
            .u64(attributes.size)
            .u64(attributes.size.div_ceil(512))
            // Times and their nanoseconds: the kernel need not keep any for this file.
            .zeroes(36)
            .u32(attributes.mode)
            .u32(1)
            // Owner, group, device.
            .zeroes(12)
            .u32(attributes.block)
            .u32(0)
    }
}

/// The header of a reply that carries `len` more bytes.
pub fn reply_head(unique: u64, error: Option<Errno>, len: usize) -> Vec<u8> {
    let whole = u32::try_from(len.saturating_add(REPLY_BYTES)).unwrap_or(u32::MAX);
    let error = error.map_or(0_i32, |errno| (errno as i32).wrapping_neg());
    Message::default()
        .u32(whole)
        .u32(error.cast_unsigned())
        .u64(unique)
        .0
}

/// A notification: a reply to nothing.
pub fn notification(code: i32, body: &[u8]) -> Vec<u8> {
    let whole = u32::try_from(body.len().saturating_add(REPLY_BYTES)).unwrap_or(u32::MAX);
    let mut message = Message::default()
        .u32(whole)
        .u32(code.cast_unsigned())
        .u64(0)
        .0;
    message.extend(body);
    message
}

/// One entry of a directory, padded as the kernel wants it.
pub fn directory_entry(out: &mut Vec<u8>, node: u64, next: u64, kind: u32, name: &[u8]) {
    let len = u32::try_from(name.len()).unwrap_or(0);
    out.extend(Message::default().u64(node).u64(next).u32(len).u32(kind).0);
    out.extend(name);
    out.resize(out.len().next_multiple_of(8), 0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_as_long_as_the_kernels() {
        let attributes = Attributes {
            node: FILE,
            size: 4096,
            mode: 0o100_600,
            block: 4096,
        };
        assert_eq!(Message::default().attributes(&attributes).0.len(), 88);
    }

    #[test]
    fn replies_say_their_length_and_a_negative_error() {
        let head = reply_head(7, Some(Errno::Io), 0);
        let mut fields = Fields(&head);
        assert_eq!(fields.u32(), Some(16));
        assert_eq!(fields.u32().map(u32::cast_signed), Some(-5));
        assert_eq!(fields.u64(), Some(7));
        assert_eq!(notification(NOTIFY_RESEND, b"").len(), 16);
    }

    #[test]
    fn entries_of_a_directory_are_padded() {
        let mut out = Vec::new();
        directory_entry(&mut out, 1, 1, 4, b".");
        assert_eq!(out.len(), 32);
    }

    #[test]
    fn short_messages_are_nothing() {
        assert_eq!(Header::parse(&[0; 39]), None);
        assert_eq!(Transfer::parse(&[0; 35]), None);
        assert_eq!(Init::parse(&[0; 15]), None);
        assert!(Init::parse(&[0; 16]).is_some());
    }
}
