//! Reads the JUnit reports of nextest and pytest.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use roxmltree::{Document, Node};

/// Rust's test harness cannot skip a test at run time, so such a test prints a line that starts with this word.
const SKIP_MARK: &str = "skipped";

/// The file that a test runner is going to write.
#[derive(Debug)]
pub(crate) struct Report(PathBuf);

/// The result of one test.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Case {
    /// `GROUP::TEST`, where the group is a Rust test program or a Python module.
    pub(crate) name: String,
    pub(crate) verdict: Verdict,
    /// What a Python case noted.
    pub(crate) notes: Vec<String>,
    /// What a Rust test printed.
    pub(crate) output: String,
}

/// How a test ended, with the reason.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Verdict {
    Passed,
    Failed(String),
    Skipped(String),
}

impl Report {
    /// Removes the report of an earlier run, which must not be taken for the next one's.
    pub(crate) fn at(path: PathBuf) -> Self {
        let _ = fs::remove_file(&path);
        Self(path)
    }

    /// Reads it, after the runner has ended.
    pub(crate) fn read(self) -> Result<Vec<Case>> {
        let failed = || format!("cannot read the test report {}", self.0.display());
        parse(&fs::read_to_string(&self.0).with_context(failed)?).with_context(failed)
    }
}

fn parse(xml: &str) -> Result<Vec<Case>> {
    let document = Document::parse(xml)?;
    let cases = document.descendants();
    let cases = cases.filter(|node| node.has_tag_name("testcase"));
    Ok(cases.map(case).collect())
}

fn case(node: Node<'_, '_>) -> Case {
    let attribute = |node: Node<'_, '_>, name| node.attribute(name).unwrap_or_default().to_owned();
    let inside = |tag: &'static str| node.descendants().filter(move |it| it.has_tag_name(tag));
    let streams = inside("system-out").chain(inside("system-err"));
    let streams: Vec<_> = streams.filter_map(|stream| stream.text()).collect();
    let output = streams.join("\n");
    let is_mark = |line: &&str| {
        let start = line.get(..SKIP_MARK.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(SKIP_MARK))
    };
    let verdict = if let Some(failure) = inside("failure").chain(inside("error")).next() {
        let details = failure.text().map(str::to_owned);
        Verdict::Failed(details.unwrap_or_else(|| attribute(failure, "type")))
    } else if let Some(skip) = inside("skipped").next() {
        Verdict::Skipped(attribute(skip, "message"))
    } else if let Some(line) = output.lines().find(is_mark) {
        let reason = line[SKIP_MARK.len()..].trim_start_matches([':', ' ']);
        Verdict::Skipped(reason.to_owned())
    } else {
        Verdict::Passed
    };
    let (group, name) = (attribute(node, "classname"), attribute(node, "name"));
    Case {
        name: format!("{group}::{name}"),
        verdict,
        notes: inside("property")
            .map(|it| attribute(it, "value"))
            .collect(),
        output,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only_case(inside: &str) -> Case {
        let xml = format!(r#"<t><testcase classname="a" name="b">{inside}</testcase></t>"#);
        let [case] = parse(&xml).unwrap().try_into().unwrap();
        case
    }

    #[test]
    fn verdicts_come_with_their_reasons() {
        let (failed, skipped) = (Verdict::Failed, Verdict::Skipped);
        for (inside, verdict) in [
            ("<system-out>3 were skipped</system-out>", Verdict::Passed),
            ("<failure>1 != 2</failure>", failed("1 != 2".into())),
            (r#"<error type="timeout"/>"#, failed("timeout".into())),
            (r#"<skipped message="no tgt"/>"#, skipped("no tgt".into())),
            (
                "<system-err>x\nSKIPPED: needs root</system-err>",
                skipped("needs root".into()),
            ),
            (
                "<failure>no</failure><system-err>skipped: a part</system-err>",
                failed("no".into()),
            ),
        ] {
            assert_eq!(only_case(inside).verdict, verdict);
        }
    }

    #[test]
    fn names_and_notes_are_kept() {
        let case = only_case(r#"<properties><property name="note" value="4 ms"/></properties>"#);
        assert_eq!(case.name, "a::b");
        assert_eq!(case.notes, ["4 ms"]);
    }
}
