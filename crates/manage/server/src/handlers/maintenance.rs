//! Handlers for cluster maintenance.

use api::cluster::ClusterView;
use api::maintenance::{DiskDevice, MaintenanceMode, ResourceOutput};
use api::operations::table::maintenance as op;
use api::{Problem, Result, problem};
use changes::{By, Names};
use cluster::Command;
use cluster::model::{Kind, Life, NodeId, Reached, Wish};
use cluster_ops::members::look;
use futures_util::future::join_all;
use node::inspect::{Inspect, Inspected};
use node::node::Node;

use super::cluster::act;
use crate::{App, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::set_cluster_maintenance(), of_cluster)
        .on(op::set_role_maintenance(), of_role)
        .on(op::stop_cluster(), stop_cluster)
        .on(op::start_cluster(), start_cluster)
        .on(op::stop_resource(), stop_resource)
        .on(op::start_resource(), start_resource)
        .on(op::role_output(), role_output)
        .on(op::cluster_disk_device(), disk_device)
}

async fn set_maintenance(app: App, by: By, role: Option<String>, on: bool) -> Result<ClusterView> {
    let (about, object) = match &role {
        Some(name) => (name.clone(), format!("role {name}")),
        None => ("cluster".to_owned(), "the cluster".to_owned()),
    };
    let state = if on { "on" } else { "off" };
    let what = format!("turned maintenance mode {state} for {object}");
    let command = Command::SetMaintenance { role, enabled: on };
    act(&app, &by, command, &about, &what).await
}

async fn of_cluster(app: App, by: By, mode: MaintenanceMode) -> Result<ClusterView> {
    set_maintenance(app, by, None, mode.enabled).await
}

async fn of_role(app: App, name: String, by: By, mode: MaintenanceMode) -> Result<ClusterView> {
    set_maintenance(app, by, Some(name), mode.enabled).await
}

async fn stop_cluster(app: App, by: By) -> Result<ClusterView> {
    let command = Command::WishCluster {
        wish: Wish::Offline,
    };
    act(&app, &by, command, "cluster", "stopped the cluster").await
}

async fn start_cluster(app: App, by: By) -> Result<ClusterView> {
    let command = Command::WishCluster { wish: Wish::Online };
    act(&app, &by, command, "cluster", "started the cluster").await
}

async fn set_resource(app: App, by: By, names: Names, wish: Wish) -> Result<ClusterView> {
    let ((role, resource), is_start) = (names, wish == Wish::Online);
    let done = if is_start { "started" } else { "stopped" };
    let what = format!("{done} resource {resource} of role {role}");
    let command = Command::WishResource {
        name: role.clone(),
        resource,
        wish,
    };
    act(&app, &by, command, &role, &what).await
}

async fn stop_resource(app: App, names: Names, by: By) -> Result<ClusterView> {
    set_resource(app, by, names, Wish::Offline).await
}

async fn start_resource(app: App, names: Names, by: By) -> Result<ClusterView> {
    set_resource(app, by, names, Wish::Online).await
}

async fn role_output(app: App, role: String) -> Result<Vec<ResourceOutput>> {
    let node = app.node()?;
    let standing = look(&node, |state| state.roles.get(&role).cloned());
    let standing = standing.ok_or_else(|| not_found("role", &role))?;
    let at = standing.at.as_ref();
    let sources: Vec<NodeId> = match (at, standing.avoid) {
        (Some(at), _) => vec![at.node],
        // A failed role may have failed differently on each node.
        (None, Some(_)) => look(&node, |state| {
            let up = state.nodes.iter().filter(|(_, one)| one.life != Life::Down);
            up.map(|(id, _)| *id).collect()
        }),
        (None, None) => Vec::new(),
    };
    let is_unsettled = |name: &&String| {
        let reached = at.and_then(|at| at.reached.get(*name));
        !matches!(reached, Some(Reached::Running | Reached::Stopped))
    };
    let names = standing.role.resources.keys();
    let resources = names.filter(is_unsettled).cloned().collect();
    let request = Inspect { role, resources };
    let queries: Vec<_> = sources
        .into_iter()
        .map(|source| inspect(&node, source, &request))
        .collect();
    let (mut outputs, mut problem) = (Vec::new(), None);
    for response in join_all(queries).await {
        match response {
            Ok((name, inspected)) => outputs.extend(inspected.into_iter().map(
                |(resource, details)| ResourceOutput {
                    node: name.clone(),
                    resource,
                    lines: details.output,
                },
            )),
            Err(error) => problem = Some(error),
        }
    }
    outputs.retain(|one: &ResourceOutput| !one.lines.is_empty());
    match problem {
        Some(problem) if outputs.is_empty() => Err(problem),
        _ => Ok(outputs),
    }
}

async fn disk_device(app: App, disk: String) -> Result<DiskDevice> {
    let node = app.node()?;
    if !look(&node, |state| state.disks.contains_key(&disk)) {
        return Err(not_found("disk", &disk));
    }
    let owned = look(&node, |state| {
        let role = state.role_of_disk(&disk)?.to_owned();
        let standing = state.roles.get(&role)?;
        let kind = Kind::Disk { disk: disk.clone() };
        let mut all = standing.role.resources.iter();
        let (name, _) = all.find(|(_, one)| one.kind == kind)?;
        let resources = vec![name.clone()];
        Some((standing.at.as_ref()?.node, Inspect { role, resources }))
    });
    let Some((owner, request)) = owned else {
        return Ok(DiskDevice::default());
    };
    let (name, inspected) = inspect(&node, owner, &request).await?;
    Ok(DiskDevice {
        node: Some(name),
        device: inspected.into_values().find_map(|details| details.device),
    })
}

/// Queries a node. Returns its name and its response.
async fn inspect(node: &Node, owner: NodeId, request: &Inspect) -> Result<(String, Inspected)> {
    let name = look(node, |state| state.node_name(owner));
    match node.inspect(owner, request).await {
        Ok(inspected) => Ok((name, inspected)),
        Err(error) => Err(problem!(Refused, "cannot query node {name}: {error}")
            .next("check the node's state and version with `sanctum cluster node list`")),
    }
}

fn not_found(noun: &str, name: &str) -> Problem {
    problem!(NotFound, "{noun} {name} does not exist").next(format!(
        "list the {noun}s with `sanctum cluster {noun} list`"
    ))
}
