//! What a host is told to run.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use cluster::Place;
use cluster::model::{Disk, Epoch, Kind, NodeId};
use serde::{Deserialize, Serialize};

/// A secret on its way to the program that needs it: not shown, and wiped when dropped.
pub type Secret = secrecy::SecretString;

/// What to start, and all that is needed for it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Orders {
    /// Which resource.
    pub place: Place,
    /// What it is.
    pub kind: Kind,
    /// How long its start, and later its stop, may take.
    pub patience: Duration,
    /// This node's name.
    pub node: String,
    /// The names of all nodes, this one among them.
    pub nodes: Vec<String>,
    /// The file system that a [`Kind::FileSystem`] makes first, where nothing at all is on its disk.
    #[serde(default)]
    pub make: Option<String>,
    /// Since when a [`Kind::Machine`] keeps its memory on the disk that it names.
    #[serde(default)]
    pub since: u64,
    /// What its disks say they are (`naa.…`), by their numbers.
    #[serde(default)]
    pub disks: BTreeMap<u8, String>,
    /// More about a [`Kind::Disk`]; there for nothing else.
    pub disk: Option<DiskOrders>,
    /// The TSIG key of a [`Kind::Name`], in Base64. It is one for HMAC-SHA256, unless the name of another
    /// algorithm and a colon stand before it (`hmac-sha512:…`).
    #[serde(skip)]
    pub secret: Option<Secret>,
}

/// What is needed to take a cluster disk.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct DiskOrders {
    /// The disk.
    pub disk: Disk,
    /// The name that the SAN knows this node by, or the virtual machine that logs in itself.
    pub initiator: String,
    /// What stands for the cluster in keys of reservations ([`cluster::key::tag`]).
    pub tag: u16,
    /// This node's number.
    pub node: NodeId,
    /// The epoch for the SAN and the reservation key, if a hot-plug has raised it above the placement's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<Epoch>,
    /// Seconds for which its I/O waits for the SAN. Records of the first release do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
    /// It is a virtual machine's.
    #[serde(default)]
    pub machine: bool,
    /// The identity of the virtual machine whose guest keeps reservations on it: QEMU logs in itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeper: Option<String>,
    /// What proves the account that logs in: the nodes' secret, or the machine's own one for the account of guests.
    #[serde(skip)]
    pub chap_secret: Option<Secret>,
}

impl Orders {
    /// The place and [`DiskOrders::epoch`], if that is set.
    pub(crate) fn claim_epoch(&self) -> Option<(Place, Epoch)> {
        Some((self.place.clone(), self.disk.as_ref()?.epoch?))
    }

    /// Whether this is a disk of the ISO library, which is read-only and not fenced.
    #[must_use]
    pub fn is_iso(&self) -> bool {
        let volume = self
            .disk
            .as_ref()
            .and_then(|orders| orders.disk.volume.as_ref());
        volume.is_some_and(|volume| volume.iso)
    }
}

/// Asks the cluster whether a placement still holds.
pub trait Confirm: Send + Sync {
    /// Whether a majority has just said so.
    fn still_ours<'a>(
        &'a self,
        place: &'a Place,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

    /// Whether it has just said so of a virtual machine, and that nothing of it is on its way here any more.
    fn is_whole<'a>(&'a self, place: &'a Place) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>>;
}
