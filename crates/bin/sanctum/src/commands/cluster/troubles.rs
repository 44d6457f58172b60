//! What is not as it should be in a cluster, and what to do about it.

use std::fmt::Write as _;

use api::cluster::{ClusterView, NetworkView, NodeView, Reached, RoleView};

use super::status::Mood;
use crate::limits;

/// Something that a person should look at.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Trouble {
    mood: Mood,
    what: String,
    next: String,
}

fn bad(what: String, next: String) -> Trouble {
    let mood = Mood::Bad;
    Trouble { mood, what, next }
}

fn care(what: String, next: String) -> Trouble {
    let mood = Mood::Care;
    Trouble { mood, what, next }
}

/// All of them, the worst first. What follows from a node that is down is not told again.
pub(super) fn find(view: &ClusterView) -> Vec<Trouble> {
    let mut troubles = Vec::new();
    troubles.extend(quorum(view));
    troubles.extend(view.roles.iter().filter_map(role));
    troubles.extend(view.nodes.iter().filter_map(|each| node(view, each)));
    troubles.extend(view.nodes.iter().flat_map(obstacles));
    troubles.extend(witness(view));
    troubles.extend(view.shortage.as_ref().map(|lost| {
        let next = "add memory or a node, or stop VMs that are not needed";
        care(
            format!("not enough failover capacity: {lost}"),
            next.to_owned(),
        )
    }));
    troubles.extend(view.networks.iter().filter_map(|each| network(view, each)));
    // Keeps the order of equal ones.
    troubles.sort_by_key(|trouble| std::cmp::Reverse(trouble.mood));
    troubles
}

/// As errors are told, and an empty line after them.
pub(super) fn told(troubles: &[Trouble], color: bool) -> String {
    let mut text = String::new();
    for trouble in troubles.iter().take(limits::STATUS_ROWS) {
        let label = match trouble.mood {
            Mood::Bad => "error:",
            Mood::Care | Mood::Well => "warning:",
        };
        let label = trouble.mood.painted(label, color);
        let _ = writeln!(text, "{label} {}", visible(&trouble.what));
        let _ = writeln!(text, "  what to do: {}", visible(&trouble.next));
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

fn quorum(view: &ClusterView) -> Option<Trouble> {
    // A single node that has just started has yet to choose itself.
    if !view.quorum && view.voters.len() > 1 {
        let silent = view.voters.iter().filter(|voter| voter.silent.is_some());
        let silent: Vec<&str> = silent.map(|voter| voter.name.as_str()).collect();
        let silent = match silent.as_slice() {
            [] => "the other members".to_owned(),
            names => names.join(", "),
        };
        return Some(bad(
            format!(
                "{} has no quorum: its roles are stopped and the configuration is read-only",
                view.told_by
            ),
            format!(
                "restore {silent} or the network; only after a permanent loss, run `sanctum cluster force-quorum`"
            ),
        ));
    }
    let leaderless = view.leader.is_none();
    leaderless.then(|| {
        let next = "check again in a few seconds";
        care(
            "the cluster has no leader: an election is in progress".to_owned(),
            next.to_owned(),
        )
    })
}

fn role(role: &RoleView) -> Option<Trouble> {
    let name = &role.name;
    let stuck = role
        .resources
        .iter()
        .find_map(|resource| match &resource.reached {
            Some(Reached::Stuck { why }) => Some((&resource.name, why)),
            _ => None,
        });
    if let Some((resource, why)) = stuck {
        let node = role.node.as_deref().unwrap_or("its node");
        return Some(bad(
            format!("cannot stop resource {resource} of role {name} on {node}: {why}"),
            format!(
                "reboot {node}, or make sure that the role is stopped there and run `sanctum cluster role \
                 confirm-fenced {name}`"
            ),
        ));
    }
    let state = match role.state.as_str() {
        "failed" => "has failed",
        "partly" => "is degraded",
        // Offline with a reason: not because somebody wanted it.
        "offline" if role.why.is_some() => "is not running on any node",
        _ => return None,
    };
    let why = role.why.as_ref().map(|why| format!(": {why}"));
    Some(bad(
        format!("role {name} {state}{}", why.unwrap_or_default()),
        format!(
            "find the cause with `sanctum cluster role show {name}`, fix it, then run `sanctum cluster role start {name}`"
        ),
    ))
}

fn node(view: &ClusterView, node: &NodeView) -> Option<Trouble> {
    let name = &node.name;
    let voter = view.voters.iter().find(|voter| &voter.name == name);
    let silent = voter.and_then(|voter| voter.silent.as_ref());
    match (node.state.as_str(), silent) {
        ("down", why) => {
            let why = why.map(|why| format!(": {why}")).unwrap_or_default();
            let next =
                "check the node's power, console and cables, then run `sanctum cluster validate`";
            Some(bad(format!("node {name} is down{why}"), next.to_owned()))
        }
        ("quarantined", _) => Some(care(
            format!("node {name} is quarantined after repeated failures and accepts no roles"),
            format!("fix the cause, then run `sanctum cluster node resume {name}`"),
        )),
        (_, Some(why)) => Some(care(
            format!("node {name} is up but is not voting: {why}"),
            format!("check `sanctum cluster log` and the local disk of {name}"),
        )),
        _ => None,
    }
}

/// What keeps roles away from a node that is up.
fn obstacles(node: &NodeView) -> Vec<Trouble> {
    let name = &node.name;
    let links = node.links_down.iter().map(|link| {
        bad(
            format!("node {name} has no link on {link}"),
            "check the cable and the switch port".to_owned(),
        )
    });
    let leftovers = node.leftovers.iter().map(|(role, user)| {
        let what = format!(
            "node {name} cannot run role {role}: the role's disk is still in use there ({user})"
        );
        care(
            what,
            format!("on {name}, unmount the disk or stop the process that uses it"),
        )
    });
    links
        .chain(leftovers)
        .filter(|_| node.state != "down")
        .collect()
}

fn witness(view: &ClusterView) -> Option<Trouble> {
    let witness = view.voters.iter().find(|voter| voter.witness)?;
    let why = witness.silent.as_ref()?;
    Some(care(
        format!("witness {} is unreachable: {why}", witness.name),
        "check the witness host and its network; one more failure can stop the cluster".to_owned(),
    ))
}

fn network(view: &ClusterView, network: &NetworkView) -> Option<Trouble> {
    let subnet = &network.subnet;
    let is_down = |name: &&String| {
        let mut nodes = view.nodes.iter();
        nodes.any(|node| &&node.name == name && node.state == "down")
    };
    let silent: Vec<&str> = network
        .silent
        .iter()
        .filter(|name| !is_down(name))
        .map(String::as_str)
        .collect();
    let what = match (network.state.as_str(), silent.as_slice()) {
        ("up", _) | (_, []) => return None,
        ("down", _) => format!("network {subnet} is down: no heartbeat from any node"),
        (_, names) => format!("no heartbeat from {} on network {subnet}", names.join(", ")),
    };
    let next =
        "check the cables and the switch, then run `sanctum cluster validate --only network`";
    Some(care(what, next.to_owned()))
}

#[cfg(test)]
mod tests {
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
