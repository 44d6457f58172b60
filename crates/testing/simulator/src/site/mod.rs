//! Whole clusters: nodes and a witness that agree on a database, roles that fail over, disks on a SAN.
//!
//! ```text
//! cargo run -p simulator -- --clusters --seeds 0..1000     looks for a run that breaks a promise
//! cargo run -p simulator -- --clusters --seed 47 --trace   runs one again, line by line
//! ```
//!
//! # What is real, and what is not
//!
//! | part | what |
//! |---|---|
//! | `cluster`: database, planner, agent, mover, what a leader sees, who votes | real |
//! | `consensus`: a voter on each host, over disks in memory | real |
//! | `disk-witness`, with `--disk-witness` | real, over a model of its LUN (`array`) |
//! | `attach::owner`, `initiator::core`, `iscsi`, `scsi` with its epoch gate | real, in a [`World`](crate::world::World) for each cluster disk |
//! | `runner`, `leader`, `hands`, `moves` | ours, after crates `node` and `resource`: what joins these to sockets, processes and the kernel |
//! | `guests` | ours, after crates `vm` and `resource`: QEMUs, and memory on its way from one to another |
//! | `wires`, `machine` | ours: messages late and lost, services killed, hosts without power or standing still |
//!
//! # A run
//!
//! The seed draws how many nodes there are, what the SAN can do, and which kinds of trouble come
//! ([`Odds`]). While they do, a virtual machine is sent from node to node, and nothing may happen that must not; then
//! all is well, and within [`WELL_WITHIN`] every role has to run.
//!
//! # What is promised, and checked
//!
//! - No write of an earlier owner of a disk lands after one of a later owner, and all that the
//!   [checker](crate::checker) of a single disk knows.
//! - No address is on two hosts. Nothing else that no disk fences is either, but where a host stood still and
//!   has not seen the time yet: see the docs of `cluster`.
//! - A guest writes only with the memory that ran last: no other guest of its machine has written since, neither
//!   beside it nor before it (`MEMORY`; see `lineage`). So a guest that was handed over, taken back or started anew has
//!   all that was ever acknowledged to it.
//! - All voters come to the same state, and what callers were told could have come from one database alone
//!   (`journal`).
//! - Once all is well, every role runs once; of the virtual machine there is one QEMU, and its guest runs.
//!
//! [`replacement`] has runs in which nodes are evicted, replaced and restored.
//!
//! That the checkers notice is checked, too: each [`Flaw`] has to be found (`tests/clusters.rs`).
//!
//! # What can be trusted less
//!
//! - A host that stands still does so with its service and its disks' processes, but its voter goes on; it
//!   hears nobody and is not heard.
//! - A disk that a guest comes to is given back with the service that has yet to claim it, also where the claim has
//!   begun. Guests neither pause nor keep their memory on a disk, and none keeps reservations.
//! - Nobody looks at a disk's registrations any more once its claim is complete. What was registered for a guest that does
//!   not come always stays, as it does with `attach` where the SAN does not answer.
//! - The store of a disk witness is written without delay. Only its heartbeat sector and reservations have latency.
//! - Each message arrives once. Copies over several networks, TLS and signatures are crate `node`'s matter.
//! - A seed makes the same trouble again, and mostly the same run. Tokio draws lots among tasks that wait for
//!   one watch: where two of them ask for something in the same millisecond, a run may go another way.

mod array;
mod chance;
mod disk_witness;
mod disks;
mod faults;
mod founding;
mod guests;
mod hands;
mod journal;
mod leader;
mod machine;
mod moves;
mod outage;
pub mod replacement;
mod runner;
mod wires;
mod witness_ahead;
mod witness_cases;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::command::{self, Envelope};
use cluster::model::{Life, Millis, NodeId, NodeWish, Reached, Sensitivity, Wish};
use cluster::{Answer, Command, State, Timing};
use consensus::{ProposeError, Voter, VoterId};
use fastrand::Rng;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

pub use self::array::WitnessFlaw;
pub use self::faults::Odds;
pub use self::outage::Outage;
pub use self::witness_cases::WitnessCase;

use self::array::Array;
use self::chance::{Chance, Who};
use self::disks::Disks;
use self::founding::{DISKS, GUEST, ROLES};
use self::guests::{Spot, Tally};
use self::journal::{Database, Journal, Told};
use self::machine::{Machine, Run};
use self::wires::Wires;
use crate::clock::Time;
use crate::trace::{Mode, Trace};

/// How soon silent nodes are given up.
const PACE: Sensitivity = Sensitivity::Fast;

/// Once all is well, every role has to run within this time.
pub const WELL_WITHIN: Duration = Duration::from_secs(120);

/// How often an administrator asks again for what is to be.
const ASK_AGAIN: Duration = Duration::from_secs(10);

/// How often a run looks at itself.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// A rule that is left out, to see whether the checkers notice.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// The next owner of an address does not wait until a lost one has let go of it.
    WaitsForNobody,
    /// A new leader does not ask the witness when it last heard the previous leader.
    IgnoresWitness,
    /// What a leader has decided is carried out by the next one.
    PlansForOthers,
    /// A node renews its lease without asking a quorum.
    TrustsItself,
    /// The next owner of a disk neither tells the SAN nor takes keys away.
    FencesNobody,
    /// Reads show what the next voter happens to have.
    ReadsStale,
    /// A node says that all of a virtual machine has gone although the last part has failed, and its guest has run on.
    SaysGone,
    /// A rule of the disk witness.
    Witness(WitnessFlaw),
}

/// What a run is like.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Where all chance comes from.
    pub seed: u64,
    /// Nodes; the witness is one more host.
    pub nodes: usize,
    /// That host is only an array, and the nodes run the witness from its LUN.
    pub disk_witness: bool,
    /// How long there is trouble.
    pub time: Duration,
    /// Longest time between two troubles, in milliseconds.
    pub calm: u64,
    /// Which.
    pub odds: Odds,
    /// The SAN is ours: only whom the cluster names writes. Else reservations alone decide.
    pub gate: bool,
    /// Reservations survive a restart of the SAN.
    pub persists: bool,
    /// Longest time until the virtual machine is wanted elsewhere once more, in milliseconds.
    pub travels: u64,
    /// A rule that is left out.
    pub flaw: Option<Flaw>,
    /// An outage that takes the place of the random faults.
    pub outage: Option<Outage>,
}

impl Plan {
    /// The run of a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0x7c1a_57e2_0000_0001);
        Self {
            seed,
            nodes: rng.usize(2..=4),
            disk_witness: false,
            time: Duration::from_secs(rng.u64(10..=40)),
            calm: rng.u64(500..=6000),
            odds: Odds::draw(&mut rng),
            gate: rng.u32(0..4) > 0,
            persists: rng.u32(0..4) > 0,
            travels: rng.u64(500..=8000),
            flaw: None,
            outage: None,
        }
    }

    /// The run of a seed with a disk witness. Most have two nodes, because those depend on it.
    #[must_use]
    pub fn with_disk_witness(seed: u64) -> Self {
        let plan = Self::new(seed);
        Self {
            nodes: if seed % 4 == 3 { plan.nodes } else { 2 },
            disk_witness: true,
            ..plan
        }
    }
}

/// What happened in a run; for tests that look whether it did anything.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counts {
    /// Commands that the database has carried out.
    pub commands: u64,
    /// Placements of roles.
    pub placements: u64,
    /// Blocks that landed on cluster disks.
    pub landings: u64,
    /// Guests that went on on another node.
    pub moved: u64,
    /// Guests that were given away and taken back, and went on where they had stood still.
    pub resumed: u64,
    /// Guests that were started from their disk.
    pub started: u64,
    /// Starts of a disk witness.
    pub witness_starts: u64,
}

impl Counts {
    /// Adds another run's.
    pub const fn add(&mut self, other: &Self) {
        self.commands += other.commands;
        self.placements += other.placements;
        self.landings += other.landings;
        self.moved += other.moved;
        self.resumed += other.resumed;
        self.started += other.started;
        self.witness_starts += other.witness_starts;
    }
}

/// What became of a run.
#[derive(Debug)]
pub struct Verdict {
    /// The first thing found wrong, and when.
    pub found: Option<(Time, String)>,
    /// What happened.
    pub counts: Counts,
    /// Its trace, as asked for; with a disk's name behind the lines about it.
    pub lines: Vec<String>,
    /// The sum of its trace, as asked for.
    pub sum: u64,
}

/// Everything in a run.
struct Site {
    plan: Plan,
    begun: Instant,
    chance: Chance,
    wires: Wires,
    disks: Disks,
    array: Array,
    /// The nodes, then the host of the SAN and the witness.
    machines: Vec<Machine>,
    journal: Arc<Journal>,
    tally: Mutex<Tally>,
    found: Mutex<Option<(Time, String)>>,
    trace: Mutex<Trace>,
    /// All is well again.
    healed: Mutex<bool>,
}

/// Now, on the virtual clock.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

const fn node_of(host: usize) -> NodeId {
    NodeId(host as u16 + 1)
}

fn host_of(node: NodeId) -> usize {
    usize::from(node.0) - 1
}

/// Carries a plan out.
#[must_use]
pub fn run(plan: Plan, mode: Mode) -> Verdict {
    fastrand::seed(plan.seed);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => panic!("this host lets no run begin: {error}"),
    };
    runtime.block_on(async {
        let site = Arc::new(Site::new(plan, mode));
        let ran = Box::pin(site.live()).await;
        if let Err(wrong) = ran {
            site.report(wrong);
        }
        let verdict = site.verdict();
        // Voters know the site, too: without this none of it would ever go.
        for machine in &site.machines {
            machine.service.lock().take();
        }
        verdict
    })
}

impl Site {
    fn new(plan: Plan, mode: Mode) -> Self {
        let voter = |index: usize| match index < plan.nodes {
            true => VoterId(index as u64 + 1),
            false => VoterId(100),
        };
        let machines = 0..=plan.nodes;
        Self {
            plan,
            begun: now(),
            chance: Chance::new(plan.seed),
            wires: Wires::new(plan.nodes + 1),
            disks: Disks::new(&plan, &DISKS, mode),
            array: Array::default(),
            machines: machines
                .map(|index| Machine::new(index, voter(index)))
                .collect(),
            journal: Arc::default(),
            tally: Mutex::default(),
            found: Mutex::default(),
            trace: Mutex::new(Trace::new(mode)),
            healed: Mutex::new(false),
        }
    }

    fn time(&self) -> Time {
        let micros = (now() - self.begun).as_micros();
        Time(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    fn millis(&self) -> Millis {
        self.time().0 / 1000
    }

    fn trace(&self, what: impl FnOnce() -> String) {
        self.trace.lock().line(self.time(), what);
    }

    /// Something is wrong.
    fn report(&self, what: String) {
        self.trace(|| what.clone());
        self.found.lock().get_or_insert((self.time(), what));
    }

    /// Whether something fails by chance.
    fn fails(&self, who: Who) -> bool {
        self.fails_one_in(who, 40)
    }

    fn fails_one_in(&self, who: Who, times: u64) -> bool {
        self.plan.odds.failures && self.chance.one_in(who, times) && !*self.healed.lock()
    }

    /// Has a command carried out. `None`: nobody knows whether it is or will be.
    async fn ask(&self, voter: &Voter<Database>, command: Command) -> Option<Answer> {
        self.tell(command, |bytes| voter.propose(bytes)).await
    }

    /// The same for what a leader has decided in a term.
    async fn decide(&self, voter: &Voter<Database>, term: u64, command: Command) -> Option<Answer> {
        self.tell(command, |bytes| voter.decide(term, bytes)).await
    }

    async fn tell<A>(&self, command: Command, ask: impl FnOnce(Vec<u8>) -> A) -> Option<Answer>
    where
        A: Future<Output = Result<Vec<u8>, ProposeError>>,
    {
        let envelope = Envelope {
            version: command::VERSION,
            at: self.millis(),
            command,
        };
        let number = self.journal.begin();
        let bytes = [&number.to_be_bytes()[..], &envelope.to_bytes()].concat();
        let told = match ask(bytes).await {
            Ok(answer) => Told::Done(answer),
            Err(ProposeError::NotTaken | ProposeError::TooLong { .. }) => Told::Refused,
            Err(_) => Told::Nothing,
        };
        self.journal.end(number, told.clone());
        match told {
            Told::Done(answer) => serde_json::from_slice(&answer).ok(),
            _ => None,
        }
    }

    /// Whether a voter's database is that of now, by a quorum's word.
    async fn read(&self, voter: &Voter<Database>) -> bool {
        let number = self.journal.begin();
        let sound = voter.read().await.is_ok();
        let told = match sound {
            true => Told::Seen(voter.look(Database::applied)),
            false => Told::Nothing,
        };
        self.journal.end(number, told);
        sound
    }

    /// Trouble, then none.
    async fn live(self: &Arc<Self>) -> Result<(), String> {
        self.form().await?;
        tokio::spawn(hearts(Arc::clone(self)));
        tokio::spawn(client(Arc::clone(self)));
        match self.plan.outage {
            Some(outage) => self.outage(outage).await?,
            None => drop(tokio::spawn(travel(Arc::clone(self)))),
        }
        let end = now() + self.plan.time;
        while self.plan.outage.is_none() && now() < end {
            let calm = 10 + self.chance.within(Who::Faults, self.plan.calm);
            sleep(Duration::from_millis(calm)).await;
            self.trouble().await;
            self.look()?;
        }
        self.heal().await;
        let bound = now() + WELL_WITHIN;
        loop {
            sleep(LOOK_EVERY).await;
            self.look()?;
            match self.unwell() {
                None => break,
                Some(what) if now() > bound => {
                    for machine in &self.machines {
                        let voter = machine.service().map(|service| service.voter);
                        let state = voter.map(|voter| voter.watch().borrow().clone());
                        self.trace(|| format!("host {}: {state:?}", machine.index));
                    }
                    return Err(format!("HANG: all is well for so long, but not {what}"));
                }
                Some(_) => {}
            }
        }
        self.journal.check()
    }

    /// Ends early where something was found.
    fn look(&self) -> Result<(), String> {
        let found = self.found.lock().clone();
        match found.map(|(_, what)| what).or_else(|| self.disks.found()) {
            Some(what) => Err(what),
            None => Ok(()),
        }
    }

    /// Ends all trouble.
    async fn heal(self: &Arc<Self>) {
        self.trace(|| "all is well".to_owned());
        *self.healed.lock() = true;
        self.wires.heal();
        self.disks.heal();
        for host in 0..self.machines.len() {
            self.thaw(host);
            self.start(host).await;
        }
        tokio::spawn(content(Arc::clone(self)));
    }

    /// What is not as it should be, where that is all that can be said.
    fn unwell(&self) -> Option<String> {
        let services: Vec<_> = self.machines.iter().filter_map(Machine::service).collect();
        let leader = services.iter().find(|service| {
            let state = service.voter.watch().borrow().clone();
            state.leads() && state.quorum
        });
        let Some(leader) = leader else {
            return Some("a leader".to_owned());
        };
        let state = leader.voter.look(|database| database.state.clone());
        let apart = services
            .iter()
            .position(|service| service.voter.look(|database| database.state != state));
        if let Some(host) = apart {
            return Some(format!("the database of host {host}"));
        }
        let is_current = |(_, witness): (_, Voter<Database>)| witness.look(|it| it.state == state);
        if self.plan.disk_witness && !self.running_witness().is_some_and(is_current) {
            return Some("the database of the disk witness".to_owned());
        }
        let node = state.nodes.values().find(|node| node.life != Life::Up);
        if let Some(node) = node {
            return Some(format!("node {}", node.name));
        }
        let mut roles = state.roles.keys();
        roles.find_map(|role| self.unwell_role(&state, role))
    }

    fn unwell_role(&self, state: &State, name: &str) -> Option<String> {
        let standing = &state.roles[name];
        let Some(at) = &standing.at else {
            return Some(format!("role {name}, which is nowhere: {standing:?}"));
        };
        let runs = |resource: &String| at.reached.get(resource) == Some(&Reached::Running);
        if !standing.role.resources.keys().all(runs) || !standing.left.is_empty() {
            return Some(format!("role {name}: {standing:?}"));
        }
        let host = host_of(at.node);
        for machine in &self.machines {
            let kernel = machine.kernel.lock();
            let here = kernel.runs.iter().filter(|(place, _)| place.role == name);
            let here = here.filter(|(_, run)| match run {
                Run::Address(until) => now() < *until,
                _ => true,
            });
            let wanted = match machine.index == host {
                true => standing.role.resources.len(),
                false => 0,
            };
            let found = here.count();
            if found != wanted {
                let index = machine.index;
                return Some(format!(
                    "role {name}: {found} of {wanted} run on host {index}"
                ));
            }
        }
        if name == GUEST
            && let Some(what) = self.unwell_guest(Spot {
                host,
                epoch: at.epoch,
            })
        {
            return Some(what);
        }
        let writes = self
            .disks
            .of(name, |world| world.is_used_by(host, at.epoch.0));
        (writes == Some(false)).then(|| format!("disk {name}: host {host} does not use it"))
    }

    fn verdict(&self) -> Verdict {
        let placements = self.machines.iter().filter_map(Machine::service);
        let epoch = |service: machine::Service| {
            let epoch = service.voter.look(|database| database.state.epoch);
            u64::from(epoch.0)
        };
        let tally = *self.tally.lock();
        let trace = self.trace.lock();
        let mut lines: Vec<String> = trace.lines().map(str::to_owned).collect();
        lines.extend(self.disks.lines());
        // By time; lines of one moment stay in their order.
        lines.sort_by_cached_key(|line| {
            let (seconds, rest) = line.split_once('.').unwrap_or_default();
            let micros = rest.split(' ').next().unwrap_or_default();
            (seconds.parse::<u64>().ok(), micros.to_owned())
        });
        Verdict {
            found: self.found.lock().clone(),
            counts: Counts {
                commands: self.journal.commands(),
                placements: placements.map(epoch).max().unwrap_or_default(),
                landings: self.disks.landings(),
                moved: tally.moved,
                resumed: tally.resumed,
                started: tally.started,
                witness_starts: self.array.starts(),
            },
            lines,
            sum: trace.sum() ^ self.disks.sum(),
        }
    }
}

/// Heartbeats between all nodes.
async fn hearts(site: Arc<Site>) {
    loop {
        sleep(Timing::of(PACE).beat).await;
        let awake = |host: &usize| !site.machines[*host].pause.is_still();
        let hosts = (0..site.plan.nodes).filter(awake);
        let running = hosts.filter_map(|host| Some((host, site.machines[host].service()?)));
        let running: BTreeMap<usize, machine::Service> = running.collect();
        for (host, service) in &running {
            let others = running.keys().filter(|other| *other != host);
            for other in others.filter(|other| site.wires.joins(*host, **other)) {
                let beat = (now(), site.machines[*other].boot());
                service.beats.lock().insert(*other, beat);
            }
        }
    }
}

/// Somebody who looks at the cluster, at any host.
async fn client(site: Arc<Site>) {
    loop {
        let pause = 50 + site.chance.within(Who::Client, 600);
        sleep(Duration::from_millis(pause)).await;
        let host = site.chance.within(Who::Client, site.plan.nodes as u64);
        let host = usize::try_from(host).unwrap_or_default();
        let Some(service) = site.machines[host].service() else {
            continue;
        };
        let site = Arc::clone(&site);
        if site.plan.flaw == Some(Flaw::ReadsStale) {
            let number = site.journal.begin();
            let seen = service.voter.look(Database::applied);
            site.journal.end(number, Told::Seen(seen));
        } else {
            tokio::spawn(async move { site.read(&service.voter).await });
        }
    }
}

/// Somebody who wants the virtual machine elsewhere, again and again, as long as there is trouble.
async fn travel(site: Arc<Site>) {
    loop {
        let pause = 300 + site.chance.within(Who::Traveller, site.plan.travels);
        sleep(Duration::from_millis(pause)).await;
        if *site.healed.lock() {
            return;
        }
        let host = site
            .chance
            .within(Who::Traveller, site.plan.nodes as u64 - 1);
        let host = usize::try_from(host).unwrap_or_default();
        if let Some(service) = site.machines[host].service() {
            let name = GUEST.to_owned();
            let moves = Command::Move {
                name,
                to: None,
                post_copy: false,
            };
            let _ = timeout(ASK_AGAIN, site.ask(&service.voter, moves)).await;
        }
    }
}

/// An administrator wants everything to run everywhere.
async fn content(site: Arc<Site>) {
    let nodes = (0..site.plan.nodes).map(|host| Command::WishNode {
        node: node_of(host),
        wish: NodeWish::Active,
    });
    let roles = ROLES.iter().map(|name| Command::WishRole {
        name: (*name).to_owned(),
        wish: Wish::Online,
    });
    let wish = Wish::Online;
    let scopes = ROLES
        .iter()
        .map(|name| Some((*name).to_owned()))
        .chain([None]);
    let modes = scopes.map(|role| Command::SetMaintenance {
        role,
        enabled: false,
    });
    let resources = ROLES.iter().map(|name| Command::WishResource {
        name: (*name).to_owned(),
        resource: "address".to_owned(),
        wish,
    });
    let mut commands = vec![Command::WishCluster { wish }];
    commands.extend(modes.chain(resources).chain(nodes).chain(roles));
    loop {
        for command in &commands {
            if let Some(service) = site.machines[0].service() {
                let _ = site.ask(&service.voter, command.clone()).await;
            }
        }
        // Something else that was asked for before may come only now.
        sleep(ASK_AGAIN).await;
    }
}
