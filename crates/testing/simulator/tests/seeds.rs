//! Thousands of seeds: no run may break a promise. The ranges run side by side under `nextest`; the long
//! run is `simulator --seeds A..B`.

use simulator::checker::Counts;
use simulator::plan::{Plan, Subject};
use simulator::run::run;
use simulator::trace::Mode;

fn sweep(name: &str, seeds: std::ops::Range<u64>, subject: &Subject) {
    let mut counts = Counts::default();
    for seed in seeds.clone() {
        let verdict = run(Plan::new(seed, subject.clone()), Mode::Off);
        counts.add(&verdict.counts);
        if let Some(violation) = verdict.violation {
            panic!(
                "seed {seed} at {}: {violation}\n\
                 cargo run -p simulator -- --hosts {name} --seed {seed} --trace",
                verdict.world.now()
            );
        }
    }
    // Runs in which nothing happens prove nothing.
    let runs = seeds.end - seeds.start;
    assert!(counts.well > 100 * runs, "{counts:?}");
    assert!(counts.fences > runs / 10, "{counts:?}");
    assert!(counts.fenced > runs, "{counts:?}");
    assert!(counts.lost > runs / 20, "{counts:?}");
}

macro_rules! sweeps {
    ($($test:ident: $name:literal, $subject:expr, $seeds:expr;)*) => {
        $(
            #[test]
            fn $test() {
                sweep($name, $seeds, &$subject);
            }
        )*
    };
}

sweeps! {
    real_0: "real", Subject::Real, 0..400;
    real_1: "real", Subject::Real, 400..800;
    real_2: "real", Subject::Real, 800..1200;
    real_3: "real", Subject::Real, 1200..1600;
    real_4: "real", Subject::Real, 1600..2000;
    real_5: "real", Subject::Real, 2000..2400;
    real_6: "real", Subject::Real, 2400..2800;
    real_7: "real", Subject::Real, 2800..3200;
    plain_0: "plain", Subject::Plain(None), 0..300;
    plain_1: "plain", Subject::Plain(None), 300..600;
}

/// Beyond the ranges above, a seed that has this.
#[test]
fn a_handle_that_is_fenced_while_its_registration_waits_for_paths() {
    let verdict = run(Plan::new(6822, Subject::Real), Mode::Off);
    assert_eq!(verdict.violation, None);
}

#[test]
fn the_same_seed_makes_the_same_run() {
    let sum = |seed: u64, subject: Subject| {
        let verdict = run(Plan::new(seed, subject), Mode::Sum);
        verdict.world.trace().sum()
    };
    let mut sums = Vec::new();
    for seed in 0..20 {
        for subject in [Subject::Real, Subject::Plain(None)] {
            let first = sum(seed, subject.clone());
            assert_eq!(first, sum(seed, subject), "seed {seed}");
            sums.push(first);
        }
    }
    sums.sort_unstable();
    sums.dedup();
    assert_eq!(sums.len(), 40, "different seeds, different runs");
}
