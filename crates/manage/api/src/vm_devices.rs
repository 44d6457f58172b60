//! Changes to the disks, NICs and CD-ROM drives of a running or stopped VM.

use cluster::machine::Bus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A disk to add to a VM.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct AddVmDisk {
    /// Name of the cluster disk. Without `size`, the disk must exist and be unused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    /// Create a disk of this many bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Pool of the new disk. Default: the cluster's only pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Bus. A running VM accepts only `virtio`. Default for a stopped VM: `sata` if all of its disks use that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus: Option<Bus>,
}

/// The new size of a VM's pool disk.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ResizeVmDisk {
    /// Size in bytes. A disk cannot shrink.
    pub size: u64,
}

/// I/O limits for a VM's disk. Omitted fields keep their values, and 0 removes a limit.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitVmDisk {
    /// Reads and writes per second.
    pub iops: Option<u64>,
    /// Bytes read and written per second.
    pub bandwidth: Option<u64>,
}

/// The destination of a VM's disk.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MoveVmDisk {
    /// Destination pool.
    pub pool: String,
    /// Keep the old copy as an unused cluster disk. It is always kept if it has snapshots or is not in a pool.
    #[serde(default)]
    pub keep_source: bool,
    /// Limit for the copy of a running VM's disk, in bytes per second. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<u64>,
}

/// The network of a NIC. Omitted fields keep their values.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetVmNic {
    /// Bridge to connect to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bridge: Option<String>,
    /// VLAN tag, 1 to 4094. 0 removes the tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vlan: Option<u16>,
    /// Whether the cable is unplugged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disconnected: Option<bool>,
}

/// The disc of a CD-ROM drive.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SetVmCdrom {
    /// Number of the drive. Default: the VM's only CD-ROM drive. A stopped VM gets the drive if it lacks it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u8>,
    /// Cluster disk with the ISO image. If omitted, the drive is emptied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
}
