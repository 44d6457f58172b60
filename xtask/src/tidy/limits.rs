//! The page of limits: a row for each constant of the target's `limits.rs` files, with the test that reaches it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::constants::Constants;
use super::{Finding, Source, files, sources};

const PAGE: &str = "docs/reference/limits.md";

/// The crates of a target, with the headings of their limits.
const CRATES: [(&str, &str); 7] = [
    ("san_config", "Settings"),
    ("iscsi_target", "The service"),
    ("lun", "Logical units"),
    ("gateway", "Ceph gateways"),
    ("iscsi", "iSCSI"),
    ("scsi", "SCSI"),
    ("disk", "Devices"),
];

const HEAD: &str = "| Limit | Value | Description | Test |\n| --- | --- | --- | --- |\n";

/// Rows that are missing, or not true any more, and tests that are not there.
pub(crate) fn check(root: &Path, sources: &[Source]) -> Result<Vec<Finding>> {
    Ok(compare(&read(root)?, sources, &tests(root, sources)?))
}

/// Writes the page anew; what it says of tests stays.
pub(crate) fn write(root: &Path) -> Result<()> {
    let page = page(&read(root)?, &sources(root)?);
    fs::write(root.join(PAGE), page).with_context(|| format!("cannot write {PAGE}"))
}

fn read(root: &Path) -> Result<String> {
    fs::read_to_string(root.join(PAGE)).with_context(|| format!("cannot read {PAGE}"))
}

/// The page as it has to be: its opening, then the tables.
fn page(old: &str, sources: &[Source]) -> String {
    let reached: BTreeMap<&str, &str> = old.lines().filter_map(ends).collect();
    let constants = Constants::read(sources, &CRATES.map(|(name, _)| name));
    let opening = old.split("\n## ").next().unwrap_or_default();
    let mut page = format!("{}\n", opening.trim_end());
    for (of, heading) in CRATES {
        page += &format!("\n## {heading}\n\n{HEAD}");
        for constant in constants.of(of) {
            let name = format!("`{of}::{}`", constant.name);
            let test = reached.get(name.as_str()).copied().unwrap_or_default();
            let text = constant.text.replace('|', "\\|");
            let value = constants.value(constant);
            page += &format!("| {name} | {value} | {text} | {test} |\n");
        }
    }
    page
}

/// The first and the last cell of a limit's row.
fn ends(line: &str) -> Option<(&str, &str)> {
    let inside = line.strip_prefix("| ")?.strip_suffix('|')?;
    let (first, rest) = inside.split_once(" | ")?;
    let (_, last) = rest.rsplit_once(" | ")?;
    first.starts_with('`').then_some((first, last.trim()))
}

fn compare(old: &str, sources: &[Source], tests: &BTreeSet<String>) -> Vec<Finding> {
    let new = page(old, sources);
    let lacks = |page: &str, line: &str| !page.lines().any(|other| other == line);
    let mut texts = Vec::new();
    for line in new.lines() {
        if lacks(old, line) {
            texts.push(format!(
                "lacks a line (`cargo xtask fix` writes it): {line}"
            ));
        }
        let Some((name, reached)) = ends(line) else {
            continue;
        };
        if reached.is_empty() {
            let text = "name the test that reaches it in its last cell, or say why none does";
            texts.push(format!("{name}: {text}"));
        }
        let named = reached.split('`').skip(1).step_by(2);
        for test in named.filter(|test| !tests.contains(*test)) {
            texts.push(format!("{name}: there is no test `{test}`"));
        }
    }
    for line in old.lines().filter(|line| lacks(&new, line)) {
        texts.push(format!("has a line that is not true any more: {line}"));
    }
    if texts.is_empty() && old != new {
        texts.push("is out of order: `cargo xtask fix` writes it anew".to_owned());
    }
    let finding = |text| Finding::new(PAGE, text);
    texts.into_iter().map(finding).collect()
}

/// The names of all tests in Rust and in Python.
fn tests(root: &Path, sources: &[Source]) -> Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    let is_mark = |line: &str| line.starts_with("#[test]") || line.starts_with("#[tokio::test");
    for source in sources {
        let mut lines = source.text.lines().map(str::trim_start);
        while lines.any(is_mark) {
            found.extend(lines.find_map(|line| name(line, "fn ")));
        }
    }
    for path in files(&root.join("tests"), "py")? {
        let text =
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let functions = text.split("\ndef ").skip(1);
        found.extend(
            functions
                .filter_map(|after| name(after, ""))
                .filter(|name| name.starts_with("test_")),
        );
    }
    Ok(found)
}

/// The name behind the next `before`.
fn name(text: &str, before: &str) -> Option<String> {
    let (_, rest) = text.split_once(before)?;
    let end = rest.find('(')?;
    Some(rest[..end].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(page: &str) -> Vec<String> {
        let sources = [Source {
            path: "crates/san/disk/src/limits.rs".to_owned(),
            text: "/// Ways | means.\npub const WAYS: u8 = 2;\n".to_owned(),
        }];
        let tests = BTreeSet::from(["all_ways".to_owned()]);
        let findings = compare(page, &sources, &tests);
        findings.into_iter().map(|finding| finding.text).collect()
    }

    fn whole(rows: &str) -> String {
        let mut page = "# Limits\n\nWords.\n".to_owned();
        for (_, heading) in CRATES {
            page += &format!("\n## {heading}\n\n{HEAD}");
        }
        page + rows
    }

    #[test]
    fn a_page_that_is_true_has_no_findings() {
        let page = whole("| `disk::WAYS` | 2 | Ways \\| means. | `all_ways` |\n");
        assert_eq!(found(&page), [""; 0]);
    }

    #[test]
    fn what_is_not_true_is_found() {
        let missing = found(&whole(""));
        assert!(missing[0].ends_with("| `disk::WAYS` | 2 | Ways \\| means. |  |"));
        assert!(missing[1].contains("name the test"));
        let stale = found(&whole(
            "| `disk::WAYS` | 3 | Ways \\| means. | `none` |\n| `disk::GONE` | 3 | Gone. | - |\n",
        ));
        assert_eq!(stale.len(), 4, "{stale:?}");
        assert!(stale[0].contains("| 2 |") && stale[1].contains("no test `none`"));
        assert!(stale[2].contains("| 3 |") && stale[3].contains("GONE"));
    }
}
