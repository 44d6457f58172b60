//! `cargo xtask test`: selects stages, installs what they need, runs them and reports.

pub(crate) mod commands;
pub(crate) mod junit;
mod stages;
mod summary;
mod tools;

use std::panic::resume_unwind;
use std::path::Path;

use anyhow::{Result, bail};
use clap::Args;

use self::stages::{Plan, Priority, SCHEDULE, SUITES, Stage};
use self::summary::Outcome;
pub(crate) use self::summary::Summary;

/// Options of `test`.
#[derive(Args, Debug, Default)]
pub(crate) struct Test {
    /// Adds the long cases: fault matrices, more simulator seeds, scale, packaging, the slower browser and guest cases, and rustdoc
    #[arg(long)]
    pub(crate) all: bool,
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
        let only = ["fmt", "tidy", "licences", "ruff", "mypy", "clippy", "pages"];
        Self {
            only: only.map(str::to_owned).to_vec(),
            no_packages: true,
            ..Self::default()
        }
    }

    /// Runs the selection and prints the summary; whether everything passed.
    pub(crate) fn run(&self, root: &Path) -> Result<bool> {
        if self.list {
            for stage in all_stages() {
                println!("{:<15} {}", stage.name, stage.about);
            }
            println!("\nPython suites: {}", SUITES.join(", "));
            return Ok(true);
        }
        let summary = self.summary(root)?;
        println!("{summary}");
        Ok(summary.passed())
    }

    /// Runs the selection.
    pub(crate) fn summary(&self, root: &Path) -> Result<Summary> {
        let plan = self.plan(root)?;
        let selected = all_stages().filter(|stage| plan.includes(stage));
        let needs: Vec<_> = selected.flat_map(|stage| stage.needs).copied().collect();
        tools::install(root, &needs, !self.no_packages)?;
        let mut outcomes = Vec::new();
        for phase in SCHEDULE {
            outcomes.extend(std::thread::scope(|scope| {
                let background = scope.spawn(|| in_turn(phase.background, &plan, Priority::Idle));
                let mut outcomes = in_turn(phase.foreground, &plan, Priority::Normal);
                let background = background.join();
                outcomes.extend(background.unwrap_or_else(|panic| resume_unwind(panic)));
                outcomes
            }));
            if outcomes.iter().any(|it| it.stage == "build" && !it.success) {
                break;
            }
        }
        Summary::new(root, outcomes, self.strict)
    }

    fn plan<'a>(&'a self, root: &'a Path) -> Result<Plan<'a>> {
        for name in &self.only {
            if !SUITES.contains(&name.as_str()) && !all_stages().any(|stage| stage.name == name) {
                bail!("no stage or suite is named {name}; see `cargo xtask test --list`");
            }
        }
        Ok(Plan {
            root,
            all: self.all,
            only: &self.only,
        })
    }
}

fn all_stages() -> impl Iterator<Item = &'static Stage> {
    SCHEDULE
        .iter()
        .flat_map(|phase| phase.foreground.iter().chain(phase.background))
}

fn in_turn(stages: &[Stage], plan: &Plan<'_>, priority: Priority) -> Vec<Outcome> {
    let selected = stages.iter().filter(|stage| plan.includes(stage));
    selected.map(|stage| stage.run(plan, priority)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::root;

    fn selected(only: &str) -> Result<Vec<&'static str>> {
        let test = Test {
            only: vec![only.to_owned()],
            ..Test::default()
        };
        let root = root();
        let plan = test.plan(&root)?;
        let stages = all_stages().filter(|stage| plan.includes(stage));
        Ok(stages.map(|stage| stage.name).collect())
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
        assert_eq!(selected("unit").unwrap(), ["build", "build-tests", "unit"]);
    }

    #[test]
    fn all_runs_every_stage_and_the_default_omits_only_rustdoc() {
        let root = root();
        let omitted = |all| -> Vec<_> {
            let (root, only) = (root.as_path(), &[]);
            let plan = Plan { root, all, only };
            let stages = all_stages().filter(|stage| !plan.includes(stage));
            stages.map(|stage| stage.name).collect()
        };
        assert!(omitted(true).is_empty());
        assert_eq!(omitted(false), ["pages"]);
        assert_eq!(selected("pages").unwrap(), ["pages"]);
    }

    #[test]
    fn naming_a_suite_includes_its_long_cases() {
        let root = root();
        let long = |only: &[String]| {
            let (root, all) = (root.as_path(), false);
            Plan { root, all, only }.runs_long_cases()
        };
        assert!(long(&["packages".to_owned()]));
        assert!(!long(&["python".to_owned()]));
        assert!(!long(&[]));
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
        let minutes: u64 = all_stages().map(|stage| stage.minutes).sum();
        assert!(minutes < 6 * 60, "the limits add up to {minutes} min");
    }
}
