//! Questions on a terminal, and secrets that are typed or piped in.
//!
//! A secret is never a command-line argument: those are seen by every user of the host and kept in
//! shell histories.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::path::Path;

use api::Secret;
use clap::Args;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::failure::Failure;
use crate::{input, limits};

/// Whether a person can be asked.
pub(crate) fn interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks until `parse` takes the answer; an empty answer means `default`.
pub(crate) fn ask<T>(
    question: &str,
    default: &str,
    mut parse: impl FnMut(&str) -> Result<T, String>,
) -> Result<T, Failure> {
    for _ in 0..limits::QUESTION_TRIES {
        eprint!("{question} [{default}]: ");
        let answer = typed(limits::ANSWER_BYTES_MAX)?;
        let answer = if answer.trim().is_empty() {
            default
        } else {
            answer.trim()
        };
        match parse(answer) {
            Ok(value) => return Ok(value),
            Err(reason) => eprintln!("  {reason}"),
        }
    }
    Err(Failure::usage(
        format!("no valid answer to `{question}`"),
        "pass the values as options instead; see --help",
    ))
}

/// Asks for a yes or a no; no answer is a no.
pub(crate) fn yes_or_no(question: &str) -> Result<bool, Failure> {
    ask(
        &format!("{question} (yes or no)"),
        "no",
        |answer| match answer {
            "yes" | "y" => Ok(true),
            "no" | "n" => Ok(false),
            _ => Err("enter yes or no".to_owned()),
        },
    )
}

/// Of a command that is not easily undone: it says what it would do, and asks.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Consent {
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

impl Consent {
    /// Whether `what` may be done. Where nobody can be asked, it has to be said beforehand.
    pub(crate) fn given(self, what: &str, question: &str) -> Result<bool, Failure> {
        if self.yes {
            return Ok(true);
        }
        if !interactive() {
            return Err(Failure::usage(
                "cannot ask for confirmation without a terminal; nothing was changed",
                "add --yes to confirm",
            ));
        }
        eprintln!("{}\n", what.trim_end());
        yes_or_no(question)
    }

    /// Asks on a terminal. Without one the answer is yes, because scripts use these commands without `--yes`.
    pub(crate) fn unless_declined(self, what: &str, question: &str) -> Result<bool, Failure> {
        Ok(!interactive() || self.given(what, question)?)
    }
}

/// Reads a secret from standard input: its first line, without the line's end.
pub(crate) fn secret_from_stdin() -> Result<Secret, Failure> {
    secret_from_file(Path::new("-"))
}

fn first_line_of_stdin() -> Result<Secret, Failure> {
    let secret = typed(limits::SECRET_BYTES_MAX)?;
    if secret.is_empty() {
        return Err(Failure::usage(
            "no secret on standard input",
            "pipe the secret in as one line",
        ));
    }
    Ok(Secret::new(secret))
}

/// Reads a secret from a file: its first line, without the line's end. `-` is standard input.
pub(crate) fn secret_from_file(file: &Path) -> Result<Secret, Failure> {
    first_line(file).inspect(|secret| warn_of_blanks(secret.expose()))
}

/// As [`secret_from_file`], without the warning about surrounding spaces.
pub(crate) fn first_line(file: &Path) -> Result<Secret, Failure> {
    if file == Path::new("-") {
        return first_line_of_stdin();
    }
    let from = file.display().to_string();
    let opened = File::open(file)
        .map_err(|error| Failure::local(format!("cannot read the secret from {from}"), &error))?;
    let secret = line(BufReader::new(opened), &from, limits::SECRET_BYTES_MAX)?;
    if secret.is_empty() {
        return Err(Failure::usage(
            format!("the first line of {from} is empty"),
            "write the secret on the first line of the file",
        ));
    }
    Ok(Secret::new(secret))
}

/// The CHAP secret of a user: from a file where one is given, else asked for. `flag` names the file.
pub(crate) fn chap_secret(user: &str, file: Option<&Path>, flag: &str) -> Result<Secret, Failure> {
    secret(&format!("CHAP secret of {user}"), file, flag)
}

/// A secret: from a file where one is given, else asked for. `flag` names the file.
pub(crate) fn secret(what: &str, file: Option<&Path>, flag: &str) -> Result<Secret, Failure> {
    match file {
        Some(file) => secret_from_file(file),
        None if interactive() => hidden_once(what),
        None => Err(Failure::usage(
            format!("cannot prompt for the {what} without a terminal"),
            format!("store it in a file that only you can read, and pass {flag} FILE"),
        )),
    }
}

/// Asks for a secret once, without showing it.
pub(crate) fn hidden_once(what: &str) -> Result<Secret, Failure> {
    hidden(&format!("{what}: "))
}

/// Asks for a secret twice, without showing it.
pub(crate) fn hidden_twice(what: &str) -> Result<Secret, Failure> {
    let first = hidden(&format!("{what}: "))?;
    let second = hidden("Retype to confirm: ")?;
    if first.expose() != second.expose() {
        return Err(Failure::usage(
            "the two entries do not match",
            "run the command again",
        ));
    }
    Ok(first)
}

fn hidden(question: &str) -> Result<Secret, Failure> {
    let failure = |error: &io::Error| Failure::local("cannot prompt on this terminal", error);
    // Echo goes off first: input that arrives before that is shown and then discarded.
    let _echo = Changed::silent().map_err(|error| failure(&error))?;
    eprint!("{question}");
    io::stderr().flush().map_err(|error| failure(&error))?;
    let secret = typed(limits::SECRET_BYTES_MAX);
    Ok(Secret::new(secret?))
}

/// The terminal works otherwise while this lives, and as before after that.
pub(crate) struct Changed(Termios);

impl Changed {
    /// It does not show what is typed.
    fn silent() -> io::Result<Self> {
        Self::begin(|modes| {
            modes.local_modes.remove(LocalModes::ECHO);
            modes.local_modes.insert(LocalModes::ECHONL);
        })
    }

    /// Each key comes as it is pressed, and means nothing to this machine; what is written is not changed, either.
    pub(crate) fn raw() -> io::Result<Self> {
        Self::begin(Termios::make_raw)
    }

    fn begin(change: impl FnOnce(&mut Termios)) -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut after = before.clone();
        change(&mut after);
        tcsetattr(io::stdin(), OptionalActions::Flush, &after)?;
        Ok(Self(before))
    }
}

impl Drop for Changed {
    fn drop(&mut self) {
        // The process is about to go on or end; a terminal that is gone needs nothing.
        let _ = tcsetattr(io::stdin(), OptionalActions::Flush, &self.0);
    }
}

/// `echo secret > file` in cmd.exe writes a trailing blank. It is kept, because stored secrets may have one.
fn warn_of_blanks(secret: &str) {
    if user_text::trim(secret) != secret {
        eprintln!(
            "warning: the secret begins or ends with a space or an invisible character, which is part of the secret"
        );
    }
}

fn typed(most: u64) -> Result<String, Failure> {
    line(io::stdin().lock(), "standard input", most)
}

/// The first line, without its end; of `most` bytes at most, its end included.
fn line(source: impl BufRead, from: &str, most: u64) -> Result<String, Failure> {
    user_text::read_line(source, most)
        .map_err(|error| input::unreadable(&format!("the first line of {from}"), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_is_the_first_line_whole_or_not_at_all() {
        let place = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            let file = place.path().join("secret");
            std::fs::write(&file, text).unwrap();
            secret_from_file(&file).map(|secret| secret.expose().to_owned())
        };
        for text in [
            "a b ",
            "a b \n",
            "\u{feff}a b \r\n",
            "a b \r\n",
            "a b \nsomething else\n",
        ] {
            assert_eq!(read(text).unwrap(), "a b ", "{text:?}");
        }
        let long = "x".repeat(usize::try_from(limits::SECRET_BYTES_MAX).unwrap() + 1);
        for text in ["", "\n", "\nsecret\n", &long] {
            let failure = read(text).unwrap_err();
            assert!(failure.problem.what.contains("first line"), "{failure:?}");
        }
        let missing = secret_from_file(&place.path().join("none")).unwrap_err();
        assert!(missing.problem.what.contains("none"), "{missing:?}");
    }
}
