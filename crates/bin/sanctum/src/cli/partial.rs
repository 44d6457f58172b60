//! Builds only the part of the command tree that a command line names. Building the whole tree takes half
//! the CPU time of a short command.

use std::ffi::OsString;

use clap::{Args, Command, Subcommand};

use super::{Global, synonyms};
use crate::commands::{
    access, backup, branch, chap, cluster, device, disk, event, gateway, health, host, initiator,
    lun, portal, session, settings, snapshot, storage, target,
};

type Build = fn(Command) -> Command;

/// The nouns that scripts use most. All others need the whole tree.
const NOUNS: &[(&str, Build)] = &[
    ("access", access::Command::augment_subcommands),
    ("backup", backup::Command::augment_subcommands),
    ("branch", branch::Command::augment_subcommands),
    ("chap", chap::Command::augment_subcommands),
    ("cluster", cluster::Command::augment_subcommands),
    ("device", device::Command::augment_subcommands),
    ("disk", disk::Command::augment_subcommands),
    ("event", event::Command::augment_subcommands),
    ("gateway", gateway::Command::augment_subcommands),
    ("health", health::Command::augment_args),
    ("host", host::Command::augment_subcommands),
    ("initiator", initiator::Command::augment_subcommands),
    ("lun", lun::Command::augment_subcommands),
    ("portal", portal::Command::augment_subcommands),
    ("session", session::Command::augment_subcommands),
    ("settings", settings::Command::augment_subcommands),
    ("snapshot", snapshot::Command::augment_subcommands),
    ("status", std::convert::identity),
    ("storage", storage::Command::augment_subcommands),
    ("target", target::Command::augment_subcommands),
    ("vm", cluster::vm::Command::augment_subcommands),
];

/// Builds the tree for the first word found in [`NOUNS`]. After a wrong guess, parsing fails.
pub(super) fn tree(words: &[OsString]) -> Command {
    let find = |word: &OsString| NOUNS.iter().find(|(name, _)| word == name);
    let noun = words.iter().find_map(find);
    let root = Global::augment_args(Command::new("sanctum"));
    synonyms::add(root.subcommands(noun.map(|(name, build)| build(Command::new(name)))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, command};

    #[test]
    fn a_partial_tree_gives_the_same_result_or_fails() {
        for (line, parses) in [
            ("status", true),
            ("--json cluster nodes ls --on host", true),
            ("--reason target target list", true),
            ("--reason target device list", false),
            ("user show host", false),
            ("cluster", false),
            ("--json", false),
        ] {
            let words: Vec<OsString> = format!("sanctum {line}")
                .split(' ')
                .map(Into::into)
                .collect();
            let parse = |tree| {
                Cli::with_tree(tree, &words)
                    .ok()
                    .map(|cli| format!("{cli:?}"))
            };
            let expected = parses.then(|| parse(command()).unwrap());
            assert_eq!(parse(tree(&words)), expected, "{line}");
        }
    }
}
