//! Checks of the `[[schedule]]` sections.

use san_config::schedule::{Schedule, ScheduleJob};
use san_config::{Backing, Config};

use crate::document::is_label;
use crate::limits;
use crate::problem::CheckError;

/// An error holds the key and the reason.
type Checked = Result<(), (&'static str, String)>;

/// Whether `name` is a plain file name, which cannot lead out of the script directory.
pub fn is_script_name(name: &str) -> bool {
    is_name(name, limits::HOST_NAME_BYTES)
}

fn is_name(name: &str, bytes_max: usize) -> bool {
    is_label(name, bytes_max) && name.starts_with(|first: char| first.is_ascii_alphanumeric())
}

pub(crate) fn check(schedules: &[Schedule], iscsi: &Config) -> Result<(), CheckError> {
    if schedules.len() > limits::SCHEDULES_MAX {
        let reason = format!("at most {} schedules are allowed", limits::SCHEDULES_MAX);
        return Err(CheckError::new("schedule", reason));
    }
    for (index, schedule) in schedules.iter().enumerate() {
        check_values(schedule, &schedules[..index])
            .and_then(|()| check_job(schedule))
            .and_then(|()| check_devices(&schedule.devices, iscsi))
            .map_err(|(key, reason)| CheckError::new(format!("schedule[{index}].{key}"), reason))?;
    }
    Ok(())
}

fn check_values(schedule: &Schedule, earlier: &[Schedule]) -> Checked {
    if !is_name(&schedule.name, limits::SCHEDULE_NAME_BYTES) {
        let reason = format!(
            "must be 1 to {} letters, digits, \"-\", \"_\" and \".\", starting with a letter or digit",
            limits::SCHEDULE_NAME_BYTES
        );
        return Err(("name", reason));
    }
    if earlier.iter().any(|other| other.name == schedule.name) {
        return Err(("name", "another schedule already has this name".to_owned()));
    }
    if schedule.lock_days > limits::LOCK_DAYS_MAX {
        return Err((
            "lock_days",
            format!("must be at most {}", limits::LOCK_DAYS_MAX),
        ));
    }
    if !schedule.script.as_deref().is_none_or(is_script_name) {
        let reason = "must be the name of a file in `snapshot-scripts`, not a path or a command";
        return Err(("script", reason.to_owned()));
    }
    Ok(())
}

/// Refuses keys that the job would ignore, and reports the required keys that are missing.
fn check_job(schedule: &Schedule) -> Checked {
    let job = match schedule.job {
        ScheduleJob::Snapshot => "snapshot",
        ScheduleJob::Backup => "backup",
        ScheduleJob::Verify => "verify",
    };
    let is_snapshot = schedule.job == ScheduleJob::Snapshot;
    let has_devices = schedule.job != ScheduleJob::Verify;
    let required = [
        ("devices", !schedule.devices.is_empty(), has_devices),
        ("repository", schedule.repository.is_some(), !is_snapshot),
    ];
    let optional = [
        ("keep", !schedule.keep.keeps_all(), has_devices),
        ("lock_days", schedule.lock_days > 0, is_snapshot),
        ("delete_when_full", schedule.delete_when_full, is_snapshot),
        ("script", schedule.script.is_some(), is_snapshot),
    ];
    for (key, is_set, applies) in required.into_iter().chain(optional) {
        if is_set && !applies {
            return Err((key, format!("does not apply to a {job} job")));
        }
    }
    for (key, is_set, applies) in required {
        if applies && !is_set {
            return Err((key, format!("is required for a {job} job")));
        }
    }
    Ok(())
}

fn check_devices(names: &[String], iscsi: &Config) -> Checked {
    let is_rbd = |name: &String| {
        iscsi
            .device(name)
            .is_some_and(|device| device.backing.is_rbd())
    };
    for (index, name) in names.iter().enumerate() {
        let reason = match iscsi.device(name).map(|device| &device.backing) {
            None => "does not exist",
            Some(_) if names[..index].contains(name) => "is listed twice",
            Some(_) if is_rbd(name) != is_rbd(&names[0]) => {
                "needs another schedule: RBD devices and local devices cannot be in one snapshot group"
            }
            Some(Backing::Image { .. } | Backing::Block { .. } | Backing::Rbd { .. }) => continue,
            Some(_) => "is neither an image file nor a block device",
        };
        return Err(("devices", format!("device `{name}` {reason}")));
    }
    Ok(())
}
