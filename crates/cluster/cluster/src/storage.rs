//! Replicated storage: the Ceph cluster that a site runs on its own servers.
//!
//! The [`Layout`] says what should exist, and the leader works towards it. A [`Status`] guides the choice of a survivor.
//! It is a hint, because Ceph alone decides which data is current.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::limits;
use crate::model::Millis;

/// The replicated storage of a site.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Storage {
    /// What should exist.
    pub layout: Layout,
    /// Ceph's keys, sealed to the nodes.
    pub keys: String,
    /// By the name of each server.
    pub status: BTreeMap<String, Status>,
    /// The leader's work on the layout.
    pub progress: Progress,
}

/// The hosts and disks of the storage.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Layout {
    /// The UUID of the Ceph cluster.
    pub fsid: String,
    /// Increases with each change.
    pub revision: u64,
    /// The name of the pool in Ceph, on the gateways and in the cluster.
    pub pool: String,
    /// The network of the monitors, which the witness shares.
    pub shared_network: IpNet,
    /// The network of the OSDs.
    pub network: IpNet,
    /// Only an administrator changes this.
    pub scheme: Scheme,
    /// MiB that are reserved for each disk.
    pub disk_memory: u32,
    /// The cluster has the relaxed heartbeat timeout.
    pub relaxed: bool,
    /// The stage of the storage as a whole.
    pub stage: Stage,
    /// The default quota that the pool was last given.
    pub quota: u64,
    /// How often Ceph's keys have been replaced.
    pub key_generation: u32,
    /// A lost host has the current keys.
    pub keys_exposed: bool,
    /// The ID of the next host. IDs are never reused.
    pub next_host: u32,
    /// The number of the next OSD. Numbers are never reused.
    pub next_disk: u32,
    /// The servers, and the witness if it has a monitor.
    pub hosts: Vec<Host>,
}

/// How many copies of the data exist.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scheme {
    /// One on each of two servers.
    Two,
    /// One on each of three servers.
    #[default]
    Three,
    /// Two on each of two servers.
    Four,
}

/// Where a disk, a monitor or the storage is in its life.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// It is being created, and has no data.
    #[default]
    New,
    /// It is in use.
    Active,
    /// It is being removed, and may still be needed.
    Leaving,
    /// It is no longer needed, and is being erased.
    Removed,
}

/// A host that runs Ceph daemons.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Host {
    /// Tells it from a lost host of the same name.
    pub id: u32,
    /// Its name in the site.
    pub name: String,
    /// Its address in the shared network.
    pub address: IpAddr,
    /// The address of its OSDs.
    pub storage_address: IpAddr,
    /// Its monitor.
    pub monitor: Option<Stage>,
    /// Its SAN is in the gateway group.
    pub gateway: bool,
    /// It was removed while it was down, and is never contacted again.
    pub lost: bool,
    /// The [`Layout::key_generation`] of its daemons and its gateway.
    pub key_generation: u32,
    /// Its disks.
    pub disks: Vec<Disk>,
}

/// A disk and its OSD.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Disk {
    /// The number of the OSD.
    pub number: u32,
    /// The UUID in the disk's label.
    pub uuid: String,
    /// The serial number, or the kernel's name when the disk was added.
    pub serial: String,
    /// Size in bytes.
    pub size: u64,
    /// The first TCP port of the OSD.
    pub port: u16,
    /// Its stage.
    pub stage: Stage,
}

/// What the leader has decided about a server.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Status {
    /// Ceph must keep its OSDs down.
    pub excluded: bool,
    /// Since when it lacks some of its copies.
    pub behind: Option<Millis>,
    /// It is behind, and makes progress.
    pub catching_up: bool,
    /// The storage does not work without it.
    pub needed: bool,
    /// It is drained, and the storage works without it.
    pub released: bool,
}

/// A field of [`Status`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "`Status` describes the fields")]
pub enum Flag {
    Excluded,
    Behind,
    CatchingUp,
    Needed,
    Released,
}

/// How far the leader is with a layout.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Progress {
    /// The revision of the layout.
    pub revision: u64,
    /// The current step. `None` if nothing is left to do.
    pub step: Option<String>,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

/// A change of the storage.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StorageCommand {
    /// Replaces the layout and the sealed keys, if the layout has this revision. 0 creates the storage.
    Set(u64, Box<Layout>, String),
    /// Forgets the storage, if it has no hosts left.
    Delete,
    /// Changes the status of a server.
    Flag(String, Flag, bool),
    /// Reports progress.
    Progress(Progress),
}

impl From<StorageCommand> for crate::Command {
    fn from(change: StorageCommand) -> Self {
        Self::Storage { change }
    }
}

impl Scheme {
    /// Ceph's `size`.
    #[must_use]
    pub const fn copies(self) -> usize {
        match self {
            Self::Two => 2,
            Self::Three => 3,
            Self::Four => 4,
        }
    }

    /// Ceph's `min_size`: I/O waits with fewer copies.
    #[must_use]
    pub const fn min_copies(self) -> usize {
        self.copies() - self.share()
    }

    /// The copies on one server.
    #[must_use]
    pub const fn share(self) -> usize {
        self.copies() / 2
    }

    /// The servers that hold each piece of data.
    #[must_use]
    pub const fn servers(self) -> usize {
        self.copies() / self.share()
    }
}

impl Host {
    /// Its name in Ceph.
    #[must_use]
    pub fn label(&self) -> String {
        format!("host{}-{}", self.id, self.name.replace('.', "-"))
    }

    /// The disks that are not being removed.
    pub fn kept_disks(&self) -> impl Iterator<Item = &Disk> {
        self.disks.iter().filter(|disk| disk.stage <= Stage::Active)
    }

    /// The disks that may hold data.
    pub fn data_disks(&self) -> impl Iterator<Item = &Disk> {
        self.disks
            .iter()
            .filter(|disk| matches!(disk.stage, Stage::Active | Stage::Leaving))
    }

    /// Whether it remains a server.
    #[must_use]
    pub fn stays(&self) -> bool {
        self.kept_disks().next().is_some()
    }

    /// Gives the host up. Ceph keeps its OSDs until their data has all its copies elsewhere.
    pub fn lose(&mut self) {
        self.lost = true;
        for stage in self
            .disks
            .iter_mut()
            .map(|disk| &mut disk.stage)
            .chain(&mut self.monitor)
        {
            *stage = Stage::Leaving.max(*stage);
        }
    }
}

impl Layout {
    /// The hosts that are not lost.
    pub fn members(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| !host.lost)
    }

    /// The members that may hold data.
    pub fn servers(&self) -> impl Iterator<Item = &Host> {
        self.members()
            .filter(|host| host.data_disks().next().is_some())
    }

    /// The member with this name.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Host> {
        self.members().find(|host| host.name == name)
    }

    /// All disks with their hosts.
    pub fn disks(&self) -> impl Iterator<Item = (&Host, &Disk)> {
        self.hosts
            .iter()
            .flat_map(|host| host.disks.iter().map(move |disk| (host, disk)))
    }

    /// MiB of a server's memory that VMs cannot use.
    #[must_use]
    pub fn memory(&self, host: &Host) -> u64 {
        match host.disks.len() as u64 {
            0 => 0,
            disks => limits::STORAGE_HOST_MEMORY + disks * u64::from(self.disk_memory),
        }
    }
}

impl Storage {
    /// The status of a server.
    #[must_use]
    pub fn of(&self, name: &str) -> Status {
        self.status.get(name).copied().unwrap_or_default()
    }
}
