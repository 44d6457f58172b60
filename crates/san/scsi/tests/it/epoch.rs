//! The epoch gate: who writes a unit of a cluster, and who takes it.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;

use proptest::prelude::*;
use scsi::epoch::{self, Advance, Enrolment, Gate, Hex, Refusal, Writers};
use scsi::{Attention, Nexus, Status};
use serde_json::json;

use crate::harness::{Host, NAA, a, b, block, nexus, reserve_out, ten};

const TAG: u16 = 0xc1a5;

fn enrolment() -> Enrolment {
    Enrolment {
        cluster: Hex([7; 16]),
        tag: NonZeroU16::new(TAG).unwrap(),
        key: Hex([9; 32]),
    }
}

fn writers(list: &[&Nexus]) -> Writers {
    let names = list.iter().map(|nexus| nexus.initiator.to_string());
    names.collect::<Vec<_>>().try_into().unwrap()
}

fn call(epoch: u32, list: &[&Nexus]) -> Advance {
    Advance {
        lun: format!("naa.{}", Hex(NAA)),
        epoch,
        writers: writers(list),
        after: None,
        machine: None,
    }
}

const fn key(epoch: u32) -> u64 {
    (TAG as u64) << 48 | 1 << 32 | epoch as u64
}

/// A unit of the cluster whose nexuses have nothing pending.
fn enrolled() -> Host {
    let mut host = Host::disk(100);
    host.greet(&a());
    host.greet(&b());
    host.publish(epoch::enrol(&host.unit, &enrolment()).unwrap());
    host
}

fn advance(host: &mut Host, call: &Advance) -> Result<(), Refusal> {
    let applied = epoch::advance(&host.unit, call, &enrolment().key)?;
    assert!(applied.drain, "what was allowed before ends first");
    host.publish(applied);
    Ok(())
}

fn write(host: &mut Host, who: &Nexus) -> Status {
    host.out(who, &ten(0x2a, 0, 0, 1), &block(1)).status()
}

fn reserve(
    host: &mut Host,
    who: &Nexus,
    action: u8,
    kind: u8,
    key: u64,
    service_key: u64,
) -> Status {
    let (cdb, list) = reserve_out(action, kind, key, service_key, 0);
    host.out(who, &cdb, &list).status()
}

#[test]
fn the_owner_alone_writes_and_everybody_reads() {
    let mut host = enrolled();
    for who in [a(), b()] {
        host.out(&who, &ten(0x2a, 0, 0, 1), &block(1)).conflict();
        host.send(&who, &ten(0x28, 0, 0, 1)).good();
    }
    advance(&mut host, &call(5, &[&a()])).unwrap();
    assert_eq!(write(&mut host, &a()), Status::Good);
    assert_eq!(write(&mut host, &b()), Status::ReservationConflict);
    advance(&mut host, &call(6, &[&b()])).unwrap();
    assert_eq!(host.pending(&a()), [Attention::ReservationsPreempted]);
    assert_eq!(host.pending(&b()), []);
    host.greet(&a());
    assert_eq!(write(&mut host, &a()), Status::ReservationConflict);
    assert_eq!(write(&mut host, &b()), Status::Good);
    host.send(&a(), &ten(0x28, 0, 0, 1)).good();
    // Also what makes stable: the old owner must not believe that it did.
    host.send(&a(), &ten(0x35, 0, 0, 0)).conflict();
}

#[test]
fn a_higher_epoch_wins_and_a_call_may_be_repeated() {
    let mut host = enrolled();
    advance(&mut host, &call(5, &[&a()])).unwrap();
    let late = Refusal::Late { epoch: 5 };
    for call in [call(4, &[&b()]), call(4, &[&a()]), call(5, &[&b()])] {
        assert_eq!(advance(&mut host, &call), Err(late), "{call:?}");
    }
    let before = host.unit.gate.clone();
    advance(&mut host, &call(5, &[&a()])).unwrap();
    assert_eq!(host.unit.gate, before);
    assert!(!host.applied.as_ref().unwrap().persist);
    advance(&mut host, &call(7, &[])).unwrap();
    host.greet(&a());
    assert_eq!(write(&mut host, &a()), Status::ReservationConflict);
}

#[test]
fn only_the_cluster_moves_its_unit() {
    let mut host = enrolled();
    let call = call(1, &[&a()]);
    let refused = epoch::advance(&host.unit, &call, &Hex([1; 32])).unwrap_err();
    assert_eq!(refused, Refusal::Forged);
    host.publish(epoch::release(&host.unit).unwrap());
    assert_eq!(advance(&mut host, &call), Err(Refusal::NotEnrolled));
    assert_eq!(write(&mut host, &a()), Status::Good);
}

#[test]
fn a_unit_is_enrolled_for_one_cluster() {
    let mut host = enrolled();
    advance(&mut host, &call(5, &[&a()])).unwrap();
    let same = epoch::enrol(&host.unit, &enrolment()).unwrap();
    assert_eq!(same.unit.gate, host.unit.gate, "the epoch stays");
    let other_key = Enrolment {
        key: Hex([1; 32]),
        ..enrolment()
    };
    let other = Enrolment {
        cluster: Hex([1; 16]),
        ..enrolment()
    };
    let cluster = enrolment().cluster;
    for other in [other_key, other] {
        let refused = epoch::enrol(&host.unit, &other).unwrap_err();
        assert_eq!(refused, Refusal::Taken { cluster });
    }
    let optical = Host::optical(10);
    assert_eq!(
        epoch::enrol(&optical.unit, &enrolment()).unwrap_err(),
        Refusal::NotWritable
    );
}

#[test]
fn strangers_reservations_are_in_the_way_of_enrolling_and_old_ones_end() {
    let mut host = Host::disk(100);
    assert_eq!(reserve(&mut host, &a(), 0, 0, 0, 0x77), Status::Good);
    let refused = epoch::enrol(&host.unit, &enrolment()).unwrap_err();
    assert_eq!(refused, Refusal::Reserved);
    assert_eq!(reserve(&mut host, &a(), 0, 0, 0x77, key(3)), Status::Good);
    assert!(epoch::enrol(&host.unit, &enrolment()).is_ok());
    assert_eq!(reserve(&mut host, &a(), 0, 0, key(3), 0), Status::Good);
    host.send(&a(), &[0x16, 0, 0, 0, 0, 0]).good();
    host.publish(epoch::enrol(&host.unit, &enrolment()).unwrap());
    assert_eq!(host.unit.legacy, None);
    host.send(&a(), &[0x16, 0, 0, 0, 0, 0]).conflict();
    host.send(&a(), &[0x17, 0, 0, 0, 0, 0]).good();
}

#[test]
fn a_foreign_tool_takes_nothing_even_with_a_key_that_it_has_read() {
    let mut host = enrolled();
    advance(&mut host, &call(5, &[&a()])).unwrap();
    for foreign in [0x77, 1, key(4), u64::MAX, (u64::from(TAG) + 1) << 48 | 9] {
        for action in [0, 6] {
            let status = reserve(&mut host, &b(), action, 0, 0, foreign);
            assert_eq!(status, Status::ReservationConflict, "{foreign:x}");
        }
    }
    assert_eq!(reserve(&mut host, &a(), 0, 0, 0, key(5)), Status::Good);
    assert_eq!(reserve(&mut host, &a(), 1, 5, key(5), 0), Status::Good);
    let before = host.unit.reservations.clone();
    assert_eq!(reserve(&mut host, &b(), 0, 0, 0, key(6)), Status::Good);
    for action in [1, 3, 4, 5] {
        let status = reserve(&mut host, &b(), action, 5, key(6), key(5));
        assert_eq!(
            status,
            Status::ReservationConflict,
            "service action {action}"
        );
    }
    assert_eq!(write(&mut host, &b()), Status::ReservationConflict);
    assert_eq!(reserve(&mut host, &b(), 0, 0, key(6), 0), Status::Good);
    assert_eq!(host.unit.reservations.reservation(), before.reservation());
    // The next owner is let in first, and takes it then.
    assert_eq!(reserve(&mut host, &b(), 0, 0, 0, key(6)), Status::Good);
    advance(&mut host, &call(6, &[&b()])).unwrap();
    assert_eq!(reserve(&mut host, &b(), 5, 5, key(6), key(5)), Status::Good);
    assert_eq!(write(&mut host, &b()), Status::Good);
    host.greet(&a());
    let again = reserve(&mut host, &a(), 0, 0, 0, key(5));
    assert_eq!(again, Status::ReservationConflict, "a stale key");
}

#[test]
fn documents_that_cannot_be_meant_are_no_gates() {
    let gate = Gate {
        enrolment: enrolment(),
        epoch: 3,
        writers: writers(&[&a()]),
        oldest_key: None,
        machines: BTreeMap::new(),
    };
    let good = serde_json::to_value(&gate).unwrap();
    assert_eq!(good["enrolment"]["cluster"], "07".repeat(16));
    assert_eq!(
        serde_json::from_value::<Gate>(good.clone()).unwrap(),
        gate,
        "{good}"
    );
    let with = |place: &str, value: serde_json::Value| {
        let mut bad = good.clone();
        *bad.pointer_mut(place).unwrap() = value;
        serde_json::from_value::<Gate>(bad).is_err()
    };
    assert!(
        with("/enrolment/tag", json!(0)),
        "keys of nobody have tag 0"
    );
    assert!(with("/enrolment/cluster", json!("07")));
    assert!(with("/enrolment/key", json!("+7".repeat(32))));
    assert!(with("/epoch", json!(-1)));
    assert!(with("/writers", json!([""])));
}

#[test]
fn writers_are_bounded_and_known_in_any_case() {
    let names = |count| (0..count).map(|number: u32| format!("IQN.2026-01.test:{number}"));
    let writers = Writers::try_from(names(64).collect::<Vec<_>>()).unwrap();
    assert_eq!(writers.names().next(), Some("iqn.2026-01.test:0"));
    assert!(Writers::try_from(names(65).collect::<Vec<_>>()).is_err());
    // 150 bytes, and 225 as it would be written down.
    assert!(Writers::try_from(vec!["İ".repeat(75)]).is_err());
}

/// Who gave a unit away gets it back only where nobody else has had it since.
#[test]
fn taken_back() {
    let mut host = enrolled();
    let (old, new) = (who(0), who(1));
    assert_eq!(advance(&mut host, &call(4, &[&old])), Ok(()));
    let back = Advance {
        after: Some(4),
        ..call(6, &[&old])
    };
    assert_ne!(back.to_be_signed(), call(6, &[&old]).to_be_signed());
    let mut other = enrolled();
    for call in [call(4, &[&old]), call(5, &[&new])] {
        assert_eq!(advance(&mut other, &call), Ok(()));
    }
    assert_eq!(advance(&mut other, &back), Err(Refusal::Late { epoch: 5 }));
    for _ in 0..2 {
        assert_eq!(advance(&mut host, &back), Ok(()), "also once more");
    }
    assert_eq!(
        advance(&mut host, &call(5, &[&new])),
        Err(Refusal::Late { epoch: 6 })
    );
    // It gets one more unit, which somebody had before all that. It comes with the key that it has everywhere.
    let mut more = enrolled();
    for call in [call(3, &[&new]), back] {
        assert_eq!(advance(&mut more, &call), Ok(()));
    }
    assert_eq!(reserve(&mut more, &old, 0, 0, 0, key(4)), Status::Good);
}

/// What may happen to a unit of a cluster; nexuses are numbers.
#[derive(Clone, Debug)]
enum Act {
    Advance {
        epoch: u32,
        writers: [bool; N],
    },
    Reserve {
        from: usize,
        action: u8,
        kind: u8,
        epoch: u32,
        victim: u32,
        foreign: bool,
    },
    Write(usize),
}

const N: usize = 3;

fn who(i: usize) -> Nexus {
    nexus(['a', 'b', 'c'][i], 1)
}

fn act() -> impl Strategy<Value = Act> {
    let epochs = || 0..6_u32;
    prop_oneof![
        2 => (epochs(), any::<[bool; N]>())
            .prop_map(|(epoch, writers)| Act::Advance { epoch, writers }),
        4 => (0..N, 0..7_u8, 1..9_u8, epochs(), epochs(), any::<bool>()).prop_map(
            |(from, action, kind, epoch, victim, foreign)| Act::Reserve {
                from, action, kind, epoch, victim, foreign: foreign && epoch == 0,
            }
        ),
        3 => (0..N).prop_map(Act::Write),
    ]
}

proptest! {
    /// Beside a model of two numbers: whoever is no writer of the epoch writes nothing and takes nothing,
    /// whatever the reservations say; and the gate never gets in a writer's way.
    #[test]
    fn whoever_is_no_writer_changes_nothing(acts in prop::collection::vec(act(), 1..60)) {
        let mut host = enrolled();
        let (mut epoch, mut allowed) = (0, [false; N]);
        for act in acts {
            for i in 0..N {
                host.greet(&who(i));
            }
            let reservations = Arc::clone(&host.unit.reservations);
            match act {
                Act::Advance { epoch: new, writers } => {
                    let named: Vec<_> = (0..N).filter(|i| writers[*i]).map(who).collect();
                    let named: Vec<_> = named.iter().collect();
                    let done = advance(&mut host, &call(new, &named));
                    let again = new == epoch && writers == allowed;
                    let fits = new > epoch || again;
                    prop_assert_eq!(done, if fits { Ok(()) } else { Err(Refusal::Late { epoch }) });
                    if fits {
                        (epoch, allowed) = (new, writers);
                    }
                    prop_assert_eq!(&reservations, &host.unit.reservations);
                }
                Act::Reserve { from, action, kind, epoch: of, victim, foreign } => {
                    let own = reservations.key_of(&who(from)).map_or(0, |key| key.0);
                    let service = match action {
                        0 | 6 if foreign => 0x77,
                        0 | 6 => key(of),
                        _ => key(victim),
                    };
                    let status = reserve(&mut host, &who(from), action, kind, own, service);
                    let mut lost = reservations.registrations().filter(|(nexus, _)| {
                        **nexus != who(from) && !host.unit.reservations.is_registered(nexus)
                    });
                    let takes = lost.next().is_some()
                        || (host.unit.reservations.holds(&who(from)) && !reservations.holds(&who(from)));
                    // Types 7 and 8 are held by everybody who is registered.
                    let shared = reservations.reservation().is_some_and(|r| r.kind.all_registrants());
                    prop_assert!(!takes || shared || allowed[from]);
                    if matches!(action, 0 | 6) {
                        let stale = foreign || of < epoch;
                        prop_assert_eq!(status, if stale { Status::ReservationConflict } else { Status::Good });
                    }
                }
                Act::Write(from) => {
                    let free = reservations.allows(&who(from), scsi::reservation::Access::Write);
                    let good = write(&mut host, &who(from)) == Status::Good;
                    prop_assert_eq!(good, free && allowed[from]);
                }
            }
        }
    }
}
