//! Runs backup, restore, verify and prune jobs in the backup worker, `sanctum-backup`.
//!
//! [`Jobs::begin`] waits in a repository's queue and returns a [`Job`], which has the repository to itself. Each
//! operation of a job starts one worker process. Listings do not wait in the queue.
//!
//! The repository is the record of its backups: the worker finds the parent backup there, and with it the base
//! checkpoint. This host stores the last results, the known backups and any damage. [`Job::expire`] and the health
//! checks depend on them.

#![forbid(unsafe_code)]

mod backup;
mod browse;
pub mod catalog;
mod configuration;
mod details;
mod directory;
mod expiry;
mod integrity;
mod limits;
mod maintenance;
mod queue;
mod restore;
mod results;
pub mod sets;
mod worker;

pub use backup::VmDisk;
pub use browse::BackupDisk;
pub use configuration::is_configuration;
pub use queue::{Job, Jobs, repository};
pub use restore::Restore;
