//! The order that tasks ask for, over all sessions of a unit, seen by what comes to a disk that is held; and atomic writes
//! through the whole service.

use disk::fault::{Action, Rule};
use iscsi::initiator::{TaskAttribute, TaskId, TmfFunction, TmfResponse};

use crate::support::{HANG, Initiator, World, block, cdb, read10, write10};

/// A service whose disk answers nothing until its fault is released, and three initiators.
fn held() -> (World, [Initiator; 3]) {
    let world = World::start(HANG);
    let initiators = ["a", "b", "c"].map(|name| world.initiator(name));
    hold(&world);
    (world, initiators)
}

fn hold(world: &World) {
    world.fault.add(Rule::any(Action::Stall)).unwrap();
}

fn read(initiator: &mut Initiator, attribute: TaskAttribute) -> TaskId {
    let task = initiator.submit_as(attribute, read10(8, 1), None, 512);
    arrived(initiator);
    task
}

/// All that this initiator has sent is with the target: what comes after it was answered.
fn arrived(initiator: &mut Initiator) {
    let nobody = initiator.submit_to(77 << 48, cdb(&[0x12, 0, 0, 0, 36]), None, 36);
    assert_eq!(initiator.end_of(nobody).0.status, 0);
}

/// So many operations are on the disk, and no more come.
fn on_disk(world: &World, count: usize) {
    world.wait_for("an operation", || world.fault.stalled() >= count);
    assert_eq!(world.fault.stalled(), count, "operations on the disk");
}

fn good(initiator: &mut Initiator, task: TaskId) -> Vec<u8> {
    let (end, data) = initiator.end_of(task);
    assert_eq!(end.status, 0, "{end:?}");
    data
}

use TaskAttribute::{HeadOfQueue, Ordered, Simple};

#[test]
fn an_ordered_task_is_alone_between_the_older_and_the_younger() {
    let (world, [mut a, mut b, mut c]) = held();
    let older = [read(&mut a, Simple), read(&mut b, Simple)];
    on_disk(&world, 2);
    let ordered = read(&mut b, Ordered);
    let younger = [
        read(&mut c, Simple),
        read(&mut a, Simple),
        read(&mut b, Simple),
    ];
    on_disk(&world, 2);
    world.fault.release();
    good(&mut a, older[0]);
    for task in [older[1], ordered, younger[2]] {
        good(&mut b, task);
    }
    good(&mut c, younger[0]);
    good(&mut a, younger[1]);
    // While it runs nobody else does.
    hold(&world);
    let ordered = read(&mut c, Ordered);
    on_disk(&world, 1);
    let younger = [read(&mut a, Simple), read(&mut c, Simple)];
    on_disk(&world, 1);
    world.fault.release();
    good(&mut c, ordered);
    good(&mut a, younger[0]);
    good(&mut c, younger[1]);
    // And all is as if there had never been an order.
    hold(&world);
    let tasks = [(); 3].map(|()| read(&mut c, Simple));
    on_disk(&world, 3);
    world.fault.release();
    for task in tasks {
        good(&mut c, task);
    }
}

#[test]
fn the_head_of_the_queue_passes_those_that_wait() {
    let (world, [mut a, mut b, mut c]) = held();
    let older = read(&mut a, Simple);
    let ordered = read(&mut b, Ordered);
    on_disk(&world, 1);
    let first = read(&mut c, HeadOfQueue);
    // Its own session waits for it.
    let after = read(&mut c, Simple);
    on_disk(&world, 2);
    world.fault.release();
    good(&mut a, older);
    good(&mut b, ordered);
    good(&mut c, first);
    good(&mut c, after);
}

/// ORDERED or not, it is answered without a disk; but an ORDERED one waits for what others have there.
#[test]
fn an_ordered_task_waits_for_others_whatever_it_wants() {
    let (world, [mut a, mut b, _c]) = held();
    let older = read(&mut a, Simple);
    on_disk(&world, 1);
    let inquiry = cdb(&[0x12, 0, 0, 0, 36]);
    let simple = b.submit_as(Simple, inquiry.clone(), None, 36);
    let ordered = b.submit_as(Ordered, inquiry, None, 36);
    good(&mut b, simple);
    arrived(&mut b);
    assert!(!b.has_answer(ordered), "it came before an older read");
    world.fault.release();
    good(&mut a, older);
    good(&mut b, ordered);
}

/// Within a session the order holds for what goes to the control plane, too.
#[test]
fn what_is_asked_after_a_change_shows_it() {
    let world = World::start(HANG);
    let mut a = world.initiator("a");
    let sense = cdb(&[0x1a, 8, 0x0a, 0, 255]);
    let page = a.submit(sense.clone(), None, 255);
    let page = good(&mut a, page);
    for (number, attributes) in [(Simple, Ordered), (Ordered, Simple), (HeadOfQueue, Simple)]
        .iter()
        .cycle()
        .take(30)
        .enumerate()
    {
        let protect = if number % 2 == 0 { 8 } else { 0 };
        let mut wanted = page.clone();
        (wanted[0], wanted[2], wanted[8]) = (0, 0, protect);
        wanted[4] &= 0x7f;
        let select = cdb(&[0x15, 0x10, 0, 0, u8::try_from(wanted.len()).unwrap()]);
        let select = a.submit_as(attributes.0, select, Some(wanted), 0);
        let shown = a.submit_as(attributes.1, sense.clone(), None, 255);
        good(&mut a, select);
        assert_eq!(good(&mut a, shown)[8] & 8, protect, "{attributes:?}");
    }
}

#[test]
fn one_that_is_aborted_lets_the_others_go() {
    let (world, [mut a, mut b, _c]) = held();
    for is_other in [false, true] {
        let older = read(&mut a, Simple);
        on_disk(&world, 1);
        let who = if is_other { &mut b } else { &mut a };
        let ordered = who.submit_as(Ordered, write10(0, 1), Some(block(7)), 0);
        let younger = read(who, Simple);
        on_disk(&world, 1);
        let abort = who.function(TmfFunction::AbortTask, Some(ordered));
        assert_eq!(who.function_answer(abort), Some(TmfResponse::Complete));
        on_disk(&world, 2);
        world.fault.release();
        good(who, younger);
        good(&mut a, older);
        let found = a.submit(read10(0, 1), None, 512);
        assert_eq!(
            good(&mut a, found),
            block(0),
            "what the aborted write has left"
        );
        hold(&world);
    }
}

#[test]
fn nobody_reads_a_part_of_an_atomic_write() {
    let (world, [mut a, mut b, mut c]) = held();
    let mut atomic = [0; 14];
    (atomic[0], atomic[13]) = (0x9c, 8);
    let write = a.submit(cdb(&atomic), Some(block(1).repeat(8)), 0);
    on_disk(&world, 1);
    let inside = b.submit(read10(7, 1), None, 512);
    arrived(&mut b);
    let beside = c.submit(read10(8, 1), None, 512);
    on_disk(&world, 2);
    world.fault.release();
    good(&mut a, write);
    assert_eq!(good(&mut b, inside), block(1));
    assert_eq!(good(&mut c, beside), block(0));
}
