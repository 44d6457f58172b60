//! `sanctum session`: initiators logged in now.

use clap::Subcommand;

use crate::cli::Context;
use crate::commands::duration;
use crate::failure::Failure;
use crate::size;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the sessions of logged-in initiators
    #[command(after_help = "Examples:\n  sanctum session list")]
    List,
    /// Disconnect a session; the initiator can log in again if the access rules allow it
    #[command(alias = "drop")]
    #[command(after_help = "Examples:\n  sanctum session disconnect 3")]
    Disconnect {
        /// Session ID: the TSIH column of `sanctum session list`
        tsih: u16,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List => list(context).await,
            Self::Disconnect { tsih } => {
                context.client.drop_session(tsih).await?;
                context
                    .output
                    .done(&(), &format!("session {tsih} disconnected"))
            }
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let sessions = context.client.sessions().await?;
    let rows = sessions
        .iter()
        .map(|session| {
            let digests = match (session.header_digest, session.data_digest) {
                (true, true) => "header, data",
                (true, false) => "header",
                (false, true) => "data",
                (false, false) => "none",
            };
            let connections = match session.error_recovery_level {
                0 => session.connections.to_string(),
                level => format!("{} (ERL {level})", session.connections),
            };
            vec![
                session.tsih.to_string(),
                session.initiator.clone(),
                session.peer.to_string(),
                session.target.clone(),
                session.portal.clone(),
                session.user.clone().unwrap_or_default(),
                digests.to_owned(),
                connections,
                session.commands.to_string(),
                size::show(session.bytes_read),
                size::show(session.bytes_written),
                duration(session.age_seconds),
            ]
        })
        .collect();
    let header = [
        "tsih",
        "initiator",
        "address",
        "target",
        "portal",
        "chap",
        "digests",
        "connections",
        "commands",
        "read",
        "written",
        "age",
    ];
    context.output.list(&sessions, &header, rows)
}
