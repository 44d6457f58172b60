//! What the web console is built from, and the Node.js that builds it. `xtask` uses this too.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;
use std::{env, fs, io};

/// The oldest supported major version of Node.js.
const NODE: u32 = 26;

/// What to do about a [`node_problem`].
pub const NODE_ADVICE: &str = "Install Node.js from nodejs.org; Debian's own is too old.";

/// The console's source files and directories, relative to the workspace root.
pub(crate) const SOURCES: [&str; 8] = [
    "console/src",
    "console/public",
    "console/index.html",
    "console/package.json",
    "console/package-lock.json",
    "console/tsconfig.json",
    "console/vite.config.ts",
    // The API description, and the manual that the console bundles.
    "docs",
];

/// The workspace root, in the build script of a binary.
pub(crate) fn root() -> io::Result<PathBuf> {
    let package = env::var("CARGO_MANIFEST_DIR").map_err(io::Error::other)?;
    Ok(Path::new(&package).join("../../.."))
}

/// Makes Cargo run the build script again when `path` changes.
pub(crate) fn watch(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}

/// Why the installed Node.js cannot build the console, or `None` if it can.
pub fn node_problem() -> Option<String> {
    let needed = format!("the web console needs Node.js {NODE} or newer");
    let output = match Command::new("node").arg("--version").output() {
        Ok(output) => output,
        Err(error) => return Some(format!("cannot run node: {error}; {needed}")),
    };
    let text = String::from_utf8_lossy(&output.stdout);
    let too_old = version(&text).is_none_or(|found| found < NODE);
    if too_old {
        return Some(format!("Node.js {} is installed; {needed}", text.trim()));
    }
    let error = Command::new("npm").arg("--version").output().err()?;
    Some(format!("cannot run npm: {error}; {needed}, with npm"))
}

/// The major version in `v26.15.1`.
fn version(text: &str) -> Option<u32> {
    let (major, _) = text.trim().strip_prefix('v')?.split_once('.')?;
    major.parse().ok()
}

/// Whether `console/dist` exists and no source is newer.
pub fn dist_is_current(root: &Path) -> bool {
    let built = modified(&root.join("console/dist/index.html"));
    let sources = SOURCES.iter().filter_map(|name| newest(&root.join(name)));
    built.is_some() && built >= sources.max()
}

/// The modification time of a file, if the file exists.
pub fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().ok()?.modified().ok()
}

/// The latest modification time of a file or of the files in a directory. Generated files do not count.
fn newest(path: &Path) -> Option<SystemTime> {
    if path.ends_with("src/api/schema.ts") {
        return None;
    }
    let Ok(entries) = fs::read_dir(path) else {
        return modified(path);
    };
    let inside = entries.filter_map(|entry| newest(&entry.ok()?.path()));
    inside.max()
}

#[cfg(test)]
mod tests {
    use super::{NODE, version};

    #[test]
    fn reads_versions_of_node() {
        assert_eq!(version("v26.15.1\n"), Some(26));
        assert!(version("v24.11.0").is_some_and(|found| found < NODE));
        assert_eq!(version("command not found"), None);
    }
}
