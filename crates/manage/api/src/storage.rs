//! Types for the replicated storage of a site.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::host_setup::SpareDisk;

/// A change of the replicated storage. Repeating it is safe.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageChange {
    /// Creates the storage.
    pub create: Option<NewStorage>,
    /// Disks to add, each as `HOST:DISK` with the path, name or serial number of the disk.
    pub add: Vec<String>,
    /// Disks to remove, each as `HOST:DISK` or `osd.NUMBER`. `HOST` alone means all its disks.
    pub remove: Vec<String>,
    /// For two servers: 4 (default), or 2, with which a disk failure during an outage loses data.
    pub copies: Option<usize>,
    /// Destroy the data on the added disks.
    pub wipe: bool,
}

/// The settings of a new replicated storage.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewStorage {
    /// Pool name. Default: `replicated`.
    pub name: Option<String>,
    /// The network that carries the data, such as 10.0.2.0/24. Needed if the servers share several storage networks.
    pub network: Option<String>,
    /// MiB of memory for each disk. Default: 5,120.
    pub disk_memory: Option<u32>,
}

/// The result of a change. Sizes are in bytes.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct StoragePlan {
    /// Pool name.
    pub pool: String,
    /// The network that carries the data.
    pub network: String,
    /// Copies of the data.
    pub copies: usize,
    /// Space for data.
    pub usable: u64,
    /// The disks that will be formatted.
    pub add: Vec<StorageCandidates>,
    /// The disks that will be removed.
    pub remove: Vec<String>,
    /// Risks to confirm.
    pub warnings: Vec<String>,
}

/// Unused disks of a host.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct StorageCandidates {
    /// Host name.
    pub host: String,
    /// The disks.
    pub disks: Vec<SpareDisk>,
    /// Why the disks are unknown.
    pub error: Option<String>,
}

/// Confirms the destruction of the storage.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageConfirmation {
    /// Also destroy the LUNs that remain, if the storage is unavailable and they cannot be deleted.
    pub force: bool,
    /// The pool name.
    pub confirm: String,
}

/// Gives up hosts of the storage.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageRecovery {
    /// The hosts, or disks such as `osd.3`, that will never return.
    pub lost: Vec<String>,
    /// The pool name.
    pub confirm: String,
}

/// The replicated storage. Sizes are in bytes, and null means unknown.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct StorageView {
    /// Pool name. Null if the site has no replicated storage.
    pub pool: Option<String>,
    /// `none`, `creating`, `healthy`, `degraded`, `unavailable`, `unknown` or `destroying`.
    pub state: String,
    /// The state as a sentence.
    pub summary: String,
    /// The network that carries the data.
    pub network: String,
    /// Current copies of the least protected data.
    pub copies: Option<usize>,
    /// Copies that all data should have.
    pub wanted_copies: usize,
    /// Space for data.
    pub usable: u64,
    /// Size of the data.
    pub used: Option<u64>,
    /// Data that can be added before a disk is full.
    pub free: Option<u64>,
    /// Estimated data that is missing or misplaced, counting each copy.
    pub to_copy: Option<u64>,
    /// The current step of an unfinished change.
    pub step: Option<String>,
    /// Why that step failed last. The site keeps trying.
    pub error: Option<String>,
    /// The servers and the witness.
    pub hosts: Vec<StorageHost>,
}

/// A host of the replicated storage.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct StorageHost {
    /// Host name.
    pub name: String,
    /// `current`, `catching-up`, `behind`, `excluded`, `joining`, `leaving`, `lost`, `witness` or `unknown`.
    pub state: String,
    /// Since when it lacks some of its copies.
    #[schemars(with = "Option<String>")]
    pub behind_since: Option<Timestamp>,
    /// State of its Ceph monitor: `up`, `down` or `unknown`. Null if it has none.
    pub monitor: Option<String>,
    /// Whether I/O continues if this host stops now.
    pub may_reboot: bool,
    /// Why it may not reboot.
    pub needed_because: Option<String>,
    /// Bytes of memory that are reserved for Ceph.
    pub memory: u64,
    /// Its disks.
    pub disks: Vec<StorageDisk>,
}

/// A disk of the replicated storage.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct StorageDisk {
    /// Its name in Ceph, such as `osd.3`.
    pub id: String,
    /// Serial number.
    pub serial: String,
    /// The kernel's current name, such as `sdb`.
    pub device: Option<String>,
    /// Size in bytes.
    pub size: u64,
    /// Used bytes.
    pub used: Option<u64>,
    /// `up`, `down`, `missing`, `adding`, `removing` or `unknown`.
    pub state: String,
}
