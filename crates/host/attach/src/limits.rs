//! Every bound of this crate in one place. Those of the settings come from `attach_config::limits`.

use std::time::Duration;

pub use attach_config::limits::*;

/// Most that is read of what a tool of the system writes, in bytes.
pub const TOOL_OUTPUT_BYTES_MAX: u64 = 1024 * 1024;

/// Time for a tool that only looks.
pub const LOOK_TIME_MAX: Duration = Duration::from_secs(20);

/// Time for a tool that looks at one disk for a list of all: a disk that sleeps is listed without its
/// contents.
pub const LIST_TIME_MAX: Duration = Duration::from_secs(3);

/// Disks that are looked at side by side for a list.
pub const LISTED_AT_ONCE: usize = 16;

/// Time for programs that only look at a disk to let go of it.
pub const OPENED_TIME_MAX: Duration = Duration::from_secs(5);

/// Time for a tool that changes a few blocks: partition table, signatures.
pub const CHANGE_TIME_MAX: Duration = Duration::from_secs(60);

/// Time to make a file system: the discard of a large thin disk is part of it.
pub const FORMAT_TIME_MAX: Duration = Duration::from_secs(4 * 3600);

/// Time for one piece of a whole disk being zeroed or discarded.
pub const PIECE_TIME_MAX: Duration = Duration::from_secs(600);

/// Bytes of such a piece: between two of them progress is told, and an end is heard.
pub const PIECE_BYTES: u64 = 1 << 30;

/// Time for the kernel to show a partition that it was told of.
pub const PARTITION_TIME_MAX: Duration = Duration::from_secs(10);

/// What a wipe zeroes at each end of a disk, in bytes.
pub const EDGE_BYTES: u64 = 1 << 20;

/// Disks that are listed.
pub const DISKS_MAX: usize = 4096;

/// Partitions of a disk that are looked at.
pub const PARTITIONS_MAX: usize = 256;

/// Processes with a disk open that are named.
pub const USERS_NAMED_MAX: usize = 8;

/// Longest line on a control socket, in bytes.
pub const CONTROL_LINE_BYTES_MAX: usize = 256 * 1024;

/// Longest request on a control socket, in bytes.
pub const REQUEST_BYTES_MAX: u64 = 4096;

/// Connections to a control socket at once.
pub const CONTROL_CONNECTIONS_MAX: usize = 8;

/// Time for an answer on a control socket that only tells.
pub const CONTROL_TIME_MAX: Duration = Duration::from_secs(5);

/// Time for open-iscsi to log in or out: its own bounds are shorter.
pub const LOGIN_TIME_MAX: Duration = Duration::from_secs(45);

/// How often open-iscsi is asked for what a session has counted.
pub const COUNT_EVERY: Duration = Duration::from_secs(10);

/// Sessions, devices and records of open-iscsi that are looked through.
pub const RECORDS_MAX: usize = 4096;

/// Longest value that is written into a record of open-iscsi, in bytes.
pub const RECORD_VALUE_BYTES_MAX: usize = 255;

/// Time for an attach process to end after it was asked to: [`SYNC_TIME_MAX`], a loop device that may
/// take three times its bound to go, an unmount, [`LOGOUT_TIME_MAX`].
pub const STOP_TIME_MAX: Duration = Duration::from_secs(115);

/// Time for what is cached for a disk to reach the target before the disk is taken down. Past it
/// the disk stays.
pub const SYNC_TIME_MAX: Duration = Duration::from_secs(20);

/// Time for the proof that nothing of a disk's sessions happens any more, and for their logout.
pub const LOGOUT_TIME_MAX: Duration = Duration::from_secs(30);

/// Looks at the registrations of a cluster disk, each followed by an act of ours, until it is claimed.
pub const CLAIM_ROUNDS_MAX: usize = 32;

/// Between two of them where somebody else has changed something meanwhile.
pub const CLAIM_AGAIN: Duration = Duration::from_millis(50);

/// Times that a claim is begun, where somebody fences it while it is made.
pub const CLAIM_TRIES_MAX: u32 = 5;

/// Hosts that are named where they are in a claim's way.
pub const STRANGERS_NAMED_MAX: usize = 4;

/// Time for a claim to be given back; past it the next owner takes it away.
pub const WITHDRAW_TIME_MAX: Duration = Duration::from_secs(2);

/// Time for an attach process to cut its disk off; past it the process is killed.
pub const CUT_TIME_MAX: Duration = Duration::from_secs(1);

/// Of that, time for what was registered for a virtual machine to be given back when that does not come.
pub const LEAVE_TIME_MAX: Duration = Duration::from_millis(500);

const _: () = assert!(LEAVE_TIME_MAX.as_millis() < CUT_TIME_MAX.as_millis());

/// Time for what is left of it to go, where nobody uses it. It is safe without that.
pub const GONE_TIME_MAX: Duration = Duration::from_millis(500);

/// Time for the same before the disk is claimed anew, and for an attach process to end.
pub const END_TIME_MAX: Duration = Duration::from_secs(5);

/// Time for one step of putting a disk on this host, or of taking it down.
pub const HOST_TIME_MAX: Duration = Duration::from_secs(60);

/// Orders that wait for the keeper of an attachment.
pub const ORDERS_MAX: usize = 16;

/// Longest message that is handed to an attach process, or that hands a device out, in bytes.
pub const HAND_IN_BYTES_MAX: usize = 64 * 1024;

/// Time for an attach process to open its control socket.
pub const START_TIME_MAX: Duration = Duration::from_secs(10);

/// Shortest pause before an attach process that died is started again.
pub const RESTART_AFTER_MIN: Duration = Duration::from_millis(200);

/// Longest such pause.
pub const RESTART_AFTER_MAX: Duration = Duration::from_secs(30);

/// A process that has lived so long starts with the shortest pause again.
pub const RESTART_FORGETS_AFTER: Duration = Duration::from_secs(60);

/// How often the state of an attachment is asked for.
pub const WATCH_EVERY: Duration = Duration::from_secs(1);

/// Longest file with an attachment's settings, in bytes.
pub const ATTACHMENT_FILE_BYTES_MAX: u64 = 64 * 1024;

/// Most that is kept of what an attach process logs, in bytes; then its log begins anew.
pub const LOG_BYTES_MAX: u64 = 4 * 1024 * 1024;

const _: () = assert!(
    SYNC_TIME_MAX.as_secs() + HOST_TIME_MAX.as_secs() + LOGOUT_TIME_MAX.as_secs()
        <= STOP_TIME_MAX.as_secs()
);
// Two resets may be needed, one after the other.
const _: () = assert!(
    initiator::limits::RESET_AFTER.as_secs() + initiator::limits::SETTLED_AFTER.as_secs()
        < LOGOUT_TIME_MAX.as_secs()
);
const _: () = assert!(RESTART_AFTER_MIN.as_millis() < RESTART_AFTER_MAX.as_millis());
const _: () = assert!(EXT4_BYTES_MIN > 4 * EDGE_BYTES);
const _: () = assert!(PATHS_MAX == initiator::limits::PATHS_MAX);

/// Failed flushes that a new attachment of a cluster disk attributes to earlier ones. The SAN can report a loss on each path.
pub const EARLIER_LOSSES_MAX: usize = initiator::limits::PORTALS_MAX + 1;
