//! Prints the settings reference; `cargo xtask fix` writes it to `docs/reference/settings.md`.

#![forbid(unsafe_code)]

use std::io::Write;

fn main() -> std::io::Result<()> {
    std::io::stdout().write_all(settings::reference().as_bytes())
}
