//! `/host` and `/cluster`: what other machines need to know of this one, and the failover cluster
//! that it is a member of.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use cluster::limits::KEYTAB_BYTES_MAX;
pub use cluster::model::{
    DnsName, Failback, Kind, Network, NetworkRole, NodeWish, Priority, Reached, Resource,
    Sensitivity, Threshold,
};

pub use cluster::guest::{Moves, Way};

pub use trust::{Token, TokenError};

use crate::Secret;
use crate::initiator::Chap;

/// Identity and addresses of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct HostView {
    /// Host name.
    pub name: String,
    /// Fingerprint of the host key.
    pub fingerprint: String,
    /// Listen addresses for cluster traffic.
    pub listen: Vec<SocketAddr>,
    /// Addresses of the web console and API. Empty if they are disabled.
    #[serde(default)]
    pub console: Vec<SocketAddr>,
    /// Addresses on which the service accepts HTTPS connections now. Only in `GET /host`, since version 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listening: Option<BTreeSet<SocketAddr>>,
    /// IP addresses in `listen` and `console` that no interface of this host has.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unassigned: BTreeSet<IpAddr>,
    /// Fingerprint of the key of the configured console certificate, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_fingerprint: Option<String>,
    /// The cluster in which this host is a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Clusters that use this host as a witness or SAN.
    pub serves: Vec<String>,
}

/// Listen addresses for cluster traffic.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// One address for each network. An empty list disables listening.
    pub addresses: Vec<SocketAddr>,
}

/// The cluster to forget.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct Forget {
    /// Name of a cluster that uses this host as its witness. Default: the cluster in which this host is a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub witness_of: Option<String>,
}

/// Purpose of a host token.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TokenPurpose {
    /// Add this host to a cluster as a node.
    Join,
    /// Include this host in a validation.
    Validate,
    /// Make this host the witness of a cluster.
    Witness,
    /// Add a LUN of this host to a cluster.
    Disk,
    /// Grant a pool of this host to a cluster.
    Pool,
    /// Add this host to a site, which then manages it.
    Site,
}

impl From<TokenPurpose> for trust::Purpose {
    fn from(purpose: TokenPurpose) -> Self {
        match purpose {
            TokenPurpose::Join => Self::Join,
            TokenPurpose::Validate => Self::Validate,
            TokenPurpose::Witness => Self::Witness,
            TokenPurpose::Disk => Self::Disk,
            TokenPurpose::Pool => Self::Pool,
            TokenPurpose::Site => Self::Site,
        }
    }
}

/// A host token to create.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// Purpose of the token.
    pub purpose: TokenPurpose,
}

/// A host token. It can be used once, within ten minutes.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct TokenMade {
    /// The token.
    pub token: Secret,
    /// Lifetime in seconds.
    pub seconds: u64,
}

/// A cluster to create from this host and others.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewCluster {
    /// Name.
    pub name: String,
    /// Cluster addresses, such as `10.0.0.100/24`.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// Heartbeat timeout, from which the other cluster timeouts are derived.
    #[serde(default)]
    pub sensitivity: Sensitivity,
    /// Join tokens of the other nodes.
    #[serde(default)]
    pub nodes: Vec<Secret>,
    /// Witness token of a host that is not a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Secret>,
}

/// Changes to a cluster. Omitted fields are unchanged.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterChange {
    /// New name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// New addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addresses: Option<Vec<String>>,
    /// New DNS name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsName>,
    /// Stop registering the DNS name. The record stays on the DNS server.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remove_dns: bool,
    /// New heartbeat timeout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sensitivity: Option<Sensitivity>,
    /// New disk timeout, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_timeout: Option<u32>,
    /// New freeze timeout, from 1 to 600 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freeze_timeout: Option<u32>,
}

/// A host to add to the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Admit {
    /// The host's token.
    pub token: Secret,
}

/// Changes to a node.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NodeChange {
    /// Requested state: active, paused or drained.
    pub wish: NodeWish,
}

/// Options for a removal.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Removal {
    /// Proceed even if roles are running or members do not respond. The roles are stopped.
    #[serde(default)]
    pub force: bool,
}

/// The new use of a cluster network.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkChange {
    /// Subnet, such as `10.0.1.0/24`.
    pub subnet: String,
    /// Traffic that the network carries.
    pub role: NetworkRole,
}

/// A TSIG key (RFC 8945) or a Kerberos keytab (RFC 3645) for DNS updates.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct KeyText {
    /// The secret in Base64. Prefix it with `ALGORITHM:` for an algorithm other than `hmac-sha256`.
    pub secret: Secret,
    /// Kerberos principal, as `ACCOUNT@REALM`. If set, `secret` is a keytab in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
}

/// A request to force quorum: this node continues without the unreachable members.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ForceQuorum {
    /// The cluster name, as confirmation.
    pub confirm: String,
}

/// The result of an operation with several steps.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ProcessReport {
    /// The steps in order. The operation stops when a required step fails.
    pub steps: Vec<ProcessStep>,
    /// Recommended next steps, each a sentence or a command.
    #[serde(default)]
    pub next_steps: Vec<String>,
}

/// One step of an operation.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ProcessStep {
    /// Description of the step.
    pub what: String,
    /// Result of the step, or the cause of its failure.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Duration in milliseconds.
    #[serde(default)]
    pub milliseconds: u64,
    /// Whether the step failed.
    #[serde(default)]
    pub failed: bool,
}

/// A LUN to add as a cluster disk.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewDisk {
    /// Name of the cluster disk.
    pub name: String,
    /// Disk token, if the SAN runs Sanctum. The SAN then grants all nodes access and enforces the disk's epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub san: Option<Secret>,
    /// Target name.
    pub target: String,
    /// LUN number.
    #[serde(default)]
    pub lun: u16,
    /// Portals of the target. Required for a third-party SAN.
    #[serde(default)]
    pub portals: Vec<SocketAddr>,
    /// CHAP user name of the nodes, for a third-party SAN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_user: Option<String>,
    /// CHAP secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_secret: Option<Secret>,
    /// File system to create: `ext4` or `xfs`. Refused if the disk is not blank.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
}

/// A LUN of another vendor's array, for a witness or a pool.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ArrayLun {
    /// Target name.
    pub target: String,
    /// LUN number. The LUN must be blank, and have at least 2 GB.
    #[serde(default)]
    pub lun: u16,
    /// Portals of the target.
    pub portals: Vec<SocketAddr>,
    /// CHAP user name of the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_user: Option<String>,
    /// CHAP secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_secret: Option<Secret>,
}

/// A witness on a LUN.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct DiskWitnessView {
    /// Target name.
    pub target: String,
    /// LUN number.
    pub lun: u16,
    /// Portals of the target.
    pub portals: Vec<SocketAddr>,
    /// The node that runs the witness, or ran it last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// Why the reporting node could not run the witness now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The definition of a role, with nodes given by name.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RoleText {
    /// Resources, by name.
    pub resources: BTreeMap<String, Resource>,
    /// Possible owners. Empty means all nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub possible: Vec<String>,
    /// Preferred owners, in order of preference.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub preferred: Vec<String>,
    /// Placement priority.
    pub priority: Priority,
    /// Anti-affinity groups. Roles in the same group are placed on different nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub apart: Vec<String>,
    /// Maximum number of failovers in a period.
    pub moves: Threshold,
    /// When the role fails back to its preferred owner.
    pub failback: Failback,
    /// Roles that start before this role, if they can.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Seconds that those roles must have run before this role starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<u32>,
}

/// A role to create.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewRole {
    /// Name.
    pub name: String,
    /// Definition of the role.
    pub role: RoleText,
    /// Create it without starting it.
    #[serde(default)]
    pub offline: bool,
    /// Resources that stay stopped, with their dependents, while the rest of the role starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<String>,
}

/// The destination of a role.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct MoveRole {
    /// Destination node. Default: the best other node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Allow post-copy live migration, for a VM that changes its memory faster than it can be copied. If the connection
    /// or the source node fails during post-copy, the VM restarts from its disks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub post_copy: bool,
}

/// A failure to simulate.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FailResource {
    /// Name of the resource.
    pub resource: String,
}

/// Cluster status.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct ClusterView {
    /// Name.
    pub name: String,
    /// Unique identifier.
    pub id: String,
    /// DNS name of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsName>,
    /// Cluster addresses.
    pub addresses: Vec<String>,
    /// Heartbeat timeout, from which the other cluster timeouts are derived.
    pub sensitivity: Sensitivity,
    /// Seconds that I/O on a cluster disk waits while no node can reach the SAN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_timeout: Option<u32>,
    /// Seconds that a guest may take to freeze its file systems for a snapshot or backup. Only nodes report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub freeze_timeout: Option<u32>,
    /// Version of the cluster configuration. A change that sends it as `If-Match` is refused if the configuration has
    /// changed since.
    #[serde(default)]
    pub version: u64,
    /// Feature level of the cluster.
    pub feature_level: u32,
    /// The node that reported this status.
    pub told_by: String,
    /// The leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Whether the cluster has quorum, as seen by the reporting node.
    pub quorum: bool,
    /// Whether the whole cluster is in maintenance mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maintenance: bool,
    /// Whether an administrator has stopped the cluster. Roles may still be stopping.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// Voting members.
    pub voters: Vec<VoterView>,
    /// The witness, if it is a LUN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_witness: Option<DiskWitnessView>,
    /// Nodes.
    pub nodes: Vec<NodeView>,
    /// Networks.
    pub networks: Vec<NetworkView>,
    /// Cluster disks.
    pub disks: Vec<ClusterDiskView>,
    /// Roles.
    pub roles: Vec<RoleView>,
    /// Live migration settings.
    #[serde(default)]
    pub moves: Moves,
    /// What could not fail over for lack of capacity if one node failed. Omitted if capacity is sufficient.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortage: Option<String>,
    /// Names of the TSIG keys for DNS updates.
    #[serde(default)]
    pub keys: Vec<String>,
    /// Recent events, oldest first.
    pub events: Vec<ClusterEvent>,
}

/// A voter.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct VoterView {
    /// Host name, or `disk` for a disk witness.
    pub name: String,
    /// Whether the voter is the witness.
    pub witness: bool,
    /// Why the voter did not respond to the leader's last request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent: Option<String>,
}

/// A node.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NodeView {
    /// Name.
    pub name: String,
    /// `up`, `down`, `paused`, `draining`, `quarantined` or `joining`.
    pub state: String,
    /// Sanctum version.
    pub version: String,
    /// Addresses of the node.
    pub addresses: Vec<SocketAddr>,
    /// The iSCSI initiator name. A host gets a new one each time it joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initiator: Option<String>,
    /// Roles that the node owns.
    pub roles: Vec<String>,
    /// Capacity for VMs. Omitted until the node has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machines: Option<NodeRoom>,
    /// Networks and bridges that roles use and whose link is down on this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links_down: Vec<String>,
    /// Roles that the node cannot run because their disk is still in use on it, each with the user of the disk.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leftovers: BTreeMap<String, String>,
}

/// A node's capacity for VMs.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NodeRoom {
    /// Memory, in MiB.
    pub memory: u32,
    /// Memory not assigned to VMs, in MiB.
    pub free: u64,
    /// Number of CPUs.
    pub processors: u16,
    /// Bridges available for NICs.
    pub bridges: Vec<String>,
    /// QEMU version. Omitted if QEMU is not installed; the node then cannot run VMs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub qemu: Option<String>,
    /// Whether KVM is available. Without it, guests are about ten times slower.
    pub accelerated: bool,
}

/// A network.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NetworkView {
    /// Subnet.
    pub subnet: String,
    /// Traffic that the network carries.
    pub role: NetworkRole,
    /// `up`, `partly` or `down`.
    pub state: String,
    /// Nodes from which the reporting node receives no heartbeats on this network.
    pub silent: Vec<String>,
}

/// A cluster disk.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ClusterDiskView {
    /// Name.
    pub name: String,
    /// Target and LUN.
    pub unit: String,
    /// SCSI identifier of the LUN.
    pub identity: String,
    /// The role that uses the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The node that owns the disk and may write to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The Sanctum SAN that enforces the disk's epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub san: Option<String>,
    /// All gateways that enforce the epoch, if the disk has several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<String>,
    /// The pool of the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Size of a pool disk in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The disk is in the ISO library.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub iso: bool,
    /// The portals through which nodes attach the disk.
    #[serde(default)]
    pub portals: Vec<SocketAddr>,
}

/// A role.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct RoleView {
    /// Name.
    pub name: String,
    /// `online`, `offline`, `starting`, `stopping`, `partly`, `failed`, or `paused` for a paused VM.
    pub state: String,
    /// Why the role is not online. Omitted if a user stopped it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Owner node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Epoch, which increases each time the role is assigned to a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u32>,
    /// Why the last live migration failed, if the VM still runs on its source node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stayed: Option<String>,
    /// Resources.
    pub resources: Vec<ResourceView>,
    /// Definition of the role.
    pub role: RoleText,
    /// Whether the role's VM still receives memory from its previous node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub post_copy: bool,
    /// Whether the role's VM has changes that take effect at its next start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
    /// Whether the role is in maintenance mode, by its own setting or by the cluster's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maintenance: bool,
    /// Resources that an administrator has stopped, with their dependents. The role is `online` if all others run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<String>,
}

/// A resource.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ResourceView {
    /// Name.
    pub name: String,
    /// Short description.
    pub what: String,
    /// State. Omitted if the resource is not on any node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<Reached>,
}

/// A cluster event.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ClusterEvent {
    /// Sequence number.
    pub id: u64,
    /// Time in milliseconds since the Unix epoch.
    pub at: u64,
    /// Stable number of the event type.
    pub number: u32,
    /// `info`, `warning` or `error`.
    pub severity: String,
    /// Subject.
    pub subject: String,
    /// Description of the event.
    pub message: String,
    /// Cause.
    pub cause: String,
    /// Recommended action.
    pub next_step: String,
}

/// Filter for cluster events.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ClusterEventQuery {
    /// Return the events after this one, oldest first. Default: the most recent events.
    #[serde(default)]
    pub after: Option<u64>,
    /// Maximum number of events.
    #[serde(default)]
    pub limit: Option<usize>,
}

/// Where to query the cluster status.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct ClusterQuery {
    /// A cluster address to query. Default: this host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<IpAddr>,
}

/// Time range of the cluster log.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LogQuery {
    /// Return the lines of this many past seconds.
    pub seconds: u64,
}

/// The logs of all members.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct LogView {
    /// One log for each member.
    pub nodes: Vec<NodeLog>,
}

/// The log of a member.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct NodeLog {
    /// Name.
    pub name: String,
    /// Lines, oldest first. Each starts with its time (RFC 3339, UTC); a line without a time continues the previous
    /// line.
    pub lines: Vec<String>,
    /// Why the log is missing or incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

/// A validation to run.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewValidation {
    /// Validate or join tokens of the hosts to test with this host. Default: the nodes of this host's cluster.
    pub nodes: Vec<Secret>,
    /// Run only these tests and categories. Default: all.
    pub only: Vec<String>,
    /// Skip these tests and categories.
    pub skip: Vec<String>,
    /// Candidate LUNs for cluster disks. Existing cluster disks need not be listed.
    pub disks: Vec<DisksToTest>,
    /// CHAP credentials for the candidate LUNs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chap: Option<Chap>,
    /// Allow tests that reserve and write to LUNs. The data is restored afterwards, and LUNs in use are skipped.
    pub consent: bool,
    /// Accept a witness or SAN that runs on a node.
    pub accept_single_failure: bool,
}

/// LUNs to test on one portal.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DisksToTest {
    /// Portal address.
    pub portal: SocketAddr,
    /// Test only this target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Test only this LUN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lun: Option<u16>,
}

/// A validation that has started.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ValidationStarted {
    /// ID of the validation and of its report.
    pub id: u64,
}

/// How to wait for a validation.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ValidationQuery {
    /// Number of progress lines already received. The request waits for more lines, the end of the validation, or a
    /// timeout.
    #[serde(default)]
    pub after: usize,
}

/// Progress of a validation.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct ValidationView {
    /// New progress lines.
    pub progress: Vec<String>,
    /// Whether the validation has ended.
    pub done: bool,
    /// The final report, in the JSON format of `sanctum doctor`. Omitted while the validation runs, or if it was
    /// canceled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Value>,
}

/// A stored validation report.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ValidationEntry {
    /// Number.
    pub id: u64,
    /// Start time (RFC 3339).
    pub taken: String,
    /// Subject.
    pub title: String,
    /// The worst result.
    pub verdict: String,
}
