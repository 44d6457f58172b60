//! The SMB options of `branch content add`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use api::branch::{Config, Content, NewContent, Share};
use clap::Args;
use clap::builder::{StringValueParser, TypedValueParser};

use crate::commands::branch::smb_server::{Publication, address, read_keytab};
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(super) struct ShareOptions {
    /// Publish the directory as a read-only SMB share with this name; requires --user or --group
    #[arg(long, value_name = "NAME")]
    share: Option<String>,
    /// Add an SMB listen address for all shares (default port: 445); repeatable; required for the first share
    #[arg(long, value_name = "ADDRESS[:PORT]", value_parser = address, requires = "share")]
    smb_at: Vec<SocketAddr>,
    /// Allow the members of the domain group with this SID, or with this name after `sanctum directory set`, to read the share; repeatable; requires a keytab
    #[arg(long = "group", value_name = "GROUP", value_parser = sid(), requires = "share")]
    groups: Vec<String>,
    /// Import or replace the SMB server's Kerberos keytab for cifs/NAME
    #[arg(long, value_name = "FILE", requires = "share")]
    keytab: Option<PathBuf>,
    /// Tag the share, so that it publishes hashes under `--hash-publication tagged`
    #[arg(long, requires = "share")]
    hash_tag: bool,
    /// Require SMB encryption, and refuse plain HTTP for this content
    #[arg(long, requires = "share")]
    encrypt: bool,
    /// Which of this server's shares publish hashes (default: unchanged, initially all)
    #[arg(long, value_enum, value_name = "SHARES", requires = "share")]
    hash_publication: Option<Publication>,
}

impl ShareOptions {
    /// A request with only the SMB fields set.
    pub(super) fn request(&self) -> Result<NewContent, Failure> {
        Ok(NewContent {
            share: self.share.clone().map(|name| Share {
                name,
                tagged: self.hash_tag,
                groups: self.groups.clone(),
                encrypt: self.encrypt,
            }),
            listen_smb: self.smb_at.clone(),
            hash_publication: self.hash_publication.map(Into::into),
            keytab: self.keytab.as_deref().map(read_keytab).transpose()?,
            ..NewContent::default()
        })
    }
}

/// Accepts a SID as it is pasted. The service validates it.
pub(super) fn sid() -> impl TypedValueParser<Value = String> {
    StringValueParser::new().map(|text| text.trim().replace("s-1-", "S-1-"))
}

/// A free URL path for a share: `/NAME`, with other characters than ASCII letters and digits replaced.
pub(super) fn default_path(share: &Share, contents: &[Content]) -> String {
    let name = share
        .name
        .replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
    let name = match name.trim_matches('-') {
        "" => "share",
        name => name,
    };
    // An invalid share name must not cause an error about the path.
    let base = format!("/{name:.80}");
    let numbered = (2..contents.len() + 2).map(|n| format!("{base}-{n}"));
    let mut paths = std::iter::once(base.clone()).chain(numbered);
    paths
        .find(|path| contents.iter().all(|content| content.path != *path))
        .unwrap_or_default()
}

/// Refuses a new share that no client could reach.
pub(super) fn require_address(new: &NewContent, now: &Config) -> Result<(), Failure> {
    match new.listen_smb.is_empty() && now.smb.listen.is_empty() {
        true => Err(Failure::usage(
            "cannot add the share: the SMB server has no listen address",
            "add `--smb-at ADDRESS`, with an address of this host",
        )),
        false => Ok(()),
    }
}

/// Says where a new share can be read.
pub(super) fn summary(share: &Share, new: &NewContent, before: &Config) -> String {
    let added = new
        .listen_smb
        .iter()
        .filter(|address| !before.smb.listen.contains(address));
    let addresses = Vec::from_iter(
        before
            .smb
            .listen
            .iter()
            .chain(added)
            .map(ToString::to_string),
    );
    let mut text = format!(
        "as read-only SMB share {} on {}",
        share.name,
        addresses.join(", ")
    );
    let http = !(share.encrypt || before.publish.listen.is_empty() && new.listen.is_empty());
    let https = !(before.publish.listen_tls.is_empty() && new.listen_tls.is_empty());
    if !new.accounts.is_empty() && (http || https) {
        let protocol = if http { "HTTP" } else { "HTTPS" };
        text += &format!(
            "\nits account can also read it over {protocol} at {}",
            new.path
        );
    }
    for note in before
        .contents
        .iter()
        .flat_map(|other| overlaps(new, other))
    {
        text += &format!("\nwarning: {note}");
    }
    text
}

/// Says how a new share and other content affect each other. The innermost restricted directory and the longest URL
/// path take precedence.
pub(super) fn overlaps(new: &NewContent, other: &Content) -> Vec<String> {
    let name = other.share.as_ref().map_or_else(
        || format!("content {}", other.path),
        |share| format!("share {}", share.name),
    );
    let is_restricted =
        other.share.is_some() || !other.accounts.is_empty() || !other.networks.is_empty();
    let mut notes = Vec::new();
    if let (Some(ours), Some(theirs)) = (&new.directory, &other.directory) {
        if ours == theirs {
            notes.push(format!(
                "{name} publishes the same directory, with its own access rules"
            ));
        } else if ours.starts_with(theirs) {
            notes.push(format!(
                "{} can no longer be read through {name}, only through the new share",
                ours.display()
            ));
        } else if theirs.starts_with(ours) && is_restricted {
            notes.push(format!(
                "{} is hidden in the new share, because {name} restricts it",
                theirs.display()
            ));
        }
    }
    if Path::new(&new.path).starts_with(&other.path) {
        notes.push(format!("URLs below {} lead to the share, not to {name}; if they are in use, add the share with another `--path`", new.path));
    }
    notes
}
