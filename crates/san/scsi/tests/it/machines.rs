//! A unit of a cluster that guests of virtual machines share and keep reservations on.

use std::num::NonZeroU16;
use std::sync::Arc;

use proptest::prelude::*;
use scsi::epoch::{self, Advance, Enrolment, Gate, Hex, MachineId, Refusal, Writers};
use scsi::reservation::State;
use scsi::{Attention, Nexus, Status};

use crate::harness::{Host, NAA, a, b, block, reserve_in, reserve_out, ten};

/// PERSISTENT RESERVE OUT
const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const PREEMPT_AND_ABORT: u8 = 5;
const REGISTER_AND_IGNORE: u8 = 6;
/// Write Exclusive - Registrants Only, as clusters use it.
const KIND: u8 = 5;

fn enrolment() -> Enrolment {
    Enrolment {
        cluster: Hex([7; 16]),
        tag: NonZeroU16::new(0xc1a5).unwrap(),
        key: Hex([9; 32]),
    }
}

const fn machine(number: usize) -> MachineId {
    Hex([number as u8; 16])
}

/// A session of the initiator that speaks for a machine in an epoch, on one of four nodes. QEMU makes another
/// ISID each time.
fn session(number: usize, epoch: u32, login: u8) -> Nexus {
    let name = format!("iqn.2026-01.test.node:{number}.{}", epoch % 4);
    Nexus::new(name, [0x80, 0, 0, 0, 0, login], u16::from(login % 2) + 1)
}

fn call(machine: Option<MachineId>, epoch: u32, writers: &[&Nexus]) -> Advance {
    let names = writers.iter().map(|nexus| nexus.initiator.to_string());
    Advance {
        lun: format!("naa.{}", Hex(NAA)),
        epoch,
        writers: Writers::try_from(names.collect::<Vec<_>>()).unwrap(),
        machine,
        after: None,
    }
}

fn advance(host: &mut Host, call: &Advance) -> Result<(), Refusal> {
    let applied = epoch::advance(&host.unit, call, &enrolment().key)?;
    assert!(applied.drain, "what was allowed before ends first");
    host.publish(applied);
    Ok(())
}

/// Gives a machine's seat to whoever speaks for it in an epoch.
fn give(host: &mut Host, number: usize, epoch: u32) -> Result<(), Refusal> {
    let writer = session(number, epoch, 0);
    advance(host, &call(Some(machine(number)), epoch, &[&writer]))
}

fn enrolled() -> Host {
    let mut host = Host::disk(100);
    host.publish(epoch::enrol(&host.unit, &enrolment()).unwrap());
    host
}

fn write(host: &mut Host, who: &Nexus) -> Status {
    host.out(who, &ten(0x2a, 0, 0, 1), &block(1)).status()
}

fn reserve(host: &mut Host, who: &Nexus, action: u8, keys: [u64; 2], flags: u8) -> Status {
    let (cdb, list) = reserve_out(action, KIND, keys[0], keys[1], flags);
    host.out(who, &cdb, &list).status()
}

/// What a guest sees of the reservations: keys, in no order, and the one in force.
fn seen(host: &mut Host, who: &Nexus) -> (Vec<u8>, Vec<u64>, Vec<u8>) {
    let keys = host.send(who, &reserve_in(0, 4096)).good();
    let (head, list) = keys.split_at(8);
    let list = list.as_chunks::<8>().0.iter();
    let mut list: Vec<u64> = list.map(|key| u64::from_be_bytes(*key)).collect();
    list.sort_unstable();
    (
        head.to_vec(),
        list,
        host.send(who, &reserve_in(1, 255)).good(),
    )
}

#[test]
fn a_machine_takes_its_reservation_along() {
    let mut host = enrolled();
    give(&mut host, 1, 1).unwrap();
    let mut here = session(1, 1, 1);
    let good = [Status::Good; 2];
    let done = [
        reserve(&mut host, &here, REGISTER, [0, 0x77], 1),
        reserve(&mut host, &here, RESERVE, [0x77, 0], 0),
    ];
    assert_eq!(done, good);
    let wanted = seen(&mut host, &here);
    for epoch in 2..22 {
        let there = session(1, epoch, epoch as u8);
        host.greet(&there);
        host.send(&there, &ten(0x28, 0, 0, 1)).good();
        assert_eq!(write(&mut host, &there), Status::ReservationConflict);
        give(&mut host, 1, epoch).unwrap();
        assert!(host.applied.as_ref().unwrap().persist);
        assert_eq!(host.pending(&there), [], "its guest hears of nothing");
        assert_eq!(host.pending(&here), [Attention::ReservationsPreempted]);
        host.greet(&here);
        assert_eq!(write(&mut host, &here), Status::ReservationConflict);
        let late = reserve(&mut host, &here, REGISTER_AND_IGNORE, [0, 0x78], 0);
        assert_eq!(late, Status::ReservationConflict);
        assert_eq!(write(&mut host, &there), Status::Good);
        assert_eq!(seen(&mut host, &there), wanted);
        // It has lost its connection, and comes back by another name.
        let again = session(1, epoch, epoch as u8 + 100);
        assert_eq!(write(&mut host, &again), Status::Good);
        here = again;
    }
    let released = reserve(&mut host, &here, REGISTER, [0x77, 0], 0);
    assert_eq!(released, Status::Good, "the key is still its own");
    assert!(host.unit.reservations.is_empty());
}

#[test]
fn guests_fence_each_other_wherever_they_are() {
    let mut host = enrolled();
    for number in 1..3 {
        give(&mut host, number, number as u32).unwrap();
        let own = session(number, number as u32, 1);
        host.greet(&own);
        let key = number as u64;
        assert_eq!(
            reserve(&mut host, &own, REGISTER, [0, key], 0),
            Status::Good
        );
    }
    give(&mut host, 2, 9).unwrap();
    let (one, two) = (session(1, 1, 2), session(2, 9, 7));
    for who in [&one, &two] {
        host.greet(who);
    }
    assert_eq!(
        reserve(&mut host, &one, RESERVE, [1, 0], 0),
        Status::Good,
        "reserves"
    );
    assert_eq!(write(&mut host, &two), Status::Good, "it is registered");
    let fenced = reserve(&mut host, &one, PREEMPT_AND_ABORT, [1, 2], 0);
    assert_eq!(fenced, Status::Good);
    let applied = host.applied.as_ref().unwrap();
    assert!(applied.drain && applied.abort.is_empty(), "each has an end");
    assert_eq!(host.pending(&two), [Attention::RegistrationsPreempted]);
    host.greet(&two);
    assert_eq!(write(&mut host, &two), Status::ReservationConflict);
    // Not even by a move.
    give(&mut host, 2, 10).unwrap();
    let two = session(2, 10, 1);
    host.greet(&two);
    assert_eq!(write(&mut host, &two), Status::ReservationConflict);
    assert_eq!(write(&mut host, &one), Status::Good);
}

#[test]
fn calls_for_machines_that_are_late_or_senseless() {
    let mut host = enrolled();
    advance(&mut host, &call(None, 5, &[&a()])).unwrap();
    assert_eq!(give(&mut host, 1, 5), Err(Refusal::Late { epoch: 5 }));
    give(&mut host, 1, 9).unwrap();
    // Its own placements count, not those of others.
    give(&mut host, 2, 7).unwrap();
    give(&mut host, 2, 7).unwrap();
    assert!(!host.applied.as_ref().unwrap().persist, "nothing new");
    let late = Refusal::Late { epoch: 9 };
    assert_eq!(give(&mut host, 1, 8), Err(late));
    let id = Some(machine(1));
    assert_eq!(advance(&mut host, &call(id, 9, &[&a()])), Err(late));
    let other = session(2, 7, 0);
    for writers in [&[][..], &[&a(), &b()], &[&other]] {
        let refused = advance(&mut host, &call(id, 10, writers));
        assert_eq!(refused, Err(Refusal::Senseless), "{writers:?}");
    }
    let mine = call(id, 10, &[&a()]);
    let forged = epoch::advance(&host.unit, &mine, &Hex([1; 32])).unwrap_err();
    assert_eq!(forged, Refusal::Forged);
    let node = advance(&mut host, &call(None, 9, &[&a()]));
    assert_eq!(node, Err(late), "a machine has had it since");
    for number in 3..65 {
        give(&mut host, number, 10).unwrap();
    }
    assert_eq!(give(&mut host, 65, 11), Err(Refusal::Full));
    give(&mut host, 3, 11).unwrap();
}

#[test]
fn whoever_has_no_seat_changes_nothing() {
    let mut host = enrolled();
    give(&mut host, 1, 1).unwrap();
    let own = session(1, 1, 1);
    assert_eq!(reserve(&mut host, &own, REGISTER, [0, 5], 0), Status::Good);
    let before = Arc::clone(&host.unit.reservations);
    for who in [a(), session(1, 2, 1), session(2, 1, 1)] {
        for action in 0..7 {
            let status = reserve(&mut host, &who, action, [5, 5], 0);
            assert_eq!(status, Status::ReservationConflict, "{who} {action}");
        }
        host.send(&who, &[0x16, 0, 0, 0, 0, 0]).conflict();
        assert_eq!(write(&mut host, &who), Status::ReservationConflict);
        host.send(&who, &ten(0x28, 0, 0, 1)).good();
    }
    assert_eq!(host.unit.reservations, before);
}

#[test]
fn reservations_end_when_a_unit_is_shared_or_not_any_more() {
    let mut host = enrolled();
    for who in [a(), b()] {
        host.greet(&who);
    }
    advance(&mut host, &call(None, 1, &[&a()])).unwrap();
    let key = 0xc1a5 << 48 | 1;
    assert_eq!(
        reserve(&mut host, &a(), REGISTER, [0, key], 1),
        Status::Good
    );
    assert_eq!(reserve(&mut host, &a(), RESERVE, [key, 0], 0), Status::Good);
    give(&mut host, 1, 2).unwrap();
    assert!(host.unit.reservations.is_empty());
    assert_eq!(host.pending(&a()), [Attention::ReservationsPreempted]);
    let own = session(1, 2, 1);
    host.greet(&own);
    assert_eq!(write(&mut host, &own), Status::Good);
    for back in [true, false] {
        assert_eq!(reserve(&mut host, &own, REGISTER, [0, 5], 0), Status::Good);
        assert_eq!(reserve(&mut host, &own, RESERVE, [5, 0], 0), Status::Good);
        if back {
            advance(&mut host, &call(None, 3, &[&b()])).unwrap();
            assert_eq!(write(&mut host, &b()), Status::Good);
            host.greet(&own);
            assert_eq!(write(&mut host, &own), Status::ReservationConflict);
            let writer = call(Some(machine(1)), 4, &[&own]);
            advance(&mut host, &writer).unwrap();
        } else {
            host.publish(epoch::release(&host.unit).unwrap());
            host.greet(&b());
            assert_eq!(write(&mut host, &b()), Status::Good);
        }
        host.greet(&own);
        assert!(host.unit.reservations.is_empty());
    }
}

#[test]
fn documents_of_shared_units() {
    let mut host = enrolled();
    let text = serde_json::to_string(host.unit.gate.as_deref().unwrap()).unwrap();
    assert!(!text.contains("machines"), "older releases read it: {text}");
    give(&mut host, 1, 3).unwrap();
    let gate = host.unit.gate.as_deref().unwrap();
    let text = serde_json::to_value(gate).unwrap();
    let seat = serde_json::json!({"epoch": 3, "writer": "iqn.2026-01.test.node:1.3"});
    assert_eq!(text["machines"]["01".repeat(16)], seat);
    assert_eq!(serde_json::from_value::<Gate>(text).unwrap(), *gate);
    assert_eq!(gate.highest(), 3);
    assert!(gate.admitted().eq(["iqn.2026-01.test.node:1.3"]));
    let (node, guest) = (call(None, 3, &[&a()]), call(Some(machine(1)), 3, &[&a()]));
    assert_ne!(node.to_be_signed(), guest.to_be_signed());
    assert!(!serde_json::to_string(&node).unwrap().contains("machine"));
}

const N: usize = 3;

/// What may happen to machines that share a unit.
#[derive(Clone, Debug)]
enum Act {
    /// A machine goes to another node, so many placements later.
    Move(usize, u32),
    /// QEMU has lost its connection, and logs in anew.
    Login(usize),
    Reserve {
        from: usize,
        action: u8,
        kind: u8,
        /// Its own key, or this one.
        key: Option<u64>,
        service_key: u64,
        aptpl: bool,
    },
    /// Whoever spoke for a machine before writes, and registers.
    Late(usize),
    /// The SAN loses its power.
    Restart,
}

fn act() -> impl Strategy<Value = Act> {
    let reserve = (
        0..N,
        0..7_u8,
        prop::sample::select(vec![1_u8, 3, 5, 6, 7, 8]),
        prop::option::weighted(0.2, 0..4_u64),
        0..4_u64,
        any::<bool>(),
    );
    let reserve = reserve.prop_map(
        |(from, action, kind, key, service_key, aptpl)| Act::Reserve {
            from,
            action,
            kind,
            key,
            service_key,
            aptpl,
        },
    );
    prop_oneof![
        3 => (0..N, 1..4_u32).prop_map(|(number, by)| Act::Move(number, by)),
        1 => (0..N).prop_map(Act::Login),
        8 => reserve,
        1 => (0..N).prop_map(Act::Late),
        1 => Just(Act::Restart),
    ]
}

/// A unit whose machines move, and one beside it whose hosts never do.
struct Twins {
    moving: Host,
    still: Host,
    /// Each machine's placement, and how often it has logged in.
    at: [(u32, u8); N],
}

impl Twins {
    fn new() -> Self {
        let (moving, still) = (enrolled(), Host::disk(100));
        let mut twins = Self {
            moving,
            still,
            at: [(1, 0); N],
        };
        for number in 0..N {
            give(&mut twins.moving, number, 1).unwrap();
        }
        twins
    }

    fn session(&self, number: usize) -> Nexus {
        let (epoch, login) = self.at[number];
        session(number, epoch, login)
    }

    fn host(number: usize) -> Nexus {
        crate::harness::nexus(['a', 'b', 'c'][number], 1)
    }

    fn greet(&mut self) {
        for number in 0..N {
            let session = self.session(number);
            self.moving.greet(&session);
            self.still.greet(&Self::host(number));
        }
    }

    /// The same command at both.
    fn reserve(&mut self, act: &Act) -> (Status, Status) {
        let Act::Reserve {
            from,
            action,
            kind,
            key,
            service_key,
            aptpl,
        } = *act
        else {
            panic!("{act:?} is no command")
        };
        let own = self.still.unit.reservations.key_of(&Self::host(from));
        let key = key.unwrap_or_else(|| own.map_or(0, |key| key.0));
        let (cdb, list) = reserve_out(action, kind, key, service_key, u8::from(aptpl));
        let session = self.session(from);
        (
            self.moving.out(&session, &cdb, &list).status(),
            self.still.out(&Self::host(from), &cdb, &list).status(),
        )
    }

    /// What comes of the last command, for each guest.
    fn compare(&mut self) {
        for number in 0..N {
            let (guest, host) = (self.session(number), Self::host(number));
            let told = (self.moving.pending(&guest), self.still.pending(&host));
            assert_eq!(told.0, told.1, "what {number} is told");
        }
        self.greet();
        for number in 0..N {
            let (guest, host) = (self.session(number), Self::host(number));
            assert_eq!(seen(&mut self.moving, &guest), seen(&mut self.still, &host));
            let read = ten(0x28, 0, 0, 1);
            let may = (
                [
                    write(&mut self.moving, &guest),
                    self.moving.send(&guest, &read).status(),
                ],
                [
                    write(&mut self.still, &host),
                    self.still.send(&host, &read).status(),
                ],
            );
            assert_eq!(may.0, may.1, "what {number} may");
        }
    }

    fn restart(&mut self) {
        for host in [&mut self.moving, &mut self.still] {
            let saved = host.unit.reservations.saved().map(State::restore);
            host.unit.reservations = Arc::new(saved.unwrap_or_default());
            let gate = serde_json::to_string(&host.unit.gate.as_deref()).unwrap();
            host.unit.gate = serde_json::from_str::<Option<Gate>>(&gate)
                .unwrap()
                .map(Arc::new);
        }
    }

    fn late(&mut self, number: usize) {
        let (epoch, _) = self.at[number];
        let before = Arc::clone(&self.moving.unit.reservations);
        let old = session(number, epoch - 1, 1);
        self.moving.greet(&old);
        assert_eq!(write(&mut self.moving, &old), Status::ReservationConflict);
        let registered = reserve(&mut self.moving, &old, REGISTER_AND_IGNORE, [0, 3], 1);
        assert_eq!(registered, Status::ReservationConflict);
        let again = give(&mut self.moving, number, epoch - 1);
        assert_eq!(again, Err(Refusal::Late { epoch }));
        assert_eq!(self.moving.unit.reservations, before);
    }
}

proptest! {
    /// Whatever guests do with their reservations: none can tell machines that move from hosts that stay.
    #[test]
    fn guests_do_not_notice_that_they_move(acts in prop::collection::vec(act(), 1..60)) {
        let mut twins = Twins::new();
        for act in acts {
            twins.greet();
            match act {
                Act::Move(number, by) => {
                    twins.at[number].0 += by;
                    twins.at[number].1 = 0;
                    let arrives = twins.session(number);
                    twins.moving.greet(&arrives);
                    give(&mut twins.moving, number, twins.at[number].0).unwrap();
                }
                Act::Login(number) => {
                    twins.at[number].1 = twins.at[number].1.wrapping_add(1);
                    twins.greet();
                }
                Act::Reserve { .. } => {
                    let (moving, still) = twins.reserve(&act);
                    prop_assert_eq!(moving, still);
                }
                Act::Late(number) => twins.late(number),
                Act::Restart => twins.restart(),
            }
            twins.compare();
        }
    }
}
