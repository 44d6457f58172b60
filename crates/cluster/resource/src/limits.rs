//! Every bound of this crate.

use std::time::Duration;

/// Time for a tool that only looks.
pub const LOOK_TIME: Duration = Duration::from_secs(10);

/// Time for processes to be gone after SIGKILL. One that waits for a disk takes longer.
pub const KILL_TIME: Duration = Duration::from_secs(2);

/// Additional time for a killed QEMU to exit, for each GiB of its guest. The kernel needs about 0.2 s to free shared memory of
/// that size.
pub const KILL_TIME_PER_GIB: Duration = Duration::from_secs(1);

/// Of the time that a stop may take, what is left for a virtual machine whose guest does not heed its power button: for its
/// disks to get what it has written.
pub const SWITCH_OFF_TIME: Duration = Duration::from_secs(10);

/// Time for a resource agent to clear away what it has set up, once its processes were killed.
pub const AGENT_KILL_TIME: Duration = Duration::from_secs(5);

/// Time for a file system to write what is cached while it is ended by force. Past it its disk is cut.
pub const FLUSH_TIME: Duration = Duration::from_secs(2);

/// Time for those who only look at a file system to let go of it, before it counts as in use.
pub const BUSY_TIME: Duration = Duration::from_secs(1);

/// Time for somebody else who has an address to say so. Each start of an address waits it out.
pub const PROBE_TIME: Duration = Duration::from_millis(200);

/// How often a cable is looked at that leads nowhere when an address starts.
pub(crate) const CABLE_EVERY: Duration = Duration::from_millis(200);

/// Time for a first lease: they come several times a second where there is a quorum.
pub const LEASE_TIME: Duration = Duration::from_secs(10);

/// Time for a DNS server to answer.
pub const DNS_TIME: Duration = Duration::from_secs(5);

/// Time for a file server to take a connection that it is asked for to see whether it does.
pub const CONNECT_TIME: Duration = Duration::from_secs(2);

/// Between two looks at what the kernel has no event for.
pub(crate) const STEP: Duration = Duration::from_millis(20);

/// Most that is kept of what a tool writes, in bytes.
pub const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// Longest log of a program, in bytes; then it begins anew. Logs lie in memory.
pub const LOG_BYTES_MAX: u64 = 1 << 20;

/// Most that is read of a log to say why something failed, in bytes.
pub const TAIL_BYTES: u64 = 4 << 10;

/// Longest record of what runs, in bytes: a definition has at most [`DEFINITION_BYTES_MAX`], and 64 nodes
/// have their names in it.
///
/// [`DEFINITION_BYTES_MAX`]: cluster::limits::DEFINITION_BYTES_MAX
pub const RECORD_BYTES_MAX: u64 = 4 * cluster::limits::DEFINITION_BYTES_MAX as u64;

/// Lines of a resource's output that are shown for a slow or failed start.
pub const OUTPUT_LINES_MAX: usize = 20;

/// Time for reading those lines from the journal.
pub const JOURNAL_TIME: Duration = Duration::from_secs(3);

/// Links that are followed on the way to a program.
pub const LINKS_MAX: u32 = 40;

/// Processes that are named as users of a file system.
pub const USERS_NAMED_MAX: usize = 5;

/// So many bytes at the beginning of a disk are zeros where nothing is on it.
pub const EMPTY_BYTES: usize = 1 << 20;

/// Time for a QEMU to do what somebody asks for.
pub const ASK_TIME: Duration = Duration::from_secs(30);

const _: () = assert!(LOG_BYTES_MAX < vm::limits::QEMU_FILE_BYTES_MAX);

/// How often is looked whether memory that is to follow its guest still does.
pub const FOLLOWS_LOOK: Duration = Duration::from_secs(1);

/// Time for a resource to pass its checks again after its disk has waited for the SAN.
pub const STALL_RECOVERY_TIME: Duration = Duration::from_secs(15);

/// Time for growing a file system.
pub const GROW_TIME_MAX: Duration = Duration::from_secs(3600);

/// Space behind a partition that does not count as unused, in bytes: alignment and the backup partition table.
pub const PARTITION_SLACK_BYTES: u64 = 16 << 20;

/// Events that wait for the node to pass them on; further ones are dropped.
pub const NOTES_MAX: usize = 64;

/// Characters of the report of what still uses a disk.
pub const LEFTOVER_CHARS_MAX: usize = 200;

/// How long a guest may take to release a disk or NIC.
pub const UNPLUG_TIME: Duration = Duration::from_secs(30);
/// Interval between unplug requests, which a booting guest misses.
pub const UNPLUG_REPEAT: Duration = Duration::from_secs(6);
/// Interval between checks of a device change.
pub const DEVICE_POLL: Duration = Duration::from_millis(200);
/// How long a device change waits for other requests to the VM.
pub const DEVICE_QUEUE_TIME: Duration = Duration::from_secs(60);
/// How long a node may take to notice that a disk has grown.
pub const DEVICE_GROWTH_TIME: Duration = Duration::from_secs(30);
/// Interval between checks of the destination of a disk move.
pub const MOVE_TARGET_POLL: Duration = Duration::from_secs(1);
/// A disk move fails after its destination has had no path for this long. Guest writes wait meanwhile.
pub const MOVE_TARGET_OUTAGE: Duration = Duration::from_secs(5);

/// How often the traffic of a state disk is read while a VM is saved or loaded.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The bytes in one such interval that count as progress. Reservation checks transfer fewer.
pub const PROGRESS_BYTES_MIN: u64 = 16 << 10;
