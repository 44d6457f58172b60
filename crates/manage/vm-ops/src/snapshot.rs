//! Snapshots of a VM: its disks and definition as one consistency group on their SAN.
//!
//! The node that gets the user's request has the SAN check it. The VM's owner node then freezes the guest, asks the
//! SAN for the cut, and thaws the guest. The first node follows the SAN's task to its end.
//!
//! Only the thaw shows whether the guest was still frozen at the cut. So the SAN stores the snapshot as
//! crash-consistent, and changes the label last. A failure of any host leaves the weaker label.

use std::collections::BTreeSet;

use api::{Problem, Result, problem};
use boxed::BoxFuture;
use cluster::machine::Bus;
use cluster::model::Kind;
use futures_util::FutureExt;
use host_ops::cluster_view;
use node::limits::CALL_TIME_MAX;
use node::links::CallError;
use peer_api::snapshots::{Cut, Group, GroupSnapshot, Request};
use peer_api::{Encoded, FREEZE_SNAPSHOT, FREEZE_TIME_MAX, Transport};
use tasks::Running;
use tokio::time::{Instant, sleep};

use crate::role_definition::unknown_vm;
use crate::{Node, database, limits, look, san};

/// A snapshot to take, with the methods of [`GroupSnapshot`].
pub(crate) struct VmSnapshot {
    node: Node,
    pub(crate) group: Group,
}

impl Transport<Request> for VmSnapshot {
    fn send(&self, request: Request) -> BoxFuture<'_, Encoded> {
        Box::pin(async move {
            let (node, request) = (&self.node, (self.group.clone(), request));
            let place = node.place_of_san(&self.group.san)?;
            let call = || node.call(place.clone(), peer_api::SNAPSHOT, &request, CALL_TIME_MAX);
            let (start, mut answer) = (Instant::now(), call().await);
            // A short outage delays the cut, whether or not a connection is open. The guest is thawed in time regardless.
            while matches!(
                (&request.1, &answer),
                (Request::Cut, Err(CallError::NotSent { .. }))
            ) && start.elapsed() < CALL_TIME_MAX
            {
                sleep(limits::RETRY).await;
                answer = call().await;
            }
            let is_poll = matches!(request.1, Request::Follow { .. });
            answer.map_err(|error| {
                let mut problem = self.call_failed(&error);
                if is_poll && !matches!(error, CallError::Refused { .. }) {
                    problem.code = api::Code::Busy;
                }
                problem
            })?
        })
    }
}

impl VmSnapshot {
    /// A snapshot of all disks of a VM except its CD-ROMs and a state disk in a pool. One working gateway performs all steps.
    pub(crate) async fn of(node: &Node, vm: &str, name: &str) -> Result<Self> {
        let (mut group, sans) = look(node, |state| with_sans(state, vm, name))?;
        group.san = node.choose_san(&sans).await;
        Ok(Self {
            node: node.clone(),
            group,
        })
    }

    /// Creates the snapshot, and describes its place and consistency.
    #[boxed::future]
    pub(crate) async fn create(&self, running: &Running) -> Result<String> {
        let (node, Group { vm, san, .. }) = (&self.node, &self.group);
        running.step("freezing the guest");
        let Cut { task, not_frozen } = match look(node, |state| node::guests::owner(state, vm)) {
            Some((id, owner)) if Some(id) != node.id() => {
                let answer = node.call(owner, FREEZE_SNAPSHOT, &self.group, FREEZE_TIME_MAX);
                answer.await.map_err(|error| self.call_failed(&error))??
            }
            _ => freeze_and_cut(node.clone(), self.group.clone()).await?,
        };
        let is_stopped = look(node, |state| node::guests::owner(state, vm).is_none());
        running.step("saving");
        san::wait(&|cancel| self.follow(task, cancel).boxed(), running).await?;
        let reason = match not_frozen {
            None => self.mark_frozen(task).await.err().map(|it| it.what),
            reason => reason,
        };
        Ok(match reason {
            None => format!("on {san}, with the guest's file systems frozen"),
            Some(_) if is_stopped => format!("on {san}, while the VM was stopped"),
            Some(reason) => format!("on {san}, crash-consistent: {reason}"),
        })
    }

    fn call_failed(&self, error: &CallError) -> Problem {
        let problem = problem!(Refused, "cannot snapshot VM {}: {error}", self.group.vm);
        match error {
            CallError::Refused { status: 404, .. } => problem.next("upgrade Sanctum on that host"),
            _ => problem.next(format!(
                "check `sanctum cluster status`, and `sanctum snapshot list` on {}",
                self.group.san
            )),
        }
    }
}

/// The part of the VM's owner node in a snapshot.
#[boxed::future]
pub async fn freeze_and_cut(node: Node, group: Group) -> Result<Cut> {
    let snapshot = VmSnapshot { node, group };
    let (task, not_frozen) = snapshot
        .node
        .frozen(&snapshot.group.vm, Box::pin(snapshot.cut()))
        .await?;
    Ok(Cut { task, not_frozen })
}

/// The group, and the SANs that serve all of its disks.
fn with_sans(state: &cluster::State, vm: &str, name: &str) -> Result<(Group, Vec<String>)> {
    let role = state.roles.get(vm).map(|standing| &standing.role);
    let found = role.and_then(|role| Some((role, role.machine()?)));
    let (role, machine) = found.ok_or_else(|| unknown_vm(vm))?;
    state
        .check_rollback(vm, &format!("snapshot VM {vm}"))
        .map_err(database::refusal)?;
    let refused = |why: &str| {
        problem!(Refused, "cannot snapshot VM {vm}: {why}")
            .next("put all disks of the VM on one Sanctum SAN")
    };
    let (mut sans, mut disks) = (None, BTreeSet::new());
    for (on, resource) in &role.resources {
        let Kind::Disk { disk } = &resource.kind else {
            continue;
        };
        // A rollback discards saved memory, so a pool need not keep copies of it.
        let is_memory =
            machine.memory_on.as_ref() == Some(on) && database::volume_of(state, disk).is_ok();
        if is_memory
            || machine
                .drives
                .iter()
                .any(|drive| drive.on == *on && drive.bus == Bus::Optical)
        {
            continue;
        }
        let found = state.disks.get(disk).filter(|disk| disk.gate.is_some());
        let found =
            found.ok_or_else(|| refused(&format!("disk {disk} is on a third-party array")))?;
        let common = sans.get_or_insert_with(|| found.sans().to_vec());
        common.retain(|san| found.is_on(san));
        if common.is_empty() {
            return Err(refused("its disks are on different SANs"));
        }
        disks.insert(found.identity.clone());
    }
    let mut definition = cluster_view::text(state, role);
    cluster_view::without_parameters(&mut definition);
    let sans = sans.unwrap_or_default();
    let group = Group {
        vm: vm.to_owned(),
        name: name.to_owned(),
        san: sans
            .first()
            .ok_or_else(|| refused("it has no disks"))?
            .clone(),
        disks,
        schedule: None,
        definition: serde_json::to_string(&definition).map_err(|error| tasks::internal(&error))?,
    };
    Ok((group, sans))
}
