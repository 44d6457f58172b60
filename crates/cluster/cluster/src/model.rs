//! The words of a cluster: what it is told to be (definitions), and what its members last said of it
//! (states). Everything here is plain data that goes through JSON unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use consensus_types::VoterId;
use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::events::Code;
use crate::guest::Moves;
use crate::machine::Machine;
use crate::room::Capacity;

mod placement;

pub use placement::{Again, Landing, Moving, Order, Origin, Place, Placement, Reached, Wait};

/// Milliseconds since 1970, as the member that wrote them saw its clock. For people, and for windows
/// of hours; no safety rests on them.
pub type Millis = u64;

/// A node's number: small, given once, never used again in this cluster.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(transparent)]
pub struct NodeId(pub u16);

/// The number of a placement: one count for the whole cluster, raised whenever any role is given to a
/// node. So for each disk it rises whenever its owner changes, and says which placement wrote a key.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(transparent)]
pub struct Epoch(pub u32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// One boot of a host's kernel (`/proc/sys/kernel/random/boot_id`). What ran before another boot does
/// not run any more.
pub type Boot = String;

/// What the cluster is as a whole.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// Its name.
    pub name: String,
    /// Where it answers as one: the address of its core role.
    pub addresses: Vec<IpNet>,
    /// From this every time derives: `fast`, `normal` or `wide`.
    pub sensitivity: Sensitivity,
    /// What all members can do; see [`crate::FEATURE_LEVEL`].
    pub feature_level: u32,
    /// Losses within an hour after which a node is kept out for a while; 0: never.
    pub quarantine_after: u32,
    /// The rules for moves of virtual machines.
    #[serde(skip_serializing_if = "Moves::is_default")]
    pub moves: Moves,
    /// See [`Self::disk_timeout`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_timeout: Option<u32>,
}

impl Settings {
    /// Seconds for which I/O on a cluster disk waits for a SAN that no node reaches.
    #[must_use]
    pub fn disk_timeout(&self) -> u32 {
        self.disk_timeout.unwrap_or(crate::limits::DISK_TIMEOUT)
    }
}

/// How soon a silent node is given up; [`consensus_types::Sensitivity`] with a name in files.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Sensitivity {
    /// For one rack.
    Fast,
    /// A host may hang for a moment without losing its roles.
    #[default]
    Normal,
    /// For nodes at different sites.
    Wide,
}

impl From<Sensitivity> for consensus_types::Sensitivity {
    fn from(sensitivity: Sensitivity) -> Self {
        match sensitivity {
            Sensitivity::Fast => Self::Fast,
            Sensitivity::Normal => Self::Normal,
            Sensitivity::Wide => Self::Wide,
        }
    }
}

/// A node.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its voter. Another one after its store was lost.
    pub voter: VoterId,
    /// Its host identity: the fingerprint of its key.
    pub host: String,
    /// The sum of the certificate that it was taken in with.
    #[serde(default)]
    pub certificate: String,
    /// Where its machine listener answers, one for each network.
    pub addresses: Vec<SocketAddr>,
    /// The name that SANs know it by.
    pub initiator: String,
    /// Whether it takes roles.
    #[serde(default)]
    pub wish: NodeWish,
    /// How it stands.
    #[serde(default)]
    pub life: Life,
    /// When it was lost lately.
    #[serde(default)]
    pub losses: Vec<Millis>,
    /// What its release can do.
    #[serde(default)]
    pub feature_level: u32,
    /// Its release.
    #[serde(default)]
    pub version: String,
    /// How often it has joined, left or was lost. What was decided at another count is stale.
    #[serde(default)]
    pub turn: u64,
    /// The slowest sensitivity by which it may still give its addresses their lifetimes.
    #[serde(default)]
    pub pace: Sensitivity,
    /// Its last boot.
    #[serde(default)]
    pub boot: Boot,
    /// What it can give to virtual machines, once it has told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Capacity>,
}

/// Whether a node takes roles.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeWish {
    /// It does.
    #[default]
    Active,
    /// It keeps those that it has and takes no others.
    Paused,
    /// Its roles move away, then it is paused.
    Drained,
}

/// How a node stands, as the cluster has decided.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum Life {
    /// Not heard, or never was.
    #[default]
    Down,
    /// It takes part.
    Up,
    /// It takes part, and gets no roles: it was lost too often.
    Quarantined {
        /// Until then.
        until: Millis,
    },
}

/// A voter that is no node, or a SAN that the cluster may tell of epochs; often both at once.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Helper {
    /// Its name.
    pub name: String,
    /// Its host identity.
    pub host: String,
    /// The sums of the certificates that it was given, the last one at the end.
    #[serde(default)]
    pub certificates: Vec<String>,
    /// Where its machine listener answers.
    pub addresses: Vec<SocketAddr>,
    /// Its voter, where it is the witness.
    #[serde(default)]
    pub voter: Option<VoterId>,
    /// What its release can do.
    #[serde(default = "Helper::first_level")]
    pub feature_level: u32,
}

impl Helper {
    const fn first_level() -> u32 {
        1
    }
}

/// What a network is for. Heartbeats go over all of them.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkRole {
    /// Clients reach roles over it, and nodes each other.
    #[default]
    Client,
    /// Nodes reach each other over it.
    Cluster,
    /// Nodes reach their SAN over it.
    Storage,
    /// Memory of virtual machines moves over it.
    Migration,
}

/// A network that nodes share, found by its subnet.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Network {
    /// Its subnet.
    pub subnet: IpNet,
    /// What it is for.
    #[serde(default)]
    pub role: NetworkRole,
}

/// A LUN that one node at a time may write.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Disk {
    /// TargetName.
    pub target: String,
    /// The LUN's number.
    pub lun: u16,
    /// The target's portals: one path for each.
    pub portals: Vec<SocketAddr>,
    /// What the unit says it is (`naa.…`); another one is never taken for it.
    pub identity: String,
    /// The account that nodes prove themselves with.
    #[serde(default)]
    pub chap: Option<Account>,
    /// The account that virtual machines prove themselves with whose guests keep reservations on it. Their SAN lets nobody
    /// else in by it, and to no other disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guests: Option<Account>,
    /// The SAN of ours that keeps its epoch, by its name among [`Helper`]s. Without one,
    /// reservations fence alone.
    #[serde(default)]
    pub gate: Option<String>,
    /// The file system (`ext4`, `xfs`) that is made when a role first mounts the disk, as long as nothing
    /// at all is on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
}

impl Disk {
    /// All accounts that it names.
    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.chap.iter().chain(&self.guests)
    }
}

/// An account for CHAP.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Account {
    /// CHAP_N.
    pub user: String,
    /// Name of its sealed secret.
    pub secret: String,
}

/// What fails over: resources that stay together.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Role {
    /// What it is made of, by name.
    pub resources: BTreeMap<String, Resource>,
    /// Nodes that may have it; empty: all.
    pub possible: BTreeSet<NodeId>,
    /// Nodes that should have it, the best one first.
    pub preferred: Vec<NodeId>,
    /// Higher ones are placed first.
    pub priority: Priority,
    /// Roles that share one of these words are kept on different nodes where that is possible.
    pub apart: BTreeSet<String>,
    /// How often it may move because it failed.
    pub moves: Threshold,
    /// When it goes back to its preferred node.
    pub failback: Failback,
    /// Roles that run before it is started, where they can.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub after: BTreeSet<String>,
    /// For how many seconds they have to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<u32>,
    /// Whether it is to run.
    pub wish: Wish,
}

/// How soon a role is placed, compared with others.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Priority {
    /// After the others.
    Low,
    /// As most.
    #[default]
    Medium,
    /// Before the others.
    High,
}

/// Whether something is to run.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wish {
    /// It is.
    #[default]
    Online,
    /// It is not.
    Offline,
}

/// So many within a time.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Threshold {
    /// How many are tolerated: fewer than [`FAILURES_MAX`](crate::limits::FAILURES_MAX), or all (`u32::MAX`).
    pub count: u32,
    /// Within how many seconds.
    pub seconds: u32,
}

impl Default for Threshold {
    /// Twice in six hours.
    fn default() -> Self {
        Self {
            count: 2,
            seconds: 6 * 3600,
        }
    }
}

/// When a role goes back to its preferred node.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "when", deny_unknown_fields)]
pub enum Failback {
    /// When somebody moves it.
    #[default]
    Never,
    /// As soon as that node can have it.
    AtOnce,
    /// Between two full hours of the day (UTC); over midnight where the first is the greater one.
    Between {
        /// From this hour on, 0 to 23.
        from: u8,
        /// Until this hour, 0 to 23.
        to: u8,
    },
}

/// One thing that a role is made of.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Resource {
    /// What it is.
    pub kind: Kind,
    /// What has to run before it: each of these, where one of several is enough in an inner list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<Vec<String>>,
    /// How often it is started again where it is before the role moves.
    #[serde(default = "Resource::default_restarts")]
    pub restarts: Threshold,
    /// How long a start or a stop may take, in seconds.
    #[serde(default = "Resource::default_patience")]
    pub patience: u32,
    /// How often it is looked at, in seconds.
    #[serde(default = "Resource::default_watch")]
    pub watch: u32,
}

impl Resource {
    /// With everything else at its default.
    #[must_use]
    pub const fn new(kind: Kind) -> Self {
        Self {
            kind,
            needs: Vec::new(),
            restarts: Self::default_restarts(),
            patience: Self::default_patience(),
            watch: Self::default_watch(),
        }
    }

    /// The same after others.
    #[must_use]
    pub fn after(mut self, names: &[&str]) -> Self {
        let each = |name: &&str| vec![(*name).to_owned()];
        self.needs = names.iter().map(each).collect();
        self
    }

    const fn default_restarts() -> Threshold {
        Threshold {
            count: 1,
            seconds: 900,
        }
    }

    const fn default_patience() -> u32 {
        60
    }

    const fn default_watch() -> u32 {
        5
    }
}

/// What a resource is.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "type", deny_unknown_fields)]
#[schemars(rename = "ResourceKind")]
pub enum Kind {
    /// An address that clients know.
    Address {
        /// The address.
        #[serde(deserialize_with = "user_text::de::ip")]
        address: IpAddr,
        /// Length of its network's prefix.
        prefix: u8,
    },
    /// A cluster disk.
    Disk {
        /// Its name among the cluster's disks.
        disk: String,
    },
    /// A file system on a cluster disk, mounted.
    FileSystem {
        /// The resource of this role that is its disk.
        on: String,
        /// Where it is mounted; made when it is not there.
        mount: PathBuf,
        /// `ext4` or `xfs`; found out where it is not said.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        format: Option<String>,
        /// Options of the mount.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        options: String,
    },
    /// A unit of systemd.
    Unit {
        /// Its name, such as `postgresql.service`.
        unit: String,
    },
    /// An OCF resource agent, such as `heartbeat:nginx`.
    Agent {
        /// Provider.
        provider: String,
        /// Name.
        agent: String,
        /// Its parameters, without `OCF_RESKEY_`.
        #[serde(default)]
        parameters: BTreeMap<String, String>,
    },
    /// A program that runs as long as the resource does.
    Program {
        /// The program, by its whole path. Root's, and writable by root alone.
        program: PathBuf,
        /// Its arguments. `{disk:NAME}` stands for the block device of a disk resource.
        #[serde(default)]
        arguments: Vec<String>,
        /// What is run to see whether it does its work: with exit code 0.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        check: Vec<String>,
    },
    /// A folder that clients reach over SMB.
    Share {
        /// The share's name.
        name: String,
        /// What is shared: a folder on a file system of this role.
        path: PathBuf,
        /// Users that may write; empty: everybody who signs in reads and writes.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        users: Vec<String>,
    },
    /// A name in DNS, kept by dynamic updates.
    Name {
        /// The full name.
        name: String,
        /// The resource of this role that is its address.
        on: String,
        /// The server that takes updates.
        #[serde(deserialize_with = "user_text::de::socket::<53, _>")]
        server: SocketAddr,
        /// Name of the TSIG key and of its sealed secret.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<String>,
    },
    /// A virtual machine.
    Machine {
        /// What it has.
        machine: Box<Machine>,
    },
}

impl Role {
    /// What has to run before a resource: what it says, and what its kind stands on.
    #[must_use]
    pub fn needs_of(&self, name: &str) -> Vec<Vec<String>> {
        let Some(resource) = self.resources.get(name) else {
            return Vec::new();
        };
        let mut needs = resource.needs.clone();
        let implied = resource.kind.stands_on();
        needs.extend(implied.into_iter().map(|each| vec![each.to_owned()]));
        needs
    }

    /// The virtual machine that has a disk resource of this role for itself.
    #[must_use]
    pub fn machine_of(&self, disk: &str) -> Option<&Machine> {
        self.resources
            .values()
            .find_map(|resource| match &resource.kind {
                Kind::Machine { machine } => {
                    machine.disks().any(|own| own == disk).then_some(&**machine)
                }
                _ => None,
            })
    }

    /// The cluster disk that keeps the memory of this role's virtual machine.
    #[must_use]
    pub fn memory_disk(&self) -> Option<&str> {
        let mut kinds = self.resources.values().map(|resource| &resource.kind);
        let on = kinds.find_map(|kind| match kind {
            Kind::Machine { machine } => machine.memory_on.as_ref(),
            _ => None,
        });
        match &self.resources.get(on?)?.kind {
            Kind::Disk { disk } => Some(disk),
            _ => None,
        }
    }

    /// The resources that stand on a cluster disk of this role: what is left of them on a node that
    /// was lost can write nothing once the disk has another owner.
    #[must_use]
    pub fn fenced(&self) -> BTreeSet<String> {
        let mut fenced = BTreeSet::new();
        // Each round takes what stands on the rounds before; needs have no cycles.
        loop {
            let stands = |name: &String| {
                let on_disk = matches!(self.resources[name].kind, Kind::Disk { .. });
                let needs = self.needs_of(name);
                on_disk
                    || needs
                        .iter()
                        .any(|any| !any.is_empty() && any.iter().all(|each| fenced.contains(each)))
            };
            let more: Vec<String> = self
                .resources
                .keys()
                .filter(|name| !fenced.contains(*name) && stands(name))
                .cloned()
                .collect();
            if more.is_empty() {
                return fenced;
            }
            fenced.extend(more);
        }
    }
}

impl Kind {
    /// What events call its failure.
    #[must_use]
    pub const fn failure(&self) -> Code {
        match self {
            Self::Address { .. } => Code::AddressFailed,
            Self::Disk { .. } => Code::DiskMissing,
            Self::FileSystem { .. } => Code::MountFailed,
            Self::Name { .. } => Code::NameFailed,
            _ => Code::ResourceFailed,
        }
    }

    /// The resources of the same role that it names.
    #[must_use]
    pub fn stands_on(&self) -> Vec<&str> {
        match self {
            Self::FileSystem { on, .. } | Self::Name { on, .. } => vec![on],
            Self::Program {
                arguments, check, ..
            } => {
                let words = arguments.iter().chain(check);
                words.filter_map(|word| disk_named(word)).collect()
            }
            Self::Machine { machine } => machine.disks().collect(),
            _ => Vec::new(),
        }
    }
}

/// The disk resource that `{disk:NAME}` in an argument stands for.
fn disk_named(argument: &str) -> Option<&str> {
    let (_, rest) = argument.split_once("{disk:")?;
    rest.split_once('}').map(|(name, _)| name)
}
