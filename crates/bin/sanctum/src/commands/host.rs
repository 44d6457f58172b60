//! `sanctum host`: what other machines know this host by, and what they may ask of it.

mod mount;
pub(crate) mod network;
mod restore;

use std::net::SocketAddr;

use api::Secret;
use api::cluster::{HostView, Listen, NewToken, Token, TokenError, TokenPurpose};
use api::people::ConsoleAt;
use api::view::ServiceRole;
use clap::{ArgGroup, Subcommand, ValueEnum};

use crate::cli::Context;
use crate::commands::backup_file::{BackupFile, Scope};
use crate::commands::{duration, listed, portal, remote};
use crate::destination::Subject;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::prompt;

/// Where hosts listen for one another when nothing else is said.
pub(crate) const PORT: u16 = 7260;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show this host's name, key fingerprint, addresses and clusters
    #[command(after_help = "Examples:\n  sanctum host show")]
    Show,
    /// Set the addresses for cluster traffic and for the web console and API
    #[command(group = ArgGroup::new("addresses").required(true).multiple(true))]
    #[command(after_help = "Examples:\n  \
        sanctum host set --console 10.0.0.1\n  \
        sanctum host set --listen 10.0.1.11 --listen 10.0.2.11\n  \
        sanctum host set --console none")]
    Set {
        /// Listen for other cluster hosts on ADDRESS or ADDRESS:PORT (default port: 7260). Repeat for each
        /// network. Replaces the current list; `none` clears it
        #[arg(long, group = "addresses", value_name = "ADDRESS", value_parser = address_or_empty)]
        listen: Vec<Given>,
        /// Serve the web console and API on ADDRESS or ADDRESS:PORT (repeatable; default port: 7260). Replaces the
        /// current list; `none` clears it
        #[arg(long, group = "addresses", value_name = "ADDRESS", value_parser = address_or_empty)]
        console: Vec<Given>,
    },
    /// Same as `host set --listen`
    #[command(hide = true)]
    Listen {
        /// ADDRESS or ADDRESS:PORT; an empty string clears the list
        #[arg(required = true, value_name = "ADDRESS", value_parser = address_or_empty)]
        addresses: Vec<Given>,
    },
    /// Same as `host set --console`
    #[command(hide = true)]
    Console {
        /// ADDRESS or ADDRESS:PORT; an empty string clears the list
        #[arg(required = true, value_name = "ADDRESS", value_parser = address_or_empty)]
        addresses: Vec<Given>,
    },
    /// Create a one-time token, valid for ten minutes, that lets a cluster use this host
    #[command(
        after_help = "Examples:\n  sanctum host token --for join\n  sanctum host token --for witness"
    )]
    Token {
        /// Purpose of the token
        #[arg(long = "for", value_enum, value_name = "PURPOSE")]
        purpose: Purpose,
    },
    /// Show and change this host's bridges, bonds, VLANs and MTUs
    ///
    /// A change is undone unless you confirm it within 60 seconds.
    Network(network::Network),
    /// Mount disks and shares for this host's SAN
    #[command(subcommand)]
    Mount(mount::Command),
    /// Save this host's settings, secrets, users and host key to an encrypted file
    #[command(after_help = "Examples:\n  \
        sanctum host backup san1.backup\n  \
        sanctum host backup /mnt/backup/san1.backup --passphrase-file /root/passphrase")]
    Backup(BackupFile),
    /// Restore this host's configuration from a backup, while its service is stopped
    #[command(
        after_help = "Examples:\n  sanctum host restore san1.backup\n  sanctum host restore san1.backup --check"
    )]
    Restore(restore::Restore),
    /// Add a remote host to manage from here
    Add(Box<remote::Add>),
    /// List the hosts that you can manage from here
    #[command(after_help = "Examples:\n  sanctum host list")]
    List,
    /// Set the default host for later commands
    #[command(after_help = "Examples:\n  sanctum host use san1\n  sanctum host use local")]
    Use {
        /// Host name, or `local` for this host
        name: String,
    },
    /// Set the groups of a remote host, for `sanctum apply`
    #[command(after_help = "Examples:\n  sanctum host group site1 branches europe")]
    Group {
        /// Host name
        host: String,
        /// Groups that replace the current ones; omit to remove the host from all groups
        #[arg(value_parser = remote::name)]
        groups: Vec<String>,
    },
    /// Remove a remote host from the list, and revoke your token on it
    #[command(after_help = "Examples:\n  sanctum host remove san1")]
    Remove {
        /// Host name
        name: String,
    },
}

/// An address, or nothing, for emptying the list.
type Given = Option<SocketAddr>;

/// What a token is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Purpose {
    /// Add this host to a cluster as a node (also allows validation)
    Join,
    /// Include this host in a cluster validation
    Validate,
    /// Use this host as a cluster's witness
    Witness,
    /// Use a LUN of this host as a cluster disk
    Disk,
    /// Grant a storage pool of this host to a cluster
    Pool,
    /// Add this host to a site, which then manages it
    Site,
}

impl From<Purpose> for TokenPurpose {
    fn from(purpose: Purpose) -> Self {
        match purpose {
            Purpose::Join => Self::Join,
            Purpose::Validate => Self::Validate,
            Purpose::Witness => Self::Witness,
            Purpose::Disk => Self::Disk,
            Purpose::Pool => Self::Pool,
            Purpose::Site => Self::Site,
        }
    }
}

impl Purpose {
    /// As it stands on the command line and in tokens.
    const fn word(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Validate => "validate",
            Self::Witness => "witness",
            Self::Disk => "disk",
            Self::Pool => "pool",
            Self::Site => "site",
        }
    }

    /// Where its token is to be given.
    const fn use_it(self) -> &'static str {
        match self {
            Self::Join => {
                "`sanctum cluster create --node TOKEN` or `sanctum cluster node add TOKEN`"
            }
            Self::Validate => "`sanctum cluster validate --node TOKEN`",
            Self::Witness => {
                "`sanctum cluster create --witness TOKEN` or `sanctum cluster witness set TOKEN`"
            }
            Self::Disk => "`sanctum cluster disk add NAME --san TOKEN`",
            Self::Pool => "`sanctum cluster pool add NAME --san TOKEN`",
            Self::Site => "`sanctum site create NAME --host TOKEN` or `sanctum site add TOKEN`",
        }
    }
}

/// As [`address`], or nothing.
fn address_or_empty(text: &str) -> Result<Given, String> {
    if matches!(text, "" | "none") {
        return Ok(None);
    }
    address(text).map(Some)
}

/// An address at which hosts reach one another.
pub(crate) fn address(text: &str) -> Result<SocketAddr, String> {
    portal::address_or(text, PORT)
}

/// A token on the command line. It works once, so that others may see it there.
pub(crate) fn token(text: &str) -> Result<Secret, std::convert::Infallible> {
    Ok(Secret::new(text))
}

/// The token that was given; for `-` the next line of standard input. One that is damaged or for
/// something else is told at once, before anything is asked or done.
pub(crate) fn read_token(given: &Secret, purposes: &[Purpose]) -> Result<Secret, Failure> {
    let text = match given.expose() {
        "-" => prompt::secret_from_stdin()?,
        _ => given.clone(),
    };
    let words: Vec<&str> = purposes.iter().map(|purpose| purpose.word()).collect();
    let next = match words.first().unwrap_or(&"join") {
        &"site" => "create a token on the other host with `sanctum site prepare`".to_owned(),
        word => format!("create a token on the other host with `sanctum host token --for {word}`"),
    };
    let read: Result<Token, TokenError> = text.expose().parse();
    let token = read.map_err(|error| Failure::usage(error.to_string(), next.clone()))?;
    let is_for = |purpose: &Purpose| token.purpose() == TokenPurpose::from(*purpose).into();
    if purposes.iter().any(is_for) {
        return Ok(Secret::new(token.to_string()));
    }
    let what = format!(
        "wrong type of token: expected a {} token, got a {} token",
        words.join(" or "),
        token.purpose()
    );
    Err(Failure::usage(what, next))
}

/// As [`read_token`]. In a site, the name of a managed host stands for a new token of that host.
pub(crate) async fn token_or_host(
    context: &Context,
    given: &Secret,
    purpose: Purpose,
) -> Result<Secret, Failure> {
    let name = given.expose();
    if name != "-"
        && !name.trim_start().starts_with("sanctum-")
        && let Some(Ok(host)) = crate::destination::in_site(
            context.client.clone(),
            name,
            Subject::Role(ServiceRole::San),
        )
        .await
    {
        return Ok(host
            .make_token(&NewToken {
                purpose: purpose.into(),
            })
            .await?
            .token);
    }
    read_token(given, &[purpose])
}

/// Where the host of a token is.
pub(crate) fn place(token: &Secret) -> String {
    let token: Option<Token> = token.expose().parse().ok();
    let address = token.and_then(|token| token.addresses().first().copied());
    address.map_or_else(
        || "another host".to_owned(),
        |address| address.ip().to_string(),
    )
}

impl Command {
    /// It asks nothing of a service, or not of the one that commands go to.
    pub(crate) const fn is_done_here(&self) -> bool {
        matches!(
            self,
            Self::Add(_) | Self::List | Self::Use { .. } | Self::Group { .. } | Self::Remove { .. }
        )
    }

    /// The role whose service the command prefers.
    pub(crate) const fn subject(&self) -> Subject {
        match self {
            Self::Token {
                purpose: Purpose::Join | Purpose::Validate,
            } => Subject::Role(ServiceRole::Node),
            Self::Network(_) => Subject::Role(ServiceRole::Node),
            Self::Token { .. } | Self::Mount(_) => Subject::Role(ServiceRole::San),
            _ => Subject::Service,
        }
    }

    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Show => {
                let host = context.client.host().await?;
                warn_of_unassigned(&host);
                context.output.one(&host, fields(&host))
            }
            Self::Set { listen, console } => set(context, &listen, &console).await,
            Self::Listen { addresses } => set(context, &addresses, &[]).await,
            Self::Console { addresses } => set(context, &[], &addresses).await,
            Self::Network(network) => network.run(context).await,
            Self::Mount(mount) => mount.run(context).await,
            Self::Backup(file) => file.write(context, Scope::Host).await,
            Self::Restore(restore) => restore.run(context),
            Self::Add(host) => host.run(context).await,
            Self::List => remote::list(context),
            Self::Use { name } => remote::choose(context, &name),
            Self::Group { host, groups } => remote::group(context, &host, &groups),
            Self::Remove { name } => remote::remove(context, &name).await,
            Self::Token { purpose } => token_for(context, purpose).await,
        }
    }
}

/// Replaces each address list for which values were given.
async fn set(context: &Context, listen: &[Given], console: &[Given]) -> Result<(), Failure> {
    let given = |list: &[Given]| list.iter().flatten().copied().collect();
    let (mut host, mut lines) = (None, Vec::new());
    if !listen.is_empty() {
        let addresses = given(listen);
        let changed = context.client.set_listen(&Listen { addresses }).await?;
        let now = listed(&words(&changed.listen), "none");
        lines.push(format!("cluster addresses set to {now}"));
        host = Some(changed);
    }
    if !console.is_empty() {
        let addresses = given(console);
        let changed = context.client.set_console(&ConsoleAt { addresses }).await;
        let changed = changed.map_err(|error| {
            let mut failure = Failure::from(error);
            // Report a change that has already succeeded.
            failure.problem.details.append(&mut lines);
            failure
        })?;
        let now = listed(&words(&changed.console), "none");
        lines.push(format!("web console and API addresses set to {now}"));
        host = Some(changed);
    }
    host.iter().for_each(warn_of_unassigned);
    context.output.done(&host, &lines.join("\n"))
}

fn warn_of_unassigned(host: &HostView) {
    for address in &host.unassigned {
        eprintln!(
            "warning: this host does not have the address {address}; assign it, or choose another with `sanctum host set`"
        );
    }
}

/// The token alone goes to standard output, so that it can be piped to where it is needed.
async fn token_for(context: &Context, purpose: Purpose) -> Result<(), Failure> {
    let new = NewToken {
        purpose: purpose.into(),
    };
    let made = context.client.make_token(&new).await?;
    if context.output.format == Format::Json {
        return context.output.one(&made, Vec::new());
    }
    output::text(&format!("{}\n", made.token.expose()))?;
    eprintln!(
        "This one-time token expires in {}. On a cluster node, pass it to {}.",
        duration(made.seconds),
        purpose.use_it()
    );
    Ok(())
}

fn words(addresses: &[SocketAddr]) -> Vec<String> {
    addresses.iter().map(ToString::to_string).collect()
}

fn console(host: &HostView) -> String {
    let at = listed(&words(&host.console), "none");
    match &host.console_fingerprint {
        Some(key) => {
            format!("{at}\ncustom certificate, key fingerprint {key}")
        }
        None => at,
    }
}

fn fields(host: &HostView) -> Vec<(&'static str, String)> {
    let none = |text: &Option<String>| text.clone().unwrap_or_else(|| "none".to_owned());
    let nowhere = "none; set them with `sanctum host set --listen ADDRESS`";
    vec![
        ("name", host.name.clone()),
        ("fingerprint", host.fingerprint.clone()),
        ("cluster addresses", listed(&words(&host.listen), nowhere)),
        ("web console", console(host)),
        ("member of cluster", none(&host.cluster)),
        ("serves clusters", listed(&host.serves, "none")),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of the host 10.0.1.10.
    const WITNESS: &str = "sanctum-witness-9NrJTL22KQoJM-lSe7bzHiNNrS7rKhcfCR-KEk8aui4-hSwXmaHu83JN-\
                           degC0u2BAoAAQocXIePqMg";

    #[test]
    fn a_wrong_token_is_told_and_not_shown() {
        let given = Secret::new(format!(" {WITNESS}\n"));
        let read = read_token(&given, &[Purpose::Witness]).unwrap();
        assert_eq!(read.expose(), WITNESS);
        assert_eq!(place(&read), "10.0.1.10");
        let failure = read_token(&given, &[Purpose::Validate, Purpose::Join]).unwrap_err();
        let text = failure.render(Format::Table, false);
        insta::assert_snapshot!(text, @r"
        error: wrong type of token: expected a validate or join token, got a witness token
        what to do: create a token on the other host with `sanctum host token --for validate`
        ");
        let cut = Secret::new(&WITNESS[..60]);
        let failure = read_token(&cut, &[Purpose::Witness]).unwrap_err();
        assert!(failure.problem.what.contains("copy the whole token"));
    }

    #[test]
    fn a_host_that_nobody_reaches_says_how_it_can_be() {
        let host = HostView {
            name: "a".to_owned(),
            fingerprint: "12ab".to_owned(),
            listen: Vec::new(),
            console: vec!["127.0.0.1:7260".parse().unwrap()],
            listening: None,
            unassigned: [].into(),
            console_fingerprint: None,
            cluster: None,
            serves: vec!["web".to_owned()],
        };
        insta::assert_snapshot!(output::block(fields(&host)), @r"
        name               a
        fingerprint        12ab
        cluster addresses  none; set them with `sanctum host set --listen ADDRESS`
        web console        127.0.0.1:7260
        member of cluster  none
        serves clusters    web
        ");
    }
}
