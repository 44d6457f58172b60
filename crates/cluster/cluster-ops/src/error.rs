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
    #[error("this host is not a cluster node")]
    NotANode,
    /// The host is a node, but cannot open its cluster store. Holds the reason.
    #[error("this node cannot participate in its cluster")]
    NotParticipating(String),
    /// The host listens on no address for other hosts.
    #[error("this host has no listen address for other hosts")]
    NotListening,
    /// A one-time token cannot be created.
    #[error(transparent)]
    MakeToken(MakeError),
    /// A token cannot be parsed. Holds the purpose that it should have.
    #[error("{0}")]
    InvalidToken(TokenError, Purpose),
    /// A token was created for another purpose.
    #[error("this token was created for `{found}`, but a token for `{wanted}` is required")]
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
    #[error("invalid cluster address {0}: expected an IP address with a prefix length")]
    InvalidAddress(String),
    /// The first node could not be started. Holds the reason.
    #[error("cannot create the cluster")]
    NotCreated(String),
    /// The backup could not be restored on the first node. Holds the reason.
    #[error("cannot restore the cluster: {0}")]
    NotRestored(String),
    /// The service stopped during a workflow. Holds the changes since its start.
    #[error("the service stopped during the task; since its start, {0}")]
    Interrupted(String),
    /// The service stopped before a workflow's last step, and the cluster cannot be asked what has changed.
    #[error(
        "the service stopped before the task was complete; its steps so far may be in effect, and this node has no quorum to check them"
    )]
    InterruptedWithoutQuorum,
    /// The service stopped before the last step of this node's eviction or of the cluster's destruction.
    #[error(
        "the service stopped before the task was complete; every step has succeeded except the removal of the cluster's database from this host"
    )]
    DatabaseLeft,
    /// This host cannot take part in a restore.
    #[error("cannot restore the cluster: {0} is already a cluster node")]
    AlreadyNode(String),
    /// The cluster of a backup still runs. Holds the evidence.
    #[error("cannot restore the cluster while it is running: {0}")]
    StillRunning(String),
    /// The cluster of a backup may still run. Holds the reason for the doubt.
    #[error("cannot confirm that the old cluster has stopped: {0}")]
    StopUnconfirmed(String),
    /// The cluster has no node with this name.
    #[error("node {0} does not exist")]
    UnknownNode(String),
    /// The node is down, and the eviction was not forced.
    #[error("cannot evict {0}: the node is down")]
    NodeDown(String),
    /// The stored fingerprint of this member cannot be parsed.
    #[error("cannot read the stored fingerprint of member {0}")]
    UnreadableMember(String),
    /// The cluster has no witness.
    #[error("the cluster has no witness")]
    NoWitness,
    /// These roles are running, and the operation was not forced.
    #[error("cannot destroy the cluster while roles are running: {}", .0.join(", "))]
    RolesRunning(Vec<String>),
    /// The confirmation is not the cluster's name. Holds the name.
    #[error("the confirmation does not match the cluster name {0}")]
    NotConfirmed(String),
    /// Quorum cannot be forced while the cluster has one.
    #[error("cannot force quorum: the cluster already has quorum")]
    HasQuorum,
    /// The cluster is not a site.
    #[error("this cluster is not a site")]
    NotASite,
    /// The site has no such host or service. Holds its description.
    #[error("the site has no {0}")]
    NotInSite(String),
    /// A change of the site is refused. Holds the reason and the advice.
    #[error("{0}")]
    Site(String, &'static str),
    /// The cluster refused a command or could not commit it.
    #[error(transparent)]
    Command(#[from] AskError),
}

const WITHOUT_QUORUM: &str = "run `sanctum cluster status` on the other nodes; only if this node was evicted or the \
    cluster destroyed, run `sanctum cluster forget` here";
const AFTER_INTERRUPTION: &str = "compare the task's steps with `sanctum cluster status`, then make the missing changes. \
    To complete a host of a site, run `sanctum site prepare` on it, and `sanctum site add` with the new token. \
    On a removed node, run `sanctum cluster forget`; on a removed witness, add `--witness-of CLUSTER`";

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
            Self::InvalidToken(_, Purpose::Site)
            | Self::WrongPurpose {
                wanted: Purpose::Site,
                ..
            } => "run `sanctum site prepare` on that host to create a new token",
            Self::NotASite => "make it one with `sanctum site create`",
            Self::NotInSite(_) => "list the hosts with `sanctum site status`",
            Self::Site(_, advice) => advice,
            Self::InvalidToken(_, wanted) | Self::WrongPurpose { wanted, .. } => {
                return format!(
                    "run `sanctum host token --for {wanted}` on that host to create a new token"
                );
            }
            Self::NoIdentity(_) => "fix the reported problem, then restart sanctumd",
            Self::NoTemporaryIdentity(_) => "check the free space in /run",
            Self::NotANode => {
                "run the command on a node, or create a cluster here with `sanctum cluster create`"
            }
            Self::NotParticipating(_) => {
                "fix the reported problem; or evict this node, run `sanctum cluster forget` here, and add the node again"
            }
            Self::NotListening => {
                "set one address for each network with `sanctum host set --listen ADDRESS`"
            }
            Self::MakeToken(MakeError::Nowhere) => {
                "set one address for each network with `sanctum host set --listen ADDRESS`"
            }
            Self::MakeToken(MakeError::TooMany) => {
                "use an existing token, wait until one expires, or restart sanctumd to discard them all"
            }
            Self::MakeToken(_) => "try again",
            Self::Unreachable(_) => {
                "on that host, check the service with `sanctum status` and its addresses with `sanctum host show`"
            }
            Self::InvalidAddress(_) => "use the form 10.0.0.100/24",
            Self::AlreadyNode(_) => {
                "nothing was changed; to replace the cluster with the backup, first run `sanctum cluster destroy`, or \
                 `sanctum cluster forget` on a node without quorum"
            }
            Self::StillRunning(_) => {
                "nothing was changed. If a node has survived, add this host there with `sanctum cluster node add`; no \
                 restore is needed. If the old nodes were just powered off, wait a minute"
            }
            Self::StopUnconfirmed(_) => {
                "nothing was changed; start, restore or upgrade its SANs and witness. Or make sure that all old nodes \
                 are off, and use `--force`"
            }
            Self::NotCreated(_) | Self::NotRestored(_) => {
                "nothing was changed; fix the reported problem, then repeat the command"
            }
            Self::Interrupted(_) => AFTER_INTERRUPTION,
            Self::InterruptedWithoutQuorum => WITHOUT_QUORUM,
            Self::DatabaseLeft => "run `sanctum cluster forget` on this host",
            Self::UnknownNode(_) => "list the nodes with `sanctum cluster node list`",
            Self::NodeDown(_) => {
                "use `--force` to evict it anyway, and run `sanctum cluster forget` on the node when it is back"
            }
            Self::UnreadableMember(_) => "check `sanctum cluster log`",
            Self::NoWitness => {
                "no action is needed; to add a witness, run `sanctum cluster witness set`"
            }
            Self::RolesRunning(_) => {
                "stop them with `sanctum cluster role stop`, or use `--force` to stop them automatically"
            }
            Self::NotConfirmed(_) => "enter the cluster name to confirm",
            Self::HasQuorum => "check the cluster with `sanctum cluster status`",
            Self::Command(error) => command_advice(error),
        };
        advice.to_owned()
    }
}

const fn command_advice(error: &AskError) -> &'static str {
    match error {
        AskError::Refused(Refusal::Unknown { .. }) => {
            "check the name; `sanctum cluster status` lists nodes, roles, disks and networks"
        }
        AskError::Refused(Refusal::Exists { .. }) => "choose another name",
        AskError::Refused(Refusal::Needed { .. }) => {
            "check the current state with `sanctum cluster status`"
        }
        AskError::Refused(Refusal::Changed) => {
            "review the current configuration, then repeat your change"
        }
        AskError::Refused(Refusal::Stale { .. }) => {
            "check `sanctum cluster status`, then repeat the command"
        }
        AskError::Refused(_) => "nothing was changed; correct the command or the definition",
        AskError::Failed(_) | AskError::Form => {
            "check that the cluster has quorum with `sanctum cluster status`"
        }
    }
}
