//! Task management: "complete" is said once the affected I/O has ended, and not before.

use iscsi::initiator::{Message, Offer, Settings, TmfFunction, TmfResponse};

use crate::support::{HANG, Initiator, World, block, cdb, sense, settings, write10};

const COMPLETE: Option<TmfResponse> = Some(TmfResponse::Complete);
const SUCCEEDED: Option<TmfResponse> = Some(TmfResponse::Succeeded);

/// One that knows the functions of RFC 7144, and has its power-on attention behind it.
fn newer(world: &World, name: &str) -> Initiator {
    let settings = Settings {
        offer: Offer {
            protocol_level: 2,
            ..Offer::default()
        },
        ..settings(name, 1)
    };
    let mut initiator = Initiator::begin_with(world.address, settings);
    initiator.outcome().unwrap();
    assert_eq!(initiator.run(cdb(&[0]), None, 0).status, 2);
    initiator
}

fn answer(initiator: &mut Initiator, function: TmfFunction) -> Option<TmfResponse> {
    let function = initiator.function(function, None);
    initiator.function_answer(function)
}

#[test]
fn each_function_waits_for_what_it_ends() {
    for function in [
        TmfFunction::AbortTaskSet,
        TmfFunction::ClearTaskSet,
        TmfFunction::LogicalUnitReset,
        TmfFunction::TargetWarmReset,
        TmfFunction::TargetColdReset,
        TmfFunction::NexusReset,
    ] {
        let world = World::start(HANG);
        let mut a = newer(&world, "a");
        let write = world.stalled_write(&mut a);
        let sent = a.function(function, None);
        // A reset ends the write at its barrier, which brings an attention.
        if !matches!(
            function,
            TmfFunction::AbortTaskSet | TmfFunction::ClearTaskSet
        ) {
            world.wait_for("the reset", || {
                answer(&mut a, TmfFunction::QueryAsyncEvent) == SUCCEEDED
            });
        }
        // The session goes on, long enough for an answer that comes too early.
        for _ in 0..20 {
            assert!(answer(&mut a, TmfFunction::QueryAsyncEvent).is_some());
        }
        assert!(
            !a.has_answer(sent),
            "{function:?}: answered before the write had ended"
        );
        world.fault.release();
        assert_eq!(a.function_answer(sent), COMPLETE, "{function:?}");
        assert!(
            !a.has_answer(write),
            "{function:?}: an aborted command was answered"
        );
    }
}

#[test]
fn questions_about_tasks() {
    let world = World::start(HANG);
    let (mut a, mut b) = (newer(&world, "a"), newer(&world, "b"));
    assert_eq!(
        answer(&mut a, TmfFunction::QueryTaskSet),
        COMPLETE,
        "nothing runs"
    );
    let write = world.stalled_write(&mut a);
    assert_eq!(answer(&mut a, TmfFunction::QueryTaskSet), SUCCEEDED);
    assert_eq!(
        answer(&mut b, TmfFunction::QueryTaskSet),
        COMPLETE,
        "another's"
    );
    let there = a.function(TmfFunction::QueryTask, Some(write));
    assert_eq!(a.function_answer(there), SUCCEEDED);
    world.fault.release();
    assert_eq!(a.end_of(write).0.status, 0);
    // Who has not agreed on them does not get them.
    let mut old = world.initiator("old");
    let refused = Some(TmfResponse::NotSupported);
    assert_eq!(answer(&mut old, TmfFunction::QueryTaskSet), refused);
}

#[test]
fn a_question_about_events_takes_nothing_away() {
    let world = World::start(HANG);
    let mut a = newer(&world, "a");
    assert_eq!(answer(&mut a, TmfFunction::QueryAsyncEvent), COMPLETE);
    let mut b = world.initiator("b");
    assert_eq!(answer(&mut b, TmfFunction::TargetWarmReset), COMPLETE);
    for _ in 0..2 {
        assert_eq!(answer(&mut a, TmfFunction::QueryAsyncEvent), SUCCEEDED);
    }
    assert_eq!(sense(&a.run(cdb(&[0]), None, 0)), (6, 0x2902));
    assert_eq!(answer(&mut a, TmfFunction::QueryAsyncEvent), COMPLETE);
}

#[test]
fn a_nexus_that_resets_itself_lets_go_of_what_it_held() {
    let world = World::start(HANG);
    let (mut a, mut b) = (newer(&world, "a"), newer(&world, "b"));
    assert_eq!(a.run(cdb(&[0x16]), None, 0).status, 0, "RESERVE(6)");
    assert_eq!(b.run(write10(0, 1), Some(block(1)), 0).status, 0x18);
    assert_eq!(answer(&mut a, TmfFunction::NexusReset), COMPLETE);
    assert_eq!(
        b.run(write10(0, 1), Some(block(1)), 0).status,
        0,
        "nobody is told but a"
    );
    assert_eq!(sense(&a.run(cdb(&[0]), None, 0)), (6, 0x2907));
}

#[test]
fn a_cold_reset_ends_everybodys_session() {
    let world = World::start(HANG);
    let (mut a, mut b) = (world.initiator("a"), world.initiator("b"));
    assert_eq!(answer(&mut a, TmfFunction::TargetColdReset), COMPLETE);
    for initiator in [&mut a, &mut b] {
        initiator.wait_until_closed();
        let told = &initiator.messages[..];
        assert!(matches!(told, [Message::SessionDrop { .. }]), "{told:?}");
    }
    let mut again = Initiator::connect(world.address, "a", 1).unwrap();
    assert_eq!(sense(&again.run(cdb(&[0]), None, 0)).0, 6);
    assert_eq!(answer(&mut again, TmfFunction::ClearAca), COMPLETE);
}
