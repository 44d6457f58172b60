//! Limits of the operations on VMs and pool disks.

use std::time::Duration;

/// How long a command waits for the cluster to elect a leader.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(15);
/// How long the creation of disks waits for a SAN that has stopped responding.
pub(crate) const SAN_WAIT: Duration = Duration::from_secs(30);
/// How long `vm save` waits for a cluster that has no leader.
pub(crate) const SAVE_LEADER_WAIT: Duration = Duration::from_secs(60);
/// Pause before a request is repeated.
pub(crate) const RETRY: Duration = Duration::from_millis(200);
/// How long a task waits for the deletion of its discarded disks. The leader continues afterwards.
pub(crate) const CLEANUP_WAIT: Duration = Duration::from_secs(15);
/// Interval between checks for abandoned operations.
pub(crate) const SWEEP: Duration = Duration::from_secs(1);
/// Pause after a deletion that the SAN has not carried out.
pub(crate) const DELETE_RETRY: Duration = Duration::from_secs(5);
/// Interval between searches for orphans.
pub(crate) const SURVEY: Duration = Duration::from_secs(20);
/// How long a SAN may take to report a pool's status.
pub(crate) const STATUS_TIME: Duration = Duration::from_secs(5);
/// Smallest disk that a user can create, in bytes.
pub(crate) const DISK_BYTES_MIN: u64 = 1 << 20;
/// Size of a cloud-init disk.
pub(crate) const SEED_BYTES: u64 = 2 << 20;
/// How long creating a VM waits for the first QEMU reports of new nodes.
pub(crate) const REPORT_WAIT: Duration = Duration::from_secs(15);

/// How long an answer waits for the cluster to record who made a change.
pub(crate) const AUDIT_TIME: Duration = Duration::from_secs(2);

/// Uploads that a node holds at once.
pub(crate) const UPLOADS_MAX: usize = 2 * vm_image::limits::FILES_MAX;

/// An upload is deleted after this time without a request that uses it.
pub(crate) const UPLOAD_IDLE_MAX: Duration = Duration::from_secs(3600);

/// The directory of an upload, in bytes.
pub(crate) const UPLOAD_DIRECTORY_BYTES_MAX: usize = 1024;

/// The file name of an upload, in bytes.
pub(crate) const UPLOAD_FILE_NAME_BYTES_MAX: usize = 255;
/// How long a node waits for a SAN that has become unreachable during one of its tasks.
pub(crate) const SAN_OUTAGE_MAX: Duration = Duration::from_secs(300);

/// How often a change of notes or tags is repeated after another change of the cluster came first.
pub(crate) const CONFLICT_RETRIES: usize = 8;
/// Time for a screenshot.
pub(crate) const SCREENSHOT_TIME: Duration = Duration::from_secs(30);
/// Width and height of a screenshot, in pixels.
pub(crate) const SCREENSHOT_PIXELS_MAX: usize = 4096;
