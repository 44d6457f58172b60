//! Every bound of the crate in one place, with what it costs.
//!
//! Nothing here grows with what an initiator sends: parameter lists, registrations, attention queues
//! and reports all stop at one of these constants.

/// Registered I_T nexuses per logical unit. At the bound a registration is refused with
/// INSUFFICIENT REGISTRATION RESOURCES. About 200 bytes each: 200 KiB per unit at worst.
pub const REGISTRATIONS: usize = 1024;

/// Initiators that the epoch gate of a unit lets write at a time: a cluster names one host, or the few
/// that share a disk on purpose. So many virtual machines can share a unit, too, since it was first shared.
pub const GATE_WRITERS: usize = 64;

/// Longest parameter list of PERSISTENT RESERVE OUT, in bytes: the header plus some forty TransportIDs.
/// A longer one is refused before any of it is received.
pub const RESERVE_OUT_LIST: u32 = 8192;

/// Longest parameter list of MODE SELECT, in bytes; all pages together are far shorter.
pub const MODE_SELECT_LIST: u32 = 1024;

/// Block descriptors in one UNMAP; told in the block limits page unless the unit sets less.
pub const UNMAP_DESCRIPTORS: u32 = 256;

/// Deferred errors kept per nexus and unit; further ones are dropped, the first ones say enough.
pub const DEFERRED_ERRORS: usize = 4;

/// Nexuses that may hold PREVENT at a time; further ones are refused as busy.
pub const PREVENTERS: usize = 256;

/// Bytes that a task reads, or builds a pattern for, in one disk operation of its own making
/// (VERIFY without data, WRITE SAME, comparison, copies): 1 MiB.
pub const CHUNK_BYTES: u32 = 1 << 20;

/// Bytes that WRITE SAME makes zeros in one disk operation: 4 MiB. Between two of them it can be aborted, and others have
/// their turn.
pub const ZERO_BYTES: u32 = 4 << 20;

/// Longest atomic write when nobody says otherwise, in bytes: 1 MiB. More is refused; the disk keeps what lay there until
/// the write is whole.
pub const ATOMIC_BYTES: u32 = 1 << 20;

/// Descriptors in one answer to GET LBA STATUS; each costs one disk operation.
pub const STATUS_DESCRIPTORS: u32 = 64;

/// Logical units in one answer to REPORT LUNS: all that the flat space method of addressing can name.
pub const REPORTED_LUNS: usize = 16384;

/// Bytes of the longest initiator name in a TransportID: 223 bytes and the ISID, as RFC 7143 bounds it.
pub const INITIATOR_NAME: usize = 223;

/// Bytes of FORMAT UNIT's parameter list that are looked at: the long header and a pattern descriptor. What follows would be
/// defects, and asking for any is refused.
pub const FORMAT_LIST: u32 = 12;

/// Longest CDB looked at, in bytes; operation code 7Fh carries 32.
pub const CDB: usize = 32;

/// Largest transfer of one command when nobody says otherwise, in bytes: 4 MiB.
pub const TRANSFER_BYTES: u32 = 4 << 20;

/// Blocks that one COMPARE AND WRITE may name: its length field is one byte.
pub const COMPARE_BLOCKS: u8 = 255;

/// LUNs (CSCD descriptors) that one EXTENDED COPY may name; more are refused with TOO MANY TARGET DESCRIPTORS.
pub const COPY_DEVICES: usize = 64;

/// Segment descriptors in one EXTENDED COPY; more are refused with TOO MANY SEGMENT DESCRIPTORS.
pub const COPY_SEGMENTS: usize = 256;

/// Bytes of both kinds of descriptors together; more are refused with PARAMETER LIST LENGTH ERROR before any
/// of them is received.
pub const COPY_LIST: u32 = 32 * (64 + 256);

/// Bytes that one segment may copy: a longer one ends the copy where it stands. All that a segment of blocks can
/// count is less.
pub const COPY_SEGMENT_BYTES: u32 = 256 << 20;

/// Shortest hole of a thin source that stays one, in bytes: shorter ones are copied with their neighbours.
pub const COPY_HOLE_BYTES: u32 = 64 << 10;

/// Bytes that a copy makes zero in one step.
pub const COPY_ZERO_BYTES: u32 = 64 << 20;

/// How often in a row a copy finds a LUN too busy before it gives up. Whoever runs it lets some time pass each time.
pub const COPY_REFUSALS: u32 = 60;

/// Copies of one nexus at one unit that run at a time; one more gets TASK SET FULL.
pub const COPIES: usize = 16;

/// Copies of one nexus at one unit that RECEIVE COPY RESULTS still knows of; the one that ended first makes room.
pub const COPY_RESULTS: usize = 32;

/// Ranges that one POPULATE TOKEN or WRITE USING TOKEN may name; more are refused. Windows names as many at most.
pub const TOKEN_RANGES: usize = 64;

/// Tokens of one initiator for one unit; the one that rested longest makes room.
pub const TOKENS_PER_INITIATOR: usize = 16;

/// Tokens for one unit: each is looked at by every write. One more is refused with INSUFFICIENT RESOURCES TO
/// CREATE ROD TOKEN.
pub const TOKENS: usize = 128;

/// Seconds that a token lives unused when nobody says otherwise.
pub const TOKEN_SECONDS: u32 = 60;

/// The most seconds that somebody may say; more are refused.
pub const TOKEN_SECONDS_MAX: u32 = 600;

const _: () = assert!(COPIES <= COPY_RESULTS && TOKENS_PER_INITIATOR <= TOKENS);

/// Longest parameter list of SET TARGET PORT GROUPS, in bytes: a group for each portal that a target can have.
/// A longer one is refused before any of it is received.
pub const PORT_GROUPS_LIST: u32 = 4 + 4 * 256;

/// Bytes of the buffer that WRITE BUFFER fills, and of the echo buffer; more is refused. A unit has both once something
/// was written there.
pub const BUFFER_BYTES: u32 = 4096;

/// Longest parameter list of SET STREAMING, in bytes: one performance descriptor.
pub const STREAMING_LIST: u32 = 28;

/// Blocks that one READ CD may name where it asks for more than their data: they are put together in memory, with
/// 2352 bytes each.
pub const RAW_BLOCKS: u32 = 64;

/// Bytes that are counted together where the space of a thin unit is told: 1 MiB. Less than that counts as nothing.
pub const THRESHOLD_SET_BYTES: u32 = 1 << 20;

const _: () = assert!(RESERVE_OUT_LIST >= 24 + 4 + 40 * 200);
const _: () = assert!(CHUNK_BYTES >= 64 * 1024 && CHUNK_BYTES <= TRANSFER_BYTES);
const _: () = assert!(ATOMIC_BYTES <= TRANSFER_BYTES);
