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

/// Largest device (just under 8 EiB), because offsets must fit a signed 64-bit file offset.
pub const DEVICE_BYTES_MAX: u64 = (1 << 63) - (1 << 20);

/// Largest RAM disk in bytes.
pub const RAM_BYTES_MAX: u64 = 4 << 40;

/// Bytes per RAM disk chunk, the unit in which UNMAP frees memory.
pub const RAM_CHUNK: usize = 64 << 10;

/// Chunks per RAM disk table. A table is allocated on first write.
pub const RAM_CHUNKS_PER_TABLE: usize = 1 << 14;

/// RAM disk chunks examined per allocation status request. Longer extents are reported in parts.
pub const RAM_STATUS_CHUNKS_MAX: u64 = 1 << 16;

/// Largest single read or write in bytes.
pub const TRANSFER_BYTES_MAX: usize = 16 << 20;

/// Longest atomic write in bytes.
pub const ATOMIC_BYTES_MAX: u32 = 1 << 20;

/// Concurrent atomic writes per device. Further ones wait. The journal file holds this many writes, about 8 MiB, and is
/// allocated on first use.
pub const ATOMIC_WRITES_MAX: u64 = 8;

/// Time for which an atomic write is retried when system resources are exhausted, before it fails.
pub const ATOMIC_PATIENCE: Duration = Duration::from_secs(5);

/// Extents in one unmap request.
pub const UNMAP_EXTENTS_MAX: usize = 4096;

/// Bytes of zeros per write when the file system or disk has no native zeroing.
pub const ZERO_CHUNK: usize = 1 << 20;

/// Bytes of an RBD image that one request to Ceph zeroes or unmaps.
pub const RBD_ZERO_CHUNK: u64 = 32 << 20;

/// Concurrent requests to Ceph for one command that zeroes or unmaps.
pub const RBD_ZERO_REQUESTS_MAX: usize = 16;

/// Bytes of an RBD image that one allocation query examines.
pub const RBD_STATUS_BYTES: u64 = 1 << 30;

/// Concurrent allocation queries of one RBD image. Further queries report their range as mapped.
pub const RBD_STATUS_CALLS_MAX: usize = 2;

/// Bytes of an image that are allocated together before their first write in write-back mode.
pub const RESERVE_GRANULE: u64 = 256 << 10;

/// Bytes allocated between progress reports when a thick image is created.
pub const PREALLOCATE_CHUNK: u64 = 128 << 20;

/// Time for which a cache mode change can pause I/O. Initiators usually time out after 30 s, and the target treats a
/// disk as stalled 10 s after an abort.
pub const MODE_DRAIN_SECONDS: u64 = 8;

/// Syncs before a cache mode change. Each leaves only the data written during the previous sync.
pub const MODE_SYNCS_BEFORE: usize = 2;

/// Total timeout for the syncs before a cache mode change. The first sync may have to write the whole page cache.
pub const MODE_SYNC_SECONDS: u64 = 60;

/// Unflushed data is limited to what the disk can write in this many seconds, even if the cache limit is higher.
/// Initiators time out a flush after 30 or 60 s.
pub const STABLE_SECONDS: u64 = 4;

/// Bytes per unit in which unflushed data is counted. A hard disk takes almost as long to write a few sectors as to
/// write one unit.
pub const SYNC_PIECE: u64 = 64 << 10;

/// Units of `SYNC_PIECE` allowed to be unflushed before the disk's write rate is measured. The value is low to keep the
/// first sync short. Each fast sync can double it.
pub const QUICK_PIECES: u64 = 256;

/// Time that a write waits for cache space before it gets BUSY. It is shorter than the timeouts of a cache mode change
/// ([`MODE_DRAIN_SECONDS`]) and of an abort.
pub const LINE_TIME_MAX: Duration = Duration::from_secs(5);

/// Shortest delay of a throttled write. Shorter delays are below the timer resolution and are skipped.
pub const PACE_WAIT_MIN: Duration = Duration::from_millis(2);

/// Longest single delay of a throttled write.
pub const PACE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Interval at which a cache mode change checks whether the kernel has released a file descriptor.
pub const MODE_DRAIN_POLL: Duration = Duration::from_millis(1);

/// Time that opening waits for a device that is in use, for example by the pending I/O of a killed process.
pub const CLAIM_TIME_MAX: Duration = Duration::from_secs(3);

/// Interval at which opening checks whether a device is still in use.
pub const CLAIM_POLL: Duration = Duration::from_millis(10);

/// Direct I/O alignment in bytes that is assumed if the kernel does not report one.
pub const DIRECT_ALIGNMENT_ASSUMED: u32 = 4096;

/// Largest direct-I/O alignment in bytes that is emulated.
pub const DIRECT_ALIGNMENT_MAX: u32 = 1 << 16;

/// Fault injection rules per device (for tests).
pub const FAULT_RULES_MAX: usize = 256;

/// Buffer memory for encrypted writes in flight, across all devices. Above the limit, a write is encrypted in place and
/// decrypted afterward, which takes twice as long.
pub const SEALED_BYTES_MAX: usize = 256 << 20;

/// Buffer memory for encrypted writes that is kept for reuse while idle.
pub const SEALED_BYTES_IDLE: usize = 16 << 20;

/// Bytes read per probe to check whether a device holds data. Both ends are probed first, because partition tables and
/// labels are stored there.
pub const BLANK_LOOK: usize = 1 << 20;

/// Probes from the first allocated data of a device onward. Data that lies only beyond them is not detected.
pub const BLANK_LOOKS: usize = 256;

/// Interval at which I/O on a simulated drive checks whether power is restored (for tests).
pub const DARK_POLL: Duration = Duration::from_millis(1);

/// Largest sidecar file of a device.
pub const BESIDE_BYTES_MAX: u64 = 4 << 20;

/// I_T nexuses recorded as having unflushed writes. Above the limit, all initiators count as writers.
pub const WRITERS_MAX: usize = 1024;

/// Characters in the recorded name of a writer.
pub const WRITER_NAME_MAX: usize = 512;

/// Data read from one sysfs attribute.
pub const SYSFS_BYTES_MAX: u64 = 4096;

/// Characters of a block device's identity that appear in the name of its sidecar file. A hash follows them.
pub const KEY_READABLE_MAX: usize = 80;

/// Entries examined in /dev/disk/by-id.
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
/// Earlier states of a sidecar file that the host's copy recognizes. An older file is recognized only by its lower epoch or
/// reservation generation.
pub const SIDECAR_HISTORY_MAX: usize = 256;
