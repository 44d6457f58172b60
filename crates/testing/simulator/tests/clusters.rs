//! Whole clusters: a few seeds in which nothing may go wrong, and rules left out, of which each has to show.
//! The long run is `simulator --clusters --seeds A..B`.

use simulator::site::{
    Counts, Flaw, Odds, Outage, Plan, Verdict, WitnessCase, WitnessFlaw, replacement, run,
};
use simulator::storage::{self, Rule};
use simulator::trace::Mode;

/// Seeds within which a rule that is left out is missed.
const SEEDS: u64 = 300;

#[test]
fn seeds() {
    let mut counts = Counts::default();
    for seed in 0..10 {
        let Verdict {
            found, counts: one, ..
        } = run(Plan::new(seed), Mode::Off);
        assert_eq!(
            found, None,
            "cargo run -p simulator -- --clusters --seed {seed} --trace"
        );
        counts.add(&one);
    }
    // Runs in which nothing happens prove nothing.
    assert!(counts.placements > 50, "{counts:?}");
    assert!(counts.landings > 1000, "{counts:?}");
    assert!(counts.moved >= 10, "{counts:?}");
}

#[test]
fn guests_of_evicted_replaced_and_restored_nodes_never_write() {
    let seeds = std::env::var("SANCTUM_SEEDS").map_or(20, |seeds| seeds.parse().unwrap());
    let mut counts = replacement::Counts::default();
    for seed in 0..seeds {
        assert_eq!(
            replacement::run(seed, false, &mut counts),
            Ok(()),
            "seed {seed}"
        );
    }
    println!("replacements: {counts:?}");
    assert!(
        counts.evictions > seeds && counts.restores > seeds && counts.contested > 100 * seeds,
        "{counts:?}"
    );
}

#[test]
fn a_replacement_with_the_same_initiator_name_gives_two_writers() {
    let found = (0..20)
        .find_map(|seed| replacement::run(seed, true, &mut replacement::Counts::default()).err());
    assert!(found.unwrap().starts_with("two writers"));
}

fn survives(outage: Outage) {
    for seed in 0..2 {
        let mut plan = Plan::new(seed);
        (plan.odds, plan.outage) = (Odds::default(), Some(outage));
        assert_eq!(run(plan, Mode::Off).found, None, "seed {seed}");
    }
}

#[test]
fn roles_wait_for_a_san_that_no_node_reaches() {
    survives(Outage::All);
}

#[test]
fn roles_leave_a_node_that_alone_loses_the_san() {
    survives(Outage::Owner);
}

fn witness_ahead(plan: &mut Plan) {
    (plan.nodes, plan.odds) = (2, Odds::default());
    plan.outage = Some(Outage::WitnessAhead);
}

#[test]
fn an_address_moves_within_one_lease_when_the_witness_is_ahead() {
    for seed in 0..6 {
        let mut plan = Plan::new(seed);
        witness_ahead(&mut plan);
        assert_eq!(run(plan, Mode::Off).found, None, "seed {seed}");
    }
}

#[test]
fn leases_that_only_the_witness_knows() {
    missed(Flaw::IgnoresWitness, witness_ahead, "TWICE");
}

fn missed(flaw: Flaw, change: impl Fn(&mut Plan), wanted: &str) {
    let mut others = Vec::new();
    for seed in 0..SEEDS {
        let mut plan = Plan::new(seed);
        plan.flaw = Some(flaw);
        change(&mut plan);
        match run(plan, Mode::Off).found {
            Some((_, found)) if found.contains(wanted) => {
                eprintln!("{flaw:?}: seed {seed}: {found}");
                return;
            }
            Some((_, found)) => others.push(found),
            None => {}
        }
    }
    panic!("{flaw:?} is not missed within {SEEDS} seeds; others: {others:#?}");
}

/// Nodes that are cut off and stand still, and nothing else.
fn apart(plan: &mut Plan) {
    plan.odds = Odds {
        part: 1,
        freeze: 1,
        ..Odds::default()
    };
}

#[test]
fn addresses_that_nobody_waits_for() {
    missed(Flaw::WaitsForNobody, apart, "TWICE");
}

#[test]
fn a_plan_that_another_leader_carries_out() {
    let still = |plan: &mut Plan| {
        plan.odds = Odds {
            storage: 1,
            freeze: 1,
            ..Odds::default()
        };
        plan.calm = plan.calm.min(1500);
    };
    missed(Flaw::PlansForOthers, still, "TWICE");
}

#[test]
fn a_lease_without_a_quorum() {
    missed(Flaw::TrustsItself, apart, "TWICE");
}

#[test]
fn disks_that_are_not_fenced() {
    missed(Flaw::FencesNobody, apart, "OWNER");
}

#[test]
fn reads_of_whatever_is_there() {
    missed(Flaw::ReadsStale, apart, "did not see");
}

/// QEMU lets a guest run on where it takes the last part of a move for failed. That the other node has all of it says
/// nothing then: its memory is the older one.
#[test]
fn a_guest_that_ran_on_where_it_was() {
    let slips = |plan: &mut Plan| {
        plan.odds = Odds {
            failures: true,
            ..Odds::default()
        };
        plan.travels = 500;
    };
    missed(Flaw::SaysGone, slips, "MEMORY");
}

#[test]
fn seeds_with_a_disk_witness() {
    let mut counts = Counts::default();
    // 96 preempts a claim between two paths. In 1070, a canceled migration keeps a disk's reservation.
    for seed in (0..10).chain([96, 1070]) {
        let verdict = run(Plan::with_disk_witness(seed), Mode::Off);
        assert_eq!(verdict.found, None, "seed {seed}");
        counts.add(&verdict.counts);
    }
    assert!(counts.witness_starts > 20, "{counts:?}");
}

#[test]
fn the_cases_of_a_disk_witness() {
    let seeds = std::env::var("SANCTUM_SEEDS").map_or(1, |seeds| seeds.parse().unwrap());
    let cases = [
        (WitnessCase::Split, 2),
        (WitnessCase::HolderDies, 2),
        (WitnessCase::HolderDiesOnSlowArray, 2),
        (WitnessCase::HolderFreezes, 2),
        (WitnessCase::HolderIsCutOff, 2),
        (WitnessCase::HolderDiesAhead, 2),
        (WitnessCase::LunLost, 2),
        (WitnessCase::PartitionInTime, 2),
        (WitnessCase::RolledBack, 2),
        (WitnessCase::HolderIsIsolated, 4),
    ];
    let mut failures = Vec::new();
    for (case, nodes) in cases {
        for seed in 0..seeds {
            let mut plan = Plan::with_disk_witness(seed);
            (plan.nodes, plan.odds) = (nodes, Odds::default());
            plan.outage = Some(Outage::Witness(case));
            let found = run(plan, Mode::Off).found;
            failures.extend(found.map(|(at, it)| format!("{case:?}, seed {seed} at {at}: {it}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn leases_that_only_an_earlier_holder_of_the_disk_witness_knows() {
    let change = |plan: &mut Plan| {
        witness_ahead(plan);
        plan.disk_witness = true;
    };
    missed(Flaw::IgnoresWitness, change, "TWICE");
}

#[test]
fn the_disk_witness_needs_each_of_its_rules() {
    let flaws = [
        (WitnessFlaw::PreemptsNobody, "WRITER"),
        (WitnessFlaw::AbortsNothing, "WRITER"),
        (WitnessFlaw::ReservesNothing, "WRITER"),
        (WitnessFlaw::OpensEarly, "FORGOTTEN"),
        (WitnessFlaw::NoGate, "TWICE"),
        (WitnessFlaw::EarlierHeartbeat, "did not see"),
        (WitnessFlaw::RegistersAgain, "WRITER"),
        (WitnessFlaw::IgnoresLostRegistration, "WRITER"),
        (WitnessFlaw::Releases, "WRITER"),
    ];
    for (flaw, wanted) in flaws {
        let change = |plan: &mut Plan| {
            (plan.disk_witness, plan.nodes, plan.persists) = (true, 2, false);
            plan.calm = plan.calm.min(2000);
            plan.odds = Odds {
                part: 2,
                freeze: 2,
                kill: 1,
                san: 1,
                failures: true,
                ..Odds::default()
            };
        };
        missed(Flaw::Witness(flaw), change, wanted);
    }
}

#[test]
fn exclusions_keep_the_storage_available() {
    let seeds = std::env::var("SANCTUM_SEEDS").map_or(100, |seeds| seeds.parse().unwrap());
    let results = Vec::from_iter(
        (0..seeds)
            .map(|seed| storage::run(seed, None).map_err(|found| format!("seed {seed}: {found}"))),
    );
    let failures = Vec::from_iter(results.iter().filter_map(|it| it.clone().err()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let exclusions: u64 = results.into_iter().flatten().sum();
    println!("exclusions: {exclusions} in {seeds} runs");
    assert!(exclusions > 2 * seeds);
}

/// With three servers, a second one fails while the first is held back after repeated failures.
#[test]
fn a_server_that_is_held_back_replaces_one_that_fails() {
    for seed in [137, 203, 445, 729] {
        assert_eq!(storage::run(seed, None).err(), None, "seed {seed}");
    }
}

/// All three servers catch up together, and the leader is the last to be recorded as current.
#[test]
fn servers_that_catch_up_together_are_recorded_together() {
    assert_eq!(storage::run(777, None).err(), None);
}

#[test]
fn exclusions_need_each_of_their_rules() {
    let rules = [
        (Rule::Exclude, "STALL"),
        (Rule::Timeout, "EARLY"),
        (Rule::Isolated, "WRONG"),
        (Rule::RecordBehind, "UNRECORDED"),
        (Rule::SpareCurrent, "CURRENT"),
        (Rule::KeepEnough, "USELESS"),
        (Rule::Hold, "HASTY"),
        (Rule::BackOff, "FLAPPING"),
        (Rule::Rescue, "STALL"),
        (Rule::FreshFacts, "FALSE"),
        (Rule::HandOver, "LEADER"),
        (Rule::StandAside, "LEADER"),
    ];
    let flaws = rules.map(|(rule, wanted)| (storage::Flaw::Without(rule), wanted));
    for (flaw, wanted) in flaws
        .into_iter()
        .chain([(storage::Flaw::NoReconciliation, "FLAGS")])
    {
        let seed = (0..SEEDS).find(|seed| {
            storage::run(*seed, Some(flaw)).is_err_and(|found| found.starts_with(wanted))
        });
        println!("{flaw:?}: seed {seed:?}");
        assert!(
            seed.is_some_and(|seed| storage::run(seed, None).is_ok()),
            "{flaw:?} is not caught"
        );
    }
}
