//! `sanctum apply --status` and `--retry`: hosts that missed a policy change.

use api::{Client, Code, Problem, problem};
use futures_util::stream::{self, StreamExt as _};
use jiff::Timestamp;
use serde::Serialize;

use crate::cli::Context;
use crate::commands::count;
use crate::failure::Failure;
use crate::hosts::Hosts;
use crate::hosts::behind::{self, Missed};
use crate::limits;

/// A host that was behind when the command started.
#[derive(Serialize)]
struct Row<'a> {
    host: &'a str,
    behind: bool,
    /// Name of the missed policy; `null` for a missed removal.
    policy: Option<&'a str>,
    since: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Problem>,
    #[serde(skip)]
    missed: &'a Missed,
}

/// Checks the hosts that are behind, and with `retry` sends the missed changes. An empty `to` selects all hosts.
pub(super) async fn run(context: &Context, to: &[String], retry: bool) -> Result<(), Failure> {
    let chosen = Hosts::load()?.chosen_by(to)?;
    let mut list = behind::load()?;
    list.retain(|host, _| to.is_empty() || chosen.contains(host));
    let checks = list
        .iter()
        .map(|(host, missed)| check(context, host, missed, retry));
    let rows: Vec<Row<'_>> = stream::iter(checks)
        .buffered(limits::HOSTS_AT_ONCE)
        .collect()
        .await;
    if rows.is_empty() {
        return context.output.done(&rows, "no host is behind");
    }
    let cells = rows.iter().map(|row| match row.behind {
        true => vec![row.host.to_owned(), row.missed.summary()],
        false => vec![row.host.to_owned(), "caught up".to_owned()],
    });
    context
        .output
        .list(&rows, &["host", "policy"], cells.collect())?;
    let (still_behind, caught_up): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.behind);
    // Another command may have recorded a later change meanwhile.
    behind::update(|list| {
        list.retain(|host, missed| {
            !caught_up
                .iter()
                .any(|row| row.host == host && row.missed == &*missed)
        });
    })?;
    if still_behind.is_empty() {
        return Ok(());
    }
    let mut problem = problem!(Refused, "{} behind", count(still_behind.len(), "host"))
        .next("when the hosts are reachable, run `sanctum apply --retry`");
    for row in still_behind {
        let lines = row
            .problem
            .iter()
            .flat_map(|problem| super::failure_lines(row.host, problem));
        problem.details.extend(lines);
    }
    Err(Failure::failed(problem))
}

async fn check<'a>(context: &Context, host: &'a str, missed: &'a Missed, retry: bool) -> Row<'a> {
    let result = match super::client(host, context) {
        Ok(client) => catch_up(&client, missed, retry).await,
        Err(failure) => Err(failure),
    };
    Row {
        host,
        behind: !matches!(result, Ok(true)),
        policy: missed.policy.as_ref().map(|policy| policy.name.as_str()),
        since: missed.time,
        problem: result.err().map(|failure| failure.problem),
        missed,
    }
}

/// Returns whether the host has the missed change now. Another workstation may have delivered it.
async fn catch_up(client: &Client, missed: &Missed, retry: bool) -> Result<bool, Failure> {
    let active = client.policy().await?.policy;
    let applied = active
        .as_ref()
        .and_then(|active| active.time.parse::<Timestamp>().ok());
    let is_newer = applied.is_some_and(|applied| applied > missed.time);
    let is_current = match (&active, &missed.policy) {
        (None, None) => true,
        // The host stores the text with the key names of the first release, so equal policies can differ in text.
        (Some(active), Some(wanted)) if active.name == wanted.name => {
            active.text == wanted.text || is_newer && !client.diff_policy(wanted).await?.changed
        }
        _ => false,
    };
    if is_current {
        return Ok(true);
    }
    if let Some(active) = active.filter(|_| is_newer) {
        let what = format!(
            "{} applied a newer policy {} at {}",
            active.who, active.name, active.time
        );
        let next = "apply the policy that the host should have with `sanctum apply FILE --to HOST`";
        return Err(Problem::new(Code::Refused, what).next(next).into());
    }
    if !retry {
        return Ok(false);
    }
    if missed.removal {
        client.remove_policy().await?;
    }
    if let Some(policy) = &missed.policy {
        client.set_policy(policy).await?;
    }
    Ok(true)
}
