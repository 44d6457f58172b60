//! Limits of the iSCSI relay.

use std::time::Duration;

/// Interval between pings, and between probes of the gateway's route to the LUN.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(1);

/// Silence after which a gateway counts as dead.
pub(super) const SILENCE: Duration = Duration::from_secs(4);

/// Timeout of a login. A gateway waits up to 10 seconds for the commands of the previous session.
pub(super) const LOGIN_TIME: Duration = Duration::from_secs(15);

/// Timeout of RETIRE SESSION. A gateway holds a command for up to 10 seconds during a takeover.
pub(super) const COMMAND_TIME: Duration = Duration::from_secs(15);

/// Pause before the next portal is also tried, and before RETIRE SESSION is repeated.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Attempts to retire the previous session through one portal. They outlast the 3 seconds that libiscsi keeps between
/// two logins.
pub(super) const RETIRE_ATTEMPTS: u32 = 14;

/// Attempts to find a socket in `/proc/net/tcp`, which can skip entries while other sockets close.
pub(super) const SOCKET_TABLE_READS: u32 = 3;
