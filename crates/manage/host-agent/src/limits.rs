//! Limits of the host agent.

use std::time::Duration;

/// How long a network change waits for its confirmation.
pub(crate) const CONFIRM_TIME: Duration = Duration::from_secs(60);

/// How long interfaces may take to get their addresses, also by DHCP.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(30);

/// How long the default gateway may take to answer.
pub(crate) const GATEWAY_TIME: Duration = Duration::from_secs(5);

/// The pause between two checks of the interfaces.
pub(crate) const POLL: Duration = Duration::from_millis(200);

/// The pause before another attempt to restore the files of a network change.
pub(crate) const UNDO_RETRY: Duration = Duration::from_secs(10);

/// How long a tool may run. Formatting has its own limit.
pub(crate) const TOOL_TIME: Duration = Duration::from_secs(45);

/// How long a request or response may take to cross the socket.
pub(crate) const TRANSFER_TIME: Duration = Duration::from_secs(5);

/// How long a client waits for a response, except to a request that formats a disk.
pub(crate) const RESPONSE_TIME: Duration = Duration::from_secs(115);

/// Largest request.
pub(crate) const REQUEST_BYTES_MAX: u64 = 128 << 10;

/// Largest output of a tool.
pub(crate) const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// Requests that are served at once. Others wait in the socket's queue.
pub(crate) const WORKERS: usize = 32;

/// Files that `/etc/network/interfaces` may include.
pub(crate) const FILES_MAX: usize = 256;

/// An address with at most this lifetime, in seconds, belongs to a cluster role.
pub(crate) const ROLE_ADDRESS_SECONDS: u64 = 120;

/// The MTUs that can be set.
pub(crate) const MTUS: std::ops::RangeInclusive<u32> = 1280..=9216;
