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
    /// Shows which server is told, and whether it knows all
    Show,
    /// Tells a server of all portals and targets, and of their changes from now on
    Set {
        /// ADDRESS or ADDRESS:PORT
        #[arg(value_parser = server)]
        server: SocketAddr,
        /// What this host is called there (default: its host name); no other host may have the same
        #[arg(long, value_name = "NAME")]
        entity: Option<String>,
    },
    /// Has the server forget this host, and tells none any more
    Off,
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
                    "the iSNS server at {server} is told of portals and targets\nnext: sanctum isns show"
                );
                context.output.done(&applied, &sentence)
            }
            Self::Off => {
                let applied = context.client.remove_isns().await?;
                context.output.done(&applied, "no iSNS server is told")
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
                (None, false) => "about to be told".to_owned(),
            };
            vec![
                ("server", isns.server.to_string()),
                ("this host", isns.entity.clone()),
                ("state", state),
            ]
        }
    };
    context.output.one(&shown, fields)
}
