//! Every bound of the service, in one place.

use std::time::Duration;

pub use lun::limits::*;
pub use san_config::limits::*;

/// Connections per shard, including logins in progress.
pub const CONNECTIONS_PER_SHARD_MAX: usize = 4096;
/// Pending logins per shard. A further connection is closed immediately.
pub const LOGINS_PER_SHARD_MAX: usize = 512;
/// Pending logins from one network (an IPv4 address or an IPv6 /64). At the limit, a connection from the address with
/// the most pending logins is closed, which can be the new connection.
pub const LOGINS_PER_PEER_MAX: usize = 256;
/// Discovery sessions from one network. At the limit, a session is closed or refused by the same rule as for pending
/// logins.
pub const DISCOVERIES_PER_PEER_MAX: usize = 64;
/// File descriptors reserved for devices, settings and the API. With a low open file limit, a quarter of that limit is
/// reserved.
pub const DESCRIPTORS_RESERVED: u64 = 8192;
/// Interval between events about refused connections.
pub const REFUSALS_TOLD_EVERY: Duration = Duration::from_secs(10);
/// Length of the target's CHAP challenge.
pub const CHALLENGE_BYTES: usize = 32;
/// Login timeout, measured from accepting the connection.
pub const LOGIN_TIME_MAX: Duration = Duration::from_secs(15);
/// Initial size of a connection's receive buffer, which is enough for commands without data.
pub const RECEIVE_BYTES_FIRST: usize = 8 * 1024;
/// Size that a receive buffer grows to when it fills up. It shrinks again when the connection is idle.
pub const RECEIVE_BYTES: usize = 256 * 1024;
/// Idle time after which a connection releases its enlarged buffers. NOPs and single small commands count as idle.
pub const REST_TIME: Duration = Duration::from_secs(3);
/// Unsent data per connection. Above the limit, the target stops reading from the connection.
pub const SEND_BACKLOG_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Time that a shard spends on the input of one connection before it serves other connections.
pub const TURN_TIME: Duration = Duration::from_millis(1);
/// Outstanding commands per session (the command window).
pub const COMMAND_WINDOW: u32 = 128;
/// Data-Out per command. A longer command is refused with ILLEGAL REQUEST.
pub const DATA_OUT_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// Default buffer memory per shard.
pub const POOL_BYTES_PER_SHARD: usize = 512 * 1024 * 1024;
/// Buffer memory that an idle shard keeps for reuse.
pub const POOL_IDLE_BYTES: usize = 32 * 1024 * 1024;
/// One initiator can hold a shard's buffer memory divided by this number, across all its sessions. Above that, only
/// this initiator's commands get TASK SET FULL. A buffer counts until its data is written to the socket.
pub const INITIATOR_SHARE: usize = 4;
/// Timeout for the next data of a write, after which the connection is closed. It is longer than an initiator's usual
/// command timeout.
pub const DATA_OUT_TIME_MAX: Duration = Duration::from_secs(60);
/// Sessions per initiator and target. A further login is refused.
pub const SESSIONS_PER_INITIATOR_MAX: usize = 32;
/// Sessions per initiator and target of a storage pool. A node has one for each path to each disk of a VM, and to an
/// ISO image for each VM that uses it.
pub const POOL_SESSIONS_PER_INITIATOR_MAX: usize = 2048;
/// Time that the tasks of a lost connection are kept for reassignment at error recovery level 2. It starts after
/// DefaultTime2Wait (2 s unless the initiator requests more).
pub const RETAIN_SECONDS: u16 = 20;
/// Lost connections awaiting recovery that a session can have beyond MaxConnections. At the limit, a login that joins
/// the session is refused.
pub const LOST_CONNECTIONS_MAX: usize = 16;
/// Data kept per session for retransmission at error recovery level 1 or 2. It counts toward the initiator's buffer
/// share ([`INITIATOR_SHARE`]). Above the limit, the oldest data is discarded and cannot be resent.
pub const KEPT_BYTES_MAX: usize = iscsi::limits::KEPT_BYTES;
/// Queued messages from the control plane to a shard. When the queue is full, senders wait.
pub const SHARD_INBOX: usize = 1024;
/// Queued requests from shards to the control plane. When the queue is full, a command gets BUSY.
pub const CONTROL_INBOX: usize = 4096;
/// Logins that the control plane processes concurrently. A further login is refused.
pub const ADMISSIONS_MAX: usize = 1024;
/// Time that PREEMPT, a reset or session reinstatement waits for running commands. After that, the request fails and
/// the LUN is NOT READY until the commands finish.
pub const DRAIN_TIME_MAX: Duration = Duration::from_secs(10);
/// Timeout for opening a device. After a timeout, the same path is not tried again until the blocked attempt returns.
pub const OPEN_TIME_MAX: Duration = Duration::from_secs(20);
/// Timeout for resizing a device or changing its cache mode.
pub const DISK_TIME_MAX: Duration = Duration::from_secs(70);
/// Timeout for the final flush when a device is deleted or ejected, or the service stops. A slower flush continues in
/// the kernel.
pub const FLUSH_TIME_MAX: Duration = Duration::from_secs(45);
/// Data written or verified per step of an erase. Other I/O waits for at most one step.
pub const ERASE_BYTES: u64 = 1 << 20;
/// Data zeroed per step of an erase, usually without writing it.
pub const ZERO_BYTES: u64 = 64 << 20;
/// Interval at which the progress of an erase is saved. After a restart, the erase resumes from the saved position.
pub const ERASE_NOTED: Duration = Duration::from_secs(30);
/// Interval at which a shard checks connection timeouts.
pub const TICK: Duration = Duration::from_secs(1);
/// Age at which an unfinished command is logged with its state. Initiators usually abort a command after 30 s.
pub const SLOW_COMMAND: Duration = Duration::from_secs(15);
/// Time after which a token copy (ODX) finishes its current step and reports partial progress. Windows allows the
/// command four seconds.
pub const TOKEN_COPY_TIME: Duration = Duration::from_secs(2);
/// Idle time after which the target sends a NOP-In.
pub const NOP_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for the reply to a NOP-In, after which the connection is dropped.
pub const NOP_TIME_MAX: Duration = Duration::from_secs(20);
/// Time that an initiator can accept no data before TCP drops the connection.
pub const SEND_TIME_MAX: Duration = Duration::from_secs(60);
/// Time that an initiator has to log out after its target is redirected. I/O continues until then; afterward the
/// session is dropped.
pub const LOGOUT_TIME: Duration = Duration::from_secs(10);
/// Time that an initiator has to log out when its target, portal or access is removed, or when the service stops. It
/// starts after the initiator's commands have finished.
pub const LOGOUT_TIME_SHORT: Duration = Duration::from_secs(1);
/// Time that a service stop waits for initiators to log out and for iSNS deregistration.
pub const FAREWELL_TIME_MAX: Duration = Duration::from_secs(2);
/// Timeout for an update of the iSNS registration.
pub const ISNS_TIME_MAX: Duration = Duration::from_secs(10);
/// Retry interval after an iSNS server times out or refuses a registration.
pub const ISNS_RETRY: Duration = Duration::from_secs(10);
/// Longest interval between refreshes of the iSNS registration. It is shorter if the server's registration period
/// requires that.
pub const ISNS_AGAIN_MAX: Duration = Duration::from_secs(300);
/// Time that the service waits at startup for a port that is in use.
pub const PORTAL_PATIENCE: Duration = Duration::from_secs(3);
/// Interval at which the service retries a port that is in use at startup.
pub const PORTAL_LOOK: Duration = Duration::from_millis(10);
/// Retry interval for a portal that cannot listen.
pub const PORTAL_RETRY: Duration = Duration::from_secs(2);
/// Retry interval for a device that was in use, missing or unresponsive at startup.
pub const OPEN_RETRY: Duration = Duration::from_secs(2);
/// Time that an automatic retry keeps a device open while it waits for administrative changes. It is shorter than
/// [`disk::limits::CLAIM_TIME_MAX`], so that a retry cannot make such a change fail.
pub const OPERATORS_PATIENCE: Duration = Duration::from_secs(1);
/// Interval at which the free space for thin images is checked.
pub const SPACE_LOOK: Duration = Duration::from_secs(10);
/// Timeout for draining running I/O when a snapshot is taken. After it, the snapshot fails and I/O continues.
pub const SNAPSHOT_DRAIN_TIME_MAX: Duration = Duration::from_secs(2);
/// Timeout for the disk checks before a snapshot listing, and for canceling snapshot operations at shutdown.
pub const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(2);
/// Timeout for the check of snapshot files before a retention policy is applied.
pub const SNAPSHOT_CHECK_MAX: Duration = Duration::from_secs(20);
/// Devices in one consistency group.
pub const SNAPSHOT_GROUP_MAX: usize = 64;
/// Longest pause of an RBD device's I/O for a snapshot. Then the snapshot fails and I/O continues.
pub const RBD_PAUSE_MAX: Duration = Duration::from_secs(8);
/// Interval at which the progress of a rollback is read.
pub const ROLLBACK_POLL: Duration = Duration::from_millis(250);
/// Time that a rollback task waits for a new owner to resume the rollback.
pub const RBD_ROLLBACK_STALL_MAX: Duration = Duration::from_secs(20);
/// Size of the reserve file of a device with snapshots. It is released to delete snapshots on a full file system.
pub const SNAPSHOT_RESERVE_BYTES: u64 = 16 << 20;
/// Timeout for an operation that runs on another gateway, such as a snapshot. The operation continues afterward.
pub const CALL_TIME_MAX: Duration = Duration::from_secs(120);

/// TCP listen backlog per portal.
pub const LISTEN_BACKLOG: i32 = 1024;
/// Events of the iSCSI service that are queued for the event log. Further events are counted and dropped.
pub const NOTICES: usize = 1024;
const _: () = assert!(DATA_OUT_BYTES_MAX as usize <= POOL_BYTES_PER_SHARD / INITIATOR_SHARE);
const _: () = assert!(OPERATORS_PATIENCE.as_millis() < disk::limits::CLAIM_TIME_MAX.as_millis());
const _: () = assert!(LOGOUT_TIME_SHORT.as_millis() < FAREWELL_TIME_MAX.as_millis());
const _: () = assert!(KEPT_BYTES_MAX < POOL_BYTES_PER_SHARD / INITIATOR_SHARE);
const _: () = assert!(CONNECTIONS_PER_SESSION_MAX == iscsi::limits::CONNECTIONS_MAX);
const _: () = assert!(RECOVERY_LEVEL_MAX == iscsi::limits::RECOVERY_LEVEL_MAX);
const _: () = assert!(USER_BYTES_MAX == iscsi::limits::VALUE_BYTES_MAX);
const _: () = assert!(ALIAS_BYTES_MAX == iscsi::limits::VALUE_BYTES_MAX);
const _: () = assert!(REST_TIME.as_millis() < NOP_INTERVAL.as_millis());
const _: () = assert!(COMMAND_WINDOW as usize <= GATE_QUEUE_PER_INITIATOR_MAX);
