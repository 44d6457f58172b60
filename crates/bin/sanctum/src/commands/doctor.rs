//! `sanctum doctor`: whether this host is ready for a role, and what mends it. Needs no service.

mod ceph;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use ::doctor::fix::{Applied, Failed, Plan, PlanError};
use ::doctor::rules::CHECKS;
use ::doctor::wishes::{Network, Peer};
use ::doctor::{Report, Role, Roots, Style, Wishes, gather};
use api::config::{Backing, Device};
use api::{Code, Problem, problem};
use clap::Args;
use san_config::Config;
use serde::Serialize;

use crate::failure::Failure;
use crate::output::{self, Format, Output};
use crate::unit::Unit;
use crate::{limits, prompt, size};

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    sanctum doctor\n  \
    sanctum doctor --role node --peer 10.0.2.1 --network storage=eth1 --mtu 9000\n  \
    sanctum doctor --fix")]
pub(crate) struct Doctor {
    /// Host role to check for: san, node or branch
    #[arg(long, value_name = "ROLE", default_value = "san")]
    role: Role,
    /// Test connectivity and path MTU to another host (repeatable)
    #[arg(long = "peer", value_name = "HOST[:PORT]")]
    peers: Vec<Peer>,
    /// Purpose (public, private or storage) of an interface or subnet, such as storage=eth1 or
    /// public=10.0.1.0/24 (repeatable)
    #[arg(long = "network", value_name = "PURPOSE=NETWORK")]
    networks: Vec<Network>,
    /// Expected speed of the storage links, such as 10G or 1000M
    #[arg(long = "link-speed", alias = "link", value_name = "SPEED", value_parser = speed)]
    link: Option<u64>,
    /// Expected MTU of the storage network, such as 9000
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1280..=65_535))]
    mtu: Option<u32>,
    /// TCP port that the service will listen on (repeatable; default: the role's ports)
    #[arg(long = "port", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    ports: Vec<u16>,
    /// Data directory of the service
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Size of the temporary file for the write test in the data directory; `off` skips the test
    #[arg(long, value_name = "SIZE", default_value = "8M", value_parser = probe_size)]
    disk_test: u64,
    /// Also write the report to an HTML file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Print the report as JSON (same as --output json)
    #[arg(long)]
    json: bool,
    /// Also show the checks that passed
    #[arg(long)]
    all: bool,
    /// Preview the automatic fixes, apply them after confirmation, and check again
    #[arg(long)]
    fix: bool,
    /// Apply the fixes without confirmation
    #[arg(long, requires = "fix")]
    yes: bool,
    /// Only test the access to Ceph, and print the result as JSON
    #[arg(long, hide = true)]
    probe_ceph: bool,
}

/// `10G`, `1000M`: powers of ten, as links are sold.
fn speed(text: &str) -> Result<u64, String> {
    let wrong = || "expected a speed in bits per second, such as 10G or 1000M".to_owned();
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
        return Err(format!("the maximum is {}", size::show(most)));
    }
    Ok(bytes)
}

/// The SAN's stored settings, if they can be read.
fn stored_config(data_dir: &Path) -> Option<Config> {
    let path = data_dir.join("settings/current.toml");
    let text = ::doctor::within(::doctor::limits::IMAGE_PROBE_TIME, move || {
        fs::read(path).map_err(|error| error.to_string())
    });
    Some(settings::parse(&text.ok()?).ok()?.iscsi)
}

fn image_directories(config: &Config) -> Vec<PathBuf> {
    let directory = |device: &Device| match &device.backing {
        Backing::Image { path, .. } => path.parent().map(Path::to_owned),
        _ => None,
    };
    let unique: BTreeSet<_> = config.devices.iter().filter_map(directory).collect();
    unique.into_iter().collect()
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
        let is_json = self.json || self.probe_ceph || output.format == Format::Json;
        let output = Output {
            format: if is_json { Format::Json } else { Format::Table },
        };
        if self.probe_ceph {
            let (wishes, settings) = self.wishes();
            output.one(&ceph::probe(&wishes.data_dir, settings), Vec::new())?;
            ::doctor::ceph_probe::exit(0);
        }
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

    /// The requirements, and the Ceph settings of a gateway.
    fn wishes(&self) -> (Wishes, Option<san_config::Ceph>) {
        let mut wishes = Wishes::of(self.role);
        wishes.peers.clone_from(&self.peers);
        wishes.networks.clone_from(&self.networks);
        wishes.link_mbit = self.link;
        wishes.mtu = self.mtu;
        if !self.ports.is_empty() {
            wishes.ports.clone_from(&self.ports);
        }
        let packaged = || Unit::of(self.role.name()).map(|unit| unit.data_dir);
        let data_dir = self.data_dir.clone().or_else(packaged);
        wishes.data_dir = data_dir.unwrap_or_else(api::default_data_dir);
        wishes.disk_probe_bytes = self.disk_test;
        let Some(Some(config)) = (self.role == Role::San).then(|| stored_config(&wishes.data_dir))
        else {
            return (wishes, None);
        };
        wishes.image_dirs = image_directories(&config);
        for address in config.ceph.iter().flat_map(|ceph| &ceph.addresses) {
            if !wishes.ports.contains(&address.port()) {
                wishes.ports.push(address.port());
            }
        }
        (wishes, config.ceph)
    }

    fn look(&self) -> Report {
        let (wishes, settings) = self.wishes();
        let facts = std::thread::scope(|scope| {
            let probe = settings.map(|_| scope.spawn(|| ceph::collect(&wishes.data_dir)));
            let mut facts = gather(&Roots::default(), &wishes);
            facts.ceph = probe.and_then(|probe| probe.join().ok());
            facts
        });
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
        return format!("\nNo automatic fixes are available.\n{}", plan.preview());
    }
    format!("\nPlanned changes:\n{}\n", plan.preview())
}

fn done(applied: &Applied) -> String {
    let mut lines = Vec::new();
    if !applied.undo.is_empty() {
        let undo = applied.undo.join("\n  ");
        lines.push(format!("Changes applied. To undo them:\n  {undo}\n"));
    }
    let failures = applied.failures.iter();
    lines.extend(failures.map(|failed| format!("Failed: {}: {}", failed.what, failed.why)));
    lines.push("Results after the changes:\n".to_owned());
    lines.join("\n")
}

/// Asks; where nobody can be asked, the answer is no.
fn agree() -> Result<bool, Failure> {
    if !prompt::interactive() {
        return Ok(false);
    }
    prompt::yes_or_no("Apply these changes?")
}

fn outcome(report: &Report) -> Result<(), Failure> {
    if !report.fails() {
        return Ok(());
    }
    let count = report.counts.get("failure").copied().unwrap_or(0);
    let problem = problem!(Refused, "{} failed", super::count(count, "check"));
    Err(Failure::failed(problem.next(
        "follow the `fix` line of each failed check, or add --fix to apply the automatic fixes",
    )))
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "it is what map_err hands over"
)]
fn unplanned(error: PlanError) -> Failure {
    Failure::failed(
        Problem::new(Code::Refused, error.to_string())
            .next("resolve this problem and run the command again; nothing was changed"),
    )
}

/// Steps that failed, the first of them first.
pub(crate) fn not_done(applied: &Applied) -> Result<(), Failure> {
    let mut failures = applied.failures.iter();
    let Some(first) = failures.next() else {
        return Ok(());
    };
    let what = format!("cannot apply a fix: {}: {}", first.what, first.why);
    let mut problem = Problem::new(Code::Refused, what);
    for failed in failures.take(limits::UNDO_LINES_MAX) {
        problem = problem.detail(format!("{}: {}", failed.what, failed.why));
    }
    Err(Failure::failed(problem.next(
        "resolve the cause and run the command again; completed changes are not repeated",
    )))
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
