//! `sanctum branch smb`: the settings that all SMB shares have in common.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use api::Secret;
use api::branch::{Config, HashPublication, Hashed, SMB_PORT, SmbChange, SmbStatus};
use api::view::Applied;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand, ValueEnum};

use super::content::{place, source};
use super::read;
use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;
use crate::limits;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the SMB server's addresses, hash publication, keytab, shares and connections
    #[command(after_help = "Examples:\n  sanctum branch smb show")]
    Show,
    /// Change the SMB server's addresses, hash publication or keytab
    ///
    /// All options are applied as one change. To add a share, use `sanctum branch content add DIRECTORY --share NAME`.
    #[command(after_help = "Examples:\n  \
        sanctum branch smb set --hash-publication tagged\n  \
        sanctum branch smb set --keytab /root/files.keytab\n  \
        sanctum branch smb set --listen 10.0.0.5")]
    Set(Set),
}

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub(crate) struct Set {
    /// Replace the listen addresses (default port: 445); repeatable
    #[arg(long, alias = "smb-at", value_name = "ADDRESS[:PORT]", value_parser = address)]
    listen: Vec<SocketAddr>,
    /// Stop listening for SMB; the shares keep their settings
    #[arg(long, conflicts_with = "listen")]
    off: bool,
    /// Which shares publish hashes
    #[arg(long, value_enum, value_name = "SHARES")]
    hash_publication: Option<Publication>,
    /// Import or replace the Kerberos keytab for cifs/NAME
    #[arg(long, value_name = "FILE")]
    keytab: Option<PathBuf>,
    /// Delete the keytab
    #[arg(long, conflicts_with = "keytab")]
    no_keytab: bool,
}

/// The values of `--hash-publication`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Publication {
    /// All shares
    All,
    /// Only shares with --hash-tag
    Tagged,
    /// No share
    None,
}

impl From<Publication> for HashPublication {
    fn from(publication: Publication) -> Self {
        match publication {
            Publication::All => Self::All,
            Publication::Tagged => Self::Tagged,
            Publication::None => Self::None,
        }
    }
}

pub(super) fn address(text: &str) -> Result<SocketAddr, String> {
    place(text, SMB_PORT)
}

/// Reads a keytab file into the form that the API takes.
pub(super) fn read_keytab(file: &Path) -> Result<Secret, Failure> {
    Ok(Secret::new(
        STANDARD.encode(read(file, limits::KEY_BYTES_MAX)?),
    ))
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let Self::Set(set) = self else {
            return show(context).await;
        };
        let change = SmbChange {
            listen: (set.off || !set.listen.is_empty()).then_some(set.listen),
            hash_publication: set.hash_publication.map(Into::into),
            keytab: set.keytab.as_deref().map(read_keytab).transpose()?,
            remove_keytab: set.no_keytab,
        };
        let applied = context.client.change_branch_smb(&change).await?;
        let mut text = "changed the SMB server".to_owned();
        if change.keytab.is_some()
            && let Some(status) = context.client.branch().await.unwrap_or_default().smb
        {
            text += &format!("; its keytab has keys for {}", status.principals.join(", "));
        }
        report(context, &applied, text).await
    }
}

/// Prints the result of a change, followed by the service's problems, such as an address that is in use.
pub(super) async fn report(
    context: &Context,
    applied: &Applied,
    mut text: String,
) -> Result<(), Failure> {
    // The change is already made, so a failed status request must not fail the command.
    let status = context.client.branch().await.unwrap_or_default();
    for note in super::status::acl_notes(&status) {
        text += &format!("\nnote: {note}");
    }
    for problem in status.problems {
        text += &format!(
            "\nwarning: {}: {}; {}",
            problem.what, problem.cause, problem.next_step
        );
    }
    context.output.done(applied, &text)
}

async fn show(context: &Context) -> Result<(), Failure> {
    let settings = context.client.branch_settings().await?.settings;
    let status = context.client.branch().await?.smb.unwrap_or_default();
    let addresses =
        settings
            .smb
            .listen
            .iter()
            .map(|address| match status.listen.contains(address) {
                true => address.to_string(),
                false => format!("{address} (not listening; see `sanctum branch status`)"),
            });
    let publication = match settings.smb.hash_publication {
        HashPublication::All => "all shares",
        HashPublication::Tagged => "tagged shares",
        HashPublication::None => "none",
    };
    let fields = vec![
        (
            "addresses",
            listed(&Vec::from_iter(addresses), "none (the SMB server is off)"),
        ),
        ("hash publication", publication.to_owned()),
        ("keytab", listed(&status.principals, "none")),
        ("shares", shares(&settings)),
        ("activity", activity(&status)),
    ];
    let shares = Vec::from_iter(
        settings
            .contents
            .iter()
            .filter(|content| content.share.is_some()),
    );
    let value = serde_json::json!({"settings": settings.smb, "status": status, "content": shares});
    context.output.one(&value, fields)
}

fn shares(settings: &Config) -> String {
    let lines = Vec::from_iter(settings.contents.iter().filter_map(|content| {
        let share = content.share.as_ref()?;
        let hashes =
            settings.smb.hash_publication.includes(share) && content.hashes != Hashed::None;
        let hashes = if hashes { "hashes" } else { "no hashes" };
        let tag = if share.tagged { ", tagged" } else { "" };
        let encryption = if share.encrypt {
            ", encryption required"
        } else {
            ""
        };
        Some(format!(
            "{}: {} ({hashes}{tag}{encryption})",
            share.name,
            source(content)
        ))
    }));
    match lines.is_empty() {
        true => "none".to_owned(),
        false => lines.join("\n"),
    }
}

pub(super) fn activity(status: &SmbStatus) -> String {
    format!(
        "connections: {}, sessions: {}, open files: {}, failed logons: {}",
        status.connections, status.sessions, status.opens, status.failed_logons
    )
}
