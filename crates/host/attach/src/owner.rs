//! Disks that one host of a cluster at a time may write: whose a reservation key is, and what to do
//! about the keys that are found.
//!
//! # The rule
//!
//! Each owner has an *epoch*, a number that the cluster raises whenever it gives a disk to a host. It is
//! part of the key that the owner registers. Who claims a disk registers first and looks at the keys
//! after that, again and again until there is nothing left to do:
//!
//! | what is there | what happens |
//! |---|---|
//! | a key that is not of this cluster | refused, and told who it is; nothing is taken from strangers |
//! | a higher epoch | refused: this claim is late; its own registration is taken back. Not at a SAN with a gate, see below |
//! | lower epochs | PREEMPT AND ABORT of exactly these keys |
//! | no reservation | RESERVE, Write Exclusive - Registrants Only |
//!
//! Two hosts that do so at once cannot miss each other. The unit carries out one PERSISTENT RESERVE OUT
//! after the other, and each host looks after its own registration stands: of the two, at least the one
//! that registered later sees the other's key. If that is the higher one, it preempts; if it is the lower
//! one, it goes back. A lower key that comes when the higher owner has looked for the last time finds that
//! owner's key, too, and goes back by itself; if it cannot, because its host has frozen or died between
//! the two steps, the owner takes it away as soon as it sees that PRGENERATION has changed. Nobody has
//! written under it: there is no block device before the claim stands, and the cluster was asked once
//! more.
//!
//! # Where the SAN has a gate
//!
//! It lets one host write, and a registration gives no right ([`scsi::epoch`]). So a host to which a virtual machine moves
//! registers before the disk is its own. Where nothing comes of that move, its key may stay, with an epoch that never was an
//! owner's: it is in nobody's way, and the next owner with a higher one takes it away. Who is late is told by the gate, which
//! lets it neither reserve nor write.

use std::fmt;

use scsi::client::Registrant;
use scsi::reservation::{Key, Type};
use serde::{Deserialize, Serialize};

use crate::limits;

/// The reservation that an owner holds: whoever is registered writes, everybody reads.
pub const KIND: Type = Type::WriteExclusiveRegistrantsOnly;

/// An owner of a disk, as its reservation key says it: 16 bits that stand for the cluster, never zero,
/// 16 of the node's number, 32 of the epoch; the first ones are the highest.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Owner(pub u64);

impl Owner {
    /// What stands for its cluster.
    #[must_use]
    pub const fn tag(self) -> u64 {
        self.0 >> 48
    }

    /// Its node's number.
    #[must_use]
    pub const fn node(self) -> u64 {
        (self.0 >> 32) & 0xffff
    }

    /// Its epoch.
    #[must_use]
    pub const fn epoch(self) -> u64 {
        self.0 & 0xffff_ffff
    }

    pub(crate) const fn key(self) -> Key {
        Key(self.0)
    }

    /// Whether a key is that of an earlier owner in the same cluster, and may be taken away.
    pub(crate) const fn follows(self, key: Key) -> bool {
        let other = Self(key.0);
        other.tag() == self.tag() && other.epoch() < self.epoch()
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} (epoch {})", self.node(), self.epoch())
    }
}

/// Why a cluster disk cannot be had, or be given up.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[error("{what}")]
pub struct Refusal {
    /// What failed.
    pub what: String,
    /// What to do.
    pub next_step: String,
    /// Trying again gives the same, until somebody does something.
    pub lasting: bool,
    /// Somebody else has taken the disk.
    #[serde(default)]
    pub taken: bool,
}

/// What there is to be done about the keys that a unit has. Each registration of our own paths comes
/// before it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Step {
    /// These keys are taken away.
    Preempt(Vec<Key>),
    /// The unit is reserved.
    Reserve,
    /// The cluster holds the reservation, and no earlier owner is registered.
    Nothing,
}

/// Who stands in the way for good. `gated`: the SAN has a gate, which has let this owner in.
#[must_use]
pub fn refusal(owner: Owner, told: &[Registrant], gated: bool) -> Option<Refusal> {
    let strangers: Vec<String> = told
        .iter()
        .filter(|entry| Owner(entry.key.0).tag() != owner.tag())
        .take(limits::STRANGERS_NAMED_MAX)
        .map(stranger)
        .collect();
    if !strangers.is_empty() {
        return Some(Refusal {
            what: format!(
                "a host outside this cluster is registered on the disk: {}",
                strangers.join(", ")
            ),
            next_step: "disconnect the disk on that host. If the host no longer exists, clear its registration with \
             `sg_persist --out --register --param-sark=1 DEVICE`, then `sg_persist --out --clear --param-rk=1 \
             DEVICE`"
                .to_owned(),
            lasting: true,
            taken: true,
        });
    }
    if gated {
        return None;
    }
    let others = told.iter().map(|entry| Owner(entry.key.0));
    let later = others
        .filter(|other| *other != owner && other.epoch() >= owner.epoch())
        .max_by_key(|other| other.epoch())?;
    Some(Refusal {
        what: format!("{owner} cannot reserve the disk: {later} now owns it"),
        next_step: "no action is needed: the cluster has moved the disk to another node".to_owned(),
        lasting: true,
        taken: false,
    })
}

fn stranger(entry: &Registrant) -> String {
    let who = entry.port.as_ref().map(|port| port.name.as_str());
    let who = who.unwrap_or("an unidentified initiator");
    let holds = match entry.holds {
        Some(kind) => format!(", which holds the reservation ({kind:?})"),
        None => String::new(),
    };
    format!("{who} with key {:#018x}{holds}", entry.key.0)
}

/// What comes next, where nobody stands in the way and our paths are registered.
#[must_use]
pub fn step(owner: Owner, told: &[Registrant]) -> Step {
    let mut olds: Vec<Key> = told
        .iter()
        .map(|entry| entry.key)
        .filter(|key| owner.follows(*key))
        .collect();
    olds.sort_unstable();
    olds.dedup();
    // Behind a gate, a later key of a canceled migration can hold it. Every registrant may write under that reservation too.
    let held =
        |entry: &Registrant| Owner(entry.key.0).tag() == owner.tag() && entry.holds == Some(KIND);
    match told.iter().any(held) {
        _ if !olds.is_empty() => Step::Preempt(olds),
        true => Step::Nothing,
        false => Step::Reserve,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const US: Owner = owner(7, 2, 10);

    const fn owner(tag: u64, node: u64, epoch: u64) -> Owner {
        Owner(tag << 48 | node << 32 | epoch)
    }

    fn entry(owner: Owner, holds: bool) -> Registrant {
        Registrant {
            key: owner.key(),
            port: None,
            target_port: None,
            holds: holds.then_some(KIND),
        }
    }

    #[test]
    fn a_key_says_whose_it_is() {
        assert_eq!((US.tag(), US.node(), US.epoch()), (7, 2, 10));
        assert_eq!(US.to_string(), "node 2 (epoch 10)");
    }

    #[test]
    fn older_owners_go_and_no_others() {
        let (ours, old, older) = (entry(US, false), owner(7, 1, 9), owner(7, 2, 3));
        let told = [
            entry(old, true),
            ours.clone(),
            entry(older, false),
            entry(old, false),
        ];
        assert_eq!(refusal(US, &told, false), None);
        let mut keys = vec![old.key(), older.key()];
        keys.sort_unstable();
        assert_eq!(step(US, &told), Step::Preempt(keys));
        assert_eq!(step(US, &[ours]), Step::Reserve);
        assert_eq!(step(US, &[entry(US, true)]), Step::Nothing);
    }

    #[test]
    fn later_owners_and_strangers_stay() {
        let told = [entry(US, true), entry(owner(7, 1, 11), false)];
        let later = refusal(US, &told, false);
        assert!(later.unwrap().what.contains("node 1 (epoch 11)"));
        // A machine was to move there.
        assert_eq!(refusal(US, &told, true), None);
        assert_eq!(step(US, &told), Step::Nothing);
        // That node's registration has inherited its earlier reservation.
        let inherited = [entry(US, false), entry(owner(7, 1, 11), true)];
        assert_eq!(step(US, &inherited), Step::Nothing);
        // Two of one epoch cannot be; where it is, neither goes on.
        assert!(refusal(US, &[entry(owner(7, 1, 10), false)], false).is_some());
        for (stranger, gated) in [(Owner(1), false), (owner(8, 2, 3), true)] {
            let refused = refusal(US, &[entry(stranger, true)], gated).unwrap();
            assert!(refused.lasting && refused.what.contains("outside this cluster"));
        }
    }
}
