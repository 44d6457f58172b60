//! The table at the end of a test run, with every failure and skip, and the closing line.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use super::junit::{Case, Verdict};

/// Tests that may be skipped in CI, one name on each line.
const EXPECTED_SKIPS: &str = "tests/expected-skips.txt";
/// The end of a failure's message is shown again in the summary, up to these limits.
const REASON_LINES_MAX: usize = 12;
const LINE_CHARACTERS_MAX: usize = 300;

/// The result of one stage.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) stage: &'static str,
    pub(super) success: bool,
    /// `None` for a stage that is a single check.
    pub(super) cases: Option<Vec<Case>>,
    pub(super) took: Duration,
}

/// The results of all stages.
#[derive(Debug)]
pub(crate) struct Summary(Vec<Outcome>);

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Counts {
    passed: usize,
    failed: usize,
    skipped: usize,
}

impl Outcome {
    fn add_to(&self, mut counts: Counts) -> Counts {
        let failed_before = counts.failed;
        for case in self.cases.iter().flatten() {
            *match case.verdict {
                Verdict::Passed => &mut counts.passed,
                Verdict::Failed(_) => &mut counts.failed,
                Verdict::Skipped(_) => &mut counts.skipped,
            } += 1;
        }
        counts.passed += usize::from(self.success && self.cases.is_none());
        // A runner that failed without naming a test counts as one failure.
        counts.failed += usize::from(!self.success && counts.failed == failed_before);
        counts
    }
}

impl Summary {
    /// With `strict`, a skip that is not expected becomes a failure.
    pub(super) fn new(root: &Path, outcomes: Vec<Outcome>, strict: bool) -> Result<Self> {
        let mut summary = Self(outcomes);
        if strict {
            let expected = std::fs::read_to_string(root.join(EXPECTED_SKIPS));
            summary.fail_skips(&expected.with_context(|| format!("cannot read {EXPECTED_SKIPS}"))?);
        }
        Ok(summary)
    }

    fn fail_skips(&mut self, expected: &str) {
        for case in self.0.iter_mut().flat_map(|it| &mut it.cases).flatten() {
            if let Verdict::Skipped(reason) = &case.verdict
                && !expected.lines().any(|line| line == case.name)
            {
                let reason = format!("skipped, and not listed in {EXPECTED_SKIPS}: {reason}");
                case.verdict = Verdict::Failed(reason);
            }
        }
    }

    /// Whether something was tested and nothing failed.
    pub(crate) fn passed(&self) -> bool {
        let total = self.total();
        total.failed == 0 && total.passed > 0 && !self.matched_nothing()
    }

    /// Whether test runners ran and found no test. The build before them must not count as a pass then.
    fn matched_nothing(&self) -> bool {
        self.0.iter().any(|it| it.cases.is_some()) && self.cases().next().is_none()
    }

    fn total(&self) -> Counts {
        let outcomes = self.0.iter();
        outcomes.fold(Counts::default(), |sum, outcome| outcome.add_to(sum))
    }

    fn cases(&self) -> impl Iterator<Item = &Case> {
        self.0.iter().flat_map(|it| &it.cases).flatten()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f)?;
        if self.matched_nothing() {
            writeln!(f, "failed: no test matches the selection")?;
        }
        for case in self.cases() {
            if let Verdict::Skipped(reason) = &case.verdict {
                writeln!(f, "skipped {}: {reason}", case.name)?;
            }
        }
        writeln!(f, "\nstage             passed   failed  skipped   seconds")?;
        for outcome in &self.0 {
            let (stage, seconds) = (outcome.stage, outcome.took.as_secs());
            let Counts {
                passed,
                failed,
                skipped,
            } = outcome.add_to(Counts::default());
            writeln!(
                f,
                "{stage:<15}{passed:>9}{failed:>9}{skipped:>9}{seconds:>10}"
            )?;
        }
        for case in self.cases() {
            if let Verdict::Failed(reason) = &case.verdict {
                writeln!(f, "\nfailed {}", case.name)?;
                let hidden = reason.lines().count().saturating_sub(REASON_LINES_MAX);
                for line in reason.lines().skip(hidden) {
                    writeln!(f, "    {line:.LINE_CHARACTERS_MAX$}")?;
                }
            }
        }
        let Counts {
            passed,
            failed,
            skipped,
        } = self.total();
        write!(f, "{passed} passed, {failed} failed, {skipped} skipped")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(success: bool, verdicts: Option<Vec<Verdict>>) -> Summary {
        let case = |(number, verdict)| Case {
            name: format!("suite::test_{number}"),
            verdict,
            notes: Vec::new(),
            output: String::new(),
        };
        Summary(vec![Outcome {
            stage: "stage",
            success,
            cases: verdicts.map(|all| all.into_iter().enumerate().map(case).collect()),
            took: Duration::ZERO,
        }])
    }

    #[test]
    fn only_listed_skips_are_accepted() {
        let skip = || Verdict::Skipped("needs root".to_owned());
        let mut summary = summary(true, Some(vec![Verdict::Passed, skip(), skip()]));
        assert!(summary.passed());
        summary.fail_skips("# why\nsuite::test_1\n");
        assert!(!summary.passed());
        let text = summary.to_string();
        assert!(text.contains("skipped suite::test_1: needs root"), "{text}");
        assert!(text.contains("failed suite::test_2\n    skipped"), "{text}");
        assert!(text.ends_with("\n1 passed, 1 failed, 1 skipped"), "{text}");
    }

    #[test]
    fn a_crashed_runner_and_an_empty_run_do_not_pass() {
        assert!(summary(true, None).passed());
        assert!(!summary(false, None).passed());
        assert!(!summary(false, Some(vec![Verdict::Passed])).passed());
        assert!(!summary(true, Some(Vec::new())).passed());
        let mut only_built = summary(true, None);
        only_built.0.extend(summary(true, Some(Vec::new())).0);
        assert!(!only_built.passed());
        assert!(only_built.to_string().contains("no test matches"));
    }
}
