//! Limits of a logical unit.

use std::time::Duration;

/// Queued commands per LUN. A further command gets TASK SET FULL.
pub const GATE_QUEUE_MAX: usize = 4096;
/// Queued commands per LUN from one initiator, across all its sessions.
pub const GATE_QUEUE_PER_INITIATOR_MAX: usize = GATE_QUEUE_MAX / 4;
/// Consecutive HEAD OF QUEUE commands that can overtake the queue of a LUN. Further ones are queued normally until a
/// waiting command has run.
pub const GATE_OVERTAKEN_MAX: u32 = 64;
/// Running or queued control plane requests per LUN. A further request gets BUSY, and a reset fails.
pub const UNIT_REQUESTS_MAX: usize = 64;
/// Copies of a device's counters, so that shards rarely share a cache line.
pub const COUNTER_COPIES: usize = 8;
/// I_T nexuses per device that are remembered as notified of possibly lost writes.
pub const TOLD_MAX: usize = 1024;
/// Snapshots per device.
pub const SNAPSHOTS_MAX: usize = 1024;
/// Failed snapshots that stay listed per device. A new snapshot removes the oldest ones.
pub const FAILED_SNAPSHOTS_MAX: usize = 8;
/// Size of a device's snapshot catalogue, including VM definitions, above which new snapshots are refused.
pub const CATALOGUE_BYTES_MAX: usize = 2 << 20;
/// Target duration of one reflink or copy call while a snapshot fills.
pub const SNAPSHOT_STEP_TIME: Duration = Duration::from_millis(5);
/// Pieces of 1 MiB in one such call.
pub const SNAPSHOT_STEP_PIECES_MAX: u64 = 16;
/// Target CPU time of one reflink call while the device takes writes. A rest as long as the call follows.
pub const SNAPSHOT_BUSY_STEP_TIME: Duration = Duration::from_micros(500);
/// Longest such rest.
pub const SNAPSHOT_REST_MAX: Duration = Duration::from_millis(100);
/// Time after a write for which a snapshot fills with short calls and rests.
pub const SNAPSHOT_BUSY_TIME: Duration = Duration::from_secs(1);
/// Bytes of the longest change whose old data goes to the undo log of a reflink snapshot. A longer one waits for its whole pieces.
pub const SNAPSHOT_UNDO_CHANGE_MAX: u64 = 256 << 10;
/// Blocks of 4 KiB in that log. Each takes about 25 bytes of memory. Further changes wait for their whole pieces.
pub const SNAPSHOT_UNDO_BLOCKS_MAX: u64 = 1 << 20;
/// Time after which an idle thread that saves old data ends.
pub const SNAPSHOT_THREAD_IDLE_TIME: Duration = Duration::from_millis(100);
/// Threads per device that save old data for waiting writes.
pub const SNAPSHOT_THREADS_MAX: usize = 4;
/// Longest time that a write waits for its old data to be saved. Then the snapshot fails and the write continues.
pub const SNAPSHOT_WRITE_WAIT_MAX: Duration = Duration::from_secs(15);
/// Free bytes that a snapshot leaves for writes when it copies data. Below this, the snapshot fails.
pub const SNAPSHOT_COPY_FREE_MIN: u64 = 32 << 20;
/// Checkpoints of changed-block tracking per device. Beyond this, the oldest one that is not the base of a backup is deleted.
pub const CHECKPOINTS_MAX: usize = 128;
/// Backup repositories per device whose base checkpoint is protected from deletion.
pub const CHECKPOINT_HOLDERS_MAX: usize = 64;
/// Interval at which the changed blocks of a device are saved while it takes writes.
pub const TRACKING_SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which the change time of a tracked image is recorded while it takes writes. A crash sooner after a write
/// can make all blocks count as changed.
pub const TRACKING_STAMP_INTERVAL: Duration = Duration::from_millis(50);
/// Longest wait for the copy of a sidecar file in the data directory. After that, it is saved in the background.
pub const SIDECAR_COPY_WAIT_MAX: Duration = Duration::from_secs(2);
/// Time for which an RBD snapshot stays in use after the gateway that reads it has died.
pub const RBD_LEASE_TIME: Duration = Duration::from_secs(60);
/// Exports, backups and clones that read the snapshots of one RBD device, on all gateways.
pub const RBD_LEASES_MAX: usize = 256;
/// Bytes of changed RBD objects that are examined for changed blocks. Above this, whole objects count as changed.
pub const RBD_EXACT_CHANGES_MAX: u64 = 16 << 30;

/// Time that commands wait for an RBD device to get an owner. After that, they get NOT READY.
pub const HOLD_TIME_MAX: Duration = Duration::from_secs(10);

/// Unit attentions that are kept for the sessions of an RBD device. A session that has missed older ones gets a
/// power-on unit attention.
pub const ATTENTIONS_KEPT: usize = 128;
