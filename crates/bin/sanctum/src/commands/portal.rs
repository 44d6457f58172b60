//! `sanctum portal`: addresses that accept connections.

use std::net::SocketAddr;
use std::time::Duration;

use api::config::{Drain, Portal};
use api::problem;
use api::request::PortalChange;
use api::view::PortalView;
use clap::{ArgAction, Subcommand};

pub(crate) use user_text::address::socket as address_or;

use crate::cli::Context;
use crate::commands::{count, nothing_done, snapshot};
use crate::failure::Failure;
use crate::limits;
use crate::prompt::Consent;

/// Where iSCSI listens when nothing else is said.
pub(crate) const PORT: u16 = 3260;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List portals
    #[command(after_help = "Examples:\n  sanctum portal list")]
    List,
    /// Show a portal
    #[command(after_help = "Examples:\n  sanctum portal show portal0")]
    Show {
        /// Portal name
        #[arg(value_name = "PORTAL")]
        name: String,
    },
    /// Create a portal and listen on it
    #[command(alias = "add")]
    #[command(after_help = "Examples:\n  \
        sanctum portal create storage1 10.0.1.10\n  \
        sanctum portal create storage2 10.0.2.10:3260 --group 2")]
    Create {
        /// Name of the new portal
        name: String,
        /// IP address with an optional port (default port: 3260); put an IPv6 address in brackets to add a port
        #[arg(value_parser = address)]
        address: SocketAddr,
        /// Address to advertise in discovery instead, such as the public address behind NAT
        #[arg(long, value_name = "ADDRESS", value_parser = address)]
        advertise: Option<SocketAddr>,
        /// Bind to this network interface
        #[arg(long, value_name = "NAME")]
        interface: Option<String>,
        /// Portal group tag, 1 to 65535
        #[arg(
            long,
            value_name = "N",
            default_value_t = 1,
            value_parser = clap::value_parser!(u16).range(1..)
        )]
        group: u16,
        /// Start listening immediately
        #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
        enabled: bool,
    },
    /// Change the address of a portal, or the address that discovery advertises
    #[command(alias = "update")]
    #[command(after_help = "Examples:\n  \
        sanctum portal set portal0 --address 10.0.1.10\n  \
        sanctum portal set portal0 --advertise 203.0.113.5")]
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Set {
        /// Portal name
        #[arg(value_name = "PORTAL")]
        name: String,
        /// New IP address with an optional port; sessions on the old address end
        #[arg(long, value_parser = address, group = "change")]
        address: Option<SocketAddr>,
        /// Address to advertise in discovery; '' for the portal's own address
        #[arg(long, value_name = "ADDRESS", group = "change")]
        advertise: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Delete a portal and end its sessions
    #[command(alias = "remove")]
    #[command(after_help = "Examples:\n  sanctum portal delete storage2")]
    Delete {
        /// Portal name
        #[arg(value_name = "PORTAL")]
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Start listening on a portal
    #[command(after_help = "Examples:\n  sanctum portal enable storage2")]
    Enable {
        /// Portal name
        #[arg(value_name = "PORTAL")]
        name: String,
    },
    /// Stop listening on a portal and end its sessions
    #[command(after_help = "Examples:\n  sanctum portal disable storage2")]
    Disable {
        /// Portal name
        #[arg(value_name = "PORTAL")]
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Drain a portal for maintenance: refuse new sessions and ask initiators to log out
    #[command(after_help = "Examples:\n  \
        sanctum portal drain storage1\n  \
        sanctum portal drain storage1 --to 10.0.2.10 --within 60")]
    Drain {
        /// Portal name
        #[arg(value_name = "PORTAL")]
        name: String,
        /// Redirect logins to this address (default: refuse them, so initiators use their other paths)
        #[arg(long, value_name = "ADDRESS", value_parser = address)]
        to: Option<SocketAddr>,
        /// Seconds that initiators have to log out before they are disconnected
        #[arg(
            long,
            value_name = "SECONDS",
            default_value_t = Drain::default().seconds,
            value_parser = clap::value_parser!(u16).range(1..=3600)
        )]
        within: u16,
        /// Wait until all sessions have ended
        #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
        wait: bool,
    },
    /// Accept sessions again on a drained portal
    #[command(after_help = "Examples:\n  sanctum portal resume storage1")]
    Resume {
        /// Portal name
        #[arg(value_name = "PORTAL")]
        name: String,
    },
}

/// An IP address with an optional port.
pub(crate) fn address(text: &str) -> Result<SocketAddr, String> {
    address_or(text, PORT)
}

impl Command {
    /// Warns if the command ends sessions, and asks on a terminal.
    async fn confirm(&self, context: &Context) -> Result<bool, Failure> {
        let (Self::Delete { name, consent }
        | Self::Disable { name, consent }
        | Self::Set {
            name,
            consent,
            address: Some(_),
            ..
        }) = self
        else {
            return Ok(true);
        };
        let mut portals = context.client.portals().await?.into_iter();
        let Some(view) = portals.find(|view| view.portal.name == *name && view.connections > 0)
        else {
            return Ok(true);
        };
        let mut notes = vec![format!(
            "warning: portal {name} is in use. This closes {}; initiators without another path lose access to their disks.",
            count(view.connections, "connection")
        )];
        if matches!(self, Self::Delete { .. }) {
            notes.push(format!(
                "If you create the portal again, give --group {}: reservations are valid only in their portal group.",
                view.portal.group
            ));
        }
        snapshot::confirm(context, *consent, &notes)
    }

    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        if !self.confirm(context).await? {
            return nothing_done(context);
        }
        let client = &context.client;
        match self {
            Self::List => list(context).await,
            Self::Show { name } => show(context, &name).await,
            Self::Create {
                name,
                address,
                advertise,
                interface,
                group,
                enabled,
            } => {
                let portal = Portal {
                    advertise,
                    interface,
                    group,
                    enabled,
                    ..Portal::new(name, address)
                };
                let applied = client.add_portal(&portal).await?;
                let listens = if enabled { "listening" } else { "disabled" };
                let sentence = format!("portal {} created on {address} ({listens})", portal.name);
                context.output.done(&applied, &sentence)
            }
            Self::Set {
                name,
                address,
                advertise,
                ..
            } => {
                let to = PortalChange {
                    enabled: None,
                    address,
                    advertise,
                };
                change(context, &name, &to, "updated").await
            }
            Self::Delete { name, .. } => {
                let applied = client.remove_portal(&name).await?;
                context
                    .output
                    .done(&applied, &format!("portal {name} deleted"))
            }
            Self::Enable { name } => change(context, &name, &enabled(true), "enabled").await,
            Self::Disable { name, .. } => change(context, &name, &enabled(false), "disabled").await,
            Self::Drain {
                name,
                to,
                within,
                wait,
            } => {
                let seconds = within;
                drain(context, &name, Drain { to, seconds }, wait).await
            }
            Self::Resume { name } => {
                let applied = client.resume_portal(&name).await?;
                context
                    .output
                    .done(&applied, &format!("portal {name} accepts sessions again"))
            }
        }
    }
}

fn enabled(on: bool) -> PortalChange {
    PortalChange {
        enabled: Some(on),
        ..PortalChange::default()
    }
}

async fn change(
    context: &Context,
    name: &str,
    to: &PortalChange,
    done: &str,
) -> Result<(), Failure> {
    let applied = context.client.change_portal(name, to).await?;
    context
        .output
        .done(&applied, &format!("portal {name} {done}"))
}

async fn drain(context: &Context, name: &str, drain: Drain, wait: bool) -> Result<(), Failure> {
    let applied = context.client.drain_portal(name, &drain).await?;
    let left = match wait {
        true => emptied(context, name, drain.seconds).await?,
        false => sessions(context, name).await?,
    };
    let left = match left {
        0 => "no sessions".to_owned(),
        left => count(left, "session"),
    };
    let sentence = format!("portal {name} refuses new sessions and has {left} open");
    context.output.done(&applied, &sentence)
}

/// Sessions by a portal.
async fn sessions(context: &Context, portal: &str) -> Result<usize, Failure> {
    let sessions = context.client.sessions().await?;
    let here = sessions.iter().filter(|session| session.portal == portal);
    Ok(here.count())
}

/// Waits until a portal has no sessions; gives those that it has all the same.
async fn emptied(context: &Context, portal: &str, seconds: u16) -> Result<usize, Failure> {
    let mut looks = (u32::from(seconds) + limits::DRAIN_SLACK) * limits::DRAIN_LOOKS;
    loop {
        let left = sessions(context, portal).await?;
        if left == 0 || looks == 0 {
            return Ok(left);
        }
        looks -= 1;
        tokio::time::sleep(Duration::from_secs(1) / limits::DRAIN_LOOKS).await;
    }
}

const HEADER: [&str; 6] = [
    "name",
    "address",
    "interface",
    "group",
    "state",
    "connections",
];

fn row(view: &PortalView) -> Vec<String> {
    let portal = &view.portal;
    let state = match (portal.enabled, view.listening) {
        (false, _) => "disabled",
        (true, true) if portal.drain.is_some() => "drained",
        (true, true) => "listening",
        (true, false) => "not listening",
    };
    vec![
        portal.name.clone(),
        match portal.advertise {
            Some(outer) => format!("{} (advertised as {outer})", portal.socket_address()),
            None => portal.socket_address().to_string(),
        },
        portal.interface.clone().unwrap_or_else(|| "any".to_owned()),
        portal.group.to_string(),
        state.to_owned(),
        view.connections.to_string(),
    ]
}

async fn list(context: &Context) -> Result<(), Failure> {
    let portals = context.client.portals().await?;
    let rows = portals.iter().map(row).collect();
    context.output.list(&portals, &HEADER, rows)
}

async fn show(context: &Context, name: &str) -> Result<(), Failure> {
    let portals = context.client.portals().await?;
    let Some(view) = portals.iter().find(|view| view.portal.name == name) else {
        return Err(problem!(NotFound, "portal {name} does not exist")
            .next("list portals with `sanctum portal list`")
            .into());
    };
    context
        .output
        .one(view, HEADER.into_iter().zip(row(view)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_with_and_without_port() {
        for (text, expected) in [
            ("127.0.0.1", "127.0.0.1:3260"),
            ("10.0.0.1:3261", "10.0.0.1:3261"),
            ("::1", "[::1]:3260"),
            ("[fd00::1]:860", "[fd00::1]:860"),
        ] {
            assert_eq!(
                address(text).map(|read| read.to_string()),
                Ok(expected.to_owned())
            );
        }
        for text in [
            "",
            "localhost",
            "10.0.0.1:0",
            "10.0.0.1:70000",
            "fd00::1:99999",
        ] {
            assert!(address(text).is_err(), "{text}");
        }
    }
}
