//! Waits until a role is where it was wanted.

use std::time::Duration;

use api::cluster::{Kind, Reached, RoleView};
use api::{Code, Problem};
use clap::Args;
use tokio::time::{Instant, MissedTickBehavior};

use super::super::status::state_word;
use super::{find, remarks, saving, tail};
use crate::cli::Context;
use crate::failure::Failure;
use crate::{limits, output, progress};

/// How long a command waits for what it asked for.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// Seconds to wait for the result; 0 returns immediately (default: 60, or longer while a VM shuts down, is saved or is loaded)
    #[arg(long = "wait", value_name = "SECONDS")]
    seconds: Option<u32>,
    /// Minimum default wait.
    #[arg(skip)]
    at_least: Duration,
}

impl Patience {
    pub(in super::super) const fn of(seconds: Option<u32>, at_least: Duration) -> Self {
        Self { seconds, at_least }
    }

    /// How long is waited for a role.
    fn bound(self, role: &RoleView, goal: Goal) -> Duration {
        let usual = || match goal {
            Goal::Online | Goal::ResourcesStopped => limits::ROLE_TIME,
            Goal::Moved { .. } | Goal::Offline => limits::ROLE_TIME.max(time_to_end(role)),
        };
        let seconds = self.seconds.map(u64::from).map(Duration::from_secs);
        seconds.unwrap_or_else(|| usual().max(self.at_least))
    }
}

/// How long the virtual machine of a role may take until it is off: its memory may be tried to be kept before its guest is shut down,
/// and its disks are given back.
fn time_to_end(role: &RoleView) -> Duration {
    let mut resources = role.role.resources.values();
    let machine = resources.find(|one| matches!(one.kind, Kind::Machine { .. }));
    machine.map_or(Duration::ZERO, |machine| {
        2 * Duration::from_secs(machine.patience.into()) + limits::DISKS_TIME
    })
}

/// What is waited for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in super::super) enum Goal {
    /// It runs.
    Online,
    /// It runs after another placement than this one.
    Moved {
        /// The number of that placement.
        before: Option<u32>,
    },
    /// Nothing of it runs.
    Offline,
    /// The resources that an administrator has stopped no longer run.
    ResourcesStopped,
}

impl Goal {
    fn is_reached(self, role: &RoleView) -> bool {
        match self {
            // One that somebody has paused is there, and stands still.
            Self::Online => matches!(role.state.as_str(), "online" | "paused"),
            Self::Moved { before } => Self::Online.is_reached(role) && role.epoch != before,
            Self::Offline => role.state == "offline",
            Self::ResourcesStopped => role.resources.iter().all(|one| {
                !role.stopped.contains(&one.name) || one.reached == Some(Reached::Stopped)
            }),
        }
    }

    /// It was given up. Anything else may still come to what is wanted: a role also waits offline until
    /// what a lost node had of it must have ended.
    fn is_missed(self, role: &RoleView) -> bool {
        let is_not_retried = self == Self::Online && role.maintenance && role.state == "partly";
        self != Self::Offline && role.state == "failed"
            || is_not_retried
            || self.lacks_only_dns(role)
    }

    /// Whether the role runs except for a DNS name that has failed. No failover follows such a failure.
    fn lacks_only_dns(self, role: &RoleView) -> bool {
        let is_placed = match self {
            Self::Moved { before } => role.epoch != before,
            goal => goal == Self::Online,
        };
        let mut waiting = role
            .resources
            .iter()
            .filter(|one| one.reached != Some(Reached::Running));
        let is_name = |name: &str| {
            role.role
                .resources
                .get(name)
                .is_some_and(|one| !one.kind.is_vital())
        };
        is_placed && role.state == "partly" && waiting.all(|one| is_name(&one.name))
    }

    /// Why it runs on where it was: it could not move.
    fn stays(self, role: &RoleView) -> Option<&String> {
        let waits = matches!(self, Self::Moved { .. }) && !self.is_reached(role);
        role.stayed.as_ref().filter(|_| waits)
    }

    /// How long the goal must hold. A program counts as running once it is spawned, even if it exits immediately.
    fn stable_time(self, role: &RoleView) -> Duration {
        let mut resources = role.role.resources.values();
        match self == Self::Online && resources.any(|one| matches!(one.kind, Kind::Program { .. }))
        {
            true => limits::ROLE_STABLE_TIME,
            false => Duration::ZERO,
        }
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Online => "online",
            Self::Moved { .. } => "online again",
            Self::Offline => "offline",
            Self::ResourcesStopped => "partly stopped",
        }
    }
}

/// Looks at the role until it is as wanted, has failed, or the time is over; tells which.
pub(in super::super) async fn wait(
    context: &Context,
    name: &str,
    goal: Goal,
    patience: Patience,
) -> Result<(), Failure> {
    wait_on(context, (name, None), goal, patience, async { Ok(()) }).await
}

/// Stops a role and waits for that. Fails if a VM that was to be saved has lost its memory.
pub(in super::super) async fn stop(
    context: &Context,
    name: &str,
    wait: Patience,
) -> Result<(), Failure> {
    let before = context.client.cluster().await?;
    context.client.stop_role(name).await?;
    stopped(context, &before, name, wait).await
}

/// The second half of [`stop`]. `before` is from before the request.
pub(in super::super) async fn stopped(
    context: &Context,
    before: &api::cluster::ClusterView,
    name: &str,
    wait: Patience,
) -> Result<(), Failure> {
    let confirm = saving::check(context, before, Some(name), "the VM has stopped");
    wait_on(context, (name, None), Goal::Offline, wait, confirm).await
}

/// As [`wait`], and fails if the role ends up on another node than `to`, or if `confirm` fails then.
pub(in super::super) async fn wait_on(
    context: &Context,
    (name, to): (&str, Option<&str>),
    goal: Goal,
    patience: Patience,
    confirm: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let began = Instant::now();
    let bar = progress::spinner(&format!("role {name}"));
    let mut looks = tokio::time::interval(limits::ROLE_LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut missed_since, mut reached_since) = (None, None);
    let mut follower = tail::Follower::new();
    let (mut transfers, mut extra) = (saving::TransferTime::default(), Duration::ZERO);
    let (role, patience) = loop {
        looks.tick().await;
        let cluster = context.client.cluster().await?;
        if patience.seconds.is_none() {
            extra += transfers.poll(&cluster, Some(name));
        }
        let role = find(cluster, name)?;
        let patience = patience.bound(&role, goal);
        let why = role.why.iter().map(|why| format!(": {why}"));
        let stands = state_word(&role.state).to_owned() + &why.collect::<String>();
        bar.set_message(output::visible(&stands));
        reached_since = goal
            .is_reached(&role)
            .then(|| reached_since.unwrap_or_else(Instant::now));
        let is_stable = |since: Instant| since.elapsed() >= goal.stable_time(&role);
        let is_over = reached_since.is_some_and(is_stable) || goal.stays(&role).is_some();
        if is_over || began.elapsed() >= patience + extra {
            break (role, patience);
        }
        if context.output.format == output::Format::Table {
            for line in follower.next(context, &role).await {
                bar.suspend(|| eprintln!("{line}"));
            }
        }
        // At first it may still show what was before.
        missed_since = goal
            .is_missed(&role)
            .then(|| missed_since.unwrap_or_else(Instant::now));
        if missed_since.is_some_and(|since: Instant| since.elapsed() >= limits::ROLE_FAILED_FOR) {
            break (role, patience);
        }
    };
    bar.finish_and_clear();
    if goal.is_reached(&role) {
        check_arrival(name, role.node.as_deref(), to)?;
        confirm.await?;
        let sentence = match goal {
            Goal::ResourcesStopped => stop_summary(&role),
            _ => told(&role, began.elapsed()),
        };
        return context.output.done(&role, &sentence);
    }
    if patience.is_zero() {
        let sentence = format!(
            "role {name}: request accepted; check progress with `sanctum cluster role show {name}`"
        );
        return context.output.done(&role, &sentence);
    }
    Err(explain(context, &role, goal).await)
}

/// Why a role has not reached its goal.
async fn explain(context: &Context, role: &RoleView, goal: Goal) -> Failure {
    if let Some(why) = goal.stays(role) {
        return stayed(&role.name, Some(why.clone()));
    }
    let mut failure = not_reached(role, goal);
    let output = tail::fetch(context, role).await;
    failure
        .problem
        .details
        .extend(output.iter().map(tail::block));
    failure
}

/// Fails if a role runs on another node than the one it was sent to.
pub(in super::super) fn check_arrival(
    name: &str,
    node: Option<&str>,
    to: Option<&str>,
) -> Result<(), Failure> {
    match node.zip(to) {
        Some((node, to)) if !node.eq_ignore_ascii_case(to.trim()) => {
            let what = format!("role {name} did not move to {to}: it is running on {node}");
            Err(Problem::new(Code::Refused, what)
                .next("find the cause with `sanctum cluster events`")
                .into())
        }
        _ => Ok(()),
    }
}

/// A virtual machine that has not moved.
pub(in super::super) fn stayed(name: &str, why: Option<String>) -> Failure {
    let mut problem = Problem::new(
        Code::Refused,
        format!("{name} was not migrated and is still running on its node"),
    );
    if let Some(why) = why {
        problem = problem.detail(why);
    }
    let next = "find the cause with `sanctum cluster events`, then try again";
    problem.next(next).into()
}

fn stop_summary(role: &RoleView) -> String {
    let (name, node) = (&role.name, role.node.as_deref().unwrap_or("its owner"));
    let summary = format!(
        "stopped: {}; the rest of role {name} stays on {node}",
        role.stopped.join(", ")
    );
    match role.maintenance {
        true => summary,
        false => format!(
            "{summary}\nthe role can still move; before you work on its disk, run `sanctum cluster maintenance on {name}`"
        ),
    }
}

fn told(role: &RoleView, took: Duration) -> String {
    let on = role.node.iter().map(|node| format!(" on {node}"));
    let remarks = match remarks(role).as_str() {
        "" => String::new(),
        text => format!(" ({text})"),
    };
    format!(
        "role {} is {}{} after {:.1} s{remarks}",
        role.name,
        role.state,
        on.collect::<String>(),
        took.as_secs_f64()
    )
}

fn not_reached(role: &RoleView, goal: Goal) -> Failure {
    let name = &role.name;
    let (code, what) = if goal.is_missed(role) {
        (Code::Refused, format!("role {name} has failed"))
    } else {
        let what = format!(
            "timed out waiting for role {name} to be {}: it is {}",
            goal.word(),
            state_word(&role.state)
        );
        (Code::TimedOut, what)
    };
    let mut problem = Problem::new(code, what);
    if let Some(why) = &role.why {
        problem = problem.detail(why.clone());
    }
    Failure::failed(problem.next(format!(
        "check `sanctum cluster role show {name}` and `sanctum cluster events`"
    )))
}

#[cfg(test)]
mod tests {
    use super::super::super::status::tests::well;
    use super::*;

    /// Nobody gives up a machine that is still shutting down.
    #[test]
    fn how_long_is_waited() {
        let mut role = find(well(), "db").unwrap();
        let seconds = |role: &RoleView, goal| {
            let patience = Patience::of(None, Duration::ZERO);
            patience.bound(role, goal).as_secs()
        };
        assert_eq!(seconds(&role, Goal::Offline), 60);
        let machine = serde_json::json!({
            "kind": { "type": "machine", "machine": {
                "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 2, "model": "qemu64",
                "memory": 4096
            } },
            "patience": 120
        });
        let machine = serde_json::from_value(machine).unwrap();
        role.role.resources.insert("machine".to_owned(), machine);
        assert!(seconds(&role, Goal::Offline) > 240);
        assert_eq!(seconds(&role, Goal::Online), 60);
        assert_eq!(
            Patience::of(Some(5), Duration::MAX)
                .bound(&role, Goal::Offline)
                .as_secs(),
            5
        );
    }

    #[test]
    fn when_a_role_is_where_it_was_wanted() {
        let mut role = find(well(), "db").unwrap();
        assert!(Goal::Online.is_reached(&role));
        assert!(!Goal::Offline.is_reached(&role));
        let same = Goal::Moved { before: role.epoch };
        assert!(!same.is_reached(&role));
        assert!(Goal::Moved { before: Some(2) }.is_reached(&role));
        role.stayed = Some("b was lost".to_owned());
        assert!(same.stays(&role).is_some() && Goal::Online.stays(&role).is_none());
        assert!(Goal::Moved { before: Some(2) }.stays(&role).is_none());
        role.state = "offline".to_owned();
        assert!(Goal::Offline.is_reached(&role) && !Goal::Online.is_missed(&role));
        role.why = Some("no node can have it".to_owned());
        assert!(!Goal::Online.is_missed(&role));
        insta::assert_snapshot!(
            not_reached(&role, Goal::Online).render(crate::output::Format::Table, false),
            @r"
        error: timed out waiting for role db to be online: it is offline
          no node can have it
        what to do: check `sanctum cluster role show db` and `sanctum cluster events`
        "
        );
    }
}
