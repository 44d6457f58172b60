//! Runs in which nodes are evicted, replaced and restored while their guests keep running.
//!
//! The database, the planner, the agents, the initiator names and the SAN's epoch gate are real. Commands apply at once,
//! without Raft. Each guest logs in to its disk itself and never stops writing, so only the gate can fence it.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::agent::Failed;
use cluster::command::Founding;
use cluster::initiators::{initiator_name, machine_name};
use cluster::model::{Epoch, Life, Node, NodeId, Settings, Wait};
use cluster::{Action, Agent, Command, Contact, FEATURE_LEVEL, Job, Place, Seen, State, Timing};
use consensus::VoterId;
use fastrand::Rng;
use scsi::epoch::{self, Advance, Enrolment, Hex, Writers};
use scsi::{Identity, Kind, Nexus, Unit};

use super::founding::{self, GUEST};
use super::{PACE, now};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const STEP: Duration = Duration::from_millis(250);
const STEPS: usize = 1000;
const ENROLMENT: Enrolment = Enrolment {
    cluster: Hex([1; 16]),
    tag: NonZeroU16::MIN,
    key: Hex([2; 32]),
};

/// What happened in the runs so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Evicted nodes.
    pub evictions: u64,
    /// Restores of the cluster from its backup.
    pub restores: u64,
    /// Writes of a guest while an earlier one still ran on a host of the same name.
    pub contested: u64,
}

struct Host {
    name: &'static str,
    /// The name with which its guest logs in.
    initiator: String,
    /// `None` once its service is dead.
    service: Option<(NodeId, Agent)>,
    guest: Option<Epoch>,
}

struct Run {
    rng: Rng,
    reuses_names: bool,
    now: Instant,
    state: State,
    unit: Unit,
    hosts: Vec<Host>,
    last_writer: Epoch,
}

/// Plays one seed. `reuses_names` plants a fault: initiator names have no membership ID.
///
/// # Errors
/// A guest wrote after its successor had.
pub fn run(seed: u64, reuses_names: bool, counts: &mut Counts) -> Result<(), String> {
    let identity = Identity::new(Kind::Disk, "serial", [6; 16], "iqn.2026-12.example:san");
    let unit = Unit::new(Kind::Disk, Arc::new(identity), 512, 64);
    let mut run = Run {
        rng: Rng::with_seed(seed),
        reuses_names,
        now: now(),
        state: State::default(),
        unit: epoch::enrol(&unit, &ENROLMENT)
            .map_err(|error| error.to_string())?
            .unit,
        hosts: Vec::new(),
        last_writer: Epoch(0),
    };
    NAMES.into_iter().for_each(|name| run.join(name));
    run.apply(&Command::AddDisk {
        name: GUEST.to_owned(),
        disk: founding::disk(GUEST),
    });
    let role = founding::machine().map_err(|error| error.to_string())?;
    run.apply(&Command::AddRole {
        name: GUEST.to_owned(),
        role,
    });
    let backup = run.state.clone().for_backup();
    for _ in 0..STEPS {
        run.now += STEP;
        run.disturb(&backup, counts);
        run.plan();
        (0..run.hosts.len()).for_each(|host| run.serve(host));
        run.write(counts)?;
    }
    Ok(())
}

impl Run {
    fn apply(&mut self, command: &Command) -> bool {
        self.state.apply(0, command).is_ok()
    }

    fn service(&mut self, id: NodeId) -> Option<&mut Option<(NodeId, Agent)>> {
        let mut all = self.hosts.iter_mut().map(|host| &mut host.service);
        all.find(|service| service.as_ref().is_some_and(|(own, _)| *own == id))
    }

    /// A new host joins. If the name is still a node's, the host has that node's key from a host backup.
    fn join(&mut self, name: &'static str) {
        let voter = VoterId(self.rng.u64(..));
        let mut node = Node {
            name: name.to_owned(),
            ..founding::node(self.hosts.len(), voter)
        };
        if let Some(known) = self
            .state
            .nodes
            .values()
            .find(|known| known.name == name && !known.is_vacant())
        {
            node.host.clone_from(&known.host);
        }
        let is_first = self.hosts.is_empty();
        let settings = Settings {
            name: "site".to_owned(),
            sensitivity: PACE,
            feature_level: FEATURE_LEVEL,
            ..Settings::default()
        };
        let joined = self.apply(&match is_first {
            true => Command::Found {
                founding: Box::new(Founding {
                    settings,
                    node,
                    networks: Vec::new(),
                }),
            },
            false => Command::AddNode {
                node: Box::new(node),
            },
        });
        let Some(id) = self.state.node_named(name).filter(|_| joined) else {
            return;
        };
        let membership = (!is_first && !self.reuses_names).then(|| voter.into());
        let own = initiator_name("site", name, membership, self.state.restored_at);
        let agent = Agent::new(
            id,
            self.hosts.len().to_string(),
            Timing::of(PACE),
            self.now,
            self.now,
            Vec::new(),
        );
        self.hosts.push(Host {
            name,
            initiator: machine_name(&own, GUEST, 0),
            service: Some((id, agent)),
            guest: None,
        });
    }

    fn disturb(&mut self, backup: &State, counts: &mut Counts) {
        let name = NAMES[self.rng.usize(..NAMES.len())];
        let id = self.state.node_named(name);
        let is_gone = id.is_none_or(|id| {
            self.state.nodes[&id].life == Life::Down && self.service(id).is_none()
        });
        match (self.rng.u32(..400), id) {
            (0, _) => {
                let seen = self.unit.gate.as_ref().map_or(0, |gate| gate.highest());
                if let Some(restored) = backup.clone().restored(Epoch(seen), 0) {
                    self.hosts.iter_mut().for_each(|host| host.service = None);
                    self.state = restored;
                    counts.restores += 1;
                }
            }
            (1..12, Some(id)) => drop(self.service(id).and_then(Option::take)),
            (12..60, Some(node)) if is_gone => {
                counts.evictions += u64::from(self.apply(&Command::RemoveNode { node }))
            }
            (60..100, _) if is_gone => self.join(name),
            _ => {}
        }
    }

    fn plan(&mut self) {
        let contact = |id: &NodeId| {
            let host = self
                .hosts
                .iter()
                .position(|host| host.service.as_ref().is_some_and(|(own, _)| own == id));
            let boot = host.map(|host| host.to_string()).unwrap_or_default();
            (
                *id,
                Contact {
                    alive: Some(host.is_some()),
                    boot,
                    holds: Wait::NONE,
                },
            )
        };
        let seen = Seen {
            now: 0,
            nodes: self.state.nodes.keys().map(contact).collect(),
        };
        for command in cluster::plan(&self.state, &seen) {
            self.apply(&command);
        }
    }

    fn serve(&mut self, host: usize) {
        let Some((id, mut agent)) = self.hosts[host].service.take() else {
            return;
        };
        agent.confirm(self.now);
        for action in agent.next(self.now, &self.state) {
            match action {
                Action::Say(command) => {
                    self.apply(&command);
                }
                Action::Do(place, job) => {
                    let result = self.perform(host, &place, job);
                    agent.ended(self.now, &place, job, result);
                }
            }
        }
        self.hosts[host].service = Some((id, agent));
    }

    fn perform(&mut self, host: usize, place: &Place, job: Job) -> Result<(), Failed> {
        let host = &mut self.hosts[host];
        match (place.resource.as_str(), job) {
            ("disk", Job::Start) => {
                let call = Advance {
                    lun: GUEST.to_owned(),
                    epoch: place.epoch.0,
                    writers: Writers::try_from(vec![host.initiator.clone()]).unwrap_or_default(),
                    after: None,
                    machine: Some(Hex([3; 16])),
                };
                let applied = epoch::advance(&self.unit, &call, &ENROLMENT.key);
                self.unit = applied
                    .map_err(|refusal| Failed {
                        why: refusal.to_string(),
                        lasting: false,
                        event: None,
                    })?
                    .unit;
            }
            ("machine", Job::Start) => host.guest = Some(place.epoch),
            ("machine", Job::Stop | Job::Kill) => host.guest = None,
            _ => {}
        }
        Ok(())
    }

    fn write(&mut self, counts: &mut Counts) -> Result<(), String> {
        let guests = || {
            self.hosts
                .iter()
                .filter_map(|host| Some((host, host.guest?)))
        };
        for (host, epoch) in guests() {
            let nexus = Nexus::new(host.initiator.as_str(), [0; 6], 1);
            if self
                .unit
                .gate
                .as_ref()
                .is_some_and(|gate| !gate.admits(&nexus))
            {
                continue;
            }
            if epoch < self.last_writer {
                return Err(format!(
                    "two writers: {} wrote at epoch {epoch}, after epoch {}",
                    host.initiator, self.last_writer
                ));
            }
            self.last_writer = epoch;
            counts.contested += u64::from(
                guests().any(|(other, earlier)| other.name == host.name && earlier < epoch),
            );
        }
        Ok(())
    }
}
