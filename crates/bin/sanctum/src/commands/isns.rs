//! `sanctum isns`: a name server that initiators ask for targets.

use std::net::SocketAddr;

use api::config::Isns;
use clap::Subcommand;

use crate::cli::Context;
use crate::commands::portal::address_or;
use crate::failure::Failure;

/// Where iSNS servers listen when nothing else is said.
const PORT: u16 = 3205;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the iSNS server and the registration state
    #[command(after_help = "Examples:\n  sanctum isns show")]
    Show,
    /// Register all portals and targets with an iSNS server, and keep the registration current
    #[command(after_help = "Examples:\n  sanctum isns set 10.0.0.9")]
    Set {
        /// IP address of the server, with an optional port (default port: 3205)
        #[arg(value_parser = server)]
        server: SocketAddr,
        /// Entity identifier of this host; must be unique on the server (default: the host name)
        #[arg(long, value_name = "NAME")]
        entity: Option<String>,
    },
    /// Deregister this host and stop using iSNS
    #[command(alias = "off")]
    #[command(after_help = "Examples:\n  sanctum isns disable")]
    Disable,
}

fn server(text: &str) -> Result<SocketAddr, String> {
    address_or(text, PORT)
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Show => show(context).await,
            Self::Set { server, entity } => {
                let applied = context.client.set_isns(&Isns { server, entity }).await?;
                let sentence = format!(
                    "iSNS server set to {server}\nnext: check the registration with `sanctum isns show`"
                );
                context.output.done(&applied, &sentence)
            }
            Self::Disable => {
                let applied = context.client.remove_isns().await?;
                context.output.done(&applied, "iSNS disabled")
            }
        }
    }
}

async fn show(context: &Context) -> Result<(), Failure> {
    let shown = context.client.isns().await?;
    let fields = match &shown.isns {
        None => vec![("server", "none".to_owned())],
        Some(isns) => {
            let state = match (&isns.reason, isns.registered) {
                (Some(reason), _) => format!("not registered: {reason}"),
                (None, true) => "registered".to_owned(),
                (None, false) => "registration pending".to_owned(),
            };
            vec![
                ("server", isns.server.to_string()),
                ("entity", isns.entity.clone()),
                ("state", state),
            ]
        }
    };
    context.output.one(&shown, fields)
}
