//! `sanctum portal`: addresses that accept connections.

use std::net::SocketAddr;
use std::time::Duration;

use api::config::{Drain, Portal};
use api::request::PortalChange;
use clap::{ArgAction, Subcommand};

pub(crate) use user_text::address::socket as address_or;

use crate::cli::Context;
use crate::commands::count;
use crate::failure::Failure;
use crate::limits;

/// Where iSCSI listens when nothing else is said.
pub(crate) const PORT: u16 = 3260;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Lists portals
    List,
    /// Adds a portal and listens on it
    Add {
        /// Name
        name: String,
        /// ADDRESS or ADDRESS:PORT; an IPv6 address with a port stands in brackets
        #[arg(value_parser = address)]
        address: SocketAddr,
        /// Address that discovery advertises instead, such as the outer address behind NAT
        #[arg(long, value_name = "ADDRESS", value_parser = address)]
        advertise: Option<SocketAddr>,
        /// Binds to one network interface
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
        /// Listens on it (true) or only adds it (false)
        #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
        enabled: bool,
    },
    /// Changes the address of a portal, or the address that discovery advertises for it
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Update {
        /// Name
        name: String,
        /// New ADDRESS or ADDRESS:PORT; sessions at the old address end
        #[arg(long, value_parser = address, group = "change")]
        address: Option<SocketAddr>,
        /// Address that discovery advertises instead; empty: the portal's own
        #[arg(long, value_name = "ADDRESS", group = "change")]
        advertise: Option<String>,
    },
    /// Removes a portal; sessions through it end
    Remove {
        /// Name
        name: String,
    },
    /// Listens on a portal
    Enable {
        /// Name
        name: String,
    },
    /// Stops listening on a portal; sessions through it end
    Disable {
        /// Name
        name: String,
    },
    /// Takes no new sessions on a portal, and asks the initiators that are there to log out
    Drain {
        /// Name
        name: String,
        /// Where initiators are sent meanwhile (default: they are refused, and go on over their other paths)
        #[arg(long, value_name = "ADDRESS", value_parser = address)]
        to: Option<SocketAddr>,
        /// Seconds that initiators have to log out; then they are dropped
        #[arg(
            long,
            value_name = "SECONDS",
            default_value_t = Drain::default().seconds,
            value_parser = clap::value_parser!(u16).range(1..=3600)
        )]
        within: u16,
        /// Waits until nobody is there any more
        #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
        wait: bool,
    },
    /// Takes sessions again on a portal that was drained
    Resume {
        /// Name
        name: String,
    },
}

/// An IP address with an optional port.
pub(crate) fn address(text: &str) -> Result<SocketAddr, String> {
    address_or(text, PORT)
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => list(context).await,
            Self::Add {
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
                let listens = if enabled { "listens on" } else { "added" };
                let sentence = format!("portal {} {listens} {address}", portal.name);
                context.output.done(&applied, &sentence)
            }
            Self::Update {
                name,
                address,
                advertise,
            } => {
                let to = PortalChange {
                    enabled: None,
                    address,
                    advertise,
                };
                change(context, &name, &to, "changed").await
            }
            Self::Remove { name } => {
                let applied = client.remove_portal(&name).await?;
                context
                    .output
                    .done(&applied, &format!("portal {name} removed"))
            }
            Self::Enable { name } => change(context, &name, &enabled(true), "enabled").await,
            Self::Disable { name } => change(context, &name, &enabled(false), "disabled").await,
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
                    .done(&applied, &format!("portal {name} takes sessions"))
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
        0 => "and has none".to_owned(),
        left => format!("and has {}", count(left, "session")),
    };
    let sentence = format!("portal {name} takes no new sessions, {left}");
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

async fn list(context: &Context) -> Result<(), Failure> {
    let portals = context.client.portals().await?;
    let rows = portals
        .iter()
        .map(|view| {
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
                portal.interface.clone().unwrap_or_default(),
                portal.group.to_string(),
                state.to_owned(),
                view.connections.to_string(),
            ]
        })
        .collect();
    let header = [
        "name",
        "address",
        "interface",
        "group",
        "state",
        "connections",
    ];
    context.output.list(&portals, &header, rows)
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
