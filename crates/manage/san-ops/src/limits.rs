//! Limits of the operations of a SAN.

use std::time::Duration;

/// Time for an image file to be deleted until the answer is that it is not deleted yet. The
/// deletion goes on.
pub(crate) const DELETE_TIME_MAX: Duration = Duration::from_secs(20);

/// How often schedules and free space are checked.
pub(crate) const SCHEDULE_TICK: Duration = Duration::from_secs(60);

/// How often a gateway exchanges the state of shared schedules and repositories with its group.
pub(crate) const SHARED_SCHEDULE_TICK: Duration = Duration::from_secs(5);

/// Existing snapshots and backups that a schedule with an ambiguous name remembers as its own. Older ones never expire.
pub(crate) const SCHEDULE_MADE_MAX: usize = 16_384;

/// Interval at which the free space of directory repositories is measured.
pub(crate) const REPOSITORY_SPACE_TICK: Duration = Duration::from_secs(10);

/// Scheduled snapshots that run at once. Scheduled backups have the same limit.
pub(crate) const SCHEDULE_RUNS_MAX: usize = 2;

/// Limits of each call of a snapshot script.
pub(crate) const SNAPSHOT_SCRIPT: process::Limits = process::Limits {
    time: Duration::from_secs(60),
    output_bytes: 4096,
    kill_time: Duration::from_secs(2),
};

/// NBD exports of snapshots at once.
pub(crate) const SNAPSHOT_EXPORTS_MAX: usize = 16;

/// Bytes that all clients of one snapshot export can have in flight.
pub(crate) const SNAPSHOT_EXPORT_BYTES_MAX: usize = 64 << 20;

/// Changed extents in one response.
pub(crate) const CHANGED_EXTENTS_MAX: usize = 4096;

/// How often a SAN reports the progress of a VM snapshot to the node.
pub(crate) const VM_SNAPSHOT_POLL: Duration = Duration::from_millis(500);

/// The interval at which a gateway reads the hosts of its group from Ceph, and the time that it waits for them.
pub(crate) const GATEWAY_HOSTS_POLL: Duration = Duration::from_secs(2);

/// Timeout for connecting to Ceph, and for creating or inspecting an RBD image.
pub(crate) const CEPH_CALL_TIME_MAX: Duration = Duration::from_secs(15);

/// Time for a gateway or a new RBD device to become ready.
pub(crate) const GATEWAY_READY_TIME_MAX: Duration = Duration::from_secs(20);

/// Time that a joining host waits for the eviction of a dead gateway with the same name.
pub(crate) const GATEWAY_EVICTION_WAIT: Duration = Duration::from_secs(8);

/// Time that a new device waits for another client to unlock its existing RBD image.
pub(crate) const RBD_UNLOCK_TIME_MAX: Duration = Duration::from_secs(3);

/// Time for all gateways to close a deleted device's image. Ceph forgets a dead client after 30 s.
pub(crate) const RBD_CLOSE_TIME_MAX: Duration = Duration::from_secs(40);

/// Time that a request waits for the deletion of an RBD image, which then continues in the background.
pub(crate) const RBD_DELETE_TIME_MAX: Duration = Duration::from_secs(70);

/// How long a SAN waits to learn whether the guest was frozen. After that, the backup is labeled crash-consistent.
pub(crate) const THAW_REPORT_TIME: Duration = Duration::from_secs(60);

/// An image that was written this much later than the request to delete it is kept after a restart.
pub(crate) const DELETE_WRITE_SLACK: Duration = Duration::from_secs(60);

/// How long a restarted service waits for the device of an interrupted snapshot.
pub(crate) const DEVICE_OPEN_WAIT: Duration = Duration::from_secs(60);

/// The longest CHAP secret that Windows accepts.
pub(crate) const WINDOWS_SECRET_CHARS: usize = 16;

/// How long a restarted service waits for Ceph to learn the outcome of a task. After a power cut, Ceph starts too.
pub(crate) const CEPH_START_WAIT: Duration = Duration::from_secs(1800);

/// Pause between two such attempts.
pub(crate) const CEPH_START_POLL: Duration = Duration::from_secs(2);

/// Backups and snapshots whose files are browsed at the same time. Each needs about 1 GiB of memory.
pub(crate) const FILE_SESSIONS_MAX: usize = 3;
/// Time without a request after which a browsed backup or snapshot is closed.
pub(crate) const FILE_SESSION_IDLE: Duration = Duration::from_secs(300);
/// Unfinished listings and downloads of one backup or snapshot. They run one after the other.
pub(crate) const FILE_JOBS_MAX: usize = 8;
/// Time after which a download whose client has stopped reading gives way to a waiting request.
pub(crate) const FILE_CLIENT_WAIT: Duration = Duration::from_secs(15);
/// How long a request waits for its part.
pub(crate) const FILE_POLL: Duration = Duration::from_secs(5);
/// Time without output and without a disk read after which the file reader counts as hung.
pub(crate) const FILE_READER_STALL: Duration = Duration::from_secs(600);
/// Bytes in one part of a download: whole tar blocks and whole Base64 groups.
pub(crate) const FILE_PART_BYTES: usize = 768 << 10;
/// Entries in one part of a listing.
pub(crate) const FILE_PART_ENTRIES: usize = 500;
/// Output of one command of the file reader, such as the names in a folder, in bytes.
pub(crate) const FILE_OUTPUT_BYTES_MAX: usize = 64 << 20;
/// Length of a path, in bytes.
pub(crate) const FILE_PATH_BYTES_MAX: usize = 2000;
