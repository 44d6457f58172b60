//! Build script steps that put the commit and the web console into a binary.
//!
//! Only the binaries run them, so a new commit or an edit of the console or the manual rebuilds no library.

#![forbid(unsafe_code)]

mod console;
pub mod inputs;
mod version;

pub use console::console;
pub use version::version;
