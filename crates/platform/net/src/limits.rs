//! Bounds of this crate.

use std::time::Duration;

/// The kernel answers a question about its networks at once; a host on which it does not is in trouble.
pub const KERNEL_TIME: Duration = Duration::from_secs(2);

/// The kernel takes an address away so much after its lifetime, at most: it looks for such addresses
/// once in a second. The last quarter is for a busy host.
pub const KERNEL_DELAY: Duration = Duration::from_millis(1250);

/// How often this process looks for what the kernel has left.
pub const SWEEP_EVERY: Duration = Duration::from_millis(500);

/// Lifetimes of addresses, at least: the kernel counts whole seconds.
pub const LIFE_MIN: Duration = Duration::from_secs(1);

/// Lifetimes of addresses, at most. A longer one is a mistake: it is how long a lost owner stays.
pub const LIFE_MAX: Duration = Duration::from_secs(3600);

/// Questions of one [`probe`](crate::Net::probe), spread over its patience: one of them, or its
/// answer, may get lost.
pub const PROBES: u32 = 3;

/// An interface that has just come up makes sure for so long that nobody has its own IPv6 address.
pub const DETECTION_TIME: Duration = Duration::from_secs(3);

/// Announcements after an address was taken over; the first goes out before the call returns.
pub const ANNOUNCEMENTS: u32 = 5;

/// Between two announcements. Peers and switches that were busy for the first hear a later one.
pub const ANNOUNCEMENT_GAP: Duration = Duration::from_millis(200);

/// Room for a received packet: those that are looked at are far shorter.
pub(crate) const PACKET_BYTES: usize = 512;
