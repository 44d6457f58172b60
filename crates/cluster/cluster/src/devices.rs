//! Changes to the devices of a running VM. `DESIGN.md` of the crate `vm` explains the protocol.
//!
//! ```text
//! Begin → Applying ─ Commit → Committed ─ Finish → Done
//!                  └ Abort  → Undoing   ─ Finish → Failed
//! ```

mod edit;

use serde::{Deserialize, Serialize};

pub use self::edit::Edit;
use crate::Standing;
use crate::machine::Drive;
use crate::model::{Epoch, Role};

/// The current or last device change of a running VM.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceChange {
    /// Random ID, chosen by the requester.
    pub id: String,
    /// The placement whose QEMU is changed.
    pub placement: Epoch,
    /// An epoch of its own, under which a disk is attached.
    pub epoch: Epoch,
    /// The change.
    pub edit: Edit,
    /// The affected drive as it was before.
    pub old: Option<Drive>,
    /// Name of the disk resource for [`Edit::new_disk`].
    pub resource: String,
    /// A cluster disk that QEMU uses although the definition does not name it.
    pub reserved: Option<String>,
    /// The wanted definition before the change, until the change is committed or aborted.
    pub previous: Option<Box<Role>>,
    /// Current phase.
    pub phase: Phase,
    /// Bytes copied and bytes to copy, for a disk move.
    pub progress: (u64, u64),
}

/// Phase of a [`DeviceChange`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// The owner is changing QEMU. The running definition is still the old one.
    Applying,
    /// The running definition is the new one. The owner releases the old device.
    Committed,
    /// The change failed for this reason. The owner releases the new device.
    Undoing(String),
    /// QEMU matches the new definition.
    Done,
    /// The change failed for this reason, and QEMU matches the old definition.
    Failed(String),
}

/// A step of a [`DeviceChange`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Starts a change. A stopped VM is changed at once.
    Begin(Edit),
    /// Reports [`DeviceChange::progress`].
    Progress(u64, u64),
    /// Makes the change part of the running definition. For a disk move, only the new copy counts from here on.
    Commit,
    /// Gives the change up for this reason.
    Abort(String),
    /// The owner has cleaned up, or the placement has ended.
    Finish,
}

impl DeviceChange {
    /// Whether the change is still in progress.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        !matches!(self.phase, Phase::Done | Phase::Failed(_))
    }

    /// The disk resource that the owner has attached outside the running definition.
    #[must_use]
    pub fn extra_resource(&self) -> Option<&str> {
        match self.phase {
            Phase::Applying | Phase::Undoing(_) => {
                self.edit.new_disk().map(|_| self.resource.as_str())
            }
            Phase::Committed
                if !matches!(self.edit, Edit::GrowDisk { .. } | Edit::LimitDisk(..)) =>
            {
                self.old.as_ref().map(|old| old.on.as_str())
            }
            _ => None,
        }
    }
}

impl Standing {
    /// The device change in progress in the current placement.
    #[must_use]
    pub fn changing(&self) -> Option<&DeviceChange> {
        let (at, change) = self.at.as_ref().zip(self.device_change.as_deref())?;
        (change.is_active() && change.placement == at.epoch).then_some(change)
    }

    /// An unfinished device change whose placement has ended.
    pub(crate) fn abandoned_change(&self) -> Option<&DeviceChange> {
        let change = self.device_change.as_deref()?;
        (change.is_active() && self.changing().is_none()).then_some(change)
    }

    /// Whether a device change uses this cluster disk outside the definition.
    pub(crate) fn reserves(&self, disk: &str) -> bool {
        self.device_change
            .as_ref()
            .is_some_and(|change| change.reserved.as_deref() == Some(disk))
    }
}
