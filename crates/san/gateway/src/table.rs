//! The group's table: JSON records in one key-value object, read at once and changed by compare-and-set.
//!
//! | Key | Record |
//! |---|---|
//! | `member.INSTANCE` | [`Member`] |
//! | `owner.LUN` | [`Owner`] |
//! | `gateway.NAME` | [`Gateway`] |
//! | `policy` | [`Policy`] |
//!
//! Unknown keys and fields are ignored, so that gateways can be upgraded one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The stored form of a table.
pub type Records = BTreeMap<String, Vec<u8>>;

/// An instance: one connection of a gateway to the storage. Its name is the address by which it is fenced, and is
/// never used again.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Member {
    /// The gateway's name.
    pub name: String,
    /// The gateway's number.
    pub number: u16,
    /// Counts heartbeats.
    pub beat: u64,
    /// How much longer than usual the lease of this heartbeat is.
    pub extension: Duration,
    /// Another instance has declared it dead. The record is removed once the instance is fenced.
    pub evicted: bool,
    /// It accepts LUNs.
    pub active: bool,
    /// It has been up long enough for automatic moves.
    pub settled: bool,
    /// It has not reached any peer for a while.
    pub isolated: bool,
    /// Its sessions with shared targets.
    pub sessions: usize,
    /// A checksum of the LUNs in its settings.
    pub luns: u64,
    /// The LUNs that it could not open recently.
    pub failed: BTreeSet<String>,
    /// It sends heartbeats only with the current group secret. Release 30bc503b does not check that.
    #[serde(default)]
    pub checks_secret: bool,
    /// It cannot apply the shared settings.
    #[serde(default)]
    pub lagging: bool,
}

/// The owner of a LUN. The LUN is free if the instance is not a member.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Owner {
    /// The owning instance.
    pub instance: String,
    /// Rises with each claim.
    pub epoch: u64,
    /// The gateway that the LUN returns to after a failure or a drain.
    pub home: String,
}

/// A gateway of the group, whether it is up or not.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Gateway {
    /// Its number.
    pub number: u16,
    /// Its release.
    pub version: String,
    /// Addresses of its peer link.
    pub addresses: Vec<SocketAddr>,
    /// Name, address and portal group of each enabled portal.
    pub portals: Vec<(String, SocketAddr, u16)>,
    /// URLs of its console.
    pub management: Vec<String>,
}

/// What administrators have decided about placement.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Policy {
    /// Gateways that own LUNs only if no other gateway can.
    pub drained: BTreeSet<String>,
    /// The preferred gateway of a LUN.
    pub pins: BTreeMap<String, String>,
}

/// A decoded table.
#[derive(Clone, Debug, Default)]
pub struct Table {
    /// By instance.
    pub members: BTreeMap<String, Member>,
    /// By LUN.
    pub owners: BTreeMap<String, Owner>,
    /// By name.
    pub gateways: BTreeMap<String, Gateway>,
    /// Placement decisions.
    pub policy: Policy,
    /// The instances of removed hosts. Not stored.
    pub(crate) removed: BTreeSet<String>,
    records: Records,
}

/// An atomic change that applies only if all expectations hold.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Transaction {
    /// Keys with their expected values; empty for an absent key.
    pub expect: Vec<(String, Vec<u8>)>,
    /// Keys to write.
    pub set: Vec<(String, Vec<u8>)>,
    /// Keys to delete.
    pub remove: Vec<String>,
}

impl Transaction {
    /// Replaces the value `old` of a key.
    pub(crate) fn swap(key: String, old: Vec<u8>, new: &impl Serialize) -> Self {
        Self {
            expect: vec![(key.clone(), old)],
            set: vec![(key, encode(new))],
            remove: Vec::new(),
        }
    }
}

impl Table {
    /// Decodes the stored records.
    ///
    /// # Errors
    /// [`Error::Record`].
    pub fn decode(records: Records) -> Result<Self, Error> {
        let policy = records.get("policy").map(|value| decode("policy", value));
        Ok(Self {
            members: section(&records, "member.")?,
            owners: section(&records, "owner.")?,
            gateways: section(&records, "gateway.")?,
            policy: policy.transpose()?.unwrap_or_default(),
            removed: BTreeSet::new(),
            records,
        })
    }

    /// The member that owns a LUN.
    #[must_use]
    pub fn owner_of(&self, lun: &str) -> Option<&Member> {
        self.members.get(&self.owners.get(lun)?.instance)
    }

    /// The active instance of a gateway.
    #[must_use]
    pub fn active(&self, name: &str) -> Option<&Member> {
        self.members
            .values()
            .find(|member| member.name == name && member.active)
    }

    /// Replaces a record, unless it has changed since this table was read.
    pub(crate) fn replace(&self, key: String, new: &impl Serialize) -> Transaction {
        let old = self.records.get(&key).cloned().unwrap_or_default();
        Transaction::swap(key, old, new)
    }

    /// Deletes a record, unless it has changed since this table was read.
    pub(crate) fn delete(&self, key: String) -> Transaction {
        let old = self.records.get(&key).cloned().unwrap_or_default();
        Transaction {
            expect: vec![(key.clone(), old)],
            set: Vec::new(),
            remove: vec![key],
        }
    }
}

fn section<T: DeserializeOwned>(
    records: &Records,
    prefix: &str,
) -> Result<BTreeMap<String, T>, Error> {
    let mut section = BTreeMap::new();
    for (key, value) in records {
        if let Some(name) = key.strip_prefix(prefix) {
            section.insert(name.to_owned(), decode(key, value)?);
        }
    }
    Ok(section)
}

pub(crate) fn decode<T: DeserializeOwned>(key: &str, value: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(value).map_err(|_| Error::Record(key.to_owned()))
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("records have only string keys")
}
