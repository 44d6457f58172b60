//! The command line as a whole: global flags and nouns.

use std::path::{Path, PathBuf};

use api::Client;
use api::request::Change;
use clap::{CommandFactory, Parser, Subcommand};

use crate::commands::{
    access, apply, bench, branch, chap, cluster, console, device, discovery, disk, doctor, event,
    host, initiator, isns, lun, manual, portal, session, settings, setup, status, target, token,
    trace, user,
};
use crate::failure::Failure;
use crate::hosts::{HERE, Hosts};
use crate::output::{Format, Output};
use crate::prompt;

/// Under which help lists the flags that every command has.
const ALL: &str = "For all commands";

/// Manages a Sanctum service.
///
/// Exit codes: 0 done, 1 failed, 2 wrong command line, 3 service not reachable, 4 conflict with the
/// present state (exists already, in use, changed meanwhile).
#[derive(Debug, Parser)]
#[command(name = "sanctum", version, max_term_width = 100)]
pub(crate) struct Cli {
    /// How answers are written
    #[arg(
        long,
        global = true,
        help_heading = ALL,
        value_enum,
        default_value_t,
        value_name = "FORMAT"
    )]
    pub(crate) output: Format,

    /// Socket of the service (default: api.sock in the data directory that setup proposes, else
    /// /run/sanctum/api.sock, else that of an installed unit)
    #[arg(
        long,
        global = true,
        help_heading = ALL,
        env = "SANCTUM_SOCKET",
        value_name = "PATH"
    )]
    socket: Option<PathBuf>,

    /// Another host that the command goes to, by the name that `sanctum host add` gave it; `local` is this one
    /// (default: the one of `sanctum host use`, else this one)
    #[arg(
        long,
        global = true,
        help_heading = ALL,
        env = "SANCTUM_HOST",
        value_name = "HOST"
    )]
    on: Option<String>,

    /// Why a change is made; kept in the settings history and the events
    #[arg(long, global = true, help_heading = ALL, value_name = "TEXT")]
    reason: Option<String>,

    #[command(subcommand)]
    noun: Noun,
}

#[derive(Debug, Subcommand)]
enum Noun {
    /// The service at a glance
    Status,
    /// iSCSI targets
    #[command(subcommand)]
    Target(target::Command),
    /// Devices exposed under a target
    #[command(subcommand)]
    Lun(lun::Command),
    /// What backs LUNs: images, disks, RAM, ISO images
    #[command(subcommand)]
    Device(device::Command),
    /// Addresses that accept connections
    #[command(subcommand)]
    Portal(portal::Command),
    /// Accounts that initiators and targets prove themselves with
    #[command(subcommand)]
    Chap(chap::Command),
    /// Targets that this host uses
    #[command(subcommand)]
    Initiator(initiator::Command),
    /// Disks of this host
    #[command(subcommand)]
    Disk(disk::Command),
    /// What initiators prove before they are told which targets there are
    #[command(subcommand)]
    Discovery(discovery::Command),
    /// A name server that is told of portals and targets
    #[command(subcommand)]
    Isns(isns::Command),
    /// Which initiators may use a target
    #[command(subcommand)]
    Access(access::Command),
    /// Initiators logged in now
    #[command(subcommand)]
    Session(session::Command),
    /// The settings document: everything above in one file
    #[command(subcommand)]
    Settings(settings::Command),
    /// Fixes settings on many hosts at once: a policy, which they keep to
    Apply(apply::Apply),
    /// What happened
    #[command(subcommand)]
    Event(event::Command),
    /// The failover cluster that this host is a node of
    #[command(subcommand)]
    Cluster(Box<cluster::Command>),
    /// Virtual machines of that cluster: they move while they run
    #[command(subcommand)]
    Vm(Box<cluster::vm::Command>),
    /// The branch cache: each block crosses the slow link once
    #[command(subcommand)]
    Branch(Box<branch::Command>),
    /// People who may use the console and the API over the network
    #[command(subcommand)]
    User(user::Command),
    /// Programs that may use the API over the network
    #[command(subcommand)]
    Token(token::Command),
    /// What others know this host by and may ask of it; other hosts that are managed from here
    #[command(subcommand)]
    Host(host::Command),
    /// The web console on this machine, for the hosts that are known here
    Console(console::Console),
    /// Prints what a shell needs to complete commands
    Completions(manual::Completions),
    /// Writes manual pages, one for each command
    Manual(manual::Manual),
    /// Measures a LUN of any iSCSI target
    Bench(Box<bench::Measure>),
    /// Decodes iSCSI and SCSI of a capture file, or of an interface as it passes
    Trace(Box<trace::Trace>),
    /// Checks whether this host is ready for a role, and mends what can be mended
    Doctor(Box<doctor::Doctor>),
    /// Makes a data directory with a usable default
    Setup(Box<setup::Setup>),
}

impl Noun {
    /// No service is asked, so that it works whatever is wrong with the host in use.
    const fn is_done_here(&self) -> bool {
        match self {
            Self::Host(command) => command.is_done_here(),
            Self::Branch(command) => command.is_done_here(),
            Self::Apply(_)
            | Self::Bench(_)
            | Self::Trace(_)
            | Self::Doctor(_)
            | Self::Setup(_)
            | Self::Console(_)
            | Self::Completions(_)
            | Self::Manual(_) => true,
            _ => false,
        }
    }
}

impl Noun {
    /// The socket that it goes to where none is said.
    fn socket(&self) -> PathBuf {
        match self {
            Self::Branch(_) => api::branch_socket(),
            _ => api::default_socket(),
        }
    }
}

/// What a command works with.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) output: Output,
}

impl Cli {
    /// Runs the command.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let output = Output {
            format: self.output,
        };
        let change = Change {
            reason: self.reason,
            expect: None,
        };
        let on = match self.noun.is_done_here() {
            true => Some(HERE.to_owned()),
            false => self.on,
        };
        let usual = || self.noun.socket();
        let client = client(on, self.socket.as_deref(), usual)?.with_change(change);
        let context = Context { client, output };
        match self.noun {
            Noun::Status => status::run(&context).await,
            Noun::Target(command) => command.run(&context).await,
            Noun::Lun(command) => command.run(&context).await,
            Noun::Device(command) => command.run(&context).await,
            Noun::Portal(command) => command.run(&context).await,
            Noun::Chap(command) => command.run(&context).await,
            Noun::Initiator(command) => Box::pin(command.run(&context)).await,
            Noun::Disk(command) => Box::pin(command.run(&context)).await,
            Noun::Discovery(command) => command.run(&context).await,
            Noun::Isns(command) => command.run(&context).await,
            Noun::Access(command) => command.run(&context).await,
            Noun::Session(command) => command.run(&context).await,
            Noun::Cluster(command) => Box::pin(command.run(&context)).await,
            Noun::Vm(command) => Box::pin(command.run(&context)).await,
            Noun::Branch(command) => Box::pin(command.run(&context)).await,
            Noun::User(command) => command.run(&context).await,
            Noun::Token(command) => command.run(&context).await,
            Noun::Host(command) => Box::pin(command.run(&context)).await,
            Noun::Settings(command) => command.run(context).await,
            Noun::Apply(apply) => Box::pin(apply.run(&context)).await,
            Noun::Event(command) => command.run(&context).await,
            Noun::Console(console) => Box::pin(console.run(self.socket)).await,
            Noun::Completions(completions) => completions.run(Self::command()),
            Noun::Manual(manual) => manual.run(Self::command()),
            Noun::Bench(measure) => measure.run(output).await,
            Noun::Trace(trace) => trace.run(output).await,
            Noun::Doctor(doctor) => doctor.run(output),
            Noun::Setup(setup) => setup.run(output),
        }
    }
}

/// Whom the command goes to: a host that was named, a socket that was, the host in use, or this one.
fn client(
    on: Option<String>,
    socket: Option<&Path>,
    usual: impl FnOnce() -> PathBuf,
) -> Result<Client, Failure> {
    let here = || Ok(Client::new(socket.map_or_else(usual, Path::to_path_buf))?);
    if let Some(name) = on {
        return match name.as_str() {
            HERE => here(),
            name => Hosts::load()?.named(name)?.client(),
        };
    }
    let hosts = match socket {
        Some(_) => return here(),
        None => Hosts::load()?,
    };
    let Some(name) = &hosts.chosen else {
        return here();
    };
    if prompt::interactive() {
        eprintln!("on {name}:");
    }
    hosts.named(name)?.client()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_holds_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn commands_of_the_documents_parse() {
        // Every line of a `console` block in the documents that begins with `$ sanctum` is tried.
        let pages = [
            include_str!("../../../../docs/cli.md"),
            include_str!("../../../../docs/settings.md"),
            include_str!("../../../../docs/security.md"),
            include_str!("../../../../docs/sizing.md"),
            include_str!("../../../../docs/trace.md"),
            include_str!("../../../../docs/doctor.md"),
            include_str!("../../../../docs/cluster.md"),
            include_str!("../../../../docs/console.md"),
            include_str!("../../../../docs/api.md"),
            include_str!("../../../../docs/branch.md"),
        ];
        let mut tried = 0;
        for line in pages.iter().flat_map(|page| page.lines()) {
            let Some(command) = line.strip_prefix("$ sanctum ") else {
                continue;
            };
            let command = command.split(" | ").next().unwrap_or(command);
            let words = std::iter::once("sanctum").chain(command.split_whitespace());
            if let Err(error) = Cli::try_parse_from(words) {
                panic!("`{line}`: {error}");
            }
            tried += 1;
        }
        assert!(tried >= 20, "only {tried} commands found in the documents");
    }

    /// Those of `sanctum branch`.
    const BAD_OF_THE_BRANCH: &[&str] = &[
        "branch",
        "branch mode fast",
        "branch mode hosted --thumbprint 00",
        "branch mode hosted --server a --discover",
        "branch latency 60001",
        "branch size 0%",
        "branch serve",
        "branch serve /srv --at 0",
        "branch serve /srv --password-file f",
        "branch cache --off --at 80",
        "branch key set secret",
        "branch firewall --yes",
    ];

    const BAD_OF_MACHINES: &[&str] = &[
        "vm create a --disk b --memory 4X",
        "vm create a --file f --disk b",
        "vm create a --file f --after b",
        "vm create a --disk b --variables-on c",
        "vm create a --disk b --bridge br0=here",
        "vm set a --memory much",
        "vm move",
    ];

    #[test]
    fn bad_flags_are_refused() {
        for line in [
            "target",
            "target create",
            "device create image a",
            "device create image a --size 10X",
            "device create ram a --size 1G --cache lukewarm",
            "lun remove iqn.2026-11.a:b twelve",
            "lun add t d --number 70000",
            "portal add p 300.1.1.1",
            "access add t maybe",
            "access add t allow --network 10.0.0.0/33",
            "access add t allow --lun 1-2",
            "session drop 99999",
            "settings rollback yesterday",
            "event list --severity loud",
            "status --output yaml",
            "device update d --removable perhaps",
            "lun update t 0",
            "device queue d --depth 4",
            "device create image a --size 1G --preallocate",
            "portal add p 127.0.0.1 --disabled",
            "portal add p 127.0.0.1 --enabled",
            "portal drain p --to nowhere",
            "target update t --redirect p=",
            "isns set",
            "event follow --limit 0",
            "initiator connect t --lun some",
            "initiator connect t --via air",
            "initiator connect t --chap-secret-file f",
            "initiator portal add nowhere",
            "disk initialize",
            "disk initialize d --file-system fat",
            "disk wipe d --expect-size 0",
            "host listen",
            "host token --for fun",
            "host add local 10.0.0.5 --user a",
            "host add branch 10.0.0.5",
            "host add branch nowhere:at:all --user a",
            "host add branch 10.0.0.5 --user a --fingerprint short",
            "apply policy.toml",
            "apply --to all",
            "apply policy.toml --to all --remove",
            "user add anna",
            "user add anna --role king",
            "token add backup --role viewer --days 0",
            "cluster create",
            "cluster create --name c --address 10.0.0.100",
            "cluster role add r --ip 10.0.0.50",
            "cluster role add r --mount /srv",
            "cluster role add r --unit a --share b",
            "cluster role add r --file f --ip 10.0.0.50/24",
            "cluster role add r --file f --prefer a",
            "cluster disk add d",
            "cluster disk add d --target t --portal 10.0.0.1 --san token",
            "cluster network set 10.0.1.0/24 fun",
            "cluster validate --disk iqn.2026-11.a:b",
            "cluster log --since yesterday",
            "frobnicate",
        ]
        .iter()
        .chain(BAD_OF_THE_BRANCH)
        .chain(BAD_OF_MACHINES)
        {
            let words = std::iter::once("sanctum").chain(line.split_whitespace());
            assert!(Cli::try_parse_from(words).is_err(), "`{line}` was taken");
        }
    }
}
