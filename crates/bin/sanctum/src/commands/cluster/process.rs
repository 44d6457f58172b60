//! What a piece of work with several steps came to, told step by step.

use api::cluster::{ProcessReport, ProcessStep};
use api::{Code, Problem};

use crate::failure::Failure;
use crate::output::{self, Format, Output};

/// Tells all steps, then that it is done, or which step failed.
pub(crate) fn tell(output: Output, report: &ProcessReport, sentence: &str) -> Result<(), Failure> {
    match output.format {
        Format::Json => output.one(report, Vec::new())?,
        Format::Table => output::text(&show(report, sentence))?,
    }
    match report.steps.iter().find(|step| step.failed) {
        Some(step) => Err(failed(report, step)),
        None => Ok(()),
    }
}

fn show(report: &ProcessReport, sentence: &str) -> String {
    let row = |step: &ProcessStep| {
        let (seconds, tenths) = (step.milliseconds / 1000, step.milliseconds % 1000 / 100);
        let outcome = match (step.failed, step.detail.as_str()) {
            (true, _) => "failed",
            (false, "") => "done",
            (false, detail) => detail,
        };
        vec![
            step.what.clone(),
            format!("{seconds}.{tenths} s"),
            outcome.to_owned(),
        ]
    };
    let rows = report.steps.iter().map(row).collect();
    let mut text = output::table(&["step", "time", "result"], rows);
    // What failed, and what to do about it, is told as an error.
    if report.steps.iter().all(|step| !step.failed) {
        text.push_str(&format!("\n{sentence}\n"));
        for (number, next) in report.next_steps.iter().enumerate() {
            let label = if number == 0 { "next:" } else { "     " };
            text.push_str(&format!("{label} {}\n", output::plain(next)));
        }
    }
    text
}

fn failed(report: &ProcessReport, step: &ProcessStep) -> Failure {
    let mut problem = Problem::new(Code::Refused, format!("step failed: {}", step.what));
    if !step.detail.is_empty() {
        problem = problem.detail(step.detail.clone());
    }
    Failure::failed(problem.next(report.next_steps.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(failed: bool) -> ProcessReport {
        let step = |what: &str, detail: &str, milliseconds, failed| ProcessStep {
            what: what.to_owned(),
            detail: detail.to_owned(),
            milliseconds,
            failed,
        };
        ProcessReport {
            steps: vec![
                step("reach b", "10.0.1.12:7260", 130, false),
                step("take b in", "it does not answer", 2_050, failed),
            ],
            next_steps: vec!["sanctum cluster status".to_owned(), "a disk".to_owned()],
        }
    }

    #[test]
    fn steps_then_what_is_next() {
        insta::assert_snapshot!(show(&report(false), "b is a node of web"), @r"
        STEP       TIME   RESULT
        reach b    0.1 s  10.0.1.12:7260
        take b in  2.0 s  it does not answer

        b is a node of web
        next: sanctum cluster status
              a disk
        ");
    }

    #[test]
    fn a_step_that_failed_ends_the_command_badly() {
        let report = report(true);
        assert!(show(&report, "b is a node").ends_with("take b in  2.0 s  failed\n"));
        let failure = failed(&report, &report.steps[1]);
        insta::assert_snapshot!(failure.render(Format::Table, false), @r"
        error: step failed: take b in
          it does not answer
        what to do: sanctum cluster status; a disk
        ");
    }
}
