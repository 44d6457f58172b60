//! `sanctum storage`: the replicated storage of a site.

mod view;

use api::storage::{NewStorage, StorageChange, StorageConfirmation, StorageRecovery};
use clap::{Args, Subcommand};

use super::nothing_done;
use crate::cli::Context;
use crate::failure::Failure;
use crate::progress;
use crate::prompt::{self, Consent};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Turn empty disks into a replicated pool
    ///
    /// Needs three servers, or two and a witness. After an interruption, repeat the command.
    #[command(
        after_help = "Examples:\n  sanctum storage create --disk node1:/dev/sdb --disk node2:/dev/sdb --disk node3:/dev/sdb\n  sanctum storage create --network 10.0.2.0/24 --disk node1:sdb,sdc --disk node2:sdb,sdc"
    )]
    Create {
        /// Pool name (default: replicated)
        name: Option<String>,
        /// A node and the paths, names or serial numbers of its disks, separated by commas; repeatable
        #[arg(long = "disk", value_name = "HOST:DISK", required = true, value_parser = disk_list)]
        disks: Vec<String>,
        /// Network that carries the data (default: the servers' second network)
        #[arg(long, value_name = "SUBNET")]
        network: Option<String>,
        /// Memory for each disk, at least 2G (default: 5G)
        #[arg(long, value_name = "SIZE", value_parser = user_text::size::mebibytes)]
        disk_memory: Option<u32>,
        #[command(flatten)]
        options: Options,
    },
    /// Show the copies, the free space, the hosts that are behind, and the hosts that may reboot
    #[command(after_help = "Examples:\n  sanctum storage status")]
    Status,
    /// List, add, remove and replace disks
    #[command(subcommand)]
    Disk(Disk),
    /// Change the number of copies on two servers
    #[command(after_help = "Examples:\n  sanctum storage set --copies 4")]
    Set {
        /// 4, or 2 at the risk of losing data
        #[arg(long, value_name = "NUMBER")]
        copies: usize,
        #[command(flatten)]
        consent: Consent,
    },
    /// Continue without hosts that will never return; data that only they have is lost
    ///
    /// Run it on the surviving server, and only if the storage is unavailable.
    #[command(
        after_help = "Examples:\n  sanctum storage recover --lost node2\n  sanctum storage recover --lost node2 --lost witness1"
    )]
    Recover {
        /// A host, or a disk such as osd.3, that is gone for good; repeatable
        #[arg(long, value_name = "HOST", value_delimiter = ',')]
        lost: Vec<String>,
        #[command(flatten)]
        typed: Typed,
    },
    /// Remove the storage and erase its disks; first delete its VMs, disks and LUNs
    #[command(after_help = "Examples:\n  sanctum storage destroy")]
    Destroy {
        /// Also destroy the remaining LUNs of a storage that is beyond recovery
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        typed: Typed,
    },
    /// Remove Ceph's daemons and keys from this host, after it was removed from its site while offline
    #[command(after_help = "Examples:\n  sanctum storage forget")]
    Forget(Consent),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Disk {
    /// List the disks of the storage, and the unused disks of all nodes
    #[command(after_help = "Examples:\n  sanctum storage disk list")]
    List,
    /// Add disks; the first disk of a node makes it a server of the storage
    ///
    /// Adding a disk that is being removed cancels its removal.
    #[command(
        after_help = "Examples:\n  sanctum storage disk add node1:/dev/sdd node2:/dev/sdd\n  sanctum storage disk add node3:sdb,sdc"
    )]
    Add {
        /// A node and the paths, names or serial numbers of its disks
        #[arg(value_name = "HOST:DISK", required = true)]
        disks: Vec<String>,
        #[command(flatten)]
        options: Options,
    },
    /// Move the data off disks or a whole server, then remove them
    #[command(
        after_help = "Examples:\n  sanctum storage disk remove osd.4\n  sanctum storage disk remove node3"
    )]
    Remove {
        /// An ID such as osd.4, HOST:DISK, or a host for all its disks
        #[arg(value_name = "DISK", required = true)]
        disks: Vec<String>,
        /// Copies if two servers remain: 4 (default), or 2 at the risk of losing data
        #[arg(long, value_name = "NUMBER")]
        copies: Option<usize>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Replace a failed or working disk, or all disks of a server
    #[command(after_help = "Examples:\n  sanctum storage disk replace osd.1 node1:/dev/sdd")]
    Replace {
        /// An ID such as osd.4, HOST:DISK, or a host for all its disks
        old: String,
        /// The new disks
        #[arg(value_name = "HOST:DISK", required = true)]
        new: Vec<String>,
        #[command(flatten)]
        options: Options,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Copies on two servers: 4 (default), or 2 at the risk of losing data
    #[arg(long, value_name = "NUMBER")]
    copies: Option<usize>,
    /// Destroy the data on the new disks
    #[arg(long)]
    wipe: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Args, Debug)]
pub(crate) struct Typed {
    /// The pool name, to confirm without a prompt
    #[arg(long, value_name = "POOL")]
    confirm: Option<String>,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, none) = (&context.client, Vec::new);
        let plain = |copies, consent| Options {
            copies,
            wipe: false,
            consent,
        };
        let (create, add, remove, options) = match self {
            Self::Create {
                name,
                disks,
                network,
                disk_memory,
                options,
            } => (
                Some(NewStorage {
                    name,
                    network,
                    disk_memory,
                }),
                disks,
                none(),
                options,
            ),
            Self::Disk(Disk::Add { disks, options }) => (None, disks, none(), options),
            Self::Disk(Disk::Remove {
                disks,
                copies,
                consent,
            }) => (None, none(), disks, plain(copies, consent)),
            Self::Disk(Disk::Replace { old, new, options }) => (None, new, vec![old], options),
            Self::Set { copies, consent } => (None, none(), none(), plain(Some(copies), consent)),
            Self::Status => return view::status(context).await,
            Self::Disk(Disk::List) => return view::disks(context).await,
            Self::Recover { lost, typed } => {
                let confirm = if lost.is_empty() {
                    client.storage().await?.pool.unwrap_or_default()
                } else {
                    typed.read(context, RECOVERY).await?
                };
                return progress::report(
                    context,
                    client.recover_storage(&StorageRecovery { lost, confirm }),
                )
                .await;
            }
            Self::Destroy { force, typed } => {
                let confirm = typed.read(context, DESTRUCTION).await?;
                return progress::report(
                    context,
                    client.destroy_storage(&StorageConfirmation { force, confirm }),
                )
                .await;
            }
            Self::Forget(consent) => return forget(context, consent).await,
        };
        let request = StorageChange {
            create,
            add: expand(&add),
            remove: expand(&remove),
            copies: options.copies,
            wipe: options.wipe,
        };
        change(context, request, options.consent).await
    }
}

const RECOVERY: &str = "Everything that only the lost hosts have is given up for good. Disks can go back in time, or become a mixture of old and \
    new blocks; plan to restore the VMs from backups. If a lost host can be started, even briefly, do that instead. \
    Disconnect outside initiators first.";
const DESTRUCTION: &str =
    "All disks of the storage will be erased, including the kept images of deleted LUNs.";

/// After a comma and a space, the next disk would become the pool's name.
fn disk_list(text: &str) -> Result<String, &'static str> {
    (!user_text::trim(text).ends_with(','))
        .then(|| text.to_owned())
        .ok_or("it ends with a comma; write the disks without spaces")
}

/// Turns `node1:sdb,sdc` into one word for each disk.
fn expand(words: &[String]) -> Vec<String> {
    let mut all = Vec::new();
    for word in words {
        let mut prefix = "";
        for part in word
            .split(',')
            .map(user_text::trim)
            .filter(|part| !part.is_empty())
        {
            match part.find(':').filter(|_| !part.starts_with('/')) {
                Some(end) => {
                    prefix = &part[..=end];
                    all.push(part.to_owned());
                }
                None => all.push(format!("{prefix}{part}")),
            }
        }
    }
    all
}

async fn change(
    context: &Context,
    mut request: StorageChange,
    consent: Consent,
) -> Result<(), Failure> {
    let plan = progress::waiting(
        "checking the hosts and disks",
        context.client.plan_storage(&request),
    )
    .await?;
    if !consent.given(&view::plan(&plan), "Continue?")? {
        return nothing_done(context);
    }
    if consent.yes {
        plan.warnings
            .iter()
            .for_each(|warning| eprintln!("warning: {warning}"));
    } else if plan.add.len() == request.add.len() {
        // A kernel name can pass to another disk while the question is open.
        request.add = plan
            .add
            .iter()
            .flat_map(|it| {
                it.disks
                    .iter()
                    .map(|disk| format!("{}:{}", it.host, disk.serial))
            })
            .collect();
    }
    request
        .create
        .iter_mut()
        .for_each(|new| new.network = Some(plan.network.clone()));
    progress::report(context, context.client.change_storage(&request)).await
}

async fn forget(context: &Context, consent: Consent) -> Result<(), Failure> {
    if !consent.given("Ceph stops on this host, and its monitor and keys are deleted. Sanctum can no longer read the data on its disks.", "Continue?")? {
        return nothing_done(context);
    }
    context.client.forget_storage().await?;
    context
        .output
        .done(&(), "this host has no replicated storage any more")
}

impl Typed {
    async fn read(self, context: &Context, warning: &str) -> Result<String, Failure> {
        match (self.confirm, context.client.storage().await?.pool) {
            (None, Some(pool)) if prompt::interactive() => {
                eprintln!("{warning}\n");
                prompt::ask(&format!("Type {pool} to confirm"), "cancel", |typed| {
                    Ok(typed.to_owned())
                })
            }
            (None, Some(pool)) => Err(Failure::usage(
                format!("confirmation is required. {warning}"),
                format!("add `--confirm {pool}`"),
            )),
            (given, _) => Ok(given.unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_list_of_disks_inherits_its_host() {
        let words = ["a:sdb, /dev/disk/by-path/pci-0:1,b:sdc,", "osd.1,osd.2"].map(str::to_owned);
        assert_eq!(
            super::expand(&words),
            [
                "a:sdb",
                "a:/dev/disk/by-path/pci-0:1",
                "b:sdc",
                "osd.1",
                "osd.2"
            ]
        );
    }
}
