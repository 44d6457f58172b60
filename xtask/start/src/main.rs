//! The first step of `cargo xtask`: checks the prerequisites of `up`, then builds and runs xtask.
//!
//! This program compiles in a second, and xtask in half a minute. Cargo itself reports an old Rust or a missing C
//! compiler when it builds this program.

#![forbid(unsafe_code)]

use std::env;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use embed::inputs;

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    let has = |option| {
        arguments
            .iter()
            .any(|word| word.to_string_lossy().starts_with(option))
    };
    let builds = arguments.first().is_some_and(|task| task == "up")
        && !["--bin-dir", "--help", "-h"].into_iter().any(has);
    let root = Path::new(&env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default()).join("../..");
    if builds
        && !inputs::dist_is_current(&root)
        && let Some(problem) = inputs::node_problem()
    {
        eprintln!("xtask: {problem}. {}", inputs::NODE_ADVICE);
        return ExitCode::FAILURE;
    }
    let error = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["run", "--package", "xtask"])
        .args((!builds).then_some("--quiet"))
        .arg("--")
        .args(&arguments)
        .exec();
    eprintln!("xtask: cannot run cargo: {error}");
    ExitCode::FAILURE
}
