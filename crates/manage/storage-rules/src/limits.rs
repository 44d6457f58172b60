//! Limits of the replicated storage.

use cluster::model::Millis;

/// Servers. Each is a gateway.
pub const SERVERS_MAX: usize = 8;
/// Disks of one server.
pub const DISKS_MAX: u16 = 24;
/// Size of the smallest disk.
pub const DISK_BYTES_MIN: u64 = 5 << 30;
/// Default memory for each disk, in MiB.
pub const DISK_MEMORY: u32 = 5 << 10;
/// Least memory for each disk, in MiB.
pub const DISK_MEMORY_MIN: u32 = 2 << 10;
/// Monitors.
pub const MONITORS: usize = 3;
/// Largest difference between the clocks of two hosts, in milliseconds.
pub const CLOCK_SKEW_MAX: Millis = 50;
/// Default quota, in percent of the usable space.
pub const QUOTA_PERCENT: u64 = 75;
/// How full a disk may get by taking over the data of another, in percent.
pub const FILL_PERCENT_MAX: u64 = 80;
/// Milliseconds that an excluded server must respond before it is admitted.
pub const HOLD: Millis = 10_000;
/// Another exclusion within this many milliseconds after an admission doubles that time, unless the server reboots.
pub const REPEAT_WITHIN: Millis = 300_000;
/// How often that time doubles.
pub const DOUBLINGS_MAX: u32 = 5;
/// Milliseconds that a leader stands aside for the only current server.
pub const STAND_ASIDE: Millis = 30_000;
/// Milliseconds after which a host's report no longer counts.
pub const REPORT_AGE_MAX: Millis = 2_000;
/// Milliseconds after which Ceph's statistics no longer count.
pub const FACTS_AGE_MAX: Millis = 10_000;
/// Milliseconds without a copied object after which a resynchronization counts as stalled.
pub const STALL: Millis = 180_000;
