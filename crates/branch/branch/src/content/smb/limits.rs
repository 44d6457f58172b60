//! Limits of the SMB server as a whole; `smb::limits` has those of one connection. A source is an IPv4 address or an
//! IPv6 /64 network.

use std::time::Duration;

/// Connections, and at most an eighth of the descriptor limit.
pub(super) const CONNECTIONS: usize = 2048;
/// A source other than loopback gets at most one part in this many of the connections, opens, listing memory and
/// watched directories.
pub(super) const SOURCE_SHARE: usize = 4;
/// Connections without a session. A further one replaces the oldest.
pub(super) const UNAUTHENTICATED: usize = 256;
/// Connections without a session from one source.
pub(super) const UNAUTHENTICATED_PER_SOURCE: usize = 64;
/// How long a connection may be without a session.
pub(super) const LOGON_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client may accept no data. Its connection holds one response buffer, about 4 MiB at most, meanwhile.
pub(super) const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// Idle time before the first TCP keepalive probe, and between probes.
pub(super) const KEEPALIVE: Duration = Duration::from_secs(20);

/// The period in which failed logons and log lines are counted.
pub(super) const RATE_PERIOD: Duration = Duration::from_secs(60);
/// Wrong passwords for one user from one source before logons are throttled. Windows repeats a wrong password dozens
/// of times, and NTLMv2 does not reveal that the passwords are the same.
pub(super) const FAILURES_PER_USER: u32 = 100;
/// One of those failures is forgotten in this time, which sets the sustained rate of guesses.
pub(super) const FAILURE_DECAY: Duration = Duration::from_secs(6);
/// User names with a failed logon from one source in a period.
pub(super) const FAILURES_PER_SOURCE: u32 = 100;
/// Sources and users whose failures are remembered.
pub(super) const FAILURE_RECORDS: usize = 16_384;
/// Warnings about clients in a period.
pub(super) const LOG_LINES: u32 = 200;

/// Open files and directories, and at most half of the descriptor limit.
pub(super) const OPENS: usize = 65_536;
/// Memory of the directory enumerations in progress.
pub(super) const LISTING_BYTES: usize = 256 << 20;
/// Memory of the indexes for case-insensitive lookup.
pub(super) const NAME_INDEX_BYTES: usize = 64 << 20;
/// Connections that use the disk of one share at once, from all sources together.
pub(super) const DISK_CALLS: usize = 64;
/// How long further connections wait for their turn.
pub(super) const DISK_QUEUE_TIMEOUT: Duration = Duration::from_secs(20);

/// The receive buffer of an idle connection.
pub(super) const RECEIVE_BYTES: usize = 8 << 10;
/// Responses to pipelined requests are sent together up to this size.
pub(super) const SEND_BATCH_BYTES: usize = 128 << 10;
/// Response buffers that are kept for reuse.
pub(super) const SPARE_BUFFERS: usize = 8;

/// How long reads of an open file rely on the last check of its ACLs.
pub(super) const ACL_CHECK: Duration = Duration::from_secs(1);
/// How often leased files are compared with the disk.
pub(super) const LEASE_CHECK: Duration = Duration::from_secs(2);
/// The pause after reading inotify events, in which the kernel merges repeated ones.
pub(super) const EVENT_PAUSE: Duration = Duration::from_millis(5);
/// Unused inotify watches of one share that are kept for the next open.
pub(super) const SPARE_WATCHES: usize = 1024;
/// Directories that are watched for change notifications, counted once for each watching open.
pub(super) const WATCHED_DIRECTORIES: usize = 262_144;
/// Directories that one open watches. Those nearest to the top have priority.
pub(super) const DIRECTORIES_PER_WATCH: usize = 4096;
/// Entries whose visibility one scan for a watch checks. Beyond them, removals are reported without names.
pub(super) const CHECKED_PER_SCAN: usize = 25_000;
/// Hidden entries that one watch remembers. Beyond them, removals are reported without names.
pub(super) const HIDDEN_PER_WATCH: usize = 256;
/// How long one scan for a watch may take.
pub(super) const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// Changes that are queued for one open. Beyond them, the client must list the directory again.
pub(super) const QUEUED_CHANGES: usize = 256;
/// How long the status reports that a watch could not be added.
pub(super) const TROUBLE_SHOWN: Duration = Duration::from_secs(600);
