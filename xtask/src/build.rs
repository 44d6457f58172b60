//! Builds the programs for `up`, `demo`, `package` and `bench`.

use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::console;
use crate::workspace::{cargo, target_dir};

/// The programs that users run.
pub(crate) const PROGRAMS: [&str; 4] = ["sanctum", "sanctumd", "sanctum-backup", "sanctum-host"];

/// Builds the programs that the tests use. Returns their directory.
pub(crate) fn development(root: &Path) -> Result<PathBuf> {
    // The example makes Cargo pick the features that tests have: nothing is compiled twice.
    let mut arguments = vec!["--workspace", "--example", "lun"];
    arguments.extend(PROGRAMS.iter().flat_map(|name| ["--bin", name]));
    build(root, &arguments, "debug")
}

/// Builds the programs that users run, with `more` as further arguments for Cargo. Returns their directory.
pub(crate) fn release(root: &Path, more: &[&str]) -> Result<PathBuf> {
    let mut arguments = vec!["--release", "--bins"];
    arguments.extend(PROGRAMS.iter().flat_map(|name| ["-p", name]));
    arguments.extend(more);
    build(root, &arguments, "release")
}

/// Cargo's arguments for the packaged build: link-time optimization, and optimization for size of the crates that the
/// release profile leaves unoptimized. A second profile would repeat that list.
pub(crate) fn optimize_for_packages(root: &Path) -> Result<Vec<String>> {
    let option = |name: &String| {
        // Link-time optimization runs at the level of the program's own crate, also for the data paths.
        let level = if PROGRAMS.contains(&name.as_str()) {
            "3"
        } else {
            "\"z\""
        };
        format!("--config=profile.release.package.\"{name}\".opt-level={level}")
    };
    let mut arguments: Vec<_> = unoptimized(root)?.iter().map(option).collect();
    arguments.push("--config=profile.release.lto=\"fat\"".to_owned());
    Ok(arguments)
}

fn unoptimized(root: &Path) -> Result<Vec<String>> {
    let text =
        std::fs::read_to_string(root.join("Cargo.toml")).context("cannot read Cargo.toml")?;
    let manifest: toml::Table = text.parse().context("cannot parse Cargo.toml")?;
    let crates = manifest["profile"]["release"]["package"]
        .as_table()
        .into_iter()
        .flatten();
    let lowered = crates.filter(|(_, settings)| settings.get("opt-level").is_some());
    Ok(lowered.map(|(name, _)| name.clone()).collect())
}

fn build(root: &Path, arguments: &[&str], directory: &str) -> Result<PathBuf> {
    println!("[1/2] Building the web console and downloading crates");
    std::thread::scope(|scope| {
        let console = scope.spawn(|| console::build(root));
        // If this fails, the build reports the crates that it lacks.
        let _ = run(
            root,
            cargo().args(["fetch", "--locked", "--quiet", "--target", "host-tuple"]),
        );
        console.join().unwrap_or_else(|panic| resume_unwind(panic))
    })?;
    println!("[2/2] Compiling");
    run(root, cargo().args(["build", "--locked"]).args(arguments))?;
    Ok(root.join(target_dir(root)).join(directory))
}

/// Runs Cargo on this terminal, so that it shows its progress bar and gets Ctrl-C. There is no time limit.
fn run(root: &Path, cargo: &mut Command) -> Result<()> {
    let status = cargo
        .current_dir(root)
        .status()
        .context("cannot run cargo")?;
    ensure!(status.success(), "the build failed ({status})");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_paths_are_fully_optimized() {
        let root = crate::workspace::root();
        let unoptimized = unoptimized(&root).unwrap();
        assert!(unoptimized.iter().any(|name| name == "server"));
        let others = [
            "attach",
            "backup-jobs",
            "boxed",
            "export",
            "initiator",
            "ring",
            "sanctum-backup",
            "vm-image",
        ];
        // These crates have only configuration and status types.
        for name in unoptimized
            .into_iter()
            .filter(|name| !name.ends_with("-config"))
        {
            let is_in = |folder| root.join(folder).join(&name).exists();
            assert!(
                !is_in("crates/san") && !is_in("crates/branch") && !others.contains(&name.as_str()),
                "{name} is on a data path"
            );
        }
    }
}
