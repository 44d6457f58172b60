//! A text that a person changes in an editor.

use std::io::{self, Write};
use std::process::Command;

use api::{Code, Problem};
use tempfile::NamedTempFile;

use crate::failure::Failure;
use crate::prompt;
use crate::{input, limits};

/// The editor where neither VISUAL nor EDITOR names one.
const EDITOR: &str = "vi";

/// The text, in a file of its own that goes with it.
pub(super) struct Draft {
    before: String,
    file: NamedTempFile,
}

fn unusable(error: &io::Error) -> Failure {
    Failure::local("cannot write the temporary file for the editor", error)
}

impl Draft {
    /// Refused where there is no terminal for an editor.
    pub(super) fn new(text: String) -> Result<Self, Failure> {
        if !prompt::interactive() {
            let what = "cannot open an editor without a terminal";
            return Err(Failure::usage(what, "pass the definition with --file FILE"));
        }
        let mut named = tempfile::Builder::new();
        let file = named.prefix("role-").suffix(".toml").tempfile();
        let mut file = file.map_err(|error| unusable(&error))?;
        file.write_all(text.as_bytes())
            .map_err(|error| unusable(&error))?;
        Ok(Self { before: text, file })
    }

    /// What it is once the editor has ended; `None` where it is as in the beginning.
    pub(super) fn edited(&self) -> Result<Option<String>, Failure> {
        self.edit()?;
        // By its name: editors put another file in its place.
        let text = input::text(self.file.path(), limits::ROLE_BYTES_MAX)?;
        Ok((text != self.before).then_some(text))
    }

    fn edit(&self) -> Result<(), Failure> {
        let named = ["VISUAL", "EDITOR"]
            .into_iter()
            .filter_map(|name| std::env::var(name).ok())
            .find(|editor| !editor.trim().is_empty());
        let editor = named.unwrap_or_else(|| EDITOR.to_owned());
        // Editors are named with flags, too: `code --wait`.
        let mut words = editor.split_whitespace();
        let status = Command::new(words.next().unwrap_or(EDITOR))
            .args(words)
            .arg(self.file.path())
            .status();
        let status = status.map_err(|error| {
            let mut failure = Failure::local(format!("cannot run the editor {editor}"), &error);
            let next = "set EDITOR to an installed editor, or use --file FILE";
            next.clone_into(&mut failure.problem.next_step);
            failure
        })?;
        if status.success() {
            return Ok(());
        }
        let what = format!("editor {editor} failed ({status}); nothing was changed");
        Err(Problem::new(Code::Cancelled, what).into())
    }
}
