//! Derives the state of the copies from Ceph's statistics.

use api::Result;
use cluster::storage::Layout;
use serde_json::{Value, json};
use storage_rules::report::{Data, Facts};

use crate::admin::{Admin, in_quorum, is_up, list, osd};

/// Ceph's checks that Sanctum's own checks cover, or that follow from its configuration.
const COVERED: [&str; 10] = [
    "MGR_MODULE_ERROR",
    "MON_DOWN",
    "OSD_DOWN",
    "OSD_HOST_DOWN",
    "OSD_FLAGS",
    "PG_DEGRADED",
    "TOO_FEW_OSDS",
    "POOL_NEARFULL",
    "POOL_BACKFILLFULL",
    "POOL_FULL",
];

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

/// The facts, the epoch of the OSD map, and a count that changes while Ceph copies data.
///
/// `statistics` is the output of `pg dump`. It must be older than the map that this function reads.
pub(crate) fn read(
    admin: &Admin,
    layout: &Layout,
    statistics: &Value,
) -> Result<(Facts, u64, u64)> {
    let (map, status, health) = (
        admin.read("osd dump")?,
        admin.read("quorum_status")?,
        admin.read("health")?,
    );
    let up = || {
        layout
            .disks()
            .map(|(_, disk)| disk.number)
            .filter(|id| is_up(&map, *id))
    };
    let used = |id: u32| {
        list(&statistics["osd_stats"])
            .iter()
            .find(|it| it["osd"] == id && it["kb"] != 0)
            .map(|it| (id, number(&it["kb_used"]) << 10))
    };
    let checks = health["checks"]
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(name, check)| !COVERED.contains(&name.as_str()) && check["muted"] != true);
    let facts = Facts {
        age: 0,
        quorum: layout
            .hosts
            .iter()
            .filter(|host| in_quorum(&status, host))
            .map(|host| host.id)
            .collect(),
        up: up().collect(),
        given_up: layout
            .disks()
            .map(|(_, disk)| disk.number)
            .filter(|id| {
                osd(&map, *id).is_some_and(|it| number(&it["lost_at"]) > number(&it["up_from"]))
            })
            .collect(),
        used: up().filter_map(used).collect(),
        problems: checks
            .map(|(name, check)| {
                (
                    name.clone(),
                    check["severity"] == "HEALTH_ERR",
                    check["summary"]["message"]
                        .as_str()
                        .unwrap_or_default()
                        .to_owned(),
                )
            })
            .collect(),
        data: data(layout, &map, list(&statistics["pg_stats"])),
    };
    Ok((
        facts,
        number(&map["epoch"]),
        number(&statistics["pg_stats_sum"]["stat_sum"]["num_objects_recovered"]),
    ))
}

/// The manager's statistics. Null if no manager responds.
pub(crate) fn statistics(admin: &Admin) -> Value {
    let mut statistics = admin
        .read("pg dump")
        .map(|mut dump| dump["pg_map"].take())
        .unwrap_or_default();
    // Nothing reports on a group whose OSDs are all down, so its state would stay unknown.
    let groups = statistics
        .get_mut("pg_stats")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten();
    let is_silent = |group: &&mut Value| {
        group["state"]
            .as_str()
            .is_some_and(|state| state == "unknown" || state.contains("stale"))
    };
    for group in groups
        .filter(is_silent)
        .take_while(|group| has_no_osd(admin, group))
    {
        (group["state"], group["acting"], group["up"]) = (json!("down"), json!([]), json!([]));
    }
    statistics
}

fn has_no_osd(admin: &Admin, group: &Value) -> bool {
    admin
        .placement(group["pgid"].as_str().unwrap_or_default())
        .is_ok_and(|it| it["acting"] == json!([]))
}

/// `None` if the statistics of any placement group are missing, or older than the start of one of its OSDs.
pub(crate) fn data(layout: &Layout, map: &Value, groups: &[Value]) -> Option<Data> {
    let pool = list(&map["pools"])
        .iter()
        .find(|pool| pool["pool_name"] == layout.pool)?;
    let prefix = format!("{}.", pool["pool"]);
    let groups = Vec::from_iter(groups.iter().filter(|group| {
        group["pgid"]
            .as_str()
            .is_some_and(|id| id.starts_with(&prefix))
    }));
    let mut data = Data {
        min_copies: usize::try_from(pool["min_size"].as_u64()?).ok()?,
        ..Data::default()
    };
    for group in &groups {
        let (state, sum) = (group["state"].as_str()?, &group["stat_sum"]);
        let is = |wanted: &[&str]| state.split('+').any(|part| wanted.contains(&part));
        let reported = group["reported_epoch"]
            .as_u64()
            .or_else(|| group["reported_epoch"].as_str()?.parse().ok())?;
        if is(&["unknown", "creating", "peering", "activating"]) {
            return None;
        }
        let (mut holders, mut online) = (Vec::new(), 0);
        for (host, disk) in layout.disks().filter(|(_, disk)| is_up(map, disk.number)) {
            let [is_acting, is_wanted] =
                ["acting", "up"].map(|key| list(&group[key]).contains(&json!(disk.number)));
            if is_acting && reported < number(&osd(map, disk.number)?["up_from"]) {
                return None;
            }
            online += usize::from(is_acting);
            let lacks_nothing = !is(&["degraded"])
                || list(&group["avail_no_missing"]).contains(&json!(disk.number.to_string()));
            if is_acting && is(&["active", "peered"]) && lacks_nothing {
                holders.push(host.id);
            } else if is_wanted {
                data.receivers.insert(host.id);
            }
        }
        data.unavailable |=
            !is(&["active"]) || online < data.min_copies || number(&sum["num_objects_unfound"]) > 0;
        data.holders.insert(holders);
        data.stored += number(&sum["num_bytes"]);
        let objects = number(&sum["num_objects_degraded"]) + number(&sum["num_objects_misplaced"]);
        data.to_copy += objects * (number(&sum["num_bytes"]) / number(&sum["num_objects"]).max(1));
    }
    (pool["pg_num"] == groups.len()).then_some(data)
}
