//! Operations that every host has: shared accounts, validation, the tasks of other nodes and views of the cluster.

#![forbid(unsafe_code)]

pub mod accounts;
pub mod cluster_tasks;
pub mod cluster_view;
pub mod creation;
mod errors;
pub mod host_setup;
mod limits;
pub mod nfs;
pub mod pacer;
pub mod records;
pub mod site;
mod state;
pub mod validator;

pub use errors::cluster_problem;
pub use state::HostOps;
