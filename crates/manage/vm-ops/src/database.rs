//! Reads and changes the cluster database, with errors as API problems.

use api::{Code, Problem};
use cluster::pool::{Pool, Volume};
use cluster::{Command, Refusal, State};
use cluster_ops::Error;
use cluster_ops::members::look;
use node::consensus::ProposeError;
use node::member::AskError;
use node::node::Node;
use tokio::time::{Instant, sleep};

use crate::limits;

/// Commits a command, also during a change of the leader, and waits until this node has applied it.
#[boxed::future]
pub async fn ask(node: &Node, command: Command) -> Result<(), Problem> {
    let deadline = Instant::now() + limits::LEADER_WAIT;
    loop {
        match node.member().ask(command.clone()).await {
            Err(AskError::Failed(ProposeError::NotTaken)) if Instant::now() < deadline => {
                sleep(limits::RETRY).await
            }
            result => {
                // A failed read does not change the command's result.
                let _ = node.member().voter().read().await;
                return result
                    .map(drop)
                    .map_err(|error| cluster_problem(&error.into()));
            }
        }
    }
}

/// Waits until this node has applied every committed command.
pub(crate) async fn catch_up(node: &Node) -> Result<(), Problem> {
    let read = node.member().voter().read().await;
    read.map_err(|error| {
        Problem::new(Code::Refused, error.to_string()).next("check `sanctum cluster status`")
    })
}

/// The problem that reports a refused command.
#[must_use]
pub fn refusal(refusal: Refusal) -> Problem {
    cluster_problem(&AskError::from(refusal).into())
}

pub(crate) fn pool(node: &Node, name: &str) -> Result<Pool, Problem> {
    look(node, |state| state.pools.get(name).cloned()).ok_or_else(|| {
        Problem::new(
            Code::NotFound,
            format!("pool {name} does not exist in this cluster"),
        )
        .next("check the name with `sanctum cluster pool list`")
    })
}

/// The named pool, or else the cluster's only pool.
pub fn choose(node: &Node, name: Option<&str>) -> Result<String, Problem> {
    if let Some(name) = name {
        return pool(node, name).map(|_| name.to_owned());
    }
    match look(node, |state| Vec::from_iter(state.pools.keys().cloned())).as_slice() {
        [only] => Ok(only.clone()),
        [] => Err(Problem::new(Code::NotFound, "the cluster has no pool for new disks").next(
            "on the SAN, run `sanctum pool create` and `sanctum host token --for pool`; then run `sanctum cluster \
             pool add` here",
        )),
        all => Err(Problem::new(Code::InvalidRequest, format!("the cluster has several pools: {}", all.join(", "))).next("choose one with `--pool`")),
    }
}

/// The volume of a pool disk.
pub fn volume_of(state: &State, disk: &str) -> Result<Volume, Problem> {
    let found = state.disks.get(disk).ok_or_else(|| {
        Problem::new(
            Code::NotFound,
            format!("cluster disk {disk} does not exist"),
        )
        .next("check the name with `sanctum cluster disk list`")
    })?;
    found.volume.clone().ok_or_else(|| {
        Problem::new(
            Code::Refused,
            format!("cluster disk {disk} is not in a pool"),
        )
        .next("manage its device on the SAN, or move it to a pool with `sanctum vm disk move`")
    })
}

/// An unused disk name: `stem`, or `stem` with a number. A long stem loses its middle.
#[must_use]
pub fn free_name(state: &State, stem: &str) -> String {
    let mut letters = Vec::from_iter(stem.chars());
    let half = (cluster::limits::NAME_BYTES_MAX - "-9999".len()) / 2;
    if letters.len() > 2 * half {
        letters.drain(half..letters.len() - half);
    }
    let stem = String::from_iter(letters);
    let numbered = (2..=state.disks.len() + 1).map(|number| format!("{stem}-{number}"));
    let mut names = std::iter::once(stem.clone()).chain(numbered);
    names
        .find(|name| !state.disks.contains_key(name))
        .unwrap_or_default()
}

/// The problem that reports a failed cluster operation.
pub fn cluster_problem(error: &Error) -> Problem {
    let code = match error {
        Error::NoTemporaryIdentity(_) | Error::UnreadableMember(_) => Code::Internal,
        Error::NotANode | Error::UnknownNode(_) | Error::NoWitness => Code::NotFound,
        Error::InvalidToken(..)
        | Error::WrongPurpose { .. }
        | Error::InvalidAddress(_)
        | Error::NotConfirmed(_) => Code::InvalidRequest,
        Error::RolesRunning(_) | Error::AlreadyNode(_) | Error::StillRunning(_) => Code::InUse,
        Error::Command(AskError::Refused(refusal)) => match refusal {
            Refusal::Unknown { .. } => Code::NotFound,
            Refusal::Exists { .. } => Code::AlreadyExists,
            Refusal::Needed { .. } => Code::InUse,
            Refusal::Changed => Code::GenerationConflict,
            Refusal::Stale { .. } => Code::Busy,
            _ => Code::InvalidRequest,
        },
        Error::NoIdentity(_)
        | Error::NotParticipating(_)
        | Error::NotListening
        | Error::MakeToken(_)
        | Error::Unreachable(_)
        | Error::NotCreated(_)
        | Error::NotRestored(_)
        | Error::StopUnconfirmed(_)
        | Error::NodeDown(_)
        | Error::HasQuorum
        | Error::Command(_) => Code::Refused,
    };
    let problem = Problem::new(code, error.to_string()).next(error.next_step());
    match error.detail() {
        Some(detail) => problem.detail(detail),
        None => problem,
    }
}
