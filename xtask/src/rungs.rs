//! The test ladder: each rung is a program with a bound, whose figures are read and summed.

use std::cell::RefCell;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};

use crate::clock::now;
use crate::count::{Counter, Counts, Style};
use crate::failures::Failures;
use crate::process::{self, Ended};
use crate::workspace::{cargo, target_dir};
use crate::{console, packages, tidy};

/// Environment variable that forces `ring` to one driver.
const DRIVER_VARIABLE: &str = "SANCTUM_RING";
/// The driver without io_uring.
const FALLBACK: &str = "epoll";

/// So many of the rungs that mostly wait.
const AT_ONCE: usize = 3;

/// How long clusters are simulated.
const SIMULATED_SECONDS: &str = "90";

/// One rung.
pub(crate) struct Rung {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// Hang bound; the usual time is several times smaller.
    pub(crate) bound: Duration,
    work: Work,
}

/// What a rung does.
enum Work {
    /// Runs a program and reads its figures.
    Program(Style, fn(&Path) -> Command),
    /// Runs in this process.
    Here(fn(&Path) -> Result<Counts>),
}

const fn minutes(count: u64) -> Duration {
    Duration::from_secs(count * 60)
}

/// All rungs, in the order they are climbed.
pub(crate) const LADDER: &[Rung] = &[
    Rung {
        name: "fmt",
        about: "formatting",
        bound: minutes(2),
        work: Work::Program(Style::ExitCode, fmt),
    },
    Rung {
        name: "tidy",
        about: "house rules",
        bound: minutes(2),
        work: Work::Here(tidy::count),
    },
    Rung {
        name: "typescript",
        about: "the console's types, lints and own tests",
        bound: minutes(2),
        work: Work::Program(Style::ExitCode, typescript),
    },
    Rung {
        name: "clippy",
        about: "lints, warnings refused",
        bound: minutes(15),
        work: Work::Program(Style::ExitCode, clippy),
    },
    Rung {
        name: "build",
        about: "binaries and tests",
        bound: minutes(24),
        work: Work::Program(Style::ExitCode, build),
    },
    Rung {
        name: "unit",
        about: "unit, pair, property and model tests",
        bound: minutes(25),
        work: Work::Program(Style::Nextest, unit),
    },
    Rung {
        name: "fallback",
        about: "ring and target without io_uring",
        bound: minutes(6),
        work: Work::Program(Style::Nextest, fallback),
    },
    Rung {
        name: "doc",
        about: "examples in the documentation",
        bound: minutes(8),
        work: Work::Program(Style::Libtest, doc),
    },
    Rung {
        name: "pages",
        about: "the documentation itself, warnings refused",
        bound: minutes(7),
        work: Work::Program(Style::ExitCode, pages),
    },
    Rung {
        name: "corpus",
        about: "fuzz corpora replayed",
        bound: minutes(5),
        work: Work::Program(Style::Nextest, corpus),
    },
    Rung {
        name: "trace",
        about: "captures and live sessions decoded",
        bound: minutes(5),
        work: Work::Program(Style::Closing, trace),
    },
    Rung {
        name: "simulation",
        about: "whole clusters under seeded trouble",
        bound: minutes(6),
        work: Work::Program(Style::Closing, simulation),
    },
    Rung {
        name: "wire",
        about: "our Python initiator",
        bound: minutes(12),
        work: Work::Program(Style::Closing, wire),
    },
    Rung {
        name: "attach",
        about: "disks attached to this host, targets and processes killed under them",
        bound: minutes(10),
        work: Work::Program(Style::Closing, attach),
    },
    Rung {
        name: "wire-fallback",
        about: "a smoke of it without io_uring",
        bound: minutes(5),
        work: Work::Program(Style::Closing, wire_fallback),
    },
    Rung {
        name: "libiscsi",
        about: "iscsi-test-cu, every test on the LUN it needs",
        bound: minutes(10),
        work: Work::Program(Style::Closing, libiscsi),
    },
    Rung {
        name: "qemu-tools",
        about: "iscsi-ls and qemu-img on `up`",
        bound: minutes(5),
        work: Work::Program(Style::Closing, qemu_tools),
    },
    Rung {
        name: "export",
        about: "NBD and FUSE files with qemu's and libnbd's programs, file systems, kill -9",
        bound: minutes(6),
        work: Work::Program(Style::Closing, export),
    },
    Rung {
        name: "doctor",
        about: "broken networks found and mended",
        bound: minutes(6),
        work: Work::Program(Style::Closing, doctor),
    },
    Rung {
        name: "hostile",
        about: "targets that lie to our initiator; crowds and floods at ours",
        bound: minutes(5),
        work: Work::Program(Style::Closing, hostile),
    },
    Rung {
        name: "multipath",
        about: "portals cut under load, the fence with real processes",
        bound: minutes(6),
        work: Work::Program(Style::Closing, multipath),
    },
    Rung {
        name: "branch",
        about: "the branch cache behind a slow link, against foreign programs, and peers that lie",
        bound: minutes(16),
        work: Work::Program(Style::Closing, branch),
    },
    Rung {
        name: "packages",
        about: "Debian's packages in a fresh Debian: installed, upgraded, removed",
        bound: minutes(8),
        work: Work::Program(Style::Closing, packages_of_debian),
    },
    Rung {
        name: "console",
        about: "the web console in a browser, and the API over the network",
        bound: minutes(10),
        work: Work::Program(Style::Closing, console),
    },
    Rung {
        name: "cluster",
        about: "a cluster on hosts that fail, and who watches it",
        bound: minutes(15),
        work: Work::Program(Style::Closing, cluster),
    },
    Rung {
        name: "guest",
        about: "Linux guests with open-iscsi, and guests that move while they run",
        bound: minutes(13),
        work: Work::Program(Style::Closing, guest),
    },
    Rung {
        name: "soak",
        about: "eight initiators, verified blocks, a minute",
        bound: minutes(5),
        work: Work::Program(Style::Closing, soak),
    },
];

/// What the Python suites run.
pub(crate) const BINARIES: [&str; 3] = ["sanctumd", "sanctum", "loadgen"];

/// The example programs that they run, of the crates `attach`, `branch`, `export`, `initiator` and `vm`.
pub(crate) const EXAMPLES: [&str; 5] = ["branch-demo", "export-demo", "lun", "machine", "owned"];

fn fmt(_root: &Path) -> Command {
    let mut command = cargo();
    command.args(["fmt", "--all", "--check"]);
    command
}

fn typescript(_root: &Path) -> Command {
    let mut command = Command::new("npm");
    command.args(["--prefix", "console", "run", "check"]);
    command
}

fn clippy(_root: &Path) -> Command {
    let mut command = cargo();
    command.args([
        "clippy",
        "--workspace",
        "--all-targets",
        "--locked",
        "--",
        "-D",
        "warnings",
    ]);
    command
}

/// The tests that `filter` chooses. Always of the whole workspace: else Cargo picks other features.
fn nextest(filter: &str) -> Command {
    let mut command = cargo();
    command.args(["nextest", "run", "--locked", "--no-fail-fast"]);
    command.args(["--workspace", "-E", filter]);
    command
}

fn unit(_root: &Path) -> Command {
    nextest("not package(=sanctum-fuzz)")
}

fn fallback(_root: &Path) -> Command {
    let mut command = nextest("package(=ring) | package(=iscsi-target)");
    command.env(DRIVER_VARIABLE, FALLBACK);
    command
}

/// Every committed corpus through the harnesses that fuzz, without cargo-fuzz.
fn corpus(_root: &Path) -> Command {
    nextest("package(=sanctum-fuzz)")
}

fn doc(_root: &Path) -> Command {
    let mut command = cargo();
    command.args(["test", "--workspace", "--doc", "--locked"]);
    command
}

fn pages(_root: &Path) -> Command {
    let mut command = cargo();
    command.args(["doc", "--workspace", "--no-deps", "--locked"]);
    // With the examples, libraries have the features that they have for tests: what the lints have looked at counts.
    command.args(["--lib", "--bins", "--examples"]);
    command.env("RUSTDOCFLAGS", "-D warnings");
    command
}

/// All in one go, which leaves no processor idle.
fn build(_root: &Path) -> Command {
    let mut command = binaries();
    command.arg("--tests");
    command
}

fn binaries() -> Command {
    let mut command = cargo();
    // All of them, as the tests have them: for fewer packages Cargo picks other features of the libraries, and
    // most of the tree would be compiled again.
    command.args(["build", "--locked", "--workspace", "--bins", "--examples"]);
    command
}

/// Builds what the Python suites run.
pub(crate) fn build_binaries(root: &Path) -> Result<()> {
    console::build(root)?;
    let (ended, _) = program(&mut binaries(), root, Style::ExitCode, minutes(20))?;
    if !ended.success() {
        bail!("the binaries cannot be built");
    }
    Ok(())
}

/// As many runs as fit the time; `SANCTUM_SEEDS=N` for so many, `SANCTUM_SEED=N` for one of them again.
fn simulation(root: &Path) -> Command {
    let mut command = Command::new(target_dir(root).join("debug/simulator"));
    command.arg("--clusters");
    let asked = |name| std::env::var(name).ok();
    match (asked("SANCTUM_SEED"), asked("SANCTUM_SEEDS")) {
        (Some(seed), _) => command.args(["--trace", "--seed", &seed]),
        (None, Some(seeds)) => command.args(["--seeds", &format!("0..{seeds}")]),
        (None, None) => command.args(["--seeds", "0..1000000", "--seconds", SIMULATED_SECONDS]),
    };
    command
}

/// A run of the Python suites against the binaries of the dev profile.
pub(crate) fn suite(root: &Path, words: &[&str]) -> Command {
    let mut command = Command::new("python3");
    command.arg("-u").arg(root.join("tests/run.py")).args(words);
    command.arg("--bin-dir").arg(target_dir(root).join("debug"));
    command
}

fn wire(root: &Path) -> Command {
    suite(root, &["wire", "recovery"])
}

fn wire_fallback(root: &Path) -> Command {
    suite(root, &["wire", "--driver", FALLBACK, "--only", "smoke"])
}

fn libiscsi(root: &Path) -> Command {
    suite(root, &["libiscsi"])
}

fn qemu_tools(root: &Path) -> Command {
    suite(root, &["qemu_tools"])
}

fn export(root: &Path) -> Command {
    suite(root, &["export"])
}

fn doctor(root: &Path) -> Command {
    suite(root, &["doctor"])
}

fn trace(root: &Path) -> Command {
    suite(root, &["trace"])
}

fn attach(root: &Path) -> Command {
    suite(root, &["attach"])
}

fn hostile(root: &Path) -> Command {
    suite(root, &["hostile", "limits"])
}

fn multipath(root: &Path) -> Command {
    suite(root, &["multipath"])
}

fn branch(root: &Path) -> Command {
    suite(root, &["branch"])
}

fn packages_of_debian(root: &Path) -> Command {
    suite(root, &["packages"])
}

fn console(root: &Path) -> Command {
    in_browser(root, &[])
}

/// The suite of the console, with the Python that [`console::python`] has made for it.
pub(crate) fn in_browser(root: &Path, words: &[&str]) -> Command {
    let own = target_dir(root).join("python/bin/python3");
    let words = suite(root, &[&["console"], words].concat());
    let mut command = Command::new(own);
    command.args(words.get_args());
    command
}

fn cluster(root: &Path) -> Command {
    suite(root, &["cluster"])
}

fn guest(root: &Path) -> Command {
    suite(root, &["guest", "machines"])
}

fn soak(root: &Path) -> Command {
    suite(root, &["soak"])
}

/// What a rung brought.
pub(crate) struct Outcome {
    pub(crate) name: &'static str,
    pub(crate) counts: Counts,
    pub(crate) took: Duration,
    pub(crate) ended: Ended,
    pub(crate) failures: Failures,
}

/// Prints the rungs.
pub(crate) fn list() {
    for rung in LADDER {
        println!(
            "{:<15} {}  (bound {} min)",
            rung.name,
            rung.about,
            rung.bound.as_secs() / 60
        );
    }
}

/// Climbs the ladder, or the rungs in `only`, and prints what came of it; whether nothing failed.
pub(crate) fn test(root: &Path, only: &[String], no_packages: bool) -> Result<bool> {
    let results = climb_all(root, only, no_packages)?;
    println!("{}", table(&results));
    Ok(held(&results))
}

/// Climbs the ladder, or the rungs in `only`.
pub(crate) fn climb_all(root: &Path, only: &[String], no_packages: bool) -> Result<Vec<Outcome>> {
    let chosen = choose(only)?;
    ensure_nextest(&chosen)?;
    if !no_packages && chosen.iter().any(|rung| needs_packages(rung.name)) {
        packages::install(&[])?;
    }
    if chosen
        .iter()
        .any(|rung| !["fmt", "tidy"].contains(&rung.name))
    {
        console::build(root)?;
        console::install(root)?;
    }
    if chosen.iter().any(|rung| rung.name == "console") {
        console::python(root)?;
    }
    let mut outcomes = Vec::new();
    for group in chosen.chunk_by(|one, next| mostly_waits(one.name) && mostly_waits(next.name)) {
        match group {
            [rung] => outcomes.push(climb(root, rung, &|line| println!("{line}"))?),
            group => outcomes.extend(side_by_side(root, group)?),
        }
    }
    Ok(outcomes)
}

/// Climbs rungs [`AT_ONCE`], each as soon as there is a place for it. What one prints comes in one piece.
fn side_by_side(root: &Path, group: &[&'static Rung]) -> Result<Vec<Outcome>> {
    let next = AtomicUsize::new(0);
    let climbs = || {
        let mut outcomes = Vec::new();
        while let Some(rung) = group.get(next.fetch_add(1, Ordering::Relaxed)) {
            println!("{} begins", rung.name);
            let text = Mutex::new(String::new());
            let keep = |line: &str| {
                let mut text = text.lock().unwrap_or_else(PoisonError::into_inner);
                text.push_str(line);
                text.push('\n');
            };
            outcomes.push(climb(root, rung, &keep)?);
            let text = text.into_inner().unwrap_or_else(PoisonError::into_inner);
            print!("{text}");
        }
        Ok(outcomes)
    };
    let mut outcomes = std::thread::scope(|scope| {
        let lanes: Vec<_> = (0..AT_ONCE).map(|_| scope.spawn(climbs)).collect();
        let mut outcomes = Vec::new();
        for lane in lanes {
            let climbed: Result<Vec<_>> = lane.join().map_err(|_| anyhow!("a lane panicked"))?;
            outcomes.extend(climbed?);
        }
        anyhow::Ok(outcomes)
    })?;
    outcomes.sort_by_key(|outcome| group.iter().position(|rung| rung.name == outcome.name));
    Ok(outcomes)
}

/// The checks that change nothing and run nothing.
pub(crate) fn verify(root: &Path) -> Result<bool> {
    let only: Vec<String> = ["fmt", "tidy", "clippy", "pages"]
        .map(str::to_owned)
        .to_vec();
    test(root, &only, true)
}

fn choose(only: &[String]) -> Result<Vec<&'static Rung>> {
    for name in only {
        if !LADDER.iter().any(|rung| rung.name == name) {
            bail!("there is no rung {name}; `cargo xtask test --list` shows them");
        }
    }
    Ok(LADDER
        .iter()
        .filter(|rung| only.is_empty() || only.iter().any(|name| name == rung.name))
        .collect())
}

/// Rungs that keep no processor busy: neighbours of them in the ladder are climbed side by side. `console`, `cluster` and
/// `guest` are none of them: browsers and emulated machines.
fn mostly_waits(name: &str) -> bool {
    matches!(
        name,
        "wire"
            | "wire-fallback"
            | "attach"
            | "libiscsi"
            | "qemu-tools"
            | "export"
            | "doctor"
            | "hostile"
            | "multipath"
            | "branch"
            | "packages"
    )
}

fn needs_packages(name: &str) -> bool {
    matches!(
        name,
        "wire"
            | "wire-fallback"
            | "libiscsi"
            | "qemu-tools"
            | "export"
            | "doctor"
            | "trace"
            | "attach"
            | "multipath"
            | "branch"
            | "packages"
            | "console"
            | "cluster"
            | "guest"
    )
}

/// nextest is a program of its own; it is installed at a pinned version where it is missing.
fn ensure_nextest(chosen: &[&Rung]) -> Result<()> {
    if !chosen
        .iter()
        .any(|rung| matches!(rung.work, Work::Program(Style::Nextest, _)))
    {
        return Ok(());
    }
    let there = cargo()
        .args(["nextest", "--version"])
        .output()
        .is_ok_and(|output| output.status.success());
    if there {
        return Ok(());
    }
    println!("installing cargo-nextest {NEXTEST}");
    let mut command = cargo();
    command.args(["install", "--locked", "cargo-nextest", "--version", NEXTEST]);
    if !process::run(&mut command, minutes(20), |line| println!("{line}"))?.success() {
        bail!("cannot install cargo-nextest {NEXTEST}");
    }
    Ok(())
}

/// The version of nextest that is installed where there is none.
const NEXTEST: &str = "0.9.143";

/// Runs one rung; `say` gets what it prints.
fn climb(root: &Path, rung: &Rung, say: &dyn Fn(&str)) -> Result<Outcome> {
    say(&format!("\n== {} : {}", rung.name, rung.about));
    let begin = now();
    let failures = RefCell::new(Failures::default());
    let say = &|line: &str| {
        failures.borrow_mut().line(line);
        say(line);
    };
    let (ended, counts) = match &rung.work {
        Work::Program(style, command) => tell(&mut command(root), root, *style, rung.bound, say)
            .with_context(|| format!("rung {}", rung.name))?,
        Work::Here(work) => {
            let counts = work(root).unwrap_or_else(|error| {
                say(&format!("{error:#}"));
                Counts::one(false)
            });
            (
                if counts.failed == 0 {
                    Ended::Well
                } else {
                    Ended::Badly
                },
                counts,
            )
        }
    };
    if ended == Ended::OverTime {
        say(&format!(
            "{} took longer than its bound of {} s and was killed",
            rung.name,
            rung.bound.as_secs()
        ));
    }
    Ok(Outcome {
        name: rung.name,
        counts,
        took: begin.elapsed(),
        ended,
        failures: failures.into_inner(),
    })
}

/// Runs a program, echoes its lines, reads its figures.
pub(crate) fn program(
    command: &mut Command,
    root: &Path,
    style: Style,
    bound: Duration,
) -> Result<(Ended, Counts)> {
    tell(command, root, style, bound, &|line| println!("{line}"))
}

fn tell(
    command: &mut Command,
    root: &Path,
    style: Style,
    bound: Duration,
    say: &dyn Fn(&str),
) -> Result<(Ended, Counts)> {
    let mut counter = Counter::new(style);
    let ended = process::run(command.current_dir(root), bound, |line| {
        say(line);
        counter.line(line);
    })?;
    Ok((ended, counter.end(ended.success())))
}

/// The rungs in a table, what failed in them, and the closing line.
pub(crate) fn table(results: &[Outcome]) -> String {
    let mut text = format!(
        "\n{:<15}{:>9}{:>9}{:>9}{:>10}\n",
        "rung", "passed", "failed", "skipped", "seconds"
    );
    for result in results {
        let counts = result.counts;
        let seconds = result.took.as_secs_f64();
        let word = if result.ended == Ended::OverTime {
            "  over its bound"
        } else {
            ""
        };
        text.push_str(&format!(
            "{:<15}{:>9}{:>9}{:>9}{seconds:>10.1}{word}\n",
            result.name, counts.passed, counts.failed, counts.skipped
        ));
    }
    for result in results {
        text.push_str(&result.failures.told(result.name));
    }
    text + &total(results).to_string()
}

/// Whether something was tested and nothing failed.
pub(crate) fn held(results: &[Outcome]) -> bool {
    let total = total(results);
    total.failed == 0 && !total.is_empty()
}

fn total(results: &[Outcome]) -> Counts {
    let mut total = Counts::default();
    for result in results {
        total += result.counts;
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_unknown_ones_refused() {
        for (index, rung) in LADDER.iter().enumerate() {
            assert!(
                LADDER[..index].iter().all(|other| other.name != rung.name),
                "{} twice",
                rung.name
            );
        }
        assert!(choose(&["no-such-rung".to_owned()]).is_err());
        assert_eq!(
            choose(&["fmt".to_owned()]).map(|rungs| rungs.len()).ok(),
            Some(1)
        );
    }

    #[test]
    fn all_bounds_together_allow_no_endless_run() {
        let sum: u64 = LADDER.iter().map(|rung| rung.bound.as_secs()).sum();
        assert!(sum < 4 * 3600, "hang bounds sum up to {sum} s");
    }
}
