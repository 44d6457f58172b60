//! Installs the programs that test stages need.

use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::commands::cargo_with;
use crate::workspace::target_dir;
use crate::{console, packages, process};

const NEXTEST_VERSION: &str = "0.9.155";
const DENY_VERSION: &str = "0.19.0";
/// Programs that Debian 12 lacks, by their directory in `target`. Its rclone has no S3 server.
const CONDA: [(&str, &[&str]); 3] = [
    ("backup-peers", &["rclone=1.73.3", "restic=0.18.1"]),
    ("powershell", &["powershell=7.6.6"]),
    ("minio", &["minio-server=2025.01.20.14.49.07"]),
];
const INSTALL_TIME_MAX: Duration = Duration::from_mins(30);

/// What a stage needs besides Rust.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Need {
    Debian,
    Python,
    Console,
    Nextest,
    CargoDeny,
}

/// Installs what is missing.
pub(super) fn install(root: &Path, needs: &[Need], debian: bool) -> Result<()> {
    // First, because the others may use these packages.
    if debian && needs.contains(&Need::Debian) {
        packages::install(&[])?;
        install_conda_programs(root);
    }
    let one = |need| match need {
        Need::Debian => Ok(()),
        Need::Python => console::python(root).map(drop),
        Need::Console => console::build(root).and_then(|()| console::install(root)),
        Need::Nextest => install_nextest(),
        Need::CargoDeny => install_cargo_deny(root),
    };
    let needs: std::collections::BTreeSet<_> = needs.iter().copied().collect();
    std::thread::scope(|scope| {
        let spawn = |need| scope.spawn(move || one(need));
        let threads: Vec<_> = needs.into_iter().map(spawn).collect();
        let mut ended = threads.into_iter().map(|thread| thread.join());
        ended.try_for_each(|result| result.unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Where cargo-deny is installed.
pub(super) fn cargo_deny(root: &Path) -> PathBuf {
    deny_prefix(root).join("bin/cargo-deny")
}

fn deny_prefix(root: &Path) -> PathBuf {
    target_dir(root).join(format!("cargo-deny-{DENY_VERSION}"))
}

fn install_nextest() -> Result<()> {
    let asked = cargo_with("nextest --version").output();
    if asked.is_ok_and(|output| output.status.success()) {
        return Ok(());
    }
    let mut command = cargo_with("install --locked cargo-nextest --version");
    let installed = succeeds(command.arg(NEXTEST_VERSION));
    ensure!(installed, "cannot install cargo-nextest {NEXTEST_VERSION}");
    Ok(())
}

/// Takes conda-forge's build where micromamba is installed: compiling it takes minutes.
fn install_cargo_deny(root: &Path) -> Result<()> {
    let mut conda = conda_create(&deny_prefix(root));
    conda.arg(format!("cargo-deny={DENY_VERSION}"));
    let mut compile = cargo_with("install --locked cargo-deny --version");
    compile.args([DENY_VERSION, "--root"]);
    compile.arg(deny_prefix(root));
    let installed = cargo_deny(root).exists() || succeeds(&mut conda) || succeeds(&mut compile);
    ensure!(installed, "cannot install cargo-deny {DENY_VERSION}");
    Ok(())
}

/// Without micromamba, the tests that need these programs are skipped.
fn install_conda_programs(root: &Path) {
    for (directory, packages) in CONDA {
        let prefix = target_dir(root).join(directory);
        if !prefix.join("bin").exists() && !succeeds(conda_create(&prefix).args(packages)) {
            println!("cannot install {} with micromamba", packages.join(" and "));
        }
    }
}

fn conda_create(prefix: &Path) -> Command {
    let mut conda = Command::new("micromamba");
    conda.args(["create", "--quiet", "--yes", "--override-channels"]);
    conda.args(["--channel", "conda-forge", "--prefix"]);
    conda.arg(prefix);
    conda
}

fn succeeds(command: &mut Command) -> bool {
    let ended = process::run(command, INSTALL_TIME_MAX, |line| println!("{line}"));
    ended.is_ok_and(process::Ended::success)
}
