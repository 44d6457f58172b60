//! Settings changes as transactions: plan, stage, prepare, activate, commit. Start at [`Admin`].

#![forbid(unsafe_code)]

mod admin;
pub mod data_dir;
pub mod errors;
pub mod host_backup;
pub mod limits;
pub mod path_probe;
pub mod removals;
mod request;
mod secret_names;
pub mod shared;
pub mod warnings;

pub use admin::{
    Admin, AuditEntry, By, Changed, DiskClaim, Keys, NewSecrets, Parts, StopBounds, check,
    check_new, handed_over, new_key, testing,
};
pub use request::{Names, fields, fresh, named, unused};
pub use secret_names::{free_secret_name, unused_secret_name};
