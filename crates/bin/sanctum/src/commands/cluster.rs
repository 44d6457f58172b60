//! `sanctum cluster`: the failover cluster that this host is a node of.

mod create;
mod disk;
mod events;
mod key;
mod log;
mod network;
mod node;
mod process;
mod role;
mod status;
mod troubles;
mod validate;
pub(crate) mod vm;

use api::cluster::{Admit, ClusterChange, ForceQuorum, Forget, Removal, Sensitivity};
use api::{Code, Problem, Secret};
use clap::{Subcommand, ValueEnum};
use ipnet::IpNet;

use user_text::address::with_prefix as address;

use crate::cli::Context;
use crate::commands::host::{self, Purpose};
use crate::commands::nothing_done;
use crate::commands::{count, listed};
use crate::failure::Failure;
use crate::progress;
use crate::prompt::Consent;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Tests hosts together, before they become a cluster or any time later, and writes a report
    Validate(Box<validate::Validate>),
    /// Reports of earlier tests
    #[command(subcommand)]
    Report(validate::Report),
    /// Makes a cluster of this host and others
    Create(Box<create::Create>),
    /// The cluster on one screen; what is wrong stands first
    Status {
        /// Asks at an address of the cluster, from any of its hosts, a SAN as well
        #[arg(long, value_name = "ADDRESS", value_parser = user_text::address::ip)]
        at: Option<std::net::IpAddr>,
    },
    /// Hosts that roles run on
    #[command(subcommand)]
    Node(node::Command),
    /// The voter that is no node
    #[command(subcommand)]
    Witness(Witness),
    /// LUNs that one node at a time may write to
    #[command(subcommand)]
    Disk(disk::Command),
    /// What fails over: addresses, disks, services
    #[command(subcommand)]
    Role(role::Command),
    /// Networks that nodes share
    #[command(subcommand)]
    Network(network::Command),
    /// Keys that DNS servers know roles by
    #[command(subcommand)]
    Key(key::Command),
    /// Lists what happened in the cluster, newest last
    Events(events::Events),
    /// Shows what all members wrote into their logs, in the order of time
    Log(log::Log),
    /// Gives the cluster another name
    Rename {
        /// The new name
        name: String,
    },
    /// Sets the addresses that the cluster answers at; those of before go
    Address {
        /// Such as 10.0.0.100/24; an empty one alone means none
        #[arg(required = true, value_name = "ADDRESS/PREFIX", value_parser = address_or_empty)]
        addresses: Vec<Given>,
    },
    /// Sets how soon a silent node is given up; every other time follows
    Sensitivity {
        /// The new one
        #[arg(value_enum)]
        sensitivity: Pace,
    },
    /// Sets how long I/O on cluster disks waits for a SAN that no node reaches (default: 900 seconds)
    DiskTimeout {
        /// From 10 to 86400, for example 1800
        seconds: u32,
    },
    /// Lets the cluster use what all its members can do, once all of them were upgraded
    Upgrade,
    /// Makes this node go on alone, after most voters were lost for good
    ForceQuorum {
        #[command(flatten)]
        consent: Consent,
    },
    /// Ends the cluster on all its members; what is on its disks stays
    Destroy {
        /// Also while roles are online (they are stopped), and where members do not answer
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Makes this host forget its cluster, after it was evicted while it was off
    Forget {
        /// Forgets this cluster, which it was the witness of
        #[arg(long, value_name = "CLUSTER")]
        witness_of: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Witness {
    /// Makes a host the witness, in the place of the one there was
    Set {
        /// Its witness token (made there: sanctum host token --for witness); `-` reads a line of
        /// standard input
        #[arg(value_parser = host::token)]
        token: Secret,
    },
    /// Goes on without a witness
    Remove,
}

/// An address, or nothing, for emptying the list.
type Given = Option<IpNet>;

/// How soon a silent node is given up.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub(crate) enum Pace {
    /// After 1 s: for hosts in one rack
    Fast,
    /// After 3 s: a host may hang for a moment and keep its roles
    #[default]
    Normal,
    /// After 8 s: for hosts at different sites
    Wide,
}

impl From<Pace> for Sensitivity {
    fn from(pace: Pace) -> Self {
        match pace {
            Pace::Fast => Self::Fast,
            Pace::Normal => Self::Normal,
            Pace::Wide => Self::Wide,
        }
    }
}

/// As [`address`], or nothing.
fn address_or_empty(text: &str) -> Result<Given, String> {
    if text.is_empty() {
        return Ok(None);
    }
    address(text).map(Some)
}

/// Somebody was asked and said no.
/// One of `things`, as the API names it in JSON and on the command line.
fn word<T: serde::Serialize>(thing: &T) -> String {
    match serde_json::to_value(thing) {
        Ok(serde_json::Value::String(word)) => word,
        _ => String::new(),
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Validate(command) => command.run(context).await,
            Self::Report(command) => command.run(context).await,
            Self::Create(command) => command.run(context).await,
            Self::Status { at } => status::run(context, at).await,
            Self::Node(command) => command.run(context).await,
            Self::Witness(command) => command.run(context).await,
            Self::Disk(command) => command.run(context).await,
            Self::Role(command) => command.run(context).await,
            Self::Network(command) => command.run(context).await,
            Self::Key(command) => command.run(context).await,
            Self::Events(command) => command.run(context).await,
            Self::Log(command) => command.run(context).await,
            Self::Rename { name } => {
                let sentence = format!("the cluster is called {name}");
                let to = ClusterChange {
                    name: Some(name),
                    ..ClusterChange::default()
                };
                change(context, &to, &sentence).await
            }
            Self::Address { addresses } => {
                let addresses = addresses.iter().flatten().map(ToString::to_string);
                let addresses: Vec<String> = addresses.collect();
                let sentence = match addresses.as_slice() {
                    [] => "the cluster has no address of its own".to_owned(),
                    all => format!("the cluster answers at {}", all.join(", ")),
                };
                let to = ClusterChange {
                    addresses: Some(addresses),
                    ..ClusterChange::default()
                };
                change(context, &to, &sentence).await
            }
            Self::Sensitivity { sensitivity } => {
                let sensitivity = sensitivity.into();
                let to = ClusterChange {
                    sensitivity: Some(sensitivity),
                    ..ClusterChange::default()
                };
                let sentence = format!("the cluster's sensitivity is {}", word(&sensitivity));
                change(context, &to, &sentence).await
            }
            Self::DiskTimeout { seconds } => {
                let to = ClusterChange {
                    disk_timeout: Some(seconds),
                    ..ClusterChange::default()
                };
                let sentence = format!(
                    "the disk timeout is {seconds} s for roles that start or move from now on"
                );
                change(context, &to, &sentence).await
            }
            Self::Upgrade => {
                let view = context.client.upgrade_cluster().await?;
                let sentence = format!("the cluster works at level {}", view.feature_level);
                context.output.done(&view, &sentence)
            }
            Self::ForceQuorum { consent } => force_quorum(context, consent).await,
            Self::Destroy { force, consent } => destroy(context, force, consent).await,
            Self::Forget {
                witness_of,
                consent,
            } => forget(context, witness_of, consent).await,
        }
    }
}

impl Witness {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let (report, sentence) = match self {
            Self::Set { token } => {
                let token = host::read_token(&token, &[Purpose::Witness])?;
                let admit = Admit { token };
                let asked = client.set_witness(&admit);
                let report = progress::waiting("taking the witness in", asked).await?;
                (report, "the cluster has this witness")
            }
            Self::Remove => {
                let report = client.remove_witness().await?;
                (report, "the cluster has no witness")
            }
        };
        process::tell(context.output, &report, sentence)
    }
}

async fn change(context: &Context, to: &ClusterChange, sentence: &str) -> Result<(), Failure> {
    let view = context.client.change_cluster(to).await?;
    context.output.done(&view, sentence)
}

async fn force_quorum(context: &Context, consent: Consent) -> Result<(), Failure> {
    let view = context.client.cluster().await?;
    if view.quorum {
        let what = format!(
            "the cluster {} has a quorum: there is nothing to force",
            view.name
        );
        let problem = Problem::new(Code::Refused, what);
        return Err(problem
            .next("see how it stands: sanctum cluster status")
            .into());
    }
    let silent = view.voters.iter().filter(|voter| voter.silent.is_some());
    let silent: Vec<String> = silent.map(|voter| voter.name.clone()).collect();
    let what = format!(
        "{} goes on alone with the cluster {}, without {}.\n\
         Where one of them still runs, the cluster is then there twice: its addresses and whatever is \
         on no cluster disk run at both places, and changes made there are lost.\n\
         Switch them off first. Each has to forget the cluster and join anew afterwards.",
        view.told_by,
        view.name,
        listed(&silent, "the members that it does not reach"),
    );
    if !consent.given(&what, "Are they off, and lost for good?")? {
        return nothing_done(context);
    }
    let how = ForceQuorum {
        confirm: view.name.clone(),
    };
    let report = progress::waiting("forcing the quorum", context.client.force_quorum(&how)).await?;
    let sentence = format!("{} goes on alone", view.told_by);
    process::tell(context.output, &report, &sentence)
}

async fn destroy(context: &Context, force: bool, consent: Consent) -> Result<(), Failure> {
    let view = context.client.cluster().await?;
    let nodes: Vec<String> = view.nodes.iter().map(|node| node.name.clone()).collect();
    let what = format!(
        "The cluster {} ends on {}, with {} and its events.\n\
         What is on its disks stays.",
        view.name,
        nodes.join(", "),
        count(view.roles.len(), "role"),
    );
    if !consent.given(&what, "Destroy it?")? {
        return nothing_done(context);
    }
    let removal = Removal { force };
    let ending = context.client.destroy_cluster(&removal);
    let report = progress::waiting("destroying the cluster", ending).await?;
    let sentence = format!("the cluster {} is gone", view.name);
    process::tell(context.output, &report, &sentence)
}

async fn forget(
    context: &Context,
    witness_of: Option<String>,
    consent: Consent,
) -> Result<(), Failure> {
    let host = context.client.host().await?;
    let name = &host.name;
    let what = match &witness_of {
        Some(cluster) => format!(
            "{name} votes no more for {cluster}, and nobody is told. That is right where {cluster} has another \
             witness already; else give it one: sanctum cluster witness set"
        ),
        None => {
            let cluster = host.cluster.as_deref().unwrap_or("its cluster");
            format!(
                "{name} forgets {cluster}, and nobody is told. That is right where {cluster} has evicted it \
                 already; else evict it from another node: sanctum cluster node evict {name}"
            )
        }
    };
    if !consent.given(&what, "Forget it?")? {
        return nothing_done(context);
    }
    let forget = Forget { witness_of };
    let host = context.client.forget_cluster(&forget).await?;
    let sentence = match forget.witness_of {
        Some(cluster) => format!("{} is not the witness of {cluster}", host.name),
        None => format!("{} is a node of no cluster", host.name),
    };
    context.output.done(&host, &sentence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_its_prefix() {
        assert_eq!(
            address("10.0.0.100/24").map(|read| read.to_string()),
            Ok("10.0.0.100/24".to_owned())
        );
        assert!(address("10.0.0.100").unwrap_err().contains("prefix"));
        assert_eq!(address_or_empty(""), Ok(None));
    }
}
