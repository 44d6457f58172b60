//! Limits of the program's start and stop.

use std::time::Duration;

pub(crate) use changes::limits::{CHANGE_END_MAX, STOP_TIME_MAX};
pub(crate) use server::limits::{EVENTS_SYNC_MAX, REQUESTS_END_MAX};
pub(crate) use services::limits::NOTICES_WAITING;

/// Shards that the command line takes, as its parser wants it.
pub(crate) const SHARDS_MAX: i64 = san_config::limits::SHARDS_MAX as i64;

/// How often the service manager is told that the service is alive, within the time it waits for that.
pub(crate) const WATCHDOG_TELLS: u32 = 4;

/// How often the event store sums up and retries.
pub(crate) const EVENT_TICK: Duration = Duration::from_secs(1);

/// Time for what waits for a disk to be left behind at the end of the process.
pub(crate) const LEAVE_TIME_MAX: Duration = Duration::from_secs(1);

/// Ports tried after a taken one when a data directory is made.
pub(crate) const PORTS_TRIED: u16 = 100;

// `tests/wire/test_stuck.py` gives a whole stop 110 s.
const _: () = assert!(
    STOP_TIME_MAX.as_secs()
        + CHANGE_END_MAX.as_secs()
        + EVENTS_SYNC_MAX.as_secs()
        + 3 * REQUESTS_END_MAX.as_secs()
        + 3 * LEAVE_TIME_MAX.as_secs()
        + events::limits::CLOSE_TIME_MAX.as_secs()
        < 110
);
