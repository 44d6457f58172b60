//! Disk health from `smartctl --json`.
//!
//! `smartctl` needs raw access to disks, which the unprivileged services lack. For them, `sanctum-smart.timer` writes
//! its output to [`REPORT`]. Without that file, the service runs `smartctl` itself.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;

use api::health::{HealthCheck, HealthStatus};
use serde_json::Value;

use crate::monitor::Monitor;
use crate::{limits, probe};

/// One JSON document for each disk.
const REPORT: &str = "/run/sanctum-smart/report.json";

/// ATA attributes that count sectors which cannot be read.
const BAD_SECTORS: [u64; 2] = [197, 198];

/// Counters of NVMe and SCSI disks, each with the value from which it is a warning.
const COUNTERS: [(&str, u64, &str); 4] = [
    (
        "/nvme_smart_health_information_log/media_errors",
        1,
        "media errors",
    ),
    (
        "/nvme_smart_health_information_log/percentage_used",
        90,
        "percent of endurance used",
    ),
    (
        "/scsi_error_counter_log/read/total_uncorrected_errors",
        1,
        "uncorrected read errors",
    ),
    (
        "/scsi_error_counter_log/write/total_uncorrected_errors",
        1,
        "uncorrected write errors",
    ),
];

pub(crate) async fn follow(monitor: Arc<Monitor>) {
    let mut failing = BTreeMap::new();
    loop {
        let disks = match probe::read(REPORT.into()).await {
            Some(bytes) => Some(
                serde_json::Deserializer::from_slice(&bytes)
                    .into_iter()
                    .map_while(Result::ok)
                    .collect(),
            ),
            None => scan().await,
        };
        if let Some(disks) = disks {
            failing = evaluate(&disks, failing);
            monitor.report("smart", failing.values().cloned().collect());
        }
        tokio::time::sleep(limits::SMART_INTERVAL).await;
    }
}

async fn scan() -> Option<Vec<Value>> {
    let found = smartctl(&["--scan"]).await?;
    let mut disks = Vec::new();
    for device in found["devices"]
        .as_array()
        .map_or(&[][..], Vec::as_slice)
        .iter()
        .take(limits::SMART_DISKS_MAX)
    {
        let kind = match device["type"].as_str()? {
            // A scan opens no disk, and so reports SATA disks as SCSI.
            "scsi" => "auto",
            kind => kind,
        };
        let arguments = [
            "--all",
            "--nocheck=standby",
            "--device",
            kind,
            device["name"].as_str()?,
        ];
        disks.push(smartctl(&arguments).await.unwrap_or_default());
    }
    Some(disks)
}

/// The exit status is ignored: it is a bit mask of the disk's problems.
async fn smartctl(arguments: &[&str]) -> Option<Value> {
    let path = match std::env::var("PATH") {
        Ok(own) if !own.is_empty() => format!("{own}:{}", process::SYSTEM_PATH),
        _ => process::SYSTEM_PATH.to_owned(),
    };
    let mut command = Command::new("smartctl");
    command.env("PATH", path).arg("--json").args(arguments);
    // Starting a program waits for the disk that holds it.
    let output = probe::detached(move || process::run_blocking(command, &[], limits::SMARTCTL));
    serde_json::from_str(&output.await?.ok()?.stdout).ok()
}

/// The failing checks by disk. A disk that is in standby or does not answer keeps its previous result.
fn evaluate(
    disks: &[Value],
    mut previous: BTreeMap<String, HealthCheck>,
) -> BTreeMap<String, HealthCheck> {
    let mut failing = BTreeMap::new();
    for disk in disks {
        let Some(name) = disk["device"]["info_name"].as_str() else {
            continue;
        };
        let name = name.trim_end_matches(" [SAT]");
        let last = previous.remove(name);
        let passed = disk["smart_status"]["passed"].as_bool();
        let check = passed.map_or(last, |passed| check(name, disk, passed));
        failing.extend(check.map(|check| (name.to_owned(), check)));
    }
    if disks.iter().any(Value::is_null) {
        failing.append(&mut previous);
    }
    failing
}

fn check(name: &str, disk: &Value, passed: bool) -> Option<HealthCheck> {
    let mut causes =
        Vec::from_iter((!passed).then(|| "the SMART self-assessment failed".to_owned()));
    for attribute in disk["ata_smart_attributes"]["table"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let raw = attribute["raw"]["value"].as_u64().unwrap_or(0);
        let has_bad_sectors = raw > 0 && BAD_SECTORS.iter().any(|id| attribute["id"] == *id);
        if has_bad_sectors || attribute["when_failed"] == "now" {
            causes.push(format!(
                "{} is {raw}",
                attribute["name"].as_str().unwrap_or("an attribute")
            ));
        }
    }
    causes.extend(COUNTERS.iter().filter_map(|(pointer, threshold, what)| {
        let count = disk.pointer(pointer)?.as_u64()?;
        (count >= *threshold).then(|| format!("{count} {what}"))
    }));
    let (severity, state) = match passed {
        true if causes.is_empty() => return None,
        true => (HealthStatus::Warning, "reports errors or wear"),
        false => (HealthStatus::Critical, "is failing"),
    };
    let serial = disk["serial_number"].as_str().unwrap_or("unknown");
    let message = format!("disk {name} (serial number {serial}) {state}");
    let check = HealthCheck::new(severity, "disk-health", name, message).cause(causes.join("; "));
    Some(check.remedy("back up the data and replace the disk; `smartctl --all` shows the details"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_disk_keeps_its_result_until_it_answers_or_is_removed() {
        let standby = json!({"device": {"info_name": "/dev/sda [SAT]"}});
        let with = |pending: u64| {
            let mut disk = standby.clone();
            disk["smart_status"] = json!({"passed": true});
            disk["ata_smart_attributes"]["table"] =
                json!([{"id": 197, "name": "Pending", "raw": {"value": pending}}]);
            [disk]
        };
        let failing = evaluate(&with(8), BTreeMap::new());
        assert_eq!(failing["/dev/sda"].cause, "Pending is 8");
        assert!(evaluate(&with(0), failing.clone()).is_empty());
        assert!(evaluate(&[], failing.clone()).is_empty());
        assert_eq!(evaluate(&[standby], failing.clone()), failing);
        assert_eq!(evaluate(&[Value::Null], failing.clone()), failing);
    }
}
