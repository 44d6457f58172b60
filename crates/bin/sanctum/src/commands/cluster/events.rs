//! `sanctum cluster events`: what happened in the cluster.

use api::cluster::{ClusterEvent, ClusterEventQuery};
use clap::Args;
use tokio::time::MissedTickBehavior;

use super::status::Mood;
use crate::cli::Context;
use crate::failure::Failure;
use crate::limits;
use crate::output::{self, Format};

/// Which events.
#[derive(Args, Debug)]
pub(crate) struct Events {
    /// Keep printing new events until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// List only events after this ID (default: the most recent events)
    #[arg(long, value_name = "ID")]
    after: Option<u64>,
    /// Maximum number of past events to list
    #[arg(long, value_name = "N", default_value_t = limits::EVENTS_LISTED)]
    limit: usize,
}

impl Events {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let query = ClusterEventQuery {
            after: self.after,
            limit: Some(self.limit),
        };
        let events = context.client.cluster_events(&query).await?;
        if !self.follow {
            let rows = events.iter().map(cells).collect();
            return context.output.list(&events, &HEADER, rows);
        }
        let following = follow(context, events, self.after);
        tokio::select! {
            ended = Box::pin(following) => ended,
            // Ctrl-C is how a person ends this.
            _ = tokio::signal::ctrl_c() => Ok(()),
        }
    }
}

/// Tells `events`, then asks for those after them again and again.
async fn follow(
    context: &Context,
    mut events: Vec<ClusterEvent>,
    after: Option<u64>,
) -> Result<(), Failure> {
    let mut last = after.unwrap_or(0);
    let mut looks = tokio::time::interval(limits::EVENT_LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        for event in &events {
            last = last.max(event.id);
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
        looks.tick().await;
        let query = ClusterEventQuery {
            after: Some(last),
            limit: Some(limits::EVENTS_LISTED),
        };
        events = context.client.cluster_events(&query).await?;
    }
}

/// Columns of events.
const HEADER: [&str; 6] = ["id", "time", "severity", "code", "object", "message"];

fn cells(event: &ClusterEvent) -> Vec<String> {
    let more = [&event.cause, &event.next_step];
    let more = more.into_iter().filter(|text| !text.is_empty());
    let mut message = event.message.clone();
    for text in more {
        message.push_str(if message.ends_with('.') { " " } else { ". " });
        message.push_str(text);
    }
    vec![
        event.id.to_string(),
        time(event.at),
        event.severity.clone(),
        event.number.to_string(),
        event.subject.clone(),
        message,
    ]
}

/// Columns of events where there is little room.
pub(super) const SHORT: [&str; 3] = ["time", "object", "event"];

/// An event in these columns.
pub(super) fn short(event: &ClusterEvent) -> Vec<String> {
    vec![time(event.at), event.subject.clone(), event.message.clone()]
}

/// How much an event matters.
pub(super) fn mood(event: &ClusterEvent) -> Mood {
    match event.severity.as_str() {
        "info" => Mood::Well,
        "warning" => Mood::Care,
        _ => Mood::Bad,
    }
}

/// Milliseconds since 1970 as people read them.
pub(crate) fn time(at: u64) -> String {
    let time = i64::try_from(at).map(jiff::Timestamp::from_millisecond);
    match time {
        Ok(Ok(time)) => format!("{time:.0}"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_says_why_and_what_to_do() {
        let event = ClusterEvent {
            id: 12,
            at: 1_797_628_800_999,
            number: 210,
            severity: "warning".to_owned(),
            subject: "san1".to_owned(),
            message: "The witness does not answer.".to_owned(),
            cause: "Its host is down.".to_owned(),
            next_step: "Look at the host.".to_owned(),
        };
        insta::assert_snapshot!(output::table(&HEADER, vec![cells(&event)]), @r"
        ID  TIME                  SEVERITY  CODE  OBJECT  MESSAGE
        12  2026-12-18T21:20:00Z  warning   210   san1    The witness does not answer. Its host is down. Look at the host.
        ");
        assert_eq!(time(u64::MAX), "");
    }
}
