//! Tests of the snapshot and backup checks.

use api::Problem;
use serde_json::{Value, from_value, json};

use super::*;

fn hour(hour: i64) -> Timestamp {
    Timestamp::from_second(hour * 3600).unwrap()
}

/// Device `d` with one snapshot for each hour from 0.
fn with_snapshots(states: &[&str]) -> Protection {
    let snapshots = states.iter().zip(0..).map(|(state, at)| {
        let snapshot = json!({
            "device": "d", "name": format!("s{at}"), "state": state, "created": hour(at), "size": 512,
            "method": "copy", "path": "/pool/s", "group": [], "in_use": false,
        });
        from_value(snapshot).unwrap()
    });
    let device = DeviceSnapshots {
        snapshots: snapshots.collect(),
        space: None,
    };
    Protection {
        devices: [("d".to_owned(), device)].into(),
        ..Protection::default()
    }
}

fn with_backup(status: &Value) -> Protection {
    let view = json!({"settings": {"name": "r", "location": "/r"}, "devices": [status]});
    Protection {
        repositories: vec![from_value(view).unwrap()],
        schedules: vec![schedule("backup", "week")],
        ..Protection::default()
    }
}

fn schedule(job: &str, every: &str) -> ScheduleView {
    let schedule =
        json!({"name": "s", "job": job, "every": every, "devices": ["d"], "repository": "r"});
    from_value(json!({"schedule": schedule, "created": hour(0), "expiry_suspended": false}))
        .unwrap()
}

fn failing(state: &Protection, at: i64) -> String {
    let checks = state.check(&[], &[], hour(at));
    let names: Vec<_> = checks.into_iter().map(|check| check.name).collect();
    names.join(" ")
}

#[test]
fn a_good_snapshot_clears_a_failure_but_not_a_loss() {
    for (states, expected) in [
        (["complete", "failed"], "snapshot-failed"),
        (["failed", "filling"], "snapshot-failed"),
        (["failed", "complete"], ""),
        (["lost", "complete"], "snapshot-lost"),
    ] {
        assert_eq!(failing(&with_snapshots(&states), 9999), expected);
    }
}

#[test]
fn only_complete_snapshots_count_for_the_age() {
    let mut state = with_snapshots(&["complete", "complete", "lost", "filling"]);
    state.schedules.push(schedule("snapshot", "hour"));
    assert_eq!(failing(&state, 3), "snapshot-lost");
    assert_eq!(failing(&state, 4), "snapshot-lost snapshot-age");
    state.schedules[0].schedule.paused = true;
    assert_eq!(failing(&state, 4), "snapshot-lost");
}

#[test]
fn a_weekly_backup_is_overdue_after_eight_days() {
    for (last, start) in [(None, 0), (Some(hour(-500)), 0), (Some(hour(10)), 10)] {
        let state = with_backup(&json!({"device": "d", "last_success": last}));
        assert_eq!(failing(&state, start - 1), "");
        assert_eq!(failing(&state, start + 8 * 24), "");
        assert_eq!(failing(&state, start + 8 * 24 + 1), "backup-age");
    }
}

#[test]
fn a_verification_that_never_completes_is_overdue() {
    let mut state = with_backup(&json!({"device": "d"}));
    state.schedules = vec![schedule("verify", "week")];
    state.schedules[0].problem = Some(Problem::new(Code::Cancelled, "canceled"));
    assert_eq!(failing(&state, 8 * 24), "");
    assert_eq!(failing(&state, 8 * 24 + 1), "verification-age");
    state.schedules[0].last_success = Some(hour(1));
    assert_eq!(failing(&state, 8 * 24 + 1), "");
}

#[test]
fn a_failed_run_is_reported_once() {
    for (failure, expected) in [(Some("full"), "backup-failed"), (None, "schedule-failed")] {
        let mut state = with_backup(&json!({"device": "d", "last_failure": failure}));
        state.schedules[0].problem = Some(Problem::new(Code::Internal, "full"));
        assert_eq!(failing(&state, 1), expected);
    }
}

#[test]
fn a_mismatch_and_a_clock_jump_are_reported() {
    let mut state = with_backup(&json!({"device": "d", "tracking_mismatch": hour(1)}));
    state.schedules[0].expiry_suspended = true;
    assert_eq!(failing(&state, 1), "tracking-mismatch expiry-suspended");
}

#[test]
fn free_space_near_a_threshold_does_not_flap() {
    let (mut state, mut checks) = (with_snapshots(&["complete"]), Vec::new());
    let seen = [15, 14, 16, 5, 4, 6, 7, 17].map(|free| {
        state.devices.get_mut("d").unwrap().space = Some(SnapshotSpace { free, total: 100 });
        checks = state.check(&[], &checks, hour(0));
        checks.first().map(|check| check.severity)
    });
    let (warning, critical) = (Some(Warning), Some(Critical));
    assert_eq!(
        seen,
        [
            None, warning, warning, warning, critical, critical, warning, None
        ]
    );
}
