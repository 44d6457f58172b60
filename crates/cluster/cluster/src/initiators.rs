//! The iSCSI initiator names of nodes and VMs.
//!
//! A SAN fences by initiator name. A former node may still run its guests, so a host that takes its place, or the same
//! host after it joins again, must not have its name.

use consensus_types::VoterId;
use serde::{Deserialize, Serialize};

use crate::model::Epoch;

/// A random number that a host gets when it joins a cluster, and keeps until it leaves.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct MembershipId(u64);

impl From<VoterId> for MembershipId {
    fn from(first_voter: VoterId) -> Self {
        Self(first_voter.0 & 0xffff_ffff_ffff)
    }
}

/// The name of a node. The node that created the cluster, and nodes that joined with an earlier release, have no
/// membership ID.
#[must_use]
pub fn initiator_name(
    cluster: &str,
    node: &str,
    membership: Option<MembershipId>,
    restored_at: Option<Epoch>,
) -> String {
    let name = format!("{}{}", initiator_prefix(cluster), node.to_lowercase());
    match (membership, restored_at) {
        (Some(MembershipId(id)), _) => format!("{name}.m{id:012x}"),
        (None, Some(epoch)) => format!("{name}.r{epoch}"),
        (None, None) => name,
    }
}

/// The start of all names of a cluster. A SAN admits the cluster by it.
#[must_use]
pub fn initiator_prefix(cluster: &str) -> String {
    format!("iqn.2026-11.local.sanctum:cluster.{cluster}.")
}

/// The name with which a VM logs in to one LUN itself. `node` is its node's initiator name.
#[must_use]
pub fn machine_name(node: &str, identity: &str, lun: u16) -> String {
    format!("{node}.{}.{lun}", identity.to_lowercase())
}

/// The pattern for access rules that matches the names of all VMs of a cluster for a LUN.
#[must_use]
pub fn machine_names(cluster: &str, lun: u16) -> String {
    let any = "????????-????-????-????-????????????";
    machine_name(&format!("{}*", initiator_prefix(cluster)), any, lun)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_nodes_keep_their_names() {
        let name = |restored_at| initiator_name("c", "Node1", None, restored_at);
        assert_eq!(name(None), "iqn.2026-11.local.sanctum:cluster.c.node1");
        assert_eq!(
            name(Some(Epoch(7))),
            "iqn.2026-11.local.sanctum:cluster.c.node1.r7"
        );
    }

    #[test]
    fn the_longest_name_fits_the_223_bytes_of_iscsi() {
        let (cluster, node) = ("c".repeat(32), "n".repeat(crate::limits::NAME_BYTES_MAX));
        let node = initiator_name(&cluster, &node, Some(VoterId(u64::MAX).into()), None);
        assert!(machine_name(&node, &"u".repeat(36), u16::MAX).len() <= 223);
    }
}
