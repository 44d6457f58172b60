//! What can go wrong for a caller, and whether its command may have taken effect.

use crate::VoterId;
use crate::store::StoreError;

/// Why a voter has ended its part. It stays so until it is started again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The store failed. What it holds then is not known.
    #[error("the voter's store failed: {0}")]
    Store(String),
    /// Peers remember newer changes of the store than it has itself.
    #[error(
        "the voter's store was restored or copied: remove it, make a new one and join the cluster"
    )]
    Restored,
    /// The state machine or the engine panicked, or the engine gave up.
    #[error("the voter ended by itself: {0}")]
    Engine(String),
    /// It was told to.
    #[error("the voter was stopped")]
    Stopped,
}

/// Why a voter did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The engine refused its settings, its log or its snapshot.
    #[error("the voter cannot start: {0}")]
    Engine(String),
}

/// Why a proposal has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Longer than [`COMMAND_BYTES_MAX`](crate::limits::COMMAND_BYTES_MAX).
    #[error("the command has {length} bytes, which is too long")]
    TooLong {
        /// How long it is.
        length: usize,
    },
    /// Nobody took it. It has not been done and will not be.
    #[error("no leader took the command: is there a quorum?")]
    NotTaken,
    /// It was taken, and the answer was lost. It may have been done, may be done later, or never.
    #[error("the command was taken and its answer lost: look whether it was done")]
    Unknown,
    /// This voter has ended its part. As for [`Unknown`](Self::Unknown).
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// Why nothing can be said of the present state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader with a quorum was found in time.
    #[error("no leader with a quorum answered: the present state is not known")]
    NoQuorum,
    /// This voter has ended its part.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// Why the members or the leader were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Only the leader changes members.
    #[error("this voter does not lead: ask {}", match leader {
        Some(leader) => leader.to_string(),
        None => "again, there is no leader now".to_owned(),
    })]
    NotLeader {
        /// Who does, as far as is known.
        leader: Option<VoterId>,
    },
    /// Another change is not committed yet.
    #[error("another change of the members is under way: wait for it")]
    Changing,
    /// There is a cluster already.
    #[error("this store belongs to a cluster already")]
    Founded,
    /// The members would not make a cluster.
    #[error("{what}")]
    Senseless {
        /// Why not.
        what: &'static str,
    },
    /// It was not committed in time. It may yet be.
    #[error("the change was not committed in time: look at the members, and repeat it")]
    Unknown,
    /// This voter has ended its part.
    #[error(transparent)]
    Failed(#[from] Failure),
}
