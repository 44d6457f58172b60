//! Ceph's keys. A monitor stores all of them, so all are replaced after a host is lost.

use api::Result;
use ceph::Daemon;
use host_agent::tool;
use serde_json::json;
use storage_rules::request::gateway_user;

use crate::admin::{is_up, list};
use crate::agent::{Waiting, Work};
use crate::home::key_entry;
use crate::osds::ids;
use crate::{cannot, daemons};

impl Work<'_> {
    pub(crate) fn monitor_key(&self) -> String {
        key_entry("mon.", &self.setup.keys.monitor, &[("mon", "allow *")])
    }

    pub(crate) fn client_keys(&self) -> String {
        let (keys, pool) = (
            &self.setup.keys,
            format!("profile rbd pool={}", self.layout.pool),
        );
        key_entry(
            "client.admin",
            &keys.admin,
            &["mon", "mgr", "osd"].map(|service| (service, "allow *")),
        ) + &key_entry(
            &format!("client.{}", gateway_user(self.layout)),
            &keys.gateway,
            &[("mon", "profile rbd"), ("osd", &pool)],
        )
    }

    pub(crate) fn osd_keyring(&self, name: &str) -> Result<String> {
        let caps = [
            "mon",
            "allow profile osd",
            "mgr",
            "allow profile osd",
            "osd",
            "allow *",
        ];
        self.admin
            .run("auth get-or-create", json!({"entity": name, "caps": caps}))
    }

    /// The file is prepared outside the daemon's directory, in which the user `ceph` could plant a link.
    fn write_keyring(&self, daemon: &str, text: &str) -> Result<()> {
        let home = self.home;
        home.write("next.keyring", text)?;
        home.give("next.keyring")?;
        let renamed = std::fs::rename(
            home.at("next.keyring"),
            home.at(&format!("{daemon}/keyring")),
        );
        renamed
            .and_then(|()| std::fs::File::open(home.at(daemon))?.sync_all())
            .map_err(cannot(format!("replace the key of {daemon}")))
    }

    pub(crate) fn write_monitor_key(&self) -> Result<()> {
        self.write_keyring("mon", &self.monitor_key())
    }

    /// All monitors do this at the same time, which pauses no I/O.
    pub(crate) fn update_monitor_key(&self) -> Result<()> {
        if tool::read(self.home.at("mon/keyring").as_ref())?
            .is_some_and(|text| !text.contains(self.setup.keys.monitor.expose()))
        {
            let _stopped = daemons::stop(self.home, "mon")?;
            self.write_monitor_key()?;
        }
        Ok(())
    }

    /// The file `NAME.keys` holds the generation that is complete for a part.
    pub(crate) fn replace_keys(&self) -> Result<Waiting> {
        let (home, admin, generation) = (
            self.home,
            self.admin,
            self.layout.key_generation.to_string(),
        );
        let is_done = |name: &str| {
            tool::read(home.at(&format!("{name}.keys")).as_ref())
                .is_ok_and(|text| text.as_ref() == Some(&generation))
        };
        if !is_done("clients") {
            admin.send(
                Daemon::Monitor,
                "auth import",
                json!({}),
                self.client_keys().into_bytes(),
            )?;
            admin.disconnect();
            // The next update creates the manager again.
            daemons::delete(home, "mgr")?;
            admin.run(
                "auth rm",
                json!({"entity": format!("mgr.{}", self.own.label())}),
            )?;
            home.write("clients.keys", &generation)?;
        }
        let map = admin.read("osd dump")?;
        let pending = self
            .own
            .data_disks()
            .map(|disk| (disk, format!("osd.{}", disk.number)))
            .filter(|(_, name)| home.has(name) && !is_done(name));
        let Some((disk, name)) = pending.min_by_key(|(disk, _)| is_up(&map, disk.number)) else {
            return Ok(None);
        };
        let is_whole = self.watch.settled(&map).is_some_and(|data| {
            data.receivers.is_empty() && data.copies(&|_| true) >= self.layout.scheme.copies()
        });
        if !is_up(&map, disk.number) || is_whole && self.permits("osd ok-to-stop", ids([disk]))? {
            let _stopped = daemons::stop(home, &name)?;
            admin.run("auth rm", json!({"entity": name}))?;
            self.write_keyring(&name, &self.osd_keyring(&name)?)?;
            home.write(&format!("{name}.keys"), &generation)?;
        }
        Ok(Some(format!("replace the key of {name}")))
    }

    /// Deletes the users of earlier gateways and of former managers.
    pub(crate) fn delete_old_users(&self) -> Result<()> {
        let layout = self.layout;
        if layout
            .members()
            .any(|host| host.key_generation < layout.key_generation)
        {
            return Ok(());
        }
        let is_old = |name: &&str| match name.split_once('.') {
            Some(("mgr", label)) => layout.members().all(|host| host.label() != label),
            // Ceph creates the bootstrap users, which Sanctum never needs.
            Some(("client", user)) => {
                user.starts_with("bootstrap-")
                    || user
                        .strip_prefix("gateway")
                        .and_then(|it| it.parse::<u32>().ok())
                        .is_some_and(|it| it < layout.key_generation)
            }
            _ => false,
        };
        let users = self.admin.read("auth ls")?;
        let mut old = list(&users["auth_dump"])
            .iter()
            .filter_map(|user| user["entity"].as_str())
            .filter(is_old);
        old.try_for_each(|name| self.admin.run("auth rm", json!({"entity": name})).map(drop))
    }
}
