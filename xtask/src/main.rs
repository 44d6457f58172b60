//! `cargo xtask`: the one build driver. Builds, runs and tests Sanctum.
//!
//! Everything a person or CI does with the project goes through here: `up` starts it, `test` runs
//! the test stages, `verify` reads only, `fix` repairs, `fuzz`, `bench` and `prove` take
//! longer.

#![forbid(unsafe_code)]

mod apt;
mod bench;
mod build;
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
mod secure_boot;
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
    /// Builds Sanctum, starts a SAN on loopback, and prints how to connect
    Up(service::Up),
    /// Stops the service that `up` started
    Down(service::Down),
    /// Runs a demonstration on this machine
    #[command(subcommand)]
    Demo(demo::Demo),
    /// Runs the tests; ends with a table and `N passed, N failed, N skipped`
    Test(test::Test),
    /// Runs the long tests and writes a report to target/reports
    Prove(prove::Prove),
    /// Benchmarks Sanctum against other programs and writes a report to target/reports
    Bench(bench::Bench),
    /// Builds the Debian packages; fails if the packaged sanctumd exceeds 60 MB
    Package(package::Package),
    /// Creates the Secure Boot template for a service that was built from source
    SecureBoot {
        /// The directory that contains sanctumd
        directory: PathBuf,
    },
    /// Fuzzes one target, or all of them in turn
    Fuzz(fuzz::Fuzz),
    /// Checks without changing anything: formatting, lints, repository rules
    Verify,
    /// Formats the code, applies lint fixes and regenerates the references
    Fix,
    /// Checks only the repository rules
    Tidy,
    /// Counts the requirements of RFC 7143 and SPC-4 that are implemented and tested
    Requirements,
    /// Installs the Debian packages that the tests need (root)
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
        Task::SecureBoot { directory } => {
            secure_boot::write_template(&root, &directory).map(|()| true)
        }
        Task::Fuzz(fuzz) => fuzz.run(&root),
        Task::Verify => test::Test::verify().run(&root),
        Task::Fix => workspace::fix(&root),
        Task::Tidy => tidy::run(&root),
        Task::Requirements => requirements::run(&root),
        Task::Packages => packages::install(&[]).map(|()| true),
    }
}
