//! `cargo xtask test`: selects stages, installs what they need, runs them and reports.

pub(crate) mod commands;
pub(crate) mod junit;
mod shard;
mod stages;
mod summary;
mod tools;

use std::panic::resume_unwind;
use std::path::Path;

use anyhow::{Result, bail};
use clap::Args;

use self::shard::Shard;
use self::stages::{BUILD, Plan, Priority, SCHEDULE, SUITES, Stage};
use self::summary::Outcome;
pub(crate) use self::summary::Summary;

/// Options of `test`.
#[derive(Args, Debug, Default)]
pub(crate) struct Test {
    /// Adds the long cases: fault matrices, more simulator seeds, scale, packaging, the slower browser and guest cases, and rustdoc
    #[arg(long)]
    pub(crate) all: bool,
    /// Runs only the long cases
    #[arg(long, conflicts_with = "all")]
    pub(crate) long: bool,
    /// Divides the long cases into N parts of similar duration, and adds part K. With --long, runs only that part
    #[arg(long, value_name = "K/N", conflicts_with = "all")]
    pub(crate) shard: Option<Shard>,
    /// Only these stages or Python suites; naming a suite includes the long cases
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Fails when a test is skipped that tests/expected-skips.txt does not list
    #[arg(long)]
    pub(crate) strict: bool,
    /// Lists the stages and suites
    #[arg(long)]
    pub(crate) list: bool,
    /// Does not install missing Debian packages
    #[arg(long)]
    pub(crate) no_packages: bool,
}

impl Test {
    /// The checks that run no test and change nothing.
    pub(crate) fn verify() -> Self {
        let only = [
            "fmt",
            "tidy",
            "licences",
            "ruff",
            "mypy",
            "mypy-ansible",
            "clippy",
            "pages",
        ];
        Self {
            only: only.map(str::to_owned).to_vec(),
            no_packages: true,
            ..Self::default()
        }
    }

    /// Runs the selection and prints the summary; whether everything passed.
    pub(crate) fn run(&self, root: &Path) -> Result<bool> {
        if self.list {
            self.plan(root)?;
            for stage in all_stages() {
                println!("{:<15} {}", stage.name, stage.about);
            }
            println!("\nPython suites: {}", SUITES.join(", "));
            return Ok(true);
        }
        let print_shard = || {
            if let Some(shard) = self.shard {
                println!(
                    "\nLong tests: shard {shard}. To repeat them: cargo xtask test --long --shard {shard}"
                );
            }
        };
        print_shard();
        let summary = self.summary(root)?;
        print_shard();
        println!("{summary}");
        Ok(summary.passed())
    }

    /// Runs the selection.
    pub(crate) fn summary(&self, root: &Path) -> Result<Summary> {
        let plan = self.plan(root)?;
        let selected = all_stages().filter(|stage| plan.includes(stage));
        let needs: Vec<_> = selected.flat_map(|stage| stage.needs).copied().collect();
        // Installing mostly waits for the network, and the build needs none of the tools.
        let mut outcomes = std::thread::scope(|scope| {
            let build = scope.spawn(|| in_turn(&[BUILD], &plan, Priority::Normal));
            let installed = tools::install(root, &needs, !self.no_packages);
            installed.inspect_err(|error| eprintln!("{error:#}; stopping after the build"))?;
            anyhow::Ok(build.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })?;
        if outcomes.iter().any(|build| !build.success) {
            return Summary::new(root, outcomes, self.strict);
        }
        for phase in SCHEDULE {
            outcomes.extend(std::thread::scope(|scope| {
                let background = scope.spawn(|| in_turn(phase.background, &plan, Priority::Idle));
                let mut outcomes = in_turn(phase.foreground, &plan, Priority::Normal);
                let background = background.join();
                outcomes.extend(background.unwrap_or_else(|panic| resume_unwind(panic)));
                outcomes
            }));
        }
        Summary::new(root, outcomes, self.strict)
    }

    fn plan<'a>(&'a self, root: &'a Path) -> Result<Plan<'a>> {
        for name in &self.only {
            if self.shard.is_some() && SUITES.contains(&name.as_str()) {
                bail!(
                    "a shard spans all suites; for the long cases of {name}, use `--long --only {name}`"
                );
            }
            if !SUITES.contains(&name.as_str()) && !all_stages().any(|stage| stage.name == name) {
                bail!("no stage or suite is named {name}; see `cargo xtask test --list`");
            }
        }
        Ok(Plan {
            root,
            default: !self.long,
            long: self.all || self.long || self.shard.is_some(),
            shard: self.shard,
            only: &self.only,
        })
    }
}

fn all_stages() -> impl Iterator<Item = &'static Stage> {
    let phases = SCHEDULE.iter();
    std::iter::once(&BUILD)
        .chain(phases.flat_map(|phase| phase.foreground.iter().chain(phase.background)))
}

fn in_turn(stages: &[Stage], plan: &Plan<'_>, priority: Priority) -> Vec<Outcome> {
    let selected = stages.iter().filter(|stage| plan.includes(stage));
    selected.map(|stage| stage.run(plan, priority)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::root;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        test: Test,
    }

    fn parse(options: &str) -> Test {
        let words = std::iter::once("test").chain(options.split_whitespace());
        <Line as clap::Parser>::parse_from(words).test
    }

    fn stages(options: &str) -> Result<Vec<&'static str>> {
        let (test, root) = (parse(options), root());
        let plan = test.plan(&root)?;
        let stages = all_stages().filter(|stage| plan.includes(stage));
        Ok(stages.map(|stage| stage.name).collect())
    }

    fn selected(only: &str) -> Result<Vec<&'static str>> {
        stages(&format!("--only {only}"))
    }

    #[test]
    fn names_are_unique_and_unknown_ones_refused() {
        let mut names: Vec<_> = all_stages().map(|stage| stage.name).chain(SUITES).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        assert!(selected("no-such-stage").is_err());
        assert_eq!(selected("fmt").unwrap(), ["fmt"]);
    }

    #[test]
    fn a_suite_is_built_for_and_run_whole() {
        assert_eq!(selected("wire").unwrap(), ["build", "python", "alone"]);
        assert_eq!(
            selected("unit").unwrap(),
            ["build", "build-tests", "unit", "simulated-unit"]
        );
    }

    #[test]
    fn all_runs_every_stage_and_the_default_omits_only_the_long_ones() {
        let omitted = |options| -> Vec<_> {
            let included = stages(options).unwrap();
            let names = all_stages().map(|stage| stage.name);
            names.filter(|name| !included.contains(name)).collect()
        };
        assert!(omitted("--all").is_empty());
        assert_eq!(omitted("--shard 1/3"), ["long-unit"]);
        assert_eq!(omitted("--shard 3/3"), ["pages"]);
        assert_eq!(omitted("--shard 2/3"), ["long-unit", "pages"]);
        assert_eq!(omitted(""), ["long-unit", "pages"]);
        assert_eq!(selected("pages").unwrap(), ["pages"]);
    }

    #[test]
    fn long_omits_the_default_stages() {
        let all = [
            "build",
            "python",
            "build-tests",
            "long-unit",
            "simulation",
            "pages",
            "alone",
        ];
        assert_eq!(stages("--long").unwrap(), all);
        assert_eq!(stages("--long --shard 1/1").unwrap(), all);
        assert_eq!(
            stages("--long --shard 2/3").unwrap(),
            ["build", "python", "alone"]
        );
    }

    #[test]
    fn naming_a_suite_includes_its_long_cases() {
        let long = |options| parse(options).plan(&root()).unwrap().runs_long_cases();
        assert!(long("--only packages"));
        assert!(long("--shard 2/3"));
        assert!(stages("--shard 2/3 --only vms").is_err());
        assert!(!long("--only python"));
        assert!(!long(""));
    }

    #[test]
    fn every_suite_is_run_by_test_or_by_prove() {
        for entry in std::fs::read_dir(root().join("tests")).unwrap() {
            let entry = entry.unwrap();
            let files = std::fs::read_dir(entry.path()).into_iter().flatten();
            let mut names = files.map(|file| file.unwrap().file_name());
            if names.any(|name| name.to_string_lossy().starts_with("test_")) {
                let suite = entry.file_name().into_string().unwrap();
                let mut known = SUITES.iter().chain(&["kernel_target", "units"]);
                assert!(known.any(|name| *name == suite), "{suite} is never run");
            }
        }
    }

    #[test]
    fn all_bounds_together_allow_no_endless_run() {
        let sum = |stages: &[Stage]| stages.iter().map(|stage| stage.minutes).sum::<u64>();
        let phases = SCHEDULE.map(|phase| sum(phase.foreground).max(sum(phase.background)));
        let minutes = BUILD.minutes + stages::STORAGE_ALONE_MINUTES + phases.iter().sum::<u64>();
        assert!(minutes < 6 * 60, "the limits add up to {minutes} min");
    }
}
