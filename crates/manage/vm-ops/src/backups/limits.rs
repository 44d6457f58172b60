//! Limits of VM backups and schedules.

use std::time::Duration;

/// Shortest accepted prefix of a backup ID.
pub(super) const ID_DIGITS_MIN: usize = 8;

/// VM schedules in a cluster.
pub(super) const SCHEDULES_MAX: usize = 64;

/// Length of a schedule's name, which is the start of its snapshots' names.
pub(super) const SCHEDULE_NAME_MAX: usize = 40;

/// Characters of a failed run's message that the cluster database keeps.
pub(super) const PROBLEM_CHARS_MAX: usize = 500;

/// How often the leader looks for schedules that are due.
pub(super) const SCHEDULE_TICK: Duration = Duration::from_secs(5);

/// Retries in one run of a schedule, for VMs whose disks or SAN are busy or unavailable.
pub(super) const BUSY_RETRIES: usize = 30;

/// Pause before such a retry. Each attempt can freeze the guest.
pub(super) const BUSY_PAUSE: Duration = Duration::from_secs(60);

/// Attempts to update a shared record that other nodes change at the same time.
pub(super) const RECORD_ATTEMPTS: usize = 8;

/// VMs whose last backup the cluster remembers.
pub(super) const LATEST_MAX: usize = 1024;
/// A backup from this soon after the recorded time counts as the recorded one.
pub(super) const LATEST_SLACK: jiff::SignedDuration = jiff::SignedDuration::from_secs(10);

/// Default for the seconds that a backup proof waits for the guest agent.
pub(super) const BOOT_SECONDS: u32 = 600;
/// The values that can be set instead.
pub(super) const BOOT_TIMEOUTS: std::ops::RangeInclusive<u32> = 10..=4 * 3600;
/// Time for the VM of a backup proof to get a node and start, and later to stop.
pub(super) const PROOF_START_TIME: Duration = Duration::from_secs(180);
/// Characters of a failed proof's message that the cluster database keeps.
pub(super) const PROOF_PROBLEM_CHARS_MAX: usize = 160;
/// A schedule starts no further proof once another backup schedule has been due for this long.
pub(super) const PROOF_DELAY_MAX: Duration = Duration::from_secs(3600);
