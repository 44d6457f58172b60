//! Limits of connections, requests and handlers.

use std::time::Duration;

pub(crate) use auth::limits::{BACKLOG, SESSION_IDLE_MAX, SESSION_TIME_MAX, USER_NAME_BYTES};

/// Request head (line and headers) in bytes. hyper's buffer must hold at least 8 KiB.
pub(crate) const HEAD_BYTES_MAX: usize = 16 * 1024;

/// Headers of a request.
pub(crate) const HEADERS_MAX: usize = 64;

/// Time for a request's head to arrive, idle time of a kept connection included.
pub(crate) const HEAD_TIME_MAX: Duration = Duration::from_secs(30);

/// Time for a request's body to arrive.
pub(crate) const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// Time for an attachment to come online until the answer is that it is not yet; it goes on.
pub(crate) const ONLINE_TIME_MAX: Duration = Duration::from_secs(20);

/// Longest key of a request that may be repeated, in bytes.
pub(crate) const REPEAT_KEY_BYTES_MAX: usize = 255;

/// Bodies of people's requests that are taken before anything is said to them, strangers included.
pub(crate) const SMALL_BODY_BYTES: usize = 4096;

/// Bytes of a refused request's body that are discarded to keep its connection. After these, the connection closes.
pub(crate) const DISCARDED_BODY_BYTES_MAX: usize = api::limits::SETTINGS_BODY_BYTES_MAX;

/// What is told of a directory at once.
pub(crate) const FOLDER_ENTRIES_MAX: usize = 1000;

/// News are told together when they come within this time.
pub(crate) const NEWS_TOGETHER: Duration = Duration::from_millis(500);

/// What of one goes to a browser at once, and most that comes from there in one message, in bytes.
pub(crate) const SCREEN_BYTES: usize = 64 << 10;

/// Time for a piece of it to be taken by a browser, or for a key by QEMU.
pub(crate) const SCREEN_STALL_MAX: Duration = Duration::from_secs(30);

/// How often it is asked whether somebody is still there. Whoever has said nothing since is gone.
pub(crate) const SCREEN_ASKS: Duration = Duration::from_secs(20);

/// How long one is shown on which nothing happens.
pub(crate) const SCREEN_IDLE_MAX: Duration = SESSION_IDLE_MAX;

/// How long one is shown at most.
pub(crate) const SCREEN_TIME_MAX: Duration = SESSION_TIME_MAX;

/// Time for a virtual machine to say how it is, for people who look at it.
pub(crate) const GUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// How often it is asked whether whoever is told something that goes on may still be told.
pub(crate) const STAY_ASKS: Duration = Duration::from_secs(3);

/// An answer that took longer is for nobody who has been put out meanwhile.
pub(crate) const SOON: Duration = Duration::from_secs(1);

/// Time after which whoever follows the news is asked again who they are.
pub(crate) const NEWS_TIME_MAX: Duration = Duration::from_secs(300);

/// Requests at once on one connection of a browser.
pub(crate) const STREAMS_MAX: u32 = 32;

pub use changes::limits::EVENTS_SYNC_MAX;

/// Pause before the next try where no connection could be accepted.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Time for requests on the socket to end at a stop.
pub const REQUESTS_END_MAX: Duration = Duration::from_secs(5);

const _: () = assert!(HEAD_BYTES_MAX >= 8192);

/// Connections of others at each address. People and strangers make room for machines of a cluster.
pub(crate) const NETWORK_CONNECTIONS_MAX: usize = 512;

/// A connection on which nothing comes is probed after this time, and again each time it has passed.
pub(crate) const PROBE_AFTER: Duration = Duration::from_secs(10);

/// One whose other end has not acknowledged anything for so long is given up.
pub(crate) const LOST_AFTER: Duration = Duration::from_secs(30);

/// How long a connection of another machine may be idle.
pub(crate) const MACHINE_IDLE_MAX: Duration = Duration::from_secs(60);

/// How many days a token counts that a user has made for a program of theirs.
pub(crate) const OWN_TOKEN_DAYS: u32 = 180;

/// How long the work for another machine may take.
pub(crate) const MACHINE_REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

/// Between two looks at the addresses that other machines reach this host at.
pub(crate) const LISTENERS_TEND: Duration = Duration::from_millis(500);

/// How long a member may take to tell its log.
pub(crate) const LOG_TIME: std::time::Duration = std::time::Duration::from_secs(10);

/// A request that can have cloud-init data: two files at their limit, escaped as JSON, and the VM.
pub(crate) const VM_BODY_BYTES_MAX: usize = 6 * api::machine::CLOUD_INIT_BYTES_MAX;

/// Time for one chunk of an upload to arrive.
pub(crate) const UPLOAD_CHUNK_TIME_MAX: Duration = Duration::from_secs(100);

/// How long a support bundle waits for its parts.
pub(crate) const SUPPORT_BUNDLE_TIME: Duration = Duration::from_secs(40);

/// How long a node waits for the response to a forwarded request: longer than the destination works on it, and shorter
/// than the client waits.
pub(crate) const FORWARD_TIME_MAX: Duration =
    api::limits::REQUEST_TIME_MAX.saturating_add(Duration::from_secs(5));

/// How long a new VM or role waits for a node that has just joined to report its capacity.
pub(crate) const CAPACITY_WAIT: Duration = Duration::from_secs(10);
