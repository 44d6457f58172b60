//! Snapshots of a VM: its disks and definition as one consistency group on their SAN.
//!
//! The node that gets the user's request has the SAN check it. The VM's owner node then freezes the guest, asks the
//! SAN for the cut, and thaws the guest. The first node follows the SAN's task to its end.
//!
//! Only the thaw shows whether the guest was still frozen at the cut. So the SAN stores the snapshot as
//! crash-consistent, and changes the label last. A failure of any host leaves the weaker label.

pub(crate) mod san;

use std::collections::BTreeSet;

use api::snapshot::SnapshotEstimate;
use api::view::{Task, TaskState};
use api::{Code, Problem};
use cluster::machine::Bus;
use cluster::model::Kind;
use cluster_ops::members::look;
use node::limits::CALL_TIME_MAX;
use node::links::{CallError, Place};
use node::node::Node;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tasks::Running;

use crate::{cluster_view, limits};

/// Starts the schedule label of a cluster's snapshots, so that a SAN schedule with the same name does not expire them.
pub(crate) const SCHEDULE_PREFIX: &str = "cluster:";

/// A snapshot of a VM, as the hosts describe it to each other.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Group {
    vm: String,
    /// Snapshot name.
    name: String,
    /// Name of the SAN in the cluster.
    san: String,
    /// Identities of the LUNs.
    disks: BTreeSet<String>,
    /// The VM's role as JSON.
    definition: String,
    /// The cluster's schedule that takes the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schedule: Option<String>,
}

/// What a node asks of the SAN.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Step {
    /// Returns an estimate for each disk.
    Estimate,
    /// Fails if the snapshot would be refused.
    Check,
    /// Starts a task, and returns its ID right after the cut.
    Cut,
    /// Returns the task when it ends, or after a short wait.
    Follow { task: u64, cancel: bool },
    /// Labels the snapshots of a completed task as frozen.
    MarkFrozen { task: u64 },
}

/// The result of a cut.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Cut {
    /// The SAN's task.
    task: u64,
    /// Why the guest was not frozen.
    not_frozen: Option<String>,
}

impl Group {
    /// The group of all disks of a VM except its CD-ROMs. One working gateway performs all steps.
    pub(crate) async fn of(node: &Node, vm: &str, name: &str) -> Result<Self, Problem> {
        let (mut group, sans) = look(node, |state| Self::with_sans(state, vm, name))?;
        if sans.len() > 1
            && let Some(san) = node.working_gateway(&sans).await
        {
            group.san = san;
        }
        Ok(group)
    }

    /// The group, and the SANs that serve all of its disks.
    fn with_sans(
        state: &cluster::State,
        vm: &str,
        name: &str,
    ) -> Result<(Self, Vec<String>), Problem> {
        let role = state.roles.get(vm).map(|standing| &standing.role);
        let Some((role, machine)) = role.and_then(|role| Some((role, role.machine()?))) else {
            return Err(
                Problem::new(Code::NotFound, format!("VM {vm} does not exist"))
                    .next("check the name with `sanctum vm list`"),
            );
        };
        state
            .check_rollback(vm, &format!("snapshot VM {vm}"))
            .map_err(pool_ops::refusal)?;
        let refused = |why: &str| {
            Problem::new(Code::Refused, format!("cannot snapshot VM {vm}: {why}"))
                .next("put all disks of the VM on one Sanctum SAN")
        };
        let (mut sans, mut disks) = (None, BTreeSet::new());
        for (on, resource) in &role.resources {
            let Kind::Disk { disk } = &resource.kind else {
                continue;
            };
            if machine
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
        let group = Self {
            vm: vm.to_owned(),
            name: name.to_owned(),
            san: sans
                .first()
                .ok_or_else(|| refused("it has no disks"))?
                .clone(),
            disks,
            schedule: None,
            definition: serde_json::to_string(&definition)
                .map_err(|error| tasks::internal(&error))?,
        };
        Ok((group, sans))
    }

    pub(crate) async fn estimate(&self, node: &Node) -> Result<Vec<SnapshotEstimate>, Problem> {
        self.ask_san(node, Step::Estimate).await
    }

    pub(crate) async fn check(&self, node: &Node) -> Result<(), Problem> {
        self.ask_san(node, Step::Check).await
    }

    /// Creates the snapshot, and describes its place and consistency.
    pub(crate) async fn create(&self, node: &Node, running: &Running) -> Result<String, Problem> {
        running.step("freezing the guest");
        let Cut { task, not_frozen } =
            match look(node, |state| node::guests::owner(state, &self.vm)) {
                Some((id, owner)) if Some(id) != node.id() => {
                    let path = format!("/api/v1/machine/clusters/{}/vm-freeze", node.cluster());
                    let answer = node
                        .member()
                        .links()
                        .call(&owner, &path, self, limits::FREEZE_REQUEST_TIME_MAX)
                        .await;
                    answer.unwrap_or_else(|error| Err(self.call_failed(&error)))?
                }
                _ => self.freeze_and_cut(node).await?,
            };
        let is_stopped = look(node, |state| node::guests::owner(state, &self.vm).is_none());
        running.step("saving");
        loop {
            let cancel = running.is_cancelled();
            let seen: Task = self.ask_san(node, Step::Follow { task, cancel }).await?;
            running.progress(seen.done, seen.total);
            if let Some(problem) = seen.problem {
                return Err(problem);
            }
            if seen.state == TaskState::Done {
                break;
            }
        }
        let reason = match not_frozen {
            None => self
                .ask_san::<()>(node, Step::MarkFrozen { task })
                .await
                .err()
                .map(|problem| problem.what),
            reason => reason,
        };
        Ok(match reason {
            None => format!("on {}, with the guest's file systems frozen", self.san),
            Some(_) if is_stopped => format!("on {}, while the VM was stopped", self.san),
            Some(reason) => format!("on {}, crash-consistent: {reason}", self.san),
        })
    }

    /// The part of the VM's owner node.
    pub(crate) async fn freeze_and_cut(&self, node: &Node) -> Result<Cut, Problem> {
        let cut = Box::pin(self.ask_san(node, Step::Cut));
        let (task, not_frozen) = Box::pin(node.while_frozen(&self.vm, cut)).await;
        Ok(Cut {
            task: task?,
            not_frozen,
        })
    }

    async fn ask_san<A: DeserializeOwned>(&self, node: &Node, step: Step) -> Result<A, Problem> {
        let place = look(node, |state| {
            let san = state.helpers.get(&self.san)?;
            Place::of(&san.host, &san.addresses)
        });
        let place = place.ok_or_else(|| {
            Problem::new(
                Code::Refused,
                format!("the cluster has no address for SAN {}", self.san),
            )
        })?;
        let path = format!("/api/v1/machine/clusters/{}/vm-snapshot", node.cluster());
        let answer = node
            .member()
            .links()
            .call(&place, &path, &(self, step), CALL_TIME_MAX)
            .await;
        answer.unwrap_or_else(|error| Err(self.call_failed(&error)))
    }

    fn call_failed(&self, error: &CallError) -> Problem {
        let problem = Problem::new(
            Code::Refused,
            format!("cannot snapshot VM {}: {error}", self.vm),
        );
        match error {
            CallError::Refused { status: 404, .. } => problem.next("upgrade Sanctum on that host"),
            _ => problem.next(format!(
                "check `sanctum cluster status`, and `sanctum snapshot list` on {}",
                self.san
            )),
        }
    }
}
