//! Runs selected tests for `prove`, and turns their results into the text of its report.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::test::commands;
use crate::test::junit::{Case, Report, Verdict};
use crate::workspace::target_dir;
use crate::{console, process};

/// The binaries and example programs that the Python suites run.
const BINARIES: [&str; 5] = [
    "sanctumd",
    "sanctum",
    "sanctum-backup",
    "sanctum-host",
    "loadgen",
];
const EXAMPLES: [&str; 5] = ["branch-demo", "export-demo", "lun", "machine", "owned"];

/// Up to this many cases are listed one by one.
const LISTED_MAX: usize = 12;

/// A case notes this beside a measurement that misses its goal. The case passes, because a busy machine is only slow.
const GOAL_MISSED: &str = "NOT HELD";

/// A test runner's command and the report that it writes.
pub(crate) struct Run {
    pub(crate) command: Command,
    report: Report,
}

impl From<(Command, Report)> for Run {
    fn from((command, report): (Command, Report)) -> Self {
        Self { command, report }
    }
}

impl Run {
    /// `words` are the name of a Python suite and then options of pytest.
    pub(crate) fn suite(root: &Path, words: &[&str]) -> Self {
        let (suite, options) = words.split_at(1);
        let mut run = Self::from(commands::pytest(root, suite));
        run.command.args(options);
        run
    }

    /// Runs it: whether it succeeded with at least one test passed, and all results.
    pub(crate) fn finish(mut self, root: &Path, seconds: u64) -> Result<(bool, Vec<Case>)> {
        let (command, bound) = (self.command.current_dir(root), Duration::from_secs(seconds));
        let ended = process::run(command, bound, |line| println!("{line}"))?;
        ensure!(
            ended != process::Ended::OverTime,
            "killed after {seconds} s"
        );
        let cases = self.report.read()?;
        let any = cases.iter().any(|case| case.verdict == Verdict::Passed);
        Ok((ended.success() && any, cases))
    }
}

/// Builds what the end-to-end tests run.
pub(crate) fn build_binaries(root: &Path) -> Result<()> {
    console::build(root)?;
    let (mut build, bound) = (commands::build(), Duration::from_mins(30));
    let ended = process::run(build.current_dir(root), bound, |line| println!("{line}"))?;
    ensure!(ended.success(), "the binaries cannot be built");
    Ok(())
}

/// Builds the binaries and runs a suite on a copy of them, so that other builds can go on.
pub(crate) fn suite(root: &Path, mut run: Run, seconds: u64) -> Result<(bool, String)> {
    build_binaries(root)?;
    let copies = target_dir(root).join(format!("proofs-{}", std::process::id()));
    copy_programs(&target_dir(root).join("debug"), &copies)?;
    run.command.arg("--bin-dir").arg(&copies);
    let found = cases(root, run, seconds);
    fs::remove_dir_all(&copies).with_context(|| format!("cannot remove {}", copies.display()))?;
    found
}

/// Runs a suite and lists its cases with their notes. A missed goal counts as a failure here.
pub(crate) fn cases(root: &Path, run: Run, seconds: u64) -> Result<(bool, String)> {
    console::python(root)?;
    let (success, cases) = run.finish(root, seconds)?;
    let mut lines = vec![counts(&cases)];
    if cases.len() <= LISTED_MAX {
        let line = |case: &Case| {
            let (verdict, notes) = (word(case), case.notes.join("; "));
            format!("{verdict} {} [{notes}]", case.name)
        };
        lines.extend(cases.iter().map(line));
    }
    let mut notes = cases.iter().flat_map(|case| &case.notes);
    let missed = notes.any(|note| note.contains(GOAL_MISSED));
    Ok((success && !missed, lines.join("<br>")))
}

/// `N passed, N failed, N skipped`
pub(crate) fn counts(cases: &[Case]) -> String {
    let count = |verdict| {
        let number = cases.iter().filter(|case| word(case) == verdict).count();
        format!("{number} {verdict}")
    };
    ["passed", "failed", "skipped"].map(count).join(", ")
}

fn word(case: &Case) -> &'static str {
    match case.verdict {
        Verdict::Passed => "passed",
        Verdict::Failed(_) => "failed",
        Verdict::Skipped(_) => "skipped",
    }
}

fn copy_programs(built: &Path, copies: &Path) -> Result<()> {
    let examples = copies.join("examples");
    fs::create_dir_all(&examples).with_context(|| format!("cannot make {}", examples.display()))?;
    let examples = EXAMPLES.map(|name| Path::new("examples").join(name));
    for name in BINARIES.map(PathBuf::from).into_iter().chain(examples) {
        let from = built.join(&name);
        fs::copy(&from, copies.join(&name))
            .with_context(|| format!("cannot copy {}", from.display()))?;
    }
    Ok(())
}
