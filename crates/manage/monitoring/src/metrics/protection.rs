//! Metrics of snapshots, backups and schedules.

use std::fmt;

use api::backup::{DeviceBackupStatus, RepositoryView, Verification};
use api::schedule::ScheduleView;
use api::snapshot::SnapshotState::{Complete, Deleting, Failed, Filling, Lost};
use health::{DeviceSnapshots, Protection};
use jiff::Timestamp;

use super::{Row, Writer, number};

pub(super) fn write(state: &Protection, to: &mut Writer<'_>) -> fmt::Result {
    snapshots(state, to)?;
    backups(&state.repositories, to)?;
    verifications(&state.repositories, to)?;
    schedules(&state.schedules, to)
}

/// Unix time, or 0 for never, so that a rule on the age also finds a job that has never succeeded.
fn seconds(time: Option<Timestamp>) -> f64 {
    time.map_or(0.0, |time| time.as_duration().as_secs_f64())
}

fn snapshots(all: &Protection, to: &mut Writer<'_>) -> fmt::Result {
    let counts = all.devices.iter().flat_map(|(name, device)| {
        [Filling, Complete, Deleting, Failed, Lost].map(|state| {
            let labels = vec![("device", name.clone()), ("state", state.to_string())];
            (labels, number(device.in_state(state).count() as u64))
        })
    });
    to.gauge(
        "snapshots",
        "Number of snapshots",
        &counts.collect::<Vec<_>>(),
    )?;
    let rows = |value: fn(&DeviceSnapshots) -> Option<f64>| -> Vec<Row> {
        let devices = all.devices.iter();
        devices
            .filter_map(|(name, device)| Some((vec![("device", name.clone())], value(device)?)))
            .collect()
    };
    let last = rows(|device| Some(seconds(device.last_good().map(|good| good.created))));
    let help = "Time of the newest complete snapshot; 0 if there is none";
    to.gauge("snapshot_last_success_timestamp_seconds", help, &last)?;
    let extents = rows(|device| device.last_good()?.extents.map(number));
    let help = "Extents in the newest complete snapshot";
    to.gauge("snapshot_extents", help, &extents)?;
    let free = rows(|device| Some(number(device.space?.free)));
    to.gauge("snapshot_free_bytes", "Free space for snapshots", &free)
}

fn backups(all: &[RepositoryView], to: &mut Writer<'_>) -> fmt::Result {
    let rows = |value: fn(&DeviceBackupStatus) -> f64| -> Vec<Row> {
        let rows = all.iter().flat_map(|view| {
            view.devices.iter().map(move |status| {
                let labels = vec![
                    ("repository", view.settings.name.clone()),
                    ("device", status.device.clone()),
                ];
                (labels, value(status))
            })
        });
        rows.collect()
    };
    let last = rows(|status| seconds(status.last_success));
    let help = "Time of the data in the newest good backup; 0 if there is none";
    to.gauge("backup_last_success_timestamp_seconds", help, &last)?;
    let failed = rows(|status| f64::from(status.last_failure.is_some()));
    to.gauge("backup_failed", "1 if the last backup failed", &failed)
}

fn verifications(all: &[RepositoryView], to: &mut Writer<'_>) -> fmt::Result {
    let row = |view: &RepositoryView| {
        let time = match view.verification {
            Some(Verification { time, error: None }) => Some(time),
            _ => None,
        };
        (
            vec![("repository", view.settings.name.clone())],
            seconds(time),
        )
    };
    let rows: Vec<_> = all.iter().map(row).collect();
    let help = "Time of the last verification; 0 if it failed or there was none";
    to.gauge("backup_verified_timestamp_seconds", help, &rows)
}

fn schedules(all: &[ScheduleView], to: &mut Writer<'_>) -> fmt::Result {
    let row = |view: &ScheduleView| {
        let labels = vec![("schedule", view.schedule.name.clone())];
        (labels, seconds(view.last_success))
    };
    let rows: Vec<_> = all.iter().map(row).collect();
    let help = "End of the last successful run; 0 if there was none";
    to.gauge("schedule_last_success_timestamp_seconds", help, &rows)
}
