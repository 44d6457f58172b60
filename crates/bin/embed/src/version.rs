//! The text of `--version`.

use std::io;
use std::path::Path;
use std::process::Command;

use crate::inputs::{root, watch};

/// Sets the compiler's variable `SANCTUM_VERSION` to the version and the commit, such as `0.2.0 (30bc503b)`.
///
/// # Errors
/// The caller is not a build script.
pub fn version() -> io::Result<()> {
    watch(Path::new("build.rs"));
    let commit = commit(&root()?);
    let commit = commit.as_deref().unwrap_or("unknown commit");
    println!(
        "cargo::rustc-env=SANCTUM_VERSION={} ({commit})",
        env!("CARGO_PKG_VERSION")
    );
    Ok(())
}

fn commit(root: &Path) -> Option<String> {
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        // Without `--git-dir`, a copy of the sources inside another repository would get that repository's commit.
        git.args(["--git-dir=.git", "rev-parse"]).args(arguments);
        let output = git.current_dir(root).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    let branch = git(&["--symbolic-full-name", "HEAD"])?;
    for name in ["HEAD", "logs/HEAD", &branch, "reftable"] {
        let path = root.join(git(&["--git-path", name])?);
        if path.exists() {
            watch(&path);
        }
    }
    git(&["--short=8", "HEAD"])
}
