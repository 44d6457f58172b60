//! The delivery state of one alert in one stream.

use std::collections::BTreeMap;

use api::health::{CheckScope, HealthCheck, HealthStatus};
use events::{Event, Severity};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use settings::Alert;

use super::filter::{UNDELIVERABLE, wants_check, wants_event};
use super::problems::{Notification, Problems, fingerprint, json, truncate};
use super::source::{Nodes, Source};
use crate::limits;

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
    pub(super) fn collect(&mut self, alert: &Alert, source: &Source<'_>, bytes_max: usize) {
        if alert.is_heartbeat() {
            return;
        }
        // While the queue is nearly full, changes stay undetected. The net change follows the next delivery.
        let count_max = 2 * limits::ALERT_EVENTS_MAX;
        if self.queue.len() < count_max * 3 / 4 && json(&self.queue).len() < bytes_max * 3 / 8 {
            let wanted = |check: &HealthCheck| wants_check(alert, check);
            for change in source.changes(&mut self.problems, wanted, bytes_max / 2) {
                self.push(change, count_max, bytes_max / 2);
            }
        }
        // Events leave half of the queue to changes of health.
        for event in source.events(&mut self.cursor, |event| wants_event(alert, event)) {
            if !alert.codes.is_empty() || !self.is_repeat(&event) {
                self.push(event.into(), limits::ALERT_EVENTS_MAX, bytes_max / 4);
            }
        }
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
    pub(super) fn settle(&mut self, receipt: Receipt, error: Option<&String>) {
        let is_routine_heartbeat = self.pending() == 0 && error.is_none() && self.error.is_none();
        if receipt.sequence != self.sequence || is_routine_heartbeat {
            return;
        }
        self.sequence += 1;
        self.error = error.cloned();
        self.handover = error.is_some();
        if error.is_none() {
            self.queue.drain(..receipt.count.min(self.queue.len()));
            self.more = self.more.saturating_sub(receipt.more);
        }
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
        let cause = self.error.as_ref()?;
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
