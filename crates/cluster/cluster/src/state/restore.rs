//! The cluster database as it is saved in a backup, and as it is restored.

use std::collections::{BTreeMap, VecDeque};

use super::{CORE, Standing, State};
use crate::FEATURE_LEVEL;
use crate::model::{Epoch, Life, Node, NodeWish};

/// Epochs that a restore skips. A surviving node of the old cluster uses one for each attempt to take a disk, and
/// must never catch up.
const EPOCH_GAP: u32 = 1 << 22;

/// A backup counts as at most this old (8 years), so that a wrong clock cannot use up the epochs.
const AGE_SECONDS_MAX: u32 = 1 << 28;

impl Node {
    /// Whether the node is known only from a backup. The next host with its name takes its place.
    #[must_use]
    pub const fn is_vacant(&self) -> bool {
        self.host.is_empty()
    }
}

impl State {
    /// The database without its run-time state. Fields that are not named here are configuration.
    #[must_use]
    pub fn for_backup(mut self) -> Self {
        self.records.retain(|name, _| !name.ends_with("-state"));
        if let Some(storage) = &mut self.storage {
            storage
                .status
                .values_mut()
                .for_each(|status| *status = crate::storage::Status::default());
            storage.progress = crate::storage::Progress::default();
        }
        // Repeating a rollback that was completed after the backup would destroy newer data.
        let marked = Vec::from_iter(
            self.roles
                .keys()
                .filter(|role| self.check_rollback(role, "").is_err())
                .cloned(),
        );
        for volume in self
            .disks
            .values_mut()
            .filter_map(|disk| disk.volume.as_mut())
        {
            volume.rollback = None;
        }
        for (name, standing) in &mut self.roles {
            if marked.contains(name) {
                standing.role.wish = crate::model::Wish::Offline;
            }
            *standing = Standing {
                role: standing.wanted().into_owned(),
                maintenance: standing.maintenance,
                labels: std::mem::take(&mut standing.labels),
                temporary: standing.temporary.take(),
                stopped: std::mem::take(&mut standing.stopped),
                ..Standing::default()
            };
        }
        Self {
            // An operation may be committed after the backup. A restored intent would delete its disks.
            intents: BTreeMap::new(),
            witness_lost: false,
            lost_paths: BTreeMap::new(),
            short_of_room: false,
            link_faults: BTreeMap::new(),
            leftovers: BTreeMap::new(),
            events: VecDeque::new(),
            journeys: VecDeque::new(),
            ..self
        }
    }

    /// Turns a backup into a database without voters, in which every node is vacant. `None` if no epochs are left.
    ///
    /// `seen` is the highest epoch that the SANs and the witness report. Third-party arrays report none, so one
    /// epoch is also assumed for each second of the backup's age.
    #[must_use]
    pub fn restored(mut self, seen: Epoch, age_seconds: u32) -> Option<Self> {
        let assumed = self.epoch.0.checked_add(age_seconds.min(AGE_SECONDS_MAX))?;
        self.epoch = Epoch(assumed.max(seen.0).checked_add(EPOCH_GAP)?);
        self.restored_at = Some(self.epoch);
        // A VM may have run since its memory was saved. An unused change number makes it discard that memory.
        self.changes = self.changes.saturating_add(self.epoch.0.into());
        for (name, standing) in &mut self.roles {
            // As after the loss of its node, a role in maintenance mode stays down.
            standing.suspended = standing.maintenance || self.maintenance && name != CORE;
            standing.memory_since = standing.role.memory_disk().map_or(0, |_| self.changes);
        }
        // Earlier releases cannot fill a vacant node.
        self.settings.feature_level = FEATURE_LEVEL;
        let mut certificates = Vec::new();
        for node in self.nodes.values_mut() {
            certificates.push(std::mem::take(&mut node.certificate));
            node.host.clear();
            node.addresses.clear();
            node.losses.clear();
            node.life = Life::Down;
            node.wish = NodeWish::Active;
            node.feature_level = FEATURE_LEVEL;
        }
        self.helpers.retain(|name, helper| {
            if helper.voter.take().is_some() {
                certificates.append(&mut helper.certificates);
            }
            let mut disks = self.disks.values();
            self.site
                .as_ref()
                .is_some_and(|site| site.services.contains_key(name))
                || disks.any(|disk| disk.is_on(name))
                || self.pools.values().any(|pool| pool.sans.contains(name))
        });
        self.bar(&certificates);
        self.forget_disk_witness();
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::NodeId;
    use crate::{Answer, Command, testing};

    #[test]
    fn a_host_with_a_new_key_takes_the_place_of_its_name() {
        let mut state = testing::cluster(2).restored(Epoch(0), 0).unwrap();
        assert!(state.is_barred("certificate 2"));
        let add = |key| Command::AddNode {
            node: Box::new(Node {
                name: "n2".to_owned(),
                ..testing::node(key)
            }),
        };
        assert!(!state.is_taken("n2", "new key"));
        let node = NodeId(2);
        assert_eq!(state.apply(0, &add(7)), Ok(Answer::Node { node }));
        assert!(state.apply(0, &add(8)).is_err());
        assert!(state.nodes[&NodeId(1)].is_vacant());
    }

    #[test]
    fn the_epoch_exceeds_every_epoch_used_since_the_backup() {
        let epoch = |seen, age| Some(testing::cluster(1).restored(Epoch(seen), age)?.epoch.0);
        assert_eq!(epoch(9_000_000, 60), Some(9_000_000 + EPOCH_GAP));
        assert!(epoch(0, 120) > epoch(0, 60));
        assert!(epoch(0, u32::MAX).unwrap() < u32::MAX / 8);
        assert_eq!(epoch(u32::MAX - 1, 0), None);
    }

    #[test]
    fn roles_in_maintenance_mode_stay_down() {
        let mut state = testing::cluster(1);
        state.roles.entry("db".to_owned()).or_default().maintenance = true;
        state.roles.entry("web".to_owned()).or_default();
        let roles = state.for_backup().restored(Epoch(0), 0).unwrap().roles;
        assert!(!roles["db"].wants_owner() && roles["web"].wants_owner());
    }

    #[test]
    fn a_backup_omits_run_time_records() {
        let mut state = testing::cluster(1);
        state.set_record("alerts", 0, "x").unwrap();
        state.set_record("alerts-state", 0, "x").unwrap();
        assert!(state.for_backup().records.keys().eq(["alerts"]));
    }
}
