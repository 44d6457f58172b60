//! The two promises of the host side, each as a script and over many natures of network and disk.

use simulator::host::Freeze;
use simulator::initiators::plain;
use simulator::limits::{MILLISECOND, SECOND};
use simulator::operation::End;
use simulator::plan::{Sharing, Subject};
use simulator::scenario::Scenario;
use simulator::trace::Mode;

const SEEDS: std::ops::Range<u64> = 0..300;

/// What the checkers found says more than what came of it.
fn failed(seed: u64, it: &Scenario, what: &str) -> Result<(), String> {
    let found = it.found().map(ToString::to_string);
    let what = found.unwrap_or_else(|| what.to_owned());
    Err(format!("seed {seed} at {}: {what}", it.now()))
}

/// A holds the disk, and has blocks 0 to 7 written. It freezes with writes queued; B takes the disk
/// over, and writes; A goes on.
fn frozen_and_fenced(seed: u64, subject: Subject, how: Freeze) -> Result<(), String> {
    let mut it = Scenario::new(seed, subject, Sharing::Exclusive, Mode::Off);
    let (a, b) = (0, 1);
    let fail = |it: &Scenario, what: &str| failed(seed, it, what);
    if !it.acquire(a) {
        return fail(&it, "A does not get the disk");
    }
    let first: Vec<u64> = (0..8).map(|lba| it.write(a, lba)).collect();
    it.pass(2 * SECOND);
    if first.iter().any(|write| it.end_of(*write) != Some(End::Ok)) {
        return fail(&it, "A cannot write");
    }
    // Some are on their way, others are not sent.
    it.write(a, 8);
    it.freeze_with_writes(a, how, 25 * SECOND, 0..8);
    it.pass(10 * MILLISECOND);
    if !it.acquire(b) {
        return fail(&it, "B does not get the disk");
    }
    let newer: Vec<u64> = (0..4).map(|lba| it.write(b, lba)).collect();
    it.pass(2 * SECOND);
    if newer.iter().any(|write| it.end_of(*write) != Some(End::Ok)) {
        return fail(&it, "B cannot write");
    }
    // A goes on in here.
    it.pass(40 * SECOND);
    let late = it.write(a, 9);
    it.pass(SECOND);
    if it.end_of(late) != Some(End::Fenced) {
        return fail(&it, "A's handle is not dead");
    }
    for (lba, wanted) in (0..).zip(newer.iter().chain(first.iter().skip(4))) {
        if it.block(lba) != Some(*wanted) {
            return fail(&it, &format!("block {lba} has {:?}", it.block(lba)));
        }
    }
    match it.found() {
        Some(violation) => fail(&it, &violation.to_string()),
        None => Ok(()),
    }
}

#[test]
fn what_a_frozen_host_had_queued_does_not_land_once_it_is_fenced() {
    for seed in SEEDS {
        for how in [Freeze::Process, Freeze::Machine] {
            for subject in [Subject::Real, Subject::Plain(None)] {
                frozen_and_fenced(seed, subject, how).unwrap();
            }
        }
    }
}

#[test]
fn an_initiator_that_crosses_the_fence_is_noticed() {
    let flaw = Subject::Plain(Some(plain::Flaw::ReplaysAcrossFence));
    let run = |seed| frozen_and_fenced(seed, flaw.clone(), Freeze::Process);
    let noticed = SEEDS
        .filter_map(|seed| run(seed).err())
        .filter(|why| why.contains("FENCE") || why.contains("has Some"))
        .count();
    assert!(noticed > 100, "{noticed} of {SEEDS:?}");
}

/// A write stands in a queue of the network; its replay is acknowledged, and so is a newer write to the
/// same block; then the queue moves. Whether a write had to be replayed at all.
fn stuck_and_replayed(seed: u64, subject: Subject) -> Result<bool, String> {
    let mut it = Scenario::new(seed, subject, Sharing::Own, Mode::Off);
    let a = 0;
    it.pass(2 * SECOND);
    let portal = usize::from(seed % 2 == 1);
    it.hold(a, portal, 20 * SECOND);
    let (asked, old) = (
        it.now(),
        (0..4).map(|lba| it.write(a, lba)).collect::<Vec<_>>(),
    );
    let fail = |it: &Scenario, what: &str| failed(seed, it, what).map(|()| false);
    for _ in 0..150 {
        it.pass(100 * MILLISECOND);
        if old.iter().all(|write| it.end_of(*write) == Some(End::Ok)) {
            break;
        }
    }
    let took: Vec<_> = old.iter().map(|write| it.took(*write, asked)).collect();
    if took.iter().any(Option::is_none) {
        return fail(&it, "a write is not carried out while one path lives");
    }
    let replayed = took.iter().flatten().any(|took| *took > 500 * MILLISECOND);
    let newer: Vec<u64> = (0..4).map(|lba| it.write(a, lba)).collect();
    it.pass(3 * SECOND);
    if newer.iter().any(|write| it.end_of(*write) != Some(End::Ok)) {
        return fail(&it, "a newer write is not carried out");
    }
    // The queue moves in here.
    it.pass(40 * SECOND);
    for (lba, write) in (0..).zip(newer) {
        if it.block(lba) != Some(write) {
            return fail(&it, &format!("block {lba} has {:?}", it.block(lba)));
        }
    }
    match it.found() {
        Some(violation) => fail(&it, &violation.to_string()),
        None => Ok(replayed),
    }
}

#[test]
fn a_write_stuck_on_one_path_does_not_land_after_its_replay_and_a_newer_one() {
    for subject in [Subject::Real, Subject::Plain(None)] {
        let run = |seed| stuck_and_replayed(seed, subject.clone()).unwrap();
        let replayed = SEEDS.filter(|seed| run(*seed)).count();
        assert!(replayed > 50, "{replayed} of {SEEDS:?} replayed at all");
    }
}

#[test]
fn an_initiator_that_replays_before_proof_is_noticed() {
    let flaw = Subject::Plain(Some(plain::Flaw::ReplaysBeforeProof));
    let run = |seed| stuck_and_replayed(seed, flaw.clone());
    let noticed = SEEDS
        .filter_map(|seed| run(seed).err())
        .filter(|why| why.contains("REPLAY") || why.contains("has Some"))
        .count();
    assert!(noticed > 50, "{noticed} of {SEEDS:?}");
}

/// With two portals, one that goes silent under load is a pause of less than two seconds.
#[test]
fn one_silent_portal_of_two_is_a_short_pause() {
    let mut longest = 0;
    for seed in SEEDS {
        let mut it = Scenario::new(seed, Subject::Real, Sharing::Own, Mode::Off);
        it.pass(2 * SECOND);
        it.cut(0, usize::from(seed % 2 == 1), 15 * SECOND);
        for _ in 0..40 {
            let (asked, write) = (it.now(), it.write(0, 0));
            it.pass(100 * MILLISECOND);
            while it.end_of(write).is_none() && it.now().since(asked) < 10 * SECOND {
                it.pass(100 * MILLISECOND);
            }
            let took = it.took(write, asked).expect("it ends while one path lives");
            longest = longest.max(took);
        }
        assert_eq!(it.finish(), None, "seed {seed}");
    }
    assert!(longest > 300 * MILLISECOND, "nothing was cut: {longest}");
    assert!(longest < 2 * SECOND, "{longest} microseconds");
}

/// What a host's writes came to within two seconds.
fn written<const N: usize>(it: &mut Scenario, writes: [u64; N]) -> [Option<End>; N] {
    it.pass(2 * SECOND);
    writes.map(|write| it.end_of(write))
}

/// A has the disk of a virtual machine that is to move to B, which has registered. Nothing comes of that. A writes on, and
/// does so, too, after it has claimed the disk anew, in the same epoch or in a later one.
fn called_off(seed: u64) -> Result<(), String> {
    let mut it = Scenario::new(seed, Subject::Real, Sharing::Cluster, Mode::Off);
    let (a, b) = (0, 1);
    if !it.own(a, 1) || !it.expect(b, 2) {
        return failed(seed, &it, "the move does not begin");
    }
    it.leave(b);
    for epoch in [None, Some(1), Some(3)] {
        if epoch.is_some_and(|epoch| !it.own(a, epoch)) {
            return failed(seed, &it, &format!("A does not get the disk: {epoch:?}"));
        }
        let write = it.write(a, 0);
        if written(&mut it, [write]) != [Some(End::Ok)] {
            return failed(seed, &it, &format!("A cannot write: {epoch:?}"));
        }
    }
    // What B had left.
    match (it.found(), it.world().counts().fences) {
        (None, 1..) => Ok(()),
        (_, fences) => failed(seed, &it, &format!("{fences} keys were taken away")),
    }
}

#[test]
fn a_move_that_is_called_off_leaves_its_disk_to_whoever_has_it() {
    for seed in SEEDS {
        called_off(seed).unwrap();
    }
}

/// B writes as soon as the SAN has let it in, and A does not any more, although its key is there.
fn written_at_once(seed: u64) -> Result<(), String> {
    let mut it = Scenario::new(seed, Subject::Real, Sharing::Cluster, Mode::Off);
    let (a, b) = (0, 1);
    if !it.own(a, 1) || !it.expect(b, 2) {
        return failed(seed, &it, "the move does not begin");
    }
    if !it.take_over(b, 2) || it.world().counts().fences > 0 {
        return failed(seed, &it, "B has to wait");
    }
    let (old, new) = (it.write(a, 0), it.write(b, 0));
    if written(&mut it, [old, new]) != [Some(End::Fenced), Some(End::Ok)] {
        return failed(seed, &it, "not B alone writes");
    }
    let settles = it.settles(b);
    match (it.found(), it.world().counts().fences) {
        (None, 1..) if settles && it.block(0) == Some(new) => Ok(()),
        _ => failed(seed, &it, "A's key is not taken away"),
    }
}

#[test]
fn whoever_has_registered_before_writes_at_once() {
    for seed in SEEDS {
        written_at_once(seed).unwrap();
    }
}
