//! Lists, shows and cancels the tasks of all nodes and managed services, and lists their events. Each stores its own.

use api::site::HostEvents;
use api::task::{HostTasks, ObjectType, Task, TaskKind, TaskState};
use api::{Result, problem};
use changes::By;
use cluster_ops::members::look;
use cluster_ops::site::{Service, services};
use futures_util::future::join_all;
use node::limits::CALL_TIME_MAX;
use node::links::CallError;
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

/// The name of this service in task IDs.
pub fn own_name(ops: &HostOps) -> String {
    ops.cluster().node().map_or_else(
        || ops.cluster().options().name,
        |node| node.name().to_owned(),
    )
}

fn others(ops: &HostOps) -> Vec<Service> {
    let mut all = ops
        .cluster()
        .node()
        .map(|node| look(&node, services))
        .unwrap_or_default();
    all.retain(|service| service.name != own_name(ops));
    all
}

/// Asks all other services at once. One that failed its last health probe is not waited for.
async fn ask_all<Q: Serialize + Sync, A: DeserializeOwned>(
    ops: &HostOps,
    route: &Route<Q, Vec<A>>,
    request: &Q,
) -> Vec<(String, Vec<A>, Option<String>)> {
    let ask = async |service: Service| {
        let answer = match ops.health().probe_error(&service.name) {
            Some(error) => Err(unknown(route.name, &service.name, &error)),
            None => call(ops, &service.name, route, request, TASK_LIST_TIME).await,
        };
        let error = answer.as_ref().err().map(|problem| problem.what.clone());
        (service.name, answer.unwrap_or_default(), error)
    };
    join_all(Vec::from_iter(others(ops).into_iter().map(ask))).await
}

/// The tasks of each service, this one first. A service that does not respond has an error instead.
#[boxed::future]
pub async fn list(ops: &HostOps) -> Vec<HostTasks> {
    let own = (own_name(ops), summaries(ops), None);
    let all = std::iter::once(own).chain(ask_all(ops, peer_api::TASKS, &()).await);
    all.map(|(host, tasks, error)| HostTasks { host, tasks, error })
        .collect()
}

/// The events of each service, as in [`list`].
#[boxed::future]
pub async fn events(ops: &HostOps, query: &events::Filter) -> Vec<HostEvents> {
    let own = (own_name(ops), ops.events().query(query), None);
    let all = std::iter::once(own).chain(ask_all(ops, peer_api::EVENTS, query).await);
    all.map(|(host, events, error)| HostEvents {
        host,
        events,
        error,
    })
    .collect()
}

/// `route` is the name of the request that failed.
fn unknown(route: &str, host: &str, why: &str) -> api::Problem {
    let subject = if route == peer_api::EVENTS.name {
        "events"
    } else {
        "tasks"
    };
    problem!(Busy, "the {subject} of {host} are unknown: {why}")
        .next("check `sanctum cluster status`")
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
pub async fn cancel(ops: &HostOps, by: &By, host: &str, id: u64) -> Result<Task> {
    let Task { kind, objects, .. } = show(ops, host, id, None).await?;
    if kind == TaskKind::Verify && objects.iter().any(|it| it.r#type == ObjectType::Cluster) {
        by.needs_admin("cancel a validation", "ask an administrator")?;
    }
    if host.eq_ignore_ascii_case(&own_name(ops)) {
        return cancel_own(ops, by, id);
    }
    let request = (id, format!("{} via {}", by.caller.name, own_name(ops)));
    call(ops, host, peer_api::CANCEL_TASK, &request, CALL_TIME_MAX).await?
}

/// Asks a task of this service to end, and records the user.
pub fn cancel_own(ops: &HostOps, by: &By, id: u64) -> Result<Task> {
    let task = ops.tasks().cancel(id)?;
    if task.state == TaskState::Running {
        let what = format!("asked to cancel the task: {}", task.what);
        ops.record(by, "task-cancelled", &format!("task {id}"), what);
    }
    Ok(task)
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
    let all = others(ops);
    let exact = all.iter().find(|service| service.name == host);
    let other = exact.or_else(|| {
        all.iter()
            .find(|service| service.name.eq_ignore_ascii_case(host))
    });
    let other =
        other.ok_or_else(|| cluster_problem(cluster_ops::Error::UnknownNode(host.to_owned())))?;
    let unknown = |why: &str| unknown(route.name, host, why);
    let place = other.place.clone().filter(|_| !other.is_down);
    let place = place.ok_or_else(|| unknown("the node is down"))?;
    let response = node.member().links().call(&place, route, request, limit);
    response.await.map_err(|error| match error {
        CallError::Refused { status: 404, .. } => unknown("the node runs an earlier release"),
        error => unknown(&error.to_string()),
    })
}
