//! Mutes of health checks. A host keeps its mutes in a file, and a cluster in a shared record.

use api::health::{CheckScope, Health, HealthCheck, HealthMute, HealthStatus, MuteFilter, NewMute};
use api::{Code, Problem};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::limits;

/// The stored mutes of a host or of a cluster.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Mutes {
    pub(crate) mutes: Vec<HealthMute>,
}

impl Mutes {
    /// The shared record that holds the cluster's mutes.
    pub const RECORD: &str = "health-mutes";

    /// Checks a request against the current `health`, and returns its mute.
    pub fn prepare(
        new: NewMute,
        health: &Health,
        scope: CheckScope,
        by: &str,
    ) -> Result<HealthMute, Problem> {
        let mut mute = HealthMute {
            check: new.check,
            filter: MuteFilter {
                subject: new.subject,
                host: new.host,
            },
            scope,
            severity: HealthStatus::Critical,
            reason: user_text::trim(&new.reason).replace(char::is_control, " "),
            until: new.until,
            by: by.to_owned(),
        };
        validate(&mute).map_err(|(why, next)| {
            Problem::new(
                Code::InvalidRequest,
                format!("cannot mute the check: {why}"),
            )
            .next(next)
        })?;
        if !new.force {
            let failing = health.checks.iter().chain(&health.muted);
            let severities = failing
                .filter(|check| mute.covers(check))
                .map(|check| check.severity);
            mute.severity = severities.max().ok_or_else(|| {
                Problem::new(Code::NotFound, format!("cannot mute {mute}: no such check is failing"))
                    .next("compare the check, subject and host with `sanctum health`; to mute a check in advance, add --force")
            })?;
        }
        Ok(mute)
    }

    /// Adds or replaces a mute, and drops the mutes that have ended.
    pub fn add(&mut self, mute: &HealthMute) -> Result<(), Problem> {
        let now = Timestamp::now();
        self.mutes.retain(|other| {
            other.until > now && (&other.check, &other.filter) != (&mute.check, &mute.filter)
        });
        if self.mutes.len() >= limits::MUTES_MAX {
            let what = format!(
                "cannot mute {mute}: at most {} mutes are allowed",
                limits::MUTES_MAX
            );
            return Err(
                Problem::new(Code::Refused, what).next("end a mute with `sanctum health unmute`")
            );
        }
        self.mutes.push(mute.clone());
        Ok(())
    }

    /// Removes these mutes.
    pub fn remove(&mut self, ended: &[HealthMute]) {
        self.mutes.retain(|mute| !ended.contains(mute));
    }
}

/// An error holds the cause and the remedy.
fn validate(mute: &HealthMute) -> Result<(), (String, &'static str)> {
    let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let seconds = mute.until.as_second() - Timestamp::now().as_second();
    if mute.to_string().len() + mute.reason.len() > limits::MUTE_BYTES_MAX {
        Err((
            format!(
                "the names and the reason exceed {} bytes",
                limits::MUTE_BYTES_MAX
            ),
            "shorten the reason",
        ))
    } else if mute.check.is_empty() || !mute.check.chars().all(is_name) {
        Err((
            format!("invalid check name {:?}", mute.check),
            "use a name that `sanctum health` shows, such as disk-health",
        ))
    } else if mute.reason.is_empty() {
        Err((
            "the reason is empty".to_owned(),
            "say why the check is muted",
        ))
    } else if seconds <= 0 || seconds / 86_400 > limits::MUTE_DAYS_MAX {
        Err((
            format!("{:.0} is in the past or more than a year away", mute.until),
            "choose an end within the next year",
        ))
    } else {
        Ok(())
    }
}

/// Sets apart the checks that an active mute covers. `checks` is sorted by severity.
pub(crate) fn apply(checks: &[HealthCheck], mut mutes: Vec<HealthMute>, now: Timestamp) -> Health {
    mutes.retain(|mute| mute.until > now);
    let is_muted = |check: &HealthCheck| mutes.iter().any(|mute| mute.covers(check));
    let (muted, checks): (Vec<_>, Vec<_>) = checks.iter().cloned().partition(is_muted);
    Health {
        status: checks
            .first()
            .map(|check| check.severity)
            .unwrap_or_default(),
        checks,
        muted,
        mutes,
    }
}

#[cfg(test)]
mod tests {
    use api::health::HealthStatus::{Critical, Warning};

    use super::*;

    fn disk(severity: HealthStatus, subject: &str, host: &str) -> HealthCheck {
        HealthCheck {
            host: Some(host.to_owned()),
            ..HealthCheck::new(severity, "disk-health", subject, String::new())
        }
    }

    #[test]
    fn a_stored_mute_covers_only_its_problem_until_it_ends() {
        let stored = r#"{"mutes":[{"check":"disk-health","subject":"sda","host":"san1","scope":"cluster",
            "severity":"warning","reason":"on order","until":"2030-01-01T00:00:00Z","by":"anna"}]}"#;
        let Mutes { mutes } = serde_json::from_str(stored).unwrap();
        let (early, end) = (Timestamp::UNIX_EPOCH, mutes[0].until);
        for (check, now, status) in [
            (disk(Warning, "sda", "san1"), early, HealthStatus::Ok),
            (disk(Warning, "sda", "san1"), end, Warning),
            (disk(Warning, "sdb", "san1"), early, Warning),
            (disk(Warning, "sda", "san2"), early, Warning),
            (disk(Critical, "sda", "san1"), early, Critical),
        ] {
            assert_eq!(apply(&[check], mutes.clone(), now).status, status);
        }
    }

    #[test]
    fn mutes_are_limited_and_can_still_be_replaced() {
        let mut mutes = Mutes::default();
        let mut add = |number: usize| {
            let new = NewMute {
                check: format!("check-{number}"),
                subject: None,
                host: None,
                reason: "planned".to_owned(),
                until: Timestamp::from_second(Timestamp::now().as_second() + 3600).unwrap(),
                force: true,
            };
            mutes
                .add(&Mutes::prepare(new, &Health::default(), CheckScope::Host, "anna").unwrap())
                .is_ok()
        };
        assert!((0..limits::MUTES_MAX).all(&mut add));
        assert!(!add(limits::MUTES_MAX) && add(0));
    }
}
