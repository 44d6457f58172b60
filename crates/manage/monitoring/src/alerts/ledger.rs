//! The delivery state of one alert in one stream.

use std::collections::BTreeMap;
use std::time::Duration;

use api::health::{CheckScope, HealthCheck, HealthStatus};
use events::{Event, Severity};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use settings::Alert;

use super::delivery::Refused;
use super::destination::Destinations;
use super::filter::UNDELIVERABLE;
use super::message::Message;
use super::problems::{Notification, Problems, fingerprint, json, truncate};
use super::rules::Rule;
use super::source::{Nodes, Source};
use crate::limits;

/// The longest error text that a ledger stores, in bytes.
const ERROR_BYTES_MAX: usize = 300;

/// Ledgers by rule ID.
pub(super) type Ledgers = BTreeMap<String, Ledger>;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Ledger {
    /// The last event that was examined.
    pub(super) cursor: u64,
    problems: Problems,
    /// Fingerprints of recent events, with the Unix time of their last occurrence. Oldest first.
    recent: Vec<(u64, i64)>,
    pub(super) queue: Vec<Notification>,
    /// Notifications that did not fit into the queue.
    pub(super) more: usize,
    /// Increases with each recorded outcome, so that no outcome is recorded twice.
    sequence: i64,
    /// Why the alert is undeliverable.
    error: Option<String>,
    /// In the cluster stream: the node that sends.
    pub(super) sender: Option<String>,
    /// The sender cannot deliver, so another node should try.
    handover: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    backlog: Option<Backlog>,
}

/// The notifications that some mail recipients lack. They are kept outside the queue, so they delay no other recipient.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Backlog {
    /// Newest first.
    notifications: Vec<Notification>,
    refused: Destinations,
    error: String,
    attempts: u32,
}

/// The result of a delivery.
#[derive(Debug)]
pub(super) enum Outcome {
    Sent {
        reached: Destinations,
        refused: Refused,
    },
    Undeliverable(String),
}

/// The part of a ledger's queue that one message contains.
#[derive(Clone, Copy, Debug)]
pub(super) struct Receipt {
    sequence: i64,
    count: usize,
    more: usize,
}

impl Ledger {
    pub(super) fn new(cursor: u64) -> Self {
        // Receipts of a deleted alert with the same name must not match.
        Self {
            cursor,
            sequence: Timestamp::now().as_microsecond(),
            ..Self::default()
        }
    }

    /// Queues the source's new problems and events. The problems and the queue each get half of `bytes_max`.
    pub(super) fn collect(&mut self, rule: &Rule, source: &Source<'_>, bytes_max: usize) {
        let alert = &rule.alert;
        self.backlog
            .take_if(|backlog| backlog.refused.is_disjoint(&rule.destinations()));
        if alert.is_heartbeat() {
            return;
        }
        // While the queue is nearly full, changes stay undetected. The net change follows the next delivery.
        let count_max = 2 * limits::ALERT_EVENTS_MAX;
        if self.queue.len() < count_max * 3 / 4 && json(&self.queue).len() < bytes_max * 3 / 8 {
            for change in source.changes(&mut self.problems, rule, bytes_max / 2) {
                self.push(change, count_max, bytes_max / 2);
            }
        }
        // Events leave half of the queue to changes of health.
        for event in source.events(&mut self.cursor, alert) {
            if !alert.codes.is_empty() || !self.is_repeat(&event) {
                self.push(event.into(), limits::ALERT_EVENTS_MAX, bytes_max / 4);
            }
        }
        self.shrink_backlog(bytes_max);
    }

    fn push(&mut self, notification: Notification, count_max: usize, bytes_max: usize) {
        match self.queue.len() < count_max && json(&(&self.queue, &notification)).len() <= bytes_max
        {
            true => self.queue.push(notification),
            false => self.more += 1,
        }
    }

    /// Remembers a warning or error, and returns whether it is a retry. Retries may differ in numbers, such as ports.
    fn is_repeat(&mut self, event: &Event) -> bool {
        if event.severity == Severity::Info || event.by.is_some() {
            return false;
        }
        let words = event.message.bytes().filter(|byte| !byte.is_ascii_digit());
        let key = fingerprint(event.code.bytes().chain(event.subject.bytes()).chain(words));
        let now = event.time.as_second();
        self.recent
            .retain(|(_, time)| time.abs_diff(now) < limits::ALERT_REPEAT_WINDOW.as_secs());
        let known = self.recent.iter().position(|(other, _)| *other == key);
        if known.is_some() || self.recent.len() >= limits::ALERT_REPEATS_MAX {
            self.recent.remove(known.unwrap_or(0));
        }
        self.recent.push((key, now));
        known.is_some()
    }

    /// Fits the ledger into a share of the cluster's record that has become smaller.
    pub(super) fn shrink(&mut self, bytes_max: usize) {
        self.problems.shrink(bytes_max / 2);
        self.more += truncate(&mut self.queue, bytes_max / 2);
        self.shrink_backlog(bytes_max);
    }

    /// The backlog gets the space that the queue does not use, and drops its oldest notifications.
    fn shrink_backlog(&mut self, bytes_max: usize) {
        if let Some(backlog) = &mut self.backlog {
            backlog.notifications.truncate(limits::ALERT_EVENTS_MAX);
            truncate(
                &mut backlog.notifications,
                (bytes_max / 2).saturating_sub(json(&self.queue).len()),
            );
        }
    }

    /// The time until the next attempt for refused recipients. It doubles with each attempt.
    pub(super) fn retry_pause(&self) -> Option<Duration> {
        let backlog = self
            .backlog
            .as_ref()
            .filter(|backlog| !backlog.notifications.is_empty())?;
        let factor = 2_u32.saturating_pow(backlog.attempts.saturating_sub(1));
        Some((limits::ALERT_SHORT_PAUSE * factor).min(limits::ALERT_RECIPIENT_PAUSE_MAX))
    }

    /// The backlog, once its recipients count as undeliverable.
    fn refusals(&self) -> Option<&Backlog> {
        self.backlog
            .as_ref()
            .filter(|backlog| backlog.attempts >= limits::ALERT_TRIES)
    }

    /// Whether the alert is not known to be undeliverable to a destination.
    pub(super) fn reaches(&self, destination: u64) -> bool {
        self.error.is_none()
            && self
                .refusals()
                .is_none_or(|backlog| !backlog.refused.contains(&destination))
    }

    /// The backlog and the whole queue, sent by `host`.
    pub(super) fn message(&self, host: &str) -> Message {
        let earlier = self
            .backlog
            .iter()
            .flat_map(|backlog| backlog.notifications.iter().rev());
        Message {
            host: host.to_owned(),
            events: earlier.chain(&self.queue).cloned().collect(),
            more: self.more,
        }
    }

    /// The number of notifications that are not delivered yet.
    pub(super) const fn pending(&self) -> usize {
        self.queue.len() + self.more
    }

    /// The receipt for a message with the whole queue.
    pub(super) const fn receipt(&self) -> Receipt {
        Receipt {
            sequence: self.sequence,
            count: self.queue.len(),
            more: self.more,
        }
    }

    /// Records that a message was delivered, or that the alert is undeliverable. Idempotent.
    pub(super) fn settle(&mut self, receipt: Receipt, outcome: &Outcome) {
        let is_idle = self.pending() == 0 && self.error.is_none() && self.backlog.is_none();
        let is_routine_heartbeat = is_idle && matches!(outcome, Outcome::Sent { .. });
        if receipt.sequence != self.sequence || is_routine_heartbeat {
            return;
        }
        self.sequence += 1;
        let short = |text: &str| text[..text.floor_char_boundary(ERROR_BYTES_MAX)].to_owned();
        let (reached, refused) = match outcome {
            Outcome::Sent { reached, refused } => (reached, refused),
            Outcome::Undeliverable(error) => {
                (self.error, self.handover) = (Some(short(error)), true);
                return;
            }
        };
        (self.error, self.handover) = (None, false);
        self.more = self.more.saturating_sub(receipt.more);
        let earlier = self.backlog.take().unwrap_or_default();
        let sent = self.queue.drain(..receipt.count.min(self.queue.len()));
        let mut notifications = Vec::from_iter(sent.rev().chain(earlier.notifications));
        notifications.retain_mut(|each| {
            each.skip.extend(reached);
            refused.keys().any(|to| !each.skip.contains(to))
        });
        self.backlog = (!refused.is_empty()).then(|| Backlog {
            notifications,
            refused: refused.keys().copied().collect(),
            error: short(&Vec::from_iter(refused.values().cloned()).join("; ")),
            attempts: earlier.attempts.saturating_add(1),
        });
    }

    /// Returns whether `node` is the sender. A node takes over from a sender that is down or cannot deliver, and steps
    /// back when it has nothing to send and is not `preferred`.
    pub(super) fn claim(&mut self, node: &str, preferred: bool, nodes: &Nodes) -> bool {
        let is_vacant = self.sender.as_ref().and_then(|sender| nodes.get(sender)) != Some(&true);
        if self.sender.as_deref() == Some(node) {
            if !preferred && self.pending() == 0 {
                self.sender = None;
            }
        } else if self.handover || (is_vacant && preferred) {
            (self.sender, self.handover) = (Some(node.to_owned()), false);
        }
        self.sender.as_deref() == Some(node)
    }

    /// The failing health check of an undeliverable alert.
    pub(super) fn check(&self, alert: &Alert, scope: CheckScope) -> Option<HealthCheck> {
        let name = &alert.name;
        let Some(cause) = &self.error else {
            let mut check = undeliverable(name, scope).cause(&self.refusals()?.error);
            check.message.push_str(" to some recipients");
            return Some(check.remedy(format!("fix the mailbox, or change the recipients with `sanctum alert set {name} --to ADDRESSES`")));
        };
        let remedy = format!(
            "check the server and `sanctum alert show {name}`, then run `sanctum alert test {name}`"
        );
        Some(undeliverable(name, scope).cause(cause).remedy(remedy))
    }
}

pub(super) fn undeliverable(name: &str, scope: CheckScope) -> HealthCheck {
    let message = format!("alert \"{name}\" cannot be delivered");
    HealthCheck {
        scope,
        ..HealthCheck::new(HealthStatus::Warning, UNDELIVERABLE, name, message)
    }
}
