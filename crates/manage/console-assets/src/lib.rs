//! Looks up the web console's files. Each binary embeds them (see `embed`) and passes them on as [`Assets`].
//!
//! The sources are in `console/`. A binary built without Node.js has no console ([`Assets::is_built`], [`NOT_BUILT`])
//! and works otherwise. A development build reads the files from the checkout on each request.

#![forbid(unsafe_code)]

use std::borrow::Cow;

use rust_embed::EmbeddedFile;

/// Where a package of binaries of the dev profile has them. Optimized ones hold them and look nowhere.
#[cfg(debug_assertions)]
#[derive(rust_embed::Embed)]
#[folder = "/usr/share/sanctum/console"]
#[allow_missing = true]
struct Installed;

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

/// The console of a binary: a function that finds an embedded file by its name.
#[derive(Clone, Copy, Debug)]
pub struct Assets(pub fn(&str) -> Option<EmbeddedFile>);

impl Assets {
    fn find(self, name: &str) -> Option<EmbeddedFile> {
        let found = self.0(name);
        #[cfg(debug_assertions)]
        let found = found.or_else(|| Installed::get(name));
        found
    }

    /// The file of a path, compressed with gzip, if the console's build compressed it.
    #[must_use]
    pub fn packed(self, path: &str) -> Option<File> {
        let whole = self.file(path)?;
        let name = if path == "/" { "/index.html" } else { path };
        let content = self
            .find(format!("{name}.gz").trim_start_matches('/'))?
            .data;
        Some(File { content, ..whole })
    }

    /// Whether the console was built in.
    #[must_use]
    pub fn is_built(self) -> bool {
        self.find("index.html").is_some()
    }

    /// The file of a path such as `/assets/main.js`; `/` is the page itself.
    #[must_use]
    pub fn file(self, path: &str) -> Option<File> {
        let name = match path.trim_start_matches('/') {
            "" => "index.html",
            name => name,
        };
        let file = self.find(name)?;
        Some(File {
            kind: file.metadata.mimetype().to_owned(),
            content: file.data,
            lasting: name.starts_with("assets/"),
        })
    }
}
