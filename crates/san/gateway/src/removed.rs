//! Keeps the LUNs away from removed hosts that run release 30bc503b, which sends heartbeats without the group secret.
//!
//! Such a host reconnects after each eviction, and each eviction adds a blocklist entry. So it is evicted only while
//! it holds a LUN, or the name or number of a gateway.

use std::collections::BTreeSet;
use std::time::Instant;

use san_config::Ceph;

use crate::group::{Group, State, now};
use crate::limits::LEASE;
use crate::table::{Member, Table, Transaction};

impl Table {
    /// Treats the older release's instances as inactive, unless their gateway is `allowed`, and hides their portals.
    pub(crate) fn exclude_removed(&mut self, allowed: &BTreeSet<String>) {
        let current = self.members.values().filter(|it| it.checks_secret);
        let current = BTreeSet::from_iter(current.map(|it| it.name.clone()));
        for (instance, member) in &mut self.members {
            if !member.checks_secret && !allowed.contains(&member.name) {
                member.active = false;
                self.removed.insert(instance.clone());
                if !current.contains(&member.name) {
                    self.gateways.remove(&member.name);
                }
            }
        }
    }

    fn removed_members(&self) -> impl Iterator<Item = (&String, &Member)> {
        self.members
            .iter()
            .filter(|(instance, _)| self.removed.contains(*instance))
    }
}

impl State {
    fn is_owner(&self, instance: &str) -> bool {
        let mut owners = self.table.owners.iter();
        owners.any(|(id, owner)| owner.instance == instance && self.luns.contains_key(id))
    }

    /// The evictions that are due. `waiting` is this gateway, if another instance has its name or number.
    pub(crate) fn evict_removed(&self, waiting: Option<&Ceph>) -> Vec<Transaction> {
        let mut changes = Vec::new();
        for (instance, member) in self.table.removed_members() {
            let blocks =
                waiting.is_some_and(|own| own.name == member.name || own.number == member.number);
            if !member.evicted && (blocks || self.is_owner(instance)) {
                let evicted = Member {
                    evicted: true,
                    ..member.clone()
                };
                changes.push(self.table.replace(format!("member.{instance}"), &evicted));
            }
        }
        changes
    }

    /// When the leases of removed owners end, if they were evicted just now.
    pub(crate) fn removed_lease(&self) -> Option<Instant> {
        let owners = self
            .table
            .removed_members()
            .filter(|(instance, _)| self.is_owner(instance));
        owners
            .map(|(_, member)| now() + LEASE + member.extension)
            .max()
    }
}

impl Group {
    /// Names the gateways that may run release 30bc503b. `None` allows all.
    pub fn allow_outdated(&self, gateways: Option<BTreeSet<String>>) {
        self.state.lock().outdated = gateways;
    }

    /// The gateway name and the Ceph client address of each removed host that sends heartbeats.
    pub fn removed_hosts(&self) -> Vec<(String, String)> {
        let state = self.state.lock();
        let running = state.table.removed_members().filter(|(_, it)| !it.evicted);
        running
            .map(|(instance, it)| (it.name.clone(), instance.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_host_of_an_older_release_gets_no_lun() {
        let mut table = Table::default();
        for name in ["current", "outdated", "removed"] {
            let member = Member {
                name: name.to_owned(),
                active: true,
                checks_secret: name == "current",
                ..Member::default()
            };
            table.members.insert(name.to_owned(), member);
        }
        table.exclude_removed(&["outdated".to_owned()].into());
        let places = crate::placement::place(&table, &["a", "b", "c"], 0);
        let owners = BTreeSet::from_iter(places.values().map(|it| it.instance.as_str()));
        assert_eq!(owners, ["current", "outdated"].into());
    }
}
