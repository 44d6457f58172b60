//! What the catalogue of the cluster's events promises is also told.

use super::{Finding, Source};

/// The catalogue.
const CATALOGUE: &str = "crates/cluster/cluster/src/events.rs";

/// Kinds of events that nothing tells.
pub(crate) fn check(sources: &[Source]) -> Vec<Finding> {
    let Some(catalogue) = sources.iter().find(|source| source.path == CATALOGUE) else {
        return vec![Finding::new(CATALOGUE, "the catalogue of events is gone")];
    };
    let is_told = |kind: &&str| {
        let names = [format!("Code::{kind}"), format!("Event::{kind}")];
        let mut others = sources.iter().filter(|source| source.path != CATALOGUE);
        others.any(|source| names.iter().any(|name| source.text.contains(name)))
    };
    let untold = kinds(&catalogue.text).filter(|kind| !is_told(kind));
    untold
        .map(|kind| {
            Finding::new(
                CATALOGUE,
                format!("{kind} is never told: tell it where it happens"),
            )
        })
        .collect()
}

/// `NodeLost` of a line such as `NodeLost = 101, "node-lost", …`.
fn kinds(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| {
        let (kind, rest) = line.trim().split_once(" = ")?;
        let (number, rest) = rest.split_once(", ")?;
        let is_entry = number.parse::<u16>().is_ok() && rest.starts_with('"');
        is_entry.then_some(kind)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_that_nothing_tells_is_found() {
        let source = |path: &str, text: &str| Source {
            path: path.to_owned(),
            text: text.to_owned(),
        };
        let catalogue = source(
            CATALOGUE,
            "    Lost = 1, \"lost\", Info,\n    Back = 2, \"back\", Info,\n",
        );
        let told = source("crates/cluster/node/src/x.rs", "tell(Code::Lost)");
        let found = check(&[catalogue, told]);
        assert_eq!(found.len(), 1);
        assert!(found[0].text.starts_with("Back "));
    }
}
