//! Reads and changes the cluster database, with errors as API problems.

use api::{Problem, Result, problem};
use cluster::model::{Kind, Role};
use cluster::pool::{Pool, Volume};
use cluster::{Command, Refusal, State};
use host_ops::cluster_problem;
use node::consensus::ProposeError;
use node::member::AskError;
use tokio::time::{Instant, sleep};

use crate::{Node, limits, look};

/// Commits a command, also during a change of the leader, and waits until this node has applied it.
#[boxed::future]
pub(crate) async fn ask(node: &Node, command: Command) -> Result<()> {
    let deadline = Instant::now() + limits::LEADER_WAIT;
    loop {
        match node.propose(command.clone()).await {
            Err(AskError::Failed(ProposeError::NotTaken)) if Instant::now() < deadline => {
                sleep(limits::RETRY).await
            }
            result => {
                // A failed read does not change the command's result.
                let _ = node.catch_up().await;
                return result.map_err(cluster_problem);
            }
        }
    }
}

/// The problem that reports a refused command.
#[must_use]
pub(crate) fn refusal(refusal: Refusal) -> Problem {
    cluster_problem(AskError::from(refusal))
}

pub(crate) fn pool(node: &Node, name: &str) -> Result<Pool> {
    look(node, |state| state.pools.get(name).cloned()).ok_or_else(|| {
        problem!(NotFound, "pool {name} does not exist in this cluster")
            .next("check the name with `sanctum cluster pool list`")
    })
}

/// The named pool, or else the cluster's only pool.
pub(crate) fn choose(node: &Node, name: Option<&str>) -> Result<String> {
    if let Some(name) = name {
        return pool(node, name).map(|_| name.to_owned());
    }
    match look(node, |state| Vec::from_iter(state.pools.keys().cloned())).as_slice() {
        [only] => Ok(only.clone()),
        [] => Err(problem!(NotFound, "the cluster has no pool for new disks").next(
            "on the SAN, run `sanctum pool create` and `sanctum host token --for pool`; then run `sanctum cluster \
             pool add` here",
        )),
        all => Err(problem!(InvalidRequest, "the cluster has several pools: {}", all.join(", ")).next("choose one with `--pool`")),
    }
}

/// The volume of a pool disk.
pub(crate) fn volume_of(state: &State, disk: &str) -> Result<Volume> {
    let what = format!("cluster disk {disk}");
    let found = changes::named(state.disks.get(disk), "cluster disk", &what)?;
    found.volume.clone().ok_or_else(|| {
        problem!(Refused, "cluster disk {disk} is not in a pool")
            .next("manage its device on the SAN, or move it to a pool with `sanctum vm disk move`")
    })
}

/// An unused disk name: `stem`, or `stem` with a number. A long stem loses its middle.
#[must_use]
pub(crate) fn free_name(state: &State, stem: &str) -> String {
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

/// Refuses `what` below the feature level that has it.
pub(crate) fn require_sites_level(node: &Node, what: &str) -> Result<()> {
    match look(node, |state| state.settings.feature_level >= cluster::SITES) {
        true => Ok(()),
        false => Err(
            problem!(Refused, "{what} requires feature level {}", cluster::SITES)
                .next("upgrade all members, then run `sanctum cluster upgrade`"),
        ),
    }
}

/// The pool disks that only this VM uses, without ISO images.
pub(crate) fn own_disks(state: &State, vm: &str, role: &Role) -> Vec<String> {
    let own = role.resources.values().filter_map(|resource| {
        let Kind::Disk { disk } = &resource.kind else {
            return None;
        };
        let volume = state.disks.get(disk)?.volume.as_ref()?;
        (!volume.iso && state.roles_of_disk(disk).all(|role| role == vm)).then(|| disk.clone())
    });
    own.collect()
}
