//! Health checks and capacity.
//!
//! [`follow`] gathers facts, passes them to the check functions, debounces the findings and publishes a [`Snapshot`] in
//! the [`Monitor`]. An evaluation reads only memory. Disks, other hosts and `smartctl` are probed in the background,
//! and the evaluation uses their last results.

#![forbid(unsafe_code)]

mod capacity;
mod ceph;
mod certificates;
mod checks;
mod evaluator;
pub mod limits;
mod monitor;
mod mutes;
mod peers;
mod probe;
mod smart;
mod snapshot_usage;
mod tracker;
mod trend;

pub use certificates::check as certificate_expiry;
pub use checks::protection::{DeviceSnapshots, Protection};
pub use evaluator::{Sources, follow};
pub use monitor::{Monitor, Snapshot};
pub use mutes::Mutes;
pub use peers::{AlertRoute, HOST_REPORT, HostReport};
