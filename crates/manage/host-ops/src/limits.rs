//! Limits of the operations of every host.

use std::time::Duration;

/// Runs of tests that began here and are under way.
pub(crate) const VALIDATIONS_MAX: usize = 4;

/// Reports of tests that are kept.
pub(crate) const REPORTS_KEPT: usize = 50;

/// How often a node checks its entry in the record of consoles.
pub(crate) const CONSOLE_POLL: Duration = Duration::from_millis(500);

/// How long a list of tasks waits for another node.
pub(crate) const TASK_LIST_TIME: Duration = Duration::from_secs(2);

/// How long a sign-in or sign-out waits until the site has it.
pub(crate) const SESSIONS_SHARE_TIME: Duration = Duration::from_secs(2);

/// How long a node waits for its copy of the database to be current before it obeys another node.
pub(crate) const CATCH_UP_TIME: Duration = Duration::from_secs(10);

/// The port after that of the node, at which the other services of its host start to look for a free one.
pub(crate) const SECOND_PORT: u16 = 7261;

/// How long a change of the site waits for the first probes of new hosts.
pub(crate) const PROBES_WAIT: Duration = Duration::from_secs(5);

/// How long a SAN may take to mount a share and to open a repository.
pub(crate) const REPOSITORY_TIME: Duration = Duration::from_secs(110);

/// The time between two configuration backups of a site.
pub(crate) const SITE_BACKUP_INTERVAL: Duration = Duration::from_hours(24);

/// The time after a failed configuration backup until the next attempt.
pub(crate) const SITE_BACKUP_RETRY: Duration = Duration::from_hours(1);

/// How often a node checks whether a configuration backup is due.
pub(crate) const SITE_BACKUP_TICK: Duration = Duration::from_secs(30);

/// Characters of a failure's text that the cluster stores.
pub(crate) const PROBLEM_CHARS_MAX: usize = 1000;

/// Largest file of a site's configuration backup. It fits into one request between hosts.
pub(crate) const SITE_FILE_BYTES_MAX: usize =
    node::consensus::limits::MESSAGE_BYTES_MAX - (64 << 10);
