//! Tests of the SMART rules, and of disks that give no result.

use super::*;

fn named(name: &str, mut data: Value) -> Value {
    data["device"] = json!({"info_name": name});
    data
}

fn assessed(name: &str, passed: bool) -> Value {
    named(name, json!({"smart_status": {"passed": passed}}))
}

fn found(disks: &mut Disks, documents: &[Value]) -> Vec<String> {
    let checks = disks.update(documents).0.into_iter();
    checks
        .map(|check| format!("{} {}", check.name, check.subject))
        .collect()
}

#[test]
fn defects_wear_and_self_tests_follow_smartmontools() {
    let attribute = |id: u8, name: &str, value: u8| json!({"ata_smart_attributes": {"table": [{"id": id, "name": name, "value": value, "raw": {"value": 8}}]}});
    let ata = |outdated: u8| json!({"ata_smart_self_test_log": {"standard": {"error_count_total": 1, "error_count_outdated": outdated}}});
    let test = |code: u8, result: u8| json!({"self_test_code": {"value": code}, "self_test_result": {"value": result}});
    let nvme = |later| json!({"nvme_self_test_log": {"table": [test(later, 0), test(1, 7)]}});
    let (worn, failed) = (
        Some("95 percent of endurance used"),
        Some("a self-test failed"),
    );
    for (mut disk, cause) in [
        (
            attribute(197, "Current_Pending_Sector", 100),
            Some("Current_Pending_Sector is 8"),
        ),
        (attribute(197, "Current_Pending_ECC_Cnt", 100), None),
        (attribute(198, "Host_Reads_GiB", 100), None),
        (attribute(177, "Wear_Leveling_Count", 5), worn),
        (attribute(177, "Wear_Leveling_Count", 50), None),
        (attribute(230, "Media_Wearout_Indicator", 5), None),
        (
            json!({"scsi_percentage_used_endurance_indicator": 95}),
            worn,
        ),
        (
            json!({"scsi_grown_defect_list": 56}),
            Some("56 grown defects"),
        ),
        (
            json!({"scsi_self_test_0": {"result": {"value": 7}}}),
            failed,
        ),
        (ata(0), failed),
        (ata(1), None),
        (nvme(1), failed),
        (nvme(2), None),
    ] {
        disk["smart_status"] = json!({"passed": true});
        let (checks, _) = Disks::default().update(&[named("sda", disk.clone())]);
        assert_eq!(checks.first().map(|check| &*check.cause), cause, "{disk}");
    }
}

#[test]
fn an_unreadable_disk_is_unknown_unless_it_sleeps_or_has_no_smart() {
    let documents = [
        failure("sda", "Permission denied"),
        named(
            "sdb",
            json!({"smart_support": {"available": true, "enabled": false}}),
        ),
        named(
            "sdc",
            json!({"smart_support": {"available": false}, "smartctl": {"exit_status": 4}}),
        ),
        named("sdd", failure("sdd", "Device is in STANDBY mode, exit(2)")),
    ];
    assert_eq!(
        found(&mut Disks::default(), &documents),
        ["disk-health-unknown sda", "disk-health-unknown sdb"]
    );
    assert!(
        Disks::default()
            .update(&documents)
            .1
            .contains(&Group::subject(FAILING, "sdd"))
    );
}

#[test]
fn a_failing_disk_stays_failing_until_it_passes_or_is_replaced() {
    for replacement in ["sda [SAT]", "sdb"] {
        let disks = &mut Disks::default();
        for documents in [
            vec![assessed("sda [SAT]", false)],
            vec![failure("sda", "No such device")],
            vec![],
        ] {
            assert_eq!(found(disks, &documents), ["disk-health sda"]);
        }
        assert!(found(disks, &[assessed(replacement, true)]).is_empty());
    }
}

#[test]
fn a_damaged_document_does_not_hide_the_next_disk() {
    let last = assessed("sdb", false).to_string();
    let report = [b"{\n  \"model_name\": \"\xff\n", last.as_bytes()].concat();
    assert_eq!(
        found(&mut Disks::default(), &parse(&report)),
        ["disk-health-unknown disks", "disk-health sdb"]
    );
}
