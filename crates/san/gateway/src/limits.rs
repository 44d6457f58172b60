//! The timeouts and sizes of a gateway group.

use std::time::Duration;

/// Interval between heartbeats, in Ceph and on each peer link.
pub const HEARTBEAT: Duration = Duration::from_millis(200);

/// Time after the start of a successful heartbeat during which an owner accepts commands.
pub const LEASE: Duration = Duration::from_millis(1500);

/// Length that the lease grows to while Ceph is slow. A takeover then waits correspondingly longer.
pub const LEASE_MAX: Duration = Duration::from_secs(10);

/// Time that commands wait for the link to an owner whose heartbeats still reach Ceph.
pub const HOLD_WITHOUT_LINK: Duration = Duration::from_secs(4);

/// Silence after which a peer link is closed. A gateway that is also silent in Ceph for this long is evicted.
pub const SILENCE: Duration = Duration::from_millis(1800);

/// Silence in Ceph after which a gateway is evicted although its peer link works.
pub const SILENCE_WITH_LINK: Duration = Duration::from_secs(6);

/// Time that a gateway must be up before LUNs are moved to it automatically.
pub const SETTLE: Duration = Duration::from_secs(10);

/// Time that a new LUN waits for its settings to reach all gateways before it gets an owner.
pub const SETTINGS_WAIT: Duration = Duration::from_secs(2);

/// Time that an evicted Ceph client stays on the blocklist.
pub const BLOCKLIST: Duration = Duration::from_secs(30 * 24 * 3600);

/// Retry interval for connecting to Ceph, opening an image and listening for peers.
pub const RETRY: Duration = Duration::from_secs(1);

/// Time that a LUN avoids a gateway that could not open it.
pub const AVOID: Duration = Duration::from_secs(60);

/// Time that a stop, or the deletion of a device, waits for images to close.
pub const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

/// Time that draining a gateway or moving a LUN waits for the result. The move continues afterward.
pub const MOVE_TIME_MAX: Duration = Duration::from_secs(20);

/// Images that a gateway opens or hands over concurrently.
pub const MOVES_MAX: usize = 16;

/// Unanswered requests on a peer link. Further commands get TASK SET FULL.
pub const REQUESTS_MAX: usize = 8192;

/// Size of each of the two parts of a message on a peer link. A larger message closes the link.
pub const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// Connections to one peer address. Further connections are closed immediately.
pub const CONNECTIONS_MAX: usize = 64;

const _: () = assert!(LEASE.as_millis() < SILENCE.as_millis());
