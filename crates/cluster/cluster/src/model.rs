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
    /// The DNS name of the first address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsName>,
}

/// Marks a stored DNS key as a Kerberos keytab. The principal, a colon and the keytab in Base64 follow.
pub const KEYTAB_PREFIX: &str = "gss-tsig:";

/// The DNS name of the first cluster address, registered by dynamic update (RFC 2136).
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DnsName {
    /// Fully qualified domain name.
    pub name: String,
    /// DNS server that accepts the updates.
    #[serde(deserialize_with = "user_text::de::socket::<53, _>")]
    pub server: SocketAddr,
    /// Name of the TSIG key or keytab, as stored with `sanctum cluster key set`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

impl DnsName {
    /// The resource of the core role that registers the name.
    pub const RESOURCE: &str = "dns-name";

    pub(crate) fn resource(&self) -> Resource {
        Resource::new(Kind::Name {
            name: self.name.clone(),
            on: "address-1".to_owned(),
            server: self.server,
            key: self.key.clone(),
        })
    }

    pub(crate) fn is_valid(&self) -> bool {
        let name = self.name.strip_suffix('.').unwrap_or(&self.name);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        let is_label =
            |label: &str| (1..64).contains(&label.len()) && label.chars().all(is_allowed);
        name.len() < 254 && name.contains('.') && name.split('.').all(is_label)
    }
}

impl Settings {
    /// Seconds for which I/O on a cluster disk waits for a SAN that no node reaches.
    #[must_use]
    pub fn disk_timeout(&self) -> u32 {
        self.disk_timeout.unwrap_or(crate::limits::DISK_TIMEOUT)
    }
}

/// Heartbeat timeout: how long a node can be silent before it is declared down.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Sensitivity {
    /// About 1 s, for nodes in one rack.
    Fast,
    /// About 3 s, so that a node can hang briefly without losing its roles.
    #[default]
    Normal,
    /// Relaxed: about 8 s, for nodes at different sites.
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

/// Whether a node takes new roles.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeWish {
    /// The node takes roles.
    #[default]
    Active,
    /// The node keeps its roles and takes no new ones.
    Paused,
    /// The node's roles move to other nodes, and it takes no new ones.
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

/// A witness whose store is on a shared LUN. One node at a time runs it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DiskWitness {
    /// The voter, which the LUN's header names too.
    pub voter: VoterId,
    /// The LUN.
    pub disk: Disk,
}

impl DiskWitness {
    /// Its name among the voters, and its address as a member.
    pub const NAME: &str = "disk";
    /// The name of its CHAP secret. No host or cluster disk has a secret of this name.
    pub const SECRET: &str = "chap.";
}

/// Purpose of a network. Heartbeats use all networks.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkRole {
    /// Client access to roles, and cluster traffic.
    #[default]
    Client,
    /// Cluster traffic between nodes.
    Cluster,
    /// Storage traffic between nodes and SANs.
    Storage,
    /// Live migration traffic.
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
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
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
    /// All gateways that serve the LUN, including `gate`, by their names among [`Helper`]s. Empty for a single SAN.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<String>,
    /// The file system (`ext4`, `xfs`) that is made when a role first mounts the disk, as long as nothing
    /// at all is on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
    /// The storage of a pool disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<crate::pool::Volume>,
}

impl Disk {
    /// Whether the disk is in the ISO library.
    #[must_use]
    pub fn is_iso(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.iso)
    }

    /// The Sanctum hosts that serve the disk. Each of them can change its epoch.
    #[must_use]
    pub fn sans(&self) -> &[String] {
        match self.gateways.is_empty() {
            true => self.gate.as_slice(),
            false => &self.gateways,
        }
    }

    /// Whether `san` is one of [`Self::sans`].
    #[must_use]
    pub fn is_on(&self, san: &str) -> bool {
        self.sans().iter().any(|name| name == san)
    }

    /// All accounts that it names.
    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.chap.iter().chain(&self.guests)
    }
}

/// An account for CHAP.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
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

/// Priority of a role. Roles with a higher priority are placed first.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Priority {
    /// Placed after other roles.
    Low,
    /// The default.
    #[default]
    Medium,
    /// Placed before other roles.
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

/// A maximum count within a period.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Threshold {
    /// Number of tolerated failures: fewer than [`FAILURES_MAX`](crate::limits::FAILURES_MAX), or `u32::MAX` for no limit.
    pub count: u32,
    /// Length of the period, in seconds.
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

/// Failback policy: when a role returns to its preferred owner.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "when", deny_unknown_fields)]
pub enum Failback {
    /// Never automatically.
    #[default]
    Never,
    /// As soon as the preferred owner can run the role.
    AtOnce,
    /// Between two hours of the day (UTC). The window spans midnight if `from` is greater than `to`.
    Between {
        /// Start hour, 0 to 23.
        from: u8,
        /// End hour, 0 to 23.
        to: u8,
    },
}

/// A resource of a role.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Resource {
    /// Resource type and its parameters.
    pub kind: Kind,
    /// Dependencies: resources that must run first. Every inner list must be satisfied, and one running resource
    /// satisfies a list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<Vec<String>>,
    /// How often the resource is restarted on the same node before the role fails over.
    #[serde(default = "Resource::default_restarts")]
    pub restarts: Threshold,
    /// Start and stop timeout, in seconds.
    #[serde(default = "Resource::default_patience")]
    pub patience: u32,
    /// Monitor interval, in seconds.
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

/// Type of a resource, with its parameters.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "type", deny_unknown_fields)]
#[schemars(rename = "ResourceKind")]
pub enum Kind {
    /// An IP address that moves with the role.
    Address {
        /// IP address.
        #[serde(deserialize_with = "user_text::de::ip")]
        address: IpAddr,
        /// Prefix length of the subnet.
        prefix: u8,
    },
    /// A cluster disk.
    Disk {
        /// Name of the cluster disk.
        disk: String,
    },
    /// A mounted file system on a cluster disk.
    FileSystem {
        /// Name of the disk resource in this role.
        on: String,
        /// Mount point. Created if it does not exist.
        mount: PathBuf,
        /// `ext4` or `xfs`. Detected if omitted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        format: Option<String>,
        /// Mount options.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        options: String,
    },
    /// A systemd unit.
    Unit {
        /// Unit name, such as `postgresql.service`.
        unit: String,
    },
    /// An OCF resource agent, such as `heartbeat:nginx`.
    Agent {
        /// OCF provider, such as `heartbeat`.
        provider: String,
        /// Agent name, such as `nginx`.
        agent: String,
        /// Agent parameters, without the `OCF_RESKEY_` prefix.
        #[serde(default)]
        parameters: BTreeMap<String, String>,
    },
    /// A long-running program.
    Program {
        /// Absolute path of the program. It must be owned by root and writable only by root.
        program: PathBuf,
        /// Arguments. `{disk:NAME}` is replaced by the block device of that disk resource.
        #[serde(default)]
        arguments: Vec<String>,
        /// Health check command. Exit code 0 means healthy.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        check: Vec<String>,
    },
    /// An SMB share.
    Share {
        /// Share name.
        name: String,
        /// Shared directory, on a file system of this role.
        path: PathBuf,
        /// Users with write access. If empty, all authenticated users can read and write.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        users: Vec<String>,
    },
    /// A DNS name, registered by dynamic update (RFC 2136).
    Name {
        /// Fully qualified domain name.
        name: String,
        /// Name of the address resource in this role.
        on: String,
        /// DNS server that accepts the updates.
        #[serde(deserialize_with = "user_text::de::socket::<53, _>")]
        server: SocketAddr,
        /// Name of the TSIG key or keytab, as stored with `sanctum cluster key set`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<String>,
    },
    /// The iSCSI service of a pool on an array's LUN. `sanctum site add-pool` creates it.
    PoolServer {
        /// Mount point of the pool's file system.
        directory: PathBuf,
        /// The role's IP address.
        address: IpAddr,
    },
    /// A virtual machine.
    Machine {
        /// Hardware of the VM.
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
    /// was lost can write nothing once the disk has another owner. An ISO image fences nothing.
    #[must_use]
    pub fn fenced(&self, disks: &BTreeMap<String, Disk>) -> BTreeSet<String> {
        let mut fenced = BTreeSet::new();
        // Each round takes what stands on the rounds before; needs have no cycles.
        loop {
            let stands = |name: &String| {
                let on_disk = self
                    .cluster_disk(name)
                    .is_some_and(|disk| !disks.get(disk).is_some_and(Disk::is_iso));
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
