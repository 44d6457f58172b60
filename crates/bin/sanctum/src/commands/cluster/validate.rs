//! `sanctum cluster validate` and `report`: hosts tested together, and what came of it.

use std::fs;
use std::path::{Path, PathBuf};

use api::cluster::{DisksToTest, NewValidation, ValidationQuery, ValidationView};
use api::{Code, Problem, Secret, problem};
use clap::{Args, Subcommand};
use serde_json::Value;

use crate::cli::Context;
use crate::commands::host::{self, Purpose};
use crate::commands::initiator::ChapArgs;
use crate::commands::{count, portal};
use crate::failure::Failure;
use crate::output::{self, Format, Output};
use crate::progress;
use crate::prompt::{self, Consent};

/// What to test.
#[derive(Args, Debug)]
pub(crate) struct Validate {
    /// Token from `sanctum host token --for validate` (or `--for join`, which stays valid) on another host to test; `-`
    /// reads it from standard input; repeatable (default: the nodes of this cluster)
    #[arg(long = "node", value_name = "TOKEN", value_parser = host::token)]
    nodes: Vec<Secret>,
    /// LUNs to test as cluster disks: all LUNs of a portal, all LUNs of a target, or one LUN; repeatable
    #[arg(long = "disk", value_name = "PORTAL[/TARGET[/LUN]]", value_parser = disks)]
    disks: Vec<DisksToTest>,
    #[command(flatten)]
    chap: ChapArgs,
    /// Run only this test or category (inventory, network, storage, system, virtual-machines, cluster); repeatable
    #[arg(long, value_name = "TEST")]
    only: Vec<String>,
    /// Skip this test or category; repeatable
    #[arg(long, value_name = "TEST")]
    skip: Vec<String>,
    /// Allow the witness or the SAN to run on a node, which makes that node a single point of failure
    #[arg(long)]
    accept_single_failure: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    keep: Keep,
}

/// Reports of earlier tests.
#[derive(Debug, Subcommand)]
pub(crate) enum Report {
    /// List the stored reports, newest first
    #[command(after_help = "Examples:\n  sanctum cluster report list")]
    List,
    /// Show a report
    #[command(after_help = "Examples:\n  \
        sanctum cluster report show 3 --all\n  \
        sanctum cluster report show 3 --report report.html")]
    Show {
        /// Report number, as listed by `report list`
        number: u64,
        #[command(flatten)]
        keep: Keep,
    },
}

/// How a report is given.
#[derive(Args, Debug)]
pub(crate) struct Keep {
    /// Write the report to this file as HTML
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Write the report to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Print the report as JSON; same as --output json
    #[arg(long)]
    json: bool,
    /// Also show the tests that passed
    #[arg(long)]
    all: bool,
}

/// `10.0.2.1`, `10.0.2.1:3261/iqn.…`, `10.0.2.1/iqn.…/0`.
fn disks(text: &str) -> Result<DisksToTest, String> {
    let mut parts = text.splitn(3, '/');
    let portal = portal::address(parts.next().unwrap_or(""))?;
    let target = parts.next().map(str::to_owned);
    let lun = parts.next().map(str::parse::<u16>).transpose();
    let lun =
        lun.map_err(|_| "the LUN must be a number, as in 10.0.2.1/iqn.2026-11.com.example:data/0")?;
    if target.as_ref().is_some_and(String::is_empty) {
        return Err("expected a target IQN after the portal and \"/\"".to_owned());
    }
    Ok(DisksToTest {
        portal,
        target,
        lun,
    })
}

/// LUNs for people.
fn told(disks: &DisksToTest) -> String {
    let portal = disks.portal;
    match (&disks.target, disks.lun) {
        (None, _) => format!("all LUNs at {portal}"),
        (Some(target), None) => format!("all LUNs of {target} at {portal}"),
        (Some(target), Some(lun)) => format!("LUN {lun} of {target} at {portal}"),
    }
}

impl Validate {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let consent = self.may_write()?;
        let read = |token| host::read_token(token, &[Purpose::Validate, Purpose::Join]);
        let what = NewValidation {
            nodes: self.nodes.iter().map(read).collect::<Result<_, _>>()?,
            only: self.only,
            skip: self.skip,
            disks: self.disks,
            chap: self.chap.chap()?,
            consent,
            accept_single_failure: self.accept_single_failure,
        };
        let id = client.start_validation(&what).await?.id;
        let report = tokio::select! {
            report = follow(context, id) => report?,
            _ = tokio::signal::ctrl_c() => {
                client.give_up_validation(id).await?;
                let problem = Problem::new(Code::Cancelled, "validation canceled");
                return Err(problem.next("wait 30 seconds for test changes on the disks to be undone before you use them").into());
            }
        };
        self.keep.give(context.output, report)
    }

    /// Whether tests may reserve disks and write to them. Without, those tests are left out.
    fn may_write(&self) -> Result<bool, Failure> {
        if self.consent.yes || self.disks.is_empty() {
            return Ok(self.consent.yes);
        }
        if !prompt::interactive() {
            eprintln!(
                "skipping the tests that write to the disks; add --yes to test disk failover too"
            );
            return Ok(false);
        }
        eprintln!("Some tests reserve these disks and write to them:");
        for disks in &self.disks {
            eprintln!("  {}", told(disks));
        }
        eprintln!(
            "The original data is restored afterwards, and disks that are in use are skipped.\nIf you answer no, \
             only the other tests run.\n"
        );
        prompt::yes_or_no("Allow writing to these disks?")
    }
}

/// Shows what is being tested until the report is there.
async fn follow(context: &Context, id: u64) -> Result<Value, Failure> {
    let bar = progress::spinner("validating");
    let mut query = ValidationQuery::default();
    loop {
        // Each answer comes within a bound.
        let view: ValidationView = context.client.validation(id, &query).await?;
        query.after += view.progress.len();
        if let Some(line) = view.progress.last() {
            bar.set_message(line.clone());
        }
        if view.done {
            bar.finish_and_clear();
            return view.report.ok_or_else(|| {
                problem!(Cancelled, "validation was canceled from another session")
                    .next("run `sanctum cluster validate` again")
                    .into()
            });
        }
    }
}

impl Report {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List => {
                let reports = context.client.validations().await?;
                let rows = reports.iter().map(|report| {
                    vec![
                        report.id.to_string(),
                        report.taken.clone(),
                        report.verdict.clone(),
                        report.title.clone(),
                    ]
                });
                let rows = rows.collect();
                let header = ["number", "time", "result", "title"];
                context.output.list(&reports, &header, rows)
            }
            Self::Show { number, keep } => {
                let report = follow(context, number).await?;
                keep.give(context.output, report)
            }
        }
    }
}

impl Keep {
    /// Shows the report, and writes the files that are asked for.
    fn give(&self, output: Output, report: Value) -> Result<(), Failure> {
        let is_json = self.json || output.format == Format::Json;
        if is_json {
            let format = Format::Json;
            Output { format }.one(&report, Vec::new())?;
        }
        let report: ::doctor::Report = serde_json::from_value(report).map_err(|error| {
            let what = "cannot read the validation report: it comes from another Sanctum version";
            Problem::new(Code::Internal, what)
                .detail(error.to_string())
                .next("use the same version of `sanctum` as the service, or add --json")
        })?;
        if !is_json {
            let style = ::doctor::Style {
                color: output::color_on_stdout(),
                all: self.all,
            };
            output::text(&report.text(style))?;
        }
        if let Some(file) = &self.report {
            write(file, &report.html())?;
        }
        if let Some(file) = &self.junit {
            write(file, &report.junit())?;
        }
        outcome(&report)
    }
}

fn write(file: &Path, text: &str) -> Result<(), Failure> {
    fs::write(file, text)
        .map_err(|error| Failure::local(format!("cannot write {}", file.display()), &error))
}

fn outcome(report: &::doctor::Report) -> Result<(), Failure> {
    if !report.fails() {
        return Ok(());
    }
    let failed = report.counts.get("failure").copied().unwrap_or(0);
    let problem = problem!(Refused, "{} failed", count(failed, "test"));
    Err(Failure::failed(problem.next(
        "follow the advice under each failed test, then run `sanctum cluster validate` again",
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_disks_are() {
        for (text, expected) in [
            ("10.0.2.1", "all LUNs at 10.0.2.1:3260"),
            (
                "[fd00::1]:3261/iqn.a:b",
                "all LUNs of iqn.a:b at [fd00::1]:3261",
            ),
            ("10.0.2.1/iqn.a:b/2", "LUN 2 of iqn.a:b at 10.0.2.1:3260"),
        ] {
            assert_eq!(
                disks(text).map(|disks| told(&disks)),
                Ok(expected.to_owned())
            );
        }
        for text in ["", "iqn.a:b/0", "10.0.2.1/", "10.0.2.1/iqn.a:b/x"] {
            assert!(disks(text).is_err(), "{text}");
        }
    }
}
