//! Thresholds, intervals and limits of the health checks.

use std::time::Duration;

/// Time between evaluations, and between requests to each other host of the cluster.
pub const INTERVAL: Duration = Duration::from_secs(2);
/// Time after a start until alerts and other hosts rely on the results.
pub const WARM_UP: Duration = Duration::from_secs(15);
/// How long a request waits for an evaluation of the active settings.
pub const REFRESH_TIME: Duration = Duration::from_secs(5);
/// Age of the last evaluation from which the health is unknown.
pub const EVALUATION_AGE_MAX: Duration = Duration::from_secs(60);

/// Mutes of a host, and of a cluster.
pub const MUTES_MAX: usize = 64;
/// Longest duration of a mute, in whole days.
pub const MUTE_DAYS_MAX: i64 = 366;
/// Size of a mute's check, subject, host and reason together.
pub const MUTE_BYTES_MAX: usize = 1024;

/// How long an evaluation is postponed for fresh measurements of the disks.
pub const SWEEP_TIME: Duration = Duration::from_millis(250);
/// Time without an answer after which a file system or device counts as hung.
pub const HUNG_AFTER: Duration = Duration::from_secs(15);
/// Threads that wait for hung file systems, one for each. At the limit, measuring pauses.
pub const SWEEP_THREADS_MAX: usize = 32;
/// Concurrent measurements for requests.
pub const REQUEST_PROBES_MAX: usize = 8;
/// Timeout of a measurement for a request.
pub const REQUEST_PROBE_TIME: Duration = Duration::from_secs(2);
/// How long a disk error keeps its device's check failing.
pub const ERROR_MEMORY: Duration = Duration::from_secs(300);
/// Duration of a heartbeat write to Ceph that is a warning.
pub const CEPH_SLOW: Duration = Duration::from_millis(250);
/// How long a resource failure keeps its role's check failing, in milliseconds.
pub const FAILURE_MEMORY_MS: u64 = 10_000;

/// Usage of a file system that is a warning, in percent.
pub const SPACE_WARNING: u8 = 80;
/// Usage of a file system that is critical, in percent.
pub const SPACE_CRITICAL: u8 = 98;
/// Percentage points by which usage must fall below a threshold to clear it.
pub const SPACE_HYSTERESIS: u8 = 2;

/// Shortest pause between two measurements of the space of snapshots.
pub const SNAPSHOT_USAGE_PAUSE: Duration = Duration::from_secs(2);
/// The pause is at least this many times as long as the last measurement took.
pub const SNAPSHOT_USAGE_PAUSE_FACTOR: u32 = 100;
/// Longest pause between those measurements.
pub const SNAPSHOT_USAGE_PAUSE_MAX: Duration = Duration::from_hours(6);

/// Shortest pause between two checks of the Ceph pools, and of the RBD images.
pub const CEPH_PAUSE: Duration = Duration::from_secs(3);
/// The pause is at least this many times as long as the last check took.
pub const CEPH_PAUSE_FACTOR: u32 = 20;
/// Longest pause between two checks of the RBD images.
pub const RBD_CHECK_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Longest pause between two measurements of the RBD images.
pub const RBD_USAGE_PAUSE_MAX: Duration = Duration::from_mins(15);

/// A scheduled snapshot or backup may be late by one interval of its schedule, but at most by this time.
pub const SCHEDULE_GRACE_MAX: Duration = Duration::from_secs(86_400);

/// Seconds between the samples of a usage trend.
pub const TREND_STEP: i64 = 3600;
/// Seconds for which a sample is kept.
pub const TREND_WINDOW: i64 = 7 * 86_400;
/// Seconds of observation before the first estimate.
pub const TREND_SPAN_MIN: i64 = 600;
/// Time between saves of the trends.
pub const TREND_SAVE: Duration = Duration::from_secs(600);
/// File systems with a trend.
pub const TRENDS_MAX: usize = 1024;

/// Timeout of a request to another host.
pub const PEER_TIME: Duration = Duration::from_secs(4);
/// Response time beyond which a request also tries the next network, and is too slow to compare clocks.
pub const PEER_SLOW: Duration = Duration::from_millis(500);
/// Checks, and file systems, accepted from one other host.
pub const REPORT_ENTRIES_MAX: usize = 1024;
/// Time between connection tests of a portal.
pub const PORTAL_INTERVAL: Duration = Duration::from_secs(3);
/// Portals that a node tests.
pub const PORTALS_MAX: usize = 256;
/// Difference between clocks that is a warning, in milliseconds. The check clears at half of it.
pub const SKEW_MS: u64 = 2000;

/// Days before a certificate expires from which it is a warning.
pub const CERTIFICATE_WARNING_DAYS: i64 = 30;
/// Days before a certificate expires from which it is critical.
pub const CERTIFICATE_CRITICAL_DAYS: i64 = 7;
/// Time between reads of the certificates.
pub const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(5);
/// Bytes read from a certificate, SMART report or trend file.
pub const FILE_BYTES_MAX: u64 = 8 << 20;

/// Time between reads of SMART data.
pub const SMART_INTERVAL: Duration = Duration::from_secs(300);
/// Age from which the SMART report is out of date: three runs of `sanctum-smart.timer`.
pub const SMART_AGE_MAX: Duration = Duration::from_mins(30);
/// Used endurance of an SSD that is a warning, in percent.
pub const SMART_WEAR_WARNING: u64 = 90;
/// Disks that `smartctl` is run for.
pub const SMART_DISKS_MAX: usize = 256;
/// Limits of one run of `smartctl`.
pub const SMARTCTL: process::Limits = process::Limits {
    time: Duration::from_secs(30),
    output_bytes: 1 << 20,
    kill_time: Duration::from_secs(1),
};

/// How long a problem must last before its check fails, and how long it must be gone before the check clears.
///
/// A possible consequence waits longer than its cause takes to appear, so that one fault gives one check. The values are
/// odd, to fall between two evaluations.
pub(crate) fn delays(check: &str) -> (Duration, Duration) {
    let (raise, clear) = match check {
        "service-not-in-site" => (59, 0),
        "host-unreachable" => (29, 3),
        "host-unmanaged" | "quorum-lost" | "no-leader" => (13, 3),
        "event-log" | "failover-capacity" | "node-inactive" => (9, 3),
        "network-down" | "path-lost" | "witness-disk" | "storage-unreachable" => (7, 3),
        "attachment-down" | "rbd-image" | "file-system-error" | "clock-skew" | "role-blocked" => {
            (5, 3)
        }
        "role-failed" => (5, 9),
        "replicas-unknown" | "replicas-change" | "replicas-agent" => (45, 3),
        "replicas-unavailable"
        | "replicas-missing"
        | "replicas-host"
        | "replicas-disk"
        | "replicas-monitors"
        | "replicas-ceph" => (11, 5),
        "ceph-slow" | "ceph-pool-unknown" | "rbd-image-unknown" | "lun-unavailable" => (11, 3),
        "certificate-unreadable" | "gateway-unlinked" | "gateway-settings" => (7, 3),
        "ceph-unreachable" | "gateway-down" | "gateway-unauthorized" => (3, 3),
        "node-down" | "witness-lost" | "device-failed" | "portal-down" | "address-unusable"
        | "branch-cache" => (1, 3),
        "file-system-space" | "ceph-pool-space" | "snapshot-space" | "link-down" => (0, 3),
        _ => (0, 0),
    };
    (Duration::from_secs(raise), Duration::from_secs(clear))
}
