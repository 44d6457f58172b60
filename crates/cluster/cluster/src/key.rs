//! Keys of persistent reservations: who wrote them, from 64 bits.
//!
//! `tag (16) | node (16) | epoch (32)`, the most significant first. The tag says whose cluster it is, so
//! that a stranger's key is known as one and never cleared as ours.

use consensus_types::ClusterId;

use crate::model::{Epoch, NodeId};

/// The mark of a cluster's keys; never 0, so that no key is 0 (which would mean "not registered").
#[must_use]
pub fn tag(cluster: ClusterId) -> u16 {
    let folded = (0..8).fold(0, |tag, part| {
        let word = cluster.0 >> (16 * part) & 0xffff;
        tag ^ u16::try_from(word).unwrap_or_default()
    });
    folded.max(1)
}

/// The key that a node registers for a placement.
#[must_use]
pub fn key(tag: u16, node: NodeId, epoch: Epoch) -> u64 {
    u64::from(tag) << 48 | u64::from(node.0) << 32 | u64::from(epoch.0)
}

/// Tag, node and epoch of a key.
#[must_use]
pub fn parse(key: u64) -> (u16, NodeId, Epoch) {
    let part = |shift: u32| u16::try_from(key >> shift & 0xffff).unwrap_or_default();
    let epoch = u32::try_from(key & 0xffff_ffff).unwrap_or_default();
    (part(48), NodeId(part(32)), Epoch(epoch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_says_who_wrote_it() {
        let made = key(0xabcd, NodeId(7), Epoch(0x0102_0304));
        assert_eq!(made, 0xabcd_0007_0102_0304);
        assert_eq!(parse(made), (0xabcd, NodeId(7), Epoch(0x0102_0304)));
        assert_eq!(parse(u64::MAX), (0xffff, NodeId(0xffff), Epoch(u32::MAX)));
    }

    #[test]
    fn a_tag_is_never_zero() {
        assert_eq!(tag(ClusterId(0)), 1);
        assert_eq!(tag(ClusterId(0x1234_0000_0000_0000_0000_0000_0000_1234)), 1);
        assert_eq!(
            tag(ClusterId(0x8000_0000_0000_0000_0000_0000_0000_0001)),
            0x8001
        );
    }
}
