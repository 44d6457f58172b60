//! Starts a new cluster from an existing state, such as a backup.

use std::collections::{BTreeMap, BTreeSet};

use openraft::Membership;
use openraft::vote::RaftLeaderId;

use super::tables::Writing;
use super::{Lasting, Store, StoreError};
use crate::engine::{LogId, SnapshotMeta, StoredMembership, Vote};
use crate::machine::Image;
use crate::{Member, StateMachine};

impl Store {
    /// Makes a newly created store the only voter of a cluster whose state is `machine`. The state is stored as a
    /// snapshot in one transaction, so it can be larger than a command. Waits for the disk.
    pub fn seed(&self, member: Member, machine: &impl StateMachine) -> Result<(), StoreError> {
        let voter = self.identity().voter;
        let voters = vec![BTreeSet::from([voter])];
        let membership = Membership::new(voters, BTreeMap::from([(voter, member)]));
        let membership = membership.map_err(|_| StoreError::Damaged { what: "membership" })?;
        let vote = Vote::new(1, voter);
        let last = LogId::new(vote.leader_id.to_committed(), 1);
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), membership),
        };
        let image = Image {
            version: machine.version(),
            bytes: machine.snapshot().into(),
        };
        let write = |writing: &mut Writing| {
            writing.snapshot(&meta, &image)?;
            // Without a log, new members receive the snapshot.
            writing.purge(last)?;
            writing.vote(&vote)
        };
        self.inner.change(write, Lasting::Now).map(drop)
    }
}
