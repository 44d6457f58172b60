//! Requests for RBD devices and the gateway group.

use std::net::SocketAddr;
use std::path::PathBuf;

pub use san_config::limits::GATEWAY_PORT;
pub use san_config::{GatewayInfo, GroupInfo, OwnerInfo};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// How a host connects to Ceph. If the host has Ceph settings, omitted fields keep their values.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CephAccess {
    /// Absolute path of the Ceph configuration file on the host. Default: /etc/ceph/ceph.conf.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conf: Option<PathBuf>,
    /// Ceph user. Default: the only user in `keyring`, otherwise `admin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Contents of a keyring file, or the user's key alone. Default: the keyring that the configuration file names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyring: Option<Secret>,
}

/// A new or existing RBD image.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewRbd {
    /// Ceph pool of the image.
    pub pool: String,
    /// Image name. Default: the device name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Size of a new image in bytes. Omit it to use an existing image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Logical block size in bytes: 512 (default) or 4096.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub block_size: Option<u32>,
    /// Reject writes.
    #[serde(default)]
    pub read_only: bool,
    /// How this host connects to Ceph.
    #[serde(default)]
    pub ceph: CephAccess,
}

/// A gateway group to create, with this host as its first gateway.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewGatewayGroup {
    /// Addresses where this host listens for the other gateways. Default port: 3262.
    #[serde(deserialize_with = "user_text::de::sockets::<GATEWAY_PORT, _>")]
    #[schemars(with = "Vec<String>")]
    pub addresses: Vec<SocketAddr>,
    /// Name of this gateway. Default: the host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Pool for the group's membership and shared settings. Default: the pool of the first RBD device, or `rbd`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// How this host connects to Ceph.
    #[serde(default)]
    pub ceph: CephAccess,
}

/// A request to join a gateway group.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct JoinGatewayGroup {
    /// Join token from a gateway of the group, or the group's recovery key.
    pub token: Secret,
    /// Addresses where this host listens for the other gateways. Default port: 3262.
    #[serde(deserialize_with = "user_text::de::sockets::<GATEWAY_PORT, _>")]
    #[schemars(with = "Vec<String>")]
    pub addresses: Vec<SocketAddr>,
    /// Name of this gateway. The name of a gateway that is down replaces that gateway. Default: the host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// How this host connects to Ceph.
    #[serde(default)]
    pub ceph: CephAccess,
}

/// Changes to this gateway. Omitted fields are unchanged.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayChange {
    /// Addresses where this host listens for the other gateways. Default port: 3262.
    #[serde(default)]
    #[serde(deserialize_with = "user_text::de::sockets::<GATEWAY_PORT, _>")]
    #[schemars(with = "Vec<String>")]
    pub addresses: Vec<SocketAddr>,
    /// How this host connects to Ceph.
    #[serde(default)]
    pub ceph: CephAccess,
}

/// A request to leave the gateway group.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LeaveGatewayGroup {
    /// Leave even if Ceph is unreachable, or no other gateway can serve the RBD devices.
    #[serde(default)]
    pub force: bool,
}

/// A join token or the recovery key of a gateway group.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct GatewayToken {
    /// The token. A join token expires after one hour, or when a gateway is removed.
    pub token: Secret,
}

/// The gateway that should own an RBD device.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceOwner {
    /// Gateway name. Omit it to let the group choose the owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
}
