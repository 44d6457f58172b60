//! `sanctum doctor`: whether this host is ready for a role, and what mends it. Needs no service.

use std::fs;
use std::path::PathBuf;

use ::doctor::fix::{Applied, Failed, Plan, PlanError};
use ::doctor::rules::CHECKS;
use ::doctor::wishes::{Network, Peer};
use ::doctor::{Report, Role, Roots, Style, Wishes, gather};
use api::{Code, Problem};
use clap::Args;
use serde::Serialize;

use crate::failure::{Exit, Failure};
use crate::output::{self, Format, Output};
use crate::{limits, prompt, size};

#[derive(Args, Debug)]
pub(crate) struct Doctor {
    /// What the host is to do: san, node or branch
    #[arg(long, value_name = "ROLE", default_value = "san")]
    role: Role,
    /// Host to test against, HOST or HOST:PORT; repeat for several
    #[arg(long = "peer", value_name = "PEER")]
    peers: Vec<Peer>,
    /// What a network is for, such as storage=eth1 or public=10.0.1.0/24 (public, private,
    /// storage); repeat for several
    #[arg(long = "network", value_name = "PURPOSE=NETWORK")]
    networks: Vec<Network>,
    /// Speed that the links to storage are to have, such as 10G or 1000M
    #[arg(long, value_name = "SPEED", value_parser = speed)]
    link: Option<u64>,
    /// Packets that the storage network is to carry, such as 9000 (bytes)
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1280..=65_535))]
    mtu: Option<u32>,
    /// TCP port that this host is to listen at (default: those of the role); repeat for several
    #[arg(long = "port", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    ports: Vec<u16>,
    /// Where the service keeps its data
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// How much is written there, and removed, to measure its disk; `off` measures nothing
    #[arg(long, value_name = "SIZE", default_value = "8M", value_parser = probe_size)]
    disk_test: u64,
    /// Writes the report as a page into a file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// The report as JSON, as with --output json
    #[arg(long)]
    json: bool,
    /// Shows also what is as it should be
    #[arg(long)]
    all: bool,
    /// Shows what can be mended from here, asks, mends it, and checks again
    #[arg(long)]
    fix: bool,
    /// Mends without asking
    #[arg(long, requires = "fix")]
    yes: bool,
}

/// `10G`, `1000M`: powers of ten, as links are sold.
fn speed(text: &str) -> Result<u64, String> {
    let wrong = || "a speed such as 10G or 1000M (bits a second)".to_owned();
    let (number, factor) = match text.strip_suffix(['G', 'g']) {
        Some(number) => (number, 1000),
        None => (text.strip_suffix(['M', 'm']).ok_or_else(wrong)?, 1),
    };
    let number: u64 = number.parse().map_err(|_| wrong())?;
    let mbit = number
        .checked_mul(factor)
        .filter(|mbit| (1..=10_000_000).contains(mbit));
    mbit.ok_or_else(wrong)
}

fn probe_size(text: &str) -> Result<u64, String> {
    if matches!(text, "off" | "0") {
        return Ok(0);
    }
    let most = ::doctor::limits::DISK_PROBE_BYTES_MAX;
    let bytes = size::positive(text)?;
    if bytes > most {
        return Err(format!("at most {}", size::show(most)));
    }
    Ok(bytes)
}

/// What `--fix` came to.
#[derive(Serialize)]
struct Mended<'a> {
    before: &'a Report,
    steps: Vec<StepView>,
    remarks: &'a [String],
    applied: bool,
    undo: Vec<String>,
    failures: &'a [Failed],
    after: Option<&'a Report>,
}

#[derive(Serialize)]
struct StepView {
    what: String,
    undo: String,
}

impl Doctor {
    /// Checks, and mends where that is asked for.
    pub(crate) fn run(self, output: Output) -> Result<(), Failure> {
        let is_json = self.json || output.format == Format::Json;
        let output = Output {
            format: if is_json { Format::Json } else { Format::Table },
        };
        let report = self.look();
        if self.fix {
            return self.mend(output, &report);
        }
        if is_json {
            output.one(&report, Vec::new())?;
        } else {
            output::text(&report.text(self.style()))?;
        }
        self.keep(&report)?;
        outcome(&report)
    }

    fn wishes(&self) -> Wishes {
        let mut wishes = Wishes::of(self.role);
        wishes.peers.clone_from(&self.peers);
        wishes.networks.clone_from(&self.networks);
        wishes.link_mbit = self.link;
        wishes.mtu = self.mtu;
        if !self.ports.is_empty() {
            wishes.ports.clone_from(&self.ports);
        }
        wishes.data_dir = self.data_dir.clone().unwrap_or_else(api::default_data_dir);
        wishes.disk_probe_bytes = self.disk_test;
        wishes
    }

    fn look(&self) -> Report {
        let wishes = self.wishes();
        let facts = gather(&Roots::default(), &wishes);
        let taken = jiff::Timestamp::now()
            .strftime("%Y-%m-%dT%H:%M:%SZ")
            .to_string();
        Report::new(taken, CHECKS, vec![facts], wishes)
    }

    fn style(&self) -> Style {
        Style {
            color: output::color_on_stdout(),
            all: self.all,
        }
    }

    /// The page, where one is asked for.
    fn keep(&self, report: &Report) -> Result<(), Failure> {
        let Some(path) = &self.html else {
            return Ok(());
        };
        let failure = |error| Failure::local(format!("cannot write {}", path.display()), &error);
        fs::write(path, report.html()).map_err(failure)
    }

    fn mend(&self, output: Output, before: &Report) -> Result<(), Failure> {
        let mended = mend(output, before, self.style(), self.yes, &|| self.look())?;
        let Some((applied, after)) = mended else {
            self.keep(before)?;
            return outcome(before);
        };
        self.keep(&after)?;
        not_done(&applied)?;
        outcome(&after)
    }
}

/// Shows a report and what of it can be mended from here, asks, mends it, and looks again; what came of it, where
/// something was done.
pub(crate) fn mend(
    output: Output,
    before: &Report,
    style: Style,
    yes: bool,
    look: &dyn Fn() -> Report,
) -> Result<Option<(Applied, Report)>, Failure> {
    let plan = Plan::make(&before.fixes(), &Roots::default()).map_err(unplanned)?;
    let is_json = output.format == Format::Json;
    if !is_json {
        output::text(&before.text(style))?;
        output::text(&preview(&plan))?;
    }
    let agreed = !plan.is_empty() && (yes || (!is_json && agree()?));
    if !agreed {
        if is_json {
            output.one(&mended(before, &plan, None, None), Vec::new())?;
        } else {
            output::text("Nothing was changed.\n")?;
        }
        return Ok(None);
    }
    let applied = plan.apply();
    let after = look();
    if is_json {
        output.one(
            &mended(before, &plan, Some(&applied), Some(&after)),
            Vec::new(),
        )?;
    } else {
        output::text(&done(&applied))?;
        output::text(&after.text(style))?;
    }
    Ok(Some((applied, after)))
}

fn mended<'a>(
    before: &'a Report,
    plan: &'a Plan,
    applied: Option<&'a Applied>,
    after: Option<&'a Report>,
) -> Mended<'a> {
    let view = |step: &::doctor::fix::Step| StepView {
        what: step.what(),
        undo: step.undo(),
    };
    Mended {
        before,
        steps: plan.steps.iter().map(view).collect(),
        remarks: &plan.remarks,
        applied: applied.is_some(),
        undo: applied
            .map(|applied| applied.undo.clone())
            .unwrap_or_default(),
        failures: applied.map_or(&[], |applied| &applied.failures),
        after,
    }
}

fn preview(plan: &Plan) -> String {
    if plan.is_empty() {
        return format!(
            "\nNothing of this can be mended from here.\n{}",
            plan.preview()
        );
    }
    format!("\nTo be done:\n{}\n", plan.preview())
}

fn done(applied: &Applied) -> String {
    let mut lines = Vec::new();
    if !applied.undo.is_empty() {
        let undo = applied.undo.join("\n  ");
        lines.push(format!("Done. To undo it:\n  {undo}\n"));
    }
    let failures = applied.failures.iter();
    lines.extend(failures.map(|failed| format!("Not done: {}: {}", failed.what, failed.why)));
    lines.push("Checked again:\n".to_owned());
    lines.join("\n")
}

/// Asks; where nobody can be asked, the answer is no.
fn agree() -> Result<bool, Failure> {
    if !prompt::interactive() {
        return Ok(false);
    }
    prompt::yes_or_no("Do this?")
}

fn outcome(report: &Report) -> Result<(), Failure> {
    if !report.fails() {
        return Ok(());
    }
    let count = report.counts.get("failure").copied().unwrap_or(0);
    let what = format!("{} failed", super::count(count, "check"));
    let problem = Problem::new(Code::Refused, what);
    Err(Failure {
        problem: problem.next("see `mend` at each of them; --fix does what can be done from here"),
        exit: Exit::Failed,
    })
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "it is what map_err hands over"
)]
fn unplanned(error: PlanError) -> Failure {
    Failure {
        problem: Problem::new(Code::Refused, error.to_string()).next("nothing was changed"),
        exit: Exit::Failed,
    }
}

/// Steps that failed, the first of them first.
pub(crate) fn not_done(applied: &Applied) -> Result<(), Failure> {
    let mut failures = applied.failures.iter();
    let Some(first) = failures.next() else {
        return Ok(());
    };
    let mut problem = Problem::new(Code::Refused, format!("{}: {}", first.what, first.why));
    for failed in failures.take(limits::UNDO_LINES_MAX) {
        problem = problem.detail(format!("{}: {}", failed.what, failed.why));
    }
    Err(Failure {
        problem: problem.next("mend that and run it again: what is done already is not done twice"),
        exit: Exit::Failed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speeds_and_sizes() {
        assert_eq!(speed("10G"), Ok(10_000));
        assert_eq!(speed("100m"), Ok(100));
        for text in ["", "G", "10", "0G", "-1G", "1e9G", "99999999999999G"] {
            assert!(speed(text).is_err(), "{text}");
        }
        assert_eq!(probe_size("off"), Ok(0));
        assert_eq!(probe_size("1M"), Ok(1 << 20));
        assert!(probe_size("5G").is_err());
    }
}
