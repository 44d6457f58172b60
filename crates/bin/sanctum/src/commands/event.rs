//! `sanctum event`: what happened.

use api::request::EventQuery;
use clap::{Args, Subcommand, ValueEnum};
use events::Event;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};

use crate::cli::Context;
use crate::failure::Failure;
use crate::limits;
use crate::output::{self, Format, visible};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List events, newest last
    #[command(after_help = "Examples:\n  \
        sanctum event list --since 2h\n  \
        sanctum event list --severity warning --since 2026-12-01\n  \
        sanctum event list --changes")]
    List {
        /// Maximum number of events (default: 30, or all with --since)
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
        #[command(flatten)]
        which: Which,
    },
    /// Print events as they occur, until Ctrl-C
    #[command(after_help = "Examples:\n  sanctum event follow --since 10m --severity warning")]
    Follow {
        /// Exit after this many events
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        #[command(flatten)]
        which: Which,
    },
}

/// Which events.
#[derive(Args, Debug)]
pub(crate) struct Which {
    /// Only events since this time: a duration (30m, 2h, 7d), a local date or time (2026-12-01, 2026-12-01T08:00),
    /// or an RFC 3339 time
    #[arg(long, value_name = "TIME", value_parser = |text: &str| since(text, Timestamp::now()))]
    since: Option<Timestamp>,
    /// Only events after this event number
    #[arg(long, value_name = "N")]
    after: Option<u64>,
    /// Only events of this severity or higher
    #[arg(long, value_enum)]
    severity: Option<Severity>,
    /// Only events with this code, such as login-refused
    #[arg(long)]
    code: Option<String>,
    /// Only events with this subject, as shown in the SUBJECT column
    #[arg(long)]
    subject: Option<String>,
    /// Only administrative actions, with their changes to the settings (audit log)
    #[arg(long)]
    changes: bool,
}

impl From<Which> for EventQuery {
    fn from(which: Which) -> Self {
        Self {
            since_id: which.after,
            severity_min: which.severity.map(Into::into),
            code: which.code,
            subject: which.subject,
            changes: which.changes,
            limit: None,
        }
    }
}

/// Severities by the names of the events.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Severity {
    /// Normal operation
    Info,
    /// Needs attention; service continues
    Warning,
    /// An operation or component failed
    Error,
    /// Data or availability is at risk
    Critical,
}

impl From<Severity> for events::Severity {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Info => Self::Info,
            Severity::Warning => Self::Warning,
            Severity::Error => Self::Error,
            Severity::Critical => Self::Critical,
        }
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List { limit, which } => {
                let changes = which.changes;
                let events = select(context, which, limit).await?;
                if changes && context.output.format == Format::Table {
                    let changes: Vec<String> = events.iter().map(change).collect();
                    return output::text(&changes.join("\n"));
                }
                let rows = events.iter().map(cells).collect();
                let header = ["number", "time", "severity", "code", "subject", "message"];
                context.output.list(&events, &header, rows)
            }
            Self::Follow { limit, which } => {
                let following = follow(context, which, limit);
                tokio::select! {
                    ended = Box::pin(following) => ended,
                    // Ctrl-C is how a person ends this.
                    _ = tokio::signal::ctrl_c() => Ok(()),
                }
            }
        }
    }
}

/// Parses the value of `--since`.
fn since(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let local = |_| TimeZone::system().to_timestamp(text.parse::<DateTime>()?);
    let ago = |_| {
        let span = text.parse::<Span>()?.abs();
        now.checked_sub(span.to_duration(SpanRelativeTo::days_are_24_hours())?)
    };
    let time = text.parse::<Timestamp>().or_else(local).or_else(ago);
    time.map_err(|_| {
        "expected a duration (30m, 2h, 7d), a date (2026-12-01) or an RFC 3339 time".to_owned()
    })
}

/// The events that `event list` shows: the first `limit` with `--after`, otherwise the last.
async fn select(
    context: &Context,
    which: Which,
    limit: Option<usize>,
) -> Result<Vec<Event>, Failure> {
    let since = which.since;
    let mut query = EventQuery::from(which);
    let Some(since) = since else {
        query.limit = limit.or(Some(limits::EVENTS_LISTED));
        return Ok(context.client.events(&query).await?);
    };
    let from_the_start = query.since_id.is_some();
    let mut events = all(context, query).await?;
    events.retain(|event| event.time >= since);
    let limit = limit.unwrap_or(usize::MAX);
    if !from_the_start {
        events.drain(..events.len().saturating_sub(limit));
    }
    events.truncate(limit);
    Ok(events)
}

/// Fetches all matching events, oldest first, page by page.
async fn all(context: &Context, mut query: EventQuery) -> Result<Vec<Event>, Failure> {
    query.since_id.get_or_insert(0);
    query.limit = Some(api::limits::EVENTS_PER_PAGE_MAX);
    let mut events = Vec::new();
    loop {
        let page = context.client.events(&query).await?;
        let is_last = page.len() < api::limits::EVENTS_PER_PAGE_MAX;
        query.since_id = page.last().map(|event| event.id);
        events.extend(page);
        if is_last {
            return Ok(events);
        }
    }
}

/// The number of the event that precedes the first one at or after `since`.
async fn last_before(context: &Context, since: Timestamp) -> Result<u64, Failure> {
    let events = all(context, EventQuery::default()).await?;
    Ok(match events.iter().find(|event| event.time >= since) {
        Some(first) => first.id.saturating_sub(1),
        None => events.last().map_or(0, |event| event.id),
    })
}

/// What somebody did, and below it what that has changed, line by line.
fn change(event: &Event) -> String {
    let difference = event.difference.as_deref().unwrap_or_default();
    let lines = difference
        .lines()
        .map(|line| format!("  {}\n", visible(line)));
    output::line(&cells(event)) + "\n" + &lines.collect::<String>()
}

pub(crate) fn cells(event: &Event) -> Vec<String> {
    let mut message = event.message.clone();
    if let Some(cause) = &event.cause {
        message.push_str(&format!(" ({cause})"));
    }
    if let Some(next_step) = &event.next_step {
        message.push_str(&format!("; {next_step}"));
    }
    vec![
        event.id.to_string(),
        format!("{:.0}", event.time),
        event.severity.to_string(),
        event.code.clone(),
        event.subject.clone(),
        message,
    ]
}

/// Asks for the next events again and again; each answer comes within a bound.
async fn follow(context: &Context, which: Which, limit: Option<u64>) -> Result<(), Failure> {
    let since = which.since;
    let mut query = EventQuery::from(which);
    if let (Some(since), None) = (since, query.since_id) {
        query.since_id = Some(last_before(context, since).await?);
    }
    let is_recent = |event: &&Event| since.is_none_or(|since| event.time >= since);
    let mut left = limit.unwrap_or(u64::MAX);
    while left > 0 {
        query.limit = usize::try_from(left.min(limits::EVENTS_AT_ONCE)).ok();
        let next = context.client.next_events(&query).await?;
        if next.missed > 0 {
            eprintln!(
                "warning: {} events were dropped from the log before they could be shown",
                next.missed
            );
        }
        for event in next.events.iter().filter(is_recent) {
            left -= 1;
            let line = match context.output.format {
                Format::Json => serde_json::to_string(event)
                    .map_err(|error| Failure::local("cannot write JSON", &error.into()))?,
                Format::Table => output::line(&cells(event)),
            };
            // Whoever read what they wanted (`| head`) has closed the pipe.
            if !output::still_read(&format!("{line}\n"))? {
                return Ok(());
            }
        }
        query.since_id = Some(next.last_id);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_takes_durations_dates_and_times() {
        let now: Timestamp = "2026-12-21T12:00:00Z".parse().unwrap();
        for (text, time) in [
            ("30m", "2026-12-21T11:30:00Z"),
            ("2h", "2026-12-21T10:00:00Z"),
            ("7d", "2026-12-14T12:00:00Z"),
            ("2026-12-01T08:00:00+01:00", "2026-12-01T07:00:00Z"),
        ] {
            assert_eq!(since(text, now).unwrap().to_string(), time);
        }
        let midnight = TimeZone::system().to_datetime(since("2026-12-01", now).unwrap());
        assert_eq!(midnight.to_string(), "2026-12-01T00:00:00");
        for text in ["", "5", "yesterday", "2026-13-01", "99999999d"] {
            assert!(since(text, now).is_err(), "{text}");
        }
    }

    #[test]
    fn a_change_shows_its_lines() {
        let text = r#"{"id":3,"time":"2026-12-21T00:00:00Z","severity":"info","code":"settings-changed",
            "subject":"generation 3","message":"root changed the settings: x","difference":"-size = 1\n+size = 2\u001b"}"#;
        let event: Event = serde_json::from_str(text).unwrap();
        insta::assert_snapshot!(change(&event), @r"
        3  2026-12-21T00:00:00Z  info  settings-changed  generation 3  root changed the settings: x
          -size = 1
          +size = 2?
        ");
    }
}
