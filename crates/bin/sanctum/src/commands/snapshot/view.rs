//! Prints snapshots.

use api::snapshot::SnapshotInfo;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::cli::Context;
use crate::commands::yes_no;
use crate::failure::Failure;
use crate::size;

/// A time in this host's time zone.
pub(crate) fn local_time(time: Timestamp) -> String {
    time.to_zoned_datetime(TimeZone::system())
        .strftime("%F %T %Z")
        .to_string()
}

pub(super) fn list(context: &Context, snapshots: &[SnapshotInfo]) -> Result<(), Failure> {
    let header = [
        "device", "name", "state", "created", "size", "method", "notes",
    ];
    let row = |snapshot: &SnapshotInfo| {
        let lock = snapshot
            .locked_until
            .filter(|until| *until > Timestamp::now());
        let notes = [
            snapshot.reason.clone(),
            lock.map(|until| format!("locked until {}", local_time(until))),
            snapshot.in_use.then(|| "in use".to_owned()),
            group(snapshot).map(|devices| format!("group: {devices}")),
        ];
        vec![
            snapshot.device.clone(),
            snapshot.name.clone(),
            snapshot.state.to_string(),
            local_time(snapshot.created),
            size::show(snapshot.size),
            snapshot.method.to_string(),
            Vec::from_iter(notes.into_iter().flatten()).join("; "),
        ]
    };
    context
        .output
        .list(&snapshots, &header, snapshots.iter().map(row).collect())
}

fn group(snapshot: &SnapshotInfo) -> Option<String> {
    (!snapshot.group.is_empty()).then(|| snapshot.group.join(", "))
}

pub(super) fn show(context: &Context, snapshot: &SnapshotInfo) -> Result<(), Failure> {
    let fields = [
        ("device", Some(snapshot.device.clone())),
        ("name", Some(snapshot.name.clone())),
        ("state", Some(snapshot.state.to_string())),
        ("reason", snapshot.reason.clone()),
        ("created", Some(local_time(snapshot.created))),
        ("size", Some(size::show(snapshot.size))),
        ("method", Some(snapshot.method.to_string())),
        ("consistency", Some(snapshot.labels.consistency.to_string())),
        ("group", group(snapshot)),
        ("schedule", snapshot.labels.schedule.clone()),
        ("VM", snapshot.labels.vm.clone()),
        ("locked until", snapshot.locked_until.map(local_time)),
        ("in use", Some(yes_no(snapshot.in_use))),
        ("file", Some(snapshot.path.display().to_string())),
        (
            "extents",
            snapshot.extents.map(|extents| extents.to_string()),
        ),
        (
            "write pause",
            snapshot
                .pause_micros
                .map(|micros| format!("{} ms", micros.div_ceil(1000))),
        ),
        ("checkpoint", snapshot.checkpoint.clone()),
    ];
    let known = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    context.output.one(snapshot, known.collect())
}
