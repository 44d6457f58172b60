//! The top-level modules of a crate must not import each other in a cycle.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

use super::source::is_test_file;
use super::{Finding, Source};

/// Crates that predate this check.
const EXEMPT: &str = "api attach branch cluster consensus disk doctor events export initiator iscsi \
    iscsi-target loadgen net node peerdist qmp resource ring sanctum sanctumd scsi settings simulator trace trust \
    validation vm";

/// What each top-level module of a crate names directly below the crate's root.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Modules that import themselves through other modules.
pub(super) fn check(sources: &[Source]) -> Result<Vec<Finding>> {
    let mut crates: BTreeMap<&str, (Imports, BTreeMap<String, String>)> = BTreeMap::new();
    for source in sources.iter().filter(|it| !is_test_file(&it.path)) {
        let parts: Vec<&str> = source.path.trim_end_matches(".rs").split('/').collect();
        let ["crates", _, name, "src", module, below @ ..] = parts.as_slice() else {
            continue;
        };
        if EXEMPT.split_whitespace().any(|exempt| exempt == *name) {
            continue;
        }
        let code = source.text.split("#[cfg(test)]\nmod tests {").next();
        let tokens = code.unwrap_or_default().parse();
        let tokens = tokens.map_err(|error| anyhow!("{}: {error}", source.path))?;
        let (imports, exported) = crates.entry(name).or_default();
        if matches!(*module, "lib" | "main") {
            exported.extend(reexports(&tokens));
        } else {
            let depth = 1 + below.iter().filter(|part| **part != "mod").count();
            let named = imports.entry((*module).to_owned()).or_default();
            from_root(tokens, depth, named);
        }
    }
    let mut findings = Vec::new();
    for (name, (mut imports, exported)) in crates {
        for (module, named) in &mut imports {
            let owner = |item| exported.get(item).unwrap_or(item).clone();
            *named = named.iter().map(owner).filter(|it| it != module).collect();
        }
        for (module, named) in &imports {
            for other in named.iter().filter(|it| reaches(&imports, it, module)) {
                let text = format!("module {module} imports {other}, which depends on {module}");
                findings.push(Finding::new(name, text));
            }
        }
    }
    Ok(findings)
}

/// Collects the first name of each path that starts at the crate's root, in a module `depth` levels below it.
fn from_root(tokens: TokenStream, depth: usize, found: &mut BTreeSet<String>) {
    // How many levels the path that is being read has climbed.
    let mut climbed = 0;
    for token in tokens {
        match token {
            TokenTree::Ident(word) if word == "crate" => climbed = depth,
            TokenTree::Ident(word) if word == "super" => climbed += 1,
            TokenTree::Punct(sign) if sign.as_char() == ':' => {}
            other if climbed == depth => {
                found.extend(first_names(other));
                climbed = 0;
            }
            TokenTree::Group(group) => {
                from_root(group.stream(), depth, found);
                climbed = 0;
            }
            _ => climbed = 0,
        }
    }
}

/// `a` of `a`, and `a` and `c` of `{a::b, c}`.
fn first_names(token: TokenTree) -> Vec<String> {
    match token {
        TokenTree::Ident(name) => vec![name.to_string()],
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
            let words: Vec<String> = group
                .stream()
                .into_iter()
                .map(|it| it.to_string())
                .collect();
            let paths = words.split(|word| word == ",");
            paths.filter_map(|path| path.first().cloned()).collect()
        }
        _ => Vec::new(),
    }
}

/// For each name in a `use` of the crate's root, the module that it comes from.
fn reexports(tokens: &TokenStream) -> Vec<(String, String)> {
    let text = tokens.to_string();
    let mut found = Vec::new();
    for statement in text.split(" use ").skip(1) {
        let path = statement.split(';').next().unwrap_or_default();
        let words = path.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let mut words = words.filter(|word| !matches!(*word, "" | "crate" | "self" | "as"));
        let module = words.next().unwrap_or_default();
        found.extend(words.map(|word| (word.to_owned(), module.to_owned())));
    }
    found
}

fn reaches(imports: &Imports, from: &str, to: &str) -> bool {
    let (mut seen, mut open) = (BTreeSet::new(), vec![from]);
    while let Some(module) = open.pop() {
        if seen.insert(module) {
            open.extend(
                imports
                    .get(module)
                    .into_iter()
                    .flatten()
                    .map(String::as_str),
            );
        }
    }
    seen.contains(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycles(files: &[(&str, &str)]) -> usize {
        let source = |(path, text): &(&str, &str)| Source {
            path: format!("crates/system/new/src/{path}"),
            text: (*text).to_owned(),
        };
        let sources: Vec<_> = files.iter().map(source).collect();
        check(&sources).unwrap().len()
    }

    #[test]
    fn a_cycle_is_found_however_it_is_written() {
        let root = ("lib.rs", "mod a; mod b; pub use a::{Item, Other};");
        let a = ("a.rs", "use crate::b::Thing;");
        for b in [
            ("b.rs", "use crate::{c, a::Item};"),
            ("b.rs", "fn f() { super::a::g(); }"),
            ("b/inner.rs", "use super::super::a;"),
            ("b/mod.rs", "use crate::Other;"),
        ] {
            assert_eq!(cycles(&[root, a, b]), 2, "{b:?}");
        }
    }

    #[test]
    fn comments_tests_and_inner_modules_make_no_cycle() {
        for b in [
            ("b.rs", "/// See [`crate::a`].\npub(crate) fn a() {}"),
            ("b.rs", "#[cfg(test)]\nmod tests {\n use crate::a; }"),
            ("b/inner.rs", "use super::a;"),
        ] {
            assert_eq!(cycles(&[("a.rs", "use crate::b;"), b]), 0, "{b:?}");
        }
    }
}
