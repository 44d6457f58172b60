//! Bounds of the initiator, in one place.

use std::time::Duration;

/// Paths of one attachment at most.
pub const PATHS_MAX: usize = 8;
/// Portals of one attachment at most.
pub const PORTALS_MAX: usize = 16;
/// Requests of one attachment that have not ended, at most; past it callers wait in order.
pub const REQUESTS_MAX: usize = 256;
/// Bytes of data of these requests at most; past it callers wait in order.
pub const REQUEST_BYTES_MAX: usize = 64 << 20;
/// Bytes of buffers kept for what is read next.
pub const IDLE_BYTES_MAX: usize = 4 << 20;
/// Bytes of one transfer at most, whatever the unit would take.
pub const TRANSFER_BYTES_MAX: u32 = 4 << 20;
/// Bytes of headers and answers of ours that a path's target has not taken, at most: past it the
/// connection is given up. More than all requests can come to ([`REQUEST_BYTES_MAX`] in the shortest
/// segments); a target that asks without end and reads nothing gets there.
pub const UNSENT_BYTES_MAX: usize = 8 << 20;
/// Bytes of an answer to a report (INQUIRY, REPORT LUNS, PERSISTENT RESERVE IN) at most.
pub const REPORT_BYTES_MAX: u32 = 60 * 1024;
/// Commands in flight on one path by default.
pub const DEPTH: usize = 128;
/// Commands in flight on one path at most.
pub const DEPTH_MAX: usize = 512;
/// Attachments of one service at most.
pub const ATTACHMENTS_MAX: usize = 4096;
/// Logical units that are looked at in one target.
pub const LUNS_MAX: usize = 4096;

/// Silence of a path with commands in flight after which it is asked whether it lives.
pub const PING_AFTER_BUSY: Duration = Duration::from_millis(500);
/// Silence of an idle path after which it is asked.
pub const PING_AFTER_IDLE: Duration = Duration::from_secs(1);
/// An unanswered ping after which a path gets no more commands, and reads go elsewhere.
pub const SUSPECT_AFTER: Duration = Duration::from_millis(500);
/// An unanswered ping after which the connection is given up.
pub const GONE_AFTER: Duration = Duration::from_secs(1);
/// The same where there is no other path or portal: giving up gains nothing then but a login, and a target
/// that is merely slow needs no more load.
pub const LAST_GONE_AFTER: Duration = Duration::from_secs(5);

/// To connect.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// From connecting to the full feature phase. Long: a target lets a session that comes back in only
/// after the old one's commands have ended.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// For what a new session is asked before it is used.
pub const PROVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Between two attempts, at first and at most.
pub const RETRY_FIRST: Duration = Duration::from_millis(100);
/// Between two attempts at most.
pub const RETRY_MAX: Duration = Duration::from_secs(2);
/// The same where the target refuses for a reason that time alone rarely mends.
pub const RETRY_REFUSED: Duration = Duration::from_secs(5);
/// After a session with the only portal is lost, connection attempts do not back off for this long. The target may
/// be restarting, or moving to another host.
pub const FAST_RECONNECT: Duration = Duration::from_secs(4);
/// The shortest connection timeout during that time. TCP repeats a lost SYN only after a second.
pub const FAST_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
/// Redirections followed in a row.
pub const REDIRECTS_MAX: u8 = 4;
/// For the answer to a logout.
pub const LOGOUT_TIMEOUT: Duration = Duration::from_secs(3);
/// A wait that a target asks for by Time2Wait is kept up to this.
pub const TIME2WAIT_MAX: Duration = Duration::from_secs(60);
/// Before a path that stands in for another portal tries its own again; doubles at each failure.
pub const HOME_AFTER: Duration = Duration::from_secs(3);
/// Between two attempts to go home at most.
pub const HOME_AFTER_MAX: Duration = Duration::from_secs(300);

/// How long a path that broke with commands on their way is left alone where another one serves; doubles
/// each time.
pub const SHUN_FIRST: Duration = Duration::from_secs(2);
/// The same at most.
pub const SHUN_MAX: Duration = Duration::from_secs(300);
/// A path that has served for so long begins anew with [`SHUN_FIRST`].
pub const SHUN_FORGETS_AFTER: Duration = Duration::from_secs(60);

/// A command without an answer on a path that lives, after which it is aborted.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// A command without an answer on a path that lives, after which the unit is asked whether it has
/// something to tell.
pub const CANARY_AFTER: Duration = Duration::from_secs(5);
/// For the answer to an abort; then the connection is given up.
pub const ABORT_TIMEOUT: Duration = Duration::from_secs(15);
/// After somebody's reset of the unit: commands that were in flight then, and have no answer so long
/// after, are aborted.
pub const SWEPT_AFTER: Duration = Duration::from_secs(2);
/// How long what is in doubt waits for its session to be proven dead before the unit is reset
/// through another path.
pub const RESET_AFTER: Duration = Duration::from_secs(10);

/// How long the kernel sends what a target does not acknowledge, also when the process that gave it has
/// died. Longer than any path is waited for.
pub const UNACKED_TIME_MAX: Duration = Duration::from_secs(10);
/// After a connection was lost: nothing of it is on its way any more, and a target that has answered all
/// the time has read what had arrived.
pub const SETTLED_AFTER: Duration = Duration::from_secs(15);
/// Clocks that were not looked at for so long: the process was frozen.
pub const FROZEN_AFTER: Duration = Duration::from_secs(5);

/// Default bound on how long a caller waits while no path answers.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// Backoff on BUSY, TASK SET FULL and NOT READY: at first.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(5);
/// Backoff at most.
pub const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Times that a command which failed for no lasting reason (aborted, a broken answer) is sent again.
pub const TRIES_MAX: u8 = 8;
/// Unit attentions in a row that one command meets at most.
pub const ATTENTIONS_MAX: u16 = 64;
/// Before a path whose access state forbids its use is asked for it again.
pub const ACCESS_AGAIN: Duration = Duration::from_secs(1);
/// The interval of probes and of RETIRE SESSION while a gateway takes over.
pub const TAKEOVER_POLL: Duration = Duration::from_millis(25);
/// The time that a lost session has to log in again before it is retired through another gateway.
pub const RETIRE_AFTER: Duration = Duration::from_millis(50);
/// How long a control session waits for one portal before it also tries the next.
pub const NEXT_PORTAL_AFTER: Duration = Duration::from_millis(500);
/// How long before the next attempt to reset a unit for what is in doubt.
pub const RESET_AGAIN: Duration = Duration::from_millis(100);
/// Good answers after which a lowered depth rises by one.
pub const DEPTH_STEP: u32 = 64;

/// Bytes of a path's receive buffer.
pub const RECEIVE_BYTES: usize = 256 * 1024;
/// Longest wait of a turn of a shard, and between two looks at the clocks.
pub const TURN: Duration = Duration::from_secs(1);
/// How often a shard polls its exports' tasks in one turn at most.
pub const TASK_ROUNDS: usize = 4;
/// Events that a slow listener may lag behind.
pub const EVENTS: usize = 256;
/// How often what handles show of their paths is made anew while there is traffic.
pub const SHOW_EVERY: Duration = Duration::from_millis(250);
/// For a short session of the control plane, from connecting to its end.
pub const CONTROL_TIMEOUT: Duration = Duration::from_secs(15);

const _: () = assert!(LAST_GONE_AFTER.as_secs() + 1 < UNACKED_TIME_MAX.as_secs());
const _: () = assert!(UNACKED_TIME_MAX.as_secs() < SETTLED_AFTER.as_secs());
const _: () = assert!(TURN.as_secs() < FROZEN_AFTER.as_secs());
