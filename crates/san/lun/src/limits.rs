//! Limits of a logical unit.

/// Commands that wait at one LUN for a slot or a range; one more gets TASK SET FULL.
pub const GATE_QUEUE_MAX: usize = 4096;
/// Those of one initiator among them, over all its sessions.
pub const GATE_QUEUE_PER_INITIATOR_MAX: usize = GATE_QUEUE_MAX / 4;
/// Commands with HEAD OF QUEUE that go before those that wait at a LUN; then one of these has its turn, and further ones
/// wait as all do.
pub const GATE_OVERTAKEN_MAX: u32 = 64;
/// Requests of one LUN that the control plane works on or that wait for their turn; one more gets
/// BUSY, or a failure where it is a reset.
pub const UNIT_REQUESTS_MAX: usize = 64;
/// Copies of a device's counters, so that shards seldom share cache lines.
pub const COUNTER_COPIES: usize = 8;
/// Nexuses of one device remembered as told that their writes are in doubt.
pub const TOLD_MAX: usize = 1024;
