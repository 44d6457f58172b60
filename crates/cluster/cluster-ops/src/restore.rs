//! The workflow that restores a cluster from a backup.

use cluster::model::{Epoch, Life, Wish};
use cluster::{Command, State};
use node::admit::Guest;
use node::links::CallError;
use node::node::{ClusterBackup, Node};
use node::roster::Known;
use node::trust::Purpose;
use tokio::time::timeout;

use crate::error::Error;
use crate::host::ClusterHost;
use crate::members::{contact, look};
use crate::outcome::Part;
use crate::progress::{Progress, StepError};
use crate::{limits, nodes, witness};

/// A cluster to restore.
#[expect(missing_debug_implementations, reason = "holds tokens")]
pub struct Restore<'a> {
    /// The decrypted backup.
    pub backup: ClusterBackup,
    /// Seconds since the backup was made.
    pub age_seconds: u32,
    /// Join tokens of the other nodes.
    pub node_tokens: Vec<&'a str>,
    /// Token of the witness.
    pub witness_token: Option<&'a str>,
    /// Continue without confirmation that the old cluster has stopped.
    pub force: bool,
}

/// Restores a cluster with this host as its first node. All hosts are contacted before anything is changed.
#[boxed::future]
pub async fn restore(
    host: &ClusterHost,
    wanted: Restore<'_>,
    progress: &mut Progress,
) -> Result<(), Error> {
    host.is_itself()?;
    if host.options().listen.is_empty() {
        return Err(Error::NotListening);
    }
    if host.needs_membership().is_ok() {
        return Err(Error::AlreadyNode(host.options().name));
    }
    let mut guests = Vec::new();
    for token in wanted.node_tokens {
        let guest = contact(host, token, Purpose::Join).await?;
        if guest.introduction.cluster.is_some() {
            return Err(Error::AlreadyNode(guest.introduction.name));
        }
        guests.push(guest);
    }
    let witness = match wanted.witness_token {
        Some(token) => Some(contact(host, token, Purpose::Witness).await?),
        None => None,
    };
    let mut backup = wanted.backup;
    let (seen, known) = survey(host, &backup, wanted.force).await?;
    hold_outdated_roles(&mut backup.state, known.as_deref(), progress);
    if !wanted.force {
        progress.done("check that the old cluster is not running".to_owned());
    }
    if witness.is_none() && backup.state.any_witness().is_some() {
        progress.advise("set the witness again with `sanctum cluster witness set`");
    }
    let state = backup.state.restored(seen, wanted.age_seconds);
    backup.state = state.ok_or_else(|| Error::NotRestored("no epochs are left".to_owned()))?;
    // Roles wait for the other nodes, so that each starts on its preferred owner.
    let was_stopped = std::mem::replace(&mut backup.state.stopped, true);
    let node = Box::pin(host.restore(backup)).await;
    let node = node.map_err(|error| Error::NotRestored(error.to_string()))?;
    progress.done(format!("restore the cluster database on {}", node.name()));
    add_members(&node, &guests, witness.as_ref(), progress).await;
    progress.ends_with(Part::Started, true);
    if was_stopped
        || progress
            .step("start the roles", start(&node))
            .await
            .is_err()
    {
        progress.advise("the cluster is stopped: start it with `sanctum cluster start`");
    }
    if look(&node, |state| {
        state.disks.values().any(|disk| disk.gate.is_none())
    }) {
        let example = node.initiator();
        progress.advise(format!(
            "on third-party arrays, allow the nodes' new initiator names, such as {example}"
        ));
    }
    if look(&node, |state| {
        state.roles.values().any(|role| role.suspended)
    }) {
        progress.advise(
            "roles in maintenance mode stay offline until `sanctum cluster maintenance off`",
        );
    }
    progress.advise(
        "a node's own settings are not in a cluster backup: check the web console address with `sanctum host show`, \
         and the alerts with `sanctum alert list`",
    );
    progress.advise("check the roles with `sanctum cluster status`, then make a new backup");
    Ok(())
}

/// Verifies that the old cluster is not running. Returns the highest epoch that its members have seen, and what they
/// know about it, or `None` if it has SANs and none of them has a record.
async fn survey(
    host: &ClusterHost,
    backup: &ClusterBackup,
    force: bool,
) -> Result<(Epoch, Option<Vec<Known>>), Error> {
    let answers = backup.survey(&host.options()).await;
    let answers = answers.map_err(|error| Error::NotRestored(error.to_string()))?;
    let (state, mut epoch) = (&backup.state, 0);
    for (address, answer) in &answers {
        let is_node = state
            .nodes
            .values()
            .any(|node| node.addresses.contains(address));
        match answer {
            Ok(activity) => match &activity.running {
                Some(evidence) => return Err(Error::StillRunning(evidence.clone())),
                None => epoch = activity.epoch.max(epoch),
            },
            // An earlier release does not know the request, but has shown a certificate of the cluster.
            Err(CallError::Refused { .. }) if is_node => {
                return Err(Error::StillRunning(format!("a node answers at {address}")));
            }
            Err(_) => {}
        }
    }
    // A pool on an array runs only while the nodes do.
    let helpers = state.helpers.iter();
    let helpers = Vec::from_iter(helpers.filter(|(name, _)| !state.is_pool_server(name)));
    for (name, helper) in &helpers {
        let mut own = answers
            .iter()
            .filter(|(at, _)| helper.addresses.contains(at));
        if !force && !own.any(|(_, answer)| answer.is_ok()) {
            return Err(Error::StopUnconfirmed(format!("{name} did not answer")));
        }
    }
    if !force && helpers.is_empty() && !state.disks.is_empty() {
        return Err(Error::StopUnconfirmed(
            "it has no witness or Sanctum SAN to ask".to_owned(),
        ));
    }
    let known = Vec::from_iter(
        answers
            .into_iter()
            .filter_map(|(_, answer)| answer.ok()?.known),
    );
    Ok((
        Epoch(epoch),
        (state.helpers.is_empty() || !known.is_empty()).then_some(known),
    ))
}

/// Keeps the roles stopped that would start on the old copy of a disk, or might.
fn hold_outdated_roles(state: &mut State, known: Option<&[Known]>, progress: &mut Progress) {
    for (name, disk) in state.disks.clone() {
        let has_moved = known.map(|known| {
            known
                .iter()
                .any(|one| one.has_moved(&name, &disk.identity, state.changes))
        });
        for role in Vec::from_iter(state.roles_of_disk(&name).map(str::to_owned)) {
            let Some(standing) = state.roles.get_mut(&role).filter(|_| !disk.is_iso()) else {
                continue;
            };
            let why = match has_moved {
                Some(true) => format!(
                    "disk {name} was moved or replaced after the backup, so its copy is outdated. Adopt the current disk with \
                     `sanctum cluster pool adopt`, and attach it instead"
                ),
                None if standing.role.machine().is_some() && standing.role.wish == Wish::Online => {
                    "no SAN could confirm that its disks have not moved since the backup. Check that, then start it".to_owned()
                }
                _ => continue,
            };
            standing.role.wish = Wish::Offline;
            progress.advise(format!("{role} stays stopped: {why}"));
        }
    }
}

async fn add_members(
    node: &Node,
    guests: &[Guest],
    voter: Option<&Guest>,
    progress: &mut Progress,
) {
    for guest in guests {
        nodes::join(node, guest, progress).await;
    }
    if let Some(guest) = voter {
        witness::join(node, guest, progress).await;
    }
    let nodes = look(node, |state| state.nodes.clone());
    for missing in nodes.values().filter(|one| one.is_vacant()) {
        let name = &missing.name;
        progress.advise(format!(
            "node {name} is missing: add a host of that name with `sanctum cluster node add`, or run \
             `sanctum cluster node evict {name} --force`"
        ));
    }
}

/// Starts the roles when all nodes are up and have reported their capacity, or after a timeout.
async fn start(node: &Node) -> Result<String, StepError> {
    let is_ready = |state: &State| {
        let mut present = state.nodes.values().filter(|one| !one.is_vacant());
        present.all(|one| one.life != Life::Down && one.capacity.is_some())
    };
    let mut changes = node.member().voter().watch();
    let ready = async { while !look(node, is_ready) && changes.changed().await.is_ok() {} };
    let _ = timeout(limits::RESTORED_NODES_TIME_MAX, ready).await;
    let start = Command::WishCluster { wish: Wish::Online };
    node.member().ask(start).await.map_err(Error::Command)?;
    Ok("requested".to_owned())
}
