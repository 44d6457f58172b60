//! Makes Ceph's placement rules and the pool match the layout.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use api::{Result, problem};
use ceph::Daemon;
use cluster::storage::{Disk, Host, Layout, Stage};
use host_agent::tool;
use serde_json::{Value, json};
use storage_rules::layout::{capacity, usable};
use storage_rules::limits::FILL_PERCENT_MAX;
use storage_rules::report::Data;

use crate::admin::{is_up, list, osd};
use crate::agent::{Waiting, Work};
use crate::osds::ids;
use crate::{cannot, limits};

const CRUSH_HEAD: &str = "tunable choose_local_tries 0\ntunable choose_local_fallback_tries 0\ntunable choose_total_tries 250\n\
    tunable chooseleaf_descend_once 1\ntunable chooseleaf_vary_r 1\ntunable chooseleaf_stable 1\n\
    tunable straw_calc_version 1\ntunable allowed_bucket_algs 54\n";

/// The source of the whole CRUSH map, and the name of its rule. That name has a checksum of the rest.
///
/// Until the pool has four copies, a rule with two on each server could put them all on one.
pub(crate) fn crush_map(layout: &Layout, size: Option<u64>) -> (String, String) {
    let (mut devices, mut buckets, mut root) = (String::new(), String::new(), String::new());
    for host in layout
        .hosts
        .iter()
        .filter(|host| host.data_disks().next().is_some())
    {
        _ = writeln!(
            buckets,
            "host {} {{\nid -{}\nalg straw2\nhash 0",
            host.label(),
            host.id + 2
        );
        for disk in host.data_disks() {
            let weight = if disk.stage == Stage::Active {
                disk.size as f64 / (1_u64 << 40) as f64
            } else {
                0.0
            };
            _ = writeln!(devices, "device {0} osd.{0}", disk.number);
            _ = writeln!(
                buckets,
                "item osd.{} weight {:.5}",
                disk.number,
                weight.min(100.0)
            );
        }
        buckets.push_str("}\n");
        _ = writeln!(root, "item {}", host.label());
    }
    let tree = format!(
        "{CRUSH_HEAD}{devices}type 0 osd\ntype 1 host\ntype 11 root\n{buckets}root default {{\nid -1\nalg straw2\nhash 0\n{root}}}\n"
    );
    // With the same two steps for all schemes, a conversion moves little data between the disks of a server.
    let steps = format!(
        "step take default\nstep choose firstn {} type host\nstep choose firstn {} type osd\nstep emit",
        layout.scheme.servers(),
        if size.is_some_and(|size| size < 4) {
            1
        } else {
            layout.scheme.share()
        }
    );
    let checksum = tree.bytes().chain(steps.bytes()).fold(0_u64, |sum, byte| {
        sum.wrapping_mul(1_000_003).wrapping_add(byte.into())
    });
    let name = format!("sanctum-{checksum:016x}");
    (
        format!(
            "{tree}rule {name} {{\nid 0\ntype replicated\nmin_size 1\nmax_size 10\n{steps}\n}}\n"
        ),
        name,
    )
}

/// 50 to 100 placement groups for each disk, and fewer on tiny disks.
fn placement_groups(layout: &Layout) -> u64 {
    let disks = layout.members().flat_map(Host::kept_disks).count();
    ((disks * 50 / layout.scheme.copies()) as u64)
        .min(usable(layout) >> 32)
        .next_power_of_two()
        .max(8)
}

/// Whether all data has its copies on the servers that remain.
fn is_spread(layout: &Layout, data: &Data) -> bool {
    let stays = |id: &&u32| layout.members().any(|host| host.id == **id && host.stays());
    data.receivers.is_empty()
        && data.holders.iter().all(|hosts| {
            BTreeSet::from_iter(hosts.iter().filter(stays)).len() >= layout.scheme.servers()
        })
}

/// Whether the working disks of a server can take over the data of its failed ones.
pub(crate) fn fits_without_failed(
    layout: &Layout,
    host: &Host,
    is_working: &dyn Fn(&&Disk) -> bool,
    stored: u64,
) -> bool {
    let size = |host: &Host| {
        host.kept_disks()
            .map(|disk| u128::from(disk.size))
            .sum::<u128>()
    };
    let (servers, all) = (
        layout.scheme.servers(),
        layout.members().map(size).sum::<u128>(),
    );
    let has_everything = layout.members().filter(|host| host.stays()).count() <= servers;
    let part = if has_everything {
        stored.into()
    } else {
        u128::from(stored) * size(host) * servers as u128 / all
    };
    let room = capacity(
        host.kept_disks()
            .filter(is_working)
            .map(|disk| disk.size)
            .collect(),
        layout.scheme.share(),
    );
    part < u128::from(room / 100 * FILL_PERCENT_MAX)
}

impl Work<'_> {
    pub(crate) fn configure(&self) -> Result<Waiting> {
        let (layout, map) = (self.layout, self.admin.read("osd dump")?);
        if let Some(unknown) = list(&map["osds"])
            .iter()
            .find(|osd| layout.disks().all(|(_, disk)| osd["uuid"] != disk.uuid))
        {
            return Err(problem!(
                Refused,
                "Ceph has osd.{}, which the site does not know",
                unknown["osd"]
            ));
        }
        self.configure_elections()?;
        self.delete_old_users()?;
        let rule = self.set_crush_map(self.pool(&map)["size"].as_u64())?;
        if self.pool(&map).is_null() {
            if layout.stage != Stage::New {
                return Err(problem!(Refused, "Ceph pool {} is missing", layout.pool));
            }
            let groups = placement_groups(layout);
            self.admin.run(
                "health mute",
                json!({"code": "MGR_MODULE_ERROR", "sticky": true}),
            )?;
            self.admin.run("osd pool create", json!({"pool": layout.pool, "pg_num": groups, "pgp_num": groups, "size": layout.scheme.copies()}))?;
        }
        let map = self.admin.read("osd dump")?;
        let data = self.watch.settled(&map);
        let has_changed =
            self.set_pool(&map, data.as_ref())? || self.balance(&map, self.pool(&map), &rule)?;
        let Some(data) = data.filter(|_| !has_changed) else {
            return Ok(Some("wait for Ceph's statistics".to_owned()));
        };
        self.mark_failed_disks(&map, &data)?;
        self.finish_upgrade(&map)?;
        if data.stalled {
            return Err(problem!(
                TimedOut,
                "Ceph has stopped copying data; check `sanctum health`"
            ));
        }
        if !data.receivers.is_empty() {
            return Ok(Some("copy data".to_owned()));
        }
        // A disk that is down receives nothing, so a conversion can be idle and still unfinished.
        let has_servers =
            layout.members().filter(|host| host.stays()).count() >= layout.scheme.servers();
        let is_converting = has_servers && self.pool(&map)["size"] != layout.scheme.copies();
        Ok(is_converting.then(|| "wait for the disks of all servers".to_owned()))
    }

    fn pool<'a>(&self, map: &'a Value) -> &'a Value {
        list(&map["pools"])
            .iter()
            .find(|pool| pool["pool_name"] == self.layout.pool)
            .unwrap_or(&Value::Null)
    }

    /// Returns the name of the rule.
    fn set_crush_map(&self, size: Option<u64>) -> Result<String> {
        let (source, rule) = crush_map(self.layout, size);
        if self.admin.read("osd crush rule ls")? == json!([rule]) {
            return Ok(rule);
        }
        self.home.write("crush.txt", &source)?;
        tool::run(
            "crushtool",
            &[
                "--compile",
                &self.home.at("crush.txt"),
                "--outfn",
                &self.home.at("crush.map"),
            ],
        )?;
        let compiled = std::fs::read(self.home.at("crush.map"))
            .map_err(cannot("read the compiled CRUSH map"))?;
        self.admin
            .send(Daemon::Monitor, "osd setcrushmap", json!({}), compiled)
            .map(|_| rule)
    }

    /// Returns whether it changed the pool. Surplus copies are dropped only after the new ones are complete.
    fn set_pool(&self, map: &Value, data: Option<&Data>) -> Result<bool> {
        let (layout, scheme) = (self.layout, self.layout.scheme);
        let pool = self.pool(map);
        if pool["application_metadata"]["rbd"].is_null() {
            self.admin.run(
                "osd pool application enable",
                json!({"pool": layout.pool, "app": "rbd"}),
            )?;
        }
        let now = |key: &str| pool[key].as_u64().unwrap_or_default();
        let is_spread = data.is_some_and(|data| is_spread(layout, data));
        let (size, groups) = (scheme.copies() as u64, placement_groups(layout));
        // Ceph raises min_size together with size, which would stop the I/O of data that has one copy.
        let may_grow = size > now("size")
            && data.is_some_and(|data| data.copies(&|_| true) >= scheme.min_copies());
        let (key, value) = match scheme.min_copies() as u64 {
            _ if may_grow || size < now("size") && is_spread => ("size", size),
            least if least != now("min_size") && size <= now("size") => ("min_size", least),
            _ if groups > now("pg_num_target") && is_spread => ("pg_num", groups),
            _ => return Ok(false),
        };
        self.admin
            .run(
                "osd pool set",
                json!({"pool": layout.pool, "var": key, "val": value.to_string()}),
            )
            .map(|_| true)
    }

    /// Rebuilds the data of a failed disk on its server's other disks, and takes a disk back that works again.
    fn mark_failed_disks(&self, map: &Value, data: &Data) -> Result<()> {
        let is_working = |disk: &&Disk| is_up(map, disk.number);
        for (host, disk) in self
            .layout
            .disks()
            .filter(|(_, disk)| disk.stage == Stage::Active)
        {
            let is_in = osd(map, disk.number).is_some_and(|osd| osd["in"] == 1);
            // After a server's return, its disks do not all start at the same time.
            let has_lasted =
                |disk: &Disk| self.watch.is_unchanged_for(disk.number, limits::OUT_AFTER);
            match (is_working(&disk), is_in) {
                (true, false) => self.admin.run("osd in", ids([disk]))?,
                (false, true)
                    if host.kept_disks().filter(is_working).all(has_lasted)
                        && has_lasted(disk)
                        && fits_without_failed(self.layout, host, &is_working, data.stored) =>
                {
                    self.admin.run("osd out", ids([disk]))?
                }
                _ => continue,
            };
        }
        Ok(())
    }

    /// Completes an upgrade of Ceph once all its daemons run the new release.
    fn finish_upgrade(&self, map: &Value) -> Result<()> {
        let release = self.admin.read("mon dump")?["min_mon_release_name"].take();
        if map["require_osd_release"] != release
            && list(&map["osds"]).iter().all(|osd| osd["up"] == 1)
            && self.admin.read("versions")?["overall"]
                .as_object()
                .is_some_and(|versions| versions.len() == 1)
        {
            self.admin
                .run("osd require-osd-release", json!({"release": release}))?;
        }
        Ok(())
    }
}
