//! The report: one model, written as text, as one HTML file, or as JSON.

mod html;
mod junit;
mod show;
mod text;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::check::{Category, Check, Finding, Verdict, judge};
use crate::facts::Facts;
use crate::fix::Fix;
use crate::wishes::Wishes;

/// Version of the JSON form; raised when a reader of the old form would misread the new one.
pub const VERSION: u32 = 1;

/// Everything that was wished, seen and found.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Report {
    /// Version of this form.
    pub version: u32,
    /// What it is about; empty: the hosts and their role say it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// What it comes to, in a sentence or two.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub summary: String,
    /// When the facts were gathered, RFC 3339.
    pub taken: String,
    /// The worst that was found.
    pub verdict: Verdict,
    /// How many findings came out how.
    pub counts: BTreeMap<String, usize>,
    /// What the hosts are to be.
    pub wishes: Wishes,
    /// What was found.
    pub findings: Vec<Finding>,
    /// What was seen.
    pub hosts: Vec<Facts>,
}

impl Report {
    /// Judges facts.
    pub fn new(taken: String, checks: &[Check], hosts: Vec<Facts>, wishes: Wishes) -> Self {
        let findings = judge(checks, &hosts, &wishes);
        Self::of_findings(taken, findings, hosts, wishes)
    }

    /// Of what was found already.
    pub fn of_findings(
        taken: String,
        mut findings: Vec<Finding>,
        hosts: Vec<Facts>,
        wishes: Wishes,
    ) -> Self {
        findings.sort_by_key(|finding| finding.category);
        let worst = findings.iter().map(|finding| finding.verdict).max();
        let counts = Verdict::ALL.into_iter().map(|verdict| {
            let same = |finding: &&Finding| finding.verdict == verdict;
            let name = verdict.word().replace(' ', "-");
            (name, findings.iter().filter(same).count())
        });
        Self {
            version: VERSION,
            title: String::new(),
            summary: String::new(),
            taken,
            verdict: worst.unwrap_or(Verdict::Ok),
            counts: counts.collect(),
            wishes,
            findings,
            hosts,
        }
    }

    /// Something does not do what is wished for.
    pub fn fails(&self) -> bool {
        self.verdict == Verdict::Failure
    }

    /// What can be mended from here, each thing once.
    pub fn fixes(&self) -> Vec<Fix> {
        let mut fixes = Vec::new();
        for fix in self
            .findings
            .iter()
            .filter_map(|finding| finding.fix.as_ref())
        {
            if !fixes.contains(fix) {
                fixes.push(fix.clone());
            }
        }
        fixes
    }

    /// Text for a terminal.
    pub fn text(&self, style: Style) -> String {
        text::render(self, style)
    }

    /// One HTML file that needs nothing else.
    pub fn html(&self) -> String {
        html::render(self)
    }

    /// JUnit XML.
    pub fn junit(&self) -> String {
        junit::render(self)
    }

    /// What it is about.
    fn heading(&self) -> String {
        if self.title.is_empty() {
            let hosts: Vec<&str> = self.hosts.iter().map(|host| host.host.as_str()).collect();
            return format!("Readiness report for {}", hosts.join(", "));
        }
        self.title.clone()
    }

    fn of(&self, category: Category) -> Vec<&Finding> {
        let mine = |finding: &&Finding| finding.category == category;
        self.findings.iter().filter(mine).collect()
    }

    /// `2 failures, 1 warning, 30 ok`.
    fn counted(&self) -> String {
        let count = |verdict: Verdict| {
            let same = |finding: &&Finding| finding.verdict == verdict;
            self.findings.iter().filter(same).count()
        };
        let mut parts = Vec::new();
        for verdict in Verdict::ALL.into_iter().rev() {
            let number = count(verdict);
            let plural = matches!(verdict, Verdict::Failure | Verdict::Warning | Verdict::Note);
            let ending = if plural && number != 1 { "s" } else { "" };
            if number > 0 {
                parts.push(format!("{number} {}{ending}", verdict.word()));
            }
        }
        parts.join(", ")
    }
}

/// How text is written.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Style {
    /// With colours.
    pub color: bool,
    /// What is well is shown, too.
    pub all: bool,
}

/// Text from outside that cannot move the cursor.
fn visible(text: &str) -> String {
    let safe = |c: char| if c.is_control() && c != '\n' { '?' } else { c };
    text.chars().map(safe).collect()
}
