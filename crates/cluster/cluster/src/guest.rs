//! Virtual machines while they run: what people ask of one, how it is, how it moves, and how its moves went.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::model::Millis;

/// An operation on a running VM. It does not change the requested state of the VM's role.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "ask", deny_unknown_fields)]
#[schemars(rename = "GuestAsk")]
pub enum Ask {
    /// Get the VM's status.
    Look,
    /// Pause the VM until it is resumed.
    Pause,
    /// Resume a paused VM.
    Resume,
    /// Reset the VM, like a hardware reset button.
    Reset,
    /// Press the ACPI power button. The guest decides how to react.
    PowerButton,
    /// Eject the medium from a CD-ROM drive. The guest has two seconds to release it.
    Eject {
        /// Number of the drive in the VM's definition.
        number: u8,
    },
    /// Insert the medium into a CD-ROM drive again.
    Insert {
        /// Number of the drive in the VM's definition.
        number: u8,
    },
}

/// How a VM is stopped.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestEnding")]
pub enum Ending {
    /// Save the VM's memory to its state disk, and resume from it at the next start. A VM without a state disk is shut
    /// down.
    #[default]
    Save,
    /// Shut the guest down. A guest that does not shut down within the stop timeout is powered off.
    ShutDown,
    /// Power the VM off immediately. Data that the guest has not written to disk is lost.
    SwitchOff,
}

impl Ending {
    /// What it is where nobody has said anything.
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde wants it so")]
    pub(crate) const fn is_usual(&self) -> bool {
        matches!(self, Self::Save)
    }
}

/// Run state of a VM.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestState")]
pub enum GuestState {
    /// The VM is running.
    Running,
    /// An administrator paused the VM.
    Paused,
    /// The VM is briefly suspended: it is migrating, a disk does not respond, or the guest has just shut down.
    Waits,
    /// The guest or QEMU has crashed.
    Failed,
}

/// Current status of a VM.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestView")]
pub struct Guest {
    /// Run state.
    pub state: GuestState,
    /// Whether the VM uses KVM. Without KVM, QEMU emulates the CPU, which is about ten times slower.
    pub accelerated: bool,
    /// QEMU version.
    pub qemu: String,
    /// Whether a client is connected to the serial console, which accepts one client at a time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub attended: bool,
    /// Information from the guest agent, if one is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inside: Option<Inside>,
    /// Progress of the current live migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// The path of each disk. Empty if the VM's node runs an earlier release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disk_paths: Vec<DiskPath>,
}

/// How the requests of a VM's disk leave QEMU.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct DiskPath {
    /// Number of the disk.
    pub disk: u8,
    /// The protocol.
    pub transport: Transport,
    /// Why the disk uses this protocol.
    pub why: String,
}

/// A protocol between QEMU and a disk.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "DiskTransport")]
pub enum Transport {
    /// Shared memory, to Sanctum's initiator.
    VhostUser,
    /// A socket, to Sanctum's initiator.
    Nbd,
    /// QEMU's own iSCSI initiator.
    Iscsi,
}

/// Information reported by the guest agent.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", default)]
#[schemars(rename = "GuestInside")]
pub struct Inside {
    /// Host name of the guest.
    pub name: String,
    /// Operating system of the guest.
    pub system: String,
    /// IP addresses of the guest, except loopback and link-local addresses.
    pub addresses: Vec<IpAddr>,
}

/// Phase of a live migration.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestMovePhase")]
pub enum Phase {
    /// The destination node is preparing.
    Preparing,
    /// Memory is being copied.
    Copying,
    /// The guest is switching over to the destination node.
    Switching,
}

/// Progress of a live migration.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestMove")]
pub struct Progress {
    /// Destination node.
    pub to: String,
    /// Current phase.
    pub phase: Phase,
    /// Elapsed time, in milliseconds.
    pub since: u64,
    /// Total memory to copy, in bytes.
    pub total: u64,
    /// Memory remaining, in bytes.
    pub left: u64,
    /// Bytes transferred. Can exceed the total, because pages that the guest changes are sent again.
    pub copied: u64,
    /// Transfer rate, in bytes per second.
    pub rate: u64,
    /// Estimated rate at which the guest dirties memory, in bytes per second.
    pub changes: u64,
    /// vCPU throttling by auto-converge, in percent.
    pub slowed: u8,
    /// Estimated time remaining, in milliseconds. Absent if the guest dirties memory faster than it is copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_in: Option<u64>,
}

/// Transfer options of a live migration. Source and destination use the same options.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
#[schemars(rename = "MoveWay")]
pub struct Way {
    /// Bandwidth limit, in bytes per second; 0 means no limit.
    pub rate: u64,
    /// Number of parallel connections (QEMU multifd). Post-copy always uses one.
    pub connections: u8,
    /// Encrypt the transfer with TLS, using a new key for each migration.
    pub encrypted: bool,
    /// Use XBZRLE: send only the differences of pages that change during the copy.
    pub differences: bool,
    /// Use auto-converge: throttle a guest that dirties memory faster than it is copied.
    pub slows_down: bool,
    /// Use post-copy: switch the guest over before all of its memory is copied. Only on request.
    pub post_copy: bool,
}

impl Default for Way {
    fn default() -> Self {
        Self {
            rate: 0,
            connections: 1,
            encrypted: true,
            differences: false,
            slows_down: true,
            post_copy: false,
        }
    }
}

impl Way {
    /// Members of an earlier release do not know it.
    pub(crate) fn is_usual(&self) -> bool {
        *self == Self::default()
    }

    /// The same for one move whose guest may change over before all its memory has.
    #[must_use]
    pub const fn with_post_copy(self) -> Self {
        Self {
            post_copy: true,
            ..self
        }
    }
}

/// Live migration settings of the cluster.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
#[schemars(rename = "MoveRules")]
pub struct Moves {
    /// Maximum number of concurrent migrations per node, incoming and outgoing together.
    pub at_once: u8,
    /// Maximum number of concurrent migrations in the cluster.
    pub in_all: u8,
    /// Transfer options. Post-copy cannot be enabled here; request it for a single migration.
    pub way: Way,
}

impl Default for Moves {
    fn default() -> Self {
        Self {
            at_once: 2,
            in_all: 8,
            way: Way::default(),
        }
    }
}

impl Moves {
    /// Members of the first release do not know them, and nobody can have changed them there.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A queued live migration.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestWaits")]
pub struct Waits {
    /// Requested destination node. Absent if any other node will do, because the owner is draining.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Why the migration has not started.
    pub why: String,
}

/// A finished live migration.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Journey {
    /// Name of the VM.
    pub role: String,
    /// Source node.
    pub from: String,
    /// Destination node.
    pub to: String,
    /// Time at which the migration ended.
    pub ended: Millis,
    /// Total duration, in milliseconds.
    pub took: u64,
    /// Bytes transferred.
    pub copied: u64,
    /// Subnet of the network that carried the migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// Downtime in milliseconds, as measured by the source QEMU. If QEMU cannot copy a running guest, this includes the
    /// whole copy. A paused VM has no downtime, blackout or pause values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stood: Option<u64>,
    /// Network blackout in milliseconds: the time until the source node learned that the guest runs on the destination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent: Option<u64>,
    /// Longest pause of the guest during the migration, including throttling, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled: Option<u64>,
    /// How far the guest's clock may be behind, in milliseconds, if no guest agent could set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<u64>,
    /// Why the migration failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
}
