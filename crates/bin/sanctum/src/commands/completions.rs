//! `sanctum completions`: shell completion.
//!
//! The scripts for bash, zsh and fish run `SANCTUM_COMPLETE=SHELL sanctum LINE` with the line up to the cursor, and
//! offer the lines that it prints. clap's own scripts are not used: in bash, they split an IQN at its colon.

mod objects;

use std::ffi::OsString;

use clap::Args;
use clap_complete::{CompletionCandidate, Shell};
use user_text::shell;

use crate::failure::Failure;
use crate::{cli, output};

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    sanctum completions bash > /etc/bash_completion.d/sanctum\n  \
    sanctum completions fish > ~/.config/fish/completions/sanctum.fish")]
pub(crate) struct Completions {
    /// The shell; bash, zsh and fish also complete object names from the running service
    #[arg(value_enum)]
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match self.shell {
            Shell::Bash => output::text(include_str!("completions/sanctum.bash")),
            Shell::Zsh => output::text(include_str!("completions/sanctum.zsh")),
            Shell::Fish => output::text(include_str!("completions/sanctum.fish")),
            other => {
                let mut script = Vec::new();
                clap_complete::generate(other, &mut cli::command(), "sanctum", &mut script);
                output::text(&String::from_utf8_lossy(&script))
            }
        }
    }
}

/// Prints the candidates if a completion script started this process. Returns whether one did.
pub(crate) fn answer_shell() -> bool {
    let Ok(Ok(shell)) = std::env::var("SANCTUM_COMPLETE").map(|name| name.parse::<Shell>()) else {
        return false;
    };
    let mut arguments = std::env::args_os().skip(1);
    let mut next = || {
        arguments
            .next()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    };
    let (line, replaced) = (next(), next());
    // The added character makes a word of an empty position after a space.
    let mut words = shell::words(&format!("{line}x"));
    let typed = words.last_mut().map(|word| {
        word.pop();
        word.clone()
    });
    let typed = typed.unwrap_or_default();
    let mut text = String::new();
    for candidate in candidates(&words) {
        let value = candidate.get_value().to_string_lossy();
        // Options are offered only after a dash, so that they do not bury the names.
        if value.contains(char::is_control) || (value.starts_with('-') && !typed.starts_with('-')) {
            continue;
        }
        let help = candidate.get_help().map(ToString::to_string);
        let help = help.as_deref().and_then(|help| help.lines().next());
        let escaped = || value.replace('\\', r"\\").replace(':', r"\:");
        text += &match (shell, help) {
            (Shell::Bash, _) => for_bash(&value, &line, &typed, &replaced),
            (Shell::Zsh, Some(help)) => format!("{}:{help}", escaped()),
            (Shell::Zsh, None) => escaped(),
            (_, help) => format!("{value}\t{}", help.unwrap_or_default()),
        };
        text.push('\n');
    }
    // Completion stays silent if the shell has stopped reading.
    let _ = output::text(&text);
    true
}

/// The candidates for the last word.
fn candidates(words: &[String]) -> Vec<CompletionCandidate> {
    let mut command = objects::attach(cli::command(), words);
    let directory = std::env::current_dir().ok();
    let (index, words) = (
        words.len().saturating_sub(1),
        words.iter().map(OsString::from),
    );
    clap_complete::engine::complete(&mut command, words.collect(), index, directory.as_deref())
        .unwrap_or_default()
}

/// Bash replaces only the end of the `typed` word, after a `:`, `=` or opening quote, and inserts the text unquoted.
fn for_bash(value: &str, line: &str, typed: &str, replaced: &str) -> String {
    let kept = typed.strip_suffix(replaced).unwrap_or_default();
    let is_quoted = line
        .strip_suffix(replaced)
        .is_some_and(|before| before.ends_with(['"', '\'']));
    let mut text = String::new();
    for c in value.strip_prefix(kept).unwrap_or(value).chars() {
        if !is_quoted && c.is_ascii() && !shell::is_plain(c) && c != '~' {
            text.push('\\');
        }
        text.push(c);
    }
    text
}
