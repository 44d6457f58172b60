//! Every bound of the crate in one place, with what it costs.
//!
//! Nothing here grows with what an initiator sends: parameter lists, registrations, attention queues
//! and reports all stop at one of these constants.

/// Registered I_T nexuses per logical unit. A further registration is refused with INSUFFICIENT REGISTRATION RESOURCES.
/// Each uses about 200 bytes.
pub const REGISTRATIONS: usize = 1024;

/// Initiators that can have write access to a cluster disk at one time. Also the total number of VMs that can ever
/// share one cluster disk.
pub const GATE_WRITERS: usize = 64;

/// Longest parameter list of PERSISTENT RESERVE OUT, in bytes: the header and about 40 TransportIDs. A longer list is
/// refused before it is transferred.
pub const RESERVE_OUT_LIST: u32 = 8192;

/// Longest parameter list of MODE SELECT, in bytes. All mode pages together are much shorter.
pub const MODE_SELECT_LIST: u32 = 1024;

/// Block descriptors per UNMAP. The Block Limits VPD page reports this value unless the logical unit has a lower limit.
pub const UNMAP_DESCRIPTORS: u32 = 256;

/// Deferred errors kept per I_T nexus and logical unit. Further errors are dropped.
pub const DEFERRED_ERRORS: usize = 4;

/// I_T nexuses that can prevent medium removal at one time. A further request gets BUSY.
pub const PREVENTERS: usize = 256;

/// Data per disk operation for VERIFY without data, WRITE SAME, comparisons and copies.
pub const CHUNK_BYTES: u32 = 1 << 20;

/// Data that WRITE SAME zeroes per disk operation. Between operations, the command can be aborted and other commands
/// can run.
pub const ZERO_BYTES: u32 = 4 << 20;

/// Default limit on an atomic write. A longer write is refused. The previous data is kept until the write is complete.
pub const ATOMIC_BYTES: u32 = 1 << 20;

/// Descriptors per GET LBA STATUS response. Each requires one disk operation.
pub const STATUS_DESCRIPTORS: u32 = 64;

/// Logical units per REPORT LUNS response: the range of flat space addressing.
pub const REPORTED_LUNS: usize = 16384;

/// Longest initiator name in a TransportID, in bytes, without the ISID (the limit of RFC 7143).
pub const INITIATOR_NAME: usize = 223;

/// Bytes of the FORMAT UNIT parameter list that are read: the long header and a pattern descriptor. Defect lists are
/// refused.
pub const FORMAT_LIST: u32 = 12;

/// Longest CDB that is decoded, in bytes. Operation code 7Fh uses 32.
pub const CDB: usize = 32;

/// Default maximum transfer length of one command.
pub const TRANSFER_BYTES: u32 = 4 << 20;

/// Blocks per COMPARE AND WRITE, whose length field is one byte.
pub const COMPARE_BLOCKS: u8 = 255;

/// LUNs (CSCD descriptors) per EXTENDED COPY. More are refused with TOO MANY TARGET DESCRIPTORS.
pub const COPY_DEVICES: usize = 64;

/// Segment descriptors per EXTENDED COPY. More are refused with TOO MANY SEGMENT DESCRIPTORS.
pub const COPY_SEGMENTS: usize = 256;

/// Bytes of all descriptors in one EXTENDED COPY. A longer list is refused with PARAMETER LIST LENGTH ERROR before it
/// is transferred.
pub const COPY_LIST: u32 = 32 * (64 + 256);

/// Data per copy segment. A longer segment ends the copy at that point. A block-to-block segment cannot reach this
/// limit.
pub const COPY_SEGMENT_BYTES: u32 = 256 << 20;

/// Shortest hole in a thin source that a copy preserves. Shorter holes are copied as data.
pub const COPY_HOLE_BYTES: u32 = 64 << 10;

/// Data that a copy zeroes per step.
pub const COPY_ZERO_BYTES: u32 = 64 << 20;

/// Consecutive retries, each after a delay, before a copy fails on a busy LUN.
pub const COPY_REFUSALS: u32 = 60;

/// Concurrent copies per I_T nexus and logical unit. A further copy gets TASK SET FULL.
pub const COPIES: usize = 16;

/// Copy results kept for RECEIVE COPY RESULTS per I_T nexus and logical unit. The oldest result is discarded first.
pub const COPY_RESULTS: usize = 32;

/// Ranges per POPULATE TOKEN or WRITE USING TOKEN. More are refused. Windows does not send more.
pub const TOKEN_RANGES: usize = 64;

/// ODX tokens per initiator and logical unit. The least recently used token is discarded first.
pub const TOKENS_PER_INITIATOR: usize = 16;

/// ODX tokens per logical unit; every write checks each token. A further token is refused with INSUFFICIENT RESOURCES
/// TO CREATE ROD TOKEN.
pub const TOKENS: usize = 128;

/// Default inactivity timeout of an ODX token.
pub const TOKEN_SECONDS: u32 = 60;

/// Longest inactivity timeout of an ODX token, in seconds. A longer timeout is refused.
pub const TOKEN_SECONDS_MAX: u32 = 600;

const _: () = assert!(COPIES <= COPY_RESULTS && TOKENS_PER_INITIATOR <= TOKENS);

/// Longest parameter list of SET TARGET PORT GROUPS, in bytes: one group for each possible portal. A longer list is
/// refused before it is transferred.
pub const PORT_GROUPS_LIST: u32 = 4 + 4 * 256;

/// Size of the WRITE BUFFER data buffer and of the echo buffer. Longer data is refused. Both are allocated on first
/// use.
pub const BUFFER_BYTES: u32 = 4096;

/// Longest parameter list of SET STREAMING, in bytes: one performance descriptor.
pub const STREAMING_LIST: u32 = 28;

/// Blocks per READ CD that requests more than user data. Each is assembled in memory and takes 2352 bytes.
pub const RAW_BLOCKS: u32 = 64;

/// Unit in which the space of a thin logical unit is reported (the threshold set size). Amounts are rounded down.
pub const THRESHOLD_SET_BYTES: u32 = 1 << 20;

const _: () = assert!(RESERVE_OUT_LIST >= 24 + 4 + 40 * 200);
const _: () = assert!(CHUNK_BYTES >= 64 * 1024 && CHUNK_BYTES <= TRANSFER_BYTES);
const _: () = assert!(ATOMIC_BYTES <= TRANSFER_BYTES);
