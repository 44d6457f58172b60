//! Asymmetric access: what is told of the ways to a unit, what is answered through each, who may change it.

use std::sync::Arc;

use scsi::alua::{Chosen, Group, Paths, State};
use scsi::sense::{Code, Key};
use scsi::{Attention, Status};

use crate::harness::{Host, TEST_UNIT_READY, block, inquiry, nexus, reserve_out, ten};

const ALL: [State; 6] = [
    State::ActiveOptimized,
    State::ActiveNonOptimized,
    State::Standby,
    State::Unavailable,
    State::Offline,
    State::Transitioning,
];

/// A disk whose second portal group is in a state; initiators may change it, or not.
fn host(explicit: bool, state: State) -> Host {
    let mut host = Host::disk(100);
    let group = Group {
        tag: 2,
        state,
        preferred: false,
    };
    host.unit.paths = Paths::new(explicit, &[group], &[]);
    host
}

/// REPORT TARGET PORT GROUPS: of each group the first byte, and why it is so.
fn states(host: &mut Host) -> Vec<(u8, u8)> {
    let cdb = [0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0];
    let who = nexus('r', 1);
    host.greet(&who);
    let data = host.send(&who, &cdb).good();
    data[4..].chunks(12).map(|it| (it[0], it[5])).collect()
}

/// SET TARGET PORT GROUPS.
fn set(host: &mut Host, groups: &[(u8, u16)]) -> crate::harness::Outcome {
    let mut list = vec![0; 4];
    for (state, tag) in groups {
        list.extend([*state, 0]);
        list.extend(tag.to_be_bytes());
    }
    set_list(host, &list)
}

fn set_list(host: &mut Host, list: &[u8]) -> crate::harness::Outcome {
    let cdb = [0xa4, 0x0a, 0, 0, 0, 0, 0, 0, 0, list.len() as u8, 0, 0];
    host.out(&nexus('s', 1), &cdb, list)
}

#[test]
fn groups_are_told_as_they_are() {
    let codes = [0x00, 0x01, 0x02, 0x03, 0x0e, 0x0f];
    for (state, code) in ALL.into_iter().zip(codes) {
        let cause = if state == State::ActiveOptimized {
            0
        } else {
            2
        };
        assert_eq!(states(&mut host(false, state)), [(0, 0), (code, cause)]);
    }
    let mut host = Host::disk(100);
    let preferred = Group {
        tag: 1,
        preferred: true,
        ..Group::default()
    };
    host.unit.paths = Paths::new(false, &[preferred], &[]);
    assert_eq!(states(&mut host), [(0x80, 0), (0, 0)]);
    // Nothing to tell, nothing to look at.
    assert!(Paths::new(false, &[], &[]).is_none());
}

#[test]
fn each_state_answers_what_it_can() {
    let read_capacity = ten(0x25, 0, 0, 0);
    let groups = [0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0];
    let refusals = [
        None,
        None,
        Some(0x040b),
        Some(0x040c),
        Some(0x0412),
        Some(0x040a),
    ];
    for (state, refusal) in ALL.into_iter().zip(refusals) {
        let mut host = host(false, state);
        let (near, far) = (nexus('a', 1), nexus('a', 2));
        let mut ask = |who, cdb: &[u8], answered: bool| {
            let outcome = host.send(who, cdb);
            match refusal {
                Some(code) if !answered => {
                    outcome.check(Key::NotReady, Code(code));
                }
                _ => {
                    outcome.good();
                }
            }
        };
        // The other group is as it was.
        ask(&near, &ten(0x28, 0, 0, 1), true);
        ask(&far, &inquiry(None, 96), true);
        ask(&far, &groups, true);
        ask(&far, &[0x03, 0, 0, 0, 252, 0], true);
        ask(&far, &TEST_UNIT_READY, false);
        ask(&far, &ten(0x28, 0, 0, 1), false);
        ask(&far, &read_capacity, state == State::Standby);
        ask(&far, &[0x1a, 0, 0x3f, 0, 255, 0], state == State::Standby);
        // Where it can be had at all, it is connected.
        let first = host.send(&far, &inquiry(None, 96)).good()[0];
        let gone = matches!(state, State::Unavailable | State::Offline);
        assert_eq!(first, if gone { 0x20 } else { 0x00 }, "{state:?}");
        assert_eq!(host.send(&near, &inquiry(None, 96)).good()[0], 0);
    }
}

#[test]
fn who_fences_can_do_so_through_a_path_in_standby() {
    let mut host = host(false, State::Standby);
    let (cdb, list) = reserve_out(0, 0, 0, 7, 0);
    host.out(&nexus('a', 2), &cdb, &list).good();
    host.out(&nexus('a', 2), &ten(0x2a, 0, 0, 1), &block(1))
        .check(Key::NotReady, Code(0x040b));
}

#[test]
fn a_write_that_waits_is_looked_at_again() {
    use scsi::{Command, NexusState, Response, Resume, Step, Task};
    let host = host(false, State::ActiveOptimized);
    let who = nexus('a', 2);
    let command = Command {
        cdb: &ten(0x2a, 0, 0, 1),
        nexus: &who,
        read_only: false,
        data_out_len: 512,
        data_in_len: 0,
        luns: &[0],
    };
    let (mut task, _) = Task::begin(&command, &host.unit, &mut NexusState::default());
    let later = self::host(false, State::Unavailable);
    let step = task.resume(Resume::DataOut(&block(1)), &later.unit, &who);
    let Step::Done(Response { sense, .. }) = step else {
        panic!("{step:?}");
    };
    assert_eq!(sense.unwrap().code, Code(0x040c));
}

#[test]
fn initiators_change_states_only_where_they_may() {
    let mut told = host(false, State::Standby);
    set(&mut told, &[(0, 2)]).illegal(Code::INVALID_OPCODE);
    assert_eq!(
        told.send(&nexus('a', 1), &inquiry(None, 96)).good()[5] & 0x30,
        0x10
    );

    let mut host = host(true, State::Standby);
    assert_eq!(
        host.send(&nexus('a', 1), &inquiry(None, 96)).good()[5] & 0x30,
        0x30
    );
    let (other, asking) = (nexus('o', 2), nexus('s', 1));
    host.greet(&other);
    host.greet(&asking);
    set(&mut host, &[(0, 2), (1, 1)]).good();
    assert_eq!(states(&mut host), [(1, 1), (0, 1)]);
    assert_eq!(host.pending(&other), [Attention::AccessChanged]);
    assert_eq!(host.pending(&asking), []);
    assert!(host.applied.as_ref().unwrap().persist);
    host.greet(&other);
    host.send(&other, &ten(0x28, 0, 0, 1)).good();
    // What the operator has said anyway is no choice; the same once more is no news.
    set(&mut host, &[(2, 2)]).good();
    assert_eq!(states(&mut host), [(1, 1), (2, 2)]);
    host.greet(&other);
    set(&mut host, &[(2, 2)]).good();
    assert_eq!(host.pending(&other), []);
    // Who may not write may not do this, either.
    let (cdb, list) = reserve_out(0, 0, 0, 7, 0);
    host.out(&other, &cdb, &list).good();
    let (cdb, list) = reserve_out(1, 1, 7, 0, 0);
    host.out(&other, &cdb, &list).good();
    set(&mut host, &[(0, 2)]).conflict();
}

#[test]
fn a_list_holds_as_a_whole_or_not_at_all() {
    let mut host = host(true, State::ActiveNonOptimized);
    let before = states(&mut host);
    for groups in [
        &[(0, 2), (4, 1)][..],
        &[(0, 2), (0x0e, 1)],
        &[(0, 2), (0x0f, 1)],
        &[(0, 2), (0, 3)],
        &[(0, 2), (1, 2)],
    ] {
        set(&mut host, groups).illegal(Code::INVALID_PARAMETER);
        assert_eq!(states(&mut host), before, "{groups:?}");
    }
    for list in [&[0; 3][..], &[0; 7]] {
        set_list(&mut host, list).illegal(Code::LIST_LENGTH);
    }
    set_list(&mut host, &[]).good();
    set_list(&mut host, &[0; 4]).good();
    // More than was announced, and more than there can be.
    let cdb = |len: [u8; 4]| [0xa4, 0x0a, 0, 0, 0, 0, len[0], len[1], len[2], len[3], 0, 0];
    host.out(&nexus('s', 1), &cdb([0, 0, 0, 8]), &[0; 4])
        .illegal(Code::LIST_LENGTH);
    host.out(&nexus('s', 1), &cdb([0, 1, 0, 0]), &[0; 8])
        .illegal(Code::INVALID_FIELD);
}

#[test]
fn what_the_operator_takes_out_no_initiator_brings_back() {
    for state in [State::Unavailable, State::Offline, State::Transitioning] {
        let mut host = host(true, state);
        set(&mut host, &[(0, 2)]).check(Key::HardwareError, Code(0x670a));
        // Not even through the group itself, where the command is answered.
        let cdb = [0xa4, 0x0a, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0];
        let outcome = host.out(&nexus('s', 2), &cdb, &[0, 0, 0, 0, 0, 0, 0, 2]);
        assert_eq!(outcome.status(), Status::CheckCondition);
    }
}

#[test]
fn a_choice_is_void_once_the_operator_says_something_else() {
    let mut host = host(true, State::Standby);
    set(&mut host, &[(0, 2)]).good();
    let chosen = host.unit.paths.as_ref().unwrap().chosen().to_vec();
    let kept: Vec<Chosen> = serde_json::from_str(&serde_json::to_string(&chosen).unwrap()).unwrap();
    assert_eq!(kept, chosen);
    let state = |explicit, state| {
        let group = Group {
            tag: 2,
            state,
            preferred: false,
        };
        let paths = Paths::new(explicit, &[group], &kept);
        paths.map(|paths: Arc<Paths>| (paths.group(2).state, paths.chosen().len()))
    };
    assert_eq!(
        state(true, State::Standby),
        Some((State::ActiveOptimized, 1))
    );
    for said in [State::ActiveNonOptimized, State::Offline] {
        assert_eq!(state(true, said), Some((said, 0)));
    }
    assert_eq!(state(false, State::Standby), Some((State::Standby, 0)));
}
