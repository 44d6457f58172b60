//! `sanctum host`: what other machines know this host by, and what they may ask of it.

use std::net::SocketAddr;

use api::Secret;
use api::cluster::{HostView, Listen, NewToken, Token, TokenError, TokenPurpose};
use api::people::ConsoleAt;
use clap::{Subcommand, ValueEnum};

use crate::cli::Context;
use crate::commands::{duration, listed, portal, remote};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::prompt;

/// Where hosts listen for one another when nothing else is said.
pub(crate) const PORT: u16 = 7260;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Shows this host's name, where others reach it, and its clusters
    Show,
    /// Sets where other machines reach this host: one address for each network; what was set before
    /// goes
    Listen {
        /// ADDRESS or ADDRESS:PORT; an empty one alone means nowhere
        #[arg(required = true, value_name = "ADDRESS", value_parser = address_or_empty)]
        addresses: Vec<Given>,
    },
    /// Sets where people and programs reach this host's console and API; what was set before goes
    Console {
        /// ADDRESS or ADDRESS:PORT; an empty one alone means nowhere
        #[arg(required = true, value_name = "ADDRESS", value_parser = address_or_empty)]
        addresses: Vec<Given>,
    },
    /// Makes another host known, so that commands can go there
    Add(Box<remote::Add>),
    /// Lists the hosts that are known
    List,
    /// Lets commands go to another host from now on; `local` is this one
    Use {
        /// Its name
        name: String,
    },
    /// Puts another host into groups, for `sanctum apply`; those that it was in before go
    Group {
        /// Its name
        host: String,
        /// The groups; none takes it out of all
        #[arg(value_parser = remote::name)]
        groups: Vec<String>,
    },
    /// Forgets another host
    Remove {
        /// Its name
        name: String,
    },
    /// Makes a token, with which another host may ask something of this one, once and for ten minutes
    Token {
        /// What it is for
        #[arg(long = "for", value_enum, value_name = "PURPOSE")]
        purpose: Purpose,
    },
}

/// An address, or nothing, for emptying the list.
type Given = Option<SocketAddr>;

/// What a token is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Purpose {
    /// This host becomes a node of a cluster (or is tested)
    Join,
    /// This host is tested together with others
    Validate,
    /// This host becomes a cluster's witness
    Witness,
    /// A cluster gets a LUN of this host
    Disk,
}

impl From<Purpose> for TokenPurpose {
    fn from(purpose: Purpose) -> Self {
        match purpose {
            Purpose::Join => Self::Join,
            Purpose::Validate => Self::Validate,
            Purpose::Witness => Self::Witness,
            Purpose::Disk => Self::Disk,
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
        }
    }

    /// Where its token is to be given.
    const fn use_it(self) -> &'static str {
        match self {
            Self::Join => "sanctum cluster create --node TOKEN, or sanctum cluster node add TOKEN",
            Self::Validate => "sanctum cluster validate --node TOKEN",
            Self::Witness => {
                "sanctum cluster create --witness TOKEN, or sanctum cluster witness set TOKEN"
            }
            Self::Disk => "sanctum cluster disk add --san TOKEN",
        }
    }
}

/// As [`address`], or nothing.
fn address_or_empty(text: &str) -> Result<Given, String> {
    if text.is_empty() {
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
    let next = format!(
        "make one on the host that is meant: sanctum host token --for {}",
        words.first().unwrap_or(&"join")
    );
    let read: Result<Token, TokenError> = text.expose().parse();
    let token = read.map_err(|error| Failure::usage(error.to_string(), next.clone()))?;
    let is_for = |purpose: &Purpose| token.purpose() == TokenPurpose::from(*purpose).into();
    if purposes.iter().any(is_for) {
        return Ok(Secret::new(token.to_string()));
    }
    let what = format!(
        "this is a {} token, and what is needed is one for {}",
        token.purpose(),
        words.join(" or ")
    );
    Err(Failure::usage(what, next))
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

    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Show => {
                let host = client.host().await?;
                context.output.one(&host, fields(&host))
            }
            Self::Listen { addresses } => {
                let to = Listen {
                    addresses: addresses.into_iter().flatten().collect(),
                };
                let host = client.set_listen(&to).await?;
                let place = listed(&words(&host.listen), "nowhere");
                let sentence = format!("other machines reach this host at {place}");
                context.output.done(&host, &sentence)
            }
            Self::Console { addresses } => {
                let to = ConsoleAt {
                    addresses: addresses.into_iter().flatten().collect(),
                };
                let host = client.set_console(&to).await?;
                let place = listed(&words(&host.console), "nowhere");
                let sentence = format!("people and programs reach this host at {place}");
                context.output.done(&host, &sentence)
            }
            Self::Add(host) => host.run(context).await,
            Self::List => remote::list(context),
            Self::Use { name } => remote::choose(context, &name),
            Self::Group { host, groups } => remote::group(context, &host, &groups),
            Self::Remove { name } => remote::remove(context, &name).await,
            Self::Token { purpose } => token_for(context, purpose).await,
        }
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
        "It works once, for {}. Give it to: {}",
        duration(made.seconds),
        purpose.use_it()
    );
    Ok(())
}

fn words(addresses: &[SocketAddr]) -> Vec<String> {
    addresses.iter().map(ToString::to_string).collect()
}

fn console(host: &HostView) -> String {
    let at = listed(&words(&host.console), "nowhere");
    match &host.console_fingerprint {
        Some(key) => {
            format!("{at}\nwith a certificate of its own, whose key has the fingerprint {key}")
        }
        None => at,
    }
}

fn fields(host: &HostView) -> Vec<(&'static str, String)> {
    let none = |text: &Option<String>| text.clone().unwrap_or_else(|| "none".to_owned());
    let nowhere = "nowhere; set it with: sanctum host listen ADDRESS";
    vec![
        ("name", host.name.clone()),
        ("fingerprint", host.fingerprint.clone()),
        ("listens at", listed(&words(&host.listen), nowhere)),
        ("console at", console(host)),
        ("node of", none(&host.cluster)),
        ("serves", listed(&host.serves, "no cluster")),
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
        error: this is a witness token, and what is needed is one for validate or join
        what to do: make one on the host that is meant: sanctum host token --for validate
        ");
        let cut = Secret::new(&WITNESS[..60]);
        let failure = read_token(&cut, &[Purpose::Witness]).unwrap_err();
        assert!(failure.problem.what.contains("copy the whole of it"));
    }

    #[test]
    fn a_host_that_nobody_reaches_says_how_it_can_be() {
        let host = HostView {
            name: "a".to_owned(),
            fingerprint: "12ab".to_owned(),
            listen: Vec::new(),
            console: vec!["127.0.0.1:7260".parse().unwrap()],
            console_fingerprint: None,
            cluster: None,
            serves: vec!["web".to_owned()],
        };
        insta::assert_snapshot!(output::block(fields(&host)), @r"
        name         a
        fingerprint  12ab
        listens at   nowhere; set it with: sanctum host listen ADDRESS
        console at   127.0.0.1:7260
        node of      none
        serves       web
        ");
    }
}
