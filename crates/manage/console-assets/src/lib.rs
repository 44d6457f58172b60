//! Looks up the web console's files. Each binary embeds them (see `embed`) and passes them on as [`Assets`].
//!
//! The sources are in `console/`. A binary built without Node.js has no console ([`Assets::is_built`], [`NOT_BUILT`])
//! and works otherwise. A development build reads the files from the checkout on each request.

#![forbid(unsafe_code)]

use std::borrow::Cow;
use std::io::Read as _;

use flate2::bufread::GzDecoder;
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

impl File {
    fn new(name: &str, content: Cow<'static, [u8]>) -> Self {
        let kind = mime_guess::from_path(name).first_or_octet_stream();
        Self {
            content,
            kind: kind.to_string(),
            lasting: name.starts_with("assets/"),
        }
    }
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
        let name = name_of(path);
        Some(File::new(name, self.find(&format!("{name}.gz"))?.data))
    }

    /// Whether the console was built in.
    #[must_use]
    pub fn is_built(self) -> bool {
        self.find("index.html").is_some()
    }

    /// The file of a path such as `/assets/main.js`; `/` is the page itself.
    #[must_use]
    pub fn file(self, path: &str) -> Option<File> {
        let name = name_of(path);
        if let Some(file) = self.find(name) {
            return Some(File::new(name, file.data));
        }
        // Scripts and styles are stored only compressed.
        let packed = self.packed(path)?.content;
        let mut content = Vec::new();
        GzDecoder::new(&*packed).read_to_end(&mut content).ok()?;
        Some(File::new(name, content.into()))
    }
}

fn name_of(path: &str) -> &str {
    match path.trim_start_matches('/') {
        "" => "index.html",
        name => name,
    }
}
