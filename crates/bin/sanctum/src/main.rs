//! `sanctum`: manages a Sanctum service from the command line.
//!
//! Every command is one or a few requests on the service's Unix socket, or to another host (crate `api`); nothing
//! is decided here. The exception is `sanctum setup`, which has no service to talk to yet: it asks its
//! questions, then lets `sanctumd init` make the data directory.

#![forbid(unsafe_code)]

mod cli;
mod commands;
mod failure;
mod hosts;
mod input;
mod limits;
mod output;
mod progress;
mod prompt;
mod unit;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use user_text::size;

use crate::cli::Cli;
use crate::failure::Failure;

/// Lets every flag with listed values take them in any letter case.
fn ignoring_case(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| {
        let takes_values = arg.get_action().takes_values();
        arg.ignore_case(takes_values)
    });
    command.mut_subcommands(ignoring_case)
}

fn main() -> ExitCode {
    let matches = ignoring_case(Cli::command()).get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let format = cli.output;
    match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprint!("{}", failure.render(format, output::color()));
            failure.exit.into()
        }
    }
}

fn run(cli: Cli) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::local("cannot start", &error))?;
    runtime.block_on(Box::pin(cli.run()))
}
