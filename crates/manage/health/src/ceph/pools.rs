//! Reads and judges the usage of Ceph pools.
//!
//! The monitors flag the pools of full and nearly full OSDs. Sizes come from a Ceph manager, which may not be running.

use api::health::{DeviceSpace, FileSystemSpace, HealthCheck, HealthStatus};
use san_config::snapshot::SnapshotSpace;
use serde_json::{Value, json};
use user_text::size::show;

use crate::capacity::severity;

#[derive(Clone, Debug, Default)]
pub(super) struct Pool {
    pub(super) id: i64,
    pub(super) name: String,
    /// Limited by the quota.
    pub(super) space: Option<SnapshotSpace>,
    has_quota: bool,
    /// Ceph refuses writes.
    is_full: bool,
    status: HealthStatus,
    cause: String,
}

/// The name of a pool in the list of file systems.
pub(super) fn label(pool: &str) -> String {
    format!("ceph:{pool}")
}

/// Ceph can print the ratios of a pool as `inf` or `nan`, which is not JSON.
pub(super) fn parse(output: &[u8]) -> Result<Value, String> {
    let mut text = String::from_utf8_lossy(output).into_owned();
    for number in ["\":inf", "\":-inf", "\":nan", "\":-nan"] {
        text = text.replace(number, "\":null");
    }
    serde_json::from_str(&text)
        .map_err(|error| format!("invalid response of the Ceph monitors: {error}"))
}

/// Reads all pools. `known` has the previous result, for hysteresis.
pub(super) fn read(
    query: &dyn Fn(Value) -> Result<Value, String>,
    known: &[Pool],
) -> Result<Vec<Pool>, String> {
    let map = query(json!({"prefix": "osd pool ls", "detail": "detail", "format": "json"}))?;
    let df = query(json!({"prefix": "df", "format": "json"}))?;
    let mut pools = Vec::new();
    for entry in map.as_array().into_iter().flatten() {
        let (Some(name), Some(flags)) =
            (entry["pool_name"].as_str(), entry["flags_names"].as_str())
        else {
            return Err("the Ceph monitors did not report the flags of a pool".to_owned());
        };
        let [bytes_max, objects_max] = ["quota_max_bytes", "quota_max_objects"]
            .map(|key| entry[key].as_u64().filter(|limit| *limit > 0));
        let mut pool = Pool {
            id: entry["pool_id"].as_i64().unwrap_or(-1),
            name: name.to_owned(),
            has_quota: bytes_max.or(objects_max).is_some(),
            ..Pool::default()
        };
        let before = known
            .iter()
            .find(|old| old.name == name)
            .map(|old| old.status)
            .unwrap_or_default();
        let listed = df["pools"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|one| one["name"] == name);
        let statistic = |key: &str| listed?["stats"][key].as_u64();
        // A manager that has just started reports zeros.
        if let (Some(mut used), Some(mut free), true) = (
            statistic("stored"),
            statistic("max_avail"),
            df["stats"]["total_bytes"] != 0,
        ) {
            pool.judge(
                used,
                used.saturating_add(free),
                "the space that its OSDs provide",
                before,
            );
            if let Some(limit) = bytes_max {
                // Unlike `stored`, the quota also counts the holes in objects.
                let quota =
                    query(json!({"prefix": "osd pool get-quota", "pool": name, "format": "json"}))?;
                let charged = quota["current_num_bytes"].as_u64().unwrap_or(used);
                pool.judge(
                    charged,
                    limit,
                    &format!("its quota of {}", show(limit)),
                    before,
                );
                if limit.saturating_sub(charged) < free {
                    (used, free) = (charged, limit.saturating_sub(charged));
                }
            }
            if let Some((objects, limit)) = statistic("objects").zip(objects_max) {
                pool.judge(
                    objects,
                    limit,
                    &format!("its quota of {limit} objects"),
                    before,
                );
            }
            let total = used.saturating_add(free);
            pool.space = Some(SnapshotSpace { free, total });
        }
        pool.judge_flags(flags);
        pools.push(pool);
    }
    Ok(pools)
}

pub(super) fn unknown(pool: &str, cause: &str) -> HealthCheck {
    HealthCheck::new(
        HealthStatus::Warning,
        "ceph-pool-unknown",
        pool,
        format!("the usage of Ceph pool {pool} is unknown"),
    )
    .cause(cause)
    .remedy("check `ceph status` and `ceph df`, and that the Ceph user has mon 'profile rbd'")
}

impl Pool {
    fn judge(&mut self, used: u64, limit: u64, what: &str, before: HealthStatus) {
        let percent = u8::try_from(u128::from(used.min(limit)) * 100 / u128::from(limit.max(1)))
            .unwrap_or(100);
        self.raise(
            severity(percent, before),
            format!("the pool uses {percent}% of {what}"),
        );
    }

    fn judge_flags(&mut self, flags: &str) {
        for flag in flags.split(',') {
            let status = match flag {
                "full" | "full_quota" => HealthStatus::Critical,
                "nearfull" | "backfillfull" => HealthStatus::Warning,
                _ => continue,
            };
            self.is_full |= status == HealthStatus::Critical;
            self.raise(status, format!("Ceph has flagged the pool as {flag}"));
        }
    }

    fn raise(&mut self, status: HealthStatus, cause: String) {
        if status > self.status {
            (self.status, self.cause) = (status, cause);
        }
    }

    pub(super) fn check(&self) -> Option<HealthCheck> {
        let name = &self.name;
        if self.status == HealthStatus::Ok {
            // No flag precedes a full quota.
            return (self.has_quota && self.space.is_none()).then(|| {
                unknown(
                    name,
                    "the pool has a quota, but no Ceph manager reports its usage",
                )
            });
        }
        let state = if self.is_full { "full" } else { "nearly full" };
        let check = HealthCheck::new(self.status, "ceph-pool-space", name, format!("Ceph pool {name} is {state}"))
            .cause(format!("{}. On a full pool, writes, snapshots and backups fail", self.cause))
            .remedy("delete snapshots or images, add OSDs or raise the pool's quota; `ceph df detail` shows the usage");
        Some(check)
    }

    pub(super) fn capacity(&self, host: &str, devices: &[DeviceSpace]) -> Option<FileSystemSpace> {
        let (SnapshotSpace { free, total }, mount_point) = (self.space?, label(&self.name));
        let own = devices
            .iter()
            .filter(|device| device.mount_point.as_ref() == Some(&mount_point));
        let sum =
            |bytes: fn(&DeviceSpace) -> u64| own.clone().map(bytes).fold(0, u64::saturating_add);
        Some(FileSystemSpace {
            host: host.to_owned(),
            size: total,
            used: total - free,
            free,
            provisioned: sum(|device| device.provisioned),
            unallocated: sum(|device| device.provisioned - device.used),
            snapshot_bytes: sum(|device| device.snapshot_bytes.unwrap_or(0)).min(total - free),
            status: self.status,
            days_until_full: None,
            mount_point: mount_point.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The check and the free space of a pool that stores 800 bytes, and is charged for 900, in 9 objects.
    fn judged(
        flags: &str,
        [bytes, objects]: [u64; 2],
        available: Option<u64>,
    ) -> (String, Option<u64>) {
        let query = |command: Value| {
            Ok(match command["prefix"].as_str().unwrap() {
                "df" => {
                    json!({"pools": [{"name": "rbd", "stats": {"stored": 800, "objects": 9, "max_avail": available}}]})
                }
                "osd pool ls" => {
                    json!([{"pool_name": "rbd", "flags_names": flags, "quota_max_bytes": bytes, "quota_max_objects": objects}])
                }
                _ => parse(br#"{"current_num_bytes":900,"ratio":-nan}"#)?,
            })
        };
        let pool = read(&query, &[]).unwrap().remove(0);
        let check = pool
            .check()
            .map(|check| format!("{} {:?}", check.name, check.severity));
        (
            check.unwrap_or_default(),
            pool.space.map(|space| space.free),
        )
    }

    #[test]
    fn the_tightest_limit_of_a_ceph_pool_counts() {
        let (warning, critical) = ("ceph-pool-space Warning", "ceph-pool-space Critical");
        for (flags, quota, available, check, free) in [
            ("hashpspool", [0, 0], Some(5000), "", Some(5000)),
            ("", [0, 0], Some(200), warning, Some(200)),
            ("", [9000, 0], Some(200), warning, Some(200)),
            ("", [1100, 0], Some(5000), warning, Some(200)),
            ("", [850, 0], Some(5000), critical, Some(0)),
            ("", [0, 10], Some(5000), warning, Some(5000)),
            ("hashpspool,nearfull", [0, 0], None, warning, None),
            ("full,nearfull", [0, 0], None, critical, None),
            ("", [1100, 0], None, "ceph-pool-unknown Warning", None),
        ] {
            assert_eq!(judged(flags, quota, available), (check.to_owned(), free));
        }
    }
}
