//! Planner and agents against hosts that crash, hang and are cut off. Consensus is taken for granted here:
//! one state, which whoever is connected reads and changes. `SANCTUM_SEED=N` runs one seed again, and
//! `SANCTUM_SEEDS=N` runs so many.

mod guests;
mod maintenance;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::agent::{Action, Agent, Failed, Job};
use crate::command::Command;
use crate::model::{Epoch, Kind, NodeId, NodeWish, Place, Reached, Role, Sensitivity, Wait, Wish};
use crate::mover::{Key, Move, Mover, Work};
use crate::planner::{Contact, Seen, plan};
use crate::state::State;
use crate::testing::{add, address, cluster, program, service};
use crate::tests::moves::machine;
use crate::{Timing, model};

use self::guests::{Guest, San, Seen as Sights, comes};

const STEP: Duration = Duration::from_millis(20);
const NODES: u16 = 3;

/// A small generator: the same numbers for the same seed, everywhere.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % sides
    }
}

/// One host: what runs there, and the service that looks after it.
struct Host {
    agent: Agent,
    boot: u64,
    /// What runs, and until when the kernel lets it live.
    runs: BTreeMap<Place, Option<Instant>>,
    /// What of it did not end by force.
    resists: BTreeSet<Place>,
    jobs: BTreeMap<Place, (Job, Instant)>,
    connected: bool,
    /// Its service stands still until then.
    hangs: Option<Instant>,
    /// When it last went on after that.
    thawed: Option<Instant>,
    off: Option<Instant>,
    asked: Instant,
    /// The last question of it that was confirmed.
    confirmed: Instant,
    mover: Mover,
    /// Its QEMUs, by the placement that each is for.
    guests: BTreeMap<Epoch, Guest>,
    works: BTreeMap<Key, (Work, Box<Move>, Instant)>,
    words: Vec<(Key, Command, Instant)>,
}

impl Host {
    /// Its service is started anew. What runs goes on.
    fn serve(&mut self, id: NodeId, timing: Timing, now: Instant, lease: Instant) {
        let found: Vec<Place> = self.runs.keys().cloned().collect();
        self.mover = Mover::new(id, found.clone());
        self.agent = Agent::new(id, self.boot.to_string(), timing, now, lease, found);
        self.jobs.clear();
        self.works.clear();
        self.words.clear();
    }
}

struct World {
    now: Instant,
    start: Instant,
    dice: Dice,
    timing: Timing,
    state: State,
    hosts: BTreeMap<NodeId, Host>,
    /// The highest epoch that took each role's disk.
    fences: BTreeMap<String, model::Epoch>,
    san: San,
    /// What was ended first under somebody who used it.
    cut: Option<Place>,
    seen: Sights,
    faults: bool,
    /// Few faults, and a machine that is always on its way.
    travels: bool,
    /// Administrators also use the maintenance commands.
    maintains: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let (now, timing) = (crate::testing::now(), Timing::of(Sensitivity::Fast));
        let mut state = cluster(NODES);
        state.settings.quarantine_after = 0;
        for last in 1..=2 {
            let mut role = service(&mut state, &format!("files{last}"), last);
            role.moves.count = u32::MAX;
            add(&mut state, &format!("files{last}"), role);
        }
        let resources = [
            ("ip", address(9)),
            ("loose", program("/bin/loose").after(&["ip"])),
        ];
        let mut loose = Role {
            resources: resources.map(|(name, one)| (name.to_owned(), one)).into(),
            ..Role::default()
        };
        loose.moves.count = u32::MAX;
        add(&mut state, "loose", loose);
        machine(&mut state, "guest");
        let guest = state.roles.get_mut("guest").unwrap();
        guest.role.moves.count = u32::MAX;
        let host = |id: &NodeId| {
            let host = Host {
                agent: Agent::new(*id, "0".to_owned(), timing, now, now, Vec::new()),
                boot: 0,
                runs: BTreeMap::new(),
                resists: BTreeSet::new(),
                jobs: BTreeMap::new(),
                connected: true,
                hangs: None,
                thawed: None,
                off: None,
                asked: now,
                confirmed: now,
                mover: Mover::new(*id, Vec::new()),
                guests: BTreeMap::new(),
                works: BTreeMap::new(),
                words: Vec::new(),
            };
            (*id, host)
        };
        let hosts = state.nodes.keys().map(host).collect();
        Self {
            now,
            start: now,
            dice: Dice(seed),
            timing,
            state,
            hosts,
            fences: BTreeMap::new(),
            san: San::default(),
            cut: None,
            seen: Sights::default(),
            faults: true,
            travels: false,
            maintains: false,
        }
    }

    fn millis(&self) -> u64 {
        u64::try_from((self.now - self.start).as_millis()).unwrap()
    }

    fn step(&mut self) {
        self.now += STEP;
        let ids: Vec<NodeId> = self.hosts.keys().copied().collect();
        for id in ids {
            if self.faults {
                self.harm(id);
            }
            self.host(id);
        }
        self.lead();
        if self.faults && self.travels && self.dice.roll(100) == 0 {
            let travels = Command::Move {
                name: "guest".to_owned(),
                to: None,
                post_copy: self.dice.roll(3) == 0,
            };
            let _ = self.state.apply(self.millis(), &travels);
        } else if self.faults && self.dice.roll(400) == 0 {
            self.administer();
        } else if self.faults && self.maintains && self.dice.roll(100) == 0 {
            self.maintain();
        }
    }

    fn harm(&mut self, id: NodeId) {
        let sides = if self.travels { 20_000 } else { 3000 };
        let (kind, length) = (self.dice.roll(sides), 200 + self.dice.roll(12_000));
        let until = self.now + Duration::from_millis(length);
        let host = self.hosts.get_mut(&id).unwrap();
        match kind {
            0 => {
                host.off = Some(until);
                host.runs.clear();
                host.guests.clear();
                host.jobs.clear();
            }
            1 => host.hangs = Some(until),
            2 | 3 => host.connected = !host.connected,
            // Its service is killed and started anew.
            4 => host.serve(id, self.timing, self.now, host.confirmed),
            _ => {}
        }
    }

    fn host(&mut self, id: NodeId) {
        let now = self.now;
        let host = self.hosts.get_mut(&id).unwrap();
        // The kernel goes on when the service does not.
        host.runs
            .retain(|_, life| life.is_none_or(|life| now < life));
        if host.off.is_some_and(|until| now < until) || host.hangs.is_some_and(|until| now < until)
        {
            return;
        }
        if host.off.take().is_some() {
            host.boot += 1;
            host.serve(id, self.timing, now, now);
        }
        if host.hangs.take().is_some() {
            host.thawed = Some(now);
        }
        self.finish_jobs(id);
        self.travel(id);
        let host = self.hosts.get_mut(&id).unwrap();
        if host.connected && now >= host.asked + self.timing.renew {
            host.asked = now;
            host.confirmed = now;
            host.agent.confirm(now);
        }
        // Who is cut off goes on from what it heard last; here it sees nothing new because it is not asked.
        let actions = host.agent.next(now, &self.state);
        let sure = host.agent.is_sure(now);
        for (place, life) in &mut host.runs {
            let standing = &self.state.roles[&place.role];
            let here = standing.at.as_ref();
            let ours = here.is_some_and(|at| at.node == id && at.epoch == place.epoch);
            if life.is_some() && ours && sure && host.confirmed == now {
                *life = Some(now + self.timing.address + Duration::from_millis(1250));
            }
        }
        for action in actions {
            match action {
                Action::Do(place, job) => {
                    self.check_job(&place, job);
                    let takes = Duration::from_millis(self.dice.roll(600));
                    let host = self.hosts.get_mut(&id).unwrap();
                    host.jobs.insert(place, (job, now + takes));
                }
                Action::Say(command) if self.hosts[&id].connected => {
                    let _ = self.state.apply(self.millis(), &command);
                }
                Action::Say(_) => {}
            }
        }
    }

    fn finish_jobs(&mut self, id: NodeId) {
        let now = self.now;
        let host = self.hosts.get_mut(&id).unwrap();
        let expected: Vec<Place> = host
            .jobs
            .iter()
            .filter(|(place, (job, _))| {
                host.expects(place, *job) || *job == Job::Start && comes(&self.state, place)
            })
            .map(|(place, _)| place.clone())
            .collect();
        let feeds = self.feeds(id);
        let host = self.hosts.get_mut(&id).unwrap();
        let done: Vec<(Place, Job)> = host
            .jobs
            .extract_if(.., |place, (job, at)| {
                let follows = *job == Job::Stop && feeds == Some(place.epoch);
                !follows && *at + Self::patience(expected.contains(place)) <= now
            })
            .map(|(place, (job, _))| (place, job))
            .collect();
        for (place, job) in done {
            // Nothing is left to fail of a guest that only its memory has yet to follow.
            let fails = self.faults && feeds != Some(place.epoch) && self.dice.roll(40) == 0;
            let result = self.carry_out(id, &place, job, fails);
            let host = self.hosts.get_mut(&id).unwrap();
            host.agent.ended(now, &place, job, result);
        }
    }

    fn carry_out(
        &mut self,
        id: NodeId,
        place: &Place,
        job: Job,
        fails: bool,
    ) -> Result<(), Failed> {
        let failed = || Failed {
            why: "the dice said so".to_owned(),
            lasting: false,
            event: None,
        };
        if place.role == "guest" {
            self.carry_out_guest(id, place, job)?;
            if fails {
                self.spoil(id, place.epoch);
                return Err(failed());
            }
            return Ok(());
        }
        if matches!(job, Job::Stop | Job::Kill) {
            self.see_end(id, place, job, fails);
        }
        let host = self.hosts.get_mut(&id).unwrap();
        let definition = self.state.roles[&place.role]
            .role
            .resources
            .get(&place.resource);
        match job {
            Job::Start => {
                let life = match definition.map(|one| &one.kind) {
                    Some(Kind::Address { .. }) => {
                        if !host.agent.is_sure(self.now) {
                            return Err(failed());
                        }
                        let since = host.confirmed;
                        Some(since + self.timing.address + Duration::from_millis(1250))
                    }
                    Some(Kind::Disk { .. }) => {
                        let fence = self.fences.entry(place.role.clone()).or_default();
                        if place.epoch < *fence {
                            return Err(failed());
                        }
                        *fence = place.epoch;
                        None
                    }
                    _ => None,
                };
                host.runs.insert(place.clone(), life);
                if fails { Err(failed()) } else { Ok(()) }
            }
            Job::Look => {
                let stands = host.runs.contains_key(place) && !fails;
                if stands { Ok(()) } else { Err(failed()) }
            }
            Job::Stop | Job::Kill if fails => Err(failed()),
            Job::Stop | Job::Kill => {
                host.runs.remove(place);
                Ok(())
            }
        }
    }

    /// Something is ended: that is too early for whoever stands on it, but for those who do not end by force either.
    fn see_end(&mut self, id: NodeId, place: &Place, job: Job, fails: bool) {
        let role = &self.state.roles[&place.role].role;
        let host = self.hosts.get_mut(&id).unwrap();
        let uses = |other: &Place| {
            let needs = role.needs_of(&other.resource);
            (&other.role, other.epoch) == (&place.role, place.epoch)
                && needs.iter().flatten().any(|name| *name == place.resource)
        };
        let mut users = host.runs.keys().filter(|other| uses(other));
        if users.any(|user| !host.resists.contains(user)) {
            self.cut.get_or_insert_with(|| place.clone());
        }
        if !fails {
            host.resists.remove(place);
        } else if job == Job::Kill {
            host.resists.insert(place.clone());
        }
    }

    fn lead(&mut self) {
        let contact = |(id, host): (&NodeId, &Host)| {
            let on = host.off.is_none() && host.hangs.is_none() && host.connected;
            let age = self.now - host.confirmed;
            let left =
                |bound: Duration| u32::try_from(bound.saturating_sub(age).as_millis()).unwrap();
            let silent = age > self.timing.silence;
            let contact = Contact {
                alive: if on {
                    Some(true)
                } else {
                    silent.then_some(false)
                },
                boot: host.boot.to_string(),
                holds: Wait {
                    addresses: left(self.timing.lease),
                    others: left(self.timing.clear),
                },
            };
            (*id, contact)
        };
        let seen = Seen {
            now: self.millis(),
            nodes: self.hosts.iter().map(contact).collect(),
        };
        let commands = plan(&self.state, &seen);
        if !commands.is_empty() {
            self.state
                .apply(seen.now, &Command::Each { commands })
                .unwrap();
        }
    }

    fn administer(&mut self) {
        let names: Vec<String> = self.state.roles.keys().cloned().collect();
        let name = names[usize::try_from(self.dice.roll(4)).unwrap()].clone();
        let node = NodeId(u16::try_from(self.dice.roll(3)).unwrap() + 1);
        let command = match self.dice.roll(5) {
            0 => Command::Move {
                name,
                to: None,
                post_copy: false,
            },
            1 => Command::WishRole {
                name,
                wish: Wish::Offline,
            },
            2 => Command::WishNode {
                node,
                wish: NodeWish::Drained,
            },
            3 => Command::WishNode {
                node,
                wish: NodeWish::Active,
            },
            _ => Command::WishRole {
                name,
                wish: Wish::Online,
            },
        };
        let _ = self.state.apply(self.millis(), &command);
    }

    /// Nothing is ended under its users, and nothing that no disk fences runs on two hosts, as long as their services run.
    fn check(&self, seed: u64) {
        assert_eq!(
            self.cut, None,
            "SANCTUM_SEED={seed}: it was ended under somebody who used it"
        );
        let mut seen: BTreeMap<(&str, &str), NodeId> = BTreeMap::new();
        for (id, host) in &self.hosts {
            let just_back = host
                .thawed
                .is_some_and(|at| self.now < at + Duration::from_secs(5));
            let stands_still = host.hangs.is_some() || host.off.is_some() || just_back;
            for (place, life) in &host.runs {
                let fenced = self.state.roles[&place.role]
                    .role
                    .fenced(&self.state.disks)
                    .contains(&place.resource);
                // A program goes on while the service that would end it hangs, and a little longer: see the
                // crate's docs.
                if fenced || life.is_none() && stands_still {
                    continue;
                }
                let before = seen.insert((&place.role, &place.resource), *id);
                assert!(
                    before.is_none_or(|other| other == *id),
                    "SANCTUM_SEED={seed}: {place} runs on {before:?} and {id} after {} ms",
                    self.millis()
                );
            }
        }
    }

    fn heal(&mut self) {
        self.faults = false;
        if self.maintains {
            self.end_maintenance();
        }
        for host in self.hosts.values_mut() {
            host.connected = true;
            host.off = host.off.map(|_| self.now);
            if host.hangs.take().is_some() {
                host.thawed = Some(self.now);
            }
        }
        for node in self.state.nodes.values_mut() {
            node.wish = NodeWish::Active;
        }
        let names: Vec<String> = self.state.roles.keys().cloned().collect();
        for name in names {
            let wish = Wish::Online;
            let command = Command::WishRole { name, wish };
            self.state.apply(self.millis(), &command).unwrap();
        }
    }

    /// Everything runs once, and the state knows it.
    fn is_well(&self) -> bool {
        let runs: BTreeSet<&Place> = self
            .hosts
            .values()
            .flat_map(|host| host.runs.keys())
            .collect();
        let count: usize = self.hosts.values().map(|host| host.runs.len()).sum();
        let told = self.state.roles.values().all(|standing| {
            let at = standing.at.as_ref();
            let all = |at: &model::Placement| {
                let names = standing.role.resources.keys();
                names
                    .into_iter()
                    .all(|name| at.reached.get(name) == Some(&Reached::Running))
            };
            at.is_some_and(all) && standing.left.is_empty() && standing.follows_from.is_none()
        });
        told && runs.len() == 12 && count == 12 && self.counts()
    }
}

fn run(seed: u64, setup: fn(&mut World)) -> Sights {
    let mut world = World::new(seed);
    setup(&mut world);
    for _ in 0..3000 {
        world.step();
        world.count(seed);
        world.check(seed);
    }
    world.heal();
    for _ in 0..3000 {
        world.step();
        world.count(seed);
        world.check(seed);
        if world.is_well() {
            return world.seen;
        }
    }
    let roles = &world.state.roles;
    panic!("SANCTUM_SEED={seed}: not well a minute after all faults ended: {roles:#?}");
}

/// Runs so many seeds, or those that somebody asks for.
fn run_all(seeds: u64, setup: fn(&mut World)) -> Sights {
    let number = |name| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse::<u64>().ok())
    };
    if let Some(seed) = number("SANCTUM_SEED") {
        return run(seed, setup);
    }
    let mut all = Sights::default();
    for seen in (0..number("SANCTUM_SEEDS").unwrap_or(seeds)).map(|seed| run(seed, setup)) {
        all.moved += seen.moved;
        all.split += seen.split;
        all.resumed += seen.resumed;
        all.started += seen.started;
    }
    println!("{all:?}");
    all
}

#[test]
fn seeds() {
    run_all(60, |_| ());
}

#[test]
fn seeds_with_maintenance() {
    run_all(30, |world| world.maintains = true);
}

/// Guests that went on elsewhere, with all of their memory or before that, that were taken back after the hand-over, and that had
/// to be started anew: all of it happens, and no guest ever runs with a memory that is older than its disk.
#[test]
fn travels() {
    let all = run_all(40, |world| world.travels = true);
    let is_one = std::env::var_os("SANCTUM_SEED").is_some();
    let enough = all.moved > 20 && all.split > 5 && all.resumed > 5 && all.started > 5;
    assert!(is_one || enough, "too little happened: {all:?}");
}
