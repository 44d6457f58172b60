//! `cargo xtask`: the one build driver. Builds, runs, tests and proves Sanctum.
//!
//! Everything a person or CI does with the project goes through here: `up` starts it, `test` runs
//! the test stages, `verify` reads only, `fix` repairs, `fuzz`, `bench` and `prove` take
//! longer.

#![forbid(unsafe_code)]

mod bench;
mod clock;
mod console;
mod demo;
mod found;
mod fuzz;
mod install;
mod package;
mod packages;
mod previous;
mod process;
mod prove;
mod requirements;
mod service;
mod suite;
mod test;
mod tidy;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Builds, runs, tests and proves Sanctum.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Builds everything, starts the service with a usable default, prints how to go on
    Up(service::Up),
    /// Stops the service that `up` started
    Down(service::Down),
    /// Shows on this machine what Sanctum does
    #[command(subcommand)]
    Demo(demo::Demo),
    /// Runs the tests; ends with a table and `N passed, N failed, N skipped`
    Test(test::Test),
    /// Proves the long promises and writes dated figures under docs/proofs
    Prove(prove::Prove),
    /// Measures Sanctum beside other programs and writes the page with the figures
    #[command(subcommand)]
    Bench(bench::Bench),
    /// Makes Debian's packages of the service and of the command line
    Package(package::Package),
    /// Fuzzes one target, or all of them in turn
    Fuzz(fuzz::Fuzz),
    /// Checks without changing anything: formatting, lints, house rules
    Verify,
    /// Repairs what can be repaired by itself: formatting and machine-applicable lints
    Fix,
    /// The house rules alone
    Tidy,
    /// What RFC 7143 and SPC-4 ask for: how much is kept, tested, left out
    Requirements,
    /// Installs the Debian packages that the foreign suites need (root)
    Packages,
}

fn main() -> ExitCode {
    match run(Arguments::parse().task) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a task; `false` means that it ran and something failed.
fn run(task: Task) -> Result<bool> {
    workspace::check_toolchain()?;
    let root: PathBuf = workspace::root();
    match task {
        Task::Up(up) => up.run(&root),
        Task::Down(down) => down.run(&root),
        Task::Demo(demo) => demo.run(&root),
        Task::Test(test) => test.run(&root),
        Task::Prove(prove) => prove.run(&root),
        Task::Bench(bench) => bench.run(&root),
        Task::Package(package) => package.run(&root),
        Task::Fuzz(fuzz) => fuzz.run(&root),
        Task::Verify => test::Test::verify().run(&root),
        Task::Fix => workspace::fix(&root),
        Task::Tidy => tidy::run(&root),
        Task::Requirements => requirements::run(&root),
        Task::Packages => packages::install(&[]).map(|()| true),
    }
}
