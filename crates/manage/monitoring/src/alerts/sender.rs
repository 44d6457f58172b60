//! Schedules the messages of one stream: one at a time for each alert, with pauses and retries.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use changes::Admin;
use events::Draft;
use tokio::task::{Id, JoinSet};

use super::delivery::{Failure, Refused, send};
use super::destination::Destinations;
use super::filter::FAILED;
use super::ledger::{Ledger, Ledgers, Outcome, Receipt};
use super::rules::Rule;
use crate::limits;

/// The delivery attempts of one alert.
#[derive(Debug, Default)]
pub(super) struct Channel {
    name: String,
    in_flight: Option<(Id, Receipt)>,
    /// The destinations of the last attempt.
    destinations: Destinations,
    /// The start of the last attempt.
    pub(super) last: Option<Instant>,
    /// Failed attempts in a row.
    pub(super) failures: u32,
    /// The shortest pause while the server replies "too many requests".
    backoff: Duration,
    /// The last outcome for the ledger. It is kept because a write to the cluster database can fail.
    outcome: Option<(Receipt, Outcome)>,
}

impl Channel {
    pub(super) fn is_due(&self, rule: &Rule, ledger: &Ledger, now: Instant) -> bool {
        let is_urgent =
            rule.alert.syslog.is_some() || ledger.queue.iter().any(|each| each.state.is_some());
        let retry = ledger.retry_pause();
        let pause = match self.failures {
            0 if ledger.pending() == 0 => retry.unwrap_or(limits::ALERT_PAUSE),
            0 if !is_urgent => limits::ALERT_PAUSE,
            0..limits::ALERT_TRIES => limits::ALERT_SHORT_PAUSE,
            _ => limits::ALERT_TRY_AGAIN,
        };
        // A new URL ends the back-off.
        let is_limited = pause < self.backoff && self.destinations == rule.destinations();
        let pause = if is_limited { self.backoff } else { pause };
        self.in_flight.is_none()
            && (ledger.pending() > 0 || retry.is_some() || rule.alert.is_heartbeat())
            && self.last.is_none_or(|last| now >= last + pause)
    }

    /// Doubles the pause, or takes the longer one that the server asks for.
    fn back_off(&mut self, wait: Option<Duration>) {
        let doubled = (self.backoff * 2).max(limits::ALERT_TRY_AGAIN);
        let pause = wait.map(|wait| wait.max(doubled).min(limits::ALERT_BACKOFF_MAX));
        self.backoff = pause.unwrap_or_default();
    }
}

pub(super) struct Sender {
    admin: Admin,
    channels: BTreeMap<String, Channel>,
    attempts: JoinSet<Result<Refused, Failure>>,
}

impl Sender {
    pub(super) fn new(admin: &Admin) -> Self {
        Self {
            admin: admin.clone(),
            channels: BTreeMap::new(),
            attempts: JoinSet::new(),
        }
    }

    pub(super) fn is_due(&mut self, id: &str, rule: &Rule, ledger: &Ledger) -> bool {
        self.channels
            .entry(id.to_owned())
            .or_default()
            .is_due(rule, ledger, tasks::now())
    }

    /// Starts to deliver the ledger's queue, unless the alert has to wait.
    pub(super) fn send_if_due(&mut self, id: &str, rule: &Rule, ledger: &Ledger) {
        let channel = self.channels.entry(id.to_owned()).or_default();
        if channel.is_due(rule, ledger, tasks::now())
            && let Ok(current) = self.admin.current()
        {
            let message = ledger.message(&current.document.service.name);
            channel.destinations = rule.destinations();
            let attempt = self.attempts.spawn(send(rule.clone(), message));
            channel.name.clone_from(&rule.alert.name);
            channel.in_flight = Some((attempt.id(), ledger.receipt()));
            channel.last = Some(tasks::now());
        }
    }

    /// Waits until an attempt ends. Returns `None` if there is no outcome to wait for. Cancel safe.
    pub(super) async fn finished(&mut self) -> Option<()> {
        let joined = self.attempts.join_next_with_id().await?;
        let (task, result) = joined.unwrap_or_else(|error| (error.id(), Err(error.into())));
        let (channel, receipt) = self.channels.values_mut().find_map(|channel| {
            let (_, receipt) = channel.in_flight.take_if(|(id, _)| *id == task)?;
            Some((channel, receipt))
        })?;
        channel.back_off(result.as_ref().err().and_then(|failure| failure.wait));
        let error = match result {
            Ok(refused) => {
                let mut reached = channel.destinations.clone();
                reached.retain(|destination| !refused.contains_key(destination));
                channel.failures = 0;
                channel.outcome = Some((receipt, Outcome::Sent { reached, refused }));
                return Some(());
            }
            Err(failure) => failure.text,
        };
        channel.failures = channel.failures.saturating_add(1);
        // Health must not stay silent during a long pause.
        if channel.backoff > limits::ALERT_TRY_AGAIN {
            channel.failures = channel.failures.max(limits::ALERT_TRIES);
        }
        if channel.failures == limits::ALERT_TRIES {
            let message = format!(
                "Alert \"{}\" cannot be delivered; events are queued",
                channel.name
            );
            let next = "check that the alert's server is running and reachable from this host";
            let draft = Draft::warning(FAILED, &channel.name, &message).cause(&error);
            self.admin.events().record(draft.next_step(next));
        }
        if channel.failures >= limits::ALERT_TRIES {
            // The full pause gives another node the time to take over.
            (channel.last, channel.outcome) = (
                Some(tasks::now()),
                Some((receipt, Outcome::Undeliverable(error))),
            );
        }
        Some(())
    }

    /// Records the last outcome of an alert in its ledger.
    pub(super) fn settle(&self, id: &str, ledger: &mut Ledger) {
        if let Some((receipt, outcome)) = self
            .channels
            .get(id)
            .and_then(|channel| channel.outcome.as_ref())
        {
            ledger.settle(*receipt, outcome);
        }
    }

    /// Forgets deleted alerts.
    pub(super) fn retain(&mut self, ledgers: &Ledgers) {
        self.channels.retain(|id, _| ledgers.contains_key(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_requests_lengthen_the_pause_until_another_result() {
        let mut channel = Channel::default();
        let pauses = [Some(0), Some(1), Some(500), Some(0), Some(u64::MAX), None].map(|seconds| {
            channel.back_off(seconds.map(Duration::from_secs));
            channel.backoff.as_secs()
        });
        assert_eq!(pauses, [30, 60, 500, 1000, 3600, 0]);
    }
}
