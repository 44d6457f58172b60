//! A cluster's operations on pool disks. [`cluster::pool`] explains why they are safe against crashes.

#![forbid(unsafe_code)]

mod cleanup;
mod database;
mod disks;
mod ids;
pub mod limits;
mod monitor;
mod operation;
mod san;

pub use cleanup::clean_up;
pub use cluster::pool::Lock;
pub use database::{ask, choose, cluster_problem, free_name, refusal, volume_of};
pub use disks::{adopt, delete_orphan, grow};
pub use ids::new_uuid;
pub use monitor::{Monitor, view};
pub use operation::{NewDisk, Operation};
pub use san::{call, call_at};
