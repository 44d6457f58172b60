//! Command lines of the compilers and test runners.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::junit::Report;
use crate::workspace::{cargo, target_dir};

/// Cargo with arguments that contain no spaces.
pub(super) fn cargo_with(words: &str) -> Command {
    let mut command = cargo();
    command.args(words.split(' '));
    command
}

/// Builds what the end-to-end tests run. For fewer packages Cargo would pick other features and compile again.
pub(crate) fn build() -> Command {
    cargo_with("build --locked --workspace --bins --examples")
}

/// Lints all targets. In `.ci/run`, Clippy is the compiler and warnings are errors, so building a target lints it.
pub(super) fn clippy() -> Command {
    let is = |name, value: &str| std::env::var_os(name).is_some_and(|set| set == value);
    if is("RUSTC_WORKSPACE_WRAPPER", "clippy-driver") && is("RUSTFLAGS", "-Dwarnings") {
        return cargo_with("build --locked --workspace --all-targets");
    }
    cargo_with("clippy --locked --workspace --all-targets -- -D warnings")
}

/// How many tests run at once, given the number for two processors: most wait more than they compute.
pub(super) fn workers(for_two: usize) -> String {
    const MAX: usize = 8;
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    MAX.min((processors * for_two).div_ceil(2)).to_string()
}

/// A module of the suites' Python, with arguments that contain no spaces.
pub(super) fn python_module(root: &Path, words: &str) -> Command {
    let mut command = Command::new(target_dir(root).join("python/bin/python3"));
    command.args(["-u", "-m"]).args(words.split(' '));
    // Without cached bytecode, every worker and helper process compiles the suites again.
    command.env_remove("PYTHONDONTWRITEBYTECODE");
    command
}

/// Runs the Rust tests that `filter` selects. The binaries must have been built.
pub(crate) fn nextest(root: &Path, filter: &str) -> (Command, Report) {
    let mut command = cargo_with("nextest run --locked --workspace -E");
    command.arg(filter).env("SANCTUM_TEST_PREBUILT", "1");
    command.args(["--test-threads", &workers(4)]);
    let report = Report::at(root.join("target/nextest/default/junit.xml"));
    (command, report)
}

/// Runs Python suites against the binaries of the dev profile.
pub(crate) fn pytest(root: &Path, suites: &[&str]) -> (Command, Report) {
    let target = target_dir(root);
    let path = target.join(format!("pytest-{}.xml", std::process::id()));
    let mut command = python_module(root, "pytest -v");
    command.args(suites.iter().map(|suite| format!("tests/{suite}")));
    command.arg(format!("--junitxml={}", path.display()));
    // Cases start xtask itself. Through Cargo they would wait for the builds that run beside them.
    command.env("SANCTUM_XTASK", target.join("debug/xtask"));
    (command, Report::at(path))
}

/// Checks the types of the files that ruff checks, except tests.
pub(super) fn mypy(root: &Path) -> Result<Command> {
    let mut list = python_module(root, "ruff check --show-files tests");
    let listed = list.current_dir(root).output().context("cannot run ruff")?;
    ensure!(listed.status.success(), "ruff cannot list its files");
    let listed = String::from_utf8_lossy(&listed.stdout);
    let is_source = |path: &&str| {
        let name = path.rsplit('/').next().unwrap_or_default();
        name.ends_with(".py") && !name.starts_with("test_") && name != "conftest.py"
    };
    let words = "mypy --strict --follow-imports=silent --explicit-package-bases";
    let mut command = python_module(root, words);
    command.env("MYPYPATH", root.join("tests"));
    command.env("MYPY_CACHE_DIR", target_dir(root).join("mypy"));
    command.args(listed.lines().filter(is_source));
    Ok(command)
}

/// Ansible's own modules are not in the tests' Python environment.
pub(super) fn mypy_of_ansible(root: &Path) -> Command {
    let words = "mypy --strict --explicit-package-bases --ignore-missing-imports integrations/ansible/plugins";
    let mut command = python_module(root, words);
    command.env("MYPYPATH", root.join("integrations/ansible"));
    command.env("MYPY_CACHE_DIR", target_dir(root).join("mypy-ansible"));
    command
}

/// The same command, using only idle processor time.
///
/// Linux may divide processor time between sessions first (autogroup), and every server under test has its own
/// session. So the command needs a session with the lowest weight, too. Killing our process group does not reach
/// that session, so `timeout` enforces the bound there.
pub(super) fn idle(command: &Command, bound: Duration) -> Command {
    const SCRIPT: &str = r#"echo 19 2>/dev/null >/proc/self/autogroup; exec chrt --idle 0 "$@""#;
    let mut idle = Command::new("setsid");
    idle.args(["--wait", "sh", "-c", SCRIPT, "sh"]);
    idle.args(["timeout", "--signal=KILL", &bound.as_secs().to_string()]);
    idle.arg(command.get_program()).args(command.get_args());
    let variables = command.get_envs();
    idle.envs(variables.filter_map(|(name, value)| Some((name, value?))));
    idle
}
