//! `sanctum cluster status`: the cluster on one screen.

use std::cmp::Reverse;
use std::net::IpAddr;

use api::cluster::{ClusterQuery, ClusterView};

use super::{disk, events, network, node, role, settings, troubles};
use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;
use crate::limits;
use crate::output::{self, Format};

/// How something stands.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Mood {
    /// As it should.
    Well,
    /// On its way, or worse than it could be.
    Care,
    /// Not as it should.
    Bad,
}

/// What switches colours off.
const OFF: &str = "\x1b[0m";

impl Mood {
    /// What switches its colour on.
    const fn paint(self) -> &'static str {
        match self {
            Self::Well => "",
            Self::Care => "\x1b[33m",
            Self::Bad => "\x1b[1;31m",
        }
    }

    /// `text` in its colour, where colours are wanted.
    pub(super) fn painted(self, text: &str, color: bool) -> String {
        match self {
            Self::Care | Self::Bad if color => format!("{}{text}{OFF}", self.paint()),
            _ => text.to_owned(),
        }
    }
}

/// The text for a state of a role or network in the API.
pub(super) fn state_word(state: &str) -> &str {
    match state {
        "partly" => "degraded",
        other => other,
    }
}

/// Shows the cluster as this host's service sees it, or whoever answers at one of its addresses.
pub(super) async fn run(context: &Context, at: Option<IpAddr>) -> Result<(), Failure> {
    let view = match at {
        Some(address) => {
            context
                .client
                .cluster_view(&ClusterQuery { at: Some(address) })
                .await?
        }
        None => match context.client.cluster().await {
            Ok(view) => view,
            Err(error) => {
                if matches!(error, api::ClientError::Problem(_))
                    && context.output.format == Format::Table
                {
                    show_inactive(context).await?;
                }
                return Err(error.into());
            }
        },
    };
    context
        .output
        .show(&view, &screen(&view, output::color_on_stdout()))
}

/// Shows the state of a node that has no view of its cluster, such as a former node of a restored one.
async fn show_inactive(context: &Context) -> Result<(), Failure> {
    let mut checks = context
        .client
        .health()
        .await
        .into_iter()
        .flat_map(|health| health.checks);
    let Some(check) = checks.find(|check| check.name == "node-inactive") else {
        return Ok(());
    };
    output::text(&output::block(vec![
        ("node", check.subject),
        ("state", "inactive".to_owned()),
    ]))
}

fn screen(view: &ClusterView, color: bool) -> String {
    let mut text = troubles::told(&troubles::find(view), color);
    text.push_str(&output::block(head(view)));
    let nodes = view.nodes.iter();
    let nodes = nodes.map(|each| (node::mood(each), node::row(each)));
    text.push_str(&part("node", &node::HEADER, nodes.collect(), color));
    let roles = view.roles.iter();
    let roles = roles.map(|each| (role::mood(each), role::row(each)));
    text.push_str(&part("role", &role::HEADER, roles.collect(), color));
    let disks = view.disks.iter();
    let disks = disks.map(|each| (Mood::Well, disk::row(each)));
    text.push_str(&part("disk", &disk::HEADER, disks.collect(), color));
    let networks = view.networks.iter();
    let networks = networks.map(|each| (network::mood(each), network::row(each)));
    text.push_str(&part(
        "network",
        &network::HEADER,
        networks.collect(),
        color,
    ));
    let last = view.events.len().saturating_sub(limits::STATUS_EVENTS);
    let events = view.events.iter().skip(last);
    let events: Vec<_> = events
        .map(|event| (events::mood(event), events::short(event)))
        .collect();
    if !events.is_empty() {
        text.push('\n');
        text.push_str(&table(&events::SHORT, events, color));
    }
    text
}

/// What the cluster is as a whole.
fn head(view: &ClusterView) -> Vec<(&'static str, String)> {
    let voter = |voter: &api::cluster::VoterView| {
        let mut words = Vec::new();
        if view.leader.as_ref() == Some(&voter.name) {
            words.push("leader");
        }
        if voter.witness {
            words.push("witness");
        }
        if voter.silent.is_some() {
            words.push("unreachable");
        }
        match words.as_slice() {
            [] => voter.name.clone(),
            words => format!("{} ({})", voter.name, words.join(", ")),
        }
    };
    let voters: Vec<String> = view.voters.iter().map(voter).collect();
    let quorum = if view.quorum { "yes" } else { "NO" };
    let mut facts = vec![
        (
            "cluster",
            format!("{} (reported by {})", view.name, view.told_by),
        ),
        ("addresses", listed(&view.addresses, "none")),
        ("quorum", format!("{quorum}: {}", voters.join(", "))),
    ];
    facts.extend(view.disk_witness.iter().map(|witness| {
        let state = match (&witness.error, &witness.holder) {
            (Some(_), _) => format!("unusable from {}", view.told_by),
            (None, Some(holder)) => format!("held by {holder}"),
            (None, None) => "not held".to_owned(),
        };
        let (lun, target) = (witness.lun, &witness.target);
        ("witness disk", format!("LUN {lun} of {target}, {state}"))
    }));
    facts.push(settings::heartbeat_timeout(view.sensitivity));
    facts
}

/// A table after an empty line: the worst first, and no more than fits.
fn part(command: &str, header: &[&str], mut rows: Vec<(Mood, Vec<String>)>, color: bool) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let more = rows.len().saturating_sub(limits::STATUS_ROWS);
    if more > 0 {
        rows.sort_by_key(|(mood, _)| Reverse(*mood));
        rows.truncate(limits::STATUS_ROWS);
    }
    let mut text = format!("\n{}", table(header, rows, color));
    if more > 0 {
        text.push_str(&format!(
            "and {more} more: see `sanctum cluster {command} list`\n"
        ));
    }
    text
}

/// A table whose rows show how they stand.
fn table(header: &[&str], rows: Vec<(Mood, Vec<String>)>, color: bool) -> String {
    let (moods, rows): (Vec<Mood>, Vec<Vec<String>>) = rows.into_iter().unzip();
    let plain = output::table(header, rows);
    let moods = std::iter::once(Mood::Well).chain(moods);
    let lines = plain.lines().zip(moods);
    lines
        .map(|(line, mood)| mood.painted(line, color) + "\n")
        .collect()
}

#[cfg(test)]
pub(super) mod tests {
    use api::cluster::{
        ClusterDiskView, ClusterEvent, Moves, NetworkRole, NetworkView, NodeView, ResourceView,
        RoleText, RoleView, Sensitivity, VoterView,
    };

    use super::*;

    fn node(name: &str, number: u8, roles: &[&str]) -> NodeView {
        NodeView {
            name: name.to_owned(),
            state: "up".to_owned(),
            initiator: None,
            version: "0.1.0".to_owned(),
            addresses: vec![
                ([10, 0, 1, number], 7260).into(),
                ([10, 0, 2, number], 7260).into(),
            ],
            roles: roles.iter().map(|role| (*role).to_owned()).collect(),
            machines: None,
            links_down: Vec::new(),
            leftovers: std::collections::BTreeMap::new(),
        }
    }

    fn network(subnet: &str, role: NetworkRole) -> NetworkView {
        NetworkView {
            subnet: subnet.to_owned(),
            role,
            state: "up".to_owned(),
            silent: Vec::new(),
        }
    }

    fn voter(name: &str, witness: bool) -> VoterView {
        VoterView {
            name: name.to_owned(),
            witness,
            silent: None,
        }
    }

    /// Two nodes and a witness; all is well.
    pub(in super::super) fn well() -> ClusterView {
        ClusterView {
            name: "web".to_owned(),
            id: "0123abcd".to_owned(),
            dns: None,
            disk_witness: None,
            addresses: vec!["10.0.0.100/24".to_owned()],
            sensitivity: Sensitivity::Normal,
            disk_timeout: None,
            freeze_timeout: None,
            version: 0,
            feature_level: 1,
            told_by: "a".to_owned(),
            leader: Some("a".to_owned()),
            quorum: true,
            maintenance: false,
            stopped: false,
            voters: vec![voter("a", false), voter("b", false), voter("san1", true)],
            nodes: vec![node("a", 11, &["db"]), node("b", 12, &[])],
            networks: vec![
                network("10.0.1.0/24", NetworkRole::Client),
                network("10.0.2.0/24", NetworkRole::Storage),
            ],
            disks: vec![ClusterDiskView {
                name: "data".to_owned(),
                unit: "iqn.2026-11.local.sanctum:san1 LUN 0".to_owned(),
                identity: "naa.6001".to_owned(),
                role: Some("db".to_owned()),
                owner: Some("a".to_owned()),
                san: Some("san1".to_owned()),
                gateways: Vec::new(),
                pool: None,
                size: None,
                iso: false,
                portals: Vec::new(),
            }],
            roles: vec![RoleView {
                post_copy: false,
                name: "db".to_owned(),
                state: "online".to_owned(),
                why: None,
                node: Some("a".to_owned()),
                epoch: Some(3),
                stayed: None,
                resources: vec![ResourceView {
                    name: "address".to_owned(),
                    what: "address 10.0.0.50/24".to_owned(),
                    reached: None,
                }],
                role: RoleText::default(),
                pending: false,
                maintenance: false,
                stopped: Vec::new(),
            }],
            moves: Moves::default(),
            shortage: None,
            keys: Vec::new(),
            events: vec![ClusterEvent {
                id: 7,
                at: 1_797_628_800_000,
                number: 300,
                severity: "info".to_owned(),
                subject: "db".to_owned(),
                message: "The role is being started.".to_owned(),
                cause: String::new(),
                next_step: String::new(),
            }],
        }
    }

    #[test]
    fn one_screen() {
        insta::assert_snapshot!(screen(&well(), false), @r"
        cluster            web (reported by a)
        addresses          10.0.0.100/24
        quorum             yes: a (leader), b, san1 (witness)
        heartbeat timeout  normal (3 s)

        NODE  STATE  ROLES  ADDRESSES             VERSION
        a     up     db     10.0.1.11, 10.0.2.11  0.1.0
        b     up     -      10.0.1.12, 10.0.2.12  0.1.0

        ROLE  STATE   NODE  REASON
        db    online  a     -

        DISK  OWNER  ROLE  SAN   LUN
        data  a      db    san1  iqn.2026-11.local.sanctum:san1 LUN 0

        NETWORK      PURPOSE  STATE  UNREACHABLE
        10.0.1.0/24  client   up     -
        10.0.2.0/24  storage  up     -

        TIME                  OBJECT  EVENT
        2026-12-18T21:20:00Z  db      The role is being started.
        ");
    }

    #[test]
    fn what_is_wrong_stands_first() {
        let mut view = well();
        view.nodes[1].state = "down".to_owned();
        view.voters[1].silent = Some("no answer for 4 s".to_owned());
        let text = screen(&view, false);
        assert!(text.starts_with("error: node b is down"), "{text}");
        assert!(!text.contains('\x1b'));
        let row = "\x1b[1;31mb     down";
        assert!(screen(&view, true).contains(row), "{text}");
    }

    #[test]
    fn many_roles_still_fit_and_the_bad_ones_are_seen() {
        let mut view = well();
        let role = view.roles[0].clone();
        let many = (0..100).map(|number| RoleView {
            name: format!("r{number}"),
            ..role.clone()
        });
        view.roles = many.collect();
        view.roles[99].state = "failed".to_owned();
        let text = screen(&view, false);
        assert!(
            text.contains("and 88 more: see `sanctum cluster role list`"),
            "{text}"
        );
        assert!(text.contains("r99 "), "{text}");
        assert!(text.lines().count() < 45, "{text}");
    }
}
