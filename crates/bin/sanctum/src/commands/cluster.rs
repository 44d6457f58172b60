//! `sanctum cluster`: the failover cluster that this host is a node of.

pub(crate) mod array;
mod create;
mod disk;
pub(crate) mod events;
mod file;
mod key;
mod log;
mod maintenance;
mod network;
mod node;
mod pool;
pub(super) mod process;
mod restore;
mod role;
mod settings;
mod site;
mod status;
mod troubles;
mod validate;
pub(crate) mod vm;
mod witness;

use api::cluster::{ForceQuorum, Forget, Removal, Sensitivity};
use api::problem;
use clap::{Subcommand, ValueEnum};
use ipnet::IpNet;

use user_text::address::with_prefix as address;

pub(crate) use self::file::random_uuid;
use super::target::word;
use crate::cli::Context;
use crate::commands::backup_file::{BackupFile, Scope};
use crate::commands::nothing_done;
use crate::commands::{count, listed};
use crate::failure::Failure;
use crate::progress;
use crate::prompt::Consent;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Test whether hosts can form a cluster, or test the running cluster, and write a report
    #[command(after_help = "Examples:\n  \
        sanctum cluster validate\n  \
        sanctum cluster validate --node - --disk 10.0.2.10 --report report.html\n  \
        sanctum cluster validate --only network")]
    Validate(Box<validate::Validate>),
    /// List and show validation reports
    #[command(subcommand)]
    Report(validate::Report),
    /// Create a cluster from this host and other hosts
    #[command(
        after_help = "Examples:\n  sanctum cluster create --name web --address 10.0.1.100/24 --node - --witness -"
    )]
    Create(Box<create::Create>),
    /// Show problems, nodes, roles, disks, networks and recent events
    #[command(
        after_help = "Examples:\n  sanctum cluster status\n  sanctum cluster status --at 10.0.1.100"
    )]
    Status {
        /// Query the node that holds this cluster address; works on any node, witness or SAN of the cluster
        #[arg(long, value_name = "ADDRESS", value_parser = user_text::address::ip)]
        at: Option<std::net::IpAddr>,
    },
    /// Show the cluster settings
    #[command(after_help = "Examples:\n  sanctum cluster show")]
    Show,
    /// Change cluster settings; either all changes apply or none
    #[command(after_help = "Examples:\n  \
        sanctum cluster set --heartbeat-timeout relaxed --disk-timeout 1800\n  \
        sanctum cluster set --dns-name web.example.com --dns-server 10.0.1.2 --dns-key roles\n  \
        sanctum cluster set --name web --address 10.0.1.100/24")]
    Set(settings::Set),
    /// Manage the nodes: the hosts that run roles
    #[command(subcommand)]
    Node(node::Command),
    /// Manage the witness: a host or a LUN that votes for quorum
    #[command(subcommand)]
    Witness(witness::Command),
    /// Manage cluster disks: LUNs that one node at a time can write to
    #[command(subcommand)]
    Disk(disk::Command),
    /// Manage pools: space on a SAN in which the cluster creates its own disks
    #[command(subcommand)]
    Pool(pool::Command),
    /// Manage roles: groups of addresses, disks and services that fail over together
    #[command(subcommand)]
    Role(role::Command),
    /// Stop or start one resource of a role
    #[command(subcommand)]
    Resource(maintenance::Resource),
    /// Turn maintenance mode on or off, for a role or the whole cluster
    #[command(subcommand)]
    Maintenance(maintenance::Mode),
    /// Stop all roles and VMs in reverse dependency order, for example before a power outage
    #[command(
        after_help = "Examples:\n  sanctum cluster stop\n  sanctum cluster stop --yes --wait 300"
    )]
    Stop(site::Stop),
    /// Wait for quorum, then start the roles and VMs of a stopped cluster in dependency order
    #[command(
        after_help = "Examples:\n  sanctum cluster start\n  sanctum cluster start --wait 1800"
    )]
    Start(site::Start),
    /// Manage the networks that the nodes share
    #[command(subcommand)]
    Network(network::Command),
    /// Manage TSIG keys and Kerberos keytabs for dynamic DNS updates
    #[command(subcommand)]
    Key(key::Command),
    /// List cluster events, newest last
    #[command(
        after_help = "Examples:\n  sanctum cluster events --limit 100\n  sanctum cluster events --follow"
    )]
    Events(events::Events),
    /// Show the logs of all nodes and the witness, merged by time
    #[command(after_help = "Examples:\n  sanctum cluster log --since 1h")]
    Log(log::Log),
    /// Rename the cluster; same as `sanctum cluster set --name`
    #[command(hide = true)]
    Rename {
        /// New cluster name
        name: String,
    },
    /// Replace the cluster addresses; same as `sanctum cluster set --address`
    #[command(hide = true)]
    Address {
        /// Addresses such as 10.0.0.100/24, or "" for none
        #[arg(required = true, value_name = "ADDRESS/PREFIX", value_parser = address_or_empty)]
        addresses: Vec<Given>,
    },
    /// Set the heartbeat timeout; same as `sanctum cluster set --heartbeat-timeout`
    #[command(hide = true)]
    Sensitivity {
        /// New heartbeat timeout
        #[arg(value_enum)]
        sensitivity: Pace,
    },
    /// Set the disk timeout; same as `sanctum cluster set --disk-timeout`
    #[command(hide = true)]
    DiskTimeout {
        /// Timeout in seconds, from 10 to 86400
        seconds: u32,
    },
    /// Raise the cluster's feature level after all nodes and the witness have been upgraded
    #[command(after_help = "Examples:\n  sanctum cluster upgrade")]
    Upgrade,
    /// Save the cluster's roles, VMs, disks, users and keys to an encrypted file
    #[command(after_help = "Examples:\n  \
        sanctum cluster backup site.backup\n  \
        sanctum cluster backup /mnt/backup/site.backup --passphrase-file /root/passphrase")]
    Backup(BackupFile),
    /// Restore a cluster from a backup after all its nodes were lost
    #[command(after_help = "Examples:\n  \
        sanctum cluster restore site.backup --node - --witness -\n  \
        sanctum cluster restore site.backup --check")]
    Restore(restore::Restore),
    /// Force quorum on this node after a majority of voters is permanently lost
    #[command(after_help = "Examples:\n  sanctum cluster force-quorum")]
    ForceQuorum {
        #[command(flatten)]
        consent: Consent,
    },
    /// Destroy the cluster on all members; the data on its disks is kept
    #[command(
        after_help = "Examples:\n  sanctum cluster destroy\n  sanctum cluster destroy --force --yes"
    )]
    Destroy {
        /// Stop online roles, and continue if a member is unreachable
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Clear this host's cluster membership, for example after it was evicted while offline
    #[command(
        after_help = "Examples:\n  sanctum cluster forget\n  sanctum cluster forget --witness-of web"
    )]
    Forget {
        /// Stop being the witness of this cluster instead
        #[arg(long, value_name = "CLUSTER")]
        witness_of: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// An address, or nothing, for emptying the list.
type Given = Option<IpNet>;

/// How soon a silent node is given up.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub(crate) enum Pace {
    /// 1 s, for hosts in one rack
    Fast,
    /// 3 s, which tolerates brief stalls
    #[default]
    Normal,
    /// 8 s, for hosts at different sites
    #[value(name = "relaxed", alias = "wide")]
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

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let mut set = settings::Set::default();
        match self {
            Self::Validate(command) => command.run(context).await,
            Self::Report(command) => command.run(context).await,
            Self::Create(command) => command.run(context).await,
            Self::Status { at } => status::run(context, at).await,
            Self::Node(command) => command.run(context).await,
            Self::Witness(command) => command.run(context).await,
            Self::Pool(command) => command.run(context).await,
            Self::Disk(command) => command.run(context).await,
            Self::Role(command) => command.run(context).await,
            Self::Resource(command) => command.run(context).await,
            Self::Maintenance(command) => command.run(context).await,
            Self::Stop(command) => command.run(context).await,
            Self::Start(command) => command.run(context).await,
            Self::Network(command) => command.run(context).await,
            Self::Key(command) => command.run(context).await,
            Self::Events(command) => command.run(context).await,
            Self::Log(command) => command.run(context).await,
            Self::Show => settings::show(context).await,
            Self::Set(set) => set.run(context).await,
            Self::Rename { name } => {
                set.name = Some(name);
                set.run(context).await
            }
            Self::Address { addresses } => {
                set.addresses = addresses;
                set.run(context).await
            }
            Self::Sensitivity { sensitivity } => {
                set.heartbeat_timeout = Some(sensitivity);
                set.run(context).await
            }
            Self::DiskTimeout { seconds } => {
                set.disk_timeout = Some(seconds);
                set.run(context).await
            }
            Self::Upgrade => {
                let view = context.client.upgrade_cluster().await?;
                let sentence = format!("cluster upgraded to feature level {}", view.feature_level);
                context.output.done(&view, &sentence)
            }
            Self::Backup(file) => file.write(context, Scope::Cluster).await,
            Self::Restore(command) => command.run(context).await,
            Self::ForceQuorum { consent } => force_quorum(context, consent).await,
            Self::Destroy { force, consent } => destroy(context, force, consent).await,
            Self::Forget {
                witness_of,
                consent,
            } => forget(context, witness_of, consent).await,
        }
    }
}

async fn force_quorum(context: &Context, consent: Consent) -> Result<(), Failure> {
    let view = context.client.cluster().await?;
    if view.quorum {
        return Err(problem!(
            Refused,
            "cannot force quorum: cluster {} already has quorum",
            view.name
        )
        .next("check the cluster with `sanctum cluster status`")
        .into());
    }
    let silent = view.voters.iter().filter(|voter| voter.silent.is_some());
    let silent: Vec<String> = silent.map(|voter| voter.name.clone()).collect();
    let what = format!(
        "{} will run cluster {} alone, without {}.\nIf any of them is still running, the cluster splits in two: \
         addresses and services without a cluster disk run on both sides, and changes on the other side are \
         lost.\nPower them off first. Afterwards, run `sanctum cluster forget` on each one and add it again.",
        view.told_by,
        view.name,
        listed(&silent, "the unreachable members"),
    );
    if !consent.given(&what, "Are they powered off and permanently lost?")? {
        return nothing_done(context);
    }
    let how = ForceQuorum {
        confirm: view.name.clone(),
    };
    let report = progress::waiting("forcing quorum", context.client.force_quorum(&how)).await?;
    let sentence = format!("quorum forced: {} is now the only voter", view.told_by);
    process::tell(context.output, &report, &sentence)
}

async fn destroy(context: &Context, force: bool, consent: Consent) -> Result<(), Failure> {
    let view = context.client.cluster().await?;
    let nodes: Vec<String> = view.nodes.iter().map(|node| node.name.clone()).collect();
    let what = format!(
        "Cluster {} will be destroyed on {}, including {} and the event history.\nThe data on its disks is kept.",
        view.name,
        nodes.join(", "),
        count(view.roles.len(), "role"),
    );
    if !consent.given(&what, "Destroy the cluster?")? {
        return nothing_done(context);
    }
    let removal = Removal { force };
    let ending = context.client.destroy_cluster(&removal);
    let report = progress::waiting("destroying the cluster", ending).await?;
    let sentence = format!("cluster {} destroyed", view.name);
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
            "{name} will stop voting in cluster {cluster}. The cluster is not notified.\nIf it has no other \
             witness yet, run `sanctum cluster witness set` on one of its nodes."
        ),
        None => {
            let cluster = host.cluster.as_deref().unwrap_or("its cluster");
            format!(
                "{name} will clear its membership in {cluster}. The other nodes are not notified.\nIf {name} has \
                 not been evicted yet, run `sanctum cluster node evict {name}` on another node."
            )
        }
    };
    if !consent.given(&what, "Forget the cluster?")? {
        return nothing_done(context);
    }
    let forget = Forget { witness_of };
    let host = context.client.forget_cluster(&forget).await?;
    let sentence = match forget.witness_of {
        Some(cluster) => format!("{} is no longer the witness of {cluster}", host.name),
        None => format!("{} is no longer a cluster node", host.name),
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
