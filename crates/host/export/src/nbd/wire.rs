//! Numbers and layouts of the NBD protocol (fixed newstyle handshake, simple and structured
//! replies). Everything is big-endian.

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

use crate::VolumeError;

/// First words of a server: "NBDMAGIC".
pub const SERVER_MAGIC: u64 = 0x4e42_444d_4147_4943;
/// Second words of a server, first of every option: "IHAVEOPT".
pub const OPTION_MAGIC: u64 = 0x4948_4156_454f_5054;
/// First word of a reply to an option.
pub const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
/// First word of a request.
pub const REQUEST_MAGIC: u32 = 0x2560_9513;
/// First word of a simple reply.
pub const SIMPLE_MAGIC: u32 = 0x6744_6698;
/// First word of a chunk of a structured reply.
pub const CHUNK_MAGIC: u32 = 0x668e_33ef;

/// Handshake flag: fixed newstyle.
pub const FIXED_NEWSTYLE: u16 = 1;
/// Handshake flag: no 124 zeroes after NBD_OPT_EXPORT_NAME.
pub const NO_ZEROES: u16 = 2;

/// Options of the handshake.
pub mod option {
    /// Choose an export, in the old way: without a reply.
    pub const EXPORT_NAME: u32 = 1;
    /// End the handshake.
    pub const ABORT: u32 = 2;
    /// List exports.
    pub const LIST: u32 = 3;
    /// Tell about an export.
    pub const INFO: u32 = 6;
    /// Tell about an export and begin the transmission phase.
    pub const GO: u32 = 7;
    /// Use structured replies.
    pub const STRUCTURED_REPLY: u32 = 8;
    /// List metadata contexts.
    pub const LIST_META_CONTEXT: u32 = 9;
    /// Choose metadata contexts.
    pub const SET_META_CONTEXT: u32 = 10;
}

/// Replies to options.
pub mod reply {
    /// Done.
    pub const ACK: u32 = 1;
    /// One export.
    pub const SERVER: u32 = 2;
    /// One piece of information about an export.
    pub const INFO: u32 = 3;
    /// One metadata context.
    pub const META_CONTEXT: u32 = 4;
    /// The option is not known.
    pub const ERR_UNSUP: u32 = 0x8000_0001;
    /// The option's data is malformed.
    pub const ERR_INVALID: u32 = 0x8000_0003;
    /// There is no such export.
    pub const ERR_UNKNOWN: u32 = 0x8000_0006;
    /// The server is about to end.
    pub const ERR_SHUTDOWN: u32 = 0x8000_0007;
    /// The option's data is too long.
    pub const ERR_TOO_BIG: u32 = 0x8000_0009;
}

/// Kinds of information about an export.
pub mod info {
    /// Size and transmission flags.
    pub const EXPORT: u16 = 0;
    /// The canonical name.
    pub const NAME: u16 = 1;
    /// Block sizes: least, preferred, largest.
    pub const BLOCK_SIZE: u16 = 3;
}

/// Transmission flags.
pub mod transmission {
    /// The other flags mean something.
    pub const HAS_FLAGS: u16 = 1;
    /// Writes are refused.
    pub const READ_ONLY: u16 = 1 << 1;
    /// NBD_CMD_FLUSH is known.
    pub const SEND_FLUSH: u16 = 1 << 2;
    /// NBD_CMD_FLAG_FUA is known.
    pub const SEND_FUA: u16 = 1 << 3;
    /// Seeks cost time.
    pub const ROTATIONAL: u16 = 1 << 4;
    /// NBD_CMD_TRIM is known.
    pub const SEND_TRIM: u16 = 1 << 5;
    /// NBD_CMD_WRITE_ZEROES is known.
    pub const SEND_WRITE_ZEROES: u16 = 1 << 6;
    /// NBD_CMD_FLAG_DF is known.
    pub const SEND_DF: u16 = 1 << 7;
    /// A flush on one connection covers what ended on all of them.
    pub const CAN_MULTI_CONN: u16 = 1 << 8;
    /// NBD_CMD_FLAG_FAST_ZERO is known (and may be answered with ENOTSUP).
    pub const SEND_FAST_ZERO: u16 = 1 << 11;
}

/// Flags of a request.
pub mod flag {
    /// Stable before the reply.
    pub const FUA: u16 = 1;
    /// Zeroes must stay allocated.
    pub const NO_HOLE: u16 = 1 << 1;
    /// The reply to a read in one chunk.
    pub const DF: u16 = 1 << 2;
    /// One extent of block status only.
    pub const REQ_ONE: u16 = 1 << 3;
    /// Zeroes only if faster than writing them.
    pub const FAST_ZERO: u16 = 1 << 4;
}

/// Types of chunks.
pub mod chunk {
    /// The last chunk of a reply (a flag, not a type).
    pub const DONE: u16 = 1;
    /// Data at an offset.
    pub const OFFSET_DATA: u16 = 1;
    /// Extents of a metadata context.
    pub const BLOCK_STATUS: u16 = 5;
    /// An error with a text.
    pub const ERROR: u16 = 0x8001;
}

/// Prefix of the metadata contexts for changed blocks. State 1 is dirty, and 0 is clean.
pub const DIRTY_BITMAP: &str = "qemu:dirty-bitmap:";
/// The metadata context for allocation.
pub const BASE_ALLOCATION: &str = "base:allocation";
/// Its number on the wire.
pub const BASE_ALLOCATION_ID: u32 = 1;
/// State of an extent: no space allocated.
pub const STATE_HOLE: u32 = 1;
/// State of an extent: reads as zeros.
pub const STATE_ZERO: u32 = 2;

/// Bytes of the server's greeting.
pub const GREETING_BYTES: usize = 18;
/// Bytes of the client's flags.
pub const CLIENT_FLAGS_BYTES: usize = 4;
/// Bytes of an option before its data.
pub const OPTION_BYTES: usize = 16;
/// Bytes of a request before its data.
pub const REQUEST_BYTES: usize = 28;

/// Errors on the wire: numbers of their own, which happen to be Linux's.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u32)]
pub enum Errno {
    /// Not permitted: the export is read-only.
    Perm = 1,
    /// The disk failed, is fenced, or cannot be reached.
    Io = 5,
    /// A malformed, unaligned, oversized or unknown request.
    Inval = 22,
    /// Past the end, or no space behind a thin disk.
    NoSpc = 28,
    /// Not supported, or not in the fast way that was asked for.
    NotSup = 95,
    /// The server ends.
    Shutdown = 108,
}

impl From<VolumeError> for Errno {
    /// The one table of errors; the crate's documentation shows it beside the FUSE file's.
    fn from(error: VolumeError) -> Self {
        match error {
            VolumeError::Range => Self::Inval,
            VolumeError::ReadOnly => Self::Perm,
            VolumeError::NoSpace => Self::NoSpc,
            VolumeError::Unsupported => Self::NotSup,
            VolumeError::Fenced
            | VolumeError::Unreachable
            | VolumeError::Medium
            | VolumeError::Failed => Self::Io,
        }
    }
}

/// Reads big-endian fields off the front.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    /// So many bytes.
    pub fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (front, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(front)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    /// A 16-bit number.
    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    /// A 32-bit number.
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    /// A 64-bit number.
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    /// Bytes behind their 32-bit length.
    pub fn counted(&mut self) -> Option<&'a [u8]> {
        let len = self.u32()?;
        self.bytes(usize::try_from(len).ok()?)
    }
}

/// A request's header as it stands on the wire.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Header {
    /// See [`flag`].
    pub flags: u16,
    /// The command's number.
    pub command: u16,
    /// Given back in the reply.
    pub cookie: u64,
    /// In bytes.
    pub offset: u64,
    /// In bytes.
    pub len: u32,
}

impl Header {
    /// Reads a header; `None` when it is short or its magic is wrong.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        if fields.u32()? != REQUEST_MAGIC {
            return None;
        }
        Some(Self {
            flags: fields.u16()?,
            command: fields.u16()?,
            cookie: fields.u64()?,
            offset: fields.u64()?,
            len: fields.u32()?,
        })
    }

    /// The header's bytes, for clients.
    pub fn bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(REQUEST_BYTES);
        out.extend(REQUEST_MAGIC.to_be_bytes());
        out.extend(self.flags.to_be_bytes());
        out.extend(self.command.to_be_bytes());
        out.extend(self.cookie.to_be_bytes());
        out.extend(self.offset.to_be_bytes());
        out.extend(self.len.to_be_bytes());
        out
    }
}

/// The server's greeting.
pub fn greeting(out: &mut Vec<u8>) {
    out.extend(SERVER_MAGIC.to_be_bytes());
    out.extend(OPTION_MAGIC.to_be_bytes());
    out.extend((FIXED_NEWSTYLE | NO_ZEROES).to_be_bytes());
}

/// A reply to an option.
pub fn option_reply(out: &mut Vec<u8>, option: u32, kind: u32, data: &[u8]) {
    out.extend(OPTION_REPLY_MAGIC.to_be_bytes());
    out.extend(option.to_be_bytes());
    out.extend(kind.to_be_bytes());
    out.extend(length(data.len()).to_be_bytes());
    out.extend(data);
}

/// A simple reply; the data of a read follows.
pub fn simple(out: &mut Vec<u8>, cookie: u64, error: Option<Errno>) {
    out.extend(SIMPLE_MAGIC.to_be_bytes());
    out.extend(error.map_or(0, |errno| errno as u32).to_be_bytes());
    out.extend(cookie.to_be_bytes());
}

/// The head of the last chunk of a reply; `len` bytes follow.
pub fn last_chunk(out: &mut Vec<u8>, kind: u16, cookie: u64, len: u32) {
    chunk_head(out, chunk::DONE, kind, cookie, len);
}

/// The head of a chunk; `len` bytes follow.
pub fn chunk_head(out: &mut Vec<u8>, flags: u16, kind: u16, cookie: u64, len: u32) {
    out.extend(CHUNK_MAGIC.to_be_bytes());
    out.extend(flags.to_be_bytes());
    out.extend(kind.to_be_bytes());
    out.extend(cookie.to_be_bytes());
    out.extend(len.to_be_bytes());
}

/// A whole reply that says what went wrong.
pub fn error_chunk(out: &mut Vec<u8>, cookie: u64, errno: Errno, text: &str) {
    let text = text.get(..text.len().min(256)).unwrap_or("");
    last_chunk(
        out,
        chunk::ERROR,
        cookie,
        length(text.len()).saturating_add(6),
    );
    out.extend((errno as u32).to_be_bytes());
    out.extend(u16::try_from(text.len()).unwrap_or(0).to_be_bytes());
    out.extend(text.as_bytes());
}

/// A length that is known to be small.
fn length(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_survives() {
        let header = Header {
            flags: 3,
            command: 6,
            cookie: 0x0123_4567_89ab_cdef,
            offset: 1 << 40,
            len: 4096,
        };
        let bytes = header.bytes();
        assert_eq!(bytes.len(), REQUEST_BYTES);
        assert_eq!(Header::parse(&bytes), Some(header));
        assert_eq!(Header::parse(&bytes[1..]), None);
        assert_eq!(Header::parse(&bytes[..27]), None);
    }

    #[test]
    fn an_error_chunk_says_its_own_length() {
        let mut out = Vec::new();
        error_chunk(&mut out, 7, Errno::NotSup, "no");
        let mut fields = Fields(&out);
        assert_eq!(fields.u32(), Some(CHUNK_MAGIC));
        assert_eq!((fields.u16(), fields.u16()), (Some(1), Some(0x8001)));
        assert_eq!((fields.u64(), fields.u32()), (Some(7), Some(8)));
        assert_eq!((fields.u32(), fields.u16()), (Some(95), Some(2)));
        assert_eq!(fields.0, b"no");
    }
}
