//! Errors of cluster operations, each with advice for the administrator.

use cluster::Refusal;
use node::admit::AdmitError;
use node::member::AskError;
use node::trust::{MakeError, Purpose, TokenError};

/// Why a cluster operation was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The host's key or its witness store cannot be used.
    #[error("{0}")]
    NoIdentity(String),
    /// The identity that stands in for a damaged one cannot be created either.
    #[error("{0}")]
    NoTemporaryIdentity(String),
    /// The host is not a node.
    #[error("this host is no node of a cluster")]
    NotANode,
    /// The host is a node, but cannot open its cluster store. Holds the reason.
    #[error("this node does not take part in its cluster")]
    NotParticipating(String),
    /// The host listens on no address for other hosts.
    #[error("other machines cannot reach this host")]
    NotListening,
    /// A one-time token cannot be created.
    #[error(transparent)]
    MakeToken(MakeError),
    /// A token cannot be parsed. Holds the purpose that it should have.
    #[error("{0}")]
    InvalidToken(TokenError, Purpose),
    /// A token was created for another purpose.
    #[error("this token is for `{found}`, not for `{wanted}`")]
    WrongPurpose {
        /// The token's purpose.
        found: Purpose,
        /// The purpose that the operation needs.
        wanted: Purpose,
    },
    /// The host that created a token did not answer, or refused the token.
    #[error(transparent)]
    Unreachable(AdmitError),
    /// A cluster address has no prefix length or is malformed.
    #[error("{0} is no address with a prefix")]
    InvalidAddress(String),
    /// The first node could not be started. Holds the reason.
    #[error("the cluster was not made")]
    NotCreated(String),
    /// The cluster has no node with this name.
    #[error("there is no node {0}")]
    UnknownNode(String),
    /// The node is down, and the eviction was not forced.
    #[error("{0} does not answer")]
    NodeDown(String),
    /// The stored fingerprint of this member cannot be parsed.
    #[error("what is noted of {0} cannot be read")]
    UnreadableMember(String),
    /// The cluster has no witness.
    #[error("the cluster has no witness")]
    NoWitness,
    /// These roles are running, and the operation was not forced.
    #[error("these roles run: {}", .0.join(", "))]
    RolesRunning(Vec<String>),
    /// The confirmation is not the cluster's name. Holds the name.
    #[error("this is the cluster {0}")]
    NotConfirmed(String),
    /// Quorum cannot be forced while the cluster has one.
    #[error("the cluster has a quorum: nothing is to be forced")]
    HasQuorum,
    /// The cluster refused a command or could not commit it.
    #[error(transparent)]
    Command(#[from] AskError),
}

impl Error {
    /// The underlying reason, where the message does not include it.
    pub fn detail(&self) -> Option<&str> {
        match self {
            Self::NotParticipating(reason) | Self::NotCreated(reason) => Some(reason),
            _ => None,
        }
    }

    /// What the administrator should do.
    pub fn next_step(&self) -> String {
        let advice = match self {
            Self::InvalidToken(_, wanted) | Self::WrongPurpose { wanted, .. } => {
                return format!("make one on that host: sanctum host token --for {wanted}");
            }
            Self::NoIdentity(_) => "put that right, then restart this service",
            Self::NoTemporaryIdentity(_) => "see whether /run is full",
            Self::NotANode => "ask on a node; to make a cluster here: sanctum cluster create",
            Self::NotParticipating(_) => {
                "mend that; or put it out of the cluster, `sanctum cluster forget`, and let it join anew"
            }
            Self::NotListening => {
                "say where, one address for each network: sanctum host listen ADDRESS…"
            }
            Self::MakeToken(MakeError::Nowhere) => {
                "let it listen, in each network: sanctum host listen ADDRESS [ADDRESS …]"
            }
            Self::MakeToken(MakeError::TooMany) => {
                "use one of them, or start this service anew: it forgets them"
            }
            Self::MakeToken(_) => "try again",
            Self::Unreachable(_) => {
                "see that the host runs and can be reached, and make a new token there"
            }
            Self::InvalidAddress(_) => "write it like 10.0.0.100/24",
            Self::NotCreated(_) => "nothing was changed; mend what is named above and repeat",
            Self::UnknownNode(_) => "list them: sanctum cluster status",
            Self::NodeDown(_) => {
                "to put it out all the same: --force; it has to forget the cluster when it is back"
            }
            Self::UnreadableMember(_) => "see the log",
            Self::NoWitness => "nothing is to be done",
            Self::RolesRunning(_) => {
                "stop them first (sanctum cluster role stop), or end them with it: --force"
            }
            Self::NotConfirmed(_) => "repeat its name to confirm",
            Self::HasQuorum => "see how it stands: sanctum cluster status",
            Self::Command(error) => command_advice(error),
        };
        advice.to_owned()
    }
}

const fn command_advice(error: &AskError) -> &'static str {
    match error {
        AskError::Refused(Refusal::Unknown { .. }) => "list what there is: sanctum cluster status",
        AskError::Refused(Refusal::Exists { .. }) => "choose another name",
        AskError::Refused(Refusal::Needed { .. }) => "end that use first",
        AskError::Refused(Refusal::Changed) => "look at it again, then repeat your change",
        AskError::Refused(Refusal::Stale { .. }) => "look at it again: sanctum cluster status",
        AskError::Refused(_) => "correct what is named above",
        AskError::Failed(_) | AskError::Form => {
            "see whether most voters are there: sanctum cluster status"
        }
    }
}
