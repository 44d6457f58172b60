//! The report as JUnit XML, for what runs checks and shows their history.

use std::fmt::Write as _;

use super::Report;
use super::html::escape;
use crate::check::{Category, Finding, Verdict};

pub(super) fn render(report: &Report) -> String {
    let mut out = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".to_owned();
    let _ = writeln!(
        out,
        "<testsuites name=\"{}\">",
        attribute(&report.heading())
    );
    for category in Category::ALL {
        let findings = report.of(category);
        if findings.is_empty() {
            continue;
        }
        let count = |verdict| {
            let same = |finding: &&&Finding| finding.verdict == verdict;
            findings.iter().filter(same).count()
        };
        let _ = writeln!(
            out,
            "<testsuite name=\"{}\" timestamp=\"{}\" tests=\"{}\" failures=\"{}\" errors=\"0\" \
             skipped=\"{}\">",
            category.title(),
            attribute(&report.taken),
            findings.len(),
            count(Verdict::Failure),
            count(Verdict::NotRun)
        );
        for finding in findings {
            case(&mut out, finding);
        }
        out.push_str("</testsuite>\n");
    }
    out.push_str("</testsuites>\n");
    out
}

/// Line ends would become blanks.
fn attribute(text: &str) -> String {
    escape(text).replace('\n', "&#10;")
}

fn case(out: &mut String, finding: &Finding) {
    let mut name = finding.title.clone();
    let places = [Some(&finding.subject), finding.host.as_ref()];
    for place in places
        .into_iter()
        .flatten()
        .filter(|place| !place.is_empty())
    {
        let _ = write!(name, " · {place}");
    }
    let _ = write!(
        out,
        "<testcase classname=\"{}\" name=\"{}\">",
        attribute(&finding.check),
        attribute(&name)
    );
    let saw = attribute(&finding.saw);
    let rest = [&finding.why, &finding.mend]
        .map(|text| escape(text))
        .join("\n");
    let _ = match finding.verdict {
        Verdict::Failure => write!(out, "<failure message=\"{saw}\">{rest}</failure>"),
        Verdict::NotRun => write!(out, "<skipped message=\"{saw}\"/>"),
        verdict => write!(
            out,
            "<system-out>{}: {}\n{rest}</system-out>",
            verdict.word(),
            escape(&finding.saw)
        ),
    };
    out.push_str("</testcase>\n");
}

#[cfg(test)]
mod tests {
    use crate::check::Seen;
    use crate::{Role, Wishes};

    use super::*;

    #[test]
    fn each_finding_is_a_case() {
        let broken = Seen::failure("a \"b\" <c>\nd").about("eth0").mend("e & f");
        let left = Seen::not_run("no time");
        let findings = [(broken, Some("node1")), (left, None)]
            .map(|(seen, host)| seen.finding("test", "Test", Category::Network, host));
        let taken = "2026-12-18T12:00:00Z".to_owned();
        let wishes = Wishes::of(Role::Node);
        let report = Report::of_findings(taken, findings.into(), Vec::new(), wishes);
        let text = render(&report);
        assert!(
            text.contains("tests=\"2\" failures=\"1\" errors=\"0\" skipped=\"1\""),
            "{text}"
        );
        assert!(
            text.contains(
                "name=\"Test · eth0 · node1\"><failure message=\"a &quot;b&quot; &lt;c&gt;&#10;d\">"
            ),
            "{text}"
        );
        assert!(
            text.contains("e &amp; f</failure>") && text.contains("<skipped message=\"no time\"/>")
        );
    }
}
