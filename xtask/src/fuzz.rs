//! Fuzzing: cargo-fuzz on stable without a sanitizer.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::found;
use crate::process;
use crate::workspace::cargo;

/// The version of cargo-fuzz that is installed where there is none.
const CARGO_FUZZ: &str = "0.13.2";

/// What can be fuzzed, as `fuzz/Cargo.toml` names it.
pub(crate) const TARGETS: [&str; 24] = [
    "pdu",
    "session",
    "connections",
    "reservations",
    "text",
    "cdb",
    "copy",
    "beside",
    "isns",
    "journal",
    "chap",
    "settings",
    "trace",
    "nbd",
    "machine",
    "initiator",
    "members",
    "peerdist",
    "discovery",
    "smb_server",
    "smb_rpc",
    "smb_logon",
    "smb_ticket",
    "virtqueue",
];

/// Options of `cargo xtask fuzz`.
#[derive(Args, Debug)]
pub(crate) struct Fuzz {
    /// The target; all in turn when absent
    target: Option<String>,
    /// Seconds for each target
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Keep what reaches further than all that is committed, in fuzz/found
    #[arg(long)]
    keep: bool,
}

impl Fuzz {
    /// Fuzzes; `false` when a target crashed.
    pub(crate) fn run(&self, root: &Path) -> Result<bool> {
        let mut clean = true;
        for target in chosen(self.target.as_slice())? {
            let run = fuzz(root, target, self.seconds)?;
            println!("{target}: {run}");
            clean &= run.clean;
            if self.keep && run.clean {
                println!("{target}: {} inputs kept", keep(root, target)?);
            }
        }
        Ok(clean)
    }
}

/// The targets with these names; all where there is none.
pub(crate) fn chosen(names: &[String]) -> Result<Vec<&str>> {
    if let Some(name) = names.iter().find(|name| !TARGETS.contains(&name.as_str())) {
        let all = TARGETS.join(", ");
        bail!("there is no fuzz target {name}; there are {all}");
    }
    Ok(match names {
        [] => TARGETS.to_vec(),
        _ => names.iter().map(String::as_str).collect(),
    })
}

/// What a fuzzing run brought.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub(crate) clean: bool,
    pub(crate) executions: u64,
    pub(crate) seconds: u64,
    reach: Reach,
}

/// How far a run has come, by what the fuzzer says on its way.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Reach {
    /// Edges of the code that the corpus reached before, and those that are reached now.
    before: u64,
    edges: u64,
    /// The execution that came to the last of them: one near the end says that there is more to find.
    last: u64,
}

impl Reach {
    /// Takes note of a line like `#2183 NEW cov: 3095 ft: 11665 …`.
    fn hear(&mut self, line: &str) -> Option<()> {
        let mut words = line.strip_prefix('#')?.split_whitespace();
        let (execution, what) = (words.next()?.parse().ok()?, words.next()?);
        let edges = words.nth(1)?.parse().ok()?;
        if what == "INITED" {
            self.before = edges;
        }
        if edges > self.edges {
            (self.edges, self.last) = (edges, execution);
        }
        Some(())
    }
}

impl std::fmt::Display for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let word = match (self.clean, self.executions) {
            (_, 0) => "DID NOT RUN",
            (true, _) => "clean",
            (false, _) => "CRASHED (fuzz/artifacts has the input)",
        };
        let Reach {
            before,
            edges,
            last,
        } = self.reach;
        write!(
            f,
            "{word}, {} executions in {} s; edges from {before} to {edges}, the last by execution {last}",
            self.executions, self.seconds
        )
    }
}

/// Fuzzes one target for so many seconds. New inputs go to a scratch corpus under `fuzz/target`, until [`keep`] looks at
/// them.
pub(crate) fn fuzz(root: &Path, target: &str, seconds: u64) -> Result<Run> {
    ensure_cargo_fuzz()?;
    let scratch = scratch(root, "corpus", target)?;
    found::unpack(root, target, &scratch)?;
    let mut command = fuzzer(root, target, &[&scratch, &corpus(root, target)]);
    command
        .args(["-print_final_stats=1", "-timeout=10", "-rss_limit_mb=2048"])
        .arg(format!("-max_total_time={seconds}"));
    let (mut executions, mut reach) = (0, Reach::default());
    let bound = Duration::from_secs(seconds + 900);
    let ended = process::run(&mut command, bound, |line| {
        if let Some(figure) = line.strip_prefix("stat::number_of_executed_units:") {
            executions = figure.trim().parse().unwrap_or(0);
        }
        reach.hear(line);
        println!("{line}");
    })?;
    Ok(Run {
        clean: ended.success(),
        executions,
        seconds,
        reach,
    })
}

/// Keeps the fewest inputs that reach what the runs until now have reached, beside the seeds; gives how many there are.
pub(crate) fn keep(root: &Path, target: &str) -> Result<usize> {
    let (all, seeds) = (scratch(root, "corpus", target)?, corpus(root, target));
    let fewest = scratch(root, "fewest", target)?;
    // It has to be empty: what lies there counts as wanted.
    std::fs::remove_dir_all(&fewest)?;
    std::fs::create_dir(&fewest)?;
    let mut command = fuzzer(root, target, &[&fewest, &seeds, &all]);
    command
        .arg("-merge=1")
        .arg(format!("-max_len={}", found::INPUT_MAX));
    let bound = Duration::from_secs(3600);
    if !process::run(&mut command, bound, |_| ())?.success() {
        bail!("cannot choose the inputs of {target} that are worth keeping");
    }
    found::pack(root, target, &fewest, &seeds)
}

/// A directory of a target that is not committed.
fn scratch(root: &Path, kind: &str, target: &str) -> Result<PathBuf> {
    let path = root.join("fuzz/target").join(kind).join(target);
    std::fs::create_dir_all(&path).with_context(|| format!("cannot make {}", path.display()))?;
    Ok(path)
}

/// The fuzzer of a target over these directories, without its own options.
fn fuzzer(root: &Path, target: &str, directories: &[&Path]) -> Command {
    let mut command = cargo();
    command
        .args(["fuzz", "run", "--sanitizer", "none"])
        .args(["--features", "fuzzer", "--target-dir", "fuzz/target"])
        .arg(target)
        .args(directories)
        .arg("--")
        .current_dir(root);
    command
}

/// The committed corpus of a target.
pub(crate) fn corpus(root: &Path, target: &str) -> PathBuf {
    root.join("fuzz/corpus").join(target)
}

fn ensure_cargo_fuzz() -> Result<()> {
    if cargo()
        .args(["fuzz", "--version"])
        .output()
        .is_ok_and(|output| output.status.success())
    {
        return Ok(());
    }
    println!("installing cargo-fuzz {CARGO_FUZZ}");
    let mut command = cargo();
    command.args(["install", "--locked", "cargo-fuzz", "--version", CARGO_FUZZ]);
    if !process::run(&mut command, Duration::from_secs(1200), |line| {
        println!("{line}")
    })?
    .success()
    {
        bail!("cannot install cargo-fuzz {CARGO_FUZZ}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_new_edge_is_heard() {
        let mut reach = Reach::default();
        for line in [
            "#512\tpulse  cov: 7 ft: 9 corp: 3/4b",
            "#600\tINITED cov: 10 ft: 20 corp: 5/9b",
            "#700\tNEW    cov: 12 ft: 25 corp: 6/11b",
            "#800\tNEW    cov: 12 ft: 26 corp: 7/15b",
            "###### Recommended dictionary. ######",
            "#900\tDONE   cov: 12 ft: 26 corp: 7/15b",
        ] {
            reach.hear(line);
        }
        assert_eq!((reach.before, reach.edges, reach.last), (10, 12, 700));
    }
}
