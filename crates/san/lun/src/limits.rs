//! Limits of a logical unit.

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
