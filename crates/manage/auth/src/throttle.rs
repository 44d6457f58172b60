//! Delays after failed logins. The delay applies to the sender, so an attacker cannot lock a user out.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::limits;

/// What is counted.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Of {
    /// Everybody behind an address who tries a name; behind a /48 of IPv6, which one customer may have.
    Name(IpAddr, String),
    /// Everybody behind an address, whatever they try: people of one office share it.
    Network(IpAddr),
    /// Everybody on this host who tries a name.
    Here(String),
    /// One-time codes of a user, from any address. Only a caller with the password gets this far.
    Code(String),
}

impl Of {
    /// What a try of a name from an address counts as.
    pub(crate) fn all(address: IpAddr, name: &str) -> Vec<Self> {
        let network = match address.to_canonical() {
            address if address.is_loopback() => return vec![Self::Here(name.to_owned())],
            IpAddr::V6(address) => {
                let [a, b, c, ..] = address.segments();
                IpAddr::from([a, b, c, 0, 0, 0, 0, 0])
            }
            v4 => v4,
        };
        vec![Self::Name(network, name.to_owned()), Self::Network(network)]
    }

    /// How many are free, and the longest pause after that.
    const fn patience(&self) -> (u32, Duration) {
        match self {
            Self::Name(..) | Self::Code(_) => (limits::FREE_ATTEMPTS, limits::NETWORK_WAITS_MAX),
            Self::Network(_) => (limits::NETWORK_FREE_ATTEMPTS, limits::OFFICE_WAITS_MAX),
            Self::Here(_) => (limits::FREE_ATTEMPTS, limits::HERE_WAITS_MAX),
        }
    }
}

#[derive(Debug)]
struct Failures {
    count: u32,
    last: Instant,
}

/// Those that failed lately.
#[derive(Debug, Default)]
pub(crate) struct Attempts(HashMap<Of, Failures>);

impl Attempts {
    /// How long to wait before the next try is looked at; none: not at all.
    pub(crate) fn wait(&self, of: &Of, now: Instant) -> Option<Duration> {
        let failures = self.0.get(of)?;
        let (free, longest) = of.patience();
        let more = failures.count.checked_sub(free)?;
        let pause = Duration::from_secs(1 << more.min(16)).min(longest);
        let left = (failures.last + pause).saturating_duration_since(now);
        (!left.is_zero()).then_some(left)
    }

    /// Notes one that failed; gives when the one before it was noted.
    pub(crate) fn failed(&mut self, of: Of, now: Instant) -> Instant {
        let old = |failures: &Failures| now.duration_since(failures.last) > limits::ATTEMPTS_TIME;
        if self.0.len() >= limits::ATTEMPTS_KEPT {
            self.0.retain(|_, failures| !old(failures));
        }
        if self.0.len() >= limits::ATTEMPTS_KEPT && !self.0.contains_key(&of) {
            // So many at once come from all over the world: those that wait longest are kept.
            let least = self.0.iter().min_by_key(|(_, failures)| failures.count);
            if let Some(least) = least.map(|(of, _)| of.clone()) {
                self.0.remove(&least);
            }
        }
        let new = Failures {
            count: 0,
            last: now,
        };
        let failures = self.0.entry(of).or_insert(new);
        if old(failures) {
            failures.count = 0;
        }
        failures.count = failures.count.saturating_add(1);
        std::mem::replace(&mut failures.last, now)
    }

    /// Takes one back that was right. Those before it still count: who has a password of their own must not try
    /// those of others between.
    pub(crate) fn succeeded(&mut self, of: &Of, noted: Instant, before: Instant) {
        let Some(failures) = self.0.get_mut(of) else {
            return;
        };
        failures.count = failures.count.saturating_sub(1);
        if failures.last == noted {
            failures.last = before;
        }
        if failures.count == 0 {
            self.0.remove(of);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(address: &str) -> Of {
        Of::all(address.parse().unwrap(), "anna").remove(0)
    }

    fn after(attempts: u32, of: &Of) -> Option<Duration> {
        let now = tasks::now();
        let mut all = Attempts::default();
        for _ in 0..attempts {
            all.failed(of.clone(), now);
        }
        all.wait(of, now)
    }

    #[test]
    fn tries_get_slower_and_nobody_is_locked_out_by_others() {
        let address = of("10.0.0.1");
        assert_eq!(after(limits::FREE_ATTEMPTS - 1, &address), None);
        let first = after(limits::FREE_ATTEMPTS, &address).unwrap();
        assert!(after(limits::FREE_ATTEMPTS + 3, &address).unwrap() > 4 * first);
        assert_eq!(after(1000, &address), Some(limits::NETWORK_WAITS_MAX));
        assert_eq!(after(1000, &of("127.0.0.1")), Some(limits::HERE_WAITS_MAX));
        assert_ne!(of("::1"), Of::all("::1".parse().unwrap(), "ben").remove(0));
        let office = Of::all("10.0.0.1".parse().unwrap(), "ben").remove(1);
        assert_eq!(after(limits::FREE_ATTEMPTS + 3, &office), None);
        assert_eq!(after(1000, &office), Some(limits::OFFICE_WAITS_MAX));
    }

    #[test]
    fn one_network_counts_as_one_and_success_takes_only_itself_back() {
        assert_eq!(of("2001:db8::1"), of("2001:db8::2:3"));
        assert_eq!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:1::1"));
        assert_eq!(of("::ffff:10.0.0.1"), of("10.0.0.1"));
        let now = tasks::now();
        let mut attempts = Attempts::default();
        for _ in 0..100 {
            attempts.failed(of("10.0.0.1"), now);
        }
        let before = attempts.failed(of("10.0.0.1"), now);
        attempts.succeeded(&of("10.0.0.1"), now, before);
        assert!(attempts.wait(&of("10.0.0.1"), now).is_some());
        let before = attempts.failed(of("10.0.0.2"), now);
        attempts.succeeded(&of("10.0.0.2"), now, before);
        assert!(!attempts.0.contains_key(&of("10.0.0.2")));
    }

    #[test]
    fn only_so_many_are_remembered_and_the_worst_among_them() {
        let now = tasks::now();
        let mut attempts = Attempts::default();
        let worst = of("10.0.0.1");
        for _ in 0..10 {
            attempts.failed(worst.clone(), now);
        }
        for number in 0..limits::ATTEMPTS_KEPT + 10 {
            attempts.failed(Of::Here(number.to_string()), now);
        }
        assert_eq!(attempts.0.len(), limits::ATTEMPTS_KEPT);
        assert!(attempts.wait(&worst, now).is_some());
    }
}
