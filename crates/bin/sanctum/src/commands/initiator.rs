//! `sanctum initiator`: targets that this host uses.

mod suffix;

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use api::Problem;
use api::initiator::{
    AttachmentChange, AttachmentView, Chap, Connect, Digest, Discover, NewDiscoveryPortal, NewName,
    State, Way, Which,
};
use clap::{ArgAction, Args, Subcommand, ValueEnum};

use crate::cli::Context;
use crate::commands::{count, listed, portal, yes_no};
use crate::failure::Failure;
use crate::{output, prompt, size};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show this host's initiator name, discovery portals and attach methods
    #[command(after_help = "Examples:\n  sanctum initiator show")]
    Show,
    /// Change this host's initiator name; fails while LUNs are attached
    #[command(alias = "name")]
    #[command(after_help = "Examples:\n  sanctum initiator rename iqn.2026-11.com.example:host1")]
    Rename {
        /// New initiator name (IQN)
        name: String,
    },
    /// Manage discovery portals
    #[command(subcommand)]
    Portal(Portal),
    /// Discover targets
    #[command(subcommand)]
    Target(Target),
    /// Log in to a target and attach its LUNs as disks of this host
    #[command(alias = "login")]
    Connect(Box<ConnectArgs>),
    /// Detach a LUN and delete its attachment; fails while the disk is in use
    #[command(alias = "logout")]
    #[command(after_help = "Examples:\n  sanctum initiator disconnect data-0")]
    Disconnect {
        /// Attachment ID, from `sanctum initiator list`
        id: String,
    },
    /// List attachments (connected LUNs) and their state
    #[command(after_help = "Examples:\n  sanctum initiator list")]
    List,
    /// Change an attachment's persistence or no-path timeout
    #[command(alias = "update")]
    #[command(after_help = "Examples:\n  \
        sanctum initiator set data-0 --timeout 300\n  \
        sanctum initiator set data-0 --persistent false")]
    Set {
        /// Attachment ID, from `sanctum initiator list`
        id: String,
        /// Reconnect when the service starts
        #[arg(long = "persistent", alias = "favourite", value_name = "BOOL")]
        favourite: Option<bool>,
        /// How long I/O waits for a working path before it fails; 0 waits forever
        #[arg(long = "timeout", alias = "patience", value_name = "SECONDS", value_parser = patience())]
        patience: Option<u32>,
    },
    /// List the iSCSI sessions (paths) of all attachments, with statistics
    #[command(after_help = "Examples:\n  sanctum initiator sessions")]
    Sessions,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Portal {
    /// List discovery portals
    #[command(after_help = "Examples:\n  sanctum initiator portal list")]
    List,
    /// Add a discovery portal
    #[command(after_help = "Examples:\n  \
        sanctum initiator portal add 10.0.2.1\n  \
        sanctum initiator portal add 10.0.2.1:3261 --chap-user host1")]
    Add {
        /// ADDRESS or ADDRESS:PORT (default port: 3260); for IPv6 with a port, put the address in brackets
        #[arg(value_parser = address)]
        address: SocketAddr,
        #[command(flatten)]
        chap: ChapArgs,
    },
    /// Remove a discovery portal; existing attachments stay connected
    #[command(after_help = "Examples:\n  sanctum initiator portal remove 10.0.2.1")]
    Remove {
        /// ADDRESS or ADDRESS:PORT
        #[arg(value_parser = address)]
        address: SocketAddr,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Target {
    /// List the targets that the discovery portals advertise, with their LUNs
    #[command(after_help = "Examples:\n  \
        sanctum initiator target list\n  \
        sanctum initiator target list 10.0.2.1 --luns false")]
    List {
        /// Query only this portal, as ADDRESS or ADDRESS:PORT (default: all discovery portals)
        #[arg(value_parser = address)]
        address: Option<SocketAddr>,
        /// Log in to each target to list its LUNs
        #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
        luns: bool,
        #[command(flatten)]
        chap: ChapArgs,
    },
}

/// Arguments of `initiator connect`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    sanctum initiator connect 10.0.2.1 --chap-user host1\n  \
    sanctum initiator connect data --lun all --timeout 300\n  \
    sanctum initiator connect iqn.2026-11.com.example:data --portal 10.0.2.1 --portal 10.0.3.1")]
pub(crate) struct ConnectArgs {
    /// Target IQN, a unique suffix of a discovered IQN (the part after a colon), or the address or host name of a
    /// portal with one target. If a suffix is also a host name, write it with the colon, such as `:data`
    target: String,
    /// Portal to connect through; repeat for multipath (default: the portals that the target advertises)
    #[arg(long = "portal", value_name = "ADDRESS", value_parser = address)]
    portals: Vec<SocketAddr>,
    /// LUN number, or `all` (default: the target's only disk)
    #[arg(long, value_name = "N|all", value_parser = which)]
    lun: Option<Which>,
    /// Attach method
    #[arg(
        long = "method",
        alias = "via",
        value_name = "METHOD",
        value_enum,
        default_value_t
    )]
    via: Via,
    /// CRC32C header digest
    #[arg(long, value_name = "POLICY", value_enum, default_value_t)]
    header_digest: Crc,
    /// CRC32C data digest
    #[arg(long, value_name = "POLICY", value_enum, default_value_t)]
    data_digest: Crc,
    /// Reconnect when the service starts
    #[arg(long = "persistent", alias = "favourite", value_name = "BOOL", default_value_t = true,
          action = ArgAction::Set)]
    favourite: bool,
    /// How long I/O waits for a working path before it fails; 0 waits forever (default: 120)
    #[arg(long = "timeout", alias = "patience", value_name = "SECONDS", value_parser = patience())]
    patience: Option<u32>,
    #[command(flatten)]
    chap: ChapArgs,
}

/// How this host proves itself. Secrets never come from the command line, which every user of the
/// host can read.
#[derive(Args, Debug)]
pub(crate) struct ChapArgs {
    /// Authenticate with CHAP as this user; prompts for the secret unless --chap-secret-file is given
    #[arg(long, value_name = "USER")]
    chap_user: Option<String>,
    /// Read the CHAP secret from the first line of FILE; `-` reads standard input
    #[arg(long, value_name = "FILE", requires = "chap_user")]
    chap_secret_file: Option<PathBuf>,
    /// Require the target to authenticate as this user (mutual CHAP)
    #[arg(long, value_name = "USER", requires = "chap_user")]
    mutual_user: Option<String>,
    /// Read the target's mutual CHAP secret from the first line of FILE
    #[arg(long, value_name = "FILE", requires = "mutual_user")]
    mutual_secret_file: Option<PathBuf>,
}

/// An address, or the name of a host with one.
fn address(text: &str) -> Result<SocketAddr, String> {
    portal::address(text).or_else(|wrong| {
        let (host, port) = text.rsplit_once(':').unwrap_or((text, ""));
        let port = match port {
            "" => portal::PORT,
            port => port.parse().map_err(|_| wrong)?,
        };
        let found = (host, port).to_socket_addrs();
        let mut found = found.map_err(|error| format!("cannot resolve {host}: {error}"))?;
        found
            .next()
            .ok_or_else(|| format!("cannot resolve {host}: no address found"))
    })
}

/// Ways to a block device.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
enum Via {
    /// The best method available on this host
    #[default]
    Auto,
    /// The kernel's iSCSI initiator (open-iscsi)
    Kernel,
    /// A ublk block device served by Sanctum
    Ublk,
    /// A loop device on a FUSE file served by Sanctum
    Fuse,
    /// An NBD socket for VMs, without a block device
    Nbd,
}

/// Whether PDUs carry CRC32C.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
enum Crc {
    /// Use the digest only if the target requires it
    #[default]
    Avoid,
    /// Use the digest if the target supports it
    Prefer,
    /// Fail if the target does not support the digest
    Require,
}

impl From<Via> for Way {
    fn from(via: Via) -> Self {
        match via {
            Via::Auto => Self::Auto,
            Via::Kernel => Self::Kernel,
            Via::Ublk => Self::Ublk,
            Via::Fuse => Self::Fuse,
            Via::Nbd => Self::Nbd,
        }
    }
}

impl From<Crc> for Digest {
    fn from(crc: Crc) -> Self {
        match crc {
            Crc::Avoid => Self::Avoid,
            Crc::Prefer => Self::Prefer,
            Crc::Require => Self::Require,
        }
    }
}

fn patience() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(0..=i64::from(api::initiator::PATIENCE_SECONDS_MAX))
}

fn which(text: &str) -> Result<Which, String> {
    match text {
        "all" => Ok(Which::All),
        number => match number.parse() {
            Ok(number) if number <= 16_383 => Ok(Which::Number(number)),
            _ => Err("expected a number from 0 to 16383, or `all`".to_owned()),
        },
    }
}

impl ChapArgs {
    /// What is proven; asks for secrets that no file gives.
    pub(crate) fn chap(&self) -> Result<Option<Chap>, Failure> {
        let Some(user) = &self.chap_user else {
            return Ok(None);
        };
        let file = self.chap_secret_file.as_deref();
        let secret = prompt::chap_secret(user, file, "--chap-secret-file")?;
        let mutual_secret = match &self.mutual_user {
            Some(user) => {
                let file = self.mutual_secret_file.as_deref();
                let secret = prompt::chap_secret(user, file, "--mutual-secret-file")?;
                Some(secret)
            }
            None => None,
        };
        Ok(Some(Chap {
            user: user.clone(),
            secret,
            mutual_user: self.mutual_user.clone(),
            mutual_secret,
        }))
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Show => show(context).await,
            Self::Rename { name } => {
                let to = NewName { name };
                let applied = client.set_initiator_name(&to).await?;
                let sentence = format!("initiator name set to {}", to.name);
                context.output.done(&applied, &sentence)
            }
            Self::Portal(portal) => portal.run(context).await,
            Self::Target(Target::List {
                address,
                luns,
                chap,
            }) => {
                let chap = chap.chap()?;
                let at = Discover {
                    address,
                    chap,
                    luns,
                };
                targets(context, &at).await
            }
            Self::Connect(args) => args.run(context).await,
            Self::Disconnect { id } => {
                let applied = client.disconnect(&id).await?;
                context.output.done(&applied, &format!("{id} disconnected"))
            }
            Self::List => list(context).await,
            Self::Set {
                id,
                favourite,
                patience,
            } => {
                let to = AttachmentChange {
                    favourite,
                    patience,
                };
                if to == AttachmentChange::default() {
                    let next = "specify --persistent or --timeout";
                    return Err(Failure::usage("nothing to change", next));
                }
                let applied = client.change_attachment(&id, &to).await?;
                context
                    .output
                    .done(&applied, &format!("attachment {id} updated"))
            }
            Self::Sessions => sessions(context).await,
        }
    }
}

impl Portal {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => {
                let portals = client.initiator().await?.portals;
                let rows = portals.iter().map(|portal| {
                    vec![
                        portal.address.to_string(),
                        portal.user.clone().unwrap_or_default(),
                        yes_no(portal.mutual),
                    ]
                });
                let rows = rows.collect();
                context
                    .output
                    .list(&portals, &["address", "chap", "mutual"], rows)
            }
            Self::Add { address, chap } => {
                let chap = chap.chap()?;
                let portal = NewDiscoveryPortal { address, chap };
                let applied = client.add_discovery_portal(&portal).await?;
                let sentence = format!("discovery portal {address} added");
                context.output.done(&applied, &sentence)
            }
            Self::Remove { address } => {
                let applied = client.remove_discovery_portal(address).await?;
                let sentence = format!("discovery portal {address} removed");
                context.output.done(&applied, &sentence)
            }
        }
    }
}

impl ConnectArgs {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let chap = self.chap.chap()?;
        let mut portals = self.portals;
        let is_name = ["iqn.", "eui.", "naa."].iter().any(|kind| {
            self.target
                .get(..4)
                .is_some_and(|start| start.eq_ignore_ascii_case(kind))
        });
        let target = match is_name {
            true => Some(self.target),
            false => match address(&self.target) {
                Ok(portal) => {
                    portals.insert(0, portal);
                    None
                }
                Err(_) => {
                    let client = &context.client;
                    Some(suffix::resolve(client, &self.target, &portals, chap.as_ref()).await?)
                }
            },
        };
        let what = Connect {
            target,
            portals,
            lun: self.lun.unwrap_or_default(),
            way: self.via.into(),
            chap,
            header_digest: self.header_digest.into(),
            data_digest: self.data_digest.into(),
            favourite: self.favourite,
            patience: self.patience,
        };
        let connected = context.client.connect(&what).await?;
        let lines: Vec<String> = connected.attachments.iter().map(told).collect();
        let sentence = match lines.as_slice() {
            [] => "all disks of the target are already attached".to_owned(),
            lines => lines.join("\n"),
        };
        context.output.done(&connected, &sentence)
    }
}

/// An attachment in a sentence.
pub(crate) fn told(view: &AttachmentView) -> String {
    let id = &view.attachment.id;
    let Some(status) = &view.status else {
        return format!("{id} has not reported a state yet");
    };
    let place = status.device.as_ref().or(status.nbd.as_ref());
    let size = status.unit.as_ref().map(|unit| size::show(unit.size));
    match (status.state, place, size) {
        (State::Online, Some(place), Some(size)) => {
            format!("{id} is online: {} ({size})", place.display())
        }
        (state, ..) => {
            let why = status.reason.iter().map(|why| format!(": {why}"));
            let next = status.next_step.iter().filter(|next| !next.is_empty());
            let next = next.map(|next| format!("\n  {next}"));
            format!(
                "{id} is {}{}{}",
                state.words(),
                why.collect::<String>(),
                next.collect::<String>()
            )
        }
    }
}

async fn show(context: &Context) -> Result<(), Failure> {
    let view = context.client.initiator().await?;
    let portals: Vec<String> = view
        .portals
        .iter()
        .map(|at| at.address.to_string())
        .collect();
    let ways: Vec<String> = view
        .ways
        .iter()
        .map(|report| {
            let can = if report.usable {
                "available"
            } else {
                "unavailable"
            };
            format!("{}: {can} ({})", report.way.name(), report.reason)
        })
        .collect();
    let fields = vec![
        (
            "name",
            view.name
                .clone()
                .unwrap_or_else(|| "not set yet (generated on first use)".to_owned()),
        ),
        ("portals", listed(&portals, "none")),
        (
            "attached",
            format!(
                "{}, {} online",
                count(view.attachments.total, "disk"),
                view.attachments.working
            ),
        ),
        ("methods", ways.join("\n")),
    ];
    context.output.one(&view, fields)
}

const HEADER: [&str; 7] = [
    "target", "portals", "lun", "size", "model", "serial", "attached",
];

async fn targets(context: &Context, at: &Discover) -> Result<(), Failure> {
    let found = context.client.discover(at).await?;
    let mut rows = Vec::new();
    let mut problems: Vec<&Problem> = found.problems.iter().collect();
    for target in &found.targets {
        let portals: Vec<String> = target.portals.iter().map(ToString::to_string).collect();
        let mut front = vec![target.name.clone(), portals.join(", ")];
        if target.luns.is_empty() {
            problems.extend(&target.problem);
            front.resize(HEADER.len(), String::new());
            rows.push(front);
            continue;
        }
        for lun in &target.luns {
            let mut row = front.clone();
            row.extend([
                lun.number.to_string(),
                lun.size.map(size::show).unwrap_or_default(),
                lun.model.clone(),
                lun.serial.clone(),
                lun.attachment.clone().unwrap_or_default(),
            ]);
            rows.push(row);
        }
    }
    if context.output.format == output::Format::Table {
        for problem in problems {
            let what = format!("{}; {}", problem.what, problem.next_step);
            eprintln!("warning: {}", output::plain(&what));
        }
    }
    context.output.list(&found, &HEADER, rows)
}

async fn list(context: &Context) -> Result<(), Failure> {
    let views = context.client.attachments().await?;
    let rows = views
        .iter()
        .map(|view| {
            let (at, status) = (&view.attachment, view.status.as_ref());
            let unit = status.and_then(|status| status.unit.as_ref());
            let device = status.and_then(|status| {
                let place = status.device.as_ref().or(status.nbd.as_ref())?;
                Some(place.display().to_string())
            });
            let paths = unit.map(|unit| format!("{}/{}", unit.paths.0, unit.paths.1));
            vec![
                at.id.clone(),
                at.target.clone(),
                at.lun.to_string(),
                status
                    .map(|status| status.state.words().to_owned())
                    .unwrap_or_default(),
                device.unwrap_or_default(),
                unit.map(|unit| size::show(unit.size)).unwrap_or_default(),
                paths.unwrap_or_default(),
                yes_no(at.favourite),
                status
                    .and_then(|status| status.reason.clone())
                    .unwrap_or_default(),
            ]
        })
        .collect();
    let header = [
        "id",
        "target",
        "lun",
        "state",
        "device",
        "size",
        "paths",
        "persistent",
        "reason",
    ];
    context.output.list(&views, &header, rows)
}

async fn sessions(context: &Context) -> Result<(), Failure> {
    let views = context.client.attachments().await?;
    let mut rows = Vec::new();
    for view in &views {
        for path in view.status.iter().flat_map(|status| &status.paths) {
            let digests = match (path.header_digest, path.data_digest) {
                (true, true) => "header, data",
                (true, false) => "header",
                (false, true) => "data",
                (false, false) => "none",
            };
            rows.push(vec![
                view.attachment.id.clone(),
                path.portal.to_string(),
                path.isid.clone(),
                path.state.clone(),
                path.access.clone().unwrap_or_default(),
                digests.to_owned(),
                format!("{} µs", path.latency_us),
                path.commands.to_string(),
                size::show(path.bytes_read),
                size::show(path.bytes_written),
                path.replays.to_string(),
                path.losses.to_string(),
                path.trouble.clone().unwrap_or_default(),
            ]);
        }
    }
    let header = [
        "attachment",
        "portal",
        "isid",
        "state",
        "access",
        "digests",
        "latency",
        "commands",
        "read",
        "written",
        "retries",
        "disconnects",
        "last error",
    ];
    context.output.list(&views, &header, rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn which_lun() {
        assert_eq!(which("all"), Ok(Which::All));
        assert_eq!(which("7"), Ok(Which::Number(7)));
        for wrong in ["", "16384", "-1", "some"] {
            assert!(which(wrong).is_err(), "{wrong}");
        }
    }
}
