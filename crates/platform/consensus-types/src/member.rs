//! Identities of clusters and voters, and the membership of a cluster.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The identity of a cluster, drawn when it is founded.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u128);

/// The identity of a voter: that of its *store*, drawn when the store is made, never used again.
///
/// A host whose store was lost comes back with another one. So a store that has forgotten what it
/// promised cannot vote under the old name.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VoterId(pub u64);

impl ClusterId {
    /// A new one.
    #[must_use]
    pub fn random() -> Self {
        Self(fastrand::u128(..))
    }
}

impl VoterId {
    /// A new one.
    #[must_use]
    pub fn random() -> Self {
        Self(fastrand::u64(1..))
    }
}

impl From<u64> for VoterId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Whose store this is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The cluster that it belongs to, or will join.
    pub cluster: ClusterId,
    /// The voter that it makes.
    pub voter: VoterId,
}

/// What the membership says of a member. It is replicated; the engine reads only `witness`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name that people know it by.
    pub name: String,
    /// Where the transport finds it.
    pub address: String,
    /// It votes and keeps the log, but leads only while nobody else can.
    pub witness: bool,
}

/// The members of a cluster as this voter knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Those whose votes count.
    pub voters: Vec<(VoterId, Member)>,
    /// Those that only receive.
    pub learners: Vec<(VoterId, Member)>,
    /// A change is half way: both the old and the new voters decide.
    pub changing: bool,
}

impl Members {
    /// What is known of a member.
    #[must_use]
    pub fn find(&self, id: VoterId) -> Option<&Member> {
        let mut all = self.voters.iter().chain(&self.learners);
        all.find(|(each, _)| *each == id).map(|(_, member)| member)
    }

    /// Whether its vote counts.
    #[must_use]
    pub fn is_voter(&self, id: VoterId) -> bool {
        self.voters.iter().any(|(each, _)| *each == id)
    }
}
