//! A host: what its kernel has, and the service that comes and goes on it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::model::Epoch;
use cluster::{Ears, Place};
use consensus::{ClusterId, Identity, Memory, Options, Sensitivity, Store, Voter, VoterId};
use disk_witness::DiskWitness;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::chance::{Pause, Who};
use super::guests::Qemu;
use super::journal::Database;
use super::wires::Port;
use super::{Site, leader, moves, now, runner};

/// The consensus of the cluster.
pub(super) const CONSENSUS: ClusterId = ClusterId(0xc1);

/// A voter's snapshots are made early, so that members need them.
pub(super) const OPTIONS: Options = Options {
    sensitivity: Sensitivity::Fast,
    log_before_snapshot: 60,
    log_kept: 20,
};

/// Something of a role that was started here.
#[derive(Clone, Copy, Debug)]
pub(super) enum Run {
    /// A start has begun; nothing is there yet.
    Begun,
    /// An address, until its lifetime is over.
    Address(Instant),
    /// Anything else.
    Program,
}

/// What a host has besides its service. It goes with the boot.
#[derive(Debug, Default)]
pub(super) struct Kernel {
    pub(super) runs: BTreeMap<Place, Run>,
    /// QEMUs, by the placement that each was started for.
    pub(super) guests: BTreeMap<Epoch, Qemu>,
    /// The start of the last question that a quorum has confirmed.
    pub(super) lease: Option<Instant>,
}

/// A running service, as others reach it.
#[derive(Clone)]
pub(super) struct Service {
    /// Services of a host are numbered.
    pub(super) life: u64,
    pub(super) voter: Voter<Database>,
    pub(super) witness: Arc<DiskWitness<Database>>,
    pub(super) ears: Arc<Mutex<Ears<usize>>>,
    /// When a heartbeat of each other node last came back.
    pub(super) beats: Arc<Mutex<BTreeMap<usize, (Instant, String)>>>,
}

/// A host.
pub(super) struct Machine {
    pub(super) index: usize,
    pub(super) voter: VoterId,
    pub(super) pause: Arc<Pause>,
    /// When it last went on after it had stood still.
    pub(super) thawed: Mutex<Option<Instant>>,
    pub(super) kernel: Mutex<Kernel>,
    pub(super) service: Mutex<Option<Service>>,
    /// What the service does. Who starts or ends it holds this.
    tasks: tokio::sync::Mutex<Option<JoinSet<()>>>,
    store: Memory,
    lives: Mutex<(u64, u64)>,
}

impl Machine {
    pub(super) fn new(index: usize, voter: VoterId) -> Self {
        Self {
            index,
            voter,
            pause: Arc::default(),
            thawed: Mutex::default(),
            kernel: Mutex::default(),
            service: Mutex::default(),
            tasks: tokio::sync::Mutex::default(),
            store: Memory::new(),
            lives: Mutex::default(),
        }
    }

    /// Its service, if that runs.
    pub(super) fn service(&self) -> Option<Service> {
        self.service.lock().clone()
    }

    /// Notes that something is being started, for whoever has to end it.
    pub(super) fn begin(&self, place: &Place) {
        let runs = &mut self.kernel.lock().runs;
        runs.entry(place.clone()).or_insert(Run::Begun);
    }

    /// The name of this boot.
    pub(super) fn boot(&self) -> String {
        self.lives.lock().1.to_string()
    }

    /// Does something as this host does: not while it stands still.
    pub(super) fn spawn(
        &self,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> tokio::task::JoinHandle<()> {
        tokio::spawn(self.pause.keep(work))
    }

    /// Whether something that no disk fences may run here although it should have ended: whoever would end
    /// it stands still, or has just come back.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        let just_back = |at: Instant| now < at + Duration::from_secs(5);
        self.pause.is_still() || self.thawed.lock().is_some_and(just_back)
    }
}

impl Site {
    /// Starts the service of a host, unless it runs.
    pub(super) async fn start(self: &Arc<Self>, index: usize) {
        if self.is_array(index) {
            return self.array.start();
        }
        let machine = &self.machines[index];
        let mut tasks = machine.tasks.lock().await;
        if tasks.is_some() {
            return;
        }
        let identity = Identity {
            cluster: CONSENSUS,
            voter: machine.voter,
        };
        let port = Arc::new(Port {
            site: Arc::clone(self),
            from: index,
            host: index,
        });
        let database = Database::new(&self.journal);
        let started = match Store::in_memory(&machine.store, identity) {
            Ok(store) => Voter::start(store, database, port, OPTIONS).await,
            Err(error) => Err(error.into()),
        };
        let voter = match started {
            Ok(voter) => voter,
            Err(error) => return self.report(format!("host {index} does not start: {error}")),
        };
        let life = {
            let mut lives = machine.lives.lock();
            lives.0 += 1;
            lives.0
        };
        let service = Service {
            life,
            voter,
            witness: Arc::default(),
            ears: Arc::default(),
            beats: Arc::default(),
        };
        self.trace(|| format!("host {index} starts, life {life}"));
        *machine.service.lock() = Some(service.clone());
        let mut set = JoinSet::new();
        if self.plan.disk_witness {
            let (site, same) = (Arc::clone(self), service.clone());
            set.spawn(
                machine
                    .pause
                    .keep(super::disk_witness::run(site, index, same)),
            );
        }
        if index < self.plan.nodes {
            let (site, same) = (Arc::clone(self), service.clone());
            set.spawn(machine.pause.keep(runner::run(site, index, same)));
            let (site, same) = (Arc::clone(self), service.clone());
            set.spawn(machine.pause.keep(moves::run(site, index, same)));
            let site = Arc::clone(self);
            set.spawn(machine.pause.keep(leader::run(site, index, service)));
        }
        *tasks = Some(set);
    }

    /// Ends the service of a host in the middle of whatever it does. With its power goes all that runs there,
    /// and some of what was not synced.
    pub(super) async fn kill(&self, index: usize, power: bool) {
        let machine = &self.machines[index];
        let mut tasks = machine.tasks.lock().await;
        self.trace(|| format!("host {index} is killed, power {power}"));
        if self.is_array(index) {
            return self.stop_array();
        }
        let service = machine.service.lock().take();
        if index < self.plan.nodes {
            self.disks.kill(index, power);
        }
        // One that stands still does nothing more before it ends.
        if let Some(mut tasks) = tasks.take() {
            tasks.shutdown().await;
        }
        if power {
            *machine.kernel.lock() = Kernel::default();
            machine.lives.lock().1 += 1;
            *machine.thawed.lock() = None;
            machine.pause.set(false);
        }
        let keeps = || !power || self.chance.one_in(Who::Host(index), 2);
        machine.store.cut(keeps);
        if let Some(service) = service {
            service.witness.stop().await;
            service.voter.stop().await;
        }
    }

    /// All that runs of something on other hosts than this one, and that nothing but time or their services
    /// would have ended.
    pub(super) fn elsewhere(&self, own: usize, place: &Place) -> BTreeSet<usize> {
        let now = now();
        let same = |there: &Place| there.role == place.role && there.resource == place.resource;
        let others = self.machines.iter().filter(|other| other.index != own);
        let has = |other: &&Machine| {
            let kernel = other.kernel.lock();
            let mut runs = kernel.runs.iter().filter(|(there, _)| same(there));
            runs.any(|(_, run)| match run {
                Run::Begun => false,
                Run::Address(until) => now < *until,
                Run::Program => !other.is_late(now),
            })
        };
        others.filter(has).map(|other| other.index).collect()
    }
}
