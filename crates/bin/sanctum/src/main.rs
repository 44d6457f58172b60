//! `sanctum`: manages a Sanctum service from the command line.
//!
//! Every command is one or a few requests on the service's Unix socket, or to another host (crate `api`); nothing
//! is decided here. The exception is `sanctum setup`, which has no service to talk to yet: it asks its
//! questions, then lets `sanctumd init` make the data directory.

#![forbid(unsafe_code)]

mod cli;
mod commands;
mod destination;
mod end_time;
mod failure;
mod hosts;
mod input;
mod limits;
mod output;
mod progress;
mod prompt;

mod unit;

use std::process::ExitCode;

use user_text::size;

use crate::cli::Cli;
use crate::failure::Failure;

fn main() -> ExitCode {
    if commands::completions::answer_shell() {
        return ExitCode::SUCCESS;
    }
    let cli = Cli::from_words(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let format = cli.global.output;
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
        .map_err(|error| Failure::local("cannot start the async runtime", &error))?;
    runtime.block_on(Box::pin(cli.run()))
}
