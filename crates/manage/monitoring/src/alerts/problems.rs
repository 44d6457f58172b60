//! Turns the list of failing health checks into notifications: a problem starts, gets worse, or is resolved.

use std::collections::HashMap;

use api::health::{CheckScope, HealthCheck, HealthStatus};
use events::{Event, Severity};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The event code of a check is this prefix and the check's name.
pub(super) const CODE_PREFIX: &str = "health-";

/// An event as it is sent.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Notification {
    #[serde(flatten)]
    pub(super) event: Event,
    /// Present for a change of health.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) state: Option<ProblemState>,
    /// The host that has the problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) host: Option<String>,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ProblemState {
    Firing,
    Resolved,
}

impl From<Event> for Notification {
    fn from(event: Event) -> Self {
        // A settings diff stays on its host: it may contain URLs that are secrets.
        Self {
            event: Event {
                difference: None,
                ..event
            },
            state: None,
            host: None,
        }
    }
}

/// An event that is not in the event log yet.
pub(super) fn event(severity: Severity, code: &str, subject: &str, message: &str) -> Event {
    Event {
        id: 0,
        time: Timestamp::now(),
        severity,
        code: code.to_owned(),
        subject: one_line(subject),
        message: one_line(message),
        cause: None,
        next_step: None,
        by: None,
        difference: None,
    }
}

/// Text without control characters, and no longer than an event's message.
pub(super) fn one_line(text: &str) -> String {
    text[..text.floor_char_boundary(events::limits::MESSAGE_BYTES)].replace(char::is_control, " ")
}

pub(super) fn optional_line(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| one_line(text))
}

pub(super) const fn severity(status: HealthStatus) -> Severity {
    match status {
        HealthStatus::Ok => Severity::Info,
        HealthStatus::Warning => Severity::Warning,
        HealthStatus::Critical => Severity::Critical,
    }
}

pub(super) fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

/// FNV-1a. The values are stored, and the standard library's hash may change between releases.
pub(super) fn fingerprint(bytes: impl IntoIterator<Item = u8>) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// A problem that was reported and is not resolved.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Reported {
    name: String,
    subject: String,
    host: Option<String>,
    scope: CheckScope,
    /// The highest severity so far. A check that alternates between severities escalates once.
    severity: HealthStatus,
    message: String,
}

impl Reported {
    fn of(check: &HealthCheck) -> Self {
        Self {
            name: check.name.clone(),
            subject: check.subject.clone(),
            host: check.host.clone(),
            scope: check.scope,
            severity: check.severity,
            message: one_line(&check.message),
        }
    }

    fn check(&self) -> HealthCheck {
        let Self {
            name,
            subject,
            host,
            scope,
            ..
        } = self.clone();
        HealthCheck {
            name,
            subject,
            host,
            scope,
            ..HealthCheck::default()
        }
    }

    fn notification(&self, state: ProblemState, severity: Severity, message: &str) -> Notification {
        let code = format!("{CODE_PREFIX}{}", self.name);
        Notification {
            event: event(severity, &code, &self.subject, message),
            state: Some(state),
            host: self.host.clone(),
        }
    }

    fn firing(&self, check: &HealthCheck) -> Notification {
        let mut firing =
            self.notification(ProblemState::Firing, severity(self.severity), &self.message);
        firing.event.cause = optional_line(&check.cause);
        firing.event.next_step = optional_line(&check.remedy);
        firing
    }

    fn resolved(&self) -> Notification {
        self.notification(
            ProblemState::Resolved,
            Severity::Info,
            &format!("Resolved: {}", self.message),
        )
    }
}

/// The problems that one recipient knows of.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Problems(Vec<Reported>);

impl Problems {
    /// Compares the known problems with `checks`, and returns the changes.
    ///
    /// A new problem must be `wanted`, and waits while the list would exceed `bytes_max`. Warnings can use only half
    /// of that space, so they never keep out a critical problem.
    pub(super) fn update(
        &mut self,
        checks: &[&HealthCheck],
        is_resolved: impl Fn(&HealthCheck) -> bool,
        wanted: impl Fn(&HealthCheck) -> bool,
        bytes_max: usize,
    ) -> Vec<Notification> {
        let key = |check: &HealthCheck| {
            (
                check.name.clone(),
                check.subject.clone(),
                check.host.clone(),
            )
        };
        let mut new: HashMap<_, _> = checks
            .iter()
            .rev()
            .map(|check| (key(check), *check))
            .collect();
        let mut changes = Vec::new();
        self.0.retain_mut(|known| {
            match new.remove(&(
                known.name.clone(),
                known.subject.clone(),
                known.host.clone(),
            )) {
                Some(check) if check.severity > known.severity => {
                    *known = Reported::of(check);
                    changes.push(known.firing(check));
                }
                None if is_resolved(&known.check()) => {
                    changes.push(known.resolved());
                    return false;
                }
                _ => {}
            }
            true
        });
        let mut used = None;
        for check in checks {
            if new.remove(&key(check)).is_none() || !wanted(check) {
                continue;
            }
            let reported = Reported::of(check);
            let needed = *used.get_or_insert_with(|| json(self).len()) + json(&reported).len() + 1;
            let is_critical = check.severity == HealthStatus::Critical;
            if needed
                <= if is_critical {
                    bytes_max
                } else {
                    bytes_max / 2
                }
            {
                used = Some(needed);
                changes.push(reported.firing(check));
                self.0.push(reported);
            }
        }
        changes
    }

    /// Forgets the newest problems beyond `bytes_max`.
    pub(super) fn shrink(&mut self, bytes_max: usize) {
        truncate(&mut self.0, bytes_max);
    }
}

/// Drops the items that exceed `bytes_max` as JSON, and returns their number.
pub(super) fn truncate(items: &mut Vec<impl Serialize>, bytes_max: usize) -> usize {
    let (before, mut used) = (items.len(), 0);
    items.retain(|item| {
        used += json(item).len() + 1;
        used <= bytes_max
    });
    before - items.len()
}
