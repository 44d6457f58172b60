//! Runs the ownership protocol against a model of Ceph, with crashes, pauses and delayed requests.
//!
//! The model has no image lock, so the protocol alone must keep the data safe. Each [`Rule`] is then removed in turn,
//! and the checks must fail.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use fastrand::Rng;
use gateway::placement::place;
use gateway::protocol::{Action, Membership, Ownership, Step};
use gateway::table::{Member, Records, Table, Transaction};

const LUN: &str = "pool/image";
const TICK: Duration = Duration::from_millis(50);
const FAULTY_TICKS: u32 = 400;
const CALM_TICKS: u32 = 300;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    /// A heartbeat fails if the member's record has changed.
    HeartbeatCompares,
    /// An eviction fails if a heartbeat came first.
    EvictionCompares,
    /// A member is evicted only after a silence longer than its lease.
    EvictionWaits,
    /// That includes the extension of the lease.
    EvictionWaitsForExtension,
    /// An owner serves only with a lease.
    Lease,
    /// The lease counts from the start of the heartbeat.
    LeaseFromStart,
    /// An evicted member is blocklisted before its LUNs are free.
    Blocklist,
    /// Only a free LUN is claimed.
    ClaimOnlyFree,
    /// A claim fails if the owner record has changed.
    ClaimCompares,
    /// A new owner gets the newest blocklist before its first I/O.
    Sync,
    /// An owner waits for its writes before it hands a LUN over.
    Drain,
}

/// A request that Ceph has not processed yet.
enum Request {
    Heartbeat(Transaction, Instant),
    Read(Instant),
    Observe(Box<Table>, Instant),
    Act(Action),
    Update(Transaction),
}

struct Gateway {
    number: u16,
    instance: String,
    membership: Membership,
    requests: VecDeque<Request>,
    table: Table,
    lease: Instant,
    ownership: Ownership,
    step: Option<(Step, Ownership)>,
    /// How much of the blocklist its requests refer to.
    map: usize,
    /// Which opening of the LUN it serves.
    opening: u32,
    /// The ticks until which its heartbeats, and its work on the LUN, are paused.
    paused: [u32; 2],
}

struct Write {
    instance: String,
    map: usize,
    opening: u32,
    due: u32,
}

struct World {
    rng: Rng,
    without: Option<Rule>,
    tick: u32,
    now: Instant,
    records: Records,
    blocklist: Vec<String>,
    /// How much of the blocklist the OSD knows. It learns more only from requests.
    osd_map: usize,
    writes: Vec<Write>,
    openings: u32,
    /// The opening and the tick of the last write that landed.
    landed: (u32, u32),
}

impl World {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn fault(&mut self, one_in: u32) -> bool {
        self.tick < FAULTY_TICKS && self.rng.u32(..one_in) == 0
    }

    fn start(&self, number: u16) -> Gateway {
        let instance = format!("{number}/{}", self.tick);
        Gateway {
            number,
            membership: Membership::new(instance.clone()),
            instance,
            requests: VecDeque::new(),
            table: Table::default(),
            lease: self.now,
            ownership: Ownership::Idle,
            step: None,
            map: self.blocklist.len(),
            opening: 0,
            paused: [0; 2],
        }
    }

    fn update(&mut self, change: &Transaction, compares: bool) -> bool {
        let holds = |(key, value): &(String, Vec<u8>)| {
            self.records
                .get(key)
                .map_or(value.is_empty(), |it| it == value)
        };
        if compares && !change.expect.iter().all(holds) {
            return false;
        }
        self.records.extend(change.set.clone());
        self.records.retain(|key, _| !change.remove.contains(key));
        true
    }

    fn run_membership(&mut self, gateway: &mut Gateway) {
        match gateway.requests.pop_front() {
            None => {
                let (name, number) = (gateway.number.to_string(), gateway.number);
                let member = Member {
                    name,
                    number,
                    active: true,
                    settled: true,
                    ..Member::default()
                };
                let (change, lease) = gateway.membership.heartbeat(member, self.now);
                gateway
                    .requests
                    .push_back(Request::Heartbeat(change, lease));
            }
            Some(Request::Heartbeat(change, lease)) => {
                match self.update(&change, self.has(Rule::HeartbeatCompares)) {
                    true => gateway.requests.push_back(Request::Read(lease)),
                    false => *gateway = self.start(gateway.number),
                }
            }
            Some(Request::Read(lease)) => {
                let table = Table::decode(self.records.clone()).unwrap();
                gateway
                    .requests
                    .push_back(Request::Observe(Box::new(table), lease));
            }
            Some(Request::Observe(mut table, lease)) => {
                if !self.has(Rule::EvictionWaitsForExtension) {
                    table
                        .members
                        .values_mut()
                        .for_each(|member| member.extension = Duration::ZERO);
                }
                gateway.lease = if self.has(Rule::LeaseFromStart) {
                    lease
                } else {
                    self.now + gateway::limits::LEASE
                };
                let mut actions = gateway.membership.observe(&table, self.now, |_| false);
                if !self.has(Rule::EvictionWaits) {
                    for seconds in 1..3 {
                        actions = gateway.membership.observe(
                            &table,
                            self.now + Duration::from_secs(seconds),
                            |_| false,
                        );
                    }
                }
                gateway
                    .requests
                    .extend(actions.into_iter().map(Request::Act));
                gateway.table = *table;
            }
            Some(Request::Act(Action::Evict(change))) => {
                self.update(&change, self.has(Rule::EvictionCompares));
            }
            Some(Request::Act(Action::Fence(instance, then))) => {
                self.blocklist
                    .extend(self.has(Rule::Blocklist).then_some(instance));
                gateway.requests.push_back(Request::Update(then));
            }
            Some(Request::Update(change)) => drop(self.update(&change, true)),
        }
    }

    fn run_ownership(&mut self, gateway: &mut Gateway) {
        let Some((step, then)) = gateway.step.take() else {
            let place = place(&gateway.table, &[LUN], 0).remove(LUN);
            if !self.has(Rule::ClaimOnlyFree) {
                gateway.table.members.clear();
            }
            gateway.step =
                gateway
                    .ownership
                    .next(&gateway.instance, LUN, &gateway.table, place.as_ref());
            return;
        };
        let is_writing = self
            .writes
            .iter()
            .any(|write| write.instance == gateway.instance);
        let succeeded = match &step {
            // The response can be lost.
            Step::Update(change) => {
                self.update(change, self.has(Rule::ClaimCompares)) && !self.fault(10)
            }
            Step::Sync if self.has(Rule::Sync) => {
                gateway.map = self.blocklist.len();
                true
            }
            Step::Open(_) if self.is_refused(&gateway.instance, gateway.map) => false,
            Step::Open(_) => {
                self.openings += 1;
                gateway.opening = self.openings;
                true
            }
            Step::Close if is_writing && self.has(Rule::Drain) => {
                return gateway.step = Some((step, then));
            }
            Step::Sync | Step::Close => true,
        };
        gateway.ownership = if succeeded {
            then
        } else {
            gateway.ownership.clone().failed(&step)
        };
    }

    fn is_refused(&mut self, instance: &String, map: usize) -> bool {
        self.osd_map = self.osd_map.max(map);
        self.blocklist[..self.osd_map].contains(instance)
    }

    /// An owner answers reads from memory, and starts writes.
    fn serve(&mut self, gateway: &Gateway) -> Result<(), &'static str> {
        let is_open = matches!(gateway.ownership, Ownership::Open(_)) && gateway.step.is_none();
        if !is_open || self.now >= gateway.lease && self.has(Rule::Lease) {
            return Ok(());
        }
        if gateway.opening != self.openings {
            return Err("a stale read");
        }
        let due = self.tick
            + if self.fault(10) {
                self.rng.u32(..80)
            } else {
                1
            };
        self.writes.push(Write {
            instance: gateway.instance.clone(),
            map: gateway.map,
            opening: gateway.opening,
            due,
        });
        Ok(())
    }

    fn land_writes(&mut self) -> Result<(), &'static str> {
        let due: Vec<_> = self
            .writes
            .extract_if(.., |write| write.due <= self.tick)
            .collect();
        for write in due {
            if !self.is_refused(&write.instance, write.map) {
                if write.opening < self.landed.0 {
                    return Err("a late write");
                }
                self.landed = (write.opening, self.tick);
            }
        }
        Ok(())
    }

    fn inject(&mut self, gateway: &mut Gateway) {
        if self.fault(500) {
            *gateway = self.start(gateway.number);
        }
        let is_deciding = [
            matches!(gateway.requests.front(), Some(Request::Act(_))),
            gateway.step.is_some(),
        ];
        for (paused, is_deciding) in gateway.paused.iter_mut().zip(is_deciding) {
            if *paused < self.tick && self.fault(if is_deciding { 5 } else { 100 }) {
                *paused = self.tick + self.rng.u32(..if is_deciding { 25 } else { 90 });
            }
        }
        if self.fault(200) {
            let policy = format!(
                r#"{{"drained":[],"pins":{{"{LUN}":"{}"}}}}"#,
                gateway.number
            );
            self.records
                .insert("policy".to_owned(), policy.into_bytes());
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the origin of the virtual clock")]
fn run(seed: u64, without: Option<Rule>) -> Result<(), &'static str> {
    let mut world = World {
        rng: Rng::with_seed(seed),
        without,
        tick: 0,
        now: Instant::now(),
        records: Records::new(),
        blocklist: Vec::new(),
        osd_map: 0,
        writes: Vec::new(),
        openings: 0,
        landed: (0, 0),
    };
    let mut gateways: Vec<_> = (1..=world.rng.u16(2..=3))
        .map(|number| world.start(number))
        .collect();
    while world.tick < FAULTY_TICKS + CALM_TICKS {
        (world.tick, world.now) = (world.tick + 1, world.now + TICK);
        world.rng.shuffle(&mut gateways);
        for gateway in &mut gateways {
            world.inject(gateway);
            if gateway.paused[0] < world.tick {
                world.run_membership(gateway);
            }
            if gateway.paused[1] < world.tick {
                world.run_ownership(gateway);
            }
            world.serve(gateway)?;
        }
        world.land_writes()?;
    }
    let is_served = world.landed.1 == world.tick;
    if is_served || without.is_some() {
        Ok(())
    } else {
        Err("no owner after the faults")
    }
}

#[test]
fn no_write_is_late_no_read_is_stale_and_an_owner_returns() {
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().unwrap())
    };
    let seeds = number("SANCTUM_SEED").map_or_else(
        || 0..number("SANCTUM_SEEDS").unwrap_or(60),
        |seed| seed..seed + 1,
    );
    for seed in seeds {
        assert_eq!(run(seed, None), Ok(()), "SANCTUM_SEED={seed}");
    }
}

#[test]
fn removing_any_rule_is_caught() {
    use Rule::*;
    for rule in [
        HeartbeatCompares,
        EvictionCompares,
        EvictionWaits,
        EvictionWaitsForExtension,
        Lease,
        LeaseFromStart,
        Blocklist,
        ClaimOnlyFree,
        ClaimCompares,
        Sync,
        Drain,
    ] {
        // Two rules need a rare schedule, so their search starts at a seed that has one.
        let first = match rule {
            EvictionCompares => 526,
            EvictionWaitsForExtension => 404,
            _ => 0,
        };
        let caught = (first..3000).find_map(|seed| Some((seed, run(seed, Some(rule)).err()?)));
        let (seed, fault) = caught.unwrap_or_else(|| panic!("no fault without {rule:?}"));
        println!("without {rule:?}: {fault} with seed {seed}");
        assert_eq!(run(seed, None), Ok(()), "SANCTUM_SEED={seed}");
    }
}

/// Applies the placement one move at a time, and returns the number of moves and the owners.
fn settle(table: &mut Table, luns: &[&str], rng: &mut Rng) -> (usize, Vec<String>) {
    for moves in 0..=2 * luns.len() {
        let mut places = place(table, luns, 0);
        places.retain(|lun, place| {
            table
                .owners
                .get(lun)
                .is_none_or(|owner| owner.instance != place.instance)
        });
        let Some((lun, place)) = rng.choice(places) else {
            return (
                moves,
                table
                    .owners
                    .values()
                    .map(|owner| owner.instance.clone())
                    .collect(),
            );
        };
        table.owners.insert(
            lun,
            gateway::table::Owner {
                instance: place.instance,
                epoch: 1,
                home: place.home,
            },
        );
    }
    panic!("the LUNs keep moving");
}

#[test]
fn a_lun_leaves_a_gateway_that_cannot_open_it_unless_none_can() {
    let (mut rng, mut table) = (Rng::with_seed(0), Table::default());
    for number in 1..=2 {
        let name = number.to_string();
        table.members.insert(
            name.clone(),
            Member {
                name,
                number,
                active: true,
                settled: true,
                ..Member::default()
            },
        );
    }
    assert_eq!(settle(&mut table, &[LUN], &mut rng).1, ["1"]);
    for name in ["1", "2"] {
        table
            .members
            .get_mut(name)
            .unwrap()
            .failed
            .insert(LUN.to_owned());
        assert_eq!(settle(&mut table, &[LUN], &mut rng).1, ["2"]);
    }
}

#[test]
fn luns_are_balanced_and_move_back() {
    for seed in 0..100 {
        let (mut rng, mut table) = (Rng::with_seed(seed), Table::default());
        let names: Vec<_> = (0..rng.usize(1..20)).map(|lun| lun.to_string()).collect();
        let luns: Vec<_> = names.iter().map(String::as_str).collect();
        let mut before = Vec::new();
        for number in 1..=rng.u16(2..=5) {
            let name = number.to_string();
            table
                .gateways
                .insert(name.clone(), gateway::table::Gateway::default());
            table.members.insert(
                name.clone(),
                Member {
                    name,
                    number,
                    active: true,
                    settled: true,
                    ..Member::default()
                },
            );
            before = settle(&mut table, &luns, &mut rng).1;
            let counts = table
                .members
                .keys()
                .map(|name| before.iter().filter(|owner| *owner == name).count());
            assert!(
                counts.clone().max().unwrap() - counts.min().unwrap() <= 1,
                "seed {seed}"
            );
        }
        let member = table.members.remove("1").unwrap();
        let lost = before.iter().filter(|owner| *owner == "1").count();
        assert_eq!(settle(&mut table, &luns, &mut rng).0, lost, "seed {seed}");
        table.members.insert(
            "1".to_owned(),
            Member {
                settled: false,
                ..member.clone()
            },
        );
        assert_eq!(settle(&mut table, &luns, &mut rng).0, 0, "seed {seed}");
        table.members.insert("1".to_owned(), member);
        assert_eq!(
            settle(&mut table, &luns, &mut rng),
            (lost, before),
            "seed {seed}"
        );
    }
}
