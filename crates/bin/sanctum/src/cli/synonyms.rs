//! Hidden synonyms for the whole command tree, so that commands typed from habit work.

use clap::Command;

/// Verbs, each with its synonyms. A synonym goes to the first of the verbs that a noun has.
pub(crate) const VERBS: [(&[&str], &[&str]); 5] = [
    (&["list"], &["ls"]),
    (&["show"], &["info", "get"]),
    (&["create", "add"], &["add", "create", "new"]),
    (&["set"], &["update", "modify"]),
    (&["delete", "remove"], &["rm", "del", "delete", "remove"]),
];

/// Nouns that are also accepted in the plural.
const PLURALS: &str = "alerts backups clusters devices disks events hosts initiators keys luns networks nodes portals \
    reports roles schedules sessions snapshots targets tokens users vms";

/// Adds the synonyms at every level, and accepts listed values in any letter case. A name that a command or an alias
/// already has keeps its meaning.
pub(super) fn add(command: Command) -> Command {
    let mut command = command.mut_args(|arg| {
        let takes_values = arg.get_action().takes_values();
        arg.ignore_case(takes_values)
    });
    if !command.has_subcommands() {
        return command;
    }
    for (verbs, synonyms) in VERBS {
        if let Some(verb) = verbs.iter().find(|verb| is_visible(&command, verb)) {
            for synonym in synonyms {
                command = with_alias(command, verb, synonym);
            }
        }
    }
    for plural in PLURALS.split_whitespace() {
        let noun = plural.trim_end_matches('s');
        if is_visible(&command, noun) {
            command = with_alias(command, noun, plural);
        }
    }
    command.mut_subcommands(add)
}

fn is_visible(parent: &Command, name: &str) -> bool {
    let mut subcommands = parent.get_subcommands();
    subcommands.any(|command| command.get_name() == name && !command.is_hide_set())
}

fn with_alias(parent: Command, name: &str, alias: &'static str) -> Command {
    if parent.find_subcommand(alias).is_some() {
        return parent;
    }
    parent.mut_subcommands(|command| match command.get_name() == name {
        true => command.alias(alias),
        false => command,
    })
}
