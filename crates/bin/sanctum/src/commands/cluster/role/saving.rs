//! Follows VMs with a state disk through a stop, a start or a move.

use std::collections::BTreeSet;
use std::time::Duration;

use api::cluster::{ClusterEvent, ClusterEventQuery, ClusterView, Kind, Reached, RoleView};
use api::problem;
use tokio::time::Instant;

use crate::cli::Context;
use crate::failure::Failure;

const NODE_LOST: u32 = 101;
const NODE_REBOOTED: u32 = 102;
const NODE_OFF: u32 = 110;
const ROLE_STOPPED: u32 = 302;
const RESOURCE_FAILED: u32 = 303;
const MEMORY_NOT_KEPT: u32 = 318;

/// The states of the role's resources of one kind.
fn states(role: &RoleView, is_kind: fn(&Kind) -> bool) -> impl Iterator<Item = Option<&Reached>> {
    let is_wanted = move |name: &str| {
        role.role
            .resources
            .get(name)
            .is_some_and(|one| is_kind(&one.kind))
    };
    role.resources
        .iter()
        .filter(move |one| is_wanted(&one.name))
        .map(|one| one.reached.as_ref())
}

/// The state of the role's VM, if it has a state disk.
fn vm_state(role: &RoleView) -> Option<&Reached> {
    let has_state_disk =
        |kind: &Kind| matches!(kind, Kind::Machine { machine } if machine.memory_on.is_some());
    states(role, has_state_disk).next()?
}

/// Whether the role's node may be saving, loading or receiving memory.
fn is_transferring(role: &RoleView) -> bool {
    let mut disks = states(role, |kind| matches!(kind, Kind::Disk { .. }));
    match vm_state(role) {
        Some(Reached::Stopping) => true,
        Some(Reached::Running) => role.post_copy,
        Some(Reached::Starting) => disks.all(|disk| disk == Some(&Reached::Running)),
        _ => false,
    }
}

fn role_of(event: &ClusterEvent) -> &str {
    event.subject.split('/').next().unwrap_or_default()
}

/// Measures the time spent on memory transfers, which a default wait does not count. Nodes end transfers that stall.
#[derive(Default)]
pub(in super::super) struct TransferTime {
    /// The time and the newest event of the last poll.
    last: Option<(Instant, Option<u64>)>,
    /// These roles may be retried forever.
    failed: BTreeSet<String>,
}

impl TransferTime {
    /// The time since the last call if `role`, or else any role, is being transferred.
    pub(in super::super) fn poll(&mut self, view: &ClusterView, role: Option<&str>) -> Duration {
        let newest = view.events.last().map(|event| event.id);
        let Some((since, seen)) = self.last.replace((Instant::now(), newest)) else {
            return Duration::ZERO;
        };
        let failures = view
            .events
            .iter()
            .filter(|event| Some(event.id) > seen && event.number == RESOURCE_FAILED);
        self.failed
            .extend(failures.map(|event| role_of(event).to_owned()));
        let counts = |one: &RoleView| {
            role.is_none_or(|name| name == one.name)
                && !self.failed.contains(&one.name)
                && is_transferring(one)
        };
        match view.quorum && view.roles.iter().any(counts) {
            true => since.elapsed(),
            false => Duration::ZERO,
        }
    }
}

/// Fails if `role`, or else any role, may have lost its memory since `before`. `done` says what has succeeded.
pub(in super::super) async fn check(
    context: &Context,
    before: &ClusterView,
    role: Option<&str>,
    done: &str,
) -> Result<(), Failure> {
    let vms = Vec::from_iter(before.roles.iter().filter(|one| {
        role.is_none_or(|name| name == one.name)
            && matches!(vm_state(one), Some(Reached::Running | Reached::Stopping))
    }));
    if vms.is_empty() {
        return Ok(());
    }
    let query = ClusterEventQuery {
        after: before.events.last().map(|event| event.id),
        limit: Some(usize::MAX),
    };
    let events = context.client.cluster_events(&query).await?;
    let mut losses = Vec::new();
    for vm in vms {
        let mut found = loss(vm, &events);
        if found.is_none() && vm_state(vm) == Some(&Reached::Stopping) {
            // The save may have failed before this command began.
            let error = context.client.machine(&vm.name).await?.save_error;
            found = error.map(|why| format!("VM {} lost its memory: {why}", vm.name));
        }
        losses.extend(found);
    }
    if losses.is_empty() {
        return Ok(());
    }
    let problem = problem!(Refused, "{done}, but saving did not succeed").detail(losses.join("\n"));
    let next =
        "fix the cause above; a VM without saved memory boots from its disks at its next start";
    Err(Failure::failed(problem.next(next)))
}

fn loss(vm: &RoleView, events: &[ClusterEvent]) -> Option<String> {
    let mut has_stopped = false;
    events.iter().find_map(|event| {
        let is_own = role_of(event) == vm.name;
        has_stopped |= is_own && event.number == ROLE_STOPPED;
        let verb = match event.number {
            MEMORY_NOT_KEPT if is_own => "lost",
            RESOURCE_FAILED if is_own => "may have lost",
            NODE_LOST | NODE_REBOOTED | NODE_OFF
                if !has_stopped && vm.node.as_ref() == Some(&event.subject) =>
            {
                "may have lost"
            }
            _ => return None,
        };
        Some(format!(
            "VM {} {verb} its memory. {}",
            vm.name, event.message
        ))
    })
}
