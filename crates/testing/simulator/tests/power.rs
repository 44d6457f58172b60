//! A device whose power is cut: seeds in which nothing may go wrong, and rules left out, of which each has to
//! be missed. The long run is `simulator --power --seeds A..B`.

use std::ops::Range;

use simulator::power::{Counts, Flaw, Plan, Violation, run};
use simulator::trace::Mode;

/// Seeds within which a rule that is left out is missed.
const SEEDS: u64 = 500;

fn sweep(seeds: Range<u64>) {
    let (mut counts, runs) = (Counts::default(), seeds.end - seeds.start);
    for seed in seeds {
        let verdict = run(&Plan::new(seed), Mode::Off);
        assert_eq!(
            verdict.found, None,
            "cargo run -p simulator -- --power --seed {seed} --trace"
        );
        counts.add(&verdict.counts);
    }
    // Runs in which nothing happens prove nothing.
    assert!(counts.cuts > runs && counts.lost > runs, "{counts:?}");
    assert!(counts.writes > 30 * runs, "{counts:?}");
    assert!(
        counts.flushes > runs && counts.changes > runs / 4,
        "{counts:?}"
    );
    assert!(counts.failures > runs / 20, "{counts:?}");
    assert!(counts.atomic > 5 * runs, "{counts:?}");
}

#[test]
fn seeds_0() {
    sweep(0..250);
}

#[test]
fn seeds_1() {
    sweep(250..500);
}

#[test]
fn seeds_2() {
    sweep(500..750);
}

#[test]
fn seeds_3() {
    sweep(750..1000);
}

#[test]
fn the_same_seed_makes_the_same_run() {
    let sum = |seed| run(&Plan::new(seed), Mode::Sum).trace.sum();
    let mut sums = Vec::new();
    for seed in 0..20 {
        let first = sum(seed);
        assert_eq!(first, sum(seed), "seed {seed}");
        sums.push(first);
    }
    sums.sort_unstable();
    sums.dedup();
    assert_eq!(sums.len(), 20, "different seeds, different runs");
}

fn missed(flaw: Flaw, change: impl Fn(&mut Plan), wanted: impl Fn(&Violation) -> bool) {
    let mut others = Vec::new();
    for seed in 0..SEEDS {
        let mut plan = Plan::new(seed);
        plan.flaw = Some(flaw);
        change(&mut plan);
        match run(&plan, Mode::Off).found {
            Some(found) if wanted(&found) => {
                eprintln!("{flaw:?}: seed {seed}: {found}");
                return;
            }
            Some(found) => others.push(found.to_string()),
            None => {}
        }
    }
    panic!("{flaw:?} is not missed within {SEEDS} seeds; others: {others:#?}");
}

const fn is_lost(found: &Violation) -> bool {
    matches!(found, Violation::Lost { .. })
}

/// FUA and write-through.
#[test]
fn a_write_that_is_acknowledged_before_it_is_stable() {
    missed(Flaw::ForgetsDurable, |_| {}, is_lost);
}

#[test]
fn a_flush_that_syncs_nothing() {
    missed(Flaw::FlushesNothing, |_| {}, is_lost);
}

#[test]
fn a_change_of_the_mode_that_leaves_data_behind() {
    missed(Flaw::ChangesUnsynced, |_| {}, is_lost);
}

#[test]
fn a_flush_that_succeeds_after_a_loss() {
    missed(Flaw::HidesLosses, |plan| plan.losses = 200, is_lost);
}

/// A record that is not stable before its write begins, or not void before that is acknowledged.
#[test]
fn a_journal_that_is_only_cached() {
    let is_torn = |found: &Violation| matches!(found, Violation::Torn { .. });
    missed(Flaw::ForgetsJournal, |_| {}, is_torn);
}

#[test]
fn a_cached_write_without_space() {
    let scarce = |plan: &mut Plan| plan.room = Some(20 * 4096);
    let is_full = |found: &Violation| matches!(found, Violation::Failed { .. });
    missed(Flaw::ReservesNothing, scarce, is_full);
}
