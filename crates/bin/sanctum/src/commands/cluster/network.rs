//! `sanctum cluster network`: networks that nodes share.

use api::cluster::{NetworkChange, NetworkRole, NetworkView};
use clap::{Subcommand, ValueEnum};
use ipnet::IpNet;

use super::status::{Mood, state_word};
use super::word;
use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the subnets that the nodes share
    #[command(after_help = "Examples:\n  sanctum cluster network list")]
    List,
    /// Set the purpose of a network; heartbeats use all networks
    #[command(after_help = "Examples:\n  \
        sanctum cluster network set 10.0.2.0/24 storage\n  \
        sanctum cluster network set 10.0.4.0/24 migration")]
    Set {
        /// Subnet, such as 10.0.1.0/24
        #[arg(value_parser = user_text::address::with_prefix)]
        subnet: IpNet,
        /// Traffic that the network carries
        #[arg(value_enum)]
        purpose: Purpose,
    },
}

/// What a network is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Purpose {
    /// Client access to roles, and traffic between nodes
    Client,
    /// Traffic between nodes
    Cluster,
    /// iSCSI traffic to the SAN
    Storage,
    /// Live migration of VMs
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
                let sentence = format!("{subnet} is now a {} network", word(to.role));
                context.output.done(&view, &sentence)
            }
        }
    }
}

/// Columns of networks.
pub(super) const HEADER: [&str; 4] = ["network", "purpose", "state", "unreachable"];

/// A network in these columns.
pub(super) fn row(network: &NetworkView) -> Vec<String> {
    vec![
        network.subnet.clone(),
        word(network.role),
        state_word(&network.state).to_owned(),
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
