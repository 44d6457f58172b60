//! Decides which problems and events an alert sends.

use api::health::{CheckScope, HealthCheck};
use events::{Event, Severity};
use settings::Alert;

use super::problems::{self, CODE_PREFIX};

/// The event that is recorded when an alert becomes undeliverable.
pub(super) const FAILED: &str = "alert-failed";
/// The check that fails while an alert is undeliverable.
pub(super) const UNDELIVERABLE: &str = "alert-undeliverable";

/// Events that a critical health check reports too.
const COVERED_BY_CRITICAL: &[&str] = &[
    "address-failed",
    "address-taken",
    "device-disk-error",
    "device-failed",
    "device-no-space",
    "device-stuck",
    "disk-damaged",
    "disk-failed",
    "disk-fenced",
    "disk-missing",
    "disk-waiting",
    "disk-waits",
    "mount-failed",
    "node-lost",
    "quorum-lost",
    "resource-failed",
    "resource-stuck",
    "role-given-up",
    "role-homeless",
    "uplink-down",
];

/// Events that a health check reports too, possibly as a warning.
const COVERED_BY_WARNING: &[&str] = &[
    FAILED,
    "address-unusable",
    "branch-trouble",
    "disk-leftover",
    "interface-failed",
    "link-lost",
    "name-failed",
    "network-split",
    "node-quarantined",
    "path-lost",
    "portal-failed",
    "room-short",
    "witness-lost",
];

/// Warnings about refused commands and the normal steps of a failover. Alerts treat them as information.
const ROUTINE: &[&str] = &[
    "cluster-refused",
    "events-suppressed",
    "lun-reset",
    "node-refused",
    "owner-refused",
    "reservation-preempted",
    "sign-in-refused",
    "token-refused",
];

/// The checks that may report the same problem as an event. The event is sent if none of them does.
pub(super) fn related_checks(code: &str) -> &'static [&'static str] {
    match code {
        "backup-failed" => &["backup-failed"],
        "backup-tracking-mismatch" => &["tracking-mismatch"],
        "device-space-short" => &["file-system-space", "snapshot-space"],
        "expiry-suspended" => &["expiry-suspended"],
        "schedule-failed" => &[
            "schedule-failed",
            "backup-failed",
            "backup-verification",
            "snapshot-failed",
        ],
        "snapshot-failed" => &["snapshot-failed"],
        "task-failed" => &["vm-schedule-failed"],
        _ => &[],
    }
}

/// The lowest severity that an alert sends.
pub(super) const fn threshold(alert: &Alert) -> Severity {
    match alert.severity {
        settings::Severity::Info => Severity::Info,
        settings::Severity::Warning => Severity::Warning,
        settings::Severity::Error => Severity::Error,
        settings::Severity::Critical => Severity::Critical,
    }
}

/// The lowest severity of the check that covers an event code.
fn covering(code: &str) -> Option<Severity> {
    match COVERED_BY_CRITICAL.contains(&code) {
        true => Some(Severity::Critical),
        false => COVERED_BY_WARNING
            .contains(&code)
            .then_some(Severity::Warning),
    }
}

pub(super) fn wants_event(alert: &Alert, event: &Event) -> bool {
    let (code, threshold) = (event.code.as_str(), threshold(alert));
    if event.severity < threshold || (code == FAILED && event.subject == alert.name) {
        return false;
    }
    if !alert.codes.is_empty() {
        return alert.codes.contains(&event.code);
    }
    // If the check is below the alert's severity, the event is the only report.
    let is_covered = covering(code).is_some_and(|check| check >= threshold);
    !is_covered && (threshold == Severity::Info || !ROUTINE.contains(&code))
}

pub(super) fn wants_check(alert: &Alert, check: &HealthCheck) -> bool {
    // A SAN or witness can have another alert of the same name.
    let is_own = check.name == UNDELIVERABLE
        && check.subject == alert.name
        && check.scope != CheckScope::Member;
    problems::severity(check.severity) >= threshold(alert)
        && !is_own
        && has_code(&alert.codes, check)
}

/// Whether the `codes` of an alert include a check.
pub(super) fn has_code(codes: &[String], check: &HealthCheck) -> bool {
    // The name of a check selects the check, unless it is also the code of an event.
    let selects = |code: &String| match code.strip_prefix(CODE_PREFIX) {
        Some(name) => name == check.name,
        None => *code == check.name && covering(code).is_none(),
    };
    codes.is_empty() || codes.iter().any(selects)
}
