//! `/cluster/machines`: virtual machines. Each is a role of the cluster, and is started, stopped, moved and removed like
//! every other one; what is here is how it is while it runs, and a short way to make one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

mod creation;

pub use cluster::guest::{
    Ask, Ending, Guest, GuestState, Inside, Journey, Phase, Progress, Transport, Waits,
};
pub use cluster::inventory::{Labels, selected_tag};
pub use cluster::machine::{Bus, Card, DiskLimits, Drive, Firmware, Mac, Machine, NicModel};
pub use cluster::room::BASELINE;
pub use creation::{CLOUD_INIT_BYTES_MAX, CloudInit, NewVm, NewVmClone, Os, VmTemplate};

use crate::cluster::RoleText;

/// A snapshot to take of a VM.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewVmSnapshot {
    /// Snapshot name: 1 to 64 letters, digits, `-`, `_` and `.`. Spaces become `-`.
    #[serde(deserialize_with = "crate::snapshot::name")]
    pub name: String,
}

/// The timeout of a new VM in seconds: two minutes for a shutdown, plus the time to save its memory at 50 MiB/s.
#[must_use]
pub fn default_timeout(machine: &Machine) -> u32 {
    let saved = machine.memory_on.as_ref().map_or(0, |_| machine.memory);
    (120 + saved / 50).min(cluster::limits::PATIENCE_MAX)
}

/// The subprotocol of a WebSocket to a machine: each message is a piece of what goes to its screen by VNC (RFC 6143), or over its
/// serial line, and back.
pub const PIECES: &str = "binary";

/// A virtual machine.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct MachineView {
    /// Name of the VM and of its role.
    pub role: String,
    /// State: `online`, `paused`, `offline`, `starting`, `stopping`, `partly` or `failed`.
    pub state: String,
    /// Why the role is not online. Omitted if a user stopped it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Owner node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Epoch, which increases with each start and migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u32>,
    /// Destination node of the migration in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_to: Option<String>,
    /// Source node of a post-copy migration in progress. The VM depends on this node until its memory is transferred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows_from: Option<String>,
    /// What a queued migration is waiting for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<Waits>,
    /// Hardware.
    pub machine: Machine,
    /// Hardware from the next start, if the definition has changed since the last start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Machine>,
    /// Names of the cluster disks, in the order of the VM's disks.
    pub disks: Vec<String>,
    /// The other nodes, and whether the VM can migrate to them. Returned only for a single VM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub places: Vec<MachinePlace>,
    /// Runtime status. Returned only for a single VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest: Option<Guest>,
    /// Why the runtime status of a running VM is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untold: Option<String>,
    /// Why the VM's memory was not saved at its last stop. Returned only for a single VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub save_error: Option<String>,
    /// True if the VM is saved and resumes at its next start, otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<bool>,
    /// Notes and tags.
    #[serde(flatten)]
    pub labels: Labels,
    /// What changes at the next start. Returned only for a single VM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<PendingVmChange>,
}

/// A setting that differs between a running or saved VM and its definition.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct PendingVmChange {
    /// The setting or device, such as `memory` or `NIC 0`.
    pub setting: String,
    /// The value in effect.
    pub now: String,
    /// The value from the next start.
    pub next: String,
}

/// The new name of a VM.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RenameVm {
    /// An unused name.
    pub name: String,
}

/// A change to the notes and tags of a VM.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct LabelVm {
    /// Replace the notes.
    pub notes: Option<String>,
    /// Tags to add: letters, digits, `-`, `_` and `.`. Letter case does not matter.
    pub add_tags: Vec<String>,
    /// Tags to remove.
    pub remove_tags: Vec<String>,
}

/// A possible destination of a VM.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct MachinePlace {
    /// Node name.
    pub node: String,
    /// Why the node cannot run the VM now. Omitted if it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// How to stop a VM.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct EndMachine {
    /// Stop method.
    pub ending: Ending,
    /// Action after the VM has stopped.
    pub next: Then,
    /// Destination node for `elsewhere`. Default: the best other node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// Action after a VM has stopped.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestThen")]
pub enum Then {
    /// Leave the VM off.
    #[default]
    Off,
    /// Restart the VM, on the same node if possible.
    Again,
    /// Start the VM on another node, or resume it there from its saved state.
    Elsewhere,
}

/// A VM to create. Its UUID and any omitted MAC addresses are generated.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewMachine {
    /// Name of the VM and of its role.
    pub name: String,
    /// Number of vCPUs.
    #[serde(default = "processors")]
    pub processors: u16,
    /// Memory in MiB.
    #[serde(default = "memory")]
    pub memory: u32,
    /// Cluster disks that no other role uses. The VM boots from the first bootable disk.
    #[serde(default)]
    pub disks: Vec<String>,
    /// Devices to boot from first: `disk`, `cdrom` or `nic`, each optionally with a number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub boot: Vec<String>,
    /// UUID that the guest sees. Default: the VM's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bios_uuid: Option<String>,
    /// Bus type of the disks.
    #[serde(default)]
    pub bus: Bus,
    /// Cluster disks to attach as CD-ROM drives, such as installation images.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub optical: Vec<String>,
    /// NICs.
    #[serde(default)]
    pub cards: Vec<NewCard>,
    /// Firmware.
    #[serde(default)]
    pub firmware: Firmware,
    /// EFI disk: the cluster disk that stores the UEFI variables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variables: Option<String>,
    /// State disk: the cluster disk that stores the memory of a saved VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_on: Option<String>,
    /// Whether the VM has a graphical console with keyboard and pointer.
    #[serde(default = "yes")]
    pub screen: bool,
    /// Start the VM's clock at the node's local time, as Windows expects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local_time: bool,
    /// CPU model. Default: a model that all nodes support.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// Versioned machine type. Default: a type that all nodes support.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Other settings of the role, such as possible owners and start order.
    #[serde(default)]
    pub role: RoleText,
    /// Create it without starting it.
    #[serde(default)]
    pub offline: bool,
}

/// A NIC to create.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewCard {
    /// Bridge to connect to. It must have the same name on all nodes.
    pub bridge: String,
    /// MAC address. Default: a generated, unique address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub address: Option<Mac>,
    /// Emulated device. Default: `e1000e` with a Windows preset, otherwise `virtio`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<NicModel>,
    /// VLAN tag, 1 to 4094.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vlan: Option<u16>,
    /// Leave the cable unplugged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disconnected: bool,
}

/// Processors of a machine of which nothing is said.
pub const PROCESSORS: u16 = 2;
/// Memory of one, in MiB.
pub const MEMORY: u32 = 2048;

const fn processors() -> u16 {
    PROCESSORS
}

const fn memory() -> u32 {
    MEMORY
}

const fn yes() -> bool {
    true
}
