//! Limits of the agent's work for the replicated storage.

use std::time::Duration;

/// The pause between two probes of a daemon.
pub(crate) const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// How long a daemon may take to accept a connection, and to send its banner.
pub(crate) const PROBE_TIME: Duration = Duration::from_millis(750);
/// A disk whose label cannot be read for this long counts as silent.
pub(crate) const DISK_HANG: Duration = Duration::from_secs(20);
/// An OSD that has not reported itself as active for this long is shown as down.
pub(crate) const INACTIVE_AFTER: Duration = Duration::from_secs(8);
/// How long a search for a label waits for the disks.
pub(crate) const SCAN_TIME: Duration = Duration::from_secs(10);
/// The interval of the queries while Ceph's map does not change. Each query costs the monitors a write.
pub(crate) const CALM_POLL: Duration = Duration::from_secs(4);
/// How long the map must be unchanged for that.
pub(crate) const CALM_AFTER: Duration = Duration::from_secs(15);
/// The pause between two checks of the daemons and disks.
pub(crate) const POLL: Duration = Duration::from_secs(2);
/// The longest response from the admin socket of an OSD.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 64 << 10;
/// How long a daemon may take to stop.
pub(crate) const STOP_TIME: Duration = Duration::from_secs(30);
/// How long a new OSD or monitor may take to join before that is reported as an error.
pub(crate) const JOIN_TIME: Duration = Duration::from_secs(30);
/// How long a step waits for another one.
pub(crate) const TURN_TIME: Duration = Duration::from_secs(10);
/// How long Ceph's map must be unchanged before the statistics are taken to describe it.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(4);
/// How long a disk must be down before its data is rebuilt on the other disks of its server.
pub(crate) const OUT_AFTER: Duration = Duration::from_secs(600);
/// Free space that a monitor needs.
pub(crate) const MONITOR_BYTES_MIN: u64 = 4 << 30;
/// How long Ceph's offline tool may take. After a crash, it first scans the metadata of the whole disk.
pub(crate) const REPAIR_TIME: Duration = Duration::from_secs(3600);
