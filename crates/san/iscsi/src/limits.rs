//! Every bound of the crate in one place, with the memory it implies.
//!
//! A connection owns at most: one header ([`HEADER_BYTES_MAX`]), one text being received
//! ([`LOGIN_TEXT_BYTES_MAX`] before login, the configured text bound or one data segment after
//! it), one text being sent, and the task table ([`TASKS_MAX`] small entries). Nothing else grows at error
//! recovery level 0 with one connection. Beyond that a session also holds requests that wait for their turn
//! ([`WAITING_BYTES_MAX`]) and what it has sent until it is acknowledged ([`KEPT_BYTES`], [`KEPT_ANSWERS_MAX`]).

use std::time::Duration;

/// Longest data segment during login (the standard's default).
pub const LOGIN_SEGMENT_BYTES_MAX: u32 = 8192;

/// Text of one login request, including its continuation PDUs.
pub const LOGIN_TEXT_BYTES_MAX: usize = 16 * 1024;

/// Default limit on the requests in one login.
pub const LOGIN_REQUESTS_MAX: u32 = 64;

/// Keys in one login or text request.
pub const KEYS_MAX: usize = 128;

/// Length of a key name (the standard's limit).
pub const KEY_BYTES_MAX: usize = 63;

/// Length of a key value, unless the key defines another limit (the standard's limit).
pub const VALUE_BYTES_MAX: usize = 255;

/// Decoded length of a large binary value, such as a CHAP challenge or response.
pub const BINARY_BYTES_MAX: usize = 1024;

/// Shortest CHAP challenge that Sanctum sends, to prevent dictionary attacks.
pub const CHALLENGE_BYTES_MIN: usize = 16;

/// Characters in an encoded large binary value: two per byte, plus the prefix.
pub const BINARY_TEXT_MAX: usize = 2 * BINARY_BYTES_MAX + 2;

/// Length of an iSCSI name.
pub const NAME_BYTES_MAX: usize = 223;

/// Longest CDB (an extended CDB in an additional header segment).
pub const CDB_BYTES_MAX: usize = 260;

/// Additional header segments per PDU: enough for an extended CDB and a bidirectional read length.
pub const AHS_BYTES_MAX: usize = 256;

/// Total length of the header, additional header segments and header digest.
pub const HEADER_BYTES_MAX: usize = 48 + AHS_BYTES_MAX + 4;

/// Largest MaxRecvDataSegmentLength that either side can declare (24 bits).
pub const SEGMENT_BYTES_MAX: u32 = 0x00ff_ffff;

/// Smallest MaxRecvDataSegmentLength that either side can declare.
pub const SEGMENT_BYTES_MIN: u32 = 512;

/// Largest configurable command window of a session.
pub const WINDOW_MAX: u32 = 1024;

/// Concurrent immediate commands. They do not count against the command window.
pub const IMMEDIATE_TASKS_MAX: u32 = 16;

/// Slots in a session's task table.
pub const TASKS_MAX: u32 = WINDOW_MAX + IMMEDIATE_TASKS_MAX;

/// Outstanding R2Ts per task, regardless of the negotiated value.
pub const OUTSTANDING_R2T_MAX: u16 = 64;

/// Connections per session, regardless of the offered value.
pub const CONNECTIONS_MAX: u16 = 16;

/// Highest error recovery level.
pub const RECOVERY_LEVEL_MAX: u8 = 2;

/// Buffered data per session for commands that wait for an earlier command. A write that does not fit is refused when
/// its turn comes.
pub const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Default timeout for a missing command (a CmdSN gap). After it, the connections with waiting commands are closed.
pub const GAP_TIMEOUT: Duration = Duration::from_secs(20);

/// Default limit on unacknowledged read data per session at error recovery level 1 or 2. Above it, the oldest data is
/// discarded and a SNACK for that data is rejected.
pub const KEPT_BYTES: usize = 32 * 1024 * 1024;

/// Unacknowledged responses kept of each type. Above the limit, the oldest is discarded.
pub const KEPT_ANSWERS_MAX: usize = 1024;

/// Unacknowledged text and ping data kept per connection. Above the limit, the oldest is discarded.
pub const KEPT_TEXT_BYTES: usize = 1024 * 1024;

/// Recovery requests for the lost data of one write before the write fails.
pub const RECOVERIES_MAX: u8 = 16;

/// Default time after which missing write data is requested again at error recovery level 1 or 2.
pub const LOST_DATA_TIMEOUT: Duration = Duration::from_secs(5);

/// Factor applied to `LOST_DATA_TIMEOUT` while data for other writes is still arriving.
pub const LATE_DATA_FACTOR: u32 = 4;

/// Sense data in a response.
pub const SENSE_BYTES_MAX: usize = 252;

/// Requests in flight per initiator connection.
pub const INITIATOR_TASKS_MAX: usize = 1024;

/// Longest SendTargets response that the initiator accepts.
pub const SEND_TARGETS_BYTES_MAX: usize = 1024 * 1024;

/// Attributes per iSNS message. Longer registrations are split, because common servers have 8 KiB buffers and repeat
/// the attributes in their responses.
pub const ISNS_REQUEST_BYTES: usize = 4096;

/// Longest iSNS response, across all its PDUs. A longer response is an error.
pub const ISNS_ANSWER_BYTES_MAX: usize = 256 * 1024;

/// Default command window of the target protocol engine.
pub const WINDOW: u32 = 128;

/// Default login timeout, from the first byte to the full feature phase.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Default limit on one text request, across all its PDUs.
pub const TEXT_BYTES: usize = 64 * 1024;

/// Default timeout for the next data of a write.
pub const DATA_TIMEOUT: Duration = Duration::from_secs(60);

/// Default idle time after which the target protocol engine sends a NOP-In.
pub const NOP_INTERVAL: Duration = Duration::from_secs(15);

/// Default timeout for the reply to a NOP-In, after which the connection is closed.
pub const NOP_TIMEOUT: Duration = Duration::from_secs(15);

const _: () = assert!(
    TASKS_MAX < 0xffff,
    "a slot number has 16 bits and ffffh is reserved"
);
const _: () = assert!(
    INITIATOR_TASKS_MAX < 0xffff,
    "likewise; and no tag is ffffffffh"
);
const _: () = assert!(LOST_DATA_TIMEOUT.as_millis() < DATA_TIMEOUT.as_millis());
const _: () = assert!(BINARY_TEXT_MAX > VALUE_BYTES_MAX);
const _: () = assert!(LOGIN_TEXT_BYTES_MAX > LOGIN_SEGMENT_BYTES_MAX as usize);
const _: () = assert!(AHS_BYTES_MAX >= CDB_BYTES_MAX - 16 + 4 + 8);
const _: () = assert!(AHS_BYTES_MAX.is_multiple_of(4));
const _: () = assert!(NAME_BYTES_MAX == iscsi_name::NAME_BYTES_MAX);
