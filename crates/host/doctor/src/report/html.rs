//! The report as one HTML file: no script, nothing fetched, light and dark, fit for printing.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::{Report, show, visible};
use crate::check::{Category, Finding, Verdict};
use crate::show::Show;

const STYLE: &str = "
:root{color-scheme:light dark;--bg:#fbfaf8;--card:#fff;--ink:#1d2226;--soft:#5d666e;--line:#e3e0da;
--ok:#1f7a4d;--note:#22648f;--not-run:#77529c;--warning:#996300;--failure:#b3261e}
@media(prefers-color-scheme:dark){:root{--bg:#15181b;--card:#1d2125;--ink:#e6e8ea;--soft:#9aa4ad;
--line:#30363c;--ok:#5ec896;--note:#6fb6e6;--not-run:#bf9fe0;--warning:#e6b04d;--failure:#ff8a80}}
*{box-sizing:border-box}
body{margin:0;background:var(--bg);color:var(--ink);font:16px/1.55 system-ui,sans-serif}
main{max-width:60rem;margin:0 auto;padding:2rem 1.25rem 4rem}
h1{font-size:1.6rem;margin:0 0 .25rem}h2{font-size:1.15rem;margin:2.25rem 0 .75rem}
header p{margin:0;color:var(--soft)}
.sum{display:flex;flex-wrap:wrap;gap:.5rem;margin:1.25rem 0;padding:0;list-style:none}
.sum li{border:1px solid var(--line);border-radius:.6rem;background:var(--card);padding:.35rem .8rem}
.sum b{font-size:1.15rem;margin-right:.35rem}
article,details{background:var(--card);border:1px solid var(--line);border-left:4px solid var(--c);
border-radius:.5rem;padding:.7rem 1rem;margin:.6rem 0}
article h3{font-size:1rem;margin:0 0 .25rem}article p{margin:.25rem 0}
.v{color:var(--c);font-weight:600;margin-right:.5rem}.soft{color:var(--soft);font-weight:400}
.ok{--c:var(--ok)}.note{--c:var(--note)}.not-run{--c:var(--not-run)}
.warning{--c:var(--warning)}.failure{--c:var(--failure)}
pre{margin:.4rem 0 0;padding:.5rem .75rem;border-radius:.4rem;background:var(--bg);
border:1px solid var(--line);white-space:pre-wrap;overflow-wrap:anywhere;font-size:.875rem}
details>summary{cursor:pointer}details article{border-width:0 0 0 4px;padding:.2rem .8rem}
table{border-collapse:collapse;font-size:.9rem}td{padding:.1rem 1rem .1rem 0}
.say{border-left:6px solid var(--c);padding:.6rem 1rem;margin:1.25rem 0 0;font-size:1.1rem;
background:var(--card);border-radius:.5rem}
nav{display:flex;flex-wrap:wrap;gap:.25rem 2.5rem}nav h3{font-size:.95rem;margin:.75rem 0 .25rem}
nav ul{list-style:none;margin:0;padding:0;font-size:.9rem}nav a{color:inherit}
nav .v{display:inline-block;min-width:4.5rem}
.wide{overflow-x:auto}.grid{margin:.5rem 0;font-size:.85rem}.grid caption{text-align:left;
color:var(--soft)}.grid th{text-align:left;font-weight:600}
.grid th,.grid td{padding:.2rem .8rem .2rem 0;border-bottom:1px solid var(--line);vertical-align:top}
td b{color:var(--c);font-weight:600}
figure{margin:.75rem 0}figcaption{color:var(--soft);font-size:.85rem}
svg{width:100%;height:auto;font-size:11px}svg line{stroke:var(--line)}svg text{fill:var(--soft)}
svg g,.key b{fill:var(--p);color:var(--p)}svg g text{fill:var(--failure)}
.key{list-style:none;margin:0;padding:0;font-size:.85rem}
.s0{--p:#2f7fc1}.s1{--p:#d9730d}.s2{--p:#2e9e6b}.s3{--p:#a35bc4}.s4{--p:#b8860b}.s5{--p:#c2456b}
@media print{body{background:none}article,figure,nav div{break-inside:avoid}}
";

pub(super) fn render(report: &Report) -> String {
    let heading = escape(&report.heading());
    let role = if report.title.is_empty() {
        format!("Role: {}, ", report.wishes.role.name())
    } else {
        String::new()
    };
    let mut out = String::new();
    let _ = write!(
        out,
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n\
         <title>{heading}</title>\n<style>{STYLE}</style>\n</head>\n<body>\n<main>\n\
         <header>\n<h1>{heading}</h1>\n<p>{role}{}</p>\n</header>\n",
        escape(&report.taken),
    );
    if !report.summary.is_empty() {
        let (class, text) = (class(report.verdict), escape(&report.summary));
        let _ = writeln!(out, "<p class=\"say {class}\">{text}</p>");
    }
    summary(&mut out, report);
    if !report.title.is_empty() {
        contents(&mut out, report);
    }
    for category in Category::ALL {
        chapter(&mut out, report, category);
    }
    facts(&mut out, report);
    out.push_str("</main>\n</body>\n</html>\n");
    out
}

pub(super) fn class(verdict: Verdict) -> String {
    verdict.word().replace(' ', "-")
}

/// Every test on one screen: how it came out, and where more is said of it.
fn contents(out: &mut String, report: &Report) {
    out.push_str("<nav>\n");
    for category in Category::ALL {
        let findings = report.of(category);
        let mut tests: Vec<(&str, &str, Verdict)> = Vec::new();
        for finding in findings {
            let known = tests.iter_mut().find(|test| test.0 == finding.check);
            match known {
                Some(test) => test.2 = test.2.max(finding.verdict),
                None => tests.push((&finding.check, &finding.title, finding.verdict)),
            }
        }
        if tests.is_empty() {
            continue;
        }
        let _ = writeln!(out, "<div><h3>{}</h3><ul>", category.title());
        for (id, title, verdict) in tests {
            let (id, title) = (escape(id), escape(title));
            let _ = writeln!(
                out,
                "<li class=\"{}\"><span class=\"v\">{}</span><a href=\"#{id}\">{title}</a></li>",
                class(verdict),
                verdict.word()
            );
        }
        out.push_str("</ul></div>\n");
    }
    out.push_str("</nav>\n");
}

fn summary(out: &mut String, report: &Report) {
    out.push_str("<ul class=\"sum\">\n");
    for verdict in Verdict::ALL.into_iter().rev() {
        let class = class(verdict);
        let count = report.counts.get(&class).copied().unwrap_or(0);
        let word = verdict.word();
        let _ = writeln!(
            out,
            "<li class=\"{class}\"><b class=\"v\">{count}</b>{word}</li>"
        );
    }
    out.push_str("</ul>\n");
}

/// Plots are worth a look although all is well.
fn is_drawn(finding: &Finding) -> bool {
    finding
        .shows
        .iter()
        .any(|show| matches!(show, Show::Plot(_)))
}

fn chapter(out: &mut String, report: &Report, category: Category) {
    let findings = report.of(category);
    let mut named = BTreeSet::new();
    if findings.is_empty() {
        return;
    }
    let (several, anchors) = (report.hosts.len() > 1, !report.title.is_empty());
    let (fine, told): (Vec<&Finding>, Vec<&Finding>) = findings
        .into_iter()
        .partition(|finding| finding.verdict == Verdict::Ok && !is_drawn(finding));
    let _ = writeln!(out, "<section>\n<h2>{}</h2>", category.title());
    for finding in told {
        entry(
            out,
            finding,
            several,
            anchors && named.insert(&finding.check),
        );
    }
    if !fine.is_empty() {
        let _ = writeln!(
            out,
            "<details class=\"ok\"><summary><span class=\"v\">ok</span>{} passed</summary>",
            fine.len()
        );
        for finding in fine {
            entry(
                out,
                finding,
                several,
                anchors && named.insert(&finding.check),
            );
        }
        out.push_str("</details>\n");
    }
    out.push_str("</section>\n");
}

fn entry(out: &mut String, finding: &Finding, several: bool, first: bool) {
    let _ = write!(
        out,
        "<article{} class=\"{}\"><h3><span class=\"v\">{}</span>{}",
        if first {
            format!(" id=\"{}\"", escape(&finding.check))
        } else {
            String::new()
        },
        class(finding.verdict),
        finding.verdict.word(),
        escape(&finding.title)
    );
    for place in [
        Some(&finding.subject),
        finding.host.as_ref().filter(|_| several),
    ]
    .into_iter()
    .flatten()
    {
        if !place.is_empty() {
            let _ = write!(out, " <span class=\"soft\">· {}</span>", escape(place));
        }
    }
    let _ = writeln!(out, "</h3>\n<p>{}</p>", escape(&finding.saw));
    if !finding.why.is_empty() {
        let _ = writeln!(out, "<p class=\"soft\">{}</p>", escape(&finding.why));
    }
    if !finding.measures.is_empty() {
        out.push_str("<table>");
        for measure in &finding.measures {
            let (name, unit) = (escape(&measure.name), escape(&measure.unit));
            let _ = write!(
                out,
                "<tr><td>{name}</td><td>{} {unit}</td></tr>",
                measure.value
            );
        }
        out.push_str("</table>\n");
    }
    if !finding.did.is_empty() {
        let _ = writeln!(
            out,
            "<p class=\"soft\">Method: {}</p>",
            escape(&finding.did)
        );
    }
    for one in &finding.shows {
        show::render(out, one);
    }
    if !finding.mend.is_empty() {
        let _ = writeln!(out, "<pre>{}</pre>", escape(&finding.mend));
    }
    out.push_str("</article>\n");
}

/// All that was seen, for whoever helps from afar.
fn facts(out: &mut String, report: &Report) {
    out.push_str("<section>\n<h2>Collected data</h2>\n");
    for host in &report.hosts {
        let text = serde_json::to_string_pretty(host).unwrap_or_default();
        let _ = writeln!(
            out,
            "<details><summary>{}</summary><pre>{}</pre></details>",
            escape(&host.host),
            escape(&text)
        );
    }
    out.push_str("</section>\n");
}

/// Text that means only itself in HTML.
pub(super) fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in visible(text).chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            c => out.push(c),
        }
    }
    out
}
