//! Limits of alerts and of the log file.

use std::time::Duration;

/// The service's log is kept in two files of this size.
pub(crate) const LOG_BYTES_MAX: u64 = 8 << 20;

/// What is told of it at once.
pub(crate) const LOG_ANSWER_BYTES_MAX: usize = 4 << 20;

/// Between two looks at what people are to be told of.
pub(crate) const ALERT_TICK: Duration = Duration::from_secs(1);

/// Between two messages of an alert.
pub(crate) const ALERT_PAUSE: Duration = Duration::from_secs(60);

/// Events in a message; of more their number is told.
pub(crate) const ALERT_EVENTS_MAX: usize = 50;

/// Tries in a row after which an event says that a message waits, and the time between these.
pub(crate) const ALERT_TRIES: u32 = 3;

/// Interval between the first `ALERT_TRIES` delivery attempts.
pub(crate) const ALERT_TRY_AGAIN: Duration = Duration::from_secs(20);

/// How long a server of mail or of the web may take.
pub(crate) const ALERT_ANSWER_MAX: Duration = Duration::from_secs(30);

/// Longest password, token or address in a file, in bytes.
pub(crate) const ALERT_SECRET_BYTES_MAX: usize = 4096;
