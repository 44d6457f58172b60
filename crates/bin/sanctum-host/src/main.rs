//! `sanctum-host`: the root agent of a host. It serves `host_agent` and `storage_agent`.

#![forbid(unsafe_code)]

use std::path::PathBuf;

use clap::Parser;

/// The Sanctum host agent
#[derive(Debug, Parser)]
#[command(name = "sanctum-host", version)]
enum Command {
    /// Serve the other services of this host
    Run {
        /// Data directory, beside those of the services
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Socket for the services
        #[arg(long, value_name = "PATH")]
        socket: PathBuf,
    },
    /// Become a Ceph daemon (internal: started by the agent or its units)
    #[command(hide = true)]
    Daemon { directory: PathBuf, name: String },
}

fn run() -> Result<(), String> {
    match Command::parse() {
        Command::Run { data_dir, socket } => {
            let ready = || {
                let handler = storage_agent::start(&data_dir);
                _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
                handler
            };
            host_agent::serve(&data_dir, &socket, ready)
                .map_err(|error| format!("cannot start the host agent: {error}"))
        }
        Command::Daemon { directory, name } => {
            storage_agent::become_daemon(directory, &name).map_err(|problem| problem.what)
        }
    }
}

fn main() {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .init();
    let result = run().inspect_err(|error| eprintln!("error: {error}"));
    storage_agent::exit(result.is_err().into())
}
