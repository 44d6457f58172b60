//! The check of devices. All faults of a device share one check, because one often leads to the next.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::time::Instant;

use api::health::HealthCheck;
use api::health::HealthStatus::{Critical, Warning};
use api::view::{DeviceInfo, DeviceState};
use changes::warnings::{COPY_BEHIND, ImageFault};

use crate::limits;
use crate::tracker::Findings;

#[derive(Debug)]
struct Activity {
    completed: u64,
    /// When the device was last idle or completed a command.
    progress: Instant,
    errors: u64,
    last_error: Option<Instant>,
}

/// The devices' counters at the previous evaluation.
#[derive(Debug, Default)]
pub(crate) struct Devices(HashMap<String, Activity>);

impl Devices {
    /// `explained` names the devices on a full or hung file system. `errors` gives each device's last error message.
    pub(crate) fn check(
        &mut self,
        devices: &[DeviceInfo],
        explained: &HashSet<&str>,
        errors: impl FnOnce() -> HashMap<String, String>,
        now: Instant,
        findings: &mut Findings,
    ) {
        let (mut previous, errors) = (std::mem::take(&mut self.0), LazyCell::new(errors));
        for device in devices {
            let mut activity = Activity {
                completed: device.counters.latency.iter().sum(),
                progress: now,
                errors: device.counters.errors,
                last_error: None,
            };
            let is_explained = explained.contains(device.name.as_str());
            if let Some(last) = previous.remove(&device.name) {
                if device.running > 0
                    && !is_explained
                    && device.erasing.is_none()
                    && last.completed == activity.completed
                {
                    activity.progress = last.progress;
                }
                let recent = last
                    .last_error
                    .filter(|at| now - *at < limits::ERROR_MEMORY);
                activity.last_error = (activity.errors > last.errors).then_some(now).or(recent);
            }
            // The counter includes requests that the disk does not support. Those leave no message.
            let error = activity.last_error.and_then(|_| errors.get(&device.name));
            activity
                .last_error
                .take_if(|_| is_explained && error.is_none());
            findings.checks.extend(check(
                device,
                now - activity.progress >= limits::HUNG_AFTER,
                error,
            ));
            findings.checks.extend(check_sidecar_copy(device));
            self.0.insert(device.name.clone(), activity);
        }
    }
}

fn check_sidecar_copy(device: &DeviceInfo) -> Option<HealthCheck> {
    device.notes.iter().find(|note| *note == COPY_BEHIND)?;
    let summary = format!("device {} has no current sidecar copy", device.name);
    let check = HealthCheck::new(Warning, "sidecar-copy", &device.name, summary).cause(COPY_BEHIND);
    Some(check.remedy("check the disk, the free space and the permissions of the data directory"))
}

fn check(device: &DeviceInfo, is_hung: bool, error: Option<&String>) -> Option<HealthCheck> {
    let name = &device.name;
    if let Some(fault) = device
        .notes
        .iter()
        .find_map(|note| ImageFault::from_note(note))
        && (error.is_none() || matches!(fault, ImageFault::Missing | ImageFault::Replaced))
    {
        let summary = format!("a file of device {name} is missing or damaged");
        let check = HealthCheck::new(Critical, "device-failed", name, summary);
        return Some(check.cause(fault.cause()).remedy(fault.remedy(name)));
    }
    // After a failed flush the device stays ready, and only a note asks for the reload.
    let broken = device
        .notes
        .iter()
        .find(|note| note.contains("load the device"));
    let (severity, state, cause) = match &device.state {
        _ if device.erasing.as_ref().is_some_and(|erase| !erase.failed) => return None,
        DeviceState::Ejected => return None,
        DeviceState::NotReady { reason } => (Critical, "is not ready", reason.as_str()),
        DeviceState::Empty => (
            Warning,
            "is empty",
            "the RAM disk lost its contents at a restart",
        ),
        DeviceState::Ready if is_hung => (
            Critical,
            "does not respond",
            "the disk completes no commands",
        ),
        DeviceState::Ready => (Critical, "has I/O errors", broken.or(error)?.as_str()),
    };
    let load = format!("run `sanctum device load {name}`");
    let remedy = if device.state == DeviceState::Empty {
        format!("to serve a blank disk, {load}")
    } else {
        format!(
            "check the disk and the system log, then {load}. If its data is lost, roll back to a snapshot, or run \
             `sanctum backup restore {name} --in-place`"
        )
    };
    let check = HealthCheck::new(
        severity,
        "device-failed",
        name,
        format!("device {name} {state}"),
    );
    Some(check.cause(cause).remedy(remedy))
}
