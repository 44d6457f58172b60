//! Turns the list of failing health checks into notifications: a problem starts, gets worse, or is resolved.

use std::collections::{HashMap, HashSet};

use api::health::{CheckScope, HealthCheck, HealthStatus};
use events::{Event, Severity};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::destination::Destinations;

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
    /// The mail recipients that already have the notification.
    #[serde(default, skip_serializing_if = "Destinations::is_empty")]
    pub(super) skip: Destinations,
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
            skip: Destinations::new(),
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
    /// The destinations that get the problem from the affected host.
    #[serde(default, skip_serializing_if = "Destinations::is_empty")]
    skip: Destinations,
    /// The problem is sent again when its mute ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    muted: bool,
}

/// A failing check, as one alert sees it.
#[derive(Debug)]
pub(super) struct Failing<'a> {
    pub(super) check: &'a HealthCheck,
    pub(super) wanted: bool,
    pub(super) muted: bool,
    /// The alert's destinations that get the problem from the affected host.
    pub(super) skip: Destinations,
}

/// The name, subject and host of a problem.
pub(super) type Key = (String, String, Option<String>);

pub(super) fn key(check: &HealthCheck) -> Key {
    (
        check.name.clone(),
        check.subject.clone(),
        check.host.clone(),
    )
}

impl Reported {
    fn of(Failing { check, skip, .. }: &Failing<'_>) -> Self {
        Self {
            name: check.name.clone(),
            subject: check.subject.clone(),
            host: check.host.clone(),
            scope: check.scope,
            severity: check.severity,
            message: one_line(&check.message),
            skip: skip.clone(),
            muted: false,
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
            skip: self.skip.clone(),
        }
    }

    fn firing(&self, check: &HealthCheck) -> Notification {
        let mut firing =
            self.notification(ProblemState::Firing, severity(self.severity), &self.message);
        firing.event.cause = optional_line(&check.cause);
        firing.event.next_step = optional_line(&check.remedy);
        firing
    }

    /// The notification, if any, about a problem that continues. `all` holds the alert's destinations.
    fn follow(&mut self, now: &Failing<'_>, all: &Destinations) -> Option<Notification> {
        if now.muted || !now.wanted {
            self.muted |= now.muted;
            return None;
        }
        if self.muted || now.check.severity > self.severity {
            // A receiver matches the resolution by the code and host of the first notification.
            *self = Self {
                name: self.name.clone(),
                host: self.host.clone(),
                scope: self.scope,
                ..Self::of(now)
            };
            return Some(self.firing(now.check));
        }
        let dropped = &self.skip - &now.skip;
        if dropped.is_empty() || now.check.severity < self.severity {
            return None;
        }
        // The affected host no longer delivers to these destinations.
        self.skip = &self.skip - &dropped;
        Some(Notification {
            skip: all - &dropped,
            ..self.firing(now.check)
        })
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
    /// Of several checks with one `key`, the first counts.
    ///
    /// A new problem must be `wanted`, and waits while the list would exceed `bytes_max`. Warnings can use only half
    /// of that space, so they never keep out a critical problem.
    pub(super) fn update(
        &mut self,
        checks: &[Failing<'_>],
        key: &dyn Fn(&HealthCheck) -> Key,
        is_resolved: &dyn Fn(&HealthCheck) -> bool,
        destinations: &Destinations,
        bytes_max: usize,
    ) -> Vec<Notification> {
        let current: HashMap<_, _> = checks
            .iter()
            .rev()
            .map(|each| (key(each.check), each))
            .collect();
        let (mut changes, mut seen) = (Vec::new(), HashSet::new());
        self.0.retain_mut(|known| {
            let check = known.check();
            seen.insert(key(&check));
            match current.get(&key(&check)) {
                Some(now) => changes.extend(known.follow(now, destinations)),
                None if is_resolved(&check) => {
                    changes.push(known.resolved());
                    return false;
                }
                None => {}
            }
            true
        });
        let mut used = None;
        for failing in checks.iter().filter(|each| each.wanted && !each.muted) {
            let check = failing.check;
            if !seen.insert(key(check)) {
                continue;
            }
            let reported = Reported::of(failing);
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
