//! Many runs of whole clusters, or of a device whose power is cut, one on each core.

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use simulator::power;
use simulator::site::{Counts, Plan, run};
use simulator::trace::Mode;

/// After so many runs virtual machines must have moved, at least once in so many.
const RUNS_THAT_TELL: u64 = 20;

/// Which runs there are to be.
pub(crate) struct Sweep {
    /// From this seed up to but without that.
    pub(crate) seeds: std::ops::Range<u64>,
    /// No run begins later than this.
    pub(crate) within: Option<Duration>,
    /// Clusters have a disk witness.
    pub(crate) disk_witness: bool,
    /// Prints what happened, one line for each event.
    pub(crate) trace: bool,
    /// Goes on after a run that breaks a promise.
    pub(crate) keep_going: bool,
}

impl Sweep {
    /// Runs them, and ends with `N passed, N failed, N skipped`.
    pub(crate) fn run(&self) -> ExitCode {
        let (begun, counts) = (now(), Mutex::new(Counts::default()));
        let (runs, broken) = self.each(begun, |seed| self.cluster(seed, &counts));
        let counts = counts.into_inner();
        let (first, took) = (self.seeds.start, begun.elapsed().as_secs());
        println!("clusters: {runs} runs from seed {first} in {took} s: {counts:?}");
        // Runs in which nothing happens prove nothing.
        let idle = runs >= RUNS_THAT_TELL && counts.moved < runs / RUNS_THAT_TELL;
        if idle {
            println!("virtual machines do not move: nothing was tried of that");
        }
        let failed = broken + u64::from(idle);
        println!("{} passed, {failed} failed, 0 skipped", runs - broken);
        match failed {
            0 => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        }
    }

    /// Runs devices whose power is cut; the last line has the figures.
    pub(crate) fn power(&self) -> ExitCode {
        let (begun, counts) = (now(), Mutex::new(power::Counts::default()));
        let (runs, broken) = self.each(begun, |seed| self.device(seed, &counts));
        let counts = counts.into_inner();
        let (first, took) = (self.seeds.start, begun.elapsed().as_secs());
        println!("power: {runs} runs from seed {first} in {took} s, {broken} broken: {counts:?}");
        match broken {
            0 => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        }
    }

    /// Has `run` called for each seed, until one does not go well; how many there were, and how many
    /// of them did not.
    fn each(&self, begun: Instant, run: impl Fn(u64) -> bool + Sync) -> (u64, u64) {
        let next = AtomicU64::new(self.seeds.start);
        let (runs, broken) = (AtomicU64::new(0), AtomicU64::new(0));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| {
            for _ in 0..cores {
                scope.spawn(|| {
                    while self.within.is_none_or(|within| begun.elapsed() < within)
                        && (self.keep_going || broken.load(Ordering::Relaxed) == 0)
                    {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        if seed >= self.seeds.end {
                            return;
                        }
                        let well = run(seed);
                        runs.fetch_add(1, Ordering::Relaxed);
                        broken.fetch_add(u64::from(!well), Ordering::Relaxed);
                    }
                });
            }
        });
        (runs.into_inner(), broken.into_inner())
    }

    const fn mode(&self) -> Mode {
        if self.trace { Mode::Keep } else { Mode::Off }
    }

    fn device(&self, seed: u64, counts: &Mutex<power::Counts>) -> bool {
        let verdict = power::run(&power::Plan::new(seed), self.mode());
        counts.lock().add(&verdict.counts);
        let mut out = std::io::stdout().lock();
        for line in verdict.trace.lines() {
            // Whoever reads may have gone: there is nobody to tell.
            let _ = writeln!(out, "{line}");
        }
        let Some(found) = verdict.found else {
            return true;
        };
        let _ = writeln!(
            out,
            "seed {seed}: {found}\n  cargo run -p simulator -- --power --seed {seed} --trace"
        );
        false
    }

    fn cluster(&self, seed: u64, counts: &Mutex<Counts>) -> bool {
        let (plan, option) = match self.disk_witness {
            true => (Plan::with_disk_witness(seed), " --disk-witness"),
            false => (Plan::new(seed), ""),
        };
        let verdict = run(plan, self.mode());
        counts.lock().add(&verdict.counts);
        let mut out = std::io::stdout().lock();
        for line in &verdict.lines {
            // Whoever reads may have gone: there is nobody to tell.
            let _ = writeln!(out, "{line}");
        }
        let Some((at, found)) = verdict.found else {
            return true;
        };
        let _ = writeln!(
            out,
            "seed {seed} at {at}: {found}\n  \
             cargo run -p simulator -- --clusters{option} --seed {seed} --trace"
        );
        false
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "how long a person or a test ladder has is real time"
)]
fn now() -> Instant {
    Instant::now()
}
