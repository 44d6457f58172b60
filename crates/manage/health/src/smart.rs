//! Disk health from `smartctl --json`.
//!
//! `smartctl` needs raw access to disks, which the unprivileged services lack. For them, `sanctum-smart.timer` writes
//! its output to [`REPORT`]. Without a current report, the service runs `smartctl` itself.

mod rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use api::health::{HealthCheck, HealthStatus};
use jiff::Timestamp;
use serde_json::{Value, json};

use self::rules::Verdict;
use crate::monitor::Monitor;
use crate::tracker::Group;
use crate::{limits, probe};

/// One JSON document for each disk.
const REPORT: &str = "/run/sanctum-smart/report.json";
const FAILING: &str = "disk-health";
const UNKNOWN: &str = "disk-health-unknown";
/// The subject of a check that cannot name its disk.
const ANY_DISK: &str = "disks";

pub(crate) async fn follow(monitor: Arc<Monitor>) {
    let mut disks = Disks::default();
    // An unprivileged service starts together with the timer, so its report may not exist yet.
    let mut awaits_timer = !rustix::process::geteuid().is_root();
    let all = [FAILING, UNKNOWN].map(Group::name);
    monitor.unobserved.lock().insert("smart", all.into());
    loop {
        let (report, fault) = read_report(Path::new(REPORT)).await;
        let documents = match (report, fault) {
            (Some(documents), None) => Some(documents),
            (old, fault) => {
                let mut own = scan().await;
                let has_result = own.iter().any(|disk| disk["smart_status"].is_object());
                if let Some(fault) = fault.filter(|_| !has_result) {
                    own = old.unwrap_or_default();
                    own.push(failure(ANY_DISK, &fault));
                }
                (has_result || !awaits_timer).then_some(own)
            }
        };
        if let Some(documents) = documents {
            let (checks, unobserved) = disks.update(&documents);
            monitor.report("smart", checks);
            // An evaluation in progress has the previous checks, and must not take them for complete.
            monitor.evaluate_now().await;
            monitor.unobserved.lock().insert("smart", unobserved);
        }
        awaits_timer = false;
        tokio::time::sleep(limits::SMART_INTERVAL).await;
    }
}

/// The documents of the report, and why they are not current. Neither is present on a host without the timer.
async fn read_report(path: &Path) -> (Option<Vec<Value>>, Option<String>) {
    let (file, name) = (path.to_owned(), path.display());
    let modified = probe::detached(move || file.metadata()?.modified()).await;
    let modified = match modified {
        Some(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => return (None, None),
        other => other.and_then(|time| Timestamp::try_from(time.ok()?).ok()),
    };
    let (Some(time), Some(bytes)) = (modified, probe::read(path.to_owned()).await) else {
        return (None, Some(format!("cannot read {name}")));
    };
    let is_old =
        time.as_second().abs_diff(Timestamp::now().as_second()) > limits::SMART_AGE_MAX.as_secs();
    (
        Some(parse(&bytes)),
        is_old.then(|| format!("{name} is out of date: it was written at {time:.0}")),
    )
}

/// A damaged document does not hide the later ones. `smartctl` copies invalid UTF-8 from a disk's identity.
fn parse(report: &[u8]) -> Vec<Value> {
    let text = String::from_utf8_lossy(report);
    let (mut rest, mut documents) = (text.trim(), Vec::new());
    while !rest.is_empty() {
        let mut stream = serde_json::Deserializer::from_str(rest).into_iter();
        let (document, end) = match stream.next() {
            Some(Ok(document)) => (document, stream.byte_offset()),
            _ => (
                failure(ANY_DISK, "the SMART report is damaged"),
                rest.find("\n{").unwrap_or(rest.len()),
            ),
        };
        documents.push(document);
        rest = rest[end..].trim_start();
    }
    documents
}

/// The document that `smartctl` prints for a disk that it cannot open.
fn failure(name: &str, why: &str) -> Value {
    json!({"smartctl": {"argv": [name], "exit_status": 2, "messages": [{"string": why}]}})
}

/// Empty if `smartctl` is not installed.
async fn scan() -> Vec<Value> {
    let Some(found) = smartctl(&["--scan"]).await else {
        let find = || {
            std::env::split_paths(&search_path())
                .any(|directory| directory.join("smartctl").exists())
        };
        let is_installed = probe::detached(find).await != Some(false);
        return Vec::from_iter(
            is_installed.then(|| failure(ANY_DISK, "`smartctl --json --scan` failed")),
        );
    };
    let mut disks = Vec::new();
    for device in rules::items(&found["devices"])
        .iter()
        .take(limits::SMART_DISKS_MAX)
    {
        let Some(name) = device["name"].as_str() else {
            continue;
        };
        // A scan opens no disk, and so reports SATA disks as SCSI.
        let kind = device["type"].as_str().filter(|kind| *kind != "scsi");
        let arguments = [
            "--all",
            "--nocheck=standby",
            "--device",
            kind.unwrap_or("auto"),
            name,
        ];
        disks.push(
            smartctl(&arguments)
                .await
                .unwrap_or_else(|| failure(name, rules::NO_DATA)),
        );
    }
    disks
}

fn search_path() -> String {
    match std::env::var("PATH") {
        Ok(own) if !own.is_empty() => format!("{own}:{}", process::SYSTEM_PATH),
        _ => process::SYSTEM_PATH.to_owned(),
    }
}

/// The exit status is ignored: it is a bit mask of the disk's problems.
async fn smartctl(arguments: &[&str]) -> Option<Value> {
    let mut command = Command::new("smartctl");
    command
        .env("PATH", search_path())
        .arg("--json")
        .args(arguments);
    // Starting a program waits for the disk that holds it.
    let output = probe::detached(move || process::run_blocking(command, &[], limits::SMARTCTL));
    serde_json::from_str(&output.await?.ok()?.stdout).ok()
}

/// The results of earlier rounds.
#[derive(Debug, Default)]
struct Disks {
    failing: BTreeMap<String, HealthCheck>,
    /// The disks of the last round that could name all of them.
    present: BTreeSet<String>,
}

impl Disks {
    /// Returns the failing checks, and the checks without a result.
    ///
    /// A disk that is in standby or does not answer keeps its previous result. So does a failing disk that
    /// disappears, until another disk takes its place.
    fn update(&mut self, documents: &[Value]) -> (Vec<HealthCheck>, Vec<Group>) {
        let (mut checks, mut unobserved, mut present) = (Vec::new(), Vec::new(), BTreeSet::new());
        let mut has_new_disk = false;
        for disk in documents {
            let argument = || rules::items(&disk["smartctl"]["argv"]).last()?.as_str();
            let name = disk["device"]["info_name"].as_str().or_else(argument);
            let name = name.unwrap_or(ANY_DISK).trim_end_matches(" [SAT]");
            present.insert(name.to_owned());
            has_new_disk |= disk["smart_status"].is_object() && !self.present.contains(name);
            match rules::judge(name, disk) {
                Verdict::Healthy => drop(self.failing.remove(name)),
                Verdict::Failing(check) => drop(self.failing.insert(name.to_owned(), check)),
                Verdict::Skipped => unobserved.push(Group::subject(FAILING, name)),
                Verdict::Unknown(why) => {
                    unobserved.push(match name {
                        ANY_DISK => Group::name(FAILING),
                        _ => Group::subject(FAILING, name),
                    });
                    checks.extend(
                        (!self.failing.contains_key(name)).then(|| unknown(name).cause(why)),
                    );
                }
            }
        }
        if !present.contains(ANY_DISK) {
            self.failing
                .retain(|name, _| present.contains(name) || !has_new_disk);
            self.present = present;
        }
        checks.extend(self.failing.values().cloned().map(|check| {
            if self.present.contains(&check.subject) || documents.iter().any(|disk| disk["device"].is_null()) {
                return check;
            }
            check.cause("the disk reported errors, and is no longer detected")
                .remedy("replace the disk; if you removed it for good, mute the check or restart the service")
        }));
        (checks, unobserved)
    }
}

fn unknown(name: &str) -> HealthCheck {
    let message = match name {
        ANY_DISK => "the SMART health of the disks is unknown".to_owned(),
        _ => format!("the SMART health of disk {name} is unknown"),
    };
    HealthCheck::new(HealthStatus::Warning, UNKNOWN, name, message).remedy(
        "check `smartctl --all DISK` and `systemctl status sanctum-smart`; for a disk without SMART, use `sanctum health mute`",
    )
}
