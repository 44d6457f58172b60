//! Chooses the directory that the web console is served from, and builds the console for a release build.
//!
//! A development build reads `console/dist` at run time and never runs npm. A release build embeds `console/dist`
//! if that is current. Otherwise, as in `cargo install --git`, it builds a copy of the sources in `OUT_DIR`.
//! If that is not possible, it warns and embeds nothing.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

use crate::inputs::{self, watch};

/// How many of npm's last lines of output a warning shows.
const NPM_LINES: usize = 15;

/// Writes `OUT_DIR/console.rs`: an expression of type `console_assets::Assets`.
///
/// # Errors
/// The caller is not a build script, or the file cannot be written.
pub fn console() -> io::Result<()> {
    let root = inputs::root()?;
    let out = PathBuf::from(env::var("OUT_DIR").map_err(io::Error::other)?);
    let folder = if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        release_folder(&root, &out)
    } else {
        root.join("console/dist")
    };
    // The derive macro takes its folder only as a literal.
    let code = format!(
        "{{ #[derive(rust_embed::Embed)] #[folder = {folder:?}] #[allow_missing = true] struct Built; \
         console_assets::Assets(Built::get) }}"
    );
    fs::write(out.join("console.rs"), code)
}

/// The directory to embed. It does not exist if the console cannot be built.
fn release_folder(root: &Path, out: &Path) -> PathBuf {
    for source in inputs::SOURCES {
        watch(&root.join(source));
    }
    let dist = root.join("console/dist");
    if inputs::dist_is_current(root) {
        watch(&dist);
        return dist;
    }
    build(root, &out.join("copy")).unwrap_or_else(|error| {
        // A copy of the source tree may have lost the files' times.
        if dist.join("index.html").exists() {
            println!("cargo::warning=cannot build the web console: {error}");
            println!("cargo::warning=using console/dist, which is older than its sources");
            watch(&dist);
            return dist;
        }
        let advice = include_str!("../../../manage/console-assets/src/not-built.txt");
        for line in format!("cannot build the web console: {error}\n{advice}").lines() {
            println!("cargo::warning={line}");
        }
        // Cargo reruns a script that watches a missing path, so the next build tries again.
        let missing = out.join("missing");
        watch(&missing);
        missing
    })
}

/// Builds the console in `copy`, because npm writes next to the sources. Returns the directory of the result.
fn build(root: &Path, copy: &Path) -> io::Result<PathBuf> {
    if let Some(problem) = inputs::node_problem() {
        return Err(io::Error::other(problem));
    }
    if copy.exists() {
        fs::remove_dir_all(copy)?;
    }
    for source in inputs::SOURCES {
        copy_tree(&root.join(source), &copy.join(source))?;
    }
    let console = copy.join("console");
    // The build tools are development dependencies, which npm omits if NODE_ENV is "production".
    npm(
        &console,
        &["ci", "--include=dev", "--no-audit", "--no-fund"],
    )?;
    npm(&console, &["run", "build"])?;
    fs::remove_dir_all(console.join("node_modules"))?;
    Ok(console.join("dist"))
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_tree(&from.join(&name), &to.join(&name))?;
        }
        return Ok(());
    }
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::copy(from, to).map(drop)
}

fn npm(directory: &Path, arguments: &[&str]) -> io::Result<()> {
    let mut command = Command::new("npm");
    let output = command.args(arguments).current_dir(directory).output();
    let output = output.map_err(|error| io::Error::other(format!("cannot run npm: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    let last = lines[lines.len().saturating_sub(NPM_LINES)..].join("\n");
    let name = arguments.join(" ");
    Err(io::Error::other(format!("`npm {name}` failed:\n{last}")))
}
