//! The build before this one: hosts of a cluster are not upgraded at once.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::process;
use crate::workspace::{cargo, target_dir};

/// Where its programs are, if they are there already.
const VARIABLE: &str = "SANCTUM_PREVIOUS";

/// The first release, which has no tag.
const FIRST_RELEASE: &str = "f598dde";

const GATEWAY_RELEASE: &str = "30bc503b";

/// What a host runs. The first release has only the first two.
const PROGRAMS: [&str; 3] = ["sanctumd", "sanctum", "sanctum-backup"];

const BUILD_BOUND: Duration = Duration::from_secs(3600);

/// A directory with its programs, called like its commit. They are built at the first time, which takes as long as on a
/// clean clone.
///
/// # Errors
/// There is no commit before this one, or it does not build.
pub(crate) fn programs(root: &Path) -> Result<PathBuf> {
    programs_of(root, || commit(root))
}

/// Like [`programs`], for the first release with Ceph gateways.
pub(crate) fn gateway_programs(root: &Path) -> Result<PathBuf> {
    programs_of(root, || Ok(GATEWAY_RELEASE.to_owned()))
}

fn programs_of(root: &Path, commit: impl FnOnce() -> Result<String>) -> Result<PathBuf> {
    if let Some(given) = std::env::var_os(VARIABLE) {
        return Ok(given.into());
    }
    let all = target_dir(root).join("previous");
    let commit = commit()?;
    let place = all.join(&commit);
    if place.exists() {
        return Ok(place);
    }
    let (tree, built) = (all.join("tree"), all.join("target"));
    let tree_name = tree.to_string_lossy();
    // One that broke off may have left a tree.
    let _ = git(root, &["worktree", "remove", "--force", &tree_name]);
    git(root, &["worktree", "add", "--detach", &tree_name, &commit])?;
    let mut programs = PROGRAMS.to_vec();
    if !tree.join("crates/bin/sanctum-backup").exists() {
        programs.pop();
    }
    let made = build(&tree, &built, &programs)
        .and_then(|()| keep(&built.join("debug"), &place, &programs));
    git(root, &["worktree", "remove", "--force", &tree_name])?;
    made?;
    // Gigabytes that only the programs were wanted of.
    fs::remove_dir_all(&built).with_context(|| format!("cannot remove {}", built.display()))?;
    Ok(place)
}

/// The last tagged release before this commit, or else the first release.
fn commit(root: &Path) -> Result<String> {
    let tag = git(root, &["describe", "--tags", "--abbrev=0", "HEAD^"]);
    let commit = match tag {
        Ok(tag) => git(
            root,
            &["rev-parse", "--short", &format!("{tag}^{{commit}}")],
        )?,
        Err(_) => git(root, &["rev-parse", "--verify", "--short", FIRST_RELEASE]).with_context(|| {
            format!("this clone has no earlier release; set {VARIABLE} to a directory with its programs")
        })?,
    };
    Ok(commit)
}

fn build(tree: &Path, built: &Path, programs: &[&str]) -> Result<()> {
    let mut build = cargo();
    build.args(["build", "--locked", "--bins"]);
    build.args(programs.iter().flat_map(|name| ["-p", name]));
    build.env("CARGO_TARGET_DIR", built);
    let ended = process::run(build.current_dir(tree), BUILD_BOUND, |line| {
        println!("{line}");
    })?;
    if !ended.success() {
        bail!("the build before this one cannot be made");
    }
    Ok(())
}

/// Puts the programs to their place: all of them, or none.
fn keep(built: &Path, place: &Path, programs: &[&str]) -> Result<()> {
    let part = place.with_extension("part");
    fs::create_dir_all(&part).with_context(|| format!("cannot make {}", part.display()))?;
    for name in programs {
        let from = built.join(name);
        fs::copy(&from, part.join(name))
            .with_context(|| format!("cannot copy {}", from.display()))?;
    }
    fs::rename(&part, place).with_context(|| format!("cannot make {}", place.display()))
}

/// What Git says.
fn git(root: &Path, words: &[&str]) -> Result<String> {
    let output = Command::new("git").args(words).current_dir(root).output();
    let output = output.context("cannot run git")?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("git {}: {}", words.join(" "), said.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A repository with a commit for each file that is written.
    fn repository(files: &[&str]) -> PathBuf {
        let name = format!("xtask-previous-{}-{}", std::process::id(), files.len());
        let root = std::env::temp_dir().join(name);
        fs::create_dir_all(&root).unwrap();
        git(&root, &["init", "--quiet"]).unwrap();
        for file in files {
            fs::write(root.join(file), file).unwrap();
            git(&root, &["add", "."]).unwrap();
            commit_all(&root, file);
        }
        root
    }

    fn commit_all(root: &Path, text: &str) {
        let who = ["-c", "user.name=x", "-c", "user.email=x@example.invalid"];
        let what = [
            "-c",
            "commit.gpgsign=false",
            "commit",
            "--quiet",
            "-m",
            text,
        ];
        git(root, &[who.as_slice(), &what].concat()).unwrap();
    }

    #[test]
    fn the_last_release_is_the_build_before() {
        let root = repository(&["a", "b", "c", "d"]);
        let named = |name: &str| git(&root, &["rev-parse", "--short", name]).unwrap();
        git(&root, &["branch", FIRST_RELEASE, "HEAD~2"]).unwrap();
        assert_eq!(commit(&root).unwrap(), named("HEAD~2"));
        git(&root, &["tag", "v1", "HEAD~3"]).unwrap();
        // This commit's own release is none before it.
        git(&root, &["tag", "v2"]).unwrap();
        assert_eq!(commit(&root).unwrap(), named("HEAD~3"));
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn a_first_commit_has_no_build_before_it() {
        let root = repository(&["a"]);
        assert!(commit(&root).is_err());
        fs::remove_dir_all(&root).unwrap();
    }
}
