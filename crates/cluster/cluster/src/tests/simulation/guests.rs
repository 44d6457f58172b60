//! A virtual machine in the simulation: what its guest remembers, and what is on its disk.
//!
//! With each step a guest that runs counts up, in its memory and on its disk. If it ever runs with a memory that is not its
//! disk's, it has run somewhere else since, or twice: its disk would be destroyed.
//!
//! With post-copy a part of its memory follows later. No service may end that as long as the guest wants it.

use std::time::{Duration, Instant};

use super::{Host, World};
use crate::agent::{Failed, Job};
use crate::command::Command;
use crate::model::{Epoch, Kind, Landing, NodeId, Order, Place};
use crate::mover::{Deed, Figures, Key, Move, Work};
use crate::state::State;

/// For so long a node waits for a guest that is on its way.
const ARRIVAL: Duration = Duration::from_secs(3);

/// The machine's disk, at its SAN.
#[derive(Debug, Default)]
pub(super) struct San {
    gate: Epoch,
    writer: Option<NodeId>,
    written: u64,
}

/// What there is to see of all seeds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seen {
    /// Guests that went on elsewhere.
    pub(super) moved: u64,
    /// Guests that have left with a part of their memory.
    pub(super) split: u64,
    /// Guests that did not arrive, and went on where they were.
    pub(super) resumed: u64,
    /// Guests that were started from their disk.
    pub(super) started: u64,
}

/// A QEMU.
#[derive(Debug, Default)]
pub(super) struct Guest {
    /// Nothing, as long as it waits for another's.
    memory: Option<u64>,
    runs: bool,
    /// Something of it has failed, and it is about to be ended.
    spoilt: bool,
    /// Its guest has left with a part of its memory, and never runs here again.
    left: bool,
    /// Where the rest of its memory follows from, and until when.
    rest: Option<(NodeId, Epoch, Instant)>,
}

impl Guest {
    /// The QEMU that still has a part of its memory.
    fn rest(&self, now: Instant) -> Option<(NodeId, Epoch)> {
        let rest = self.rest.filter(|(.., until)| now < *until);
        rest.map(|(node, epoch, _)| (node, epoch))
    }
}

impl Host {
    /// Whether a job has to wait for a guest that is on its way.
    pub(super) fn expects(&self, place: &Place, job: Job) -> bool {
        let guest = self.guests.get(&place.epoch);
        job == Job::Start && guest.is_some_and(|guest| guest.memory.is_none())
    }
}

/// Whether a machine is started whose old node has not said yet that all of it has gone.
pub(super) fn comes(state: &State, place: &Place) -> bool {
    let at = state.roles[&place.role].at.as_ref();
    let at = at.filter(|at| place.resource == "machine" && at.epoch == place.epoch);
    at.is_some_and(|at| at.from.is_some() && !at.whole)
}

fn failed(why: &str) -> Failed {
    Failed {
        why: why.to_owned(),
        lasting: false,
        event: None,
    }
}

impl World {
    /// The placement of a host from which memory still follows the guest.
    pub(super) fn feeds(&self, id: NodeId) -> Option<Epoch> {
        let at = self.state.roles["guest"].at.as_ref()?;
        let (from, epoch) = self.hosts[&at.node].guests.get(&at.epoch)?.rest(self.now)?;
        (from == id).then_some(epoch)
    }

    /// Something of a guest has failed.
    pub(super) fn spoil(&mut self, id: NodeId, epoch: Epoch) {
        let host = self.hosts.get_mut(&id).unwrap();
        if let Some(guest) = host.guests.get_mut(&epoch) {
            guest.spoilt = true;
        }
    }

    /// A guest ends whose memory does not follow any more. That may be so because the other host is off, or because the guest is
    /// nobody's any more.
    fn tear(&mut self, seed: u64) {
        let at = self.state.roles["guest"].at.as_ref().map(|at| at.epoch);
        let mut torn = Vec::new();
        for (id, host) in &self.hosts {
            for (epoch, guest) in &host.guests {
                let Some((from, before)) = guest.rest(self.now) else {
                    continue;
                };
                let there = &self.hosts[&from];
                if !there.guests.contains_key(&before) {
                    assert!(
                        there.off.is_some() || at != Some(*epoch),
                        "SANCTUM_SEED={seed}: {from} has ended memory that the guest of {epoch} on {id} wants"
                    );
                    torn.push((*id, *epoch));
                }
            }
        }
        for (id, epoch) in torn {
            self.hosts.get_mut(&id).unwrap().guests.remove(&epoch);
        }
    }

    /// All guests count, whatever the services do.
    pub(super) fn count(&mut self, seed: u64) {
        self.tear(seed);
        for (id, host) in &mut self.hosts {
            for (epoch, guest) in &mut host.guests {
                // Whom the SAN does not let write stands still.
                if !guest.runs || self.san.writer != Some(*id) {
                    continue;
                }
                let written = &mut self.san.written;
                assert_eq!(
                    guest.memory,
                    Some(*written),
                    "SANCTUM_SEED={seed}: the guest of {epoch} on {id} runs with another memory than its disk's"
                );
                *written += 1;
                guest.memory = Some(*written);
            }
        }
    }

    /// Whether one guest runs, and can write.
    pub(super) fn counts(&self) -> bool {
        let all = self.hosts.iter();
        let guests = all.flat_map(|(id, host)| host.guests.values().map(move |guest| (*id, guest)));
        let all: Vec<_> = guests.collect();
        matches!(all[..], [(id, guest)] if guest.runs && self.san.writer == Some(id))
    }

    pub(super) fn carry_out_guest(
        &mut self,
        id: NodeId,
        place: &Place,
        job: Job,
    ) -> Result<(), Failed> {
        let standing = &self.state.roles[&place.role];
        let at = standing.at.clone().filter(|at| at.epoch == place.epoch);
        let kind = &standing.role.resources[&place.resource].kind;
        let is_disk = matches!(kind, Kind::Disk { .. });
        let host = self.hosts.get_mut(&id).unwrap();
        match job {
            Job::Start if host.expects(place, job) => return Err(failed("it does not come")),
            Job::Start if !is_disk && !self.state.is_whole(place) => {
                return Err(failed("not all has gone, or it is not ours any more"));
            }
            Job::Start if is_disk => {
                let again = at.as_ref().and_then(|at| at.again);
                let wanted = again.map_or(place.epoch, |again| again.epoch);
                let san = &mut self.san;
                let same = san.gate == wanted && san.writer == Some(id);
                let free = again.is_none_or(|again| san.gate <= again.after);
                if !(same || san.gate < wanted && free) {
                    return Err(failed("the SAN says no"));
                }
                (san.gate, san.writer) = (wanted, Some(id));
                let ours = at.is_some_and(|at| at.node == id && at.order == Order::Run);
                if again.is_none() && !(ours && host.connected) {
                    return Err(failed("no quorum says that it is ours"));
                }
            }
            Job::Start => {
                let again = at.is_some_and(|at| at.again.is_some());
                let written = self.san.written;
                match host.guests.get_mut(&place.epoch) {
                    Some(guest) if guest.left => return Err(failed("its guest has left")),
                    Some(guest) => {
                        self.seen.resumed += u64::from(again && !guest.runs);
                        self.seen.moved += u64::from(!again && !guest.runs);
                        guest.runs = true;
                    }
                    None => {
                        self.seen.started += 1;
                        let guest = Guest {
                            memory: Some(written),
                            runs: true,
                            ..Guest::default()
                        };
                        host.guests.insert(place.epoch, guest);
                    }
                }
            }
            Job::Look if !is_disk && !host.guests.contains_key(&place.epoch) => {
                return Err(failed("it has ended"));
            }
            Job::Look => {}
            Job::Stop | Job::Kill => {
                if !is_disk {
                    host.guests.remove(&place.epoch);
                } else if host.guests.get(&place.epoch).is_some_and(|one| one.runs) {
                    self.cut.get_or_insert_with(|| place.clone());
                }
                host.runs.remove(place);
                return Ok(());
            }
        }
        host.runs.entry(place.clone()).or_insert(None);
        Ok(())
    }

    /// A node's part in moves.
    pub(super) fn travel(&mut self, id: NodeId) {
        self.hear(id);
        self.finish_works(id);
        let (now, state) = (self.now, &self.state);
        let host = self.hosts.get_mut(&id).unwrap();
        // Who is cut off sees nothing new.
        if !host.connected {
            return;
        }
        let deeds = host.mover.next(now, state);
        host.works.retain(|key, _| host.mover.has(key));
        for deed in deeds {
            match deed {
                Deed::Do(key, each, work) => {
                    let takes = if work == Work::Send { 4000 } else { 300 };
                    let at = now + Duration::from_millis(self.dice.roll(takes));
                    host.works.insert(key, (work, each, at));
                }
                Deed::Say(key, command) => {
                    let at = now + Duration::from_millis(self.dice.roll(150));
                    host.words.push((key, *command, at));
                }
            }
        }
    }

    fn hear(&mut self, id: NodeId) {
        let now = self.now;
        let host = self.hosts.get_mut(&id).unwrap();
        let said: Vec<(Key, Command, _)> =
            host.words.extract_if(.., |(_, _, at)| *at <= now).collect();
        for (key, command, _) in said {
            let millis = self.millis();
            let host = &self.hosts[&id];
            let taken = host.connected && self.state.apply(millis, &command).is_ok();
            let is_heard = !self.faults || self.dice.roll(8) > 0;
            let host = self.hosts.get_mut(&id).unwrap();
            host.mover.answered(now, key, taken && is_heard);
        }
    }

    fn finish_works(&mut self, id: NodeId) {
        let now = self.now;
        let host = self.hosts.get_mut(&id).unwrap();
        let done: Vec<_> = host
            .works
            .extract_if(.., |_, (_, _, at)| *at <= now)
            .collect();
        for (key, (work, each, _)) in done {
            let result = self.work(id, work, &each);
            let host = self.hosts.get_mut(&id).unwrap();
            host.mover.ended(now, key, work, result);
        }
    }

    fn work(&mut self, id: NodeId, work: Work, each: &Move) -> Result<Figures, String> {
        let fails = self.faults && self.dice.roll(15) == 0;
        let (here, there) = (each.here.epoch, each.there.epoch);
        let no = |why: &str| Err(why.to_owned());
        let mut figures = Figures::default();
        let arrives = self.is_reached(id, each.to, there);
        let now = self.now;
        let host = self.hosts.get_mut(&id).unwrap();
        match work {
            _ if fails && work != Work::Release => return no("the dice said so"),
            Work::Expect => {
                host.guests.insert(there, Guest::default());
                for place in std::iter::once(&each.there).chain(&each.disks) {
                    host.runs.insert(place.clone(), None);
                }
                figures.landing = Some(Landing {
                    address: "10.0.0.2:4444".parse().unwrap(),
                    key: "sealed".to_owned(),
                });
            }
            Work::Send => match host.guests.get_mut(&here) {
                Some(guest) if arrives && guest.rest(now).is_none() => guest.runs = false,
                _ => return no("it does not get there"),
            },
            Work::Release => {
                let Some(guest) = host.guests.get(&here) else {
                    return no("it is not there");
                };
                assert!(!guest.runs, "a guest runs that was given away");
                if guest.left {
                    return Ok(figures);
                }
                let memory = guest.memory;
                let mistaken = fails && self.dice.roll(2) == 0;
                if arrives && (!fails || mistaken) {
                    let there = self.hosts.get_mut(&each.to).unwrap().guests.get_mut(&there);
                    there.unwrap().memory = memory;
                }
                if arrives && !fails {
                    self.split((id, here), (each.to, each.there.epoch));
                }
                if mistaken {
                    // QEMU sees a failure where there is none, and its guest runs for a moment.
                    if self.san.writer == Some(id) {
                        self.san.written += 1;
                        let guest = self.hosts.get_mut(&id).unwrap().guests.get_mut(&here);
                        guest.unwrap().memory = Some(self.san.written);
                    }
                    return no("the last state does not go");
                } else if (!arrives || fails) && self.dice.roll(2) == 0 {
                    // Else nobody notices that nothing arrives.
                    return no("the last state does not go");
                }
            }
            Work::Keep => {
                if let Some(guest) = host.guests.get_mut(&here) {
                    guest.runs = true;
                }
            }
            Work::Dismiss => {
                host.guests.remove(&there);
                for place in std::iter::once(&each.there).chain(&each.disks) {
                    host.runs.remove(place);
                }
            }
        }
        Ok(figures)
    }

    /// A guest has left one QEMU for another. With post-copy the rest of its memory follows.
    fn split(&mut self, (from, before): (NodeId, Epoch), (to, epoch): (NodeId, Epoch)) {
        let left = self.hosts.get_mut(&from).unwrap().guests.get_mut(&before);
        let left = left.unwrap();
        if left.spoilt || self.state.roles["guest"].follows_from != Some(from) {
            return;
        }
        left.left = true;
        self.seen.split += 1;
        let until = self.now + Duration::from_millis(1000 + self.dice.roll(5000));
        let there = self.hosts.get_mut(&to).unwrap().guests.get_mut(&epoch);
        there.unwrap().rest = Some((from, before, until));
    }

    /// Whether a QEMU waits on another node, and a way leads there.
    fn is_reached(&self, id: NodeId, to: NodeId, epoch: Epoch) -> bool {
        let there = &self.hosts[&to];
        let waits = there.guests.get(&epoch);
        self.hosts[&id].connected
            && there.connected
            && there.off.is_none()
            && waits.is_some_and(|guest| guest.memory.is_none())
    }

    /// Until when a job is waited for that needs a guest which is on its way.
    pub(super) const fn patience(expects: bool) -> Duration {
        if expects { ARRIVAL } else { Duration::ZERO }
    }
}

/// The node that a guest has left loses its quorum while memory still follows from there, for longer than it may go on without one.
#[test]
fn memory_follows_without_a_quorum() {
    let mut world = World::new(0);
    world.faults = false;
    let until = |world: &mut World, what: &str, is_so: &dyn Fn(&World) -> bool| {
        let mut steps = 0..3000;
        while !is_so(world) {
            assert!(steps.next().is_some(), "{what}: {:#?}", world.state.roles);
            world.step();
            world.count(0);
            world.check(0);
        }
    };
    until(&mut world, "all runs", &World::is_well);
    let here = world.state.roles["guest"].at.as_ref().unwrap().node;
    let moves = Command::Move {
        name: "guest".to_owned(),
        to: None,
        post_copy: true,
    };
    world.state.apply(world.millis(), &moves).unwrap();
    let follows = |world: &World| world.feeds(here).is_some();
    until(&mut world, "memory follows", &follows);
    let late = world.now + 2 * world.timing.clear;
    let guests = world
        .hosts
        .values_mut()
        .flat_map(|host| host.guests.values_mut());
    let rests = guests.filter_map(|guest| guest.rest.as_mut());
    rests.for_each(|(.., until)| *until = late);
    let runs = |world: &World| world.state.roles["guest"].runs();
    until(&mut world, "the guest runs there", &runs);
    world.hosts.get_mut(&here).unwrap().connected = false;
    until(&mut world, "all has followed", &|world: &World| {
        !follows(world)
    });
    world.hosts.get_mut(&here).unwrap().connected = true;
    until(&mut world, "all runs again", &World::is_well);
    let seen = &world.seen;
    assert_eq!(
        (seen.moved, seen.split, seen.started),
        (1, 1, 1),
        "{seen:?}"
    );
}
