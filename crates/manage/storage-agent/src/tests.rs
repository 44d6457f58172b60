//! Tests of the agent that need no Ceph.

use api::Secret;
use cluster::storage::{Disk, Layout, Scheme, Stage};
use serde_json::{Value, json};
use storage_rules::request::{Keys, Request, Setup, Step};

use crate::agent::Agent;
use crate::home::Home;

/// Two servers with three disks of 100 bytes each.
fn layout() -> Layout {
    let mut layout = Layout {
        pool: "p".to_owned(),
        fsid: "f".to_owned(),
        scheme: Scheme::Four,
        ..Layout::default()
    };
    for number in 0..6 {
        let index = storage_rules::layout::add_host(
            &mut layout,
            &format!("n{}", number / 3),
            [127, 0, 0, 1].into(),
        );
        layout.hosts[index].disks.push(Disk {
            number,
            uuid: "u".to_owned(),
            size: 100,
            stage: Stage::Active,
            ..Disk::default()
        });
    }
    layout
}

#[test]
fn only_complete_copies_with_fresh_statistics_count() {
    let read = |state: &str, epoch: Value, is_up: u8| {
        let osds = Vec::from_iter((0..6).map(
            |id| json!({"osd": id, "up": if id < 3 { 1 } else { is_up }, "up_from": 10 + id}),
        ));
        let map = json!({"pools": [{"pool": 1, "pool_name": "p", "pg_num": 1, "min_size": 2}], "osds": osds});
        let group = json!({"pgid": "1.0", "state": state, "reported_epoch": epoch, "acting": [0, 1, 3, 4], "up": [0, 1, 3, 4], "avail_no_missing": ["0", "1", "3"]});
        assert!(crate::facts::data(&layout(), &map, &[]).is_none());
        crate::facts::data(&layout(), &map, &[group])
            .map(|it| (it.copies(&|_| true), it.unavailable))
    };
    assert_eq!(read("active+clean", json!("14"), 1), Some((4, false)));
    assert_eq!(read("active+clean", json!(13), 1), None);
    assert_eq!(read("active+clean", json!(13), 0), Some((2, false)));
    assert_eq!(
        read("active+recovering+degraded", json!(20), 1),
        Some((3, false))
    );
    assert_eq!(read("down", json!(20), 1), Some((0, true)));
    assert_eq!(read("unknown", json!(20), 1), None);
}

#[test]
fn a_failed_disk_is_marked_out_only_if_its_data_fits() {
    let layout = layout();
    let fits = |working, stored| {
        crate::pool::fits_without_failed(
            &layout,
            &layout.hosts[0],
            &|disk| disk.number < working,
            stored,
        )
    };
    assert_eq!(
        [fits(2, 70), fits(2, 90), fits(1, 0), fits(0, 0)],
        [true, false, false, false]
    );
}

fn setup() -> Setup {
    let key = || Secret::new("AQ==");
    Setup {
        layout: layout(),
        keys: Keys {
            monitor: key(),
            admin: key(),
            previous_admin: key(),
            gateway: key(),
        },
        own: 0,
    }
}

#[test]
fn an_interrupted_deletion_keeps_the_setup_but_no_keyring() {
    let home = Home(std::env::temp_dir().join(format!("sanctum-home-{}", std::process::id())));
    home.store(&setup()).unwrap();
    home.delete_all_but_setup().unwrap();
    assert_eq!(std::fs::read_dir(&home.0).unwrap().count(), 1);
    assert_eq!(home.load().unwrap().unwrap().layout.fsid, "f");
    for _ in 0..2 {
        home.delete().unwrap();
        assert!(!home.0.exists());
    }
}

#[test]
fn a_witness_cannot_reach_disks_or_inject_settings() {
    let mut setup = setup();
    let home = Home("/dev/null/ceph".into());
    let agent = Agent::start(home.clone());
    for request in [
        Request::Stored,
        Request::Disks(Vec::new()),
        Request::Apply(Box::new(setup.clone()), Step::Update),
    ] {
        assert_eq!(
            agent.serve(json!(request), false).unwrap_err().code,
            api::Code::Forbidden
        );
    }
    setup.layout.fsid.push_str("\nplugin_dir = /tmp");
    assert!(
        home.store(&setup)
            .unwrap_err()
            .what
            .contains("invalid name")
    );
}

#[test]
fn no_rule_puts_all_copies_on_one_server() {
    let doubles = |size| {
        crate::pool::crush_map(&layout(), size)
            .0
            .contains("firstn 2 type osd")
    };
    assert_eq!([None, Some(4), Some(2)].map(doubles), [true, true, false]);
}

#[test]
fn balancing_follows_disk_sizes_and_stays_on_the_server() {
    use crate::balance::{Group, even_out};
    let mut groups = Vec::from_iter((0..12).map(|_| Group {
        osds: vec![0, 9],
        exceptions: vec![[1, 0]],
    }));
    let disks = [(0, 100), (1, 100), (2, 200)];
    assert_eq!(even_out(&mut groups, &disks).len(), 9);
    assert_eq!(
        [0, 1, 2, 9].map(|osd| groups.iter().filter(|it| it.osds.contains(&osd)).count()),
        [3, 3, 6, 12]
    );
    assert!(
        groups
            .iter()
            .all(|it| it.exceptions.is_empty() == it.osds.contains(&1))
    );
    assert!(even_out(&mut groups, &disks).is_empty());
}

#[test]
fn an_empty_primary_is_not_the_best_copy() {
    let info = |peer, update, objects| json!({"peer": peer, "last_update": update, "stats": {"stat_sum": {"num_objects": objects}}});
    let map = json!({"osds": [{"osd": 0, "up": 1}, {"osd": 1, "up": 0}, {"osd": 2, "up": 1}]});
    let query = |state| json!({"state": state, "acting": [2], "info": info("", "0'0", 0), "peer_info": [info("0", "9'4", 0), info("1", "9'4", 7)]});
    assert_eq!(
        ["incomplete", "peering"].map(|state| crate::recover::best_copy(&query(state), &map)),
        [Some(0), None]
    );
}
