//! What this host publishes.

mod set;
mod share;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use api::branch::{
    BranchChange, Config, Content, HOSTED_PORT, HOSTED_TLS_PORT, Hashed, NewContent, NewVisitor,
    Publish, Published,
};
use api::problem;
use clap::builder::ArgPredicate;
use clap::{Args, Subcommand, ValueEnum};
use ipnet::IpNet;

use super::{edit, smb_server};
use crate::cli::Context;
use crate::commands::device::create::absolute;
use crate::commands::listed;
use crate::commands::portal::address_or;
use crate::failure::Failure;
use crate::{progress, prompt};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the published content
    #[command(after_help = "Examples:\n  sanctum branch content list")]
    List,
    /// Publish a directory of this host over HTTP or SMB, or act as a reverse proxy for a web server
    #[command(after_help = "Examples:\n  \
        sanctum branch content add /srv/images --path /images\n  \
        sanctum branch content add http://127.0.0.1:8080 --path /intranet --listen 8081\n  \
        sanctum branch content add /srv/updates --path /updates --tag '*.iso' --network 10.0.0.0/8\n  \
        sanctum branch content add /srv/software --share software --smb-at 10.0.0.5 --user reader")]
    Add(Box<Serve>),
    /// Change the accounts, networks, ACL handling or SMB share of published content
    #[command(after_help = "Examples:\n  \
        sanctum branch content set /images --share images --smb-at 10.0.0.5 --user reader\n  \
        sanctum branch content set software --group S-1-5-21-1-2-3-1104 --remove-user reader\n  \
        sanctum branch content set software --encrypt true")]
    Set(Box<set::Set>),
    /// Stop publishing a path and its SMB share; its files are not deleted
    #[command(after_help = "Examples:\n  sanctum branch content remove /images")]
    Remove(Remove),
    /// Generate the hashes of published directories now instead of on the first request
    #[command(
        after_help = "Examples:\n  sanctum branch content hash /images\n  sanctum branch content hash --verify"
    )]
    Hash(Hash),
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List => list(context).await,
            Self::Add(serve) => Box::pin(serve.run(context)).await,
            Self::Set(set) => Box::pin(set.run(context)).await,
            Self::Remove(remove) => remove.run(context).await,
            Self::Hash(hash) => hash.run(context).await,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct Remove {
    /// Published URL path, such as /images, or the name of its share
    path: String,
}

#[derive(Args, Debug)]
pub(crate) struct Hash {
    /// Hash only the files under this URL path or in this share (default: all)
    path: Option<String>,
    /// Also recompute existing hashes, and fail if any were out of date
    #[arg(long)]
    verify: bool,
}

/// Of what hashes are given, by the names of the settings.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Of {
    /// Publish hashes for all files
    All,
    /// Publish hashes for files that match a --tag
    Tagged,
    /// Publish no hashes: act as an ordinary web server
    None,
}

/// Options of `branch content add`.
#[derive(Args, Debug)]
pub(crate) struct Serve {
    /// Directory on this host, or URL of a web server (http:// or https://)
    #[arg(value_name = "DIRECTORY|URL")]
    source: String,
    /// URL path under which the content is published; with --share, the default is /NAME in ASCII letters and digits
    #[arg(long, value_name = "PATH", default_value = "/")]
    #[arg(default_value_if("share", ArgPredicate::IsPresent, None))]
    path: Option<String>,
    /// Listen for HTTP on ADDRESS, PORT or ADDRESS:PORT; repeatable (default: the current addresses, or port 80 on all
    /// addresses unless --share is given)
    #[arg(long, alias = "at", value_name = "ADDRESS", value_parser = http)]
    listen: Vec<SocketAddr>,
    /// Listen for HTTPS on ADDRESS (port 443), PORT or ADDRESS:PORT; repeatable
    #[arg(long, alias = "tls-at", value_name = "ADDRESS", value_parser = https)]
    listen_tls: Vec<SocketAddr>,
    /// Hash publication: which files branches can cache and share (default: all, or tagged with --tag)
    #[arg(long, value_enum)]
    hashes: Option<Of>,
    /// Publish hashes for files that match this pattern, such as '*.iso'; repeatable
    #[arg(long = "tag", value_name = "PATTERN")]
    tags: Vec<String>,
    /// Ignore letter case and Unicode normalization in file names, as a Windows server does
    #[arg(long)]
    ignore_case: bool,
    /// Serve files that an ACL restricts to every reader of this content (default: withhold them)
    #[arg(long)]
    ignore_acls: bool,
    /// Allow clients only from this network, such as 10.0.0.0/8; repeatable (default: all networks)
    #[arg(long = "network", value_name = "NETWORK", value_parser = user_text::address::network)]
    networks: Vec<IpNet>,
    /// Require this user name and a password, with HTTP Basic or NTLMv2 authentication (default: anonymous access)
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Read the password from the first line of FILE, or `-` for standard input (default: prompt)
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    smb: share::ShareOptions,
}

/// Parses a listen address of a content server or a hosted cache.
pub(super) fn http(text: &str) -> Result<SocketAddr, String> {
    place(text, HOSTED_PORT)
}

pub(super) fn https(text: &str) -> Result<SocketAddr, String> {
    place(text, HOSTED_TLS_PORT)
}

/// An address to listen at; a port alone is that of all addresses.
pub(super) fn place(text: &str, usual: u16) -> Result<SocketAddr, String> {
    match text.parse::<u16>() {
        Ok(0) => Err("the port must be 1 to 65535".to_owned()),
        Ok(port) => Ok(everywhere(port)),
        Err(_) => address_or(text, usual),
    }
}

pub(super) const fn everywhere(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)
}

fn is_url(text: &str) -> bool {
    ["http://", "https://"]
        .iter()
        .any(|scheme| text.to_ascii_lowercase().starts_with(scheme))
}

/// The account of `--user`, with its password from a file or a prompt.
fn account(
    user: Option<&str>,
    password_file: Option<&Path>,
) -> Result<Option<NewVisitor>, Failure> {
    let Some(user) = user else { return Ok(None) };
    let password = prompt::secret(
        &format!("password for {user}"),
        password_file,
        "--password-file",
    )?;
    Ok(Some(NewVisitor {
        user: user.to_owned(),
        password: Some(password),
    }))
}

/// Finds content by its URL path or share name.
fn find<'a>(settings: &'a Config, name: &str) -> Result<&'a Content, Failure> {
    let matches = |content: &&Content| {
        Path::new(&content.path) == Path::new(name)
            || content
                .share
                .as_ref()
                .is_some_and(|share| share.is_named(name))
    };
    settings.contents.iter().find(matches).ok_or_else(|| {
        problem!(NotFound, "no content has the path or share name {name}")
            .next("list the content with `sanctum branch content list`")
            .into()
    })
}

/// Translates a share name to its URL path. Any other text is left for the service to validate.
async fn path_of(context: &Context, name: &str) -> Result<String, Failure> {
    let settings = context.client.branch_settings().await?.settings;
    Ok(find(&settings, name)
        .map_or(name, |content| &content.path)
        .to_owned())
}

impl Serve {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let account = account(self.user.as_deref(), self.password_file.as_deref())?;
        let mut new = self.content(Vec::from_iter(account))?;
        let now = context.client.branch_settings().await?.settings;
        if let Some(share) = &new.share {
            share::require_address(&new, &now)?;
            if self.path.is_none() {
                new.path = share::default_path(share, &now.contents);
            }
            let applied = context.client.add_branch_content(&new).await?;
            let text = format!(
                "published {} {}",
                self.source,
                share::summary(share, &new, &now)
            );
            return smb_server::report(context, &applied, text).await;
        }
        let nowhere = now.publish.listen.is_empty() && now.publish.listen_tls.is_empty();
        if nowhere && new.listen.is_empty() && new.listen_tls.is_empty() {
            new.listen.push(everywhere(HOSTED_PORT));
        }
        let applied = context.client.add_branch_content(&new).await?;
        let sentence = format!("published {} at {}", self.source, new.path);
        smb_server::report(context, &applied, sentence).await
    }

    fn content(&self, accounts: Vec<NewVisitor>) -> Result<NewContent, Failure> {
        if self.source.to_ascii_lowercase().starts_with("smb://") {
            return Err(Failure::usage(
                "cannot publish a share of another server",
                "give a directory of this host",
            ));
        }
        let (directory, origin) = match is_url(&self.source) {
            true => (None, Some(self.source.clone())),
            false => (Some(absolute(self.source.as_ref())?), None),
        };
        let hashes = match (self.hashes, self.tags.is_empty()) {
            (Some(Of::All), _) | (None, true) => Hashed::All,
            (Some(Of::Tagged), _) | (None, false) => Hashed::Tagged,
            (Some(Of::None), _) => Hashed::None,
        };
        Ok(NewContent {
            path: self.path.clone().unwrap_or_default(),
            directory,
            origin,
            hashes,
            tagged: self.tags.clone(),
            ignore_case: self.ignore_case,
            ignore_acls: self.ignore_acls,
            networks: self.networks.clone(),
            accounts,
            listen: self.listen.clone(),
            listen_tls: self.listen_tls.clone(),
            ..self.smb.request()?
        })
    }
}

/// The directory or web server that a content comes from.
pub(super) fn source(content: &Content) -> String {
    match (&content.directory, &content.origin) {
        (Some(directory), _) => directory.display().to_string(),
        (None, origin) => origin.clone().unwrap_or_default(),
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let contents = context.client.branch_contents().await?;
    let publication = context
        .client
        .branch_settings()
        .await?
        .settings
        .smb
        .hash_publication;
    let has_shares = contents.iter().any(|content| content.share.is_some());
    let ignores_acls = contents.iter().any(|content| content.ignore_acls);
    let rows = contents.iter().map(|content| {
        let hashes = match content.hashes {
            Hashed::All => "all".to_owned(),
            Hashed::Tagged => content.tagged.join(", "),
            Hashed::None => "none".to_owned(),
        };
        let networks: Vec<String> = content.networks.iter().map(ToString::to_string).collect();
        let users: Vec<String> = content
            .accounts
            .iter()
            .map(|account| account.user.clone())
            .collect();
        let share = content.share.clone().unwrap_or_default();
        let mut row = vec![
            content.path.clone(),
            source(content),
            hashes,
            listed(&networks, "any"),
            listed(&users, if content.share.is_some() { "" } else { "any" }),
        ];
        if has_shares {
            let no_hashes = content.share.is_some() && !publication.includes(&share);
            let options = [
                ("tagged", share.tagged),
                ("encrypted", share.encrypt),
                ("no hashes", no_hashes),
            ];
            let options = Vec::from_iter(
                options
                    .into_iter()
                    .filter_map(|(name, is_set)| is_set.then_some(name)),
            );
            row.extend([share.name, options.join(", "), share.groups.join(", ")]);
        }
        if ignores_acls {
            row.push(if content.ignore_acls { "ignored" } else { "" }.to_owned());
        }
        row
    });
    let mut header = vec!["path", "source", "hashes", "networks", "users"];
    if has_shares {
        header.extend(["share", "smb", "groups"]);
    }
    header.extend(ignores_acls.then_some("acls"));
    context.output.list(&contents, &header, rows.collect())
}

impl Remove {
    /// Removing the last content also removes the listen addresses.
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let path = path_of(context, &self.path).await?;
        let mut applied = context.client.remove_branch_content(&path).await?;
        let left = context.client.branch_settings().await?.settings;
        let mut sentence = format!("stopped publishing {}", self.path);
        if left.contents.is_empty() && left.publish != Publish::default() {
            let closed = edit(context, |now| {
                Ok(BranchChange {
                    publish: now.contents.is_empty().then(Publish::default),
                    ..BranchChange::default()
                })
            });
            applied = closed.await?;
            sentence.push_str("; no content remains, so the content server's ports are closed");
        }
        context.output.done(&applied, &sentence)
    }
}

impl Hash {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let Self { mut path, verify } = self;
        if let Some(name) = &mut path {
            *name = path_of(context, name).await?;
        }
        let task = context
            .client
            .publish_branch(&Published { path, verify })
            .await?;
        let done = progress::follow(&context.client, task).await?;
        let sentence = match verify {
            true => "verified the hashes of the published files",
            false => "generated the hashes of the published files",
        };
        context.output.done(&done, sentence)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Only {
        #[command(flatten)]
        serve: Serve,
    }

    fn content(line: &str) -> NewContent {
        let words = std::iter::once("x").chain(line.split_whitespace());
        let serve = Only::parse_from(words).serve;
        serve.content(Vec::new()).unwrap()
    }

    #[test]
    fn a_directory_or_a_server() {
        let new = content("/srv/www --listen 8080 --at 10.0.0.1 --listen-tls ::1");
        assert_eq!(new.directory, Some("/srv/www".into()));
        let at = ["0.0.0.0:8080", "10.0.0.1:80"].map(|text| text.parse().unwrap());
        assert_eq!(new.listen, at);
        assert_eq!(new.listen_tls, ["[::1]:443".parse().unwrap()]);
        let new = content("HTTP://hq.example/ --path /hq --tag *.iso");
        assert_eq!((new.directory, new.hashes), (None, Hashed::Tagged));
        assert_eq!(new.origin.as_deref(), Some("HTTP://hq.example/"));
        assert!(content("www").directory.unwrap().is_absolute());
    }

    #[test]
    fn places_are_ports_or_addresses() {
        assert_eq!(http("81"), Ok(everywhere(81)));
        for wrong in ["0", "10.0.0.1:0", "host", "70000"] {
            assert!(http(wrong).is_err(), "{wrong}");
        }
    }
}
