//! Requests a change to a VM's devices, and follows it. The VM's owner carries it out even if this task ends.

mod disks;
mod saving;

use api::machine::NewCard;
use api::vm_devices::{SetVmCdrom, SetVmNic};
use api::{Code, Problem, Result, problem};
use cluster::devices::{Edit, Phase, Step};
use cluster::machine::{Card, HOT_PLUG, Machine, latest_hardware};
use cluster::model::{Kind, Role};
use cluster::{Command, Standing};
use host_ops::cluster_view;
use node::limits::{DEVICE_RETRY, DEVICE_STALL_TIME};
use tasks::Running;
use tokio::time::{Instant, timeout};

use crate::role_definition::{role, unknown_vm};
use crate::{Node, database, goal, look};

/// A VM as it was when a task began.
pub(crate) struct Vm {
    node: Node,
    running: Running,
    name: String,
    standing: Standing,
    machine: Machine,
    /// The revision of the cluster configuration.
    changes: u64,
    /// ID of the task's device change.
    id: String,
}

impl Vm {
    pub(crate) fn find(node: Node, name: String, running: Running) -> Result<Self> {
        let found = look(&node, |state| {
            let standing = state.roles.get(&name)?;
            let machine = standing.role.machine()?.clone();
            Some((standing.clone(), machine, state.changes))
        });
        let (standing, machine, changes) = found.ok_or_else(|| unknown_vm(&name))?;
        Ok(Self {
            node,
            running,
            name,
            standing,
            machine,
            changes,
            id: tasks::new_uuid()?,
        })
    }

    pub(crate) async fn add_nic(self, new: NewCard) -> Result<String> {
        let number = self
            .free_number(|machine, number| machine.cards.iter().any(|card| card.number == number));
        // The guest has a driver for the model that it already uses.
        let model = new
            .model
            .or_else(|| self.machine.cards.first().map(|card| card.model))
            .unwrap_or_default();
        let card = Card {
            number,
            bridge: new.bridge,
            address: new.address.unwrap_or_default(),
            model,
            vlan: new.vlan,
            disconnected: new.disconnected,
        };
        let role = self.wanted_with(|machine| machine.cards.push(card.clone()))?;
        let added = role.machine().and_then(|machine| machine.cards.last());
        let card = added.cloned().unwrap_or(card);
        let done = format!("added NIC {number} ({}) to VM {}", card.address, self.name);
        self.change(Edit::AddNic(card)).await.map(|()| done)
    }

    pub(crate) async fn set_nic(self, nic: String, set: SetVmNic) -> Result<String> {
        let mut card = self.nic(&nic)?;
        card.bridge = set.bridge.unwrap_or(card.bridge);
        card.vlan = set.vlan.or(card.vlan).filter(|tag| *tag != 0);
        let vlan = card
            .vlan
            .map(|tag| format!(", VLAN {tag}"))
            .unwrap_or_default();
        card.disconnected = set.disconnected.unwrap_or(card.disconnected);
        let (verb, to) = if card.disconnected {
            ("disconnected", "from")
        } else {
            ("connected", "to")
        };
        let done = format!(
            "{verb} NIC {} of VM {} {to} {}{vlan}",
            card.number, self.name, card.bridge
        );
        self.change(Edit::SetNic(card)).await.map(|()| done)
    }

    pub(crate) async fn remove_nic(self, nic: String) -> Result<String> {
        self.change(Edit::RemoveNic(self.nic(&nic)?)).await?;
        Ok(format!("removed NIC {nic} from VM {}", self.name))
    }

    pub(crate) async fn set_cdrom(self, SetVmCdrom { number, disk }: SetVmCdrom) -> Result<String> {
        let number = match (number, Vec::from_iter(self.machine.cdroms()).as_slice()) {
            (Some(number), _) | (None, &[number]) => number,
            (None, []) => self.free_drive(),
            (None, several) => {
                let what = format!("VM {} has several CD-ROM drives: {several:?}", self.name);
                return Err(
                    Problem::new(Code::InvalidRequest, what).next("choose one with `--drive`")
                );
            }
        };
        let done = match &disk {
            Some(disk) => format!("inserted {disk} into drive {number} of VM {}", self.name),
            None => format!("emptied drive {number} of VM {}", self.name),
        };
        let present = disk
            .as_ref()
            .and_then(|disk| self.standing.role.drive_with(disk));
        if present.is_none_or(|drive| {
            drive.number != number || drive.bus != cluster::machine::Bus::Optical
        }) {
            self.change(Edit::SetDisc(number, disk)).await?;
        } else if self.standing.at.is_some() {
            // The guest may have ejected the disc.
            self.node
                .guest(&self.name, cluster::guest::Ask::Insert { number })
                .await?;
        }
        Ok(done)
    }

    pub(crate) async fn upgrade(self) -> Result<String> {
        let name = &self.name;
        let level = look(&self.node, |state| state.settings.feature_level);
        // Below the level of hot-plug, the cluster refuses the change and names the remedy.
        let latest = latest_hardware(level).unwrap_or(0).max(HOT_PLUG);
        if self.machine.hardware >= Some(latest) {
            return Ok(format!(
                "kept VM {name} at hardware revision {latest}, which is the latest for this cluster"
            ));
        }
        if self.standing.kept.is_some() {
            let what =
                format!("cannot upgrade VM {name}: its saved memory needs the present hardware");
            return Err(Problem::new(Code::Refused, what).next("start the VM first"));
        }
        let role = Box::new(self.wanted_with(|machine| machine.hardware = Some(latest))?);
        let command = Box::new(Command::SetRole {
            name: name.clone(),
            role,
        });
        let changes = self.changes;
        let command = Command::Given { changes, command };
        goal::complete(&self.node, command, &self.running).await?;
        Ok(format!(
            "upgraded VM {name} to hardware revision {latest} from its next start; its NICs keep their MAC addresses, \
             but may get new names in the guest"
        ))
    }

    pub(crate) async fn revert(self) -> Result<String> {
        let (name, changes) = (self.name.clone(), self.changes);
        if self.standing.next.is_none() && self.standing.at.is_none() {
            return Err(problem!(
                Refused,
                "VM {name} is not running, so changes to it have already been applied"
            )
            .next("undo them with `sanctum vm set`"));
        }
        if self.standing.next.is_none() {
            return Ok(format!("found no pending changes of VM {name}"));
        }
        let last = self.standing.device_change.as_ref();
        if last.is_some_and(|it| {
            it.edit.is_removal()
                && it.phase != Phase::Done
                && self
                    .standing
                    .at
                    .as_ref()
                    .is_some_and(|at| at.epoch == it.placement)
        }) {
            return Err(problem!(
                Refused,
                "the guest of VM {name} was asked to release a device, and may still do so"
            )
            .next("restart the VM, then add the device again"));
        }
        let command = Box::new(Command::SetRole {
            name,
            role: Box::new(self.standing.role),
        });
        goal::complete(
            &self.node,
            Command::Given { changes, command },
            &self.running,
        )
        .await?;
        Ok(format!("discarded the pending changes of VM {}", self.name))
    }

    /// The wanted definition after an edit, with generated MAC addresses.
    fn wanted_with(&self, edit: impl Fn(&mut Machine)) -> Result<Role> {
        look(&self.node, |state| {
            let mut text = cluster_view::text(state, &self.standing.wanted());
            for resource in text.resources.values_mut() {
                if let Kind::Machine { machine } = &mut resource.kind {
                    edit(machine);
                }
            }
            role(state, &self.name, text, self.standing.role.wish)
        })
    }

    fn nic(&self, nic: &str) -> Result<Card> {
        let digits = |address: &str| address.replace([':', '-', '.'], "").to_lowercase();
        let mut cards = self.machine.cards.iter();
        let card = cards.find(|card| {
            nic.parse() == Ok(card.number) || digits(nic) == digits(&card.address.to_string())
        });
        card.cloned()
            .ok_or_else(|| self.lacks(&format!("NIC {nic}")))
    }

    fn lacks(&self, device: &str) -> Problem {
        problem!(NotFound, "VM {} has no {device}", self.name).next(format!(
            "list its hardware with `sanctum vm show {}`",
            self.name
        ))
    }

    /// The lowest number that neither the running nor the wanted definition uses.
    fn free_number(&self, is_used: impl Fn(&Machine, u8) -> bool) -> u8 {
        let wanted = self.standing.wanted();
        let is_free = |number: &u8| {
            let mut both = wanted.machine().into_iter().chain([&self.machine]);
            !both.any(|machine| is_used(machine, *number))
        };
        (0..u8::MAX).find(is_free).unwrap_or(u8::MAX)
    }

    fn free_drive(&self) -> u8 {
        self.free_number(|machine, number| {
            machine.drive(number).is_some() || machine.empty_cdroms.contains(&number)
        })
    }

    fn check(&self, edit: &Edit) -> Result<()> {
        look(&self.node, |state| state.check_edit(&self.name, edit)).map_err(database::refusal)
    }

    fn command(&self, step: Step) -> Command {
        Command::Device {
            name: self.name.clone(),
            id: self.id.clone(),
            step,
        }
    }

    async fn change(&self, edit: Edit) -> Result<()> {
        let begin = self.command(Step::Begin(edit));
        goal::complete(&self.node, begin, &self.running).await?;
        self.follow().await
    }

    /// Follows the change of an interrupted task.
    pub(crate) async fn resume(mut self, id: &str) -> Result<()> {
        id.clone_into(&mut self.id);
        if let Some(Edit::MoveDisk { old_name, .. }) =
            self.standing.device_change.as_ref().map(|it| &it.edit)
        {
            let kept = format!("after a move, the old copy may remain as cluster disk {old_name}");
            self.running.warn(vec![kept]);
        }
        self.follow().await
    }

    /// Waits for the end of the change. A change to a stopped VM leaves no record, and is already complete.
    async fn follow(&self) -> Result<()> {
        let unknown = |why: &str| {
            problem!(
                TimedOut,
                "the result of the change to VM {} is not known: {why}",
                self.name
            )
            .next("check `sanctum cluster events` and the log of the VM's node")
        };
        let (mut last, mut since) = (None, Instant::now());
        self.node
            .catch_up()
            .await
            .map_err(|problem| unknown(&problem.what))?;
        while since.elapsed() < DEVICE_STALL_TIME {
            let changed = self.node.changed();
            let change = look(&self.node, |state| {
                state.roles.get(&self.name)?.device_change.clone()
            });
            let Some(change) = change.filter(|change| change.id == self.id) else {
                return last.map_or(Ok(()), |_| Err(unknown("another change has followed it")));
            };
            match &change.phase {
                Phase::Done => return Ok(()),
                Phase::Failed(why) => return Err(self.failure(&change.edit, why)),
                Phase::Applying
                    if self.running.is_cancelled()
                        && matches!(change.edit, Edit::MoveDisk { .. }) =>
                {
                    // This is refused if the switch was committed first.
                    let _ =
                        database::ask(&self.node, self.command(Step::Abort(CANCELED.to_owned())))
                            .await;
                }
                _ => {}
            }
            if last.replace(change.progress) != Some(change.progress) {
                since = Instant::now();
                self.running.step(&change.edit.to_string());
                self.running.progress(change.progress.0, change.progress.1);
            }
            if timeout(DEVICE_RETRY, changed).await == Ok(false) {
                return Err(unknown("this node is stopping"));
            }
        }
        Err(unknown(
            "it continues, but has made no progress for a long time",
        ))
    }

    fn failure(&self, edit: &Edit, why: &str) -> Problem {
        let code = if why == CANCELED {
            Code::Cancelled
        } else {
            Code::Refused
        };
        let problem = Problem::new(code, format!("VM {}: {edit} failed: {why}", self.name));
        match edit {
            Edit::RemoveDisk(_) | Edit::RemoveNic(_) => problem
                .detail("the device is removed at the VM's next start at the latest")
                .next("stop using the device in the guest, and repeat the command"),
            Edit::MoveDisk { .. } => {
                problem.detail("the disk stays where it was, with all its data")
            }
            Edit::GrowDisk { .. } => problem.next("repeat the command"),
            _ => problem.detail("the VM keeps its previous devices"),
        }
    }
}

/// The reason that a canceled disk move records.
const CANCELED: &str = "it was canceled";
