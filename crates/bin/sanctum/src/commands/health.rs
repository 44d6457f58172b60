//! `sanctum health`.

use std::fmt::Write as _;

use api::health::{Health, HealthCheck, HealthStatus};
use clap::Args;

use crate::cli::Context;
use crate::commands::count;
use crate::failure::Failure;
use crate::output::{self, visible};

/// The exit code of a Nagios plugin that cannot determine the status.
const UNKNOWN: u8 = 3;

#[derive(Debug, Args)]
#[command(
    after_help = "The exit code is 0 only if no check fails.\n\nExamples:\n  sanctum health\n  \
                  sanctum health --json\n  sanctum health --on san1 --nagios"
)]
pub(crate) struct Command {
    /// Act as a Nagios plugin: exit with 0 (OK), 1 (WARNING), 2 (CRITICAL) or 3 (UNKNOWN)
    #[arg(long)]
    nagios: bool,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let health = match context.client.health().await {
            Ok(health) => health,
            Err(error) => return self.unknown(error.into()),
        };
        match self.nagios {
            true => output::text(&plugin_output(&health))?,
            false => context.output.done(&health, &report(&health))?,
        }
        match health.status {
            HealthStatus::Ok => Ok(()),
            HealthStatus::Critical if self.nagios => Err(Failure::status(2)),
            _ => Err(Failure::status(1)),
        }
    }

    /// Reports that the service could not be asked.
    pub(crate) fn unknown(&self, failure: Failure) -> Result<(), Failure> {
        if !self.nagios {
            return Err(failure);
        }
        output::text(&format!(
            "SANCTUM UNKNOWN - {}\n",
            plugin_text(&failure.problem.what)
        ))?;
        Err(Failure::status(UNKNOWN))
    }
}

fn headline(check: &HealthCheck) -> String {
    let host = check.host.as_ref().map(|host| format!(" on {host}"));
    let message = check.message.trim_end().replace('\n', " ");
    visible(&format!(
        "{}{}: {message}",
        check.name,
        host.unwrap_or_default()
    ))
}

fn report(health: &Health) -> String {
    let mut text = match health.checks.len() {
        0 => "ok: all checks pass".to_owned(),
        problems => format!("{}: {}", health.status, count(problems, "problem")),
    };
    for check in &health.checks {
        let _ = write!(
            text,
            "\n\n[{}] {}\n  since:      {:.0}\n  cause:      {}\n  what to do: {}",
            check.severity,
            headline(check),
            check.since,
            visible(&check.cause),
            visible(&check.remedy)
        );
    }
    text
}

/// In plugin output, `|` starts the performance data.
fn plugin_text(text: &str) -> String {
    visible(text).replace('|', "/")
}

fn plugin_output(health: &Health) -> String {
    let word = |status: HealthStatus| status.to_string().to_uppercase();
    let number = |status| {
        health
            .checks
            .iter()
            .filter(|check| check.severity == status)
            .count()
    };
    let summary = match health.checks.as_slice() {
        [] => "all checks pass".to_owned(),
        [only] => headline(only),
        [first, others @ ..] => format!("{} (and {} more)", headline(first), others.len()),
    };
    let mut text = format!(
        "SANCTUM {} - {} | critical={};;;0 warning={};;;0\n",
        word(health.status),
        plugin_text(&summary),
        number(HealthStatus::Critical),
        number(HealthStatus::Warning)
    );
    for check in health.checks.iter().skip(1) {
        let _ = writeln!(
            text,
            "{}: {}",
            word(check.severity),
            plugin_text(&headline(check))
        );
    }
    text
}
