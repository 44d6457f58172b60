//! Shows the output of resources that start slowly or fail.

use std::collections::BTreeMap;

use api::cluster::RoleView;
use api::maintenance::ResourceOutput;
use tokio::time::Instant;

use crate::cli::Context;
use crate::{limits, output};

/// The output of a role that is in transition or in trouble.
///
/// It only supplements the role's state. So it is empty for users who may not read it, and if the node does not answer.
pub(super) async fn fetch(context: &Context, role: &RoleView) -> Vec<ResourceOutput> {
    if role.why.is_none() && !matches!(role.state.as_str(), "starting" | "stopping") {
        return Vec::new();
    }
    context
        .client
        .role_output(&role.name)
        .await
        .unwrap_or_default()
}

/// A heading, and the indented lines.
pub(super) fn block(one: &ResourceOutput) -> String {
    let lines = one.lines.join("\n  ");
    output::plain(&format!(
        "recent output of {} on {}:\n  {lines}",
        one.resource, one.node
    ))
}

/// Follows the output of a role while a command waits for it.
pub(super) struct Follower {
    due: Instant,
    /// The last lines seen, by resource and node.
    seen: BTreeMap<String, Vec<String>>,
}

impl Follower {
    pub(super) fn new() -> Self {
        Self {
            due: Instant::now() + limits::ROLE_SLOW_TIME,
            seen: BTreeMap::new(),
        }
    }

    /// The lines that are new since the last call, each with its source. There are none until the wait has become slow.
    pub(super) async fn next(&mut self, context: &Context, role: &RoleView) -> Vec<String> {
        let mut lines = Vec::new();
        if Instant::now() < self.due {
            return lines;
        }
        let is_first = self.seen.is_empty();
        for one in fetch(context, role).await {
            let source = format!("{} on {}", one.resource, one.node);
            let seen = self.seen.entry(source.clone()).or_default();
            let new = appended(seen, &one.lines).iter();
            lines.extend(new.map(|line| output::plain(&format!("{source}: {line}"))));
            *seen = one.lines;
        }
        if is_first && !lines.is_empty() {
            lines.insert(0, "output so far, including earlier runs:".to_owned());
        }
        self.due = Instant::now() + limits::ROLE_OUTPUT_POLL;
        lines
    }
}

/// What follows the overlap of two successive tails of a log.
fn appended<'a>(before: &[String], now: &'a [String]) -> &'a [String] {
    let mut suffixes = (0..before.len()).filter_map(|start| before.get(start..));
    suffixes
        .find_map(|suffix| now.strip_prefix(suffix))
        .unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_new_once() {
        let lines = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
        for (before, now, new) in [
            ("", "ab", "ab"),
            ("ab", "ab", ""),
            ("abc", "bcde", "de"),
            ("ab", "xy", "xy"),
            ("a", "aa", "a"),
        ] {
            assert_eq!(appended(&lines(before), &lines(now)), lines(new));
        }
    }
}
