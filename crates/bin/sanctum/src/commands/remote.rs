//! `sanctum host add`, `list`, `use`, `remove`: other hosts that this user manages from here.

use std::path::PathBuf;

use api::people::{OwnAccess, Session};
use api::{Client, Fingerprint, KnownBy, Secret};
use clap::Args;
use serde::Serialize;

use crate::cli::Context;
use crate::commands::host::PORT;
use crate::commands::listed;
use crate::failure::Failure;
use crate::hosts::{ALL, HERE, Hosts, Known};
use crate::prompt;

/// A host to be known.
#[derive(Args, Debug)]
pub(crate) struct Add {
    /// What it is to be called here
    #[arg(value_parser = name)]
    name: String,
    /// Its name or address, with :PORT where that is not 7260
    #[arg(value_parser = address)]
    address: String,
    /// A group that it belongs to, for `sanctum apply`; repeat for more
    #[arg(long, value_name = "NAME", value_parser = name)]
    group: Vec<String>,
    /// Fingerprint of its key, as `sanctum host show` tells it there (default: asks whether the one found is right)
    #[arg(long, value_name = "HEX", conflicts_with = "authorities")]
    fingerprint: Option<Fingerprint>,
    /// PEM file with authorities that have signed its certificate, in place of a fingerprint
    #[arg(long, value_name = "FILE")]
    authorities: Option<PathBuf>,
    /// Your name there
    #[arg(long, value_name = "NAME", required_unless_present = "token_file")]
    user: Option<String>,
    /// File with your password there in its first line; - is standard input (default: asks)
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// File with a token in its first line, in place of name and password; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "user")]
    token_file: Option<PathBuf>,
}

pub(crate) fn name(text: &str) -> Result<String, String> {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match text {
        HERE => Err(format!("`{HERE}` is this host")),
        ALL => Err(format!("`{ALL}` are all hosts")),
        _ if !text.is_empty() && text.chars().all(fits) => Ok(text.to_owned()),
        _ => Err("letters, digits, hyphens, underscores and dots".to_owned()),
    }
}

/// `host`, `host:7260`, `10.0.0.5`, `::1`, `[::1]:7260`.
pub(crate) fn address(text: &str) -> Result<String, String> {
    if let Ok(address) = crate::commands::portal::address_or(text, PORT) {
        return Ok(address.to_string());
    }
    let text = user_text::trim(text);
    let (host, port) = text.split_once(':').unwrap_or((text, ""));
    let right = !host.is_empty()
        && host
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    let port = if port.is_empty() {
        Ok(PORT)
    } else {
        port.parse::<u16>()
    };
    match port {
        Ok(port) if right && port != 0 => Ok(format!("{host}:{port}")),
        _ => Err("a host's name or address, with :PORT where that is not 7260".to_owned()),
    }
}

impl Add {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        free(&Hosts::load()?, &self.name, &self.group)?;
        let known_by = match (self.fingerprint, &self.authorities) {
            (Some(key), _) => KnownBy::Key(key),
            (None, Some(file)) => KnownBy::Authorities(file.clone()),
            (None, None) => KnownBy::Key(compared(&self.address).await?),
        };
        let token = self.token(&known_by).await?;
        let newcomer = Newcomer {
            name: self.name.clone(),
            address: self.address,
            known_by,
            token,
            groups: self.group,
        };
        let who = newcomer.keep().await?;
        let (name, role) = (&self.name, who.role.name());
        let sentence = format!(
            "{name} is known; you are {} there, {role}. Commands go there with: --on {name}, or sanctum host use {name}",
            who.name
        );
        context.output.done(&who, &sentence)
    }

    /// One that was given, or one of this user's own, for which their password is needed this once.
    async fn token(&self, known_by: &KnownBy) -> Result<Secret, Failure> {
        let Some(user) = &self.user else {
            let file = self.token_file.clone().unwrap_or_else(|| "-".into());
            return prompt::secret_from_file(&file);
        };
        let file = self.password_file.as_deref();
        let password = prompt::secret(
            &format!("password of {user} on {}", self.name),
            file,
            "--password-file",
        )?;
        own_token(&self.address, known_by, user, password).await
    }
}

/// Nothing else is called so.
fn free(hosts: &Hosts, name: &str, groups: &[String]) -> Result<(), Failure> {
    hosts.is_free(name, false)?;
    let mut groups = groups.iter();
    groups.try_for_each(|group| hosts.is_free(group, true))
}

/// A token of this user's own, for which their password is needed this once.
pub(crate) async fn own_token(
    address: &str,
    known_by: &KnownBy,
    user: &str,
    password: Secret,
) -> Result<Secret, Failure> {
    let own = OwnAccess {
        user: user.to_owned(),
        password,
        name: token_name(user),
    };
    let made = Client::remote(address, known_by, None)?
        .own_token(&own)
        .await?;
    Ok(made.token)
}

/// A host that this user may use, not known yet.
pub(crate) struct Newcomer {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) known_by: KnownBy,
    pub(crate) token: Secret,
    pub(crate) groups: Vec<String>,
}

impl Newcomer {
    /// Asks it who this user is there, and remembers it.
    pub(crate) async fn keep(self) -> Result<Session, Failure> {
        let mut hosts = Hosts::load()?;
        free(&hosts, &self.name, &self.groups)?;
        let client = Client::remote(&self.address, &self.known_by, Some(&self.token))?;
        let who = client.session().await?;
        let (fingerprint, authorities) = match self.known_by {
            KnownBy::Key(key) => (Some(key), None),
            KnownBy::Authorities(file) => (None, Some(std::path::absolute(&file).unwrap_or(file))),
        };
        let known = Known {
            address: self.address,
            fingerprint,
            authorities,
            groups: self.groups,
            token: Some(self.token),
        };
        hosts.all.insert(self.name, known);
        hosts.save()?;
        Ok(who)
    }
}

/// Whose it is, and on which host it is kept.
fn token_name(user: &str) -> String {
    let host = rustix::system::uname();
    let host = host.nodename().to_string_lossy();
    let fits = |c: &char| c.is_ascii_alphanumeric() || "-_.".contains(*c);
    format!("{user}-on-{host}")
        .chars()
        .filter(fits)
        .take(64)
        .collect()
}

/// The key of whoever answers, once a person has said that it is the right one.
async fn compared(address: &str) -> Result<Fingerprint, Failure> {
    let found = Client::who_answers(address).await?;
    if !prompt::interactive() {
        return Err(Failure::usage(
            "there is nobody to compare the host's key",
            "look it up on that host, sanctum host show, and give it: --fingerprint HEX",
        ));
    }
    eprintln!(
        "At {address} answers the host with the key\n  {found}\nOn that host `sanctum host show` tells its fingerprint."
    );
    match prompt::yes_or_no("are they the same?")? {
        true => Ok(found),
        false => Err(Failure::usage(
            "another host answers there, or somebody is in between; nothing was sent",
            "check the address",
        )),
    }
}

/// A host in the listing, without its token.
#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    address: &'a str,
    groups: &'a [String],
    used: bool,
}

pub(crate) fn list(context: &Context) -> Result<(), Failure> {
    let hosts = Hosts::load()?;
    let chosen = hosts.chosen.as_deref().unwrap_or(HERE);
    let here = Row {
        name: HERE,
        address: "this host",
        groups: &[],
        used: chosen == HERE,
    };
    let others = hosts.all.iter().map(|(name, known)| Row {
        name,
        address: &known.address,
        groups: &known.groups,
        used: chosen == name,
    });
    let rows: Vec<Row<'_>> = std::iter::once(here).chain(others).collect();
    let cells = rows.iter().map(|row| {
        let used = if row.used { "yes" } else { "" };
        vec![
            row.name.to_owned(),
            row.address.to_owned(),
            row.groups.join(", "),
            used.to_owned(),
        ]
    });
    let cells = cells.collect();
    context
        .output
        .list(&rows, &["name", "address", "groups", "used"], cells)
}

/// Sets the groups of a host.
pub(crate) fn group(context: &Context, host: &str, groups: &[String]) -> Result<(), Failure> {
    let mut hosts = Hosts::load()?;
    hosts.named(host)?;
    for group in groups {
        hosts.is_free(group, true)?;
    }
    let sentence = format!("{host} belongs to {}", listed(groups, "no group"));
    if let Some(known) = hosts.all.get_mut(host) {
        known.groups = groups.to_vec();
    }
    hosts.save()?;
    context.output.done(&groups, &sentence)
}

pub(crate) fn choose(context: &Context, name: &str) -> Result<(), Failure> {
    let mut hosts = Hosts::load()?;
    hosts.chosen = match name {
        HERE => None,
        _ => hosts.named(name).map(|_| Some(name.to_owned()))?,
    };
    hosts.save()?;
    let note = match std::env::var_os("SANCTUM_SOCKET") {
        Some(_) if name != HERE => "; but SANCTUM_SOCKET is set, and goes before it: unset it",
        _ => "",
    };
    context
        .output
        .done(&name, &format!("commands go to {name} now{note}"))
}

/// Its token is given up, where it answers.
pub(crate) async fn remove(context: &Context, name: &str) -> Result<(), Failure> {
    let mut hosts = Hosts::load()?;
    let left = match hosts.named(name)?.client() {
        Ok(client) => client.sign_out().await.is_err(),
        Err(_) => true,
    };
    hosts.all.remove(name);
    if hosts.chosen.as_deref() == Some(name) {
        hosts.chosen = None;
    }
    hosts.save()?;
    let note = match left {
        true => "; its token could not be given up there: sanctum token remove, on that host",
        false => "",
    };
    context
        .output
        .done(&name, &format!("{name} is forgotten{note}"))
}
