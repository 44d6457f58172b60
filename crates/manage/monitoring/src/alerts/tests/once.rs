//! Each destination gets each problem once.

use api::health::DeviceSpace;
use health::AlertRoute;

use super::*;
use crate::alerts::destination::of_recipient;

fn mailing(to: &[&str]) -> Host {
    let mut host = Host::new(Threshold::Warning);
    host.rule.alert.mail = Some(Mail {
        to: to.iter().map(|to| (*to).to_owned()).collect(),
        ..Mail::default()
    });
    host
}

fn on(host: &str, name: &str, severity: HealthStatus) -> HealthCheck {
    HealthCheck {
        host: Some(host.to_owned()),
        ..check(name, severity)
    }
}

fn health(checks: &[HealthCheck]) -> Health {
    Health {
        checks: checks.to_vec(),
        ..Health::default()
    }
}

impl Host {
    /// The host `san` delivers to `routes`. The hosts `gw1` and `gw2` are gateways of one group.
    fn observe(&mut self, health: &Health, routes: &[AlertRoute]) {
        let mut source = Source::of_host(&self.log, Some(health), &|_| true);
        source.routes.insert("san", routes);
        source.gateways = ["gw1", "gw2"]
            .map(|name| (name.to_owned(), "gw1".to_owned()))
            .into();
        self.ledger.collect(&self.rule, &source, self.budget);
    }

    fn mail_to(&self, recipient: &str) -> Vec<String> {
        let message = self.ledger.message("host").lacking(of_recipient(recipient));
        message
            .events
            .into_iter()
            .map(|each| each.event.message)
            .collect()
    }
}

#[test]
fn a_san_covers_only_the_destinations_and_severities_that_it_sends() {
    let (mut cluster, mut san) = (mailing(&["a@x", "b@x"]), mailing(&["Anna <A@x>"]));
    san.rule.alert.severity = Threshold::Critical;
    let routes = san.rule.routes(&san.ledger);
    for severity in [Warning, Critical, Warning] {
        cluster.observe(&health(&[on("san", "space", severity)]), &routes);
    }
    cluster.observe(&health(&[]), &routes);
    assert_eq!(cluster.mail_to("a@x"), ["space Warning"]);
    assert_eq!(
        cluster.mail_to("b@x"),
        [
            "space Warning",
            "space Critical",
            "Resolved: space Critical"
        ]
    );
}

#[test]
fn the_cluster_sends_what_its_san_cannot_deliver() {
    let (mut cluster, mut san) = (mailing(&["a@x", "b@x"]), mailing(&["a@x"]));
    for _ in 0..3 {
        cluster.observe(
            &health(&[on("san", "space", Warning)]),
            &san.rule.routes(&san.ledger),
        );
        san.ledger
            .settle(san.ledger.receipt(), &Outcome::Undeliverable(String::new()));
    }
    assert_eq!(cluster.mail_to("a@x"), ["space Warning"]);
    assert_eq!(cluster.mail_to("b@x"), ["space Warning"]);
}

#[test]
fn a_refused_recipient_has_a_bounded_backlog_that_delays_nobody() {
    let mut host = mailing(&["a@x", "gone@x"]);
    let outcome = Outcome::Sent {
        reached: [of_recipient("a@x")].into(),
        refused: [(of_recipient("gone@x"), "no such user".to_owned())].into(),
    };
    for round in 0..3 * limits::ALERT_EVENTS_MAX {
        host.collect(&[check("link", Warning)][round % 2..]);
        assert_eq!(host.mail_to("a@x").len(), 1);
        host.ledger.settle(host.ledger.receipt(), &outcome);
    }
    host.ledger = serde_json::from_slice(&json(&host.ledger)).unwrap();
    host.collect(&[]);
    assert_eq!(host.mail_to("gone@x").len(), limits::ALERT_EVENTS_MAX);
    assert_eq!(
        host.ledger.retry_pause(),
        Some(limits::ALERT_RECIPIENT_PAUSE_MAX)
    );
    assert_eq!(host.rule.routes(&host.ledger).len(), 1);
    host.rule = mailing(&["a@x"]).rule;
    host.collect(&[]);
    assert_eq!(host.ledger.retry_pause(), None);
}

#[test]
fn a_full_pool_is_one_problem() {
    for (first, second, count) in [
        (("san", "file-system-space"), ("san", "snapshot-space"), 1),
        (("gw1", "pool-quota"), ("gw2", "pool-quota"), 1),
        (("gw1", "pool-quota"), ("san", "pool-quota"), 2),
        (
            ("gw1", "file-system-space"),
            ("gw2", "file-system-space"),
            2,
        ),
    ] {
        let mut host = Host::new(Threshold::Warning);
        let both = [first, second].map(|(host, name)| on(host, name, Warning));
        for checks in [&both[..1], &both, &both[1..], &[]] {
            host.observe(&health(checks), &[]);
        }
        assert_eq!(host.queued().len(), 2 * count, "{first:?} {second:?}");
    }
}

#[test]
fn an_event_is_left_out_only_if_a_check_reports_its_problem() {
    let host = Host::new(Threshold::Warning);
    let health = health(
        &[("file-system-space", "/pool"), ("backup-failed", "usb")]
            .map(|(name, subject)| HealthCheck::new(Warning, name, subject, String::new())),
    );
    let devices = [DeviceSpace {
        name: "lun".to_owned(),
        mount_point: Some("/pool".to_owned()),
        ..DeviceSpace::default()
    }];
    let mut source = Source::of_host(&host.log, Some(&health), &|_| true);
    source.devices = &devices;
    for (threshold, code, subject, is_reported) in [
        (Threshold::Warning, "device-space-short", "lun", true),
        (Threshold::Warning, "device-space-short", "other", false),
        (Threshold::Warning, "backup-failed", "usb", true),
        (Threshold::Warning, "backup-failed", "cloud", false),
        (Threshold::Error, "backup-failed", "usb", false),
    ] {
        let event = event(Severity::Error, code, subject, "");
        assert_eq!(
            source.is_reported(&rule(threshold, &[]).alert, &event),
            is_reported,
            "{code} {subject}"
        );
    }
}

#[test]
fn a_mute_resolves_nothing_and_its_end_alerts_again() {
    let mut host = Host::new(Threshold::Warning);
    let checks = [check("old", Warning), check("new", Warning)];
    host.collect(&checks[..1]);
    host.observe(
        &Health {
            muted: checks.to_vec(),
            ..Health::default()
        },
        &[],
    );
    assert_eq!(host.queued(), ["old Warning"]);
    host.collect(&checks);
    host.collect(&checks);
    assert_eq!(host.queued(), ["old Warning", "old Warning", "new Warning"]);
}
