//! Tests that examples, messages and the manual cite only commands that exist, in their visible spelling.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Arg, Command};
use user_text::shell;

use super::Cli;
use crate::commands::manual::reference;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn tree() -> Command {
    let mut command = super::command();
    command.build();
    command
}

/// The `sanctum` commands in a shell line, as words.
fn invocations(line: &str) -> Vec<Vec<String>> {
    let words = shell::words(line);
    let code = words.split(|word| word.starts_with('#')).next();
    let is_operator = |word: &String| {
        ["|", "||", "&&", "&", ";", "<", ">", ">>"].contains(&word.as_str())
            || word.starts_with("<<")
            || word.starts_with("2>")
    };
    let invocation = |words: &[String]| {
        let start = words
            .iter()
            .position(|word| word != "sudo" && !word.contains('='))?;
        (words[start] == "sanctum").then(|| words[start..].to_vec())
    };
    let parts = code.unwrap_or_default().split(is_operator);
    parts.filter_map(invocation).collect()
}

fn is_placeholder(word: &str) -> bool {
    word.contains(['{', '$', '<', '[', '…'])
        || word.contains("...")
        || word.starts_with(char::is_uppercase)
}

fn option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let is_named = |arg: &&Arg| {
        arg.get_long_and_visible_aliases()
            .is_some_and(|names| names.contains(&name))
    };
    command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set())
        .find(is_named)
}

/// Follows the words through the visible tree, and returns the command that they name.
fn follow<'a>(mut command: &'a Command, words: &[String]) -> Result<&'a Command, String> {
    let mut words = words
        .iter()
        .skip(1)
        .take_while(|word| *word != "--")
        .peekable();
    while let Some(word) = words.next() {
        if let Some(flag) = word
            .trim_matches(['[', ']', '.', ',', '…'])
            .strip_prefix("--")
        {
            let (name, value) = flag
                .split_once('=')
                .map_or((flag, None), |(name, value)| (name, Some(value)));
            if name.is_empty() || is_placeholder(name) {
                continue;
            }
            let arg =
                option(command, name).ok_or_else(|| format!("--{name} is unknown or hidden"))?;
            if arg.get_action().takes_values() {
                let value = value.or_else(|| {
                    words
                        .next_if(|next| !next.starts_with("--"))
                        .map(String::as_str)
                });
                let value = value.unwrap_or_default();
                let mut listed = arg.get_possible_values().into_iter();
                if listed.any(|one| {
                    one.matches(value, false) && (one.is_hide_set() || one.get_name() != value)
                }) {
                    return Err(format!("--{name} {value} is a hidden spelling"));
                }
            }
        } else if command.has_subcommands() && !word.starts_with('-') {
            if is_placeholder(word) {
                break;
            }
            // `start|stop` cites both commands.
            let parent = command;
            for name in word.split('|') {
                let mut visible = parent.get_subcommands().filter(|each| !each.is_hide_set());
                let found =
                    visible.find(|each| each.get_name_and_visible_aliases().contains(&name));
                command = found.ok_or_else(|| format!("`{name}` is unknown or hidden"))?;
            }
        }
    }
    Ok(command)
}

fn check_example(tree: &Command, leaf: &Command, line: &str) -> Result<(), String> {
    let mut belongs = false;
    for words in invocations(line) {
        let cli = Cli::from_words(&words).map_err(|error| error.to_string())?;
        let all: Vec<_> = words.iter().map(Into::into).collect();
        let whole = || format!("{:?}", Cli::with_tree(super::command(), &all).unwrap());
        let (found, expected) = (format!("{cli:?}"), whole());
        // Relative times, such as `--until 30d`, differ between any two parses.
        let is_relative = found != expected && expected != whole();
        let text = |text: String| text.replace(|c: char| is_relative && c.is_ascii_digit(), "");
        assert_eq!(text(found), text(expected), "{line}");
        belongs |= std::ptr::eq(follow(tree, &words)?, leaf);
    }
    belongs
        .then_some(())
        .ok_or_else(|| "it is not an example of this command".to_owned())
}

#[test]
fn every_command_has_valid_examples() {
    let tree = tree();
    let mut faults = Vec::new();
    for leaf in reference::leaves(&tree) {
        let name = leaf.get_bin_name().unwrap();
        let examples = reference::examples(leaf).replace("\\\n", " ");
        let lines: Vec<&str> = examples
            .lines()
            .filter(|line| !invocations(line).is_empty())
            .collect();
        if lines.is_empty() {
            faults.push(format!("{name}: no example"));
        }
        for line in lines {
            let fault = check_example(&tree, leaf, line).err();
            faults.extend(fault.map(|fault| format!("{name}: `{line}`: {fault}")));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// The files below a directory, without tests.
fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path());
    let is_test = |path: &PathBuf| {
        let stem = path.file_stem().unwrap().to_string_lossy();
        stem == "tests" || stem == "citations" || stem.ends_with(".test")
    };
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    paths
        .filter(|path| !is_test(path))
        .flat_map(below)
        .collect()
}

/// The text of a file that can reach a user: a whole page, or source code without comments and tests.
fn user_text(path: &Path) -> Option<String> {
    let read = || fs::read_to_string(path).unwrap();
    match path.extension()?.to_str()? {
        "md" => Some(read()),
        "rs" | "ts" | "tsx" => {
            let text = read();
            let lines = text
                .split("#[cfg(test)]\nmod tests {")
                .next()?
                .lines()
                .map(str::trim_start);
            let code =
                lines.filter(|line| !["//", "/*", "* "].iter().any(|mark| line.starts_with(mark)));
            Some(code.collect::<Vec<_>>().join("\n").replace("\\`", "`"))
        }
        _ => None,
    }
}

/// Commands in backticks or `<code>`, and after a prompt such as `$` or `host1#`.
fn citations(text: &str) -> Vec<String> {
    let text = text
        .replace("\\\n", "")
        .replace("<code>", "`")
        .replace("</code>", "`");
    let spans = text
        .match_indices("`sanctum ")
        .filter_map(|(at, _)| text[at + 1..].split('`').next());
    let prompted = text.lines().filter_map(|line| {
        let (prompt, command) = line.trim_start().split_once(' ')?;
        let is_heading = prompt.starts_with("##");
        (prompt.ends_with(['$', '#']) && !is_heading).then_some(command)
    });
    spans.chain(prompted).map(str::to_owned).collect()
}

fn faults(tree: &Command, text: &str) -> Vec<String> {
    let all = citations(text)
        .into_iter()
        .flat_map(|line| invocations(&line));
    let fault = |words: Vec<String>| {
        Some(format!(
            "`{}`: {}",
            words.join(" "),
            follow(tree, &words).err()?
        ))
    };
    all.filter_map(fault).collect()
}

#[test]
fn cited_commands_exist() {
    let (tree, root) = (tree(), root());
    let mut paths = files(&root.join("crates"));
    paths.retain(|path| path.strip_prefix(&root).unwrap().iter().nth(3) == Some("src".as_ref()));
    paths.extend(files(&root.join("console/src")));
    paths.extend(files(&root.join("docs")));
    paths.push(root.join("README.md"));
    let mut texts = vec![("--help".to_owned(), reference::markdown(super::command()))];
    for path in paths {
        let name = path.strip_prefix(&root).unwrap().display().to_string();
        texts.extend(user_text(&path).map(|text| (name, text)));
    }
    let (mut cited, mut found) = (0, Vec::new());
    for (name, text) in &texts {
        cited += citations(text).len();
        found.extend(
            faults(&tree, text)
                .iter()
                .map(|fault| format!("{name}: {fault}")),
        );
    }
    assert!(cited > 200, "only {cited} citations were found");
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn wrong_citations_are_found() {
    let tree = tree();
    for wrong in [
        "run `sanctum target update {name}`",
        "run `sanctum \\\ndevice cache NAME`",
        "$ sanctum --on san1 target ls",
        "host1# echo x | sudo sanctum chap create a --stdin",
        "`sanctum device create image a --provisioning preallocated`",
        "<code>sanctum portal enable|close</code>",
    ] {
        assert_eq!(faults(&tree, wrong).len(), 1, "{wrong}");
    }
    let right =
        "`sanctum target {verb} NAME`, `sanctum config show`, `sanctum lun create NAME [--chap]`";
    assert_eq!(faults(&tree, right), Vec::<String>::new());
}

#[test]
fn the_committed_reference_is_current() {
    let committed = fs::read_to_string(root().join("docs/reference/cli.md")).unwrap_or_default();
    let is_current = committed == reference::markdown(super::command());
    assert!(
        is_current,
        "docs/reference/cli.md is out of date; run `cargo xtask fix`"
    );
}
