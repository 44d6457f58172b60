//! The types of a cluster's requests to the SAN of a pool. The crate `peer-api` lists the requests.

use scsi::epoch::Hex;
use serde::{Deserialize, Serialize};
use trust::Membership;

use crate::wire::DiskGranted;

/// Asks a SAN for one of its pools, with a token.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct PoolGrant {
    /// Name of the cluster.
    pub name: String,
    /// The SAN's certificate in the cluster.
    pub membership: Membership,
    /// First 16 bits of the cluster's reservation keys.
    pub tag: u16,
    /// The public key that verifies the cluster's calls, in Base64.
    pub key: String,
    /// Name of the pool on the SAN.
    pub pool: String,
}

/// A request with the cluster's signature.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SignedCall {
    /// Name of the pool on the SAN.
    pub pool: String,
    /// The request as JSON.
    pub request: String,
    /// Signature of [`Self::to_be_signed`].
    pub signature: Hex<64>,
}

impl SignedCall {
    /// The signed text. `route` is the last segment of the request's path.
    #[must_use]
    pub fn to_be_signed(cluster: &str, route: &str, pool: &str, request: &str) -> String {
        format!("sanctum pool call\n{cluster}\n{route}\n{pool}\n{request}")
    }
}

/// A volume to create.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NewVolume {
    /// Random ID of 32 hexadecimal digits.
    pub id: String,
    /// Name of the cluster disk, for the SAN's administrator.
    pub label: String,
    /// Size in bytes: a multiple of 512, and at least the size of the source.
    pub size: u64,
    /// Initial content.
    pub source: Source,
}

/// The initial content of a volume.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// Zeros.
    Blank,
    /// A copy of a volume of the same pool, which nothing writes to meanwhile.
    Volume {
        /// Volume ID.
        id: String,
        /// It belongs to a template, so Ceph makes an RBD clone. The quota would not count what a changing source keeps.
        #[serde(default)]
        template: bool,
    },
    /// An independent copy of a snapshot of a volume of the same pool. Release 30bc503b refuses this.
    Snapshot {
        /// Volume ID.
        id: String,
        /// Snapshot name.
        name: String,
    },
    /// A backup in one of the pool's repositories.
    Backup {
        /// Repository name.
        repository: String,
        /// Backup ID.
        id: String,
    },
}

/// The state of a creation of volumes.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Creation {
    /// Data is being copied; repeat the request.
    Copying {
        /// Bytes copied.
        done: u64,
        /// Bytes to copy.
        total: u64,
    },
    /// All volumes are durable and accept logins. The order is that of the request.
    Done(Vec<Granted>),
}

/// How nodes reach a volume.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Granted {
    /// LUN number.
    pub lun: u16,
    /// Size in bytes.
    pub size: u64,
    /// Target, identity, portals and accounts.
    pub disk: DiskGranted,
}

/// A pool as its SAN sees it. Sizes are in bytes.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Status {
    /// The quota.
    pub quota: Option<u64>,
    /// What counts against the quota.
    pub provisioned: u64,
    /// Free space of the underlying storage, if known.
    pub free: Option<u64>,
    /// Whether the pool is on Ceph.
    pub ceph: bool,
    /// Backup repositories that the cluster may use.
    pub repositories: Vec<String>,
    /// All volumes, including incomplete ones.
    pub volumes: Vec<VolumeStatus>,
}

/// A volume as its SAN sees it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct VolumeStatus {
    /// Volume ID.
    pub id: String,
    /// See [`NewVolume::label`].
    pub label: String,
    /// Size in bytes.
    pub size: u64,
    /// Allocated bytes, if known.
    pub allocated: Option<u64>,
    /// Whether the volume is permanently read-only.
    pub sealed: bool,
    /// Whether the SAN's settings have the volume. Otherwise only its image exists.
    pub served: bool,
}
