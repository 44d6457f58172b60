//! Limits of alerts and of the log file.

use std::time::Duration;

/// The service's log is kept in two files of this size.
pub(crate) const LOG_BYTES_MAX: u64 = 8 << 20;

/// What is told of it at once.
pub(crate) const LOG_ANSWER_BYTES_MAX: usize = 4 << 20;

/// Interval at which alerts look for new problems and events.
pub(crate) const ALERT_TICK: Duration = Duration::from_secs(1);

/// Shortest interval between two messages that hold only events, and the interval of heartbeats.
pub(crate) const ALERT_PAUSE: Duration = Duration::from_secs(60);

/// Shortest interval before a message that reports a change of health, and between the first delivery attempts.
pub(crate) const ALERT_SHORT_PAUSE: Duration = Duration::from_secs(5);

/// Queued events of an alert. Changes of health get as many places again. Further ones are only counted.
pub(crate) const ALERT_EVENTS_MAX: usize = 50;

/// Failed attempts in a row after which an alert is reported as undeliverable.
pub(crate) const ALERT_TRIES: u32 = 3;

/// Interval between the delivery attempts of an undeliverable alert.
pub(crate) const ALERT_TRY_AGAIN: Duration = Duration::from_secs(30);

/// Size of a server's reply that is read.
pub(crate) const ALERT_REPLY_BYTES_MAX: usize = 64 << 10;

/// Longest interval between the attempts after a server has replied "too many requests".
pub(crate) const ALERT_BACKOFF_MAX: Duration = Duration::from_mins(60);

/// Longest interval between the attempts for a refused mail recipient. Servers block clients that retry too often.
pub(crate) const ALERT_RECIPIENT_PAUSE_MAX: Duration = Duration::from_mins(15);

/// How long an event waits for a health check that reports the same problem.
pub(crate) const ALERT_CHECK_WAIT: Duration = Duration::from_secs(5);

/// Timeout of one delivery attempt.
pub(crate) const ALERT_ANSWER_MAX: Duration = Duration::from_secs(45);

/// A warning or error event is not sent again until it has been absent for this long.
pub(crate) const ALERT_REPEAT_WINDOW: Duration = Duration::from_secs(3600);

/// Different events that an alert remembers to suppress their repeats.
pub(crate) const ALERT_REPEATS_MAX: usize = 32;

/// Time with quorum before a node reports the cluster's problems. Its health checks are current by then.
pub(crate) const ALERT_START_DELAY: Duration = Duration::from_secs(4);

/// Time after leaving a cluster until a host drops its delivery state of the cluster's alerts.
pub(crate) const ALERT_FORGET_DELAY: Duration = Duration::from_secs(60);

/// Timeout of one access to the cluster database. The next tick tries again.
pub(crate) const ALERT_DATABASE_TIMEOUT: Duration = Duration::from_secs(3);

/// Size of one alert's open problems and queue on a host, as JSON.
pub(crate) const ALERT_LOCAL_BYTES_MAX: usize = 1 << 20;

/// Size of all alerts' open problems and queues in the cluster database, as JSON.
pub(crate) const ALERT_SHARED_BYTES_MAX: usize = 112 << 10;

/// Different alerts from the nodes' own settings that get the cluster's problems.
pub(crate) const ALERT_PUBLISHED_MAX: usize = 24;

/// Size of those alerts with their secrets, as JSON.
pub(crate) const ALERT_PUBLISHED_BYTES_MAX: usize = 24 << 10;

/// Interval at which a node reads the secret files of its alerts for the other nodes.
pub(crate) const ALERT_FILES_INTERVAL: Duration = Duration::from_secs(5);
