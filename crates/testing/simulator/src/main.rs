//! `simulator --seed N [--trace]` replays one run; `simulator --seeds A..B` looks for one that
//! breaks a promise. With `--clusters` the runs are those of whole clusters, with `--power` those of a
//! device whose power is cut.

#![forbid(unsafe_code)]

mod sweep;

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use simulator::checker::Counts;
use simulator::plan::{Plan, Subject};
use simulator::run::run;
use simulator::trace::Mode;

/// Seeded runs of the initiator against the target's engines, on a virtual clock.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    /// Replays the run of this seed.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Runs these seeds, from A up to but without B.
    #[arg(long, value_name = "A..B", value_parser = range)]
    seeds: Option<std::ops::Range<u64>>,
    /// Prints what happened, one line for each event (with --seed).
    #[arg(long)]
    trace: bool,
    /// Goes on after a run that breaks a promise.
    #[arg(long)]
    keep_going: bool,
    /// Which initiator the hosts have.
    #[arg(long, value_enum, default_value_t = Hosts::Real)]
    hosts: Hosts,
    /// Whole failover clusters in place of single hosts.
    #[arg(long, conflicts_with = "hosts", group = "sweep")]
    clusters: bool,
    /// The clusters have a disk witness instead of a witness host.
    #[arg(long, requires = "clusters")]
    disk_witness: bool,
    /// A device on a drive whose power is cut, in place of hosts.
    #[arg(long, conflicts_with = "hosts", group = "sweep")]
    power: bool,
    /// Begins no run after so many seconds (with --clusters or --power).
    #[arg(long, requires = "sweep")]
    seconds: Option<u64>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Hosts {
    /// The initiator of the service.
    Real,
    /// The simulation's own.
    Plain,
}

fn range(text: &str) -> Result<std::ops::Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("A..B is expected")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| error.to_string());
    let (first, end) = (number(first)?, number(end)?);
    if first < end {
        Ok(first..end)
    } else {
        Err("A has to be below B".to_owned())
    }
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let seeds = match (cli.seed, &cli.seeds) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(seeds)) => seeds.clone(),
        (None, None) => 0..1000,
    };
    if cli.clusters || cli.power {
        let sweep = sweep::Sweep {
            seeds,
            within: cli.seconds.map(Duration::from_secs),
            disk_witness: cli.disk_witness,
            trace: cli.trace,
            keep_going: cli.keep_going,
        };
        return if cli.power {
            sweep.power()
        } else {
            sweep.run()
        };
    }
    let mode = if cli.trace { Mode::Keep } else { Mode::Off };
    let mut out = std::io::stdout().lock();
    let mut counts = Counts::default();
    let mut broken = 0;
    for seed in seeds.clone() {
        let subject = match cli.hosts {
            Hosts::Real => Subject::Real,
            Hosts::Plain => Subject::Plain(None),
        };
        let verdict = run(Plan::new(seed, subject), mode);
        counts.add(&verdict.counts);
        for line in verdict.world.trace().lines() {
            // Whoever reads has gone: there is nobody to tell.
            if writeln!(out, "{line}").is_err() {
                return ExitCode::FAILURE;
            }
        }
        if let Some(violation) = verdict.violation {
            broken += 1;
            let hosts = format!("{:?}", cli.hosts).to_lowercase();
            let _ = writeln!(
                out,
                "seed {seed} at {}: {violation}\n  simulator --hosts {hosts} --seed {seed} --trace",
                verdict.world.now()
            );
            if !cli.keep_going {
                break;
            }
        }
    }
    let _ = writeln!(out, "seeds {seeds:?}, {broken} broken: {counts:?}");
    if broken == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
