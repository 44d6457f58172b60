//! Every bound of the service, in one place.

use std::time::Duration;

pub use lun::limits::*;
pub use san_config::limits::*;

/// Connections one shard keeps at once, logins in progress included.
pub const CONNECTIONS_PER_SHARD_MAX: usize = 4096;
/// Connections of one shard that have not finished their login; one more is closed at once.
pub const LOGINS_PER_SHARD_MAX: usize = 512;
/// Connections from one network (an IPv4 address, an IPv6 /64) that have not finished their login;
/// for one more, one of the address that has most of them is closed, or the newcomer if that is its
/// own.
pub const LOGINS_PER_PEER_MAX: usize = 256;
/// Discovery sessions from one network; for one more, one ends or it is refused, as before login.
pub const DISCOVERIES_PER_PEER_MAX: usize = 64;
/// Descriptors kept for the service's own files (devices, settings, the API), or a quarter of all
/// where the process may have only few.
pub const DESCRIPTORS_RESERVED: u64 = 8192;
/// How often the admin floor is told of connections that were turned away.
pub const REFUSALS_TOLD_EVERY: Duration = Duration::from_secs(10);
/// Bytes of a CHAP challenge.
pub const CHALLENGE_BYTES: usize = 32;
/// Time from accept to the end of login.
pub const LOGIN_TIME_MAX: Duration = Duration::from_secs(15);
/// Bytes of one connection's receive buffer, at first: commands without data need no more, however many
/// come at once.
pub const RECEIVE_BYTES_FIRST: usize = 8 * 1024;
/// Bytes of it once it was full, until the connection has rested.
pub const RECEIVE_BYTES: usize = 64 * 1024;
/// A connection on which nothing came for so long has rested, and gives back the memory by which it had grown. Pings end a
/// rest, those of an initiator or our own.
pub const REST_TIME: Duration = Duration::from_secs(3);
/// Bytes waiting to be sent on a connection; past it, its input rests until some have left.
pub const SEND_BACKLOG_BYTES_MAX: usize = 8 * 1024 * 1024;
/// How long a shard looks at the input of one connection in one go; the rest waits until the others had their turn.
pub const TURN_TIME: Duration = Duration::from_millis(1);
/// Commands a session may have open: the command window offered.
pub const COMMAND_WINDOW: u32 = 128;
/// Data-out of one command in bytes; a longer one is refused with ILLEGAL REQUEST.
pub const DATA_OUT_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// Buffer memory of a shard unless told otherwise.
pub const POOL_BYTES_PER_SHARD: usize = 512 * 1024 * 1024;
/// Of that, bytes kept for reuse while idle.
pub const POOL_IDLE_BYTES: usize = 32 * 1024 * 1024;
/// Share of a shard's buffer memory that one initiator may hold over all its sessions, as a divisor:
/// past it its commands get TASK SET FULL while other initiators go on. Buffers count until what they
/// carry has been taken by the socket.
pub const INITIATOR_SHARE: usize = 4;
/// Longest wait for the next data of a write, whose buffer is held meanwhile; then the connection
/// ends. An initiator's own patience with a command is shorter.
pub const DATA_OUT_TIME_MAX: Duration = Duration::from_secs(60);
/// Sessions that one initiator has with one target; one more is refused.
pub const SESSIONS_PER_INITIATOR_MAX: usize = 32;
/// How long the tasks of a lost connection wait for another one, in seconds, after the time that an initiator has to wait
/// itself (DefaultTime2Wait, 2 s unless it wants more). At error recovery level 2 only; then they end.
pub const RETAIN_SECONDS: u16 = 20;
/// Lost connections whose tasks wait, that one session may have beyond its MaxConnections; a login that would join it then
/// is refused.
pub const LOST_CONNECTIONS_MAX: usize = 16;
/// Bytes of data that one session may have to be sent again, at error recovery level 1 and up. They count in its
/// initiator's share of the buffers ([`INITIATOR_SHARE`]); past it the oldest is let go, and cannot be had again.
pub const KEPT_BYTES_MAX: usize = iscsi::limits::KEPT_BYTES;
/// Messages from the control plane that wait at a shard; senders wait for room.
pub const SHARD_INBOX: usize = 1024;
/// Requests from shards on their way to the control plane, which takes them at once; a command that
/// finds it full gets BUSY.
pub const CONTROL_INBOX: usize = 4096;
/// Logins that the control plane decides about at once; one more is refused.
pub const ADMISSIONS_MAX: usize = 1024;
/// How long a change waits for commands that it must outlive (PREEMPT, resets, reinstatement);
/// after it the answer is a failure and the LUN goes NOT READY until it drains.
pub const DRAIN_TIME_MAX: Duration = Duration::from_secs(10);
/// How long opening a device may take; then it counts as one that cannot be opened. The thread goes on
/// waiting, and so what lies at one path is opened by one thread at a time.
pub const OPEN_TIME_MAX: Duration = Duration::from_secs(20);
/// How long a step of a change waits for a disk: growing it, or going over to another cache mode.
pub const DISK_TIME_MAX: Duration = Duration::from_secs(70);
/// How long somebody waits until a device is stable that is not used any more: it is removed, its medium is
/// taken out, or the service stops. The flush goes on in the kernel when it takes longer.
pub const FLUSH_TIME_MAX: Duration = Duration::from_secs(45);
/// Bytes that are written or compared at once where a medium is erased: so long others wait for the disk because of it.
pub const ERASE_BYTES: u64 = 1 << 20;
/// Bytes made zeros at once there, mostly without being written.
pub const ZERO_BYTES: u64 = 64 << 20;
/// How often it is written down how far that is; a restart goes on from there.
pub const ERASE_NOTED: Duration = Duration::from_secs(30);
/// How often a shard looks at the clocks of its connections.
pub const TICK: Duration = Duration::from_secs(1);
/// After so long a command that has not ended is written to the log, with where it is. Initiators
/// commonly abort after 30 s.
pub const SLOW_COMMAND: Duration = Duration::from_secs(15);
/// After so long a copy by a token ends with the piece that is under way, and tells how far it came: Windows gives
/// the command four seconds.
pub const TOKEN_COPY_TIME: Duration = Duration::from_secs(2);
/// Quiet time of a connection before the target sends a NOP-In.
pub const NOP_INTERVAL: Duration = Duration::from_secs(10);
/// Time for the answer to that NOP-In; then the connection is dropped.
pub const NOP_TIME_MAX: Duration = Duration::from_secs(20);
/// Time in which an initiator has to take something of what is sent to it; then TCP drops it.
pub const SEND_TIME_MAX: Duration = Duration::from_secs(60);
/// An initiator that is asked to log out because its target is elsewhere now has so long; then its session is dropped.
/// Until then all goes on.
pub const LOGOUT_TIME: Duration = Duration::from_secs(10);
/// Time to log out where its target, its portal or its right to use them is gone, when all its commands have ended already; and
/// when the service stops.
pub const LOGOUT_TIME_SHORT: Duration = Duration::from_secs(1);
/// How long a stop waits for initiators that were asked to log out, and for the iSNS server to take note of it.
pub const FAREWELL_TIME_MAX: Duration = Duration::from_secs(2);
/// Time for an iSNS server to take note of a change; then it counts as one that does not answer.
pub const ISNS_TIME_MAX: Duration = Duration::from_secs(10);
/// How soon one that does not answer, or refuses, is told again.
pub const ISNS_RETRY: Duration = Duration::from_secs(10);
/// How long one that knows all is left alone at most; less where it forgets sooner.
pub const ISNS_AGAIN_MAX: Duration = Duration::from_secs(300);
/// How long a start waits for a port that is taken.
pub const PORTAL_PATIENCE: Duration = Duration::from_secs(3);
/// How often it looks.
pub const PORTAL_LOOK: Duration = Duration::from_millis(10);
/// How often a portal that does not listen is tried again.
pub const PORTAL_RETRY: Duration = Duration::from_secs(2);
/// How often a device that was in use or missing at the start, or did not answer, is tried again.
pub const OPEN_RETRY: Duration = Duration::from_secs(2);
/// How long such a try, which has the device open, waits for its turn among what operators ask; then
/// it lets go of it. Shorter than [`disk::limits::CLAIM_TIME_MAX`], so that it stands in the way of
/// none of them.
pub const OPERATORS_PATIENCE: Duration = Duration::from_secs(1);
/// How often the file systems beneath thin images are asked how much space they have.
pub const SPACE_LOOK: Duration = Duration::from_secs(10);
/// Connections of one portal that the kernel keeps until they are accepted.
pub const LISTEN_BACKLOG: i32 = 1024;
/// Notices waiting for the admin floor; further ones are counted and dropped.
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
