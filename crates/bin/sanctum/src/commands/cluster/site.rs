//! `sanctum cluster stop` and `sanctum cluster start`. The cluster orders the roles; these commands only ask and wait.

use std::time::Duration;

use api::cluster::{ClusterView, Reached, RoleView};
use api::maintenance::CORE_ROLE;
use api::{ClientError, Code, Problem, problem};
use clap::Args;
use tokio::time::{Instant, sleep, timeout_at};

use super::role::saving;
use super::status::state_word;
use crate::cli::Context;
use crate::commands::{count, nothing_done};
use crate::failure::{Exit, Failure};
use crate::prompt::Consent;
use crate::{limits, progress};

/// Options of `cluster stop`.
#[derive(Args, Debug)]
pub(crate) struct Stop {
    /// Seconds to wait until all roles have stopped; 0 only submits the request.
    /// Default: 600, not counting the saving or loading of VMs
    #[arg(long, alias = "timeout", value_name = "SECONDS")]
    wait: Option<u32>,
    #[command(flatten)]
    consent: Consent,
}

/// Options of `cluster start`.
#[derive(Args, Debug)]
pub(crate) struct Start {
    /// Seconds to wait for the service, for quorum and for the roles; 0 only submits the request.
    /// Default: 600, not counting the saving or loading of VMs
    #[arg(long, alias = "timeout", value_name = "SECONDS")]
    wait: Option<u32>,
    /// Accepted for symmetry with `cluster stop`; this command never prompts
    #[arg(long = "yes", hide = true)]
    _yes: bool,
}

impl Stop {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let what = "All roles and VMs of the cluster will stop, and stay stopped until `sanctum cluster start`.";
        if !self.consent.given(what, "Stop the cluster?")? {
            return nothing_done(context);
        }
        let deadline = deadline(self.wait);
        // Without quorum the nodes stop their roles anyway, so a longer wait would only drain the battery.
        let election = deadline.min(Instant::now() + limits::SITE_QUORUM_TIME);
        let before = await_quorum(context, election).await?;
        let view = submit(context, election, async || {
            context.client.stop_cluster().await
        })
        .await?;
        if self.wait == Some(0) {
            return accepted(context, &view);
        }
        let is_over = |view: &ClusterView| !view.stopped || running(view).all(is_stuck);
        let view = poll(
            context,
            "stopping the roles",
            deadline,
            self.wait.is_none(),
            is_over,
        )
        .await?;
        if !view.stopped {
            return Err(reversed("started"));
        }
        require_none(running(&view), "did not stop", is_over(&view))?;
        let saved = saving::check(context, &before, None, "the cluster is stopped");
        bounded(Instant::now(), saved).await??;
        let sentence = format!(
            "cluster {} is stopped; shut down the nodes first and the SAN last",
            view.name
        );
        context.output.done(&view, &sentence)
    }
}

impl Start {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let deadline = deadline(self.wait);
        await_quorum(context, deadline).await?;
        // Otherwise the node that boots first would get all roles.
        let remaining = deadline.saturating_duration_since(Instant::now());
        let grace = Instant::now() + limits::SITE_NODES_TIME.min(remaining / 4);
        let is_ready = |view: &ClusterView| !view.stopped || has_all_nodes(view);
        poll(
            context,
            "waiting for the other nodes",
            grace,
            false,
            is_ready,
        )
        .await?;
        let view = submit(context, deadline, async || {
            context.client.start_cluster().await
        })
        .await?;
        if self.wait == Some(0) {
            return accepted(context, &view);
        }
        let is_over =
            |view: &ClusterView| view.stopped || missing(view).all(|role| role.state == "failed");
        let view = poll(
            context,
            "starting the roles",
            deadline,
            self.wait.is_none(),
            is_over,
        )
        .await?;
        if view.stopped {
            return Err(reversed("stopped"));
        }
        require_none(missing(&view), "did not start", is_over(&view))?;
        let online = count(running(&view).count(), "role");
        let mut lines = vec![format!("cluster {} is started: {online} online", view.name)];
        let skipped = view.roles.iter().filter(|role| role.why.is_some());
        lines.extend(skipped.map(describe));
        context.output.done(&view, &lines.join("\n"))
    }
}

fn deadline(wait: Option<u32>) -> Instant {
    Instant::now() + Duration::from_secs(wait.unwrap_or(limits::SITE_WAIT_SECONDS).into())
}

/// The roles that have an owner, except the one that holds the cluster's addresses.
fn running(view: &ClusterView) -> impl Iterator<Item = &RoleView> {
    let roles = view.roles.iter();
    roles.filter(|role| role.node.is_some() && role.name != CORE_ROLE)
}

/// The roles that should be online and are not.
fn missing(view: &ClusterView) -> impl Iterator<Item = &RoleView> {
    view.roles.iter().filter(|role| match role.state.as_str() {
        "online" | "paused" => false,
        "partly" if is_serving(role) => false,
        "offline" | "partly" => role.why.is_some() && !role.maintenance,
        _ => true,
    })
}

/// Whether a role lacks at most its DNS name. The DNS server may itself be a VM that is still booting.
fn is_serving(role: &RoleView) -> bool {
    role.resources.iter().all(|one| {
        let definition = role.role.resources.get(&one.name);
        one.reached == Some(Reached::Running)
            || role.stopped.contains(&one.name)
            || definition.is_some_and(|resource| !resource.kind.is_vital())
    })
}

fn is_stuck(role: &RoleView) -> bool {
    let mut resources = role.resources.iter();
    resources.any(|one| matches!(one.reached, Some(Reached::Stuck { .. })))
}

/// Whether all nodes have booted. A node stays drained from its shutdown until then.
fn has_all_nodes(view: &ClusterView) -> bool {
    let is_heard = |name: &String| view.networks.iter().any(|one| !one.silent.contains(name));
    view.nodes.iter().all(|node| {
        matches!(node.state.as_str(), "up" | "paused" | "quarantined") && is_heard(&node.name)
    })
}

/// Returns the first status that satisfies `is_over`, or the last one at the deadline. Tolerates a service restart.
/// With `extend`, saving and loading VMs postpones the deadline.
async fn poll(
    context: &Context,
    what: &str,
    mut deadline: Instant,
    extend: bool,
    is_over: impl Fn(&ClusterView) -> bool,
) -> Result<ClusterView, Failure> {
    let _spinner = progress::spinner(what);
    let mut transfers = saving::TransferTime::default();
    loop {
        let result = bounded(deadline, context.client.cluster()).await?;
        if extend && let Ok(view) = &result {
            deadline += transfers.poll(view, None);
        }
        let is_final = result
            .as_ref()
            .map_or_else(|error| !is_temporary(error), &is_over);
        if is_final || Instant::now() >= deadline {
            return Ok(result?);
        }
        sleep(limits::ROLE_LOOK).await;
    }
}

/// Abandons a request that is still unanswered shortly after the deadline.
async fn bounded<T>(deadline: Instant, request: impl Future<Output = T>) -> Result<T, Failure> {
    let response = timeout_at(deadline + limits::SITE_RESPONSE_TIME, request).await;
    response.map_err(|_| Failure {
        problem: problem!(TimedOut, "the service did not respond in time")
            .next("check `sanctum cluster status` on another node"),
        exit: Exit::Unreachable,
    })
}

/// Whether an error is to be expected while hosts boot or elect a leader.
fn is_temporary(error: &ClientError) -> bool {
    match error {
        ClientError::Unreachable { source, .. } => {
            source.kind() != std::io::ErrorKind::PermissionDenied
        }
        ClientError::Exchange { .. } => true,
        ClientError::Problem(problem) => matches!(problem.code, Code::Refused | Code::Busy),
        ClientError::Setup(_) => false,
    }
}

async fn await_quorum(context: &Context, deadline: Instant) -> Result<ClusterView, Failure> {
    let view = poll(context, "waiting for quorum", deadline, false, |view| {
        view.quorum
    })
    .await?;
    if view.quorum {
        return Ok(view);
    }
    let what = format!(
        "{} has no quorum, so it runs no roles and cannot stop or start the cluster",
        view.told_by
    );
    let next = "power on the other nodes and the witness, then check `sanctum cluster status`";
    Err(Problem::new(Code::Refused, what).next(next).into())
}

/// Sends an idempotent request as soon as there is quorum, and repeats it after temporary errors.
async fn submit(
    context: &Context,
    deadline: Instant,
    request: impl AsyncFn() -> Result<ClusterView, ClientError>,
) -> Result<ClusterView, Failure> {
    loop {
        await_quorum(context, deadline).await?;
        match bounded(deadline, request()).await? {
            Err(error) if is_temporary(&error) && Instant::now() < deadline => {
                sleep(limits::ROLE_LOOK).await
            }
            result => return Ok(result?),
        }
    }
}

fn accepted(context: &Context, view: &ClusterView) -> Result<(), Failure> {
    let sentence = "request accepted; check progress with `sanctum cluster status`";
    context.output.done(view, sentence)
}

fn reversed(verb: &str) -> Failure {
    problem!(Refused, "another command has {verb} the cluster meanwhile")
        .next("find the user with `sanctum cluster events`")
        .into()
}

fn describe(role: &RoleView) -> String {
    let why = role.why.as_ref().map(|why| format!(": {why}"));
    format!(
        "role {} ({}){}",
        role.name,
        state_word(&role.state),
        why.unwrap_or_default()
    )
}

/// Fails with a list of `roles`, unless there are none. `is_final`: a longer wait would not have helped.
fn require_none<'a>(
    roles: impl Iterator<Item = &'a RoleView>,
    what: &str,
    is_final: bool,
) -> Result<(), Failure> {
    let lines: Vec<String> = roles.map(describe).collect();
    if lines.is_empty() {
        return Ok(());
    }
    let roles = count(lines.len(), "role");
    let problem = match is_final {
        true => problem!(Refused, "{roles} {what}"),
        false => problem!(TimedOut, "{roles} {what} in time; the cluster keeps trying"),
    };
    Err(Failure::failed(problem.detail(lines.join("\n")).next(
        "find the cause with `sanctum cluster role show ROLE`",
    )))
}
