//! What is seen on one host. Plain data: it goes through JSON unchanged.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use cluster::room::Capacity;
use doctor::facts::{Fact, Facts};
use serde::{Deserialize, Serialize};

/// What a service knows of its own host, and no look at the host tells.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct About {
    /// The name that it has, or would have, in a cluster.
    pub name: String,
    /// Its identity: the fingerprint of its key.
    pub host: String,
    /// Its release.
    pub version: String,
    /// What its release can do: [`cluster::FEATURE_LEVEL`].
    pub feature_level: u32,
    /// Where its machine listener answers, one address for each network.
    pub listen: Vec<SocketAddr>,
    /// The name that SANs know it by.
    pub initiator: String,
    /// Where it keeps its data.
    pub data_dir: PathBuf,
    /// LUNs that are disks of this host already, by their identity (`naa.…`): no test touches them.
    pub disks: Vec<String>,
}

/// Everything seen on one host.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct HostFacts {
    /// What its service says.
    pub about: About,
    /// What the doctor sees.
    pub seen: Facts,
    /// What kind of machine it is.
    pub machine: Machine,
    /// Its disks.
    pub disks: Fact<Vec<LocalDisk>>,
    /// Names by which storage knows it: kind and name.
    pub initiators: Vec<(String, String)>,
    /// Services of its system that run or have failed.
    pub services: Fact<Vec<Service>>,
    /// Versions of packages that matter to a cluster.
    pub packages: Fact<BTreeMap<String, String>>,
    /// Addresses that end by themselves, as those from DHCP do.
    pub leased: Vec<IpAddr>,
    /// What it can give to virtual machines.
    #[serde(default = "HostFacts::untold")]
    pub capacity: Fact<Capacity>,
}

/// A machine and its system.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Machine {
    /// Maker and model.
    pub model: String,
    /// Version and date of its firmware.
    pub firmware: String,
    /// Distribution, as it calls itself.
    pub system: String,
    /// `/etc/machine-id`, which is to be different on each host.
    pub id: Option<String>,
}

/// A disk of a host.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct LocalDisk {
    /// Its name, such as `sda`.
    pub name: String,
    /// Vendor and model.
    pub model: String,
    /// Bytes.
    pub size: u64,
    /// Identity, as the disk tells it: `naa.…`, `eui.…`, `t10.…`; empty: none.
    pub identity: String,
    /// What uses it: partitions' mounts, device mapper, swap.
    pub used: Vec<String>,
}

/// A service of a host's system.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Service {
    /// Its name, such as `ssh.service`.
    pub name: String,
    /// It has failed; else it runs.
    pub failed: bool,
}

impl HostFacts {
    fn untold() -> Fact<Capacity> {
        Fact::unknown(
            "querying QEMU",
            "the host's release does not report VM capacity",
        )
    }

    /// The name that reports use.
    pub(crate) fn name(&self) -> &str {
        match self.about.name.as_str() {
            "" => &self.seen.host,
            name => name,
        }
    }
}
