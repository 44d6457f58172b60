//! The web console's files, built into the binary: who has the service has the console of the same version.
//!
//! The sources are in `console/`. `cargo xtask` builds them, and so does this crate's build script for a release build.
//! A binary built without Node.js has no console ([`is_there`], [`NOT_BUILT`]) and works otherwise. A development build
//! reads the files from the checkout on each request.

#![forbid(unsafe_code)]

use std::borrow::Cow;

use rust_embed::EmbeddedFile;

// Declares `Built`, the files that the build script chose.
include!(concat!(env!("OUT_DIR"), "/built.rs"));

/// Where a package of binaries of the dev profile has them. Optimized ones hold them and look nowhere.
#[cfg(debug_assertions)]
#[derive(rust_embed::Embed)]
#[folder = "/usr/share/sanctum/console"]
#[allow_missing = true]
struct Installed;

fn find(name: &str) -> Option<EmbeddedFile> {
    let found = Built::get(name);
    #[cfg(debug_assertions)]
    let found = found.or_else(|| Installed::get(name));
    found
}

/// Plain text that a build without the console shows in its place: what is missing, and how to get it.
pub const NOT_BUILT: &str = include_str!("not-built.txt");

/// What the page may do: load what came with it and talk to where it came from, nothing else. No script or style that
/// is written into a page runs.
pub const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
    font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// One file.
#[derive(Clone, Debug)]
pub struct File {
    /// What is in it.
    pub content: Cow<'static, [u8]>,
    /// Its media type.
    pub kind: String,
    /// Its name changes with its content, so that browsers can keep it.
    pub lasting: bool,
}

/// The file of a path, packed by gzip, where that was done when the console was built.
#[must_use]
pub fn packed(path: &str) -> Option<File> {
    let whole = file(path)?;
    let name = if path == "/" { "/index.html" } else { path };
    let content = find(format!("{name}.gz").trim_start_matches('/'))?.data;
    Some(File { content, ..whole })
}

/// Whether the console was built in.
#[must_use]
pub fn is_there() -> bool {
    find("index.html").is_some()
}

/// The file of a path such as `/assets/main.js`; `/` is the page itself.
#[must_use]
pub fn file(path: &str) -> Option<File> {
    let name = match path.trim_start_matches('/') {
        "" => "index.html",
        name => name,
    };
    let file = find(name)?;
    Some(File {
        kind: file.metadata.mimetype().to_owned(),
        content: file.data,
        lasting: name.starts_with("assets/"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_else_is_found() {
        for path in [
            "/../Cargo.toml",
            "/assets/../../package.json",
            "//etc/passwd",
            "/none",
        ] {
            assert!(file(path).is_none(), "{path}");
        }
        assert_eq!(file("/").is_some(), is_there());
    }
}
