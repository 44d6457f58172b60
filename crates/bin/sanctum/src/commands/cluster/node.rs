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
    /// Lists nodes
    List,
    /// Takes a host into the cluster
    Add {
        /// Its join token (made there: sanctum host token --for join); `-` reads a line of standard
        /// input
        #[arg(value_parser = host::token)]
        token: Secret,
    },
    /// Takes a node out of the cluster for good; drain it first
    Evict {
        /// The node
        node: String,
        /// Also where it does not answer: it then has to forget the cluster by itself
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Gives a node no further roles; those that it has stay
    Pause {
        /// The node
        node: String,
    },
    /// Moves all roles of a node away, and gives it no others: for work on the host
    Drain {
        /// The node
        node: String,
    },
    /// Gives a node roles again, after a pause, a drain or a quarantine
    Resume {
        /// The node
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
                let report = progress::waiting("taking the host in", adding).await?;
                process::tell(context.output, &report, "the host is a node of the cluster")
            }
            Self::Evict {
                node,
                force,
                consent,
            } => evict(context, &node, force, consent).await,
            Self::Pause { node } => {
                let sentence = format!("{node} gets no further roles");
                wish(context, &node, NodeWish::Paused, &sentence).await
            }
            Self::Drain { node } => {
                let sentence = format!(
                    "the roles of {node} move away; see how far they are: sanctum cluster node list"
                );
                wish(context, &node, NodeWish::Drained, &sentence).await
            }
            Self::Resume { node } => {
                let sentence = format!("{node} gets roles again");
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
        "{name} leaves the cluster {} for good. Roles that it has now: {}.",
        view.name,
        roles.unwrap_or_else(|| "none".to_owned())
    );
    if !consent.given(&what, "Evict it?")? {
        return super::nothing_done(context);
    }
    let removal = Removal { force };
    let leaving = context.client.evict_node(name, &removal);
    let report = progress::waiting("taking the node out", leaving).await?;
    let sentence = format!("{name} is no node of {} any more", view.name);
    process::tell(context.output, &report, &sentence)
}

/// Columns of nodes.
pub(super) const HEADER: [&str; 5] = ["node", "state", "roles", "addresses", "release"];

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
