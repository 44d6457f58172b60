//! The web console: built into `console/dist` before the service is, which takes it along; and what its tests run on.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use embed::inputs;

use crate::process;
use crate::workspace::target_dir;

const BOUND: Duration = Duration::from_secs(900);
const SYSTEM_PYTHON: &str = "/usr/bin/python3";

/// Builds the console where it is older than what it is made of.
///
/// # Errors
/// There is no Node.js that can, or the build failed.
pub(crate) fn build(root: &Path) -> Result<()> {
    if inputs::dist_is_current(root) {
        return Ok(());
    }
    install(root)?;
    npm(&root.join("console"), &["run", "build"])
}

/// Installs what the console's tools and tests need, as its lock file has it.
///
/// # Errors
/// As [`build`].
pub(crate) fn install(root: &Path) -> Result<()> {
    if let Some(problem) = inputs::node_problem() {
        bail!("{problem}. {}", inputs::NODE_ADVICE);
    }
    let console = root.join("console");
    let installed = inputs::modified(&console.join("node_modules/.package-lock.json"));
    if installed.is_some() && installed >= inputs::modified(&console.join("package-lock.json")) {
        return Ok(());
    }
    npm(
        &console,
        &["ci", "--include=dev", "--no-audit", "--no-fund"],
    )
}

/// There is no limit on the total time: npm itself gives up on a download that stalls (`fetch-timeout`).
fn npm(console: &Path, words: &[&str]) -> Result<()> {
    let mut command = Command::new("npm");
    command.args(words).current_dir(console);
    if !command.status().context("cannot run npm")?.success() {
        bail!("`npm {}` failed in console/", words.join(" "));
    }
    Ok(())
}

/// A Python with the packages of `tests/requirements.txt`, for the suites.
///
/// # Errors
/// As [`python_with`].
pub(crate) fn python(root: &Path) -> Result<PathBuf> {
    python_with(root, "python", "tests/requirements.txt")
}

/// A Python below the target directory with the packages of a list, which are installed for it once.
///
/// # Errors
/// They cannot be installed.
pub(crate) fn python_with(root: &Path, name: &str, list: &str) -> Result<PathBuf> {
    let place = target_dir(root).join(name);
    let wanted =
        fs::read_to_string(root.join(list)).with_context(|| format!("cannot read {list}"))?;
    let note = place.join("requirements.txt");
    let program = place.join("bin/python3");
    if fs::read_to_string(&note).is_ok_and(|installed| installed == wanted) {
        return Ok(program);
    }
    // The distribution's Python is the tested one, and is faster than a build by pyenv.
    let mut probe = Command::new(SYSTEM_PYTHON);
    let probed = probe
        .args([
            "-c",
            "import ensurepip, sys; assert sys.version_info >= (3, 11)",
        ])
        .output();
    let usable = probed.is_ok_and(|output| output.status.success());
    let mut make = Command::new(if usable { SYSTEM_PYTHON } else { "python3" });
    make.args(["-m", "venv", "--clear"]).arg(&place);
    let mut fill = Command::new(&program);
    fill.args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "-r",
    ]);
    fill.arg(root.join(list));
    for mut command in [make, fill] {
        if !process::run(&mut command, BOUND, |line| println!("{line}"))?.success() {
            bail!("the Python packages of {list} cannot be installed");
        }
    }
    fs::write(&note, wanted).with_context(|| format!("cannot write {}", note.display()))?;
    Ok(program)
}
