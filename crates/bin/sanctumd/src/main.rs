//! `sanctumd`: the Sanctum service.
//!
//! This crate only wires the others together: it opens the data directory, starts the services that the host's role
//! needs (`services`, `cluster_ops`), and serves the management API (`server`).
//!
//! ```text
//! data directory locked ─► settings, secrets, events ─► data path serves ─► socket open ─► ready
//!        one service            damaged: no start           a device that
//!        at a time              says line and way out       fails stops nothing
//! ```

#![forbid(unsafe_code)]

mod cli;
mod init;
mod limits;
mod log_filter;
mod pool_server;
mod reclaim;
mod repair;
mod run;
mod watchdog;

use clap::Parser;

fn main() {
    // Returning would run the static destructors of librados while its threads still run.
    server::exit(cli::Cli::parse().run())
}
