//! Prints the failing health checks at the top of `sanctum cluster status`.

use std::fmt::Write as _;

pub(super) use api::health::cluster_checks as find;
use api::health::{HealthCheck, HealthStatus};

use super::status::Mood;
use crate::limits;

/// As errors are told, and an empty line after them.
pub(super) fn told(troubles: &[HealthCheck], color: bool) -> String {
    let mut text = String::new();
    for trouble in troubles.iter().take(limits::STATUS_ROWS) {
        let label = match trouble.severity {
            HealthStatus::Critical => Mood::Bad.painted("error:", color),
            _ => Mood::Care.painted("warning:", color),
        };
        let what = match trouble.name.as_str() {
            "role-failed" => format!("{}: {}", trouble.message, trouble.cause),
            _ => trouble.message.clone(),
        };
        let _ = writeln!(text, "{label} {}", visible(&what));
        let _ = writeln!(text, "  what to do: {}", visible(&trouble.remedy));
    }
    let more = troubles.len().saturating_sub(limits::STATUS_ROWS);
    if more > 0 {
        let _ = writeln!(text, "and {more} more");
    }
    if !troubles.is_empty() {
        text.push('\n');
    }
    text
}

/// What programs of others said cannot move the cursor.
fn visible(text: &str) -> String {
    let safe = |c: char| if c.is_control() { ' ' } else { c };
    text.trim_end().chars().map(safe).collect()
}

#[cfg(test)]
mod tests {
    use api::cluster::Reached;

    use super::super::status::tests::well;
    use super::*;

    #[test]
    fn nothing_is_wrong() {
        assert_eq!(find(&well()), []);
        assert_eq!(told(&[], false), "");
    }

    #[test]
    fn a_node_that_is_down_is_told_once() {
        let mut view = well();
        view.nodes[1].state = "down".to_owned();
        view.voters[1].silent = Some("no answer".to_owned());
        for network in &mut view.networks {
            network.state = "partly".to_owned();
            network.silent = vec!["b".to_owned()];
        }
        insta::assert_snapshot!(told(&find(&view), false), @r"
        error: node b is down: no answer
          what to do: check the node's power, console and cables, then run `sanctum cluster validate`
        ");
    }

    #[test]
    fn everything_at_once_the_worst_first() {
        let mut view = well();
        view.quorum = false;
        view.leader = None;
        view.voters[2].silent = Some("connection refused".to_owned());
        view.networks[0].state = "partly".to_owned();
        view.networks[0].silent = vec!["b".to_owned()];
        view.nodes[1].state = "quarantined".to_owned();
        view.shortage = Some("without a there is no place for mail".to_owned());
        let mut stuck = view.roles[0].clone();
        view.roles[0].state = "failed".to_owned();
        view.roles[0].why = Some("postgresql ended with code 1".to_owned());
        stuck.name = "files".to_owned();
        stuck.resources[0].reached = Some(Reached::Stuck {
            why: "it ignores SIGKILL\n".to_owned(),
        });
        view.roles.push(stuck);
        insta::assert_snapshot!(told(&find(&view), false), @r"
        error: a has no quorum: its roles are stopped and the configuration is read-only
          what to do: restore san1 or the network; only after a permanent loss, run `sanctum cluster force-quorum`
        error: role db has failed: postgresql ended with code 1
          what to do: find the cause with `sanctum cluster role show db`, fix it, then run `sanctum cluster role start db`
        error: cannot stop resource address of role files on a: it ignores SIGKILL
          what to do: reboot a, or make sure that the role is stopped there and run `sanctum cluster role confirm-fenced files`
        warning: node b is quarantined after repeated failures and accepts no roles
          what to do: fix the cause, then run `sanctum cluster node resume b`
        warning: witness san1 is unreachable: connection refused
          what to do: check the witness host and its network; one more failure can stop the cluster
        warning: not enough failover capacity: without a there is no place for mail
          what to do: add memory or a node, or stop VMs that are not needed
        warning: no heartbeat from b on network 10.0.1.0/24
          what to do: check the cables and the switch, then run `sanctum cluster validate --only network`
        ");
    }
}
