//! Rules on the text of files: lengths, opening comments.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::{Finding, Source, files};

/// Lines of a file without its tests.
const FILE_LINES_MAX: usize = 800;

/// Files that are too long. Clippy limits the length of functions.
pub(crate) fn lengths(sources: &[Source]) -> Vec<Finding> {
    let finding = |source: &Source| {
        let lines = lines_without_tests(&source.text);
        let text = format!(
            "{lines} lines without tests, {FILE_LINES_MAX} at most: split it by what it does"
        );
        (lines > FILE_LINES_MAX).then(|| Finding::new(source.path.as_str(), text))
    };
    let code = sources.iter().filter(|source| !is_test_file(&source.path));
    code.filter_map(finding).collect()
}

/// Files without a module comment at their top.
pub(crate) fn opening(sources: &[Source]) -> Vec<Finding> {
    let opens = |source: &&Source| !source.text.trim_start().starts_with("//!");
    let finding = |source: &Source| {
        Finding::new(source.path.as_str(), "opens without a module comment (//!)")
    };
    sources.iter().filter(opens).map(finding).collect()
}

/// The crate that holds the house's `unsafe`, each block with its SAFETY comment (clippy refuses
/// others).
const UNSAFE: &str = "crates/platform/ring/";

/// Crates that need one file of it: their roots deny it, and that file says why it may.
const NEARLY_SAFE: [&str; 3] = [
    "crates/host/export/",
    "crates/san/ceph/",
    "crates/san/disk/",
];

/// Roots of crates that do not forbid unsafe code.
pub(crate) fn safe(sources: &[Source]) -> Vec<Finding> {
    let is_root = |path: &str| path.ends_with("src/lib.rs") || path.ends_with("src/main.rs");
    sources
        .iter()
        .filter(|source| is_root(&source.path) && !source.path.starts_with(UNSAFE))
        .filter(|source| {
            let has = |attribute| source.text.lines().any(|line| line == attribute);
            let nearly = NEARLY_SAFE
                .iter()
                .any(|place| source.path.starts_with(place));
            let denies = nearly && has("#![deny(unsafe_code)]");
            !denies && !has("#![forbid(unsafe_code)]")
        })
        .map(|source| Finding::new(source.path.as_str(), "wants #![forbid(unsafe_code)]"))
        .collect()
}

/// Not a test, but a process that another test starts.
const IGNORED: &str = "crates/san/disk/src/tests/claim.rs";

/// Files with ignored tests. These are missing from nextest's report, so no skip would be counted.
pub(crate) fn ignored(sources: &[Source]) -> Vec<Finding> {
    let ignores = |source: &&Source| {
        let lines = source.text.lines().map(str::trim_start);
        lines.filter(|line| line.starts_with("#[ignore")).count()
            > usize::from(source.path == IGNORED)
    };
    let text = "has an ignored test: print `skipped: REASON` and return instead";
    let finding = |source: &Source| Finding::new(source.path.as_str(), text);
    sources.iter().filter(ignores).map(finding).collect()
}

/// Python files without a docstring at their top.
pub(crate) fn python(root: &Path) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for path in files(&root.join("tests"), "py")? {
        let text =
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let first = text.lines().find(|line| !line.starts_with("#!"));
        if !first.is_some_and(|line| line.starts_with("\"\"\"")) {
            let place = path
                .strip_prefix(root)
                .unwrap_or(&path)
                .display()
                .to_string();
            findings.push(Finding::new(place, "opens without a docstring"));
        }
    }
    Ok(findings)
}

pub(super) fn is_test_file(path: &str) -> bool {
    path.contains("/tests/") || path.ends_with("/tests.rs") || path.ends_with("_tests.rs")
}

/// Lines up to the tests module at the end.
fn lines_without_tests(text: &str) -> usize {
    let lines: Vec<&str> = text.lines().collect();
    let tests = lines
        .windows(2)
        .position(|pair| pair[0] == "#[cfg(test)]" && pair[1].starts_with("mod "));
    tests.unwrap_or(lines.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roots_forbid_unsafe_code_but_for_the_one_that_holds_it() {
        let source = |path: &str, text: &str| Source {
            path: path.to_owned(),
            text: text.to_owned(),
        };
        let sources = [
            source("crates/a/src/lib.rs", "//! x\n#![forbid(unsafe_code)]\n"),
            source("crates/b/src/main.rs", "//! #![forbid(unsafe_code)]\n"),
            source("crates/b/src/other.rs", "//! x\n"),
            source("crates/platform/ring/src/lib.rs", "//! x\n"),
            source(
                "crates/host/export/src/lib.rs",
                "//! x\n#![deny(unsafe_code)]\n",
            ),
        ];
        let places: Vec<String> = safe(&sources)
            .into_iter()
            .map(|found| found.place)
            .collect();
        assert_eq!(places, ["crates/b/src/main.rs"]);
    }

    #[test]
    fn tests_do_not_make_a_file_long() {
        let text = format!(
            "//! x\n#[cfg(test)]\nmod tests {{\n{}}}\n",
            "// line\n".repeat(900)
        );
        assert_eq!(lines_without_tests(&text), 1);
    }
}
