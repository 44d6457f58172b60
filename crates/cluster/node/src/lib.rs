//! A host as a member of a failover cluster: voter, links, heartbeats, roles.

#![forbid(unsafe_code)]

mod addresses;
pub mod admit;
pub mod beat;
pub mod connector;
mod devices;
pub mod disk_witness;
mod gateways;
pub mod guests;
pub mod home;
pub mod inspect;
pub mod jobs;
mod leader;
mod leftovers;
pub mod limits;
pub mod links;
pub mod member;
mod moves;
mod networks;
pub mod node;
mod once;
pub mod pool;
mod portals;
pub mod pulse;
pub mod reach;
pub mod records;
pub mod roster;
pub mod route;
mod runner;
mod shutdown;
pub mod site;
mod uplinks;
pub mod wire;
pub mod witness;

pub use once::Once;
pub use resource::is_host_stopping;
/// Words that whoever wires a node needs.
pub use {consensus, net, trust};

/// A number that cannot be guessed.
fn random() -> u64 {
    random_batches::<1>()()
}

/// Draws such numbers `N` at a time, because each call of the generator has a high fixed cost.
fn random_batches<const N: usize>() -> impl FnMut() -> u64 {
    let batches = std::iter::repeat_with(|| {
        let mut batch = [[0; 8]; N];
        // It fails only where the system has no entropy at all, and then TLS does not work either.
        let _ = aws_lc_rs::rand::fill(batch.as_flattened_mut());
        batch
    });
    let mut numbers = batches.flatten();
    move || numbers.next().map_or(0, u64::from_le_bytes)
}

/// The clock of everything here that is not tokio's.
#[expect(clippy::disallowed_methods, reason = "a service's one clock")]
#[must_use]
pub fn now() -> std::time::Instant {
    std::time::Instant::now()
}

/// Milliseconds since 1970. For people; nothing is decided by it but windows of hours.
#[expect(clippy::disallowed_methods, reason = "a service's one clock")]
#[must_use]
pub fn clock() -> cluster::model::Millis {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |time| {
        u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
    })
}

/// The time until the wall clock is next at a multiple of `period`. Whatever the clock does, that is at most one period.
///
/// Periodic messages that all hosts send at the same time cost each receiver one wake-up instead of one for each sender.
#[must_use]
pub fn until_shared_tick(period: std::time::Duration) -> std::time::Duration {
    let period = u64::try_from(period.as_millis()).unwrap_or(1).max(1);
    std::time::Duration::from_millis(period - clock() % period)
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_do_not_repeat_across_batches() {
        let numbers = std::iter::repeat_with(super::random_batches::<4>()).take(10);
        assert_eq!(std::collections::BTreeSet::from_iter(numbers).len(), 10);
    }
}
