//! Commands and queries of the replicated storage.

use super::{State, cut, unknown};
use crate::check;
use crate::command::Refusal;
use crate::events::Code;
use crate::model::{Life, Millis, Node, NodeId, NodeWish};
use crate::site::ServiceRole;
use crate::storage::{Flag, Layout, Stage, Status, StorageCommand};

impl State {
    pub(super) fn change_storage(
        &mut self,
        at: Millis,
        change: &StorageCommand,
    ) -> Result<(), Refusal> {
        match change {
            StorageCommand::Set(expect, layout, keys) => {
                let old = self.storage.as_ref().map(|it| &it.layout);
                if old.map_or(0, |it| it.revision) != *expect
                    || layout.revision <= *expect
                    || old.is_some_and(|it| it.fsid != layout.fsid)
                {
                    return Err(Refusal::Stale {
                        name: "the storage".to_owned(),
                    });
                }
                check::size(&layout.pool, layout)?;
                self.storage.get_or_insert_default().keys.clone_from(keys);
                self.set_layout(at, layout);
            }
            StorageCommand::Delete => {
                _ = self
                    .storage
                    .take_if(|it| it.layout.members().next().is_none())
            }
            StorageCommand::Flag(name, flag, value) => {
                self.set_storage_flag(at, name, *flag, *value)?
            }
            StorageCommand::Progress(progress) => {
                if let Some(storage) = &mut self.storage {
                    storage.progress = progress.clone();
                    storage.progress.error.iter_mut().for_each(cut);
                }
            }
        }
        Ok(())
    }

    fn set_layout(&mut self, at: Millis, layout: &Layout) {
        let before = self.storage_gateways();
        let storage = self.storage.get_or_insert_default();
        let behind = (storage.layout.stage == Stage::Active).then_some(at);
        storage.layout = layout.clone();
        storage
            .status
            .retain(|name, _| layout.servers().any(|host| host.name == *name));
        for host in layout.servers() {
            storage
                .status
                .entry(host.name.clone())
                .or_insert_with(|| Status {
                    behind,
                    ..Status::default()
                });
        }
        let gateways = self.storage_gateways();
        for san in before.iter().filter(|san| !gateways.contains(san)) {
            self.drop_gateway(san);
        }
        if let Some(pool) = self.pools.get_mut(&layout.pool)
            && layout.stage == Stage::Active
            && pool.remote == layout.pool
            && pool.sans.iter().any(|san| gateways.contains(san))
        {
            pool.sans = gateways;
        }
    }

    fn set_storage_flag(
        &mut self,
        at: Millis,
        name: &str,
        flag: Flag,
        value: bool,
    ) -> Result<(), Refusal> {
        let is_drained = self
            .nodes
            .values()
            .any(|node| node.name == name && node.wish == NodeWish::Drained);
        let status = self.storage.as_mut().and_then(|it| it.status.get_mut(name));
        let status = status.ok_or_else(|| unknown("storage server", name))?;
        let before = *status;
        match flag {
            Flag::Excluded => status.excluded = value,
            Flag::Behind => status.behind = value.then_some(status.behind.unwrap_or(at)),
            Flag::CatchingUp => status.catching_up = value,
            Flag::Needed => status.needed = value,
            Flag::Released => status.released = value && is_drained,
        }
        let code = match (flag, value) {
            _ if before == *status => return Ok(()),
            (Flag::Excluded, true) if is_drained => Code::StorageOff,
            (Flag::Excluded, true) => Code::StorageExcluded,
            (Flag::Excluded, false) => Code::StorageAdmitted,
            (Flag::Behind, false) => Code::StorageCurrent,
            _ => return Ok(()),
        };
        self.note(at, code, name, "");
        Ok(())
    }

    /// The SANs that serve the replicated storage, sorted.
    #[must_use]
    pub fn storage_gateways(&self) -> Vec<String> {
        let is_gateway = |host| {
            self.storage
                .as_ref()
                .and_then(|it| it.layout.member(host))
                .is_some_and(|host| host.gateway)
        };
        let services = self.site.iter().flat_map(|site| &site.services);
        services
            .filter(|(_, it)| it.role == ServiceRole::San && is_gateway(&it.host))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The nodes that hold data of the replicated storage.
    pub fn storage_servers(&self) -> impl Iterator<Item = (NodeId, &Node, Status)> {
        self.nodes.iter().filter_map(|(id, node)| {
            Some((*id, node, *self.storage.as_ref()?.status.get(&node.name)?))
        })
    }

    /// Removes a gateway from the disks and pools that have another one.
    pub(super) fn drop_gateway(&mut self, san: &str) {
        let addresses = self.helpers.get(san).map_or(&[][..], |it| &it.addresses);
        for disk in self
            .disks
            .values_mut()
            .filter(|disk| disk.gateways.len() > 1 && disk.is_on(san))
        {
            disk.gateways.retain(|name| name != san);
            disk.gate = disk.gateways.first().cloned();
            if disk.gateways.len() == 1 {
                disk.gateways.clear();
            }
            disk.portals
                .retain(|portal| addresses.iter().all(|it| it.ip() != portal.ip()));
        }
        for pool in self.pools.values_mut().filter(|pool| pool.sans.len() > 1) {
            pool.sans.retain(|name| name != san);
        }
    }

    /// Gives up a host that leaves the site. Refused for a server that runs, or that may have the only copy of some data.
    pub(super) fn lose_storage_host(&mut self, at: Millis, name: &str) -> Result<(), Refusal> {
        let Some(mut layout) = self
            .storage
            .as_ref()
            .map(|it| it.layout.clone())
            .filter(|it| it.member(name).is_some())
        else {
            return Ok(());
        };
        let refuse = |why: &str| {
            Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!("cannot remove {name}: {why}"),
            })
        };
        if self
            .nodes
            .values()
            .any(|node| node.name == name && node.life != Life::Down)
        {
            if layout
                .member(name)
                .is_some_and(|host| host.disks.is_empty())
            {
                return refuse("it runs a monitor of the replicated storage. First add a witness");
            }
            return refuse(&format!(
                "it is part of the replicated storage. First run `sanctum storage disk remove {name}`"
            ));
        }
        let current = self
            .storage_servers()
            .filter(|(_, node, status)| {
                node.life != Life::Down && !status.excluded && status.behind.is_none()
            })
            .count();
        let needed = layout.servers().count().saturating_sub(2).max(1);
        if layout.stage == Stage::Active
            && layout.servers().any(|host| host.name == name)
            && current < needed
        {
            return refuse(
                "it may have the only current copy of the replicated storage. Start it; if it is gone for good, see `sanctum storage recover`",
            );
        }
        layout
            .hosts
            .iter_mut()
            .filter(|host| host.name == name)
            .for_each(crate::storage::Host::lose);
        layout.revision += 1;
        self.set_layout(at, &layout);
        Ok(())
    }
}
