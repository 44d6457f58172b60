//! Workflows that create and destroy a cluster, and force its quorum.

use std::collections::BTreeSet;

use cluster::command::Command;
use cluster::model::{Sensitivity, Wish};
use ipnet::IpNet;
use node::disk_witness::WitnessLun;
use node::node::Node;
use node::trust::Purpose;
use tokio::time::timeout;

use crate::error::Error;
use crate::host::ClusterHost;
use crate::members::{contact, dismiss, leave, look, others};
use crate::outcome::Part;
use crate::progress::{Progress, StepError};
use crate::{nodes, witness};

/// A cluster to create. It has no `Debug`, because the tokens are secrets.
#[expect(missing_debug_implementations, reason = "holds tokens")]
pub struct NewCluster<'a> {
    /// Name of the cluster.
    pub name: &'a str,
    /// Cluster addresses, such as `10.0.0.100/24`.
    pub addresses: &'a [String],
    /// Heartbeat timeout.
    pub sensitivity: Sensitivity,
    /// Join tokens of the other nodes.
    pub node_tokens: Vec<&'a str>,
    /// Token of the witness.
    pub witness_token: Option<&'a str>,
}

/// Parses cluster addresses.
pub fn parse_addresses(list: &[String]) -> Result<Vec<IpNet>, Error> {
    let parse = |text: &String| {
        user_text::address::with_prefix(text).map_err(|_| Error::InvalidAddress(text.clone()))
    };
    list.iter().map(parse).collect()
}

/// Creates a cluster with this host as its first node. All hosts are contacted before anything is changed.
#[boxed::future]
pub async fn create(
    host: &ClusterHost,
    new: NewCluster<'_>,
    progress: &mut Progress,
) -> Result<(), Error> {
    host.is_itself()?;
    if host.options().listen.is_empty() {
        return Err(Error::NotListening);
    }
    let mut guests = Vec::new();
    for token in &new.node_tokens {
        guests.push(contact(host, token, Purpose::Join).await?);
    }
    let witness = match new.witness_token {
        Some(token) => Some(contact(host, token, Purpose::Witness).await?),
        None => None,
    };
    if guests.is_empty() && witness.is_none() {
        progress.ends_with(Part::Node(host.options().name), true);
    }
    let node = found(host, &new, progress).await?;
    for (index, guest) in guests.iter().enumerate() {
        if index + 1 == guests.len() && witness.is_none() {
            progress.ends_with_new(
                Part::Node(guest.introduction.name.clone()),
                guest.fingerprint(),
            );
        }
        nodes::join(&node, guest, progress).await;
    }
    if let Some(guest) = &witness {
        if guest.introduction.portals.is_empty() {
            progress.ends_with_new(
                Part::Witness(guest.introduction.name.clone()),
                guest.fingerprint(),
            );
        }
        witness::join(&node, guest, progress).await;
        crate::networks::mark_storage(&node, &guest.introduction.portals, progress).await;
    } else if guests.len() == 1 {
        progress.advise(
            "add a witness with `sanctum cluster witness set`: without one, only one of the two nodes has a vote, \
             and the cluster stops if that node fails",
        );
    }
    progress.advise("add a cluster disk with `sanctum cluster disk add`");
    Ok(())
}

/// Makes this host the only node of a new cluster.
pub(crate) async fn found(
    host: &ClusterHost,
    new: &NewCluster<'_>,
    progress: &mut Progress,
) -> Result<Node, Error> {
    let cluster = node::node::NewCluster {
        name: new.name.to_owned(),
        addresses: parse_addresses(new.addresses)?,
        sensitivity: new.sensitivity,
    };
    let mut first = None;
    let work = async {
        first = Some(host.found(&cluster).await?);
        Ok(String::new())
    };
    let what = format!("create cluster {} on {}", new.name, host.options().name);
    let created = progress.step(what, work).await;
    created.map_err(|error| Error::NotCreated(error.reason))?;
    first.ok_or(Error::NotANode)
}

/// Ends the cluster on all hosts and returns its name. Running roles are stopped only with `force`.
#[boxed::future]
pub async fn destroy(
    host: &ClusterHost,
    force: bool,
    progress: &mut Progress,
) -> Result<String, Error> {
    let node = host.needed()?;
    let running: Vec<String> = look(&node, |state| {
        let roles = state.roles.iter();
        let placed = roles.filter(|(name, role)| role.at.is_some() && *name != cluster::CORE);
        placed.map(|(name, _)| name.clone()).collect()
    });
    if !running.is_empty() && !force {
        return Err(Error::RolesRunning(running));
    }
    if !force && look(&node, |state| state.storage.is_some()) {
        return Err(Error::Site(
            "cannot destroy the cluster: it has replicated storage".to_owned(),
            "first run `sanctum storage destroy`; with `--force`, the storage keeps its data but no longer fails over",
        ));
    }
    let mut services = look(&node, crate::site::services);
    services.retain(|service| !service.is_node());
    for pool in services.extract_if(.., |it| look(&node, |state| state.is_pool_server(&it.name))) {
        progress.advise(format!(
            "the LUN of {} keeps its disks; to read them, mount it on one Linux host",
            pool.name
        ));
    }
    // A failure is in the report, and does not keep the cluster.
    let _ = progress.step("stop all roles", stop_roles(&node)).await;
    if let Some(lun) = WitnessLun::current(&node) {
        crate::disk_witness::remove(&node, &lun, progress).await;
    }
    let own = host.trust().fingerprint().to_string();
    let (name, members, sans) = look(&node, |state| {
        let sans = state.disks.values().filter_map(|disk| disk.gate.clone());
        let sans = BTreeSet::from_iter(sans.filter(|san| !state.is_pool_server(san)));
        (state.settings.name.clone(), others(state, &own), sans)
    });
    for service in &services {
        crate::site::release(&node, service, progress).await;
    }
    for (member, place) in &members {
        if !dismiss(&node, member, place, progress).await {
            progress.advise(format!("run `sanctum cluster forget` on {member}"));
        }
    }
    progress.ends_with(Part::Membership, false);
    leave(
        host,
        &format!("remove cluster {name} from this host"),
        progress,
    )
    .await;
    for san in sans {
        progress.advise(format!(
            "to reuse the cluster's LUNs, run `sanctum device release` on {san}"
        ));
    }
    Ok(name)
}

async fn stop_roles(node: &Node) -> Result<String, StepError> {
    let stop = |name: &String| Command::WishRole {
        name: name.clone(),
        wish: Wish::Offline,
    };
    let commands = look(node, |state| {
        let mut names = Vec::from_iter(state.roles.keys());
        names.sort_by_key(|name| state.is_pool_server(name));
        names.into_iter().map(stop).collect()
    });
    let asked = node.member().ask(Command::Each { commands }).await;
    asked.map_err(Error::Command)?;
    let mut changes = node.member().voter().watch();
    let stopped = async {
        while look(node, |state| {
            state.roles.values().any(|role| role.at.is_some())
        }) {
            let _ = changes.changed().await;
        }
    };
    match timeout(node::limits::CALL_TIME_MAX, stopped).await {
        Ok(()) => Ok(String::new()),
        Err(_) => Err(StepError::new(
            "some roles did not stop in time",
            "check each node for leftover processes, mounts and addresses",
        )),
    }
}

/// Makes this node the only voter after the others are lost. `confirm` must be the cluster's name.
#[boxed::future]
pub async fn force_quorum(
    host: &ClusterHost,
    confirm: &str,
    progress: &mut Progress,
) -> Result<(), Error> {
    let node = host.needed()?;
    let name = look(&node, |state| state.settings.name.clone());
    if name != confirm {
        return Err(Error::NotConfirmed(name));
    }
    if node.member().voter().watch().borrow().quorum {
        return Err(Error::HasQuorum);
    }
    progress.ends_with(Part::Voter(node.member().voter().id().0), false);
    if look(&node, |state| state.disk_witness.is_some()) {
        progress.advise(
            "the disk witness is removed, but an old node could still form a quorum with its LUN: delete the LUN before \
             such a node starts, and set a new witness with `sanctum cluster witness set` when there are two nodes",
        );
    }
    // The node's store is closed and opened again.
    drop(node);
    let work = async {
        host.force().await?;
        Ok(String::new())
    };
    // A failure is in the report.
    let _ = progress.step("force quorum on this node", work).await;
    progress.advise(
        "run `sanctum cluster forget` on each of the other nodes, then add them again with `sanctum cluster node add`",
    );
    Ok(())
}
