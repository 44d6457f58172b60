//! `sanctum host add`, `list`, `use`, `remove`: other hosts that this user manages from here.

use std::path::PathBuf;

use api::people::{OwnAccess, Session};
use api::{Client, Fingerprint, KnownBy, Secret};
use clap::Args;
use serde::Serialize;

use crate::cli::Context;
use crate::commands::host::PORT;
use crate::commands::listed;
use crate::commands::remote_access::{OneTimeCode, other_nodes, personal_token};
use crate::failure::Failure;
use crate::hosts::{ALL, HERE, Hosts, Known, behind};
use crate::prompt;

/// Arguments of `host add`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    sanctum host add san1 10.0.0.1 --user anna\n  \
    sanctum host add site1 site1.example.com --group sites --ca-file ca.pem --token-file site1.token")]
pub(crate) struct Add {
    /// Name for the host, used with --on
    #[arg(value_parser = name)]
    name: String,
    /// Address of the host's API, as HOST or HOST:PORT (default port: 7260)
    #[arg(value_parser = address)]
    address: String,
    /// Add the host to this group, for `sanctum apply` (repeatable)
    #[arg(long, value_name = "NAME", value_parser = name)]
    group: Vec<String>,
    /// Expected key fingerprint, from `sanctum host show` on that host (default: show it and ask for confirmation)
    #[arg(long, value_name = "HEX", conflicts_with = "authorities")]
    fingerprint: Option<Fingerprint>,
    /// Verify the host's certificate with the CA certificates in this PEM file, instead of a fingerprint
    #[arg(long = "ca-file", alias = "authorities", value_name = "FILE")]
    authorities: Option<PathBuf>,
    /// Your user name on that host
    #[arg(long, value_name = "NAME", required_unless_present = "token_file")]
    user: Option<String>,
    /// Read your password from the first line of FILE; `-` reads standard input (default: prompt)
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Read the one-time code from the first line of FILE; `-` reads standard input (default: prompt if needed)
    #[arg(long, value_name = "FILE", requires = "user")]
    code_file: Option<PathBuf>,
    /// Authenticate with the API token in the first line of FILE, instead of a password; `-` reads standard input
    #[arg(long, value_name = "FILE", conflicts_with = "user")]
    token_file: Option<PathBuf>,
}

pub(crate) fn name(text: &str) -> Result<String, String> {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match text {
        HERE => Err(format!("`{HERE}` is reserved for this host")),
        ALL => Err(format!("`{ALL}` is reserved for all hosts")),
        _ if !text.is_empty() && text.chars().all(fits) => Ok(text.to_owned()),
        _ => Err("use only letters, digits, hyphens, underscores and dots".to_owned()),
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
        _ => Err("expected HOST or HOST:PORT (default port: 7260)".to_owned()),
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
            "host {name} added; you are signed in as {}, {role}. Manage it with `--on {name}` or `sanctum host \
             use {name}`",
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
            &format!("password for {user} on {}", self.name),
            file,
            "--password-file",
        )?;
        let code = OneTimeCode::Ask(self.code_file.as_deref());
        own_token(&self.address, known_by, user, password, code).await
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
    code: OneTimeCode<'_>,
) -> Result<Secret, Failure> {
    let own = OwnAccess {
        user: user.to_owned(),
        password,
        name: token_name(user),
        code: None,
    };
    personal_token(&Client::remote(address, known_by, None)?, own, code).await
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
            KnownBy::AnyKey(keys) => (keys.first().copied(), None),
            KnownBy::Authorities(file) => (None, Some(std::path::absolute(&file).unwrap_or(file))),
        };
        let others = other_nodes(&client, &self.address, fingerprint).await;
        let known = Known {
            other_nodes: others.unwrap_or_default(),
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
            "cannot confirm the host's key fingerprint: no terminal",
            "run `sanctum host show` on that host, and pass its fingerprint with --fingerprint",
        ));
    }
    eprintln!(
        "The host at {address} has the key fingerprint\n  {found}\nCompare it with the output of `sanctum host \
         show` on that host."
    );
    match prompt::yes_or_no("Do the fingerprints match?")? {
        true => Ok(found),
        false => Err(Failure::usage(
            "host not added: its key fingerprint was not confirmed, so no credentials were sent",
            "check the address; if it is correct, the connection may be intercepted",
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
    /// Whether the host has missed a policy change.
    behind: bool,
}

pub(crate) fn list(context: &Context) -> Result<(), Failure> {
    let hosts = Hosts::load()?;
    let chosen = hosts.chosen.as_deref().unwrap_or(HERE);
    let missed = behind::or_warn(behind::load(), context.output.format);
    let here = Row {
        name: HERE,
        address: "this host",
        groups: &[],
        used: chosen == HERE,
        behind: missed.contains_key(HERE),
    };
    let others = hosts.all.iter().map(|(name, known)| Row {
        name,
        address: &known.address,
        groups: &known.groups,
        used: chosen == name,
        behind: missed.contains_key(name),
    });
    let rows: Vec<Row<'_>> = std::iter::once(here).chain(others).collect();
    let cells = rows.iter().map(|row| {
        let used = if row.used { "yes" } else { "" };
        vec![
            row.name.to_owned(),
            row.address.to_owned(),
            row.groups.join(", "),
            used.to_owned(),
            missed
                .get(row.name)
                .map(behind::Missed::summary)
                .unwrap_or_default(),
        ]
    });
    let cells = cells.collect();
    context.output.list(
        &rows,
        &["name", "address", "groups", "default", "policy"],
        cells,
    )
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
        Some(_) if name != HERE => "; unset SANCTUM_SOCKET, which overrides the default host",
        _ => "",
    };
    context
        .output
        .done(&name, &format!("the default host is now {name}{note}"))
}

/// Its token is given up, where it answers.
pub(crate) async fn remove(context: &Context, name: &str) -> Result<(), Failure> {
    let mut hosts = Hosts::load()?;
    let left = match hosts.named(name)?.client() {
        Ok(client) => client.sign_out().await.is_err(),
        Err(_) => true,
    };
    let cleared = behind::update(|list| drop(list.remove(name)));
    behind::or_warn(cleared, context.output.format);
    hosts.all.remove(name);
    if hosts.chosen.as_deref() == Some(name) {
        hosts.chosen = None;
    }
    hosts.save()?;
    let note = match left {
        true => {
            "; your token there could not be revoked. Revoke it with `sanctum token delete NAME` on that host"
        }
        false => "",
    };
    context
        .output
        .done(&name, &format!("host {name} removed{note}"))
}
