//! The device properties in a backup's manifest.

use san_config::ReservationsBy;
use san_config::snapshot::SnapshotLabels;
use serde::{Deserialize, Serialize};

/// What a restore needs besides the data. The manifest's version covers this format. Give new fields a default.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Details {
    pub(crate) block_size: u32,
    pub(crate) physical_blocks: bool,
    pub(crate) spc3: bool,
    pub(crate) reservations_by: ReservationsBy,
    pub(crate) serial: String,
    /// Whether the device was encrypted at rest.
    pub(crate) encrypted: bool,
    /// The devices that were backed up together, including this one.
    pub(crate) group: Vec<String>,
    /// The consistency and VM definition of the snapshot.
    pub(crate) snapshot: SnapshotLabels,
}
