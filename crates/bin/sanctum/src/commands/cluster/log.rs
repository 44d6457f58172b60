//! `sanctum cluster log`: the logs of all members as one.

use api::cluster::{LogQuery, LogView};
use clap::Args;
use jiff::{SignedDuration, Timestamp};

use crate::cli::Context;
use crate::failure::Failure;
use crate::output;
use crate::progress;

/// Which part of it.
#[derive(Args, Debug)]
pub(crate) struct Log {
    /// Show this much history, such as 30s, 10m or 2h
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = seconds)]
    since: u64,
}

fn seconds(text: &str) -> Result<u64, String> {
    let wrong = || "expected a duration such as 30s, 10m or 2h".to_owned();
    let time: SignedDuration = text.parse().map_err(|_| wrong())?;
    u64::try_from(time.as_secs())
        .ok()
        .filter(|seconds| *seconds > 0)
        .ok_or_else(wrong)
}

impl Log {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let query = LogQuery {
            seconds: self.since,
        };
        let view = progress::waiting("collecting logs", context.client.cluster_log(&query)).await?;
        context.output.show(&view, &merged(&view))
    }
}

/// All lines in the order of their times, each with its member's name; at the end those members whose
/// log could not be had.
fn merged(view: &LogView) -> String {
    let width = view.nodes.iter().map(|node| node.name.len()).max();
    let width = width.unwrap_or(0);
    let mut lines = Vec::new();
    for node in &view.nodes {
        let mut at = Timestamp::MIN;
        for line in &node.lines {
            // A line without a time belongs to the one before it.
            let first = line.split_whitespace().next().unwrap_or("");
            at = first.parse().unwrap_or(at);
            lines.push((at, &node.name, line));
        }
    }
    // Keeps the order within a member where times are the same.
    lines.sort_by_key(|(at, ..)| *at);
    let told =
        |name: &str, line: &str| output::line(&[format!("{name:width$}"), line.to_owned()]) + "\n";
    let mut text: String = lines
        .iter()
        .map(|(_, name, line)| told(name, line))
        .collect();
    for node in &view.nodes {
        if let Some(trouble) = &node.trouble {
            text.push_str(&told(&node.name, &format!("(log incomplete: {trouble})")));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use api::cluster::NodeLog;

    use super::*;

    #[test]
    fn times() {
        assert_eq!(seconds("10m"), Ok(600));
        assert_eq!(seconds("2h"), Ok(7200));
        for text in ["", "10", "-5m", "0s", "soon"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn logs_are_one_in_the_order_of_time() {
        let log = |name: &str, lines: &[&str], trouble: Option<&str>| NodeLog {
            name: name.to_owned(),
            lines: lines.iter().map(|line| (*line).to_owned()).collect(),
            trouble: trouble.map(str::to_owned),
        };
        let view = LogView {
            nodes: vec![
                log(
                    "a",
                    &[
                        "2026-12-18T10:00:01.5Z  WARN node b is silent",
                        "  for 3 s",
                        "2026-12-18T10:00:04Z  INFO role db starts",
                    ],
                    None,
                ),
                log("san1", &["2026-12-18T10:00:02Z  INFO a vote"], None),
                log("b", &[], Some("no answer")),
            ],
        };
        insta::assert_snapshot!(merged(&view), @r"
        a     2026-12-18T10:00:01.5Z  WARN node b is silent
        a       for 3 s
        san1  2026-12-18T10:00:02Z  INFO a vote
        a     2026-12-18T10:00:04Z  INFO role db starts
        b     (log incomplete: no answer)
        ");
    }
}
