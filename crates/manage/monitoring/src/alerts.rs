//! Sends events to administrators by e-mail or webhook.
//!
//! Events within one second are batched, and each rule sends at most one message a minute. Undelivered events are
//! queued and retried, and the failure is recorded as an event. The last delivered event of each rule is stored
//! (`checkpoints`), so a restart loses no alert; a message in flight may be sent twice.

mod checkpoints;
mod delivery;

use std::collections::BTreeMap;
use std::time::Instant;

use changes::Admin;
use events::{Delivery, Draft, Event, Subscription};
use settings::{Alert, Severity};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use self::checkpoints::{Mark, Marks};
use self::delivery::{Told, send};
use crate::limits;

/// What tells that a message waits; the rule whose message it is is not told of it.
const FAILED: &str = "alert-failed";

/// Events that go into one message.
#[derive(Debug, Default)]
struct Batch {
    events: Vec<Event>,
    /// How many there are beside.
    more: usize,
    last: Option<Mark>,
}

/// What waits for a rule's next message.
#[derive(Debug, Default)]
struct Outbox {
    batch: Batch,
    /// A message is on its way.
    sending: bool,
    /// When the next one may go.
    next: Option<Instant>,
    /// Tries in a row that came to nothing.
    failures: u32,
}

/// What came of a message.
type Sent = (Alert, Batch, Result<(), String>);

/// Tells what happens, for ever.
pub async fn follow(admin: Admin) {
    let mut marks = Marks::load(&admin.data_dir().events()).await;
    let last = admin.events().health().last_id;
    let Ok(mut followed) = admin.events().subscribe(Some(marks.first(last))) else {
        return;
    };
    // A rule is not told of what was before it.
    let mut seen = Mark::now(last);
    let mut outboxes: BTreeMap<String, Outbox> = BTreeMap::new();
    let mut sending: JoinSet<Sent> = JoinSet::new();
    let mut ticks = interval(limits::ALERT_TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Ok(current) = admin.current() else {
            continue;
        };
        while let Some(sent) = sending.try_join_next() {
            settle(&admin, &mut outboxes, &mut marks, sent.ok());
        }
        let alerts = &current.document.alerts;
        let new = happened(&mut followed);
        outboxes.retain(|name, _| alerts.iter().any(|alert| alert.name == *name));
        marks.keep(alerts);
        for alert in alerts {
            let outbox = outboxes.entry(alert.name.clone()).or_default();
            outbox.take(alert, marks.of(alert, seen), &new);
            if let Some(batch) = outbox.due(tasks::now()) {
                let host = current.document.service.name.clone();
                sending.spawn(tell(alert.clone(), Told { host, batch }));
            }
        }
        seen = new.last().map_or(seen, Mark::of);
        marks.save();
    }
}

async fn tell(alert: Alert, told: Told) -> Sent {
    let sent = send(&alert, &told).await;
    (alert, told.batch, sent)
}

/// Notes that people know, or keeps for later what they could not be told.
fn settle(
    admin: &Admin,
    outboxes: &mut BTreeMap<String, Outbox>,
    marks: &mut Marks,
    sent: Option<Sent>,
) {
    // One that broke off has told nobody: it comes again after the next start.
    let Some((alert, batch, sent)) = sent else {
        return;
    };
    // A rule that is gone waits for nothing.
    let Some(outbox) = outboxes.get_mut(&alert.name) else {
        return;
    };
    outbox.sending = false;
    let Err(error) = sent else {
        outbox.failures = 0;
        if let Some(last) = batch.last {
            marks.set(&alert, last);
        }
        return;
    };
    outbox.keep(batch, tasks::now());
    if outbox.failures == limits::ALERT_TRIES {
        let name = &alert.name;
        let message = format!("Alert \"{name}\" cannot be delivered; events are queued");
        let next = "check that the mail server or webhook is running and reachable from this host";
        let draft = Draft::warning(FAILED, name, &message).cause(&error);
        admin.events().record(draft.next_step(next));
    }
}

fn happened(followed: &mut Subscription) -> Vec<Event> {
    let mut events = Vec::new();
    while let Some(delivery) = followed.try_next() {
        match delivery {
            Delivery::Event(event) => events.push(*event),
            Delivery::Lagged { .. } => {}
            Delivery::Closed => break,
        }
    }
    events
}

fn is_for(alert: &Alert, event: &Event) -> bool {
    let matters = match event.severity {
        events::Severity::Info => Severity::Info,
        events::Severity::Warning => Severity::Warning,
        events::Severity::Error => Severity::Error,
        events::Severity::Critical => Severity::Critical,
    };
    let of_itself = event.code == FAILED && event.subject == alert.name;
    !of_itself
        && matters >= alert.severity
        && (alert.codes.is_empty() || alert.codes.contains(&event.code))
}

impl Batch {
    fn add(&mut self, event: Event) {
        self.last = Some(Mark::of(&event));
        if self.events.len() < limits::ALERT_EVENTS_MAX {
            self.events.push(event);
        } else {
            self.more += 1;
        }
    }
}

impl Outbox {
    /// Takes what a rule wants, but for what its people know.
    fn take(&mut self, alert: &Alert, known: Mark, new: &[Event]) {
        let untold = new.iter().filter(|event| !known.covers(event));
        for event in untold.filter(|event| is_for(alert, event)) {
            self.batch.add(event.clone());
        }
    }

    /// What is to be sent now.
    fn due(&mut self, now: Instant) -> Option<Batch> {
        let rests = self.sending || self.next.is_some_and(|next| now < next);
        if rests || self.batch.events.is_empty() {
            return None;
        }
        self.sending = true;
        self.next = Some(now + limits::ALERT_PAUSE);
        Some(std::mem::take(&mut self.batch))
    }

    /// Keeps what could not be sent, before what came since.
    fn keep(&mut self, batch: Batch, now: Instant) {
        let newer = std::mem::replace(&mut self.batch, batch);
        for event in newer.events {
            self.batch.add(event);
        }
        self.batch.more += newer.more;
        self.batch.last = newer.last.or(self.batch.last);
        self.failures = self.failures.saturating_add(1);
        let pause = match self.failures < limits::ALERT_TRIES {
            true => limits::ALERT_TRY_AGAIN,
            false => limits::ALERT_PAUSE,
        };
        self.next = Some(now + pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alert(severity: Severity, codes: &[&str]) -> Alert {
        Alert {
            name: "a".to_owned(),
            severity,
            codes: codes.iter().map(|code| (*code).to_owned()).collect(),
            mail: None,
            webhook: None,
        }
    }

    fn event(severity: &str, code: &str) -> Event {
        let text = format!(
            r#"{{"id":1,"time":"2026-12-21T00:00:00Z","severity":"{severity}","code":"{code}","subject":"disk0",
            "message":"It failed","next_step":"mend it"}}"#
        );
        serde_json::from_str(&text).unwrap()
    }

    /// Of the year before these events.
    fn nothing() -> Mark {
        serde_json::from_str(r#"{"id":9,"time":"2025-12-21T00:00:00Z"}"#).unwrap()
    }

    #[test]
    fn a_rule_is_told_what_it_wants() {
        let worse = alert(Severity::Error, &[]);
        assert!(is_for(&worse, &event("critical", "x")) && !is_for(&worse, &event("warning", "x")));
        let one = alert(Severity::Info, &["x"]);
        assert!(is_for(&one, &event("info", "x")) && !is_for(&one, &event("error", "y")));
        let failed = event("error", FAILED);
        assert!(is_for(&worse, &failed), "another alert's");
        let own = Alert {
            name: failed.subject.clone(),
            ..worse
        };
        assert!(!is_for(&own, &failed));
    }

    #[test]
    fn a_storm_is_one_message_a_minute() {
        let rule = alert(Severity::Info, &[]);
        let mut outbox = Outbox::default();
        let now = tasks::now();
        let most = limits::ALERT_EVENTS_MAX;
        let storm = vec![event("error", "x"); most + 7];
        outbox.take(&rule, nothing(), &storm);
        let batch = outbox.due(now).unwrap();
        assert_eq!((batch.events.len(), batch.more), (most, 7));
        outbox.take(&rule, nothing(), &storm[..1]);
        let later = now + limits::ALERT_PAUSE;
        assert!(outbox.due(later).is_none(), "one is on its way");
        outbox.sending = false;
        assert!(outbox.due(later - limits::ALERT_TICK).is_none());
        assert_eq!(outbox.due(later).unwrap().events.len(), 1);
        outbox.sending = false;
        outbox.take(&rule, Mark::of(&storm[0]), &storm[..1]);
        assert!(
            outbox.due(later + limits::ALERT_PAUSE).is_none(),
            "they know it"
        );
        let told = Told {
            host: "san".to_owned(),
            batch,
        };
        assert_eq!(told.subject(), "[san] error: It failed");
        assert!(told.text().contains("Next step: mend it") && told.text().contains("7 more"));
    }

    #[test]
    fn what_cannot_be_sent_waits() {
        let rule = alert(Severity::Info, &[]);
        let (mut outbox, mut now) = (Outbox::default(), tasks::now());
        for round in 1..=limits::ALERT_TRIES + 2 {
            outbox.take(&rule, nothing(), &[event("error", "x")]);
            now += limits::ALERT_PAUSE;
            let batch = outbox.due(now).unwrap();
            assert_eq!(batch.events.len(), round as usize);
            outbox.sending = false;
            outbox.keep(batch, now);
            assert!(outbox.due(now).is_none());
        }
    }
}
