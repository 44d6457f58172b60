//! Every bound of this crate in one place.
//!
//! Memory that follows from them: a write-back image keeps one bit per [`RESERVE_GRANULE`] (2 MiB
//! of bits per 4 TiB of image); a RAM disk keeps 24 bytes per [`RAM_CHUNK`] of every gibibyte that
//! was ever touched (0.04 %).

use std::time::Duration;

pub use san_config::limits::{
    BLOCK_SIZE_DEFAULT, CACHE_LIMIT_DEFAULT, CACHE_LIMIT_MAX, CACHE_LIMIT_MIN,
};

/// Smallest logical block in bytes.
pub const BLOCK_SIZE_MIN: u32 = 512;

/// Largest logical block in bytes.
pub const BLOCK_SIZE_MAX: u32 = 4096;

/// Logical block of an optical medium in bytes.
pub const OPTICAL_BLOCK_SIZE: u32 = 2048;

/// Largest device in bytes (8 EiB less a little): offsets must fit a signed 64-bit file offset.
pub const DEVICE_BYTES_MAX: u64 = (1 << 63) - (1 << 20);

/// Largest RAM disk in bytes.
pub const RAM_BYTES_MAX: u64 = 4 << 40;

/// Bytes of one chunk of a RAM disk; the unit that unmap gives back.
pub const RAM_CHUNK: usize = 64 << 10;

/// Chunks that share one table of a RAM disk; tables are made when first written into.
pub const RAM_CHUNKS_PER_TABLE: usize = 1 << 14;

/// Chunks a RAM disk looks at to answer one status request; longer runs are answered in parts.
pub const RAM_STATUS_CHUNKS_MAX: u64 = 1 << 16;

/// Largest single read or write in bytes.
pub const TRANSFER_BYTES_MAX: usize = 16 << 20;

/// Longest atomic write in bytes.
pub const ATOMIC_BYTES_MAX: u32 = 1 << 20;

/// Atomic writes of one device at a time; further ones wait for their turn. The journal beside a device has room for as
/// many: about 8 MiB, taken when the first one comes.
pub const ATOMIC_WRITES_MAX: u64 = 8;

/// How long an atomic write that the system has no room for is tried again before it counts as one that failed.
pub const ATOMIC_PATIENCE: Duration = Duration::from_secs(5);

/// Extents in one unmap request.
pub const UNMAP_EXTENTS_MAX: usize = 4096;

/// Bytes of zeros written at once where the file system or device cannot zero by itself.
pub const ZERO_CHUNK: usize = 1 << 20;

/// Bytes of an image reserved before the first write into them under write-back.
pub const RESERVE_GRANULE: u64 = 256 << 10;

/// Bytes preallocated between two calls of the progress function.
pub const PREALLOCATE_CHUNK: u64 = 128 << 20;

/// Seconds for which a change of the cache mode may hold operations. Initiators commonly give a
/// command 30, and the target above gives the operations of an aborted one 10 before it calls the
/// disk stuck.
pub const MODE_DRAIN_SECONDS: u64 = 8;

/// Syncs before a change of the cache mode; each leaves only what was written during the one
/// before.
pub const MODE_SYNCS_BEFORE: usize = 2;

/// Seconds given to all of them together: the first may have all that the page cache holds to
/// write.
pub const MODE_SYNC_SECONDS: u64 = 60;

/// Within so many seconds the disk is to have made stable what waits, however much more the limit allows:
/// initiators give a flush up after 30 or 60.
pub const STABLE_SECONDS: u64 = 4;

/// Bytes of a piece, in which that is counted: a hard disk takes a write of a few sectors nearly as long as
/// one of these.
pub const SYNC_PIECE: u64 = 64 << 10;

/// Pieces that a disk is taken to make stable in that time before it has shown it: few, so that its first
/// sync is short whatever it is. Each good one lets it have up to twice as many.
pub const QUICK_PIECES: u64 = 256;

/// How long a write waits for its turn and for room before the answer is "busy". Shorter than what a change
/// of the cache mode waits for it ([`MODE_DRAIN_SECONDS`]), and the target above for an aborted one.
pub const LINE_TIME_MAX: Duration = Duration::from_secs(5);

/// Writes that are slowed wait no less than this, and those before pass: timers are no finer.
pub const PACE_WAIT_MIN: Duration = Duration::from_millis(2);

/// Nor do they wait longer than this at once.
pub const PACE_WAIT_MAX: Duration = Duration::from_secs(1);

/// How often a change of the cache mode looks whether the kernel has let go of a descriptor.
pub const MODE_DRAIN_POLL: Duration = Duration::from_millis(1);

/// How long opening waits for a device in use, whose last request may be one that a process left to
/// the kernel when it was killed. Longer would delay the refusal of what somebody else uses.
pub const CLAIM_TIME_MAX: Duration = Duration::from_secs(3);

/// How often opening looks whether a device in use is free.
pub const CLAIM_POLL: Duration = Duration::from_millis(10);

/// Direct-I/O alignment in bytes assumed where the kernel does not tell; right for every disk in use.
pub const DIRECT_ALIGNMENT_ASSUMED: u32 = 4096;

/// Largest direct-I/O alignment in bytes that is emulated.
pub const DIRECT_ALIGNMENT_MAX: u32 = 1 << 16;

/// Rules one fault decorator holds.
pub const FAULT_RULES_MAX: usize = 256;

/// Bytes of encrypted writes under way for which there are buffers beside the callers' own, over all devices. Past it a write is
/// encrypted in its caller's, and decrypted again, which takes twice the time.
pub const SEALED_BYTES_MAX: usize = 256 << 20;

/// Of that, bytes kept for reuse while idle.
pub const SEALED_BYTES_IDLE: usize = 16 << 20;

/// Bytes that are looked at together to see whether a device holds data, at both ends first: there lie the tables and labels of
/// everything that disks are formatted with.
pub const BLANK_LOOK: usize = 1 << 20;

/// How many such looks there are from a device's first data on. What lies behind them alone is not seen.
pub const BLANK_LOOKS: usize = 256;

/// How often an operation on a simulated drive without power looks whether there is some again.
pub const DARK_POLL: Duration = Duration::from_millis(1);

/// Largest document beside a device in bytes.
pub const BESIDE_BYTES_MAX: u64 = 4 << 20;

/// Nexuses recorded as writers; past it the record says "everyone".
pub const WRITERS_MAX: usize = 1024;

/// Characters of one writer's name.
pub const WRITER_NAME_MAX: usize = 512;

/// Bytes read of one sysfs attribute.
pub const SYSFS_BYTES_MAX: u64 = 4096;

/// Characters of a block device's identity that a document's file name shows; a hash follows.
pub const KEY_READABLE_MAX: usize = 80;

/// Names looked at under /dev/disk/by-id.
pub const BY_ID_NAMES_MAX: usize = 65536;

const _: () = {
    assert!(RAM_CHUNK.is_multiple_of(BLOCK_SIZE_MAX as usize));
    assert!(ZERO_CHUNK <= TRANSFER_BYTES_MAX && ZERO_CHUNK.is_multiple_of(BLOCK_SIZE_MAX as usize));
    assert!(RESERVE_GRANULE.is_multiple_of(DIRECT_ALIGNMENT_MAX as u64));
    assert!(ATOMIC_BYTES_MAX as usize <= TRANSFER_BYTES_MAX);
    assert!(RAM_BYTES_MAX < DEVICE_BYTES_MAX);
    assert!(CACHE_LIMIT_MIN >= 2 * TRANSFER_BYTES_MAX as u64);
    assert!(LINE_TIME_MAX.as_secs() < MODE_DRAIN_SECONDS);
    assert!(SEALED_BYTES_MAX >= 2 * TRANSFER_BYTES_MAX);
};
