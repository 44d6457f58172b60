//! Saves a VM on request. Unlike a stop, this is refused where the VM would be shut down instead.

use api::{Result, problem};
use cluster::command::Next;
use cluster::devices::Edit;
use cluster::guest::Ending;
use cluster::model::{Epoch, Order, Reached};
use cluster::{Command, State};
use tokio::time::sleep;

use super::Vm;
use crate::disk_copy::cancelable;
use crate::{database, limits, look};

impl Vm {
    pub(crate) async fn save(mut self) -> Result<String> {
        // The new disk must not count as the result of an interrupted task.
        self.running = self.running.part();
        let (node, name) = (&self.node, &self.name);
        if self.standing.is_saved() && self.standing.at.is_none() {
            return Ok(format!("left VM {name} saved"));
        }
        look(node, |state| self.check_savable(state))?;
        let mut note = String::new();
        if self.machine.memory_on.is_none() {
            let disk = self.add_state_disk().await?;
            note = format!("; it now has the state disk {disk}, so `vm stop` saves it too");
        }

        let (epoch, changes) = look(node, |state| {
            self.check_savable(state)
                .map(|epoch| (epoch, state.changes))
        })?;
        let command = Box::new(Command::End {
            name: name.clone(),
            epoch,
            ending: Ending::Save,
            next: Next::Off,
        });
        database::ask(node, Command::Given { changes, command }).await?;
        self.running.step("saving the memory");
        let saved = cancelable(&self.running, self.saved(epoch)).await;
        let saved = saved.map_err(|it| {
            if self.running.is_cancelled() {
                it.detail("the node still saves and stops the VM")
            } else {
                it
            }
        });
        saved.map(|()| format!("saved VM {name}{note}"))
    }

    /// Returns the VM's placement.
    fn check_savable(&self, state: &State) -> Result<Epoch> {
        let name = &self.name;
        let refused = |why: &str, next: String| {
            Err(problem!(InUse, "cannot save VM {name}: {why}").next(next))
        };
        let standing = state
            .roles
            .get(name)
            .filter(|it| it.runs() && it.changing().is_none());
        let Some((standing, at)) =
            standing.and_then(|it| Some((it, it.at.as_ref().filter(|at| at.order == Order::Run)?)))
        else {
            let is_stopped = state.roles.get(name).is_none_or(|it| it.at.is_none());
            return refused(
                if is_stopped {
                    "it is not running"
                } else {
                    "it is starting, stopping or being changed"
                },
                format!("check `sanctum vm show {name}`"),
            );
        };
        if standing.next.is_some() {
            return refused(
                "it has pending hardware changes",
                format!("restart it, or discard them with `sanctum vm revert {name}`"),
            );
        }
        let size = (u64::from(self.machine.memory) * 11).div_ceil(10);
        if let Some(disk) = standing.role.memory_disk()
            && database::volume_of(state, disk).is_ok_and(|it| it.size >> 20 < size)
        {
            return refused(
                "its state disk is too small",
                format!(
                    "run `sanctum cluster disk resize {disk} --size {size}M`, and restart the VM"
                ),
            );
        }
        Ok(at.epoch)
    }

    /// The disk is in a pool of the VM, because a snapshot needs all disks on one SAN.
    async fn add_state_disk(&self) -> Result<String> {
        database::require_sites_level(&self.node, "saving a VM without a state disk")?;
        let pool = look(&self.node, |state| {
            let first = database::own_disks(state, &self.name, &self.standing.role)
                .into_iter()
                .next()?;
            Some(database::volume_of(state, &first).ok()?.pool)
        });
        let pool = pool.ok_or_else(|| {
            problem!(
                Refused,
                "VM {} has no state disk, and no disk in a pool",
                self.name
            )
            .next("add `state-disk` with `sanctum vm edit`, and restart the VM once")
        })?;
        let disk = self.free_name(&format!("{}-memory", self.name));
        let edit = Edit::AddStateDisk(disk.clone());
        self.add_new_disk(
            edit,
            disk.clone(),
            self.machine.state_disk_bytes(),
            Some(&pool),
        )
        .await
        .map(|()| disk)
    }

    /// Waits for the end of a placement. The VM's node ends a transfer that stalls.
    async fn saved(&self, epoch: Epoch) -> Result<()> {
        let name = &self.name;
        let outcome = |state: &State| {
            let standing = state.roles.get(name);
            let at = standing
                .and_then(|it| it.at.as_ref())
                .filter(|at| at.epoch == epoch);
            if at.is_some_and(|at| {
                !at.reached
                    .values()
                    .any(|it| matches!(it, Reached::Stuck { .. }))
            }) {
                return None;
            }
            if standing.is_some_and(|it| it.kept.is_some()) {
                return Some(Ok(()));
            }
            let why = state
                .save_error(name)
                .unwrap_or("the VM or its node failed, or the VM was started again");
            Some(Err(problem!(
                Refused,
                "the memory of VM {name} was not saved: {why}"
            )
            .next("check `sanctum cluster events`")))
        };
        let mut answered = tokio::time::Instant::now();
        loop {
            if let Err(problem) = self.node.catch_up().await {
                // A long save can outlast the cluster's leader.
                if answered.elapsed() > limits::SAVE_LEADER_WAIT {
                    return Err(
                        problem.context(&format!("the result of saving VM {name} is not known"))
                    );
                }
                sleep(limits::RETRY).await;
                continue;
            }
            answered = tokio::time::Instant::now();
            match look(&self.node, outcome) {
                Some(result) => return result,
                None => sleep(limits::RETRY).await,
            }
        }
    }
}
