//! `sanctumd`: the Sanctum service.
//!
//! Wires the floors together: settings, secrets and events from the data directory, the data path
//! (crate `target`), and the management API on a Unix socket and, for who signs in, on the network. Nothing about
//! iSCSI is decided here.
//!
//! ```text
//! data directory locked ─► settings, secrets, events ─► data path serves ─► socket open ─► ready
//!        one service            damaged: no start           a device that
//!        at a time              says line and way out       fails stops nothing
//! ```

#![forbid(unsafe_code)]

mod admin;
mod alerts;
mod attached;
mod branched;
mod certificate;
mod cli;
mod cluster;
mod data_dir;
mod door;
mod init;
mod journal;
mod limits;
mod listen;
mod metrics;
mod notices;
mod peer;
mod people;
mod performance;
mod reached;
mod repair;
mod run;
mod server;
mod socket;
mod tasks;
mod trouble;
mod watchdog;

use std::process::ExitCode;

use clap::Parser;

fn main() -> ExitCode {
    cli::Cli::parse().run()
}
