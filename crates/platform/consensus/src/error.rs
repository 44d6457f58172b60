//! What can go wrong for a caller, and whether its command may have taken effect.

use crate::VoterId;
use crate::store::StoreError;

/// Why a voter has ended its part. It stays so until it is started again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The store failed. What it holds then is not known.
    #[error("the cluster database failed: {0}")]
    Store(String),
    /// Peers remember newer changes of the store than it has itself.
    #[error(
        "this member's cluster database was restored from a backup or copied: remove the member, run `sanctum \
         cluster forget` on it, and add it again"
    )]
    Restored,
    /// The state machine or the engine panicked, or the engine gave up.
    #[error("the cluster database service stopped unexpectedly: {0}")]
    Engine(String),
    /// It was told to.
    #[error("the cluster database service was stopped")]
    Stopped,
}

/// Why a voter did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The engine refused its settings, its log or its snapshot.
    #[error("cannot start the cluster database service: {0}")]
    Engine(String),
}

/// Why a proposal has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Longer than [`COMMAND_BYTES_MAX`](crate::limits::COMMAND_BYTES_MAX).
    #[error("the cluster command is too large ({length} bytes)")]
    TooLong {
        /// How long it is.
        length: usize,
    },
    /// Nobody took it. It has not been done and will not be.
    #[error(
        "the change was not made: no cluster leader is available, which usually means that quorum is lost"
    )]
    NotTaken,
    /// It was taken, and the answer was lost. It may have been done, may be done later, or never.
    #[error(
        "the cluster leader did not confirm the change: check whether it was applied before you repeat it"
    )]
    Unknown,
    /// This voter has ended its part. As for [`Unknown`](Self::Unknown).
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// Why nothing can be said of the present state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader with a quorum was found in time.
    #[error("cannot read the current cluster state: no leader with quorum responded")]
    NoQuorum,
    /// This voter has ended its part.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// Why the members or the leader were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Only the leader changes members.
    #[error("this member is not the cluster leader (current leader: {})", match leader {
        Some(leader) => leader.to_string(),
        None => "none".to_owned(),
    })]
    NotLeader {
        /// Who does, as far as is known.
        leader: Option<VoterId>,
    },
    /// Another change is not committed yet.
    #[error("another membership change is in progress: try again when it has finished")]
    Changing,
    /// There is a cluster already.
    #[error("this database already belongs to a cluster")]
    Founded,
    /// The members would not make a cluster.
    #[error("{what}")]
    Senseless {
        /// Why not.
        what: &'static str,
    },
    /// It was not committed in time. It may yet be.
    #[error(
        "the membership change timed out: check `sanctum cluster status`, and repeat the change if needed"
    )]
    Unknown,
    /// This voter has ended its part.
    #[error(transparent)]
    Failed(#[from] Failure),
}
