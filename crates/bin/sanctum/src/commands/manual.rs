//! `sanctum manual`: man pages and the command reference, generated from the command definitions.

pub(crate) mod reference;

use std::path::PathBuf;

use clap::{Args, Command};

use crate::failure::Failure;
use crate::output;

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  sanctum manual /usr/local/share/man/man1\n  sanctum manual --markdown ."
)]
pub(crate) struct Manual {
    /// Directory to write to
    directory: PathBuf,
    /// Write the command reference as one Markdown file, cli.md, instead of man pages
    #[arg(long)]
    markdown: bool,
}

impl Manual {
    pub(crate) fn run(&self, command: Command) -> Result<(), Failure> {
        let directory = self.directory.display();
        let failed =
            |error| Failure::local(format!("cannot write the manual to {directory}"), &error);
        std::fs::create_dir_all(&self.directory).map_err(failed)?;
        if self.markdown {
            let file = self.directory.join("cli.md");
            std::fs::write(&file, reference::markdown(command)).map_err(failed)?;
            return output::text(&format!(
                "command reference written to {}\n",
                file.display()
            ));
        }
        clap_mangen::generate_to(command, &self.directory).map_err(failed)?;
        output::text(&format!("man pages written to {directory}\n"))
    }
}
