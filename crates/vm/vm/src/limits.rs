//! Every bound of this crate.

use std::ops::RangeInclusive;
use std::time::Duration;

/// How long QEMU may take to answer. A disk that does not answer delays it: a flush waits in the same thread.
pub const ANSWER_TIME: Duration = Duration::from_secs(20);

/// How long QEMU may take from its start until it listens.
pub const LISTENING_TIME: Duration = Duration::from_secs(10);

/// How often is tried whether it does: somebody may wait for it whose guest is about to stand still.
pub const LISTENING_PAUSE: Duration = Duration::from_millis(2);

/// How long a move's connections may take to come about, and its last part to follow.
pub const SWITCH_TIME: Duration = Duration::from_secs(10);

/// Ports at which machines that move are waited for, so that firewalls between nodes can let them in. QEMU takes the first that
/// is free; there are twice as many as a node may have moves, for some may be others'.
pub const MOVE_PORTS: RangeInclusive<u16> = 7300..=7331;

/// How often is asked how a move goes.
pub const PROGRESS_PAUSE: Duration = Duration::from_millis(100);

/// A connection of a move on which nothing has come for so long is dead.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);

/// How often QEMU is asked for the end of a switchover, while the guest is paused.
pub const SWITCH_POLL: Duration = Duration::from_millis(1);

/// How long a disk may take for a read before it switches to vhost-user. A slower disk switches at a later health check.
pub const SWITCH_READ_TIME: Duration = Duration::from_secs(2);

/// The first downtime limit of a migration, in milliseconds. It doubles, up to [`STANDSTILL`], after each pass that gains
/// little.
pub const STANDSTILL_FIRST: u64 = 20;

/// How long a guest may stand still for a move, in milliseconds; what is left to copy has to fit into it. Its disks change hands
/// in that time, too, and take as long again.
pub const STANDSTILL: u64 = 100;

/// So much longer it may be where the copy does not get there, each [`PATIENCE`] again.
pub const STANDSTILL_STEP: u64 = 100;

/// See [`STANDSTILL_STEP`].
pub const PATIENCE: Duration = Duration::from_secs(5);

/// The longest that it may come to.
pub const STANDSTILL_MAX: u64 = 500;

/// Memory that a host keeps for itself, in MiB, at least.
pub const MEMORY_KEPT_MIN: u64 = 1024;

/// It keeps one part of so many.
pub const MEMORY_KEPT_PART: u64 = 16;

/// Kinds of machines, and models and missing features of processors, that are told; QEMU 10 has 60, 150 and up to 200.
pub const NAMES_MAX: usize = 512;

/// Processor time for the test of KVM, which needs a tenth of a second where KVM works. Unlike elapsed time, it does
/// not depend on the host's load.
pub const TRIAL_CPU_TIME: Duration = Duration::from_secs(2);

/// Elapsed time after which a test of KVM that hangs is ended.
pub const TRIAL_TIME: Duration = Duration::from_secs(30);

/// How long a guest's agent may take for all that it is asked at once.
pub const AGENT_TIME: Duration = Duration::from_secs(3);

/// The longest time from the agent's confirmation of a freeze to the thaw request. Windows allows 10 seconds.
pub const FROZEN_TIME_MAX: Duration = Duration::from_secs(9);

/// How long a guest may take to confirm a thaw, including its thaw hook. After that, its snapshot is crash-consistent.
pub const THAW_TIME: Duration = Duration::from_secs(30);

/// The pause between attempts to thaw a guest.
pub const THAW_INTERVAL: Duration = Duration::from_millis(250);

/// Letters of a text that a guest says of itself.
pub const AGENT_TEXT_MAX: usize = 128;

/// Addresses that a guest says that it has.
pub const AGENT_ADDRESSES_MAX: usize = 32;

/// A guest's clock is left alone that is wrong by fewer milliseconds: the question takes as long.
pub const CLOCK_SLACK: i64 = 20;

/// How long disks may take to say whether they have grown. Those that do not are asked again.
pub const GROWTH_TIME: Duration = Duration::from_secs(2);

/// How long a guest may take to let go of an optical disk before it is taken out.
pub const EJECT_TIME: Duration = Duration::from_secs(2);

/// A migration fails when its passes over the memory have not become smaller for this long, and for [`NO_GAIN_PASSES`].
pub const NO_GAIN_MAX: Duration = Duration::from_secs(150);

/// See [`NO_GAIN_MAX`]. Auto-converge reacts after two passes.
pub const NO_GAIN_PASSES: u64 = 4;

/// QEMU sends nothing while it scans the guest's memory for changes. The time at this rate is added to [`SILENCE_MAX`].
pub const SCANNED_BYTES_PER_SECOND: u64 = 4 << 30;

/// By how many percent a guest may be slowed down so that it can be copied.
pub const SLOWED_MAX: u8 = 80;

/// A guest that may change over early does so after one pass over its memory, or after this time: the more has gone before, the
/// less it waits for.
pub const POST_COPY_AFTER: Duration = Duration::from_secs(300);

/// So long the memory that is to follow a guest may make no progress before its source is given up. The other node sees sooner
/// that a connection is dead; who gives up first while it is not would end a guest that runs.
pub const FOLLOWS_SILENCE: Duration = Duration::from_secs(60);

/// Of a machine's memory, one part of so many is remembered on its way, to send differences alone.
pub const REMEMBERED_PART: u64 = 4;

/// See [`REMEMBERED_PART`]: at least, in bytes.
pub const REMEMBERED_MIN: u64 = 16 << 20;

/// See [`REMEMBERED_PART`]: at most, in bytes. It comes out of what the node keeps for itself, for each machine that leaves.
pub const REMEMBERED_MAX: u64 = 128 << 20;

/// Timeout for a connection to a console socket or to a portal.
pub const CONNECT_TIME: Duration = Duration::from_secs(2);

/// How long QEMU may take to notice that a client has connected to the serial console or has left it.
pub const SERIAL_TIME: Duration = Duration::from_millis(500);

/// Interval between two checks of a condition that has no event.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Concurrent requests to one VM. Further requests are refused as busy.
pub const QUEUED_REQUESTS_MAX: usize = 16;

/// How long a request waits in a VM's queue: longer than a guest agent can delay the request ahead.
pub const QUEUE_TIME: Duration = Duration::from_secs(4);

const _: () = assert!(AGENT_TIME.as_secs() < QUEUE_TIME.as_secs());

/// Memory that QEMU may use in addition to its guest's, in MiB: several times what it needs.
pub const QEMU_MEMORY_MAX: u64 = 2048;

/// Queue pairs of a virtio NIC. With vhost-net, each has a kernel thread.
pub const NIC_QUEUES_MAX: u16 = 8;

/// Threads of one QEMU: one for each vCPU, and the I/O threads.
pub const QEMU_THREADS_MAX: u32 = 512;

/// Open files of one QEMU; the largest VM needs half as many. With the service's own limit, QEMU could take every port
/// that the node's connections need.
pub const QEMU_FILES_MAX: u64 = 4096;

/// The largest file that QEMU may write, in bytes. Its log is in memory and is truncated only at health checks.
pub const QEMU_FILE_BYTES_MAX: u64 = 16 << 20;

/// How long an incoming post-copy migration waits for another one to release `/dev/userfaultfd`.
pub const USERFAULTFD_LOCK_TIME: Duration = Duration::from_secs(10);

/// Idle time and interval of the TCP keepalive probes on a post-copy connection.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// A post-copy connection is dead after this long without an acknowledgement.
pub const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);

/// Between two presses of the power button of a guest that is to shut down.
pub const POWER_BUTTON_INTERVAL: Duration = Duration::from_secs(10);

/// A node names the features that it lacks for a CPU model if there are at most so many.
pub const NAMED_FEATURES_MAX: usize = 6;

/// Pause before a failed write of the state disk's header is repeated.
pub const STATE_DISK_RETRY: Duration = Duration::from_secs(1);
