//! The part of the host agent that runs Ceph for the replicated storage.
//!
//! The agent stores the last layout that it received, so Ceph starts without the cluster. It decides nothing: the
//! leader sends each step (`storage_rules::request`).

#![forbid(unsafe_code)]

mod admin;
mod agent;
mod balance;
mod check;
mod daemons;
mod disks;
mod facts;
mod home;
mod keys;
mod limits;
mod monitors;
mod osds;
mod pool;
mod recover;
#[cfg(test)]
mod tests;
mod watch;

use std::path::{Path, PathBuf};

use api::{Problem, Result, problem};
pub use ceph::exit;

use crate::home::Home;

/// Turns an error into the problem "cannot `action`".
fn cannot<E: std::fmt::Display>(action: impl Into<String>) -> impl Fn(E) -> Problem {
    let action = action.into();
    move |error| problem!(Refused, "cannot {action}: {error}")
}

/// Starts the agent, with its files beside `data_dir`. Returns the handler of its requests.
pub fn start(data_dir: &Path) -> Box<host_agent::StorageHandler> {
    let agent = agent::Agent::start(Home(
        data_dir.with_file_name(storage_rules::request::DIRECTORY),
    ));
    Box::new(move |request, is_root| agent.serve(request, is_root))
}

/// Replaces this process with the Ceph daemon `name`.
pub fn become_daemon(directory: PathBuf, name: &str) -> Result<()> {
    daemons::become_daemon(&Home(directory), name)
}
