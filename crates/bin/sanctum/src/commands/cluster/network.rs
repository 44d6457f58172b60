//! `sanctum cluster network`: networks that nodes share.

use api::cluster::{NetworkChange, NetworkRole, NetworkView};
use clap::{Subcommand, ValueEnum};
use ipnet::IpNet;

use super::status::Mood;
use super::word;
use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Lists networks: each subnet that nodes have in common
    List,
    /// Sets what a network is for; heartbeats go over all of them
    Set {
        /// Its subnet, such as 10.0.1.0/24
        #[arg(value_parser = user_text::address::with_prefix)]
        subnet: IpNet,
        /// What it is for
        #[arg(value_enum)]
        purpose: Purpose,
    },
}

/// What a network is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Purpose {
    /// Clients reach roles over it, and nodes each other
    Client,
    /// Nodes reach each other over it
    Cluster,
    /// Nodes reach their SAN over it
    Storage,
    /// Memory of virtual machines moves over it
    Migration,
}

impl From<Purpose> for NetworkRole {
    fn from(purpose: Purpose) -> Self {
        match purpose {
            Purpose::Client => Self::Client,
            Purpose::Cluster => Self::Cluster,
            Purpose::Storage => Self::Storage,
            Purpose::Migration => Self::Migration,
        }
    }
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List => {
                let networks = context.client.cluster().await?.networks;
                let rows = networks.iter().map(row).collect();
                context.output.list(&networks, &HEADER, rows)
            }
            Self::Set { subnet, purpose } => {
                let to = NetworkChange {
                    subnet: subnet.to_string(),
                    role: purpose.into(),
                };
                let view = context.client.change_network(&to).await?;
                let sentence = format!("{subnet} is for {}", word(&to.role));
                context.output.done(&view, &sentence)
            }
        }
    }
}

/// Columns of networks.
pub(super) const HEADER: [&str; 4] = ["network", "for", "state", "not heard"];

/// A network in these columns.
pub(super) fn row(network: &NetworkView) -> Vec<String> {
    vec![
        network.subnet.clone(),
        word(&network.role),
        network.state.clone(),
        listed(&network.silent, ""),
    ]
}

/// How a network stands.
pub(super) fn mood(network: &NetworkView) -> Mood {
    match network.state.as_str() {
        "up" => Mood::Well,
        "down" => Mood::Bad,
        _ => Mood::Care,
    }
}
