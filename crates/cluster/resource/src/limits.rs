//! Every bound of this crate.

use std::time::Duration;

/// Time for a tool that only looks.
pub const LOOK_TIME: Duration = Duration::from_secs(10);

/// Time for processes to be gone after SIGKILL. One that waits for a disk takes longer.
pub const KILL_TIME: Duration = Duration::from_secs(2);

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

/// Time for QEMU to hear that somebody has left the serial line of a machine, or has come.
pub const LINE_TIME: Duration = Duration::from_millis(500);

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

/// Links that are followed on the way to a program.
pub const LINKS_MAX: u32 = 40;

/// Processes that are named as users of a file system.
pub const USERS_NAMED_MAX: usize = 5;

/// So many bytes at the beginning of a disk are zeros where nothing is on it.
pub const EMPTY_BYTES: usize = 1 << 20;

/// Memory that a QEMU may take beside its guest's, in MiB: several times of what it needs.
pub const QEMU_MEMORY_MAX: u64 = 2048;

/// People who ask one virtual machine something at the same time; whoever comes then is told to come again.
pub const ASKING_MAX: usize = 16;

/// How long they wait for their turn: longer than a guest's agent keeps somebody who is before them.
pub const TURN_TIME: Duration = Duration::from_secs(4);

/// Time for a QEMU to do what somebody asks for.
pub const ASK_TIME: Duration = Duration::from_secs(30);

const _: () = assert!(vm::limits::AGENT_TIME.as_secs() < TURN_TIME.as_secs());

/// Threads of a QEMU: one for each processor, and those that wait for disks.
pub const QEMU_THREADS_MAX: u32 = 512;

/// Files that a QEMU may have open. One with all processors and disks that a machine can have takes half of that. With as many as
/// the service has, it could take every port that the node's own connections need.
pub const QEMU_FILES_MAX: u64 = 4096;

/// The longest file that it may write, in bytes: its log, which is in memory, is bounded only as often as somebody looks at it.
pub const QEMU_FILE_BYTES_MAX: u64 = 16 << 20;

const _: () = assert!(LOG_BYTES_MAX < QEMU_FILE_BYTES_MAX);

/// A connection for memory that is to follow its guest is tried after so long without a word.
pub const PROBE_AFTER: Duration = Duration::from_secs(1);

/// It is dead when nobody has answered on it for so long.
pub const UNANSWERED_MAX: Duration = Duration::from_secs(5);

/// How often is looked whether memory that is to follow its guest still does.
pub const FOLLOWS_LOOK: Duration = Duration::from_secs(1);
