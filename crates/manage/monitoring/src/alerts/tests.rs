//! Tests of the filter, the ledgers and the message formats.

mod once;

use std::collections::BTreeMap;

use api::alerts::AlertScope;
use api::health::HealthStatus::{Critical, Warning};
use api::health::{Health, HealthCheck, HealthStatus};
use events::{Draft, Severity, Store};
use settings::{Alert, Mail, Severity as Threshold};

use super::checkpoints::Checkpoints;
use super::filter::{FAILED, wants_check, wants_event};
use super::ledger::{Ledger, Outcome};
use super::message::{Message, ntfy_topic};
use super::problems::{event, json};
use super::rules::Rule;
use super::sender::Channel;
use super::shared::Shared;
use super::source::{Nodes, Source};
use crate::limits;

fn rule(severity: Threshold, codes: &[&str]) -> Rule {
    let codes = codes.iter().map(|code| (*code).to_owned()).collect();
    let alert = Alert {
        name: "a".to_owned(),
        severity,
        codes,
        ..Alert::default()
    };
    Rule {
        scope: AlertScope::Host,
        alert,
        secrets: BTreeMap::new(),
    }
}

fn check(name: &str, severity: HealthStatus) -> HealthCheck {
    HealthCheck {
        name: name.to_owned(),
        severity,
        message: format!("{name} {severity:?}"),
        ..HealthCheck::default()
    }
}

fn nodes(first: bool, second: bool) -> Nodes {
    [("n1".to_owned(), first), ("n2".to_owned(), second)].into()
}

fn sent() -> Outcome {
    Outcome::Sent {
        reached: [].into(),
        refused: [].into(),
    }
}

/// A host with one alert.
struct Host {
    log: Store,
    rule: Rule,
    ledger: Ledger,
    warming_up: bool,
    budget: usize,
}

impl Host {
    fn new(severity: Threshold) -> Self {
        Self {
            log: Store::in_memory(events::Options::default()),
            rule: rule(severity, &[]),
            ledger: Ledger::new(0),
            warming_up: false,
            budget: limits::ALERT_LOCAL_BYTES_MAX,
        }
    }

    fn collect(&mut self, checks: &[HealthCheck]) {
        let health = Health {
            checks: checks.to_vec(),
            ..Health::default()
        };
        let is_resolved = |_: &HealthCheck| !self.warming_up;
        let source = Source::of_host(&self.log, Some(&health), &is_resolved);
        self.ledger.collect(&self.rule, &source, self.budget);
    }

    fn queued(&self) -> Vec<&str> {
        self.ledger
            .queue
            .iter()
            .map(|each| each.event.message.as_str())
            .collect()
    }
}

#[test]
fn a_problem_alerts_when_it_starts_escalates_and_clears() {
    let all = [
        "space Warning",
        "space Critical",
        "Resolved: space Critical",
    ];
    for (threshold, expected) in [
        (Threshold::Warning, &all[..]),
        (Threshold::Error, &all[1..]),
    ] {
        let mut host = Host::new(threshold);
        for severity in [Warning, Warning, Critical, Warning, Critical] {
            host.collect(&[check("space", severity)]);
        }
        host.collect(&[]);
        host.collect(&[]);
        assert_eq!(host.queued(), expected);
    }
}

#[test]
fn a_restart_neither_resolves_nor_repeats_a_problem() {
    let mut host = Host::new(Threshold::Warning);
    host.collect(&[check("space", Warning)]);
    host.ledger = serde_json::from_slice(&json(&host.ledger)).unwrap();
    host.warming_up = true;
    host.collect(&[]);
    host.collect(&[check("space", Warning)]);
    assert_eq!(host.queued(), ["space Warning"]);
}

#[test]
fn covered_and_routine_events_need_their_code() {
    for (threshold, codes, code, wanted) in [
        (Threshold::Warning, &[][..], "other", true),
        (Threshold::Critical, &[], "other", false),
        (Threshold::Warning, &[], "cluster-refused", false),
        (Threshold::Info, &[], "cluster-refused", true),
        (Threshold::Error, &[], "device-failed", false),
        (Threshold::Error, &["device-failed"], "device-failed", true),
        (Threshold::Error, &["device-failed"], "other", false),
        (Threshold::Warning, &[], "portal-failed", false),
        (Threshold::Error, &[], "portal-failed", true),
        (Threshold::Info, &[FAILED], FAILED, false),
    ] {
        let event = event(Severity::Error, code, "a", "It failed");
        assert_eq!(
            wants_event(&rule(threshold, codes).alert, &event),
            wanted,
            "{threshold:?} {codes:?} {code}"
        );
    }
    let selects = |code, name| {
        wants_check(
            &rule(Threshold::Error, &[code]).alert,
            &check(name, Critical),
        )
    };
    assert!(selects("node-down", "node-down") && selects("health-device-failed", "device-failed"));
    assert!(!selects("device-failed", "device-failed"));
}

#[test]
fn retries_alert_once() {
    let mut host = Host::new(Threshold::Warning);
    for (subject, message) in [
        ("t1", "port 1"),
        ("t1", "port 22"),
        ("t2", "port 3"),
        ("t1", "other"),
    ] {
        host.log
            .record(Draft::warning("login-refused", subject, message));
        host.collect(&[]);
    }
    assert_eq!(host.queued(), ["port 1", "port 3", "other"]);
}

#[test]
fn a_storm_of_events_waits_a_minute_but_does_not_delay_a_problem() {
    let mut host = Host::new(Threshold::Info);
    for _ in 0..limits::ALERT_EVENTS_MAX + 7 {
        host.log.record(Draft::info("x", "s", "m"));
    }
    host.collect(&[]);
    assert_eq!(
        (host.queued().len(), host.ledger.more),
        (limits::ALERT_EVENTS_MAX, 7)
    );
    let (mut channel, now) = (Channel::default(), tasks::now());
    channel.last = Some(now);
    let is_due = |host: &Host, after| channel.is_due(&host.rule, &host.ledger, now + after);
    assert!(
        is_due(&host, limits::ALERT_PAUSE)
            && !is_due(&host, limits::ALERT_PAUSE - limits::ALERT_TICK)
    );
    let receipt = host.ledger.receipt();
    host.collect(&[check("node", Critical)]);
    assert!(is_due(&host, limits::ALERT_SHORT_PAUSE));
    host.ledger.settle(receipt, &sent());
    host.ledger.settle(receipt, &sent());
    assert_eq!(
        (host.queued(), host.ledger.more),
        (vec!["node Critical"], 0)
    );
}

#[test]
fn many_warnings_stay_within_the_budget_and_leave_room_for_a_critical_problem() {
    let mut host = Host::new(Threshold::Warning);
    host.budget = 8 << 10;
    let mut checks: Vec<_> = (0..1000)
        .map(|n| check(&format!("w{n}"), Warning))
        .collect();
    host.collect(&checks);
    assert!(json(&host.ledger).len() < host.budget);
    host.ledger.settle(host.ledger.receipt(), &sent());
    checks.insert(0, check("node", Critical));
    host.collect(&checks);
    assert_eq!(host.queued(), ["node Critical"]);
}

#[test]
fn a_flapping_check_does_not_crowd_out_a_later_problem() {
    let mut host = Host::new(Threshold::Warning);
    for _ in 0..2 * limits::ALERT_EVENTS_MAX {
        host.collect(&[check("link", Warning)]);
        host.collect(&[]);
    }
    host.collect(&[check("node", Critical)]);
    host.ledger.settle(host.ledger.receipt(), &sent());
    host.collect(&[check("node", Critical)]);
    assert_eq!(host.queued().last(), Some(&"node Critical"));
}

#[test]
fn another_node_takes_over_only_from_a_failed_sender() {
    let mut host = Host::new(Threshold::Warning);
    host.collect(&[check("node", Critical)]);
    let (ledger, both) = (&mut host.ledger, nodes(true, true));
    assert!(ledger.claim("n1", true, &both) && !ledger.claim("n2", true, &both));
    assert!(ledger.claim("n2", true, &nodes(false, true)) && !ledger.claim("n1", true, &both));
    ledger.settle(
        ledger.receipt(),
        &Outcome::Undeliverable("no route".to_owned()),
    );
    assert!(ledger.claim("n1", false, &both) && !ledger.claim("n2", true, &both));
    assert_eq!(ledger.pending(), 1);
    ledger.settle(ledger.receipt(), &sent());
    assert!(!ledger.claim("n1", false, &both) && ledger.claim("n2", true, &both));
}

#[test]
fn equivalent_alerts_of_two_nodes_are_one() {
    let mail = |from: &str, to: &str| {
        let mut rule = rule(Threshold::Error, &[]);
        rule.alert.mail = Some(Mail {
            from: from.to_owned(),
            to: vec![to.to_owned()],
            ..Mail::default()
        });
        [rule]
    };
    let (mut shared, both) = (Shared::default(), nodes(true, true));
    shared.publish("n1", &mail("n1@x", "a@x"), &both);
    shared.publish("n2", &mail("n2@x", "a@x"), &both);
    let settled = json(&shared);
    shared.publish("n1", &mail("n1@x", "a@x"), &both);
    assert_eq!((json(&shared), shared.rules(&[]).len()), (settled, 1));
    shared.publish("n2", &mail("n2@x", "b@x"), &both);
    assert_eq!(shared.rules(&[]).len(), 2);
    let id = mail("n1@x", "a@x")[0].shared_id();
    assert!(
        !shared.is_preferred(&id, "n2", &both)
            && shared.is_preferred(&id, "n2", &nodes(false, true))
    );
    shared.publish("n2", &[], &[("n2".to_owned(), true)].into());
    assert!(shared.rules(&[]).is_empty());
}

#[tokio::test]
async fn events_that_the_first_release_had_queued_are_kept() {
    let (directory, host) = (tempfile::tempdir().unwrap(), Host::new(Threshold::Error));
    for _ in 0..3 {
        host.log.record(Draft::error("x", "s", "m"));
    }
    let told = r#"{"a Error ":{"id":2,"time":"2999-01-01T00:00:00Z"}}"#;
    std::fs::write(directory.path().join("told.json"), told).unwrap();
    let mut loaded = Checkpoints::load(directory.path(), &host.log).await;
    assert_eq!(loaded.take_released_cursor(&host.rule.alert), Some(2));
}

#[test]
fn messages_hold_no_markup_and_fit_their_service() {
    let hostile = format!("<!channel> @everyone [a](b)\n{}", "ä*\"".repeat(400));
    for text in ["x", &hostile] {
        let events = vec![event(Severity::Error, "x", "s", text).into(); 100];
        let message = Message {
            host: "san".to_owned(),
            events,
            more: 7,
        };
        assert!(
            message.subject().starts_with("[san] error: ") && message.text().contains("7 more")
        );
        assert!(!message.slack()["text"].as_str().unwrap().contains('<'));
        let discord = message.discord();
        let content = discord["content"].as_str().unwrap();
        assert!(content.chars().count() <= 2000 && !content.contains("[a]"));
        assert!(json(&message.teams()).len() < 28_000);
        assert!(message.ntfy("t")["message"].as_str().unwrap().len() <= 4096);
        let syslog = message.syslog();
        assert!(
            syslog.len() == 101
                && syslog
                    .iter()
                    .all(|line| line.len() <= 2048 && !line.contains('\n'))
        );
    }
}

#[test]
fn an_ntfy_url_names_its_topic() {
    assert_eq!(
        ntfy_topic("https://h/site/?auth=a/b"),
        Ok(("https://h/?auth=a/b".to_owned(), "site"))
    );
    for url in ["https://h", "https://h/", "https://h/a b"] {
        assert!(ntfy_topic(url).is_err(), "{url}");
    }
}
