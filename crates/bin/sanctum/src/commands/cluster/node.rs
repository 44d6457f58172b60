//! `sanctum cluster node`: hosts that roles run on.

use api::Secret;
use api::cluster::{Admit, NodeChange, NodeView, NodeWish, Removal};
use clap::Subcommand;

use super::process;
use super::status::Mood;
use crate::cli::Context;
use crate::commands::host::{self, Purpose};
use crate::commands::listed;
use crate::failure::Failure;
use crate::progress;
use crate::prompt::Consent;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List nodes
    #[command(after_help = "Examples:\n  sanctum cluster node list")]
    List,
    /// Add a host to the cluster
    #[command(after_help = "Examples:\n  sanctum cluster node add -")]
    Add {
        /// Token from `sanctum host token --for join` on the new host; `-` reads it from standard input
        #[arg(value_parser = host::token)]
        token: Secret,
    },
    /// Remove a node from the cluster permanently; drain it first
    #[command(
        after_help = "Examples:\n  sanctum cluster node evict node2\n  sanctum cluster node evict node2 --force --yes"
    )]
    Evict {
        /// Node name
        node: String,
        /// Evict an unreachable node; run `sanctum cluster forget` on it later
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Stop placing roles on a node; its current roles keep running
    #[command(after_help = "Examples:\n  sanctum cluster node pause node2")]
    Pause {
        /// Node name
        node: String,
    },
    /// Move all roles off a node and pause it, for maintenance
    #[command(after_help = "Examples:\n  sanctum cluster node drain node2")]
    Drain {
        /// Node name
        node: String,
    },
    /// Allow roles on a paused, drained or quarantined node again
    #[command(after_help = "Examples:\n  sanctum cluster node resume node2")]
    Resume {
        /// Node name
        node: String,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List => {
                let nodes = context.client.cluster().await?.nodes;
                let rows = nodes.iter().map(row).collect();
                context.output.list(&nodes, &HEADER, rows)
            }
            Self::Add { token } => {
                let token = host::read_token(&token, &[Purpose::Join])?;
                let admit = Admit { token };
                let adding = context.client.add_node(&admit);
                let report = progress::waiting("adding the node", adding).await?;
                process::tell(context.output, &report, "node added")
            }
            Self::Evict {
                node,
                force,
                consent,
            } => evict(context, &node, force, consent).await,
            Self::Pause { node } => {
                let sentence =
                    format!("node {node} paused: it keeps its roles but accepts no new ones");
                wish(context, &node, NodeWish::Paused, &sentence).await
            }
            Self::Drain { node } => {
                let hosts = context.client.storage().await.unwrap_or_default().hosts;
                if let Some(why) = hosts
                    .into_iter()
                    .filter(|host| host.name.eq_ignore_ascii_case(&node))
                    .find_map(|host| host.needed_because)
                {
                    eprintln!(
                        "warning: do not reboot {node} yet; the drain waits for the replicated storage: {why}"
                    );
                }
                let sentence = format!(
                    "draining node {node}; check progress with `sanctum cluster node list`"
                );
                wish(context, &node, NodeWish::Drained, &sentence).await
            }
            Self::Resume { node } => {
                let sentence = format!("node {node} resumed");
                wish(context, &node, NodeWish::Active, &sentence).await
            }
        }
    }
}

async fn wish(
    context: &Context,
    node: &str,
    wish: NodeWish,
    sentence: &str,
) -> Result<(), Failure> {
    let view = context
        .client
        .change_node(node, &NodeChange { wish })
        .await?;
    context.output.done(&view, sentence)
}

async fn evict(
    context: &Context,
    name: &str,
    force: bool,
    consent: Consent,
) -> Result<(), Failure> {
    let view = context.client.cluster().await?;
    let node = view.nodes.iter().find(|node| node.name == name);
    let roles = node.map(|node| listed(&node.roles, "none"));
    // A name that is not there is the service's to refuse.
    let what = format!(
        "Node {name} will be permanently removed from cluster {}. Its current roles: {}.",
        view.name,
        roles.unwrap_or_else(|| "none".to_owned())
    );
    if !consent.given(&what, "Evict the node?")? {
        return super::nothing_done(context);
    }
    let removal = Removal { force };
    let leaving = context.client.evict_node(name, &removal);
    let report = progress::waiting("evicting the node", leaving).await?;
    let sentence = format!("node {name} evicted from cluster {}", view.name);
    process::tell(context.output, &report, &sentence)
}

/// Columns of nodes.
pub(super) const HEADER: [&str; 5] = ["node", "state", "roles", "addresses", "version"];

/// A node in these columns.
pub(super) fn row(node: &NodeView) -> Vec<String> {
    let addresses: Vec<String> = node
        .addresses
        .iter()
        .map(|address| address.ip().to_string())
        .collect();
    vec![
        node.name.clone(),
        node.state.clone(),
        listed(&node.roles, ""),
        addresses.join(", "),
        node.version.clone(),
    ]
}

/// How a node stands.
pub(super) fn mood(node: &NodeView) -> Mood {
    match node.state.as_str() {
        "up" => Mood::Well,
        "down" | "quarantined" => Mood::Bad,
        _ => Mood::Care,
    }
}
