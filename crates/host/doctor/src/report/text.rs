//! The report as text.

use std::fmt::Write as _;

use super::{Report, Style, visible};
use crate::check::{Category, Finding, Verdict};

const OFF: &str = "\x1b[0m";

const fn color(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Ok => "\x1b[32m",
        Verdict::Note => "\x1b[36m",
        Verdict::NotRun => "\x1b[35m",
        Verdict::Warning => "\x1b[1;33m",
        Verdict::Failure => "\x1b[1;31m",
    }
}

pub(super) fn render(report: &Report, style: Style) -> String {
    let mut out = String::new();
    if report.title.is_empty() {
        let hosts: Vec<&str> = report.hosts.iter().map(|host| host.host.as_str()).collect();
        let role = report.wishes.role.name();
        let hosts = visible(&hosts.join(", "));
        let _ = writeln!(out, "{hosts} (role {role}), {}", report.taken);
    } else {
        let _ = writeln!(out, "{}, {}", visible(&report.title), report.taken);
    }
    for category in Category::ALL {
        chapter(&mut out, report, category, style);
    }
    let _ = writeln!(out, "\n{}", report.counted());
    if !report.summary.is_empty() {
        let _ = writeln!(out, "{}", visible(&report.summary));
    }
    if !report.fixes().is_empty() {
        out.push_str(
            "Some problems can be fixed automatically: add --fix to preview the changes.\n",
        );
    }
    out
}

fn chapter(out: &mut String, report: &Report, category: Category, style: Style) {
    let findings = report.of(category);
    let told = |finding: &&&Finding| style.all || finding.verdict != Verdict::Ok;
    let shown: Vec<&&Finding> = findings.iter().filter(told).collect();
    let quiet = findings.len() - shown.len();
    if findings.is_empty() {
        return;
    }
    let _ = writeln!(out, "\n{}", category.title());
    let several = report.hosts.len() > 1;
    for (index, finding) in shown.iter().enumerate() {
        // What was left out for one reason stands together.
        let same = |other: &&&&Finding| {
            (other.verdict, &other.saw) == (Verdict::NotRun, &finding.saw)
                && finding.verdict == Verdict::NotRun
        };
        if shown.iter().take(index).any(|other| same(&other)) {
            continue;
        }
        let mut titles = vec![title(finding, several)];
        let later = shown.iter().skip(index + 1).filter(same);
        titles.extend(later.map(|other| title(other, several)));
        entry(out, finding, &titles.join(", "), style);
    }
    if quiet > 0 {
        let (paint, off) = paint(Verdict::Ok, style);
        let _ = writeln!(out, "  {paint}ok{off}       {quiet} passed");
    }
}

fn paint(verdict: Verdict, style: Style) -> (&'static str, &'static str) {
    if style.color {
        (color(verdict), OFF)
    } else {
        ("", "")
    }
}

fn title(finding: &Finding, several: bool) -> String {
    let mut title = finding.title.clone();
    if !finding.subject.is_empty() {
        let _ = write!(title, " ({})", visible(&finding.subject));
    }
    if let Some(host) = finding.host.as_ref().filter(|_| several) {
        let _ = write!(title, " on {}", visible(host));
    }
    title
}

fn entry(out: &mut String, finding: &Finding, title: &str, style: Style) {
    let (paint, off) = paint(finding.verdict, style);
    let word = finding.verdict.word();
    let _ = writeln!(out, "  {paint}{word:<8}{off} {title}");
    for line in visible(&finding.saw).lines() {
        let _ = writeln!(out, "           {line}");
    }
    for (label, text) in [("why", &finding.why), ("fix", &finding.mend)] {
        for (number, line) in visible(text).lines().enumerate() {
            let label = if number == 0 { label } else { "" };
            let _ = writeln!(out, "    {label:>6} {line}");
        }
    }
}
