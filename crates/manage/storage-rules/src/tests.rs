//! Tests of the layout, the arbiter and the status.

use api::host_setup::SpareDisk;
use cluster::storage::{Flag, Layout, Scheme, Stage, Status, Storage, StorageCommand};
use serde_json::{Value, json};

use crate::arbiter::{Arbiter, Decision};
use crate::layout::*;
use crate::report::{Data, Facts, Probe, Report, Reports};
use crate::view::{is_dispensable, view};

const TIB: u64 = 1 << 40;

fn grow(layout: &mut Layout, name: &str, disks: usize) {
    let index = add_host(layout, name, [0; 4].into());
    for number in 0..disks {
        let disk = SpareDisk {
            name: String::new(),
            size: TIB,
            model: String::new(),
            serial: format!("vd{number}"),
            contents: None,
            reusable: false,
        };
        add_disk(layout, index, &disk, String::new()).unwrap();
    }
}

/// Plans the monitors, and completes that step. Returns the hosts that have one.
fn monitors(layout: &mut Layout) -> String {
    place_monitors(layout, Some(("w", [0; 4].into())));
    for host in &mut layout.hosts {
        host.monitor = host
            .monitor
            .filter(|stage| *stage != Stage::Leaving)
            .map(|_| Stage::Active);
    }
    layout
        .hosts
        .iter()
        .filter(|host| host.monitor.is_some())
        .map(|host| host.name.clone())
        .collect()
}

/// Servers `a` and `b` with four copies, and the witness `w`.
fn healthy() -> (Storage, Reports) {
    let mut layout = Layout {
        revision: 1,
        scheme: Scheme::Four,
        stage: Stage::Active,
        ..Layout::default()
    };
    grow(&mut layout, "a", 2);
    grow(&mut layout, "b", 2);
    advance(&mut layout, &[0, 1, 2, 3], Stage::Active);
    assert_eq!(monitors(&mut layout), "abw");
    let probes = |count| {
        (0..count)
            .map(|id| {
                (
                    id,
                    Probe {
                        answers: true,
                        millis: 60_000,
                    },
                )
            })
            .collect()
    };
    let data = Data {
        holders: [vec![0, 0, 1, 1]].into(),
        min_copies: 2,
        stored: TIB / 2,
        ..Data::default()
    };
    let facts = Facts {
        quorum: (0..3).collect(),
        up: (0..4).collect(),
        data: Some(data),
        ..Facts::default()
    };
    let report = Report {
        disks: probes(4),
        monitors: probes(3),
        devices: (0..4).map(|id| (id, format!("sd{id}"))).collect(),
        facts: Some(facts),
        ..Report::default()
    };
    let status = ["a", "b"]
        .map(|name| (name.to_owned(), Status::default()))
        .into();
    (
        Storage {
            layout,
            status,
            ..Storage::default()
        },
        (0..3).map(|id| (id, report.clone())).collect(),
    )
}

/// The state, the hosts that may reboot, and the failing checks.
fn judged(storage: &Storage, reports: &Reports) -> String {
    let view = view(storage, reports);
    let hosts = String::from_iter(
        view.hosts
            .into_iter()
            .filter(|it| it.may_reboot)
            .map(|it| it.name),
    );
    let checks = String::from_iter(
        crate::health::checks(storage, reports)
            .iter()
            .map(|it| it.name.replace("replicas-", " ")),
    );
    format!("{} [{hosts}]{checks}", view.state)
}

#[test]
fn a_large_disk_cannot_hold_two_copies() {
    assert_eq!(
        [
            vec![4, 4],
            vec![9, 1],
            vec![9, 2, 3],
            vec![4, 4, 4],
            vec![4]
        ]
        .map(|sizes| capacity(sizes, 2)),
        [4, 1, 5, 6, 0]
    );
}

#[test]
fn status_and_health_follow_the_facts() {
    let after = |edit: fn(&mut Facts)| {
        let (storage, mut reports) = healthy();
        reports
            .values_mut()
            .flat_map(|it| &mut it.facts)
            .for_each(edit);
        judged(&storage, &reports)
    };
    assert_eq!(after(|_| ()), "healthy [abw]");
    assert_eq!(after(|it| it.age = 11_000), "unknown [] unknown");
    assert_eq!(after(|it| it.data = None), "unknown [] unknown");
    assert_eq!(
        after(|it| _ = it.quorum.remove(&2)),
        "degraded [w] monitors"
    );
    assert_eq!(
        after(|it| _ = it.data.as_mut().unwrap().holders.insert(vec![0, 1, 1])),
        "degraded [aw] missing"
    );
    assert_eq!(
        after(|it| it.problems.push(("PG_DAMAGED".into(), true, String::new()))),
        "degraded [abw] ceph"
    );
}

#[test]
fn old_statistics_do_not_count_a_silent_or_drained_server() {
    let (mut storage, mut reports) = healthy();
    storage.status.get_mut("a").unwrap().released = true;
    assert_eq!(judged(&storage, &reports), "healthy [a]");
    for report in reports.values_mut() {
        report.disks.retain(|number, _| *number < 2);
    }
    assert_eq!(judged(&storage, &reports), "degraded [] missing");
}

#[test]
fn an_inactive_osd_is_down_although_ceph_lists_it_as_up() {
    let (storage, mut reports) = healthy();
    reports.get_mut(&0).unwrap().inactive.insert(1);
    assert_eq!(judged(&storage, &reports), "degraded [aw] missing disk");
    let b = &storage.layout.hosts[1];
    assert_eq!(is_dispensable(&storage, &reports, b), Some(true));
    reports.get_mut(&0).unwrap().inactive.insert(0);
    assert_eq!(is_dispensable(&storage, &reports, b), Some(false));
}

#[test]
fn the_disks_of_a_server_without_a_report_are_unknown() {
    let (storage, mut reports) = healthy();
    reports.remove(&0);
    let view = view(&storage, &reports);
    assert_eq!(view.state, "degraded");
    assert_eq!(
        view.summary,
        "all data has 4 copies, but a does not report the state of its disks"
    );
}

#[test]
fn surplus_copies_and_a_missing_gateway_are_not_hidden() {
    let (mut storage, mut reports) = healthy();
    storage.layout.hosts[..2]
        .iter_mut()
        .for_each(|host| host.gateway = true);
    reports.get_mut(&0).unwrap().gateway = true;
    assert_eq!(judged(&storage, &reports), "healthy [bw]");
    storage.layout.scheme = Scheme::Three;
    assert_eq!(judged(&storage, &reports), "degraded [bw] missing");
}

#[test]
fn a_monitor_leaves_only_after_its_successor_has_joined() {
    let mut layout = healthy().0.layout;
    grow(&mut layout, "c", 1);
    grow(&mut layout, "d", 1);
    assert_eq!(
        [(); 3].map(|()| monitors(&mut layout)),
        ["abwc", "abc", "abc"]
    );
    layout.hosts[0].lose();
    assert_eq!([(); 2].map(|()| monitors(&mut layout)), ["bc", "bcd"]);
}

#[test]
fn a_removal_needs_space_and_statistics() {
    let (Storage { layout: old, .. }, reports) = healthy();
    let mut new = old.clone();
    new.hosts[0].disks[0].size = TIB / 4 * 3;
    assert_eq!(check_space(&old, &new, &reports), Ok(()));
    assert!(check_space(&old, &new, &Reports::new()).is_err());
    new.hosts[0].disks[0].size = TIB / 2;
    assert!(
        check_space(&old, &new, &reports)
            .unwrap_err()
            .what
            .contains("would not fit")
    );
}

#[test]
fn a_lost_server_changes_no_scheme() {
    let mut old = healthy().0.layout;
    grow(&mut old, "c", 1);
    choose_scheme(&old.clone(), &mut old, None, false).unwrap();
    old.hosts[0].lose();
    let mut new = old.clone();
    grow(&mut new, "c", 1);
    choose_scheme(&old, &mut new, None, false).unwrap();
    assert_eq!(new.scheme, Scheme::Three);
    advance(&mut new, &[2, 3], Stage::Leaving);
    assert!(choose_scheme(&old, &mut new, None, true).is_err());
}

#[test]
fn a_kernel_name_means_the_disk_that_has_it_now() {
    let (storage, mut reports) = healthy();
    reports
        .get_mut(&0)
        .unwrap()
        .devices
        .insert(1, "vd0".to_owned());
    let found = ["a:/dev/vd0", " OSD.2", "B"]
        .map(|text| find_disks(&storage.layout, &reports, text).unwrap());
    assert_eq!(found, [vec![1], vec![2], vec![2, 3]]);
    assert!(find_disks(&storage.layout, &reports, "a:").is_err());
}

#[test]
fn a_role_with_one_path_keeps_its_gateway_from_rebooting() {
    let (mut storage, mut reports) = healthy();
    for host in &mut storage.layout.hosts[..2] {
        (host.gateway, reports.get_mut(&host.id).unwrap().gateway) = (true, true);
    }
    for (node, expected) in [("a", "healthy [abw] paths"), ("b", "healthy [bw] paths")] {
        reports
            .get_mut(&1)
            .unwrap()
            .unconnected
            .insert("web".into(), node.into());
        assert_eq!(judged(&storage, &reports), expected);
    }
}

#[test]
fn the_silence_before_a_new_server_starts_does_not_exclude_it() {
    let ((mut storage, mut reports), mut arbiter) = (healthy(), Arbiter::default());
    assert_eq!(arbiter.decide(&storage, &reports, "a", 0), None);
    grow(&mut storage.layout, "c", 1);
    advance(&mut storage.layout, &[4], Stage::Active);
    reports.get_mut(&0).unwrap().disks.insert(
        4,
        Probe {
            answers: false,
            millis: 60_000,
        },
    );
    let excludes = |now| matches!(arbiter.decide(&storage, &reports, "a", now), Some(Decision::Set(_, flags)) if flags[0] == (Flag::Excluded, true));
    assert_eq!([1_000, 11_000].map(excludes), [false, true]);
}

#[test]
fn the_records_of_feature_level_8_open() {
    let stored: Value = serde_json::from_str(include_str!(
        "../../../../tests/compat/fixtures/cluster-level-8/storage.json"
    ))
    .unwrap();
    let (setup, progress) = (&stored["setup"], &stored["progress"]);
    let storage = json!({"layout": setup["layout"], "keys": "sealed", "status": stored["status"], "progress": progress});
    let commands = json!([{"set": [1, setup["layout"], "sealed"]}, {"flag": ["node1", "catching-up", true]}, {"progress": progress}, "delete"]);
    let all = json!([setup, storage, commands]);
    let opened: (crate::request::Setup, Storage, Vec<StorageCommand>) =
        serde_json::from_value(all.clone()).unwrap();
    assert_eq!(json!(opened), all);
}
