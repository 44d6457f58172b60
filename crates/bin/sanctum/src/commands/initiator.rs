//! `sanctum initiator`: targets that this host uses.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use api::initiator::{
    AttachmentChange, AttachmentView, Chap, Connect, Digest, Discover, NewDiscoveryPortal, NewName,
    State, Way, Which,
};
use api::{Code, Problem};
use clap::{ArgAction, Args, Subcommand, ValueEnum};

use crate::cli::Context;
use crate::commands::portal;
use crate::commands::{count, listed, yes_no};
use crate::failure::Failure;
use crate::{output, prompt, size};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Shows this host's name, where it looks for targets, and how LUNs become disks here
    Show,
    /// Gives this host another name; not while something is attached
    Name {
        /// An iSCSI name, such as iqn.2026-11.local.sanctum:host1
        name: String,
    },
    /// Where targets are looked for
    #[command(subcommand)]
    Portal(Portal),
    /// Targets that are there
    #[command(subcommand)]
    Target(Target),
    /// Makes LUNs disks of this host
    Connect(Box<ConnectArgs>),
    /// Takes a disk offline and forgets it; refused while it is used
    Disconnect {
        /// Its id, the first column of `sanctum initiator list`
        id: String,
    },
    /// Lists what is attached, with its state
    List,
    /// Changes whether an attachment is restored at start, and its patience
    Update {
        /// Its id
        id: String,
        /// Restored when the service starts (true) or not (false)
        #[arg(long, value_name = "BOOL")]
        favourite: Option<bool>,
        /// Seconds that I/O waits while no path answers; 0 is for ever
        #[arg(long, value_name = "SECONDS", value_parser = patience())]
        patience: Option<u32>,
    },
    /// Lists the paths of all attachments with what went over them
    Sessions,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Portal {
    /// Lists them
    List,
    /// Adds one
    Add {
        /// ADDRESS or ADDRESS:PORT; an IPv6 address with a port stands in brackets
        #[arg(value_parser = address)]
        address: SocketAddr,
        #[command(flatten)]
        chap: ChapArgs,
    },
    /// Removes one; what is attached stays
    Remove {
        /// ADDRESS or ADDRESS:PORT
        #[arg(value_parser = address)]
        address: SocketAddr,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Target {
    /// Lists the targets that portals tell of, with their LUNs
    List {
        /// Asks there alone: ADDRESS or ADDRESS:PORT (default: all portals of the settings)
        #[arg(value_parser = address)]
        address: Option<SocketAddr>,
        /// Asks each target for its LUNs (true) or not (false)
        #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
        luns: bool,
        #[command(flatten)]
        chap: ChapArgs,
    },
}

/// What to connect.
#[derive(Args, Debug)]
pub(crate) struct ConnectArgs {
    /// The target's name; or the address of a portal that has one target
    target: String,
    /// A portal of the target, one path each (default: those that it tells of itself)
    #[arg(long = "portal", value_name = "ADDRESS", value_parser = address)]
    portals: Vec<SocketAddr>,
    /// Which LUN: its number, or `all` (default: the only disk)
    #[arg(long, value_name = "N|all", value_parser = which)]
    lun: Option<Which>,
    /// How it becomes a block device
    #[arg(long, value_enum, default_value_t)]
    via: Via,
    /// Digest of headers
    #[arg(long, value_enum, default_value_t)]
    header_digest: Crc,
    /// Digest of data
    #[arg(long, value_enum, default_value_t)]
    data_digest: Crc,
    /// Restored when the service starts (true) or not (false)
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
    favourite: bool,
    /// Seconds that I/O waits while no path answers; 0 is for ever (default: 120)
    #[arg(long, value_name = "SECONDS", value_parser = patience())]
    patience: Option<u32>,
    #[command(flatten)]
    chap: ChapArgs,
}

/// How this host proves itself. Secrets never come from the command line, which every user of the
/// host can read.
#[derive(Args, Debug)]
pub(crate) struct ChapArgs {
    /// Proves itself as this user; the secret is asked for, or comes from a file
    #[arg(long, value_name = "USER")]
    chap_user: Option<String>,
    /// File whose first line is the secret; `-` is standard input
    #[arg(long, value_name = "FILE", requires = "chap_user")]
    chap_secret_file: Option<PathBuf>,
    /// The target has to prove itself as this user
    #[arg(long, value_name = "USER", requires = "chap_user")]
    mutual_user: Option<String>,
    /// File whose first line is the target's secret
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
        let mut found = found.map_err(|error| format!("{host}: {error}"))?;
        found.next().ok_or_else(|| format!("{host} has no address"))
    })
}

/// Ways to a block device.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
enum Via {
    /// The best that works on this host
    #[default]
    Auto,
    /// The kernel's own iSCSI
    Kernel,
    /// A block device that our own process serves (ublk)
    Ublk,
    /// A FUSE file with a loop device
    Fuse,
    /// No block device: an NBD socket, for virtual machines
    Nbd,
}

/// Whether PDUs carry CRC32C.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
enum Crc {
    /// Only where the target insists
    #[default]
    Avoid,
    /// Where the target can
    Prefer,
    /// Refuses to connect without it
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
            _ => Err("a number from 0 to 16383, or `all`".to_owned()),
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
            Self::Name { name } => {
                let to = NewName { name };
                let applied = client.set_initiator_name(&to).await?;
                let sentence = format!("this host's initiator is {}", to.name);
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
            Self::Update {
                id,
                favourite,
                patience,
            } => {
                let to = AttachmentChange {
                    favourite,
                    patience,
                };
                if to == AttachmentChange::default() {
                    let next = "name what is to change; see --help";
                    return Err(Failure::usage("nothing to change", next));
                }
                let applied = client.change_attachment(&id, &to).await?;
                context.output.done(&applied, &format!("{id} changed"))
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
                let sentence = format!("targets are looked for at {address}");
                context.output.done(&applied, &sentence)
            }
            Self::Remove { address } => {
                let applied = client.remove_discovery_portal(&address.to_string()).await?;
                let sentence = format!("targets are looked for at {address} no more");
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
        let portal = match is_name {
            true => None,
            false => Some(address(&self.target).map_err(|why| {
                let what = format!(
                    "`{}` is neither a target's name nor a portal: {why}",
                    self.target
                );
                let problem = Problem::new(Code::InvalidRequest, what);
                problem.next("see what there is: sanctum initiator target list")
            })?),
        };
        let target = match portal {
            Some(portal) => {
                portals.insert(0, portal);
                None
            }
            None => Some(self.target),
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
            [] => "all its disks were attached already".to_owned(),
            lines => lines.join("\n"),
        };
        context.output.done(&connected, &sentence)
    }
}

/// An attachment in a sentence.
pub(crate) fn told(view: &AttachmentView) -> String {
    let id = &view.attachment.id;
    let Some(status) = &view.status else {
        return format!("{id} is not known to the service yet");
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
            let can = if report.usable { "yes" } else { "no" };
            format!("{}: {can} ({})", report.way.name(), report.reason)
        })
        .collect();
    let fields = vec![
        (
            "name",
            view.name
                .clone()
                .unwrap_or_else(|| "made when it is first needed".to_owned()),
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
        ("ways", ways.join("\n")),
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
        "favourite",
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
        "replays",
        "losses",
        "last trouble",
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
