//! `sanctum completions` and `sanctum manual`: what shells and `man` know of the command line, made of its definition.

use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;

use crate::failure::Failure;

/// Prints what a shell needs to complete commands
#[derive(Args, Debug)]
pub(crate) struct Completions {
    /// The shell; put what is printed where it looks, such as /etc/bash_completion.d/sanctum
    #[arg(value_enum)]
    shell: Shell,
}

/// Writes manual pages, one for each command
#[derive(Args, Debug)]
pub(crate) struct Manual {
    /// Where to, such as /usr/local/share/man/man1
    directory: PathBuf,
}

impl Completions {
    pub(crate) fn run(&self, mut command: Command) -> Result<(), Failure> {
        let mut text = Vec::new();
        clap_complete::generate(self.shell, &mut command, "sanctum", &mut text);
        // Whoever reads them with `head` has closed the pipe.
        crate::output::still_read(&String::from_utf8_lossy(&text)).map(drop)
    }
}

impl Manual {
    pub(crate) fn run(&self, command: Command) -> Result<(), Failure> {
        let failed = |error: std::io::Error| {
            Failure::local(
                format!("cannot write manual pages to {}", self.directory.display()),
                &error,
            )
        };
        std::fs::create_dir_all(&self.directory).map_err(failed)?;
        clap_mangen::generate_to(command, &self.directory).map_err(failed)?;
        println!("manual pages are in {}", self.directory.display());
        Ok(())
    }
}
