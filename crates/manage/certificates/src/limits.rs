//! Limits and intervals.

use std::time::Duration;

use jiff::SignedDuration;

/// Names in a request.
pub(crate) const NAMES_MAX: usize = 32;
/// How far in the future a certificate's validity may begin, because clocks differ.
pub(crate) const CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(10);
/// Time between reads of the cluster's record.
pub(crate) const POLL: Duration = Duration::from_millis(500);
/// Time for all nodes to open the port of the challenges.
pub(crate) const LISTEN_TIME: Duration = Duration::from_secs(3);
/// Duration of one request to an ACME server.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);
/// Size of an ACME server's response.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Duration of an ACME order.
pub(crate) const ORDER_TIME_MAX: Duration = Duration::from_mins(5);
/// Attempts to renew within one lifetime of a certificate: every 6 hours for 90 days.
pub(crate) const ATTEMPTS_PER_LIFETIME: u32 = 360;
/// Shortest and longest time between two attempts to renew.
pub(crate) const RETRY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_hours(6));
