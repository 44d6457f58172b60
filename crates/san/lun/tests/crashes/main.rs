//! The real snapshot and tracking code on simulated storage, under crashes, power cuts and I/O errors.
//!
//! `SANCTUM_SEEDS=10000` runs more seeds, and `SANCTUM_SEED=N` repeats one.

mod host;
mod run;
mod snapshots;
mod storage;
mod tracking;

use host::Skipped;
use run::{Counts, run};

fn variable(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().unwrap())
}

#[test]
fn crashes_leave_no_wrong_snapshot_and_no_missed_block() {
    let count = variable("SANCTUM_SEEDS").unwrap_or(100);
    let seeds = variable("SANCTUM_SEED").map_or(0..count, |seed| seed..seed + 1);
    let mut counts = Counts::new();
    for seed in seeds.clone() {
        assert_eq!(run(seed, None, &mut counts), Ok(()), "SANCTUM_SEED={seed}");
    }
    println!("snapshots: {} runs, {counts:?}", seeds.count());
}

#[test]
fn planted_faults_are_caught() {
    for (step, symptom) in [
        (Skipped::IntentSync, "missed block"),
        (Skipped::IntentInvalidation, "missed block"),
        (Skipped::MergedBitmap, "missed block"),
        (Skipped::FlushAtCheckpoint, "missed block"),
        (Skipped::TrackingOfUnmap, "missed block"),
        (Skipped::SnapshotSync, "wrong snapshot"),
        (Skipped::SavingBeforeUnmap, "wrong snapshot"),
        (Skipped::DirectorySync, "lost snapshot"),
        (Skipped::RollbackIntent, "half-restored"),
        (Skipped::RollbackSync, "half-restored"),
        (Skipped::GroupRecovery, "partial group"),
    ] {
        let mut runs = (0..2000).map(|seed| run(seed, Some(step), &mut Counts::new()));
        let seed = runs.position(|run| run.is_err_and(|problem| problem.starts_with(symptom)));
        let seed = seed.unwrap_or_else(|| panic!("skipping {step:?} was not caught"));
        println!("snapshots: skipping {step:?} gives \"{symptom}\" with seed {seed}");
    }
}
