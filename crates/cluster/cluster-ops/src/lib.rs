//! A host's cluster membership, and the workflows that span several hosts.
//!
//! A workflow is a function of a [`ClusterHost`] and a [`Progress`]. It returns an [`Error`] if it cannot begin or
//! continue. A step that fails without ending the workflow is recorded in the progress, with advice.

#![forbid(unsafe_code)]

pub mod array_pool;
pub mod disk_witness;
pub mod disks;
mod error;
mod host;
pub mod lifecycle;
mod limits;
pub mod members;
mod networks;
pub mod nodes;
pub mod outcome;
pub mod pools;
mod progress;
pub mod restore;
pub mod site;
pub mod site_changes;
pub mod witness;

pub use error::Error;
pub use host::{ClusterHost, HostOptions};
pub use node::limits::SHUTDOWN_TIME_MAX;
pub use progress::{Checkpoint, Progress, Report, Step, StepError};
