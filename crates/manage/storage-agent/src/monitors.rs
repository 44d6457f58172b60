//! Creates and removes monitors and managers.

use std::fs;

use api::{Result, problem};
use ceph::Daemon;
use cluster::storage::{Host, Stage};
use host_agent::tool;
use serde_json::json;

use crate::admin::{in_quorum, list};
use crate::agent::Work;
use crate::home::monitor_address;
use crate::{cannot, daemons, limits};

/// The number of the election strategy `connectivity`.
const CONNECTIVITY: u32 = 3;

impl Work<'_> {
    /// Creates this host's monitor. Only a new storage gets a new map: a monitor that has lost its files must learn the
    /// state from a quorum, or it would found an empty cluster.
    pub(crate) fn create_monitor(&self) -> Result<()> {
        let (home, layout) = (self.home, self.layout);
        let map = home.at("monmap");
        if layout.stage == Stage::New
            && layout
                .hosts
                .iter()
                .all(|host| host.monitor <= Some(Stage::New))
        {
            tool::run(
                "monmaptool",
                &[
                    "--create",
                    "--clobber",
                    "--enable-all-features",
                    "--fsid",
                    &layout.fsid,
                    &map,
                ],
            )?;
            for host in layout.members().filter(|host| host.monitor.is_some()) {
                tool::run(
                    "monmaptool",
                    &["--addv", &host.label(), &monitor_address(host), &map],
                )?;
            }
        } else {
            fs::write(
                &map,
                self.admin
                    .send(Daemon::Monitor, "mon getmap", json!({}), Vec::new())?,
            )
            .map_err(cannot(format!("write {map}")))?;
        }
        home.write(
            "initial.keyring",
            &(self.monitor_key() + &self.client_keys()),
        )?;
        home.create("mon", &|draft| {
            home.run(
                "ceph-mon",
                &[
                    "--mkfs",
                    "--id",
                    &self.own.label(),
                    "--mon-data",
                    &home.at(draft),
                    "--monmap",
                    &map,
                    "--keyring",
                    &home.at("initial.keyring"),
                ],
            )
        })
    }

    pub(crate) fn create_manager(&self) -> Result<()> {
        let entity = json!({"entity": format!("mgr.{}", self.own.label()), "caps": ["mon", "allow profile mgr", "osd", "allow *"]});
        let keyring = self.admin.run("auth get-or-create", entity)?;
        self.home.create("mgr", &|draft| {
            self.home.write(&format!("{draft}/keyring"), &keyring)
        })
    }

    pub(crate) fn await_monitors(&self) -> Result<()> {
        tool::poll(limits::JOIN_TIME, || {
            let status = self.admin.read("quorum_status")?;
            match self
                .layout
                .members()
                .find(|host| host.monitor == Some(Stage::New) && !in_quorum(&status, host))
            {
                Some(host) => Err(problem!(
                    TimedOut,
                    "the monitor of {} has not joined; check that the hosts reach each other on TCP port 3300",
                    host.name
                )),
                None => Ok(()),
            }
        })
    }

    /// Lets the best connected monitor lead, but never that of the witness.
    pub(crate) fn configure_elections(&self) -> Result<()> {
        let status = self.admin.read("quorum_status")?;
        if status["monmap"]["election_strategy"] != CONNECTIVITY {
            self.admin.run(
                "mon set election_strategy",
                json!({"strategy": "connectivity"}),
            )?;
        }
        // Some releases append a colon to this key.
        let disallowed = status["monmap"]
            .as_object()
            .into_iter()
            .flatten()
            .find(|(key, _)| key.starts_with("disallowed_leaders"));
        let disallowed = disallowed
            .and_then(|(_, names)| names.as_str())
            .unwrap_or_default();
        for host in self
            .layout
            .members()
            .filter(|host| host.monitor == Some(Stage::Active))
        {
            if host.disks.is_empty() != disallowed.contains(&host.label()) {
                let verb = if host.disks.is_empty() { "add" } else { "rm" };
                self.admin.run(
                    &format!("mon {verb} disallowed_leader"),
                    json!({"name": host.label()}),
                )?;
            }
        }
        Ok(())
    }

    pub(crate) fn remove_monitor(&self, host: &Host) -> Result<()> {
        let status = self.admin.read("quorum_status")?;
        let all = list(&status["monmap"]["mons"]);
        if all.iter().all(|monitor| monitor["name"] != host.label()) {
            return Ok(());
        }
        if (list(&status["quorum"]).len() - usize::from(in_quorum(&status, host))) * 2 < all.len() {
            return Err(problem!(
                Refused,
                "the monitor of {} is needed for the quorum; start the other hosts",
                host.name
            ));
        }
        self.admin
            .run("mon rm", json!({"name": host.label()}))
            .map(drop)
    }

    /// Makes this host's monitor the only one. Its new key keeps the lost monitors from overwriting it if they return.
    pub(crate) fn force_monitor(&self) -> Result<()> {
        let (home, label, map) = (self.home, self.own.label(), self.home.at("monmap"));
        let _stopped = daemons::stop(home, "mon")?;
        let edit = || {
            home.run("ceph-mon", &["--id", &label, "--extract-monmap", &map])?;
            let listed = tool::run("monmaptool", &["--print", &map])?;
            for name in listed
                .split_whitespace()
                .filter_map(|word| word.strip_prefix("mon."))
                .filter(|name| *name != label)
            {
                tool::run("monmaptool", &["--rm", name, &map])?;
            }
            self.write_monitor_key()?;
            home.run("ceph-mon", &["--id", &label, "--inject-monmap", &map])
        };
        let edited = edit();
        self.admin.disconnect();
        home.give("mon").and(edited)
    }
}
