//! The stages of a test run and their order.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::commands::{self, cargo_with, python_module};
use super::junit::{Case, Report};
use super::shard::Shard;
use super::summary::Outcome;
use super::tools::Need;
use crate::clock::now;
use crate::process::{self, Ended};
use crate::tidy;
use crate::workspace::target_dir;

/// The Python suites, in the order in which they start: long files first, so that no worker finishes late.
pub(super) const SUITES: [&str; 28] = [
    "storage",
    "branch",
    "cluster",
    "unattended",
    "vms",
    "ceph",
    "manual",
    "automation",
    "shares",
    "snapshots",
    "backup",
    "packages",
    "console",
    "hostile",
    "machines",
    "doctor",
    "guest",
    "attach",
    "multipath",
    "soak",
    "libiscsi",
    "limits",
    "compat",
    "wire",
    "qemu_tools",
    "export",
    "trace",
    "recovery",
];

/// The long Rust tests, as a nextest filter: the simulator's runs with planted faults, and its seed
/// ranges after the first of each kind.
const LONG_RUST: &str =
    "package(=simulator) & (binary(=mutations) | test(/^(real|plain|seeds)_[1-9]$/))";

/// The Rust tests that simulate time, networks and disks, and so need nothing but a processor.
const SIMULATED_RUST: &str = "package(=simulator) & not binary(=power) \
    | package(=cluster) & test(/^tests::simulation::/) | package(=consensus) & test(/^tests::random::/)";

/// Stages that run at the same time, in two sequences.
pub(super) struct Phase {
    pub(super) foreground: &'static [Stage],
    /// These use only the processor time that the foreground leaves.
    pub(super) background: &'static [Stage],
}

/// One row of the summary.
pub(super) struct Stage {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    /// The stage is killed after this time; it normally takes a fraction of it.
    pub(super) minutes: u64,
    pub(super) needs: &'static [Need],
    work: Work,
}

enum Work {
    /// A program whose exit code is one check.
    Check(fn(&Plan<'_>) -> Result<Command>),
    /// A test runner that writes a report.
    Tests(fn(&Plan<'_>) -> (Command, Report)),
    /// Pytest on the selected suites, with a marker expression and with or without parallel workers.
    Suites(&'static str, bool),
    Tidy,
}

/// What was asked for.
pub(super) struct Plan<'a> {
    pub(super) root: &'a Path,
    /// Whether the default cases run.
    pub(super) default: bool,
    /// Whether the long cases run: those of `shard`, or all.
    pub(super) long: bool,
    pub(super) shard: Option<Shard>,
    pub(super) only: &'a [String],
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Priority {
    Normal,
    Idle,
}

/// The run after [`BUILD`]. Tests often wait, so compiling and static checks run beside them.
pub(super) const SCHEDULE: [Phase; 3] = [
    Phase {
        foreground: &[PYTHON],
        background: &[BUILD_TESTS],
    },
    // Nextest needs Cargo's build lock to start, and clippy holds it for minutes. So unit starts before clippy
    // and runs beside it, and fallback comes last.
    Phase {
        foreground: &[UNIT, LONG_UNIT, SIMULATION, WIRE_FALLBACK, FALLBACK],
        background: &[
            TIDY,
            CLIPPY,
            DOC,
            PAGES,
            FMT,
            LICENCES,
            RUFF,
            MYPY,
            ANSIBLE_TYPES,
            TYPESCRIPT,
        ],
    },
    // These tests do not use the disk, so at idle priority they delay no case.
    Phase {
        foreground: &[ALONE],
        background: &[SIMULATED_UNIT],
    },
];

pub(super) const BUILD: Stage = Stage {
    name: "build",
    about: "binaries and examples",
    minutes: 30,
    needs: &[Need::Console],
    work: Work::Check(|_| Ok(commands::build())),
};

const PYTHON: Stage = Stage {
    name: "python",
    about: "the end-to-end suites in tests/, in parallel",
    minutes: 120,
    needs: &[Need::Debian, Need::Python],
    work: Work::Suites("not alone", true),
};

const ALONE: Stage = Stage {
    name: "alone",
    about: "end-to-end cases that need the machine for themselves",
    minutes: 30,
    needs: &[Need::Debian, Need::Python],
    work: Work::Suites("alone", false),
};

/// What the long cases of suite `storage` add to the limit of [`ALONE`], when they all run.
pub(super) const STORAGE_ALONE_MINUTES: u64 = 25;

const FMT: Stage = Stage {
    name: "fmt",
    about: "formatting of Rust",
    minutes: 10,
    needs: &[],
    work: Work::Check(|_| Ok(cargo_with("fmt --all --check"))),
};

const TIDY: Stage = Stage {
    name: "tidy",
    about: "layers, module cycles, file sizes, unsafe code, references from the docs to tests",
    minutes: 0,
    needs: &[],
    work: Work::Tidy,
};

const LICENCES: Stage = Stage {
    name: "licences",
    about: "licences of dependencies (cargo-deny)",
    minutes: 10,
    needs: &[Need::CargoDeny],
    work: Work::Check(|plan| {
        let mut command = Command::new(super::tools::cargo_deny(plan.root));
        command.args(["--locked", "check", "licenses"]);
        Ok(command)
    }),
};

const RUFF: Stage = Stage {
    name: "ruff",
    about: "lints of the Python files that tests/ruff.toml does not exempt",
    minutes: 5,
    needs: &[Need::Python],
    work: Work::Check(|plan| {
        Ok(python_module(
            plan.root,
            "ruff check --no-cache tests integrations",
        ))
    }),
};

const MYPY: Stage = Stage {
    name: "mypy",
    about: "types of the same files, except tests",
    minutes: 10,
    needs: &[Need::Python],
    work: Work::Check(|plan| commands::mypy(plan.root)),
};

const ANSIBLE_TYPES: Stage = Stage {
    name: "mypy-ansible",
    about: "types of the Ansible collection",
    minutes: 4,
    work: Work::Check(|plan| Ok(commands::mypy_of_ansible(plan.root))),
    ..MYPY
};

const TYPESCRIPT: Stage = Stage {
    name: "typescript",
    about: "the console's types, lints and unit tests",
    minutes: 15,
    needs: &[Need::Console],
    work: Work::Check(|_| {
        let mut command = Command::new("npm");
        command.args(["--prefix", "console", "run", "check"]);
        Ok(command)
    }),
};

const BUILD_TESTS: Stage = Stage {
    name: "build-tests",
    about: "the Rust test programs",
    // This stage may get no processor time until the suites end.
    minutes: PYTHON.minutes + 30,
    needs: &[Need::Console],
    work: Work::Check(|_| Ok(cargo_with("build --locked --workspace --tests"))),
};

const CLIPPY: Stage = Stage {
    name: "clippy",
    about: "lints of Rust; warnings are errors",
    minutes: 30,
    needs: &[Need::Console],
    work: Work::Check(|_| Ok(commands::clippy())),
};

const PAGES: Stage = Stage {
    name: "pages",
    about: "the Rust documentation builds; warnings are errors (long)",
    minutes: 20,
    needs: &[Need::Console],
    work: Work::Check(|_| {
        // With the examples, libraries get the same features as under clippy and can share its results.
        let mut command = cargo_with("doc --locked --workspace --no-deps --lib --bins --examples");
        command.env("RUSTDOCFLAGS", "-D warnings");
        Ok(command)
    }),
};

const DOC: Stage = Stage {
    name: "doc",
    about: "examples in the Rust documentation",
    minutes: 20,
    needs: &[Need::Console],
    work: Work::Check(|plan| {
        // Only their names contain "(line". With `--doc`, Cargo would compile most dependencies again.
        let mut command = cargo_with("test --locked --workspace -- (line");
        command.env("RUSTDOC", plan.root.join("xtask/rustdoc-examples"));
        Ok(command)
    }),
};

const UNIT: Stage = Stage {
    name: "unit",
    about: "unit, property and model tests; fuzz corpora replayed",
    minutes: 40,
    needs: &[Need::Debian, Need::Nextest],
    work: Work::Tests(|plan| {
        commands::nextest(
            plan.root,
            &format!("not ({SIMULATED_RUST}) & not ({LONG_RUST})"),
        )
    }),
};

const SIMULATED_UNIT: Stage = Stage {
    name: "simulated-unit",
    about: "the part of unit that runs in simulated time",
    minutes: 30,
    needs: &[Need::Nextest],
    work: Work::Tests(|plan| {
        commands::nextest(
            plan.root,
            &format!("({SIMULATED_RUST}) & not ({LONG_RUST})"),
        )
    }),
};

const LONG_UNIT: Stage = Stage {
    name: "long-unit",
    about: "the simulator with planted faults and more seeds (long)",
    minutes: 20,
    needs: &[Need::Nextest],
    work: Work::Tests(|plan| commands::nextest(plan.root, LONG_RUST)),
};

const FALLBACK: Stage = Stage {
    name: "fallback",
    about: "the data path's tests on epoll instead of io_uring",
    minutes: 30,
    needs: &[Need::Debian, Need::Nextest],
    work: Work::Tests(|plan| {
        let filter = "package(=ring) | package(=lun) | package(=iscsi-target)";
        let (mut command, report) = commands::nextest(plan.root, filter);
        command.env("SANCTUM_RING", "epoll");
        (command, report)
    }),
};

const WIRE_FALLBACK: Stage = Stage {
    name: "wire-fallback",
    about: "the smoke cases of suite wire on epoll",
    minutes: 5,
    needs: &[Need::Debian, Need::Python],
    work: Work::Tests(|plan| {
        let (mut command, report) = commands::pytest(plan.root, &["wire"]);
        command.args(["--driver", "epoll", "-k", "smoke"]);
        (command, report)
    }),
};

const SIMULATION: Stage = Stage {
    name: "simulation",
    about: "whole clusters under seeded faults",
    minutes: 6,
    needs: &[],
    work: Work::Check(|plan| Ok(simulation(plan))),
};

/// As many runs as fit the time; `SANCTUM_SEEDS=N` for N runs, `SANCTUM_SEED=N` to repeat one.
fn simulation(plan: &Plan<'_>) -> Command {
    let mut command = Command::new(target_dir(plan.root).join("debug/simulator"));
    command.arg("--clusters");
    let asked = |name| std::env::var(name).ok();
    let seconds = if plan.runs_long_rust() { "90" } else { "20" };
    match (asked("SANCTUM_SEED"), asked("SANCTUM_SEEDS")) {
        (Some(seed), _) => command.args(["--trace", "--seed", &seed]),
        (None, Some(seeds)) => command.args(["--seeds", &format!("0..{seeds}")]),
        (None, None) => command.args(["--seeds", "0..1000000", "--seconds", seconds]),
    };
    command
}

impl Plan<'_> {
    fn names(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    pub(super) fn includes(&self, stage: &Stage) -> bool {
        let is = |other: &Stage| other.name == stage.name;
        let any = |stages: &[Stage]| stages.iter().any(|stage| self.includes(stage));
        if self.only.iter().any(|name| name == stage.name) {
            return self.default || !is(&UNIT);
        }
        match stage.work {
            Work::Suites(..) => SUITES.iter().any(|suite| self.names(suite)),
            _ if is(&BUILD) => any(&[PYTHON, ALONE, UNIT, LONG_UNIT, SIMULATION, WIRE_FALLBACK]),
            _ if is(&BUILD_TESTS) => any(&[UNIT, SIMULATED_UNIT, LONG_UNIT, FALLBACK]),
            _ if is(&SIMULATED_UNIT) => self.includes(&UNIT),
            _ if is(&LONG_UNIT) => self.names(UNIT.name) && self.runs_long_rust(),
            _ if !self.only.is_empty() => false,
            _ if is(&PAGES) => self.long && self.shard.is_none_or(Shard::is_first),
            _ => self.default || is(&SIMULATION) && self.runs_long_rust(),
        }
    }

    /// The long Rust tests belong to the last shard.
    fn runs_long_rust(&self) -> bool {
        self.long && self.shard.is_none_or(Shard::is_last)
    }

    /// A suite that is named runs whole: some have only long cases.
    pub(super) fn runs_long_cases(&self) -> bool {
        self.long || self.only.iter().any(|name| SUITES.contains(&name.as_str()))
    }

    fn minutes(&self, stage: &Stage) -> u64 {
        let has_storage = self.runs_long_cases() && self.shard.is_none();
        let has_storage = has_storage && (self.names(ALONE.name) || self.names("storage"));
        stage.minutes + u64::from(has_storage && stage.name == ALONE.name) * STORAGE_ALONE_MINUTES
    }

    fn pytest(&self, stage: &str, markers: &str, parallel: bool) -> (Command, Report) {
        let mut suites = SUITES.to_vec();
        suites.retain(|suite| self.names(stage) || self.names(suite));
        let (mut command, report) = commands::pytest(self.root, &suites);
        let long = if !self.default {
            " and long"
        } else if self.runs_long_cases() {
            ""
        } else {
            " and not long"
        };
        command.args(["-m", &format!("{markers}{long}")]);
        command.args(self.shard.map(|shard| format!("--shard={shard}")));
        if parallel {
            // With four, emulated guests starve, and their clusters use processor time while they wait.
            command.args(["-n", &commands::workers(3)]);
        }
        (command, report)
    }
}

impl Stage {
    /// Runs the stage. Output of a background stage is printed in one piece at its end.
    pub(super) fn run(&self, plan: &Plan<'_>, priority: Priority) -> Outcome {
        let mut held_back = String::new();
        let mut print = |line: &str| match priority {
            Priority::Normal => println!("{line}"),
            Priority::Idle => held_back.extend([line, "\n"]),
        };
        print(&format!("\n== {}: {}", self.name, self.about));
        let begin = now();
        let result = self.work(plan, priority, &mut print);
        let (success, cases) = result.unwrap_or_else(|error| {
            print(&format!("{error:#}"));
            (false, None)
        });
        print!("{held_back}");
        Outcome {
            stage: self.name,
            success,
            cases,
            took: begin.elapsed(),
        }
    }

    fn work(
        &self,
        plan: &Plan<'_>,
        priority: Priority,
        print: &mut dyn FnMut(&str),
    ) -> Result<(bool, Option<Vec<Case>>)> {
        let (mut command, report) = match self.work {
            Work::Tidy => return Ok((tidy::run(plan.root)?, None)),
            Work::Check(command) => (command(plan)?, None),
            Work::Tests(tests) => with_report(tests(plan)),
            Work::Suites(markers, parallel) => {
                with_report(plan.pytest(self.name, markers, parallel))
            }
        };
        let (name, minutes) = (self.name, plan.minutes(self));
        let bound = Duration::from_mins(minutes);
        if priority == Priority::Idle {
            command = commands::idle(&command, bound);
        }
        let ended = process::run(command.current_dir(plan.root), bound, &mut *print)?;
        if ended == Ended::OverTime {
            print(&format!("{name} was killed at its limit of {minutes} min"));
        }
        Ok((ended.success(), report.map(Report::read).transpose()?))
    }
}

fn with_report((command, report): (Command, Report)) -> (Command, Option<Report>) {
    (command, Some(report))
}
