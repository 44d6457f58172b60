//! Settings and status of a Ceph gateway group.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::target::AccessState;

/// This host's Ceph cluster and gateway group. The `sanctum gateway` commands write these settings.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Ceph {
    /// Absolute path of the Ceph configuration file.
    pub conf: PathBuf,
    /// Ceph user, without the prefix `client.`.
    pub user: String,
    /// Name of the secret that holds the user's cephx key. Default: the keyring that the configuration file names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Pool that holds the group's membership and shared settings.
    pub pool: String,
    /// Random ID of the gateway group.
    pub group: String,
    /// Name of the group secret, which authenticates the gateways and encrypts the shared settings.
    pub secret: String,
    /// Name of this gateway, 1 to 64 letters, digits, `.`, `-` and `_`.
    pub name: String,
    /// Number of this gateway, 1 to 8. It is unique in the group and determines the portal group tags.
    pub number: u16,
    /// Addresses and ports where this gateway listens for the other gateways, at most 4. Default: none, for a single
    /// host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub addresses: Vec<SocketAddr>,
}

/// Status of the gateway group, as one gateway sees it.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct GroupInfo {
    /// ID of the group.
    pub group: String,
    /// Name of the gateway that reports this status.
    pub name: String,
    /// Why this gateway cannot use Ceph.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ceph_error: Option<String>,
    /// Duration of the last heartbeat write to Ceph, in microseconds.
    pub ceph_latency_us: u64,
    /// LUNs that this gateway has taken over since it started.
    pub takeovers: u64,
    /// SCSI commands that this gateway has forwarded since it started.
    pub forwarded_commands: u64,
    /// The gateways of the group.
    pub gateways: Vec<GatewayInfo>,
    /// The owner of each RBD device.
    pub luns: Vec<OwnerInfo>,
}

/// Status of a gateway.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct GatewayInfo {
    /// Gateway name.
    pub name: String,
    /// Gateway number, 1 to 8.
    pub number: u16,
    /// Whether the gateway is running and reaches Ceph.
    pub up: bool,
    /// Whether an administrator has drained the gateway.
    pub drained: bool,
    /// Whether the reporting gateway has a peer link to this gateway. True for the reporting gateway itself.
    pub linked: bool,
    /// Sanctum version.
    pub version: String,
    /// Addresses of the peer link.
    #[schemars(with = "Vec<String>")]
    pub addresses: Vec<SocketAddr>,
    /// Addresses of the iSCSI portals.
    #[schemars(with = "Vec<String>")]
    pub portals: Vec<SocketAddr>,
    /// URLs of the web console.
    pub management: Vec<String>,
    /// Number of LUNs that the gateway owns.
    pub luns: usize,
    /// Number of iSCSI sessions.
    pub sessions: usize,
}

/// Ownership of an RBD device.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct OwnerInfo {
    /// Device name.
    pub device: String,
    /// The gateway that owns the device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The gateway that should own the device while that gateway is up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred: Option<String>,
    /// Ownership epoch, which increases with each change of owner.
    pub epoch: u64,
    /// ALUA state of the paths through the reporting gateway.
    pub path: AccessState,
    /// Why the device cannot be served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
