//! `sanctum health`.

use std::fmt::Write as _;

use api::health::{Health, HealthCheck, HealthStatus, MuteFilter, NewMute};
use clap::{Args, Subcommand};
use jiff::Timestamp;

use crate::cli::Context;
use crate::commands::count;
use crate::end_time;
use crate::failure::Failure;
use crate::output::{self, visible};

/// The exit code of a Nagios plugin that cannot determine the status.
const UNKNOWN: u8 = 3;

#[derive(Debug, Args)]
#[command(
    after_help = "The exit code is 0 only if no check fails, apart from muted checks.\n\nExamples:\n  sanctum health\n  \
                  sanctum health --json\n  sanctum health --on san1 --nagios"
)]
pub(crate) struct Command {
    /// Act as a Nagios plugin: exit with 0 (OK), 1 (WARNING), 2 (CRITICAL) or 3 (UNKNOWN)
    #[arg(long)]
    nagios: bool,
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Keep a failing check out of the health status and the alerts for a time
    #[command(
        after_help = "On a cluster node, the mute is cluster-wide.\n\nExamples:\n  \
        sanctum health mute disk-health /dev/sda --until 7d --reason \"replacement ordered\"\n  \
        sanctum health mute node-down node2 --until 4h --reason \"memory upgrade\" --force"
    )]
    Mute {
        #[command(flatten)]
        selection: Selection,
        /// End of the mute: a duration (12h, 30d, 1y), a date (at 00:00 local time) or an RFC 3339 time
        #[arg(long, value_name = "TIME", value_parser = end_time::parse)]
        until: Timestamp,
        /// Why the check is muted
        #[arg(long, value_name = "TEXT")]
        reason: String,
        /// Mute the check even if it does not fail yet, or becomes critical later
        #[arg(long)]
        force: bool,
    },
    /// End the mutes of a check
    #[command(after_help = "Examples:\n  sanctum health unmute disk-health /dev/sda")]
    Unmute(Selection),
}

#[derive(Debug, Args)]
struct Selection {
    /// Name of the check, as `sanctum health` shows it
    check: String,
    /// The affected object, such as a disk, node or mount point (default: all)
    subject: Option<String>,
    /// The affected host of the cluster (default: all)
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
}

impl Verb {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Mute {
                selection,
                until,
                reason,
                force,
            } => {
                let new = NewMute {
                    check: selection.check,
                    subject: selection.subject,
                    host: selection.host,
                    reason,
                    until,
                    force,
                };
                let mute = context.client.mute_check(&new).await?;
                let health = context.client.health().await;
                let is_unused = health.is_ok_and(|health| {
                    !health
                        .checks
                        .iter()
                        .chain(&health.muted)
                        .any(|check| mute.covers(check))
                });
                let unless = match mute.severity {
                    _ if is_unused => "; no failing check matches this mute",
                    HealthStatus::Critical => "",
                    _ => ", unless it becomes critical",
                };
                context.output.done(
                    &mute,
                    &visible(&format!("muted {mute} until {until:.0}{unless}")),
                )
            }
            Self::Unmute(Selection {
                check,
                subject,
                host,
            }) => {
                let ended = context
                    .client
                    .unmute_check(&check, &MuteFilter { subject, host })
                    .await?;
                let lines = ended.iter().map(|mute| visible(&format!("unmuted {mute}")));
                context
                    .output
                    .done(&ended, &Vec::from_iter(lines).join("\n"))
            }
        }
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        if let Some(verb) = self.verb {
            return verb.run(context).await;
        }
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

/// The summary of a health whose status is ok.
fn passing(health: &Health) -> String {
    match health.muted.len() {
        0 => "all checks pass".to_owned(),
        muted => count(muted, "muted problem"),
    }
}

fn report(health: &Health) -> String {
    let mut text = match health.checks.len() {
        0 => format!("ok: {}", passing(health)),
        problems => format!("{}: {}", health.status, count(problems, "problem")),
    };
    for check in &health.checks {
        let _ = write!(
            text,
            "\n\n[{}] {}\n  subject:    {}\n  since:      {:.0}\n  cause:      {}\n  what to do: {}",
            check.severity,
            headline(check),
            visible(&check.subject),
            check.since,
            visible(&check.cause),
            visible(&check.remedy)
        );
    }
    for mute in &health.mutes {
        let _ = write!(
            text,
            "\n\n[muted] {}\n  until:      {:.0}\n  reason:     {} ({})",
            visible(&mute.to_string()),
            mute.until,
            visible(&mute.reason),
            visible(&mute.by)
        );
        for check in health.muted.iter().filter(|check| mute.covers(check)) {
            let _ = write!(text, "\n  problem:    {}", headline(check));
        }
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
        [] => passing(health),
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
