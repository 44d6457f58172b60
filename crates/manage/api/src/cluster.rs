//! `/host` and `/cluster`: what other machines need to know of this one, and the failover cluster
//! that it is a member of.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use cluster::model::{
    Failback, Kind, Network, NetworkRole, NodeWish, Priority, Reached, Resource, Sensitivity,
    Threshold,
};

pub use cluster::guest::{Moves, Way};

pub use trust::{Token, TokenError};

use crate::Secret;
use crate::initiator::Chap;

/// What other machines know this host by.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct HostView {
    /// Its label.
    pub name: String,
    /// Fingerprint of its key.
    pub fingerprint: String,
    /// Where other machines reach it; empty: nowhere.
    pub listen: Vec<SocketAddr>,
    /// Where people and programs reach its console and API; empty: nowhere.
    #[serde(default)]
    pub console: Vec<SocketAddr>,
    /// Fingerprint of the key that is shown there, where that is not the host's own: of the certificate that the
    /// settings name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_fingerprint: Option<String>,
    /// The cluster that it is a node of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Clusters whose witness it is, or that use its LUNs.
    pub serves: Vec<String>,
}

/// Where other machines reach this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// Addresses, one for each network; empty: nowhere.
    pub addresses: Vec<SocketAddr>,
}

/// Which cluster a host forgets.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct Forget {
    /// One that it is the witness of, by name; else the one that it is a node of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub witness_of: Option<String>,
}

/// What a token allows.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TokenPurpose {
    /// To take this host into a cluster.
    Join,
    /// To test it together with others.
    Validate,
    /// To make it the witness of a cluster.
    Witness,
    /// To give a cluster one of its LUNs.
    Disk,
}

impl From<TokenPurpose> for trust::Purpose {
    fn from(purpose: TokenPurpose) -> Self {
        match purpose {
            TokenPurpose::Join => Self::Join,
            TokenPurpose::Validate => Self::Validate,
            TokenPurpose::Witness => Self::Witness,
            TokenPurpose::Disk => Self::Disk,
        }
    }
}

/// A token to make.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// What it allows.
    pub purpose: TokenPurpose,
}

/// A token: works once, and for ten minutes.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct TokenMade {
    /// What is to be given where it is asked for.
    pub token: Secret,
    /// For how many seconds.
    pub seconds: u64,
}

/// A cluster to make, of this host and others.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewCluster {
    /// Its name.
    pub name: String,
    /// The addresses that it answers at, such as `10.0.0.100/24`.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// From this every time derives.
    #[serde(default)]
    pub sensitivity: Sensitivity,
    /// Join tokens of the other nodes.
    #[serde(default)]
    pub nodes: Vec<Secret>,
    /// Witness token of a host that is no node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Secret>,
}

/// What to change of a cluster; what is absent stays.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterChange {
    /// New name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// New addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addresses: Option<Vec<String>>,
    /// New sensitivity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sensitivity: Option<Sensitivity>,
    /// New disk timeout, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_timeout: Option<u32>,
}

/// A host to take into the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Admit {
    /// Its token.
    pub token: Secret,
}

/// What to change of a node.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NodeChange {
    /// Whether it takes roles.
    pub wish: NodeWish,
}

/// Query of a removal that something may stand against.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Removal {
    /// Done all the same: roles end with it, and members that do not answer are left behind.
    #[serde(default)]
    pub force: bool,
}

/// What a network is to be for.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkChange {
    /// Its subnet, such as `10.0.1.0/24`.
    pub subnet: String,
    /// What it is for.
    pub role: NetworkRole,
}

/// A key that a DNS server knows roles by (TSIG, RFC 8945).
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct KeyText {
    /// Its secret in Base64, after `ALGORITHM:` where that is not `hmac-sha256`.
    pub secret: Secret,
}

/// A quorum to force: the node goes on without those that it does not reach.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ForceQuorum {
    /// The cluster's name once more, so that it happens to no other one.
    pub confirm: String,
}

/// What a piece of work with several steps came to.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ProcessReport {
    /// What was done, in this order. Nothing was tried after a step that had to succeed and failed.
    pub steps: Vec<ProcessStep>,
    /// What to do next, a sentence or command each.
    #[serde(default)]
    pub next_steps: Vec<String>,
}

/// A step of a piece of work.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ProcessStep {
    /// What was done, and to what.
    pub what: String,
    /// What came of it; why it failed, where it did.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// How long it took.
    #[serde(default)]
    pub milliseconds: u64,
    /// It failed.
    #[serde(default)]
    pub failed: bool,
}

/// A LUN to make a cluster disk.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewDisk {
    /// What it is to be called.
    pub name: String,
    /// Disk token of the SAN that has it, where that is one of ours: it lets all nodes in, and keeps
    /// the disk's epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub san: Option<Secret>,
    /// The target.
    pub target: String,
    /// The LUN's number.
    #[serde(default)]
    pub lun: u16,
    /// The target's portals; needed where the SAN is not one of ours.
    #[serde(default)]
    pub portals: Vec<SocketAddr>,
    /// The account that nodes prove themselves with, where the SAN is not one of ours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_user: Option<String>,
    /// Its secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_secret: Option<Secret>,
    /// Makes a file system on it: `ext4` or `xfs`. Refused where there is something on it already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
}

/// What fails over, as people write it: nodes by name.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RoleText {
    /// What it is made of, by name.
    pub resources: BTreeMap<String, Resource>,
    /// Nodes that may have it; empty: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub possible: Vec<String>,
    /// Nodes that should have it, the best one first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub preferred: Vec<String>,
    /// How soon it is placed.
    pub priority: Priority,
    /// Roles that share one of these words are kept apart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub apart: Vec<String>,
    /// How often it may move because it failed.
    pub moves: Threshold,
    /// When it goes back to its preferred node.
    pub failback: Failback,
    /// Roles that run before it is started, where they can.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// For how many seconds they have to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<u32>,
}

/// A role to make.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewRole {
    /// Its name.
    pub name: String,
    /// What it is.
    pub role: RoleText,
    /// It is not started yet.
    #[serde(default)]
    pub offline: bool,
}

/// Where a role is to go.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct MoveRole {
    /// The node; the best other one where it is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// It is a virtual machine whose guest may change over before all its memory has: for one that changes its memory faster
    /// than it can be copied. If the connection or the old node fails meanwhile, the guest is started anew from its disks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub post_copy: bool,
}

/// A failure to try out.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FailResource {
    /// The resource that is to fail.
    pub resource: String,
}

/// The cluster at a glance.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct ClusterView {
    /// Its name.
    pub name: String,
    /// Its identity.
    pub id: String,
    /// Where it answers as one.
    pub addresses: Vec<String>,
    /// From this every time derives.
    pub sensitivity: Sensitivity,
    /// Seconds for which I/O on a cluster disk waits for a SAN that no node reaches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_timeout: Option<u32>,
    /// How often people have changed what the cluster is. A change that names it (`if-match`) is refused once
    /// somebody else has made one.
    #[serde(default)]
    pub version: u64,
    /// What all members can do.
    pub feature_level: u32,
    /// The node that says so.
    pub told_by: String,
    /// Who leads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Whether the cluster can decide, seen from that node.
    pub quorum: bool,
    /// Those whose votes count.
    pub voters: Vec<VoterView>,
    /// Nodes.
    pub nodes: Vec<NodeView>,
    /// Networks.
    pub networks: Vec<NetworkView>,
    /// Cluster disks.
    pub disks: Vec<ClusterDiskView>,
    /// Roles.
    pub roles: Vec<RoleView>,
    /// The rules for moves of virtual machines.
    #[serde(default)]
    pub moves: Moves,
    /// What the loss of one node would leave without a place, for want of room; absent: nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortage: Option<String>,
    /// Names of keys that DNS servers know roles by.
    #[serde(default)]
    pub keys: Vec<String>,
    /// The last events, oldest first.
    pub events: Vec<ClusterEvent>,
}

/// A voter.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct VoterView {
    /// Its host's name.
    pub name: String,
    /// It is no node.
    pub witness: bool,
    /// Why it did not answer last; told by the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent: Option<String>,
}

/// A node.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NodeView {
    /// Its name.
    pub name: String,
    /// `up`, `down`, `paused`, `draining`, `quarantined` or `joining`.
    pub state: String,
    /// Its release.
    pub version: String,
    /// Where it is reached.
    pub addresses: Vec<SocketAddr>,
    /// Roles that it has.
    pub roles: Vec<String>,
    /// What it has for virtual machines; absent: it has not told yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machines: Option<NodeRoom>,
    /// Networks and bridges of roles on which it has no link.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links_down: Vec<String>,
    /// Roles that it cannot take because their disk is still in use there, each with the user of the disk.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leftovers: BTreeMap<String, String>,
}

/// What a node has for virtual machines.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NodeRoom {
    /// Memory, in MiB.
    pub memory: u32,
    /// What of it is not promised to one, in MiB.
    pub free: u64,
    /// Processors.
    pub processors: u16,
    /// Bridges for their network cards.
    pub bridges: Vec<String>,
    /// Release of QEMU; absent: it is not installed, and none can run there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub qemu: Option<String>,
    /// Guests use the processor itself (KVM); else they are some ten times slower.
    pub accelerated: bool,
}

/// A network.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NetworkView {
    /// Its subnet.
    pub subnet: String,
    /// What it is for.
    pub role: NetworkRole,
    /// `up`, `partly` or `down`.
    pub state: String,
    /// Nodes that the telling node does not hear over it.
    pub silent: Vec<String>,
}

/// A cluster disk.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ClusterDiskView {
    /// Its name.
    pub name: String,
    /// Target and LUN.
    pub unit: String,
    /// What the unit says it is.
    pub identity: String,
    /// The role that uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The node that may write to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The SAN that keeps its epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub san: Option<String>,
    /// The portals through which nodes attach it.
    #[serde(default)]
    pub portals: Vec<SocketAddr>,
}

/// A role.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct RoleView {
    /// Its name.
    pub name: String,
    /// `online`, `offline`, `starting`, `stopping`, `partly` or `failed`; `paused`: a virtual machine that somebody has paused.
    pub state: String,
    /// Why it is not online; absent also where it is offline because somebody stopped it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The node that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The number of its placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u32>,
    /// Why it has not moved, where it is a virtual machine that was to move last and runs on where it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stayed: Option<String>,
    /// What it is made of.
    pub resources: Vec<ResourceView>,
    /// What it was told to be.
    pub role: RoleText,
    /// It has a virtual machine that still runs as it was told before: it has to be started anew to be like this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
}

/// A resource.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ResourceView {
    /// Its name.
    pub name: String,
    /// What it is, in a few words.
    pub what: String,
    /// How it stands; absent: it is on no node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<Reached>,
}

/// An event of the cluster.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ClusterEvent {
    /// Its place in the list of all.
    pub id: u64,
    /// When, in milliseconds since 1970.
    pub at: u64,
    /// What kind of event: a number that never changes.
    pub number: u32,
    /// `info`, `warning` or `error`.
    pub severity: String,
    /// What it is about.
    pub subject: String,
    /// What happened.
    pub message: String,
    /// Why.
    pub cause: String,
    /// What to do.
    pub next_step: String,
}

/// Which events of the cluster.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ClusterEventQuery {
    /// Those that follow this one, the next ones first; absent: the last ones.
    #[serde(default)]
    pub after: Option<u64>,
    /// At most so many.
    #[serde(default)]
    pub limit: Option<usize>,
}

/// Whom to ask for the cluster's state.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct ClusterQuery {
    /// Whoever answers at this address of the cluster; else this host says what it knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<IpAddr>,
}

/// Which part of the members' logs.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LogQuery {
    /// What was written within so many seconds.
    pub seconds: u64,
}

/// The logs of all members.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LogView {
    /// One for each.
    pub nodes: Vec<NodeLog>,
}

/// The log of a member.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NodeLog {
    /// Its name.
    pub name: String,
    /// Lines, oldest first. Each begins with its time (RFC 3339, UTC); one that does not belongs to
    /// the line before it.
    pub lines: Vec<String>,
    /// Why there are none, or not all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

/// Hosts to test together.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewValidation {
    /// Validate or join tokens of other hosts, which are tested with this one; empty: the nodes of
    /// this host's cluster.
    pub nodes: Vec<Secret>,
    /// Only tests and categories of these names; empty: all.
    pub only: Vec<String>,
    /// None of these.
    pub skip: Vec<String>,
    /// Where LUNs are that could become cluster disks. Those of the cluster are known.
    pub disks: Vec<DisksToTest>,
    /// How hosts prove themselves there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chap: Option<Chap>,
    /// LUNs may be reserved and written to. What was there is put back; those that something uses are
    /// left alone.
    pub consent: bool,
    /// Witness and SAN may live on a node.
    pub accept_single_failure: bool,
}

/// LUNs that a portal shows.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DisksToTest {
    /// The portal.
    pub portal: SocketAddr,
    /// Only of this target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Only this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lun: Option<u16>,
}

/// Tests that have begun.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ValidationStarted {
    /// Their number, also that of the report.
    pub id: u64,
}

/// Query of tests under way.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ValidationQuery {
    /// So many lines are known already: answers when there are more, or the tests are done, or at a
    /// bound.
    #[serde(default)]
    pub after: usize,
}

/// How tests stand.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct ValidationView {
    /// What was done since, a line each.
    pub progress: Vec<String>,
    /// Nothing more will come.
    pub done: bool,
    /// The report, once they are done: as `sanctum doctor` writes it as JSON. None where they were given up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Value>,
}

/// A report that is kept.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ValidationEntry {
    /// Its number.
    pub id: u64,
    /// When the tests began, RFC 3339.
    pub taken: String,
    /// What it is about.
    pub title: String,
    /// The worst that was found, as a word.
    pub verdict: String,
}
