//! Tests that the page about conformance names are there, and each hole of the past has one.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::Finding;

const PAGE: &str = "docs/reference/conformance.md";
/// The part of the page in which each row needs a test.
const HISTORY: &str = "\n## Security history\n";

/// Names of tests that are not there, and rows without any.
pub(crate) fn check(root: &Path) -> Result<Vec<Finding>> {
    let page =
        fs::read_to_string(root.join(PAGE)).with_context(|| format!("cannot read {PAGE}"))?;
    let read = |path: &str| fs::read_to_string(root.join(path)).ok();
    Ok(wrong(&page, read))
}

fn wrong(page: &str, read: impl Fn(&str) -> Option<String>) -> Vec<Finding> {
    let missing = names(page).filter(|(path, name)| {
        let definitions = [format!("fn {name}("), format!("def test_{name}(")];
        let has = |text: String| definitions.iter().any(|one| text.contains(one));
        !read(path).is_some_and(has)
    });
    let missing = missing.map(|(path, name)| format!("there is no test {name} in {path}"));
    let history = page.split_once(HISTORY).map_or("", |(_, rest)| rest);
    let history = history.split("\n## ").next().unwrap_or_default();
    let rows = history.lines().filter(|line| line.starts_with("| "));
    let unproven = rows.skip(1).filter(|row| names(row).next().is_none());
    let unproven = unproven.map(|row| format!("no test keeps this closed: {row}"));
    missing
        .chain(unproven)
        .map(|text| Finding::new(PAGE, text))
        .collect()
}

/// Files and tests of words such as `tests/wire/test_login.py::long_names`.
fn names(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let quoted = text.split('`').skip(1).step_by(2);
    quoted
        .filter_map(|word| word.split_once("::"))
        .filter(|(path, _)| path.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_that_are_gone_and_rows_without_one_are_found() {
        let page = "`a/b.py::one` `a/b.rs::two` `a/b.py::three`\n\n## Security history\n\n\
                    | known as | test |\n|---|---|\n| CVE-1 | `a/b.rs::two` |\n| CVE-2 | |\n\n\
                    ## More\n\n| x | y |\n|---|---|\n| z | |\n";
        let read = |path: &str| match path {
            "a/b.py" => Some("def test_one(context):\ndef three():".to_owned()),
            "a/b.rs" => Some("fn two() {}".to_owned()),
            _ => None,
        };
        let found: Vec<String> = wrong(page, read).into_iter().map(|it| it.text).collect();
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("three") && found[1].contains("CVE-2"));
    }
}
