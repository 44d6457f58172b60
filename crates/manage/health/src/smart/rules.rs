//! Judges the output of `smartctl --json --all` for one ATA, SCSI or NVMe disk.

use api::health::{HealthCheck, HealthStatus};
use serde_json::Value;

use crate::limits;

pub(super) const NO_DATA: &str = "smartctl returned no SMART data";

/// Bits of the exit status: the device was not recognized or not opened, or a command failed.
const EXIT_UNREADABLE: u64 = 0b111;
/// Bit of the exit status: the self-test log has errors.
const EXIT_SELF_TEST: u64 = 1 << 7;

/// ATA attributes that count unreadable sectors. As in `smartd`, an attribute does not count if the drive database
/// gives it another meaning: some SSDs count corrected errors or host reads under these IDs.
const BAD_SECTORS: [(u64, &str); 4] = [
    (197, "Current_Pending_Sector"),
    (197, "Pending_Sector_Count"),
    (198, "Offline_Uncorrectable"),
    (198, "Offline_Scan_UNC_SectCt"),
];

/// Name prefixes of ATA attributes whose normalized value is the remaining endurance in percent.
const LIFE_LEFT: [&str; 3] = ["SSD_Life_Left", "Wear_Leveling", "Percent_Lifetime_Remain"];

/// Used endurance in percent. Only recent releases of `smartctl` have the first field.
const WEAR: [&str; 3] = [
    "/endurance_used/current_percent",
    "/nvme_smart_health_information_log/percentage_used",
    "/scsi_percentage_used_endurance_indicator",
];

/// Counters of NVMe and SCSI disks that are zero on a healthy disk.
const COUNTERS: [(&str, &str); 6] = [
    (
        "/nvme_smart_health_information_log/media_errors",
        "media errors",
    ),
    (
        "/scsi_error_counter_log/read/total_uncorrected_errors",
        "uncorrected read errors",
    ),
    (
        "/scsi_error_counter_log/write/total_uncorrected_errors",
        "uncorrected write errors",
    ),
    (
        "/scsi_error_counter_log/verify/total_uncorrected_errors",
        "uncorrected verify errors",
    ),
    ("/scsi_grown_defect_list", "grown defects"),
    ("/scsi_pending_defects/count", "pending defects"),
];

pub(super) enum Verdict {
    Healthy,
    Failing(HealthCheck),
    /// The disk is in standby or has no SMART.
    Skipped,
    /// Why the disk could not be read.
    Unknown(String),
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn exit_status(disk: &Value) -> u64 {
    disk["smartctl"]["exit_status"].as_u64().unwrap_or(0)
}

pub(super) fn judge(name: &str, disk: &Value) -> Verdict {
    let mut causes = defects(disk);
    let (severity, state) = match disk["smart_status"]["passed"].as_bool() {
        Some(false) => {
            causes.insert(0, "the SMART self-assessment failed".to_owned());
            (HealthStatus::Critical, "is failing")
        }
        _ if !causes.is_empty() => (HealthStatus::Warning, "reports errors or wear"),
        Some(true) => return Verdict::Healthy,
        None => return without_status(disk),
    };
    let serial = disk["serial_number"].as_str().unwrap_or("unknown");
    let message = format!("disk {name} (serial number {serial}) {state}");
    let check = HealthCheck::new(severity, super::FAILING, name, message).cause(causes.join("; "));
    Verdict::Failing(
        check.remedy("back up the data and replace the disk; `smartctl --all` shows the details"),
    )
}

fn without_status(disk: &Value) -> Verdict {
    let messages = items(&disk["smartctl"]["messages"]).iter();
    let text = Vec::from_iter(messages.filter_map(|message| message["string"].as_str())).join("; ");
    let support = &disk["smart_support"];
    // The scan lists the physical disks behind a MegaRAID volume separately.
    if support["available"] == false
        || text.contains("Device is in ")
        || text.contains("-d megaraid,N")
    {
        Verdict::Skipped
    } else if support["enabled"] == false {
        Verdict::Unknown("SMART is disabled; `smartctl --smart=on DISK` enables it".to_owned())
    } else if !text.is_empty() {
        Verdict::Unknown(text)
    } else if disk["device"].is_null()
        || support["available"] == true
        || exit_status(disk) & EXIT_UNREADABLE != 0
    {
        Verdict::Unknown(NO_DATA.to_owned())
    } else {
        Verdict::Skipped
    }
}

fn defects(disk: &Value) -> Vec<String> {
    let mut causes = Vec::new();
    let sectors = disk["user_capacity"]["blocks"].as_u64().unwrap_or(u64::MAX);
    for attribute in items(&disk["ata_smart_attributes"]["table"]) {
        let name = attribute["name"].as_str().unwrap_or("an attribute");
        let (id, raw) = (
            attribute["id"].as_u64().unwrap_or(0),
            attribute["raw"]["value"].as_u64().unwrap_or(0),
        );
        // A value beyond the size of the disk is not a count of sectors.
        let has_bad_sectors = (1..sectors).contains(&raw) && BAD_SECTORS.contains(&(id, name));
        if has_bad_sectors || attribute["when_failed"] == "now" {
            causes.push(format!("{name} is {raw}"));
        }
    }
    causes.extend(COUNTERS.iter().filter_map(|(pointer, what)| {
        let count = disk.pointer(pointer)?.as_u64()?;
        (count > 0).then(|| format!("{count} {what}"))
    }));
    let worn = wear(disk).filter(|percent| *percent >= limits::SMART_WEAR_WARNING);
    causes.extend(worn.map(|percent| format!("{percent} percent of endurance used")));
    causes.extend(has_failed_self_test(disk).then(|| "a self-test failed".to_owned()));
    causes
}

/// Used endurance in percent.
fn wear(disk: &Value) -> Option<u64> {
    let of_attribute = |attribute: &Value| {
        let (name, left) = (attribute["name"].as_str()?, attribute["value"].as_u64()?);
        // With other IDs, this name is also used for a value that counts up.
        let is_life = name == "Media_Wearout_Indicator" && attribute["id"] == 233
            || LIFE_LEFT.iter().any(|prefix| name.starts_with(prefix));
        // The names of an unknown model are guesses, and unused values are zero.
        let is_used = left > 0 || disk["in_smartctl_database"] != false;
        (is_life && is_used).then(|| 100_u64.saturating_sub(left))
    };
    let attributes = items(&disk["ata_smart_attributes"]["table"]).iter();
    let stated = WEAR
        .iter()
        .find_map(|pointer| disk.pointer(pointer)?.as_u64());
    stated.or_else(|| attributes.filter_map(of_attribute).max())
}

/// A failure counts until a later extended self-test passes. The logs have the newest entry first.
fn has_failed_self_test(disk: &Value) -> bool {
    let ata = ["standard", "extended"].iter().find_map(|kind| {
        let log = &disk["ata_smart_self_test_log"][kind];
        Some(log["error_count_total"].as_u64()? > log["error_count_outdated"].as_u64().unwrap_or(0))
    });
    let nvme = items(&disk["nvme_self_test_log"]["table"])
        .iter()
        .find_map(|test| {
            match (
                test["self_test_code"]["value"].as_u64(),
                test["self_test_result"]["value"].as_u64()?,
            ) {
                (Some(2), 0) => Some(false),
                (_, result) => (5..=7).contains(&result).then_some(true),
            }
        });
    let scsi = (0..20).find_map(|index| {
        let test = &disk[format!("scsi_self_test_{index}")];
        match (
            test["code"]["value"].as_u64(),
            test["result"]["value"].as_u64()?,
        ) {
            (Some(2 | 6), 0) => Some(false),
            (_, result) => (3..=7).contains(&result).then_some(true),
        }
    });
    ata.or(nvme)
        .or(scsi)
        .unwrap_or_else(|| exit_status(disk) & EXIT_SELF_TEST != 0)
}
