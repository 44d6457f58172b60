//! Every bound and every time of the simulation, in one place.

use std::time::Duration;

/// One millisecond, in the microseconds that the virtual clock counts.
pub const MILLISECOND: u64 = 1_000;
/// One second.
pub const SECOND: u64 = 1_000_000;
/// How long a turn may wait in a run of a device whose power is cut, in the time of the run.
pub const POWER_TURN: Duration = Duration::from_secs(1);
/// Turns of one opening of such a device; more is an operation that does not end.
pub const POWER_TURNS_MAX: u32 = 100_000;
/// How often such a device is opened until its drive lets an atomic write be taken back.
pub const POWER_OPENINGS_MAX: u32 = 1000;
/// Bytes of a block.
pub const BLOCK_BYTES: usize = 512;
/// How long packets of a sender that is gone may still arrive.
pub const PACKET_LIFE: u64 = 30 * SECOND;
/// The longest that TCP waits before it sends again once a cut route has healed.
pub const RETRANSMIT_MAX: u64 = 3 * SECOND;
/// After so long without an acknowledgement the target's TCP gives a connection up.
pub const SEND_TIME_MAX: u64 = 60 * SECOND;
/// How long the target waits for commands to end that something must outlive.
pub const DRAIN_TIME_MAX: u64 = 10 * SECOND;
/// How often the target looks at its clocks.
pub const TARGET_TICK: u64 = SECOND;
/// How often a target that finds its disk in use tries to open it again.
pub const OPEN_RETRY: u64 = 2 * SECOND;
/// Commands that run on the disk at once.
pub const GATE_DEPTH: usize = 32;
/// Commands that wait at the gate.
pub const GATE_QUEUE_MAX: usize = 1024;
/// Once everything is healed, what is outstanding has to end within this time.
pub const LIVENESS_BOUND: u64 = 150 * SECOND;
/// Events of one run; more is a run that does not come to its end.
pub const EVENTS_MAX: u64 = 3_000_000;
/// A single instant with so many events is a loop without progress.
pub const EVENTS_PER_INSTANT_MAX: u32 = 100_000;
/// Trace lines that are kept; older ones go.
pub const TRACE_LINES_MAX: usize = 2_000_000;
/// Hosts of a run at most.
pub const HOSTS_MAX: usize = 4;
