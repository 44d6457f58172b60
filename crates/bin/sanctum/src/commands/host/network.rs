//! `sanctum host network`: bridges, bonds, VLANs and MTUs.

use api::host_setup::{HostNetwork, Link, LinkChange};
use api::{Client, Code, Problem};
use clap::{Args, Subcommand};

use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::{progress, prompt};

#[derive(Args, Debug)]
pub(crate) struct Network {
    #[command(subcommand)]
    command: Command,
    /// Confirm the change at once if the default gateway still answers
    #[arg(long, global = true)]
    confirm: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the interfaces, and any change that awaits its confirmation
    #[command(alias = "list", after_help = "Examples:\n  sanctum host network show")]
    Show,
    /// Create a bridge for VMs; it takes over the addresses of its port
    #[command(after_help = "Examples:\n  sanctum host network bridge br0 eno1")]
    Bridge {
        /// Name of the bridge; the same on all nodes
        name: String,
        /// The NIC, bond or VLAN that connects it
        port: String,
    },
    /// Combine NICs into a bond; it takes over the addresses of a member
    #[command(after_help = "Examples:\n  sanctum host network bond bond0 eno1 eno2")]
    Bond {
        /// Name of the bond
        name: String,
        /// Two or more NICs
        #[arg(required = true, value_name = "NIC")]
        members: Vec<String>,
        /// Use LACP (802.3ad), which the switch must match (default: active-backup)
        #[arg(long)]
        lacp: bool,
    },
    /// Create a VLAN interface
    #[command(after_help = "Examples:\n  sanctum host network vlan eno2 20")]
    Vlan {
        /// The interface that carries it
        parent: String,
        /// VLAN ID, from 1 to 4094
        id: u16,
        /// Name of the new interface (default: vlanID)
        #[arg(long)]
        name: Option<String>,
    },
    /// Set the MTU of an interface and of its ports or members
    #[command(after_help = "Examples:\n  sanctum host network mtu eno2 9000")]
    Mtu {
        /// Interface name
        name: String,
        /// MTU in bytes
        mtu: u32,
    },
    /// Give a static address to an interface that has none
    #[command(after_help = "Examples:\n  sanctum host network address vlan20 10.0.2.11/24")]
    Address {
        /// Interface name
        name: String,
        /// Address with its prefix length
        #[arg(value_name = "ADDRESS/PREFIX")]
        address: String,
    },
    /// Remove a bridge, bond or VLAN that Sanctum created; a port or member gets its addresses
    #[command(after_help = "Examples:\n  sanctum host network remove br0")]
    Remove {
        /// Interface name
        name: String,
    },
    /// Keep the change that awaits its confirmation
    #[command(after_help = "Examples:\n  sanctum host network confirm")]
    Confirm,
    /// Undo the change that awaits its confirmation
    #[command(after_help = "Examples:\n  sanctum host network undo")]
    Undo,
}

impl Network {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let change = match self.command {
            Command::Show => return show(context, &client.host_network().await?),
            Command::Confirm => return decide(context, &client.host_network().await?, true).await,
            Command::Undo => return decide(context, &client.host_network().await?, false).await,
            Command::Bridge { name, port } => LinkChange::Bridge { name, port },
            Command::Bond {
                name,
                members,
                lacp,
            } => LinkChange::Bond {
                name,
                members,
                lacp,
            },
            Command::Vlan { parent, id, name } => LinkChange::Vlan {
                name: name.unwrap_or_else(|| format!("vlan{id}")),
                parent,
                id,
            },
            Command::Mtu { name, mtu } => LinkChange::Mtu { name, mtu },
            Command::Address { name, address } => LinkChange::Address { name, address },
            Command::Remove { name } => LinkChange::Remove { name },
        };
        let network =
            progress::waiting("changing the network", client.change_host_network(&change)).await?;
        let seconds = network
            .pending
            .as_ref()
            .map_or(0, |pending| pending.seconds);
        if self.confirm {
            decide(context, &network, true).await
        } else if prompt::interactive() && context.output.format == Format::Table {
            let keep = prompt::yes_or_no(&format!(
                "The change is in effect, and is undone in {seconds} s. Keep it?"
            ))?;
            decide(context, &network, keep).await
        } else {
            context.output.done(&network, &format!("the change is in effect, and is undone in {seconds} s unless you run `sanctum host network confirm` for the same host"))
        }
    }
}

fn pending_id(network: &HostNetwork) -> Result<u64, Problem> {
    let none = Problem::new(Code::NotFound, "no network change awaits a confirmation")
        .next("for another host, add `--on HOST`");
    network
        .pending
        .as_ref()
        .map(|pending| pending.id)
        .ok_or_else(|| network.undone.iter().fold(none, Problem::detail))
}

async fn decide(context: &Context, network: &HostNetwork, keep: bool) -> Result<(), Failure> {
    let (client, id) = (&context.client, pending_id(network)?);
    match keep {
        true => context.output.done(
            &client.confirm_host_network(id).await?,
            "the network change is confirmed",
        ),
        false => context.output.done(
            &client.undo_host_network(id).await?,
            "the network change is undone",
        ),
    }
}

/// Creates a bridge on the interface that has the service's first address, unless the bridge exists.
pub(crate) async fn ensure_bridge(client: &Client, name: &str) -> Result<(), Failure> {
    let (network, listen) = (client.host_network().await?, client.host().await?.listen);
    if network.pending.is_none()
        && network
            .links
            .iter()
            .any(|link| link.name == name && link.kind == "bridge")
    {
        return Ok(());
    }
    let prefix = listen
        .first()
        .map(|address| format!("{}/", address.ip()))
        .unwrap_or_default();
    let port = network.links.iter().find(|link| {
        link.addresses
            .iter()
            .any(|address| address.starts_with(&prefix))
    });
    let port = port.ok_or_else(|| {
        Failure::usage(
            "no interface has the node's first address",
            "create the bridge with `sanctum host network bridge`",
        )
    })?;
    let change = LinkChange::Bridge {
        name: name.to_owned(),
        port: port.name.clone(),
    };
    let network =
        progress::waiting("creating the bridge", client.change_host_network(&change)).await?;
    client.confirm_host_network(pending_id(&network)?).await?;
    eprintln!("bridge {name}: created on {}", port.name);
    Ok(())
}

fn show(context: &Context, network: &HostNetwork) -> Result<(), Failure> {
    if context.output.format == Format::Json {
        return context.output.one(network, Vec::new());
    }
    let row = |link: &Link| {
        let ports = network
            .links
            .iter()
            .filter(|port| port.master.as_ref() == Some(&link.name));
        let lower = Vec::from_iter(
            ports
                .map(|port| port.name.clone())
                .chain(link.parent.clone()),
        );
        let state = if link.up { "up" } else { "down" };
        vec![
            link.name.clone(),
            link.kind.clone(),
            state.to_owned(),
            link.mtu.to_string(),
            listed(&lower, "-"),
            listed(&link.addresses, "-"),
        ]
    };
    let mut text = output::table(
        &["name", "type", "state", "mtu", "on", "addresses"],
        network.links.iter().map(row).collect(),
    );
    text += &format!(
        "\nconfigured by: {}\n",
        serde_json::json!(network.manager)
            .as_str()
            .unwrap_or_default()
    );
    text.extend(
        network
            .pending
            .iter()
            .map(|it| format!("unconfirmed: {}; undone in {} s\n", it.what, it.seconds)),
    );
    text.extend(
        network
            .undone
            .iter()
            .map(|undone| format!("note: {}\n", output::plain(undone))),
    );
    output::text(&text)
}
