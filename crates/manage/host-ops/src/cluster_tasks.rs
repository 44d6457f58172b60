//! Lists, shows and cancels the tasks of all nodes. Each host stores its own.

use api::task::{HostTasks, Task};
use api::{Result, problem};
use cluster::model::Life;
use cluster_ops::members::{look, node_named};
use futures_util::future::join_all;
use node::limits::CALL_TIME_MAX;
use node::links::{CallError, Place};
use node::route::Route;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::limits::TASK_LIST_TIME;
use crate::{HostOps, cluster_problem};

/// This host's tasks, without the parts that can be large.
pub fn summaries(ops: &HostOps) -> Vec<Task> {
    let summary = |task| Task {
        steps: Vec::new(),
        report: None,
        ..task
    };
    ops.tasks().list().into_iter().map(summary).collect()
}

fn own_name(ops: &HostOps) -> String {
    ops.cluster().node().map_or_else(
        || ops.cluster().options().name,
        |node| node.name().to_owned(),
    )
}

/// The tasks of each node, this host first. A node that does not respond has an error instead.
#[boxed::future]
pub async fn list(ops: &HostOps) -> Vec<HostTasks> {
    let (host, tasks) = (own_name(ops), summaries(ops));
    let nodes = ops
        .cluster()
        .node()
        .map(|node| look(&node, |state| state.nodes.clone()));
    let others = nodes
        .into_iter()
        .flatten()
        .filter(|(_, node)| node.name != host);
    let others = others.map(|(_, node)| async move {
        let listed = call(ops, &node.name, peer_api::TASKS, &(), TASK_LIST_TIME).await;
        let error = listed.as_ref().err().map(|problem| problem.what.clone());
        HostTasks {
            host: node.name,
            tasks: listed.unwrap_or_default(),
            error,
        }
    });
    let (others, error) = (join_all(Vec::from_iter(others)).await, None);
    [vec![HostTasks { host, tasks, error }], others].concat()
}

/// A task of `host`. With `after`, waits a limited time for a later version.
#[boxed::future]
pub async fn show(ops: &HostOps, host: &str, id: u64, after: Option<u64>) -> Result<Task> {
    if host.eq_ignore_ascii_case(&own_name(ops)) {
        return ops.tasks().wait(id, after).await;
    }
    let limit = api::limits::TASK_WAIT_MAX + CALL_TIME_MAX;
    call(ops, host, peer_api::TASK, &(id, after), limit).await?
}

/// Asks a task of `host` to end.
#[boxed::future]
pub async fn cancel(ops: &HostOps, host: &str, id: u64) -> Result<Task> {
    if host.eq_ignore_ascii_case(&own_name(ops)) {
        return ops.tasks().cancel(id);
    }
    call(ops, host, peer_api::CANCEL_TASK, &id, CALL_TIME_MAX).await?
}

async fn call<Q: Serialize + Sync, A: DeserializeOwned>(
    ops: &HostOps,
    host: &str,
    route: &Route<Q, A>,
    request: &Q,
    limit: std::time::Duration,
) -> Result<A> {
    let alone = problem!(NotFound, "host {host} is unknown").next("give only the task's number");
    let node = ops.cluster().node().ok_or(alone)?;
    let other = look(&node, |state| {
        node_named(state, host).map(|id| state.nodes[&id].clone())
    });
    let other = other.map_err(cluster_problem)?;
    let unknown = |why: &str| {
        problem!(Busy, "the tasks of {host} are unknown: {why}")
            .next("check `sanctum cluster status`")
    };
    let place = Place::of(&other.host, &other.addresses).filter(|_| other.life != Life::Down);
    let place = place.ok_or_else(|| unknown("the node is down"))?;
    let response = node.member().links().call(&place, route, request, limit);
    response.await.map_err(|error| match error {
        CallError::Refused { status: 404, .. } => unknown("the node runs an earlier release"),
        error => unknown(&error.to_string()),
    })
}
