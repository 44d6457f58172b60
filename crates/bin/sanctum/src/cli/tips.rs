//! Better tips for command lines that a user types from habit.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Words that are not a command where users try them, with the tip.
const ELSEWHERE: [(&[&str], &str); 5] = [
    (
        &["resize", "grow"],
        "resize the device on the SAN with `sanctum device resize`",
    ),
    (
        &["node", "nodes"],
        "cluster nodes are managed with `sanctum cluster node`",
    ),
    (
        &["role", "roles"],
        "cluster roles are managed with `sanctum cluster role`",
    ),
    (&["migrate"], "migrate a VM with `sanctum vm migrate`"),
    (
        &["notification", "notifications", "notify"],
        "notifications are managed with `sanctum alert`",
    ),
];

/// Adds a tip to an error of the parser. `words` is the command line.
pub(super) fn add(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let has = |word: &str| words.iter().any(|each| each == word);
    let tip = match (error.kind(), error.get(ContextKind::InvalidSubcommand)) {
        (ErrorKind::InvalidSubcommand, Some(ContextValue::String(word))) => {
            let found = ELSEWHERE
                .iter()
                .find(|(names, _)| names.contains(&word.as_str()));
            found.map(|(_, tip)| *tip)
        }
        (ErrorKind::UnknownArgument, _) if has("role") && has("set") => {
            Some("`set` changes the placement; change resources with `sanctum cluster role edit`")
        }
        (ErrorKind::UnknownArgument, _) if has("disk") && has("resize") => Some(
            "give the new size with `--size`; for a disk outside a pool, use `sanctum device resize` on the SAN",
        ),
        // The parser's own tip, to put the option after `--`, is right only for the arguments of a program.
        (ErrorKind::UnknownArgument, _) if !has("--program") => {
            Some("--help lists the options and shows examples")
        }
        _ => None,
    };
    if let Some(tip) = tip {
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    error
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;

    #[test]
    fn a_command_in_the_wrong_place_names_the_right_one() {
        for (line, tip) in [
            ("lun resize data 2G", "sanctum device resize"),
            ("cluster disk resize data 2G", "sanctum device resize"),
            ("node ls", "sanctum cluster node"),
            ("cluster role set db --unit a", "sanctum cluster role edit"),
            ("device resize data --size 2G", "shows examples"),
            ("cluster role create r --program /bin/p -x", "-- -x"),
        ] {
            let words = std::iter::once("sanctum").chain(line.split(' '));
            let error = Cli::from_words(words).unwrap_err();
            assert!(error.to_string().contains(tip), "{line}: {error}");
            assert_eq!(error.exit_code(), 2);
        }
    }
}
