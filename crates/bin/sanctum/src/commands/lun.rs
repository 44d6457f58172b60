//! `sanctum lun`: devices exposed under a target.

mod create;

use api::request::{LunChange, NewLun};
use clap::{ArgAction, Subcommand};
use serde::Serialize;

use crate::cli::Context;
use crate::commands::removal::LunRemoval;
use crate::commands::target::names::resolve;
use crate::commands::{nothing_done, yes_no};
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List LUNs
    #[command(after_help = "Examples:\n  sanctum lun list\n  sanctum lun list data")]
    List {
        /// Show only this target: IQN, alias or unique suffix
        target: Option<String>,
    },
    /// Create a LUN for the given initiators and show how to connect
    ///
    /// Creates an image device, a target, access rules and, with --chap, a CHAP account. It creates all of them or
    /// none, also after Ctrl-C, a lost connection or a crash.
    #[command(after_help = "Examples:\n  \
        sanctum lun create data --size 100G --initiator iqn.1991-05.com.microsoft:server1 --chap\n  \
        sanctum lun create vms --size 2T --initiator iqn.2026-11.lan:a --initiator iqn.2026-11.lan:b\n  \
        sanctum lun create logs --size 20G --initiator iqn.1991-05.com.microsoft:server1 --target data")]
    Create(Box<create::Create>),
    /// Add an existing device to a target as a LUN
    #[command(after_help = "Examples:\n  \
        sanctum lun add data disk1\n  \
        sanctum lun add data installer --number 5 --read-only true")]
    Add {
        /// Target: IQN, alias or unique suffix
        target: String,
        /// Device name
        device: String,
        /// LUN number (default: the lowest free number)
        #[arg(long, value_name = "N")]
        number: Option<u16>,
        /// Reject writes from all initiators
        #[arg(long, value_name = "BOOL", default_value_t = false, action = ArgAction::Set)]
        read_only: bool,
    },
    /// Make a LUN read-only or writable
    #[command(alias = "update")]
    #[command(after_help = "Examples:\n  sanctum lun set data 0 --read-only true")]
    Set {
        /// Target: IQN, alias or unique suffix
        target: String,
        /// LUN number
        number: u16,
        /// Reject writes from all initiators
        #[arg(long, value_name = "BOOL", action = ArgAction::Set)]
        read_only: bool,
    },
    /// Remove a LUN from its target; the device and its data are kept
    #[command(after_help = "Examples:\n  sanctum lun remove data 1")]
    Remove {
        /// Target: IQN, alias or unique suffix
        target: String,
        /// LUN number
        number: u16,
        #[command(flatten)]
        removal: LunRemoval,
    },
}

/// A LUN in a listing.
#[derive(Debug, Serialize)]
struct Row {
    target: String,
    number: u16,
    device: String,
    read_only: bool,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List { target } => list(context, target).await,
            Self::Create(create) => Box::pin(create.run(context)).await,
            Self::Add {
                target,
                device,
                number,
                read_only,
            } => {
                let target = resolve(context, &target).await?;
                let lun = NewLun {
                    device,
                    number,
                    read_only,
                };
                let added = context.client.add_lun(&target, &lun).await?;
                let sentence = format!(
                    "device {} added as LUN {} of {target}",
                    lun.device, added.number
                );
                context.output.done(&added, &sentence)
            }
            Self::Set {
                target,
                number,
                read_only,
            } => {
                let target = resolve(context, &target).await?;
                let to = LunChange { read_only };
                let applied = context.client.change_lun(&target, number, &to).await?;
                let how = if read_only { "read-only" } else { "writable" };
                let sentence = format!("LUN {number} of {target} is now {how}");
                context.output.done(&applied, &sentence)
            }
            Self::Remove {
                target,
                number,
                removal,
            } => {
                let target = resolve(context, &target).await?;
                let view = context.client.target(&target).await?;
                let mut luns = view.target.luns.clone();
                luns.retain(|lun| lun.number == number);
                let confirmed = removal.confirm(context, &view, &luns, "Remove the LUN?");
                // The service reports a LUN that does not exist.
                if !luns.is_empty() && !confirmed.await? {
                    return nothing_done(context);
                }
                let applied = context.client.remove_lun(&target, number).await?;
                context
                    .output
                    .done(&applied, &format!("LUN {number} of {target} removed"))
            }
        }
    }
}

async fn list(context: &Context, target: Option<String>) -> Result<(), Failure> {
    let targets = match target {
        Some(name) => {
            let name = resolve(context, &name).await?;
            vec![context.client.target(&name).await?]
        }
        None => context.client.targets().await?,
    };
    let luns: Vec<Row> = targets
        .into_iter()
        .flat_map(|view| {
            let target = view.target.name;
            view.target.luns.into_iter().map(move |lun| Row {
                target: target.clone(),
                number: lun.number,
                device: lun.device,
                read_only: lun.read_only,
            })
        })
        .collect();
    let rows = luns
        .iter()
        .map(|lun| {
            vec![
                lun.target.clone(),
                lun.number.to_string(),
                lun.device.clone(),
                yes_no(lun.read_only),
            ]
        })
        .collect();
    context
        .output
        .list(&luns, &["target", "lun", "device", "read-only"], rows)
}
