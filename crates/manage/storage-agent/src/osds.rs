//! Creates, excludes and deletes OSDs.

use std::collections::BTreeSet;

use api::{Code, Result, problem};
use ceph::Daemon;
use cluster::storage::{Disk, Host};
use host_agent::tool;
use serde_json::{Value, json};

use crate::admin::{is_flagged, is_up, osd};
use crate::agent::{Waiting, Work};
use crate::{cannot, daemons, disks, limits};

/// The argument that names OSDs.
pub(crate) fn ids<'a>(disks: impl IntoIterator<Item = &'a Disk>) -> Value {
    json!({"ids": Vec::from_iter(disks.into_iter().map(|disk| disk.number.to_string()))})
}

impl Work<'_> {
    pub(crate) fn add_disk(&self, disk: &Disk) -> Result<()> {
        let (home, admin, number, name) = (
            self.home,
            self.admin,
            disk.number,
            format!("osd.{}", disk.number),
        );
        if !home.has(&name) {
            if osd(&admin.read("osd dump")?, number).is_some_and(|osd| osd["up_from"] != 0) {
                return Err(problem!(
                    Refused,
                    "{name} has been in use, but {} is missing; remove the disk and add it again",
                    home.at(&name)
                ));
            }
            disks::reset(disk)?;
            admin.run("osd new", json!({"uuid": disk.uuid, "id": number}))?;
            let keyring = self.osd_keyring(&name)?;
            home.create(&name, &|draft| {
                home.write(&format!("{draft}/keyring"), &keyring)?;
                disks::link(disk)?;
                std::os::unix::fs::symlink(disks::node(disk), home.at(&format!("{draft}/block")))
                    .map_err(cannot("link the disk"))?;
                home.run(
                    "ceph-osd",
                    &[
                        "--mkfs",
                        "--id",
                        &number.to_string(),
                        "--osd-uuid",
                        &disk.uuid,
                        "--osd-data",
                        &home.at(draft),
                        "--keyring",
                        &home.at(&format!("{draft}/keyring")),
                    ],
                )
            })?;
        }
        daemons::start(home, &name)?;
        tool::poll(limits::JOIN_TIME, || {
            let map = admin.read("osd dump")?;
            // A server whose disks have all failed is excluded until a new one responds.
            let is_ready =
                is_up(&map, number) || is_flagged(&map, self.own) && self.watch.answers(number);
            is_ready.then_some(()).ok_or_else(|| {
                problem!(
                    TimedOut,
                    "{name} has not started; see /var/log/ceph/sanctum-{name}.log"
                )
            })
        })
    }

    /// Asks the manager a question about OSDs.
    pub(crate) fn permits(&self, question: &str, ids: Value) -> Result<bool> {
        match self.admin.send(Daemon::Monitor, question, ids, Vec::new()) {
            Err(problem) if problem.code == Code::Busy => Ok(false),
            result => result.map(|_| true),
        }
    }

    pub(crate) fn await_empty(&self, disk: &Disk) -> Result<Waiting> {
        let was_used =
            osd(&self.admin.read("osd dump")?, disk.number).is_some_and(|osd| osd["up_from"] != 0);
        let is_empty = !was_used || self.permits("osd safe-to-destroy", ids([disk]))?;
        Ok((!is_empty).then(|| {
            format!(
                "wait until the data of osd.{} has all its copies on other disks",
                disk.number
            )
        }))
    }

    pub(crate) fn await_may_stop(&self, hosts: &BTreeSet<u32>) -> Result<Waiting> {
        let disks = self
            .layout
            .hosts
            .iter()
            .filter(|host| hosts.contains(&host.id))
            .flat_map(Host::data_disks);
        Ok((!self.permits("osd ok-to-stop", ids(disks))?)
            .then(|| "wait for more copies".to_owned()))
    }

    pub(crate) fn delete_disk(&self, disk: &Disk) -> Result<()> {
        self.admin
            .run("auth rm", json!({"entity": format!("osd.{}", disk.number)}))?;
        self.admin.run("osd down", ids([disk]))?;
        self.admin.run("osd rm", ids([disk])).map(drop)
    }

    /// Makes Ceph's flags match the exclusions.
    pub(crate) fn exclude(&self, excluded: &BTreeSet<u32>) -> Result<()> {
        let map = self.admin.read("osd dump")?;
        let enforce = |host: &Host| {
            let is_excluded = excluded.contains(&host.id);
            if is_excluded != is_flagged(&map, host) {
                self.admin.run(
                    if is_excluded {
                        "osd set-group"
                    } else {
                        "osd unset-group"
                    },
                    json!({"flags": "noup", "who": [host.label()]}),
                )?;
            }
            if is_excluded && host.disks.iter().any(|disk| is_up(&map, disk.number)) {
                self.admin.run("osd down", ids(&host.disks))?;
            }
            // Ceph would wait 30 s for a silent manager, and the status would be unknown meanwhile.
            if is_excluded
                && !is_flagged(&map, host)
                && self.admin.read("mgr stat")?["active_name"] == host.label()
            {
                self.admin.run("mgr fail", json!({"who": host.label()}))?;
            }
            Ok(())
        };
        let results = Vec::from_iter(
            self.layout
                .hosts
                .iter()
                .filter(|host| host.data_disks().next().is_some())
                .map(enforce),
        );
        results.into_iter().collect()
    }
}
