//! What this host publishes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use api::branch::{
    BranchChange, HOSTED_PORT, HOSTED_TLS_PORT, Hashed, NewContent, NewVisitor, Publish, Published,
};
use clap::{Args, ValueEnum};
use ipnet::IpNet;

use super::edit;
use crate::cli::Context;
use crate::commands::portal::address_or;
use crate::failure::Failure;
use crate::{progress, prompt};

/// Of what hashes are given, by the names of the settings.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Of {
    /// Everything
    All,
    /// Names that match a --tag
    Tagged,
    /// Nothing: it is served as by any web server
    None,
}

/// What is to be published.
#[derive(Args, Debug)]
pub(crate) struct Serve {
    /// A directory of this host, or the address of a server: http://… or https://…
    #[arg(value_name = "DIRECTORY|URL")]
    source: String,
    /// Where its addresses begin
    #[arg(long, value_name = "PATH", default_value = "/")]
    path: String,
    /// ADDRESS, PORT or ADDRESS:PORT for HTTP; repeat for several (default: those that there are, else port 80
    /// of all addresses)
    #[arg(long = "at", value_name = "ADDRESS", value_parser = http)]
    at: Vec<SocketAddr>,
    /// The same for HTTPS, with port 443 where none is said (default: none)
    #[arg(long = "tls-at", value_name = "ADDRESS", value_parser = https)]
    tls_at: Vec<SocketAddr>,
    /// Of what hashes are given, so that branches share it (default: all, or tagged with --tag)
    #[arg(long, value_enum)]
    hashes: Option<Of>,
    /// Names of files that hashes are given of, such as *.iso; repeat for several
    #[arg(long = "tag", value_name = "PATTERN")]
    tags: Vec<String>,
    /// Match file names whatever their letter case and Unicode normal form, as a Windows server does
    #[arg(long)]
    ignore_case: bool,
    /// Network that may ask, such as 10.0.0.0/8; repeat for several (default: all)
    #[arg(long = "network", value_name = "NETWORK", value_parser = user_text::address::network)]
    networks: Vec<IpNet>,
    /// Somebody who may ask, by name and password; everybody else may not (default: everybody may)
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Reads their password from the first line of a file; `-` is standard input (default: asks)
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

fn http(text: &str) -> Result<SocketAddr, String> {
    place(text, HOSTED_PORT)
}

fn https(text: &str) -> Result<SocketAddr, String> {
    place(text, HOSTED_TLS_PORT)
}

/// An address to listen at; a port alone is that of all addresses.
fn place(text: &str, usual: u16) -> Result<SocketAddr, String> {
    match text.parse::<u16>() {
        Ok(0) => Err("the port must be 1 to 65535".to_owned()),
        Ok(port) => Ok(everywhere(port)),
        Err(_) => address_or(text, usual),
    }
}

pub(super) const fn everywhere(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)
}

/// As addresses of a hosted cache are written, too.
pub(super) fn listens(text: &str) -> Result<SocketAddr, String> {
    http(text)
}

/// See [`listens`].
pub(super) fn listens_tls(text: &str) -> Result<SocketAddr, String> {
    https(text)
}

fn is_url(text: &str) -> bool {
    ["http://", "https://"]
        .iter()
        .any(|scheme| text.to_ascii_lowercase().starts_with(scheme))
}

impl Serve {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let user = self.user.clone().map(|user| {
            let of = format!("password of {user}");
            let password = prompt::secret(&of, self.password_file.as_deref(), "--password-file")?;
            Ok::<_, Failure>(NewVisitor {
                user,
                password: Some(password),
            })
        });
        let accounts: Vec<NewVisitor> = user.transpose()?.into_iter().collect();
        let mut new = self.content(accounts)?;
        let now = context.client.branch_settings().await?.settings.publish;
        let nowhere = now.listen.is_empty() && now.listen_tls.is_empty();
        if nowhere && new.listen.is_empty() && new.listen_tls.is_empty() {
            new.listen.push(everywhere(HOSTED_PORT));
        }
        let applied = context.client.add_branch_content(&new).await?;
        let sentence = format!("{} is published under {}", self.source, new.path);
        context.output.done(&applied, &sentence)
    }

    fn content(&self, accounts: Vec<NewVisitor>) -> Result<NewContent, Failure> {
        let (directory, origin) = match is_url(&self.source) {
            true => (None, Some(self.source.clone())),
            false => {
                let whole = std::path::absolute(&self.source).map_err(|error| {
                    Failure::local(format!("cannot find {}", self.source), &error)
                })?;
                (Some(whole), None)
            }
        };
        let hashes = match (self.hashes, self.tags.is_empty()) {
            (Some(Of::All), _) | (None, true) => Hashed::All,
            (Some(Of::Tagged), _) | (None, false) => Hashed::Tagged,
            (Some(Of::None), _) => Hashed::None,
        };
        Ok(NewContent {
            path: self.path.clone(),
            directory,
            origin,
            hashes,
            tagged: self.tags.clone(),
            ignore_case: self.ignore_case,
            networks: self.networks.clone(),
            accounts,
            listen: self.at.clone(),
            listen_tls: self.tls_at.clone(),
        })
    }
}

/// With the last content its addresses go, too.
pub(super) async fn remove(context: &Context, path: &str) -> Result<(), Failure> {
    let mut applied = context.client.remove_branch_content(path).await?;
    let left = context.client.branch_settings().await?.settings;
    let mut sentence = format!("{path} is published no more");
    if left.contents.is_empty() && left.publish != Publish::default() {
        let closed = edit(context, |now| {
            Ok(BranchChange {
                publish: now.contents.is_empty().then(Publish::default),
                ..BranchChange::default()
            })
        });
        applied = closed.await?;
        sentence.push_str(", and nothing else is: its addresses are closed");
    }
    context.output.done(&applied, &sentence)
}

pub(super) async fn publish(
    context: &Context,
    path: Option<String>,
    verify: bool,
) -> Result<(), Failure> {
    let wanted = Published { path, verify };
    let task = context.client.publish_branch(&wanted).await?;
    let done = progress::follow(&context.client, task).await?;
    let sentence = match verify {
        true => "the hashes of what is published are true",
        false => "the hashes of what is published are there",
    };
    context.output.done(&done, sentence)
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
        let new = content("/srv/www --at 8080 --at 10.0.0.1 --tls-at ::1");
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
