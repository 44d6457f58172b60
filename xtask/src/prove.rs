//! `prove`: the long test runs.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::bench;
use crate::clock;
use crate::console;
use crate::fuzz;
use crate::install;
use crate::packages;
use crate::previous;
use crate::process;
use crate::suite::{Run, build_binaries, cases, counts, suite};
use crate::test::{Test, commands};
use crate::workspace::cargo;

/// Options of `prove`.
#[derive(Args, Debug)]
pub(crate) struct Prove {
    /// Only these parts: test, seeds, snapshots, clusters, failovers, faults, mishaps, slow, machines, gateways, storage, fuzz, soak, kill, cuts, branch, kernel, units, install, console, speed
    #[arg(long, value_name = "PART")]
    only: Vec<String>,
    /// Simulated runs
    #[arg(long, default_value_t = 50_000)]
    seeds: u64,
    /// Simulated runs of a device whose power is cut
    #[arg(long, default_value_t = 50_000)]
    power: u64,
    /// Simulated runs of whole clusters
    #[arg(long, default_value_t = 10_000)]
    clusters: u64,
    /// Seconds of fuzzing for each target
    #[arg(long, default_value_t = 3600)]
    fuzz_seconds: u64,
    /// Only these targets are fuzzed: all of them take a day's work
    #[arg(long, value_name = "TARGET", value_delimiter = ',')]
    fuzz_targets: Vec<String>,
    /// Seconds of soak
    #[arg(long, default_value_t = 3600)]
    soak_seconds: u64,
    /// Rounds of kill -9 under a guest
    #[arg(long, default_value_t = 50)]
    kills: u32,
    /// Kills at random moments under a load that is verified, over all cache modes
    #[arg(long, default_value_t = 500)]
    loaded_kills: u32,
    /// Cuts of one of two portals under load
    #[arg(long, default_value_t = 100)]
    cuts: u32,
    /// Machines of a branch that want the same at once
    #[arg(long, default_value_t = 50)]
    branch_clients: u32,
    /// Changes of published files while a branch reads them
    #[arg(long, default_value_t = 10_000)]
    branch_changes: u32,
    /// Nodes of a cluster that lose their power
    #[arg(long, default_value_t = 50)]
    failovers: u32,
    /// Moves of a virtual machine, idle and as many more while it rewrites its memory
    #[arg(long, default_value_t = 100)]
    hops: u32,
    /// Requests of schemathesis for each operation of the API
    #[arg(long, default_value_t = 200)]
    examples: u32,
    /// Directory for the report
    #[arg(long, value_name = "DIRECTORY", default_value = "target/reports")]
    report: PathBuf,
}

/// The parts, in the order they are run.
const PARTS: [&str; 21] = [
    "test",
    "seeds",
    "snapshots",
    "clusters",
    "failovers",
    "faults",
    "mishaps",
    "slow",
    "machines",
    "gateways",
    "storage",
    "fuzz",
    "soak",
    "kill",
    "cuts",
    "branch",
    "kernel",
    "units",
    "install",
    "console",
    "speed",
];

/// Services under which the power is cut, four times each.
const SERVICES_CUT: &str = "500";

/// One line of the report.
struct Figure {
    what: String,
    held: bool,
    text: String,
    took: Duration,
}

impl Prove {
    /// Runs the parts; each is written down when it ends. `false` when something did not hold.
    ///
    /// Parts on their own (`--only`) may run side by side.
    pub(crate) fn run(&self, root: &Path) -> Result<bool> {
        if let Some(name) = self
            .only
            .iter()
            .find(|name| !PARTS.contains(&name.as_str()))
        {
            bail!("there is no part {name}; there are {}", PARTS.join(", "));
        }
        fuzz::chosen(&self.fuzz_targets)?;
        let report = root.join(&self.report);
        packages::install(&packages::MEASURING)?;
        let mut held = true;
        for part in PARTS {
            if !self.only.is_empty() && !self.only.iter().any(|name| name == part) {
                continue;
            }
            let begin = jiff::Timestamp::now();
            let machine = machine(root, part);
            let figures = self.part(root, part);
            held &= figures.iter().all(|figure| figure.held);
            let text = section(part, begin, jiff::Timestamp::now(), &machine, &figures);
            let path = write_down(&report, begin, &text)?;
            println!("{text}\nwritten: {}", path.display());
        }
        Ok(held)
    }

    fn part(&self, root: &Path, part: &str) -> Vec<Figure> {
        match part {
            "test" => vec![measured("all tests", || {
                let all = Test {
                    all: true,
                    ..Test::default()
                };
                let summary = all.summary(root)?;
                println!("{summary}");
                Ok((summary.passed(), format!("<pre>{summary}</pre>")))
            })],
            "seeds" => seeds(root, self.seeds, self.power),
            "snapshots" => vec![measured("snapshots and tracking under crashes", || {
                let seeds = ("SANCTUM_SEEDS", "10000");
                unit(root, "binary_id(lun::crashes)", "snapshots: ", seeds)
            })],
            "clusters" => vec![
                measured("simulated clusters", || {
                    simulate(root, self.clusters, &["--clusters"])
                }),
                measured("simulated clusters with a disk witness", || {
                    simulate(root, self.clusters, &["--clusters", "--disk-witness"])
                }),
            ],
            "failovers" => vec![measured("nodes that lose their power", || {
                let mut run = Run::suite(root, &["cluster", "-k", "failover_times"]);
                run.command
                    .env("SANCTUM_FAILOVERS", self.failovers.to_string());
                suite(root, run, u64::from(self.failovers) * 120 + 600)
            })],
            "faults" => faults(root),
            "mishaps" => mishaps(root),
            "slow" => slow_work(root),
            "machines" => machines(root, self.hops),
            "gateways" => gateway_upgrade(root),
            "storage" => storage(root),
            "fuzz" => fuzzed(root, &self.fuzz_targets, self.fuzz_seconds),
            "soak" => vec![measured("soak", || {
                let mut run = Run::suite(root, &["soak"]);
                run.command
                    .env("SANCTUM_SOAK_SECONDS", self.soak_seconds.to_string());
                suite(root, run, self.soak_seconds + 1800)
            })],
            "cuts" => vec![measured("portals cut under load", || {
                let words = ["multipath", "-k", "portal_is_cut"];
                let mut run = Run::suite(root, &words);
                run.command.env("SANCTUM_CUTS", self.cuts.to_string());
                suite(root, run, u64::from(self.cuts) * 30 + 600)
            })],
            "branch" => branch(root, self.branch_clients, self.branch_changes),
            "kernel" => vec![measured("our initiator against Linux's own target", || {
                suite(root, Run::suite(root, &["kernel_target"]), 900)
            })],
            "units" => vec![measured("the packages under systemd", || {
                suite(root, Run::suite(root, &["units"]), 3600)
            })],
            "install" => vec![measured("cargo install", || install::check(root))],
            "console" => console_at_length(root, self.examples),
            "speed" => vec![
                measured("processor time per I/O beside iscsi-perf", || {
                    speed(root, "cpu_per_io")
                }),
                measured("throughput to the users of a LUN", || {
                    speed(root, "throughput")
                }),
                measured("the SAN beside tgt, optimized", || bench::san(root)),
            ],
            _ => kill(root, self.kills, self.loaded_kills),
        }
    }
}

/// Seeded runs of backups with two mishaps at a time, and of replaced nodes.
fn mishaps(root: &Path) -> Vec<Figure> {
    let seeds = ("SANCTUM_SEEDS", "1000");
    vec![
        measured("backups with two mishaps at a time", || {
            let mut run = Run::suite(root, &["backup", "-k", "test_mishaps"]);
            // A seed mostly waits, for its disks and for the next evaluation of health.
            run.command.args(["-n", "8", "--dist=load"]).envs([seeds]);
            suite(root, run, 2 * 3600)
        }),
        measured("evicted, replaced and restored nodes", || {
            unit(root, "test(guests_of_evicted)", "replacements: ", seeds)
        }),
    ]
}

/// Power cuts and simulated exclusions of the replicated storage.
fn storage(root: &Path) -> Vec<Figure> {
    vec![
        measured("20 power cuts of a storage server", || {
            let mut run = Run::suite(root, &["storage/test_pauses.py"]);
            run.command.env("SANCTUM_FAILOVERS", "20");
            suite(root, run, 3600)
        }),
        measured("simulated exclusions", || {
            unit(
                root,
                "test(exclusions_keep)",
                "exclusions: ",
                ("SANCTUM_SEEDS", "10000"),
            )
        }),
    ]
}

/// Rolling upgrades of a gateway group, and of a cluster with its SAN.
fn gateway_upgrade(root: &Path) -> Vec<Figure> {
    let upgrade = |words: &[&str]| {
        let mut run = Run::suite(root, words);
        run.command
            .env("SANCTUM_PREVIOUS", previous::gateway_programs(root)?);
        suite(root, run, 1800)
    };
    vec![
        measured("an upgrade of a gateway group", || {
            upgrade(&["ceph", "-k", "an_upgrade_keeps"])
        }),
        measured("an upgrade under a guest with a reservation", || {
            upgrade(&["cluster", "-k", "reservation_survives_an_upgrade"])
        }),
        measured("an upgrade of a cluster and its SAN", || {
            upgrade(&[
                "vms",
                "-k",
                "every_mix_of_releases or on_both_releases or the_previous_release",
            ])
        }),
        measured("the shutdown of a SAN's host beside an older node", || {
            upgrade(&["manual", "-k", "of_an_older_node"])
        }),
    ]
}

/// Work that is throttled to take 20 minutes, and work that stalls.
fn slow_work(root: &Path) -> Vec<Figure> {
    vec![measured(
        "a slow migration, disk move, import, backup, restore and host shutdown",
        || {
            let words = [
                "vms/test_slow_work.py",
                "tests/backup/test_slow_jobs.py",
                "tests/manual/test_shutdown.py",
                "-n3",
                "--dist=loadfile",
            ];
            let mut run = Run::suite(root, &words);
            run.command.env("SANCTUM_SLOW_SECONDS", "1200");
            suite(root, run, 3600)
        },
    )]
}

/// Initiators in trouble, and devices whose power is cut.
fn seeds(root: &Path, runs: u64, devices: u64) -> Vec<Figure> {
    vec![
        measured("simulated runs", || simulate(root, runs, &[])),
        measured("power cuts in every cache mode", || {
            simulate(root, devices, &["--power"])
        }),
        measured("power cuts under the service: who is told", || {
            let seeds = ("SANCTUM_SEEDS", SERVICES_CUT);
            unit(root, "test(power_cuts_take)", "power: ", seeds)
        }),
    ]
}

/// The service killed under guests and under a load, and disks that are as good as dead.
fn kill(root: &Path, kills: u32, loaded_kills: u32) -> Vec<Figure> {
    vec![
        measured("kill -9 under a guest", || {
            let repeat = kills.to_string();
            let words = ["guest", "-k", "survive", "--repeat", &repeat];
            let bound = u64::from(kills) * 300 + 600;
            suite(root, Run::suite(root, &words), bound)
        }),
        measured(
            "kill -9 at random moments under a load that knows every acknowledgement",
            || {
                let mut run = Run::suite(root, &["soak", "-k", "kill_9"]);
                run.command.env("SANCTUM_KILLS", loaded_kills.to_string());
                let bound = u64::from(loaded_kills) * 30 + 900;
                suite(root, run, bound)
            },
        ),
        measured("LUNs beside disks that are slow, stuck or fail", || {
            let words = ["wire", "-k", "test_failing"];
            suite(root, Run::suite(root, &words), 900)
        }),
    ]
}

/// Many machines behind a slow link, files that change while they read, and benchmarks.
fn branch(root: &Path, clients: u32, changes: u32) -> Vec<Figure> {
    let of_branch = |only: &str, variable: &str, count: u32| {
        let mut run = Run::suite(root, &["branch", "-k", only]);
        run.command.env(variable, count.to_string());
        suite(root, run, 3600)
    };
    vec![
        measured("a branch behind a slow link", || {
            of_branch("test_site", "SANCTUM_BRANCH_CLIENTS", clients)
        }),
        measured("files that change while a branch reads them", || {
            of_branch("test_changes", "SANCTUM_BRANCH_CHANGES", changes)
        }),
        measured("machines of a branch that lie, stall or die", || {
            let words = ["branch", "-k", "test_trouble"];
            suite(root, Run::suite(root, &words), 1800)
        }),
        measured("the branch cache beside others, optimized", || {
            bench::branch(root)
        }),
    ]
}

/// The console where there is much of everything, what it costs, and the API asked for long.
fn console_at_length(root: &Path, examples: u32) -> Vec<Figure> {
    let of_console = |only: &str, variable: &str, value: &str| {
        console::install(root)?;
        let mut run = Run::suite(root, &["console", "-k", only]);
        run.command.env(variable, value);
        suite(root, run, 7200)
    };
    vec![
        measured("much of everything, and ten open consoles", || {
            of_console("test_proofs", "SANCTUM_PROOFS", "1")
        }),
        measured("the API against its document", || {
            of_console("test_schema", "SANCTUM_EXAMPLES", &examples.to_string())
        }),
    ]
}

/// What the ladder has no time for: the rest of what may happen to a cluster.
fn faults(root: &Path) -> Vec<Figure> {
    let of_cluster = |only: &str, variable: &str| {
        let mut run = Run::suite(root, &["cluster", "-k", only]);
        run.command.env(variable, "all");
        suite(root, run, 3600)
    };
    vec![
        measured("broken configurations", || {
            of_cluster("test_broken_", "SANCTUM_BROKEN")
        }),
        measured("faults of a cluster", || {
            of_cluster("test_proofs", "SANCTUM_FAULTS")
        }),
        measured("resource agents", || {
            let agents = ("SANCTUM_AGENTS", "all");
            unit(
                root,
                "package(resource) and test(agents)",
                "agents: ",
                agents,
            )
        }),
        measured("roles planned at once", || {
            let agents = ("SANCTUM_AGENTS", "all");
            unit(root, "test(a_thousand_roles)", "1000 roles", agents)
        }),
    ]
}

/// Virtual machines that move often, between releases of QEMU and builds of ours, and while anything fails.
fn machines(root: &Path, hops: u32) -> Vec<Figure> {
    let hopping = |only: &str| {
        let mut run = Run::suite(root, &["machines", "-k", only]);
        run.command.env("SANCTUM_HOPS", hops.to_string());
        run
    };
    vec![
        measured(
            "a virtual machine that moves, with TLS, without, and by hand; heard from outside, optimized",
            || {
                let mut run = hopping("many_hops");
                run.command.arg("--bin-dir").arg(optimized(root)?);
                let bound = u64::from(hops) * 120 + 1200;
                let (held, text) = cases(root, run, bound)?;
                // There are many figures: each in a line of its own.
                Ok((held, text.replace("; ", "<br>")))
            },
        ),
        measured("the same between two releases of QEMU", || {
            suite(root, hopping("two_releases"), 1800)
        }),
        measured("the same between this build and the one before it", || {
            let mut run = Run::suite(root, &["machines", "-k", "two_builds"]);
            run.command
                .env("SANCTUM_PREVIOUS", previous::programs(root)?);
            suite(root, run, 1800)
        }),
        measured("the VM cases with disks on vhost-user", || {
            let words = [
                "machines",
                "vms",
                "cluster/test_moving.py",
                "cluster/test_saving.py",
                "-m",
                "not alone",
            ];
            let mut run = Run::suite(root, &words);
            run.command.env("SANCTUM_QEMU", "10");
            suite(root, run, 7200)
        }),
        measured("a guest that keeps its own reservation on its disk", || {
            let words = ["machines", "-k", "keeps_its_reservation"];
            suite(root, Run::suite(root, &words), 900)
        }),
        measured("every fault at every moment of a move", || {
            let mut run = Run::suite(root, &["cluster", "-k", "every_fault"]);
            run.command.env("SANCTUM_MOVES", "all");
            suite(root, run, 3900)
        }),
    ]
}

/// Unit tests that do more than in the ladder, by a variable, or tell a figure: in lines that begin with `told`.
fn unit(
    root: &Path,
    which: &str,
    told: &str,
    (variable, value): (&str, &str),
) -> Result<(bool, String)> {
    build_binaries(root)?;
    let mut run = Run::from(commands::nextest(root, which));
    run.command.env(variable, value);
    let (held, cases) = run.finish(root, 3600)?;
    let lines = cases.iter().flat_map(|case| case.output.lines());
    let lines: Vec<_> = lines.filter(|line| line.starts_with(told)).collect();
    Ok((
        held,
        format!("{}<br>{}", counts(&cases), lines.join("<br>")),
    ))
}

/// Fuzzes the targets that are named, or all, as many at once as there are processors, and keeps what reaches further than what is committed.
fn fuzzed(root: &Path, names: &[String], seconds: u64) -> Vec<Figure> {
    let chosen = fuzz::chosen(names).unwrap_or_default();
    let next = AtomicUsize::new(0);
    let one = |target: &str| {
        measured(target, || {
            let run = fuzz::fuzz(root, target, seconds)?;
            // A run that did nothing proves nothing.
            if !run.clean || run.executions == 0 {
                return Ok((false, run.to_string()));
            }
            let kept = fuzz::keep(root, target)?;
            Ok((true, format!("{run}; {kept} inputs kept")))
        })
    };
    let lane = || {
        let places = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let targets = places.map_while(|place| Some((place, chosen.get(place)?)));
        targets
            .map(|(place, target)| (place, one(target)))
            .collect::<Vec<_>>()
    };
    let lanes = std::thread::available_parallelism().map_or(1, usize::from);
    let mut figures = std::thread::scope(|scope| {
        let lanes: Vec<_> = (0..lanes).map(|_| scope.spawn(lane)).collect();
        let ended = lanes
            .into_iter()
            .flat_map(|lane| lane.join().unwrap_or_else(|panic| resume_unwind(panic)));
        ended.collect::<Vec<_>>()
    });
    figures.sort_by_key(|(place, _)| *place);
    figures.into_iter().map(|(_, figure)| figure).collect()
}

/// Takes the time. What cannot even be run does not hold, and the others are run all the same.
fn measured(what: &str, work: impl FnOnce() -> Result<(bool, String)>) -> Figure {
    let begin = clock::now();
    let (held, text) = work().unwrap_or_else(|error| (false, format!("{error:#}")));
    Figure {
        what: what.to_owned(),
        held,
        text,
        took: begin.elapsed(),
    }
}

/// Simulated runs, of the initiator against the target's engines where no `words` say otherwise; the last
/// line sums them up.
fn simulate(root: &Path, seeds: u64, words: &[&str]) -> Result<(bool, String)> {
    let mut command = cargo();
    command.args(["run", "--release", "--locked", "-p", "simulator"]);
    command
        .args(crate::build::optimize_for_packages(root)?)
        .arg("--");
    // Others than those of the ladder.
    let first = 1_000_000;
    command
        .args(words)
        .arg("--seeds")
        .arg(format!("{first}..{}", first + seeds));
    let mut last = String::new();
    let bound = Duration::from_secs(3600 + seeds);
    let ended = process::run(command.current_dir(root), bound, |line| {
        println!("{line}");
        line.clone_into(&mut last);
    })?;
    Ok((ended.success(), last))
}

/// Builds optimized binaries; gives their directory.
fn optimized(root: &Path) -> Result<PathBuf> {
    crate::build::release(
        root,
        &["-p", "loadgen", "-p", "initiator", "--example", "load"],
    )
}

/// Measures with optimized binaries, and tells what the script says but for single rounds.
fn speed(root: &Path, script: &str) -> Result<(bool, String)> {
    let programs = optimized(root)?;
    let mut command = Command::new("python3");
    command
        .arg("-u")
        .arg(root.join(format!("tests/perf/{script}.py")));
    command.arg("--bin-dir").arg(programs);
    let mut lines = Vec::new();
    let ended = process::run(
        command.current_dir(root),
        Duration::from_secs(1800),
        |line| {
            println!("{line}");
            if !line.starts_with(' ') {
                lines.push(line.to_owned());
            }
        },
    )?;
    Ok((ended.success(), lines.join("<br>")))
}

/// A part of the report: when, where, of which commit, and what came of it.
fn section(
    part: &str,
    begin: jiff::Timestamp,
    end: jiff::Timestamp,
    machine: &str,
    figures: &[Figure],
) -> String {
    let from = begin.strftime("%Y-%m-%d %H:%M");
    let mut text = format!("\n## {part}, {from} to {} UTC\n\n", end.strftime("%H:%M"));
    text.push_str(machine);
    text.push_str("\n\n| what | held | minutes | figures |\n| --- | --- | --- | --- |\n");
    for figure in figures {
        let held = if figure.held { "yes" } else { "NO" };
        let took = figure.took.as_secs_f64() / 60.0;
        // A table's cell is one line without bars.
        let said = figure.text.replace('|', "/").replace('\n', "<br>");
        text.push_str(&format!(
            "| {} | {held} | {took:.1} | {said} |\n",
            figure.what
        ));
    }
    text
}

/// Adds to `DATE.md`, in one write, so that parts that run side by side cannot lose one another's.
fn write_down(directory: &Path, begin: jiff::Timestamp, text: &str) -> Result<PathBuf> {
    fs::create_dir_all(directory)
        .with_context(|| format!("cannot make {}", directory.display()))?;
    let date = begin.strftime("%Y-%m-%d");
    let path = directory.join(format!("{date}.md"));
    let fail = || format!("cannot write {}", path.display());
    let fresh = OpenOptions::new().create_new(true).append(true).open(&path);
    if let Ok(mut file) = fresh {
        file.write_all(format!("# Proofs of {date}\n").as_bytes())
            .with_context(fail)?;
    }
    let mut file = OpenOptions::new()
        .append(true)
        .open(&path)
        .with_context(fail)?;
    file.write_all(text.as_bytes()).with_context(fail)?;
    Ok(path)
}

/// Cores, kernel and commit that the figures belong to.
fn machine(root: &Path, part: &str) -> String {
    let line = |program: &str, words: &[&str]| {
        let output = Command::new(program).args(words).current_dir(root).output();
        output
            .map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
            .unwrap_or_default()
    };
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let changed = line("git", &["status", "--porcelain", "--", ".", ":!fuzz/found"]);
    let changes = if changed.is_empty() {
        ""
    } else {
        " with changes that are not committed"
    };
    let profile = match part {
        "seeds" | "clusters" | "fuzz" | "install" | "speed" => "release",
        _ => "dev",
    };
    format!(
        "{cores} cores, kernel {}, {profile} profile, commit {}{changes}.",
        line("uname", &["-r"]),
        line("git", &["rev-parse", "--short", "HEAD"])
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_added_and_none_is_lost() {
        let directory = std::env::temp_dir().join(format!("xtask-proofs-{}", std::process::id()));
        let begin = jiff::Timestamp::UNIX_EPOCH;
        let add = |text: &str| write_down(&directory, begin, text).unwrap();
        let path = std::thread::scope(|scope| {
            for name in ["one", "two", "three"] {
                scope.spawn(move || (0..20).for_each(|_| drop(add(&format!("{name}\n")))));
            }
            add("four\n")
        });
        let text = fs::read_to_string(&path).unwrap();
        fs::remove_dir_all(&directory).unwrap();
        assert_eq!(path.file_name().unwrap(), "1970-01-01.md");
        assert_eq!(text.matches("# Proofs of 1970-01-01\n").count(), 1);
        for name in ["one", "two", "three"] {
            assert_eq!(text.matches(name).count(), 20, "{name}");
        }
    }

    #[test]
    fn what_cannot_be_run_does_not_hold() {
        let figure = measured("x", || bail!("a|b\nc"));
        assert!(!figure.held);
        let text = section(
            "p",
            jiff::Timestamp::UNIX_EPOCH,
            jiff::Timestamp::UNIX_EPOCH,
            "m",
            &[figure],
        );
        assert!(text.ends_with("| x | NO | 0.0 | a/b<br>c |\n"), "{text}");
    }
}
