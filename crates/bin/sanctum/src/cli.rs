//! The command line as a whole: global flags and nouns.

#[cfg(test)]
mod citations;
mod partial;
pub(crate) mod synonyms;
mod tips;

use std::ffi::OsString;
use std::path::PathBuf;

use api::Client;
use api::request::Change;
use api::view::ServiceRole;
use clap::{ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::commands::{
    access, alert, apply, bench, branch, certificate, chap, cluster, completions, console, device,
    discovery, disk, doctor, event, host, initiator, isns, lun, manual, outgoing, portal, session,
    settings, setup, status, storage, target, token, trace, user,
};
use crate::commands::{backup, capacity, gateway, health, pool, schedule, site, snapshot, task};
use crate::destination::{self, Subject};
use crate::failure::Failure;
use crate::hosts::HERE;
use crate::output::{Format, Output};

/// Help heading of the global options.
const GLOBAL: &str = "Global options";

/// The exit codes, for the help and the reference.
pub(crate) const EXIT_CODES: [(u8, &str); 5] = [
    (0, "Success"),
    (1, "The command failed"),
    (2, "Invalid command line"),
    (3, "The service is unreachable"),
    (
        4,
        "Conflict: the object already exists, is in use, or was changed concurrently",
    ),
];

/// Manage Sanctum: iSCSI storage, failover clusters, virtual machines and branch caches
#[derive(Debug, Parser)]
#[command(name = "sanctum", version = env!("SANCTUM_VERSION"), max_term_width = 100, after_help = overview())]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,

    #[command(subcommand)]
    noun: Noun,
}

#[derive(Args, Debug)]
pub(crate) struct Global {
    /// Output format
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL,
        value_enum,
        default_value_t,
        value_name = "FORMAT"
    )]
    pub(crate) output: Format,

    /// Same as --output json
    #[arg(long, global = true, help_heading = GLOBAL)]
    json: bool,

    /// API socket of the local service (default: api.sock in the default data directory, then
    /// /run/sanctum/api.sock, then /run/sanctum/ROLE/api.sock)
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL,
        env = "SANCTUM_SOCKET",
        value_name = "PATH"
    )]
    socket: Option<PathBuf>,

    /// Run the command on a host of the site (HOST or HOST/ROLE), on a host added with `sanctum host add`, or on `local`
    /// (default: the host selected with `sanctum host use`, otherwise local)
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL,
        env = "SANCTUM_HOST",
        value_name = "HOST"
    )]
    on: Option<String>,

    /// Reason for the change, recorded in the settings history and the event log
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "TEXT")]
    reason: Option<String>,
}

/// The end of the top-level help.
fn overview() -> String {
    let codes = EXIT_CODES.map(|(code, meaning)| format!("  {code}  {meaning}"));
    format!(
        "Examples:\n  sanctum setup\n  sanctum status\n  \
         sanctum lun create data --size 100G --initiator iqn.1991-05.com.microsoft:server1 --chap\n\n\
         Exit codes:\n{}",
        codes.join("\n")
    )
}

// `partial` does not see the attributes of these variants, so they must not change how arguments are parsed.
#[derive(Debug, Subcommand)]
enum Noun {
    /// Set up this host as a SAN, cluster node, witness or branch cache
    Setup(Box<setup::Setup>),
    /// Set up and manage a site: all hosts as one system, with one sign-in
    #[command(subcommand)]
    Site(Box<site::Command>),
    /// Replicate the disks of two or more servers, so that any one host can fail
    #[command(subcommand)]
    Storage(Box<storage::Command>),
    /// Show the state of the service on this host
    #[command(after_help = "Examples:\n  sanctum status\n  sanctum status --on san1 --json")]
    Status,
    /// Show the failing health checks of this host and its cluster
    Health(health::Command),
    /// Show provisioned, used and free space
    #[command(after_help = "Examples:\n  sanctum capacity\n  sanctum capacity --on san1 --json")]
    Capacity,
    /// Create LUNs and map devices to targets
    #[command(subcommand)]
    Lun(lun::Command),
    /// Manage iSCSI targets
    #[command(subcommand)]
    Target(target::Command),
    /// Manage the storage behind LUNs: image files, block devices, RAM disks and ISO images
    #[command(subcommand)]
    Device(device::Command),
    /// Take, clone, lock and roll back snapshots of devices
    #[command(subcommand)]
    Snapshot(Box<snapshot::Command>),
    /// Back up and restore devices with restic repositories
    #[command(subcommand)]
    Backup(Box<backup::Command>),
    /// Manage storage pools, in which a cluster creates its own disks
    #[command(subcommand)]
    Pool(Box<pool::Command>),
    /// Schedule snapshots and backups, with retention
    #[command(subcommand)]
    Schedule(Box<schedule::Command>),
    /// Manage portals: the addresses that accept iSCSI connections
    #[command(subcommand)]
    Portal(portal::Command),
    /// Manage access rules: which initiators may use a target
    #[command(subcommand)]
    Access(access::Command),
    /// Manage CHAP accounts
    #[command(subcommand)]
    Chap(chap::Command),
    /// Configure authentication for target discovery
    #[command(subcommand)]
    Discovery(discovery::Command),
    /// Register portals and targets with an iSNS server
    #[command(subcommand)]
    Isns(isns::Command),
    /// Serve Ceph RBD devices through several hosts
    #[command(subcommand)]
    Gateway(gateway::Command),
    /// List and disconnect iSCSI sessions
    #[command(subcommand)]
    Session(session::Command),
    /// Connect this host to iSCSI targets
    #[command(subcommand)]
    Initiator(initiator::Command),
    /// Manage the disks of this host
    #[command(subcommand)]
    Disk(disk::Command),
    /// Manage the failover cluster: nodes, witness, cluster disks and roles
    #[command(subcommand)]
    Cluster(Box<cluster::Command>),
    /// Manage and live-migrate the cluster's virtual machines
    #[command(subcommand)]
    Vm(Box<cluster::vm::Command>),
    /// Manage the branch cache (BranchCache)
    #[command(subcommand)]
    Branch(Box<branch::Command>),
    /// Send problems and events by mail, chat, webhook or syslog
    #[command(subcommand)]
    Alert(Box<alert::Command>),
    /// Set the proxy and the trusted certificates of connections to other servers
    #[command(subcommand)]
    Outgoing(Box<outgoing::Command>),
    /// Manage the TLS certificate of the web console and the API
    #[command(subcommand)]
    Certificate(Box<certificate::Command>),
    /// Show the event log
    #[command(subcommand)]
    Event(event::Command),
    /// List, follow and cancel long-running operations
    #[command(subcommand)]
    Task(task::Command),
    /// Show, export, apply and roll back the settings
    #[command(subcommand, visible_alias = "config")]
    Settings(settings::Command),
    /// Apply a settings policy to several hosts
    Apply(apply::Apply),
    /// Manage users of the web console and the API
    #[command(subcommand)]
    User(user::Command),
    /// Configure sign-in with Active Directory or LDAP accounts
    #[command(subcommand)]
    Directory(crate::commands::directory::Command),
    /// Manage API tokens
    #[command(subcommand)]
    Token(token::Command),
    /// Configure this host's management addresses, and manage remote hosts
    #[command(subcommand)]
    Host(host::Command),
    /// Serve the web console locally, for this host and the remote hosts
    Console(console::Console),
    /// Check that this host is ready for its role, and fix problems
    Doctor(Box<doctor::Doctor>),
    /// Collect status, settings, events and logs into an archive, without secrets
    SupportBundle(crate::commands::support_bundle::SupportBundle),
    /// Decode iSCSI and SCSI traffic from a capture file or a network interface
    Trace(Box<trace::Trace>),
    /// Benchmark a LUN of any iSCSI target
    Bench(Box<bench::Measure>),
    /// Print a shell completion script
    Completions(completions::Completions),
    /// Write man pages or the command reference
    Manual(manual::Manual),
}

impl Noun {
    /// No service is asked, so that it works whatever is wrong with the host in use.
    const fn is_done_here(&self) -> bool {
        match self {
            Self::Host(command) => command.is_done_here(),
            Self::Branch(command) => command.is_done_here(),
            Self::Site(command) => command.is_done_here(),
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
    /// The role whose service the command prefers.
    fn subject(&self) -> Subject {
        match self {
            Self::Branch(_) => Subject::Role(ServiceRole::Branch),
            Self::Cluster(command)
                if matches!(
                    **command,
                    cluster::Command::Forget {
                        witness_of: Some(_),
                        ..
                    }
                ) =>
            {
                Subject::Role(ServiceRole::San)
            }
            Self::Cluster(_) | Self::Vm(_) | Self::Storage(_) | Self::Site(_) => {
                Subject::Role(ServiceRole::Node)
            }
            Self::Host(command) => command.subject(),
            Self::Lun(_)
            | Self::Target(_)
            | Self::Device(_)
            | Self::Snapshot(_)
            | Self::Backup(_)
            | Self::Pool(_)
            | Self::Schedule(_)
            | Self::Portal(_)
            | Self::Access(_)
            | Self::Chap(_)
            | Self::Discovery(_)
            | Self::Isns(_)
            | Self::Gateway(_)
            | Self::Session(_) => Subject::Role(ServiceRole::San),
            Self::User(_)
            | Self::Token(_)
            | Self::Directory(_)
            | Self::Alert(_)
            | Self::Outgoing(_)
            | Self::Certificate(_)
            | Self::Health(_)
            | Self::Capacity
            | Self::Task(_) => Subject::Site,
            _ => Subject::Service,
        }
    }
}

/// What a command works with.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) output: Output,
}

/// The command tree with its synonyms.
pub(crate) fn command() -> Command {
    synonyms::add(Cli::command())
}

/// Whether the matched subcommand defines its own `--json`, which formats its report but not its errors.
fn has_own_json(command: &Command, matches: &ArgMatches) -> bool {
    let Some((name, matches)) = matches.subcommand() else {
        let mut arguments = command.get_arguments();
        return arguments.any(|arg| arg.get_id() == "json" && !arg.is_global_set());
    };
    let subcommand = command.find_subcommand(name);
    subcommand.is_some_and(|subcommand| has_own_json(subcommand, matches))
}

impl Cli {
    /// Parses a command line, including the program name.
    pub(crate) fn from_words(
        words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    ) -> Result<Self, clap::Error> {
        let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
        // Help and errors always come from the whole tree.
        Self::with_tree(partial::tree(&words), &words)
            .or_else(|_| Self::with_tree(command(), &words))
    }

    fn with_tree(mut command: Command, words: &[OsString]) -> Result<Self, clap::Error> {
        let parsed = command.try_get_matches_from_mut(words);
        let matches = parsed.map_err(|error| tips::add(error, words))?;
        let mut cli = Self::from_arg_matches(&matches)?;
        if cli.global.json && !has_own_json(&command, &matches) {
            cli.global.output = Format::Json;
        }
        Ok(cli)
    }

    /// Runs the command.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let output = Output {
            format: self.global.output,
        };
        let change = Change {
            reason: self.global.reason,
            expect: None,
        };
        let on = match self.noun.is_done_here() {
            true => Some(HERE.to_owned()),
            false => self.global.on,
        };
        let is_local = self.global.socket.is_none() && on.is_none();
        let client = match (
            destination::client(on, self.global.socket.as_deref(), self.noun.subject()).await,
            &self.noun,
        ) {
            (Err(failure), Noun::Health(command)) => return command.unknown(failure),
            (client, _) => client?.with_change(change),
        };
        let context = Context { client, output };
        match self.noun {
            Noun::Status => status::run(&context).await,
            Noun::Storage(command) => Box::pin(command.run(&context)).await,
            Noun::Site(command) => Box::pin(command.run(&context, is_local)).await,
            Noun::Health(command) => command.run(&context).await,
            Noun::Capacity => capacity::run(&context).await,
            Noun::Target(command) => command.run(&context).await,
            Noun::Lun(command) => command.run(&context).await,
            Noun::Device(command) => command.run(&context).await,
            Noun::Snapshot(command) => Box::pin(command.run(&context)).await,
            Noun::Backup(command) => Box::pin(command.run(&context)).await,
            Noun::Pool(command) => Box::pin(command.run(&context)).await,
            Noun::Schedule(command) => Box::pin(command.run(&context)).await,
            Noun::Portal(command) => command.run(&context).await,
            Noun::Alert(command) => Box::pin(command.run(&context)).await,
            Noun::Certificate(command) => Box::pin(command.run(&context)).await,
            Noun::Outgoing(command) => Box::pin(command.run(&context)).await,
            Noun::Chap(command) => command.run(&context).await,
            Noun::Initiator(command) => Box::pin(command.run(&context)).await,
            Noun::Disk(command) => Box::pin(command.run(&context)).await,
            Noun::Discovery(command) => command.run(&context).await,
            Noun::Isns(command) => command.run(&context).await,
            Noun::Gateway(command) => Box::pin(command.run(&context)).await,
            Noun::Access(command) => command.run(&context).await,
            Noun::Session(command) => command.run(&context).await,
            Noun::Task(command) => Box::pin(command.run(&context)).await,
            Noun::Cluster(command) => Box::pin(command.run(&context)).await,
            Noun::Vm(command) => Box::pin(command.run(&context)).await,
            Noun::Branch(command) => Box::pin(command.run(&context)).await,
            Noun::User(command) => command.run(&context).await,
            Noun::Directory(command) => Box::pin(command.run(&context)).await,
            Noun::Token(command) => command.run(&context).await,
            Noun::Host(command) => Box::pin(command.run(&context)).await,
            Noun::Settings(command) => command.run(context).await,
            Noun::Apply(apply) => Box::pin(apply.run(&context)).await,
            Noun::Event(command) => command.run(&context).await,
            Noun::Console(console) => Box::pin(console.run(self.global.socket)).await,
            Noun::Completions(completions) => completions.run(),
            Noun::Manual(manual) => manual.run(Self::command()),
            Noun::Bench(measure) => measure.run(output).await,
            Noun::Trace(trace) => trace.run(output).await,
            Noun::Doctor(doctor) => doctor.run(output),
            Noun::SupportBundle(bundle) => Box::pin(bundle.run(&context)).await,
            Noun::Setup(setup) => setup.run(output),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_holds_together() {
        command().debug_assert();
    }

    fn parsed(line: &str) -> Cli {
        let words = std::iter::once("sanctum").chain(line.split_whitespace());
        Cli::from_words(words).unwrap_or_else(|error| panic!("`{line}`: {error}"))
    }

    #[test]
    fn synonyms_resolve_to_the_same_command() {
        for (habit, name) in [
            ("targets ls", "target list"),
            ("target info a", "target show a"),
            ("target rm a", "target delete a"),
            ("target modify a --alias b", "target set a --alias b"),
            ("lun del a 0", "lun remove a 0"),
            (
                "devices new ram a --size 1M",
                "device create ram a --size 1M",
            ),
            ("device grow a 1G", "device resize a 1G"),
            ("config get", "settings show"),
            ("cluster nodes ls", "cluster node list"),
            ("vms ls", "vm list"),
        ] {
            let noun = |line| format!("{:?}", parsed(line).noun);
            assert_eq!(noun(habit), noun(name));
        }
        // `branch get` downloads a file; it is not a synonym of `show`.
        assert!(Cli::from_words(["sanctum", "branch", "info", "http://a/b"]).is_err());
    }

    #[test]
    fn json_is_global_except_where_a_command_has_its_own() {
        for line in [
            "--json status",
            "target list --json",
            "status --output JSON",
        ] {
            assert_eq!(parsed(line).global.output, Format::Json, "{line}");
        }
        for line in [
            "doctor --json",
            "--json doctor",
            "cluster report show 1 --json",
        ] {
            let cli = parsed(line);
            assert_eq!(cli.global.output, Format::Table, "{line}");
            assert!(format!("{:?}", cli.noun).contains("json: true"), "{line}");
        }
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
            "lun create a --size 1G",
            "lun create a --size 1G --initiator iqn.2026-11.a:b --secret-stdin",
            "event list --since yesterday",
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
            assert!(Cli::from_words(words).is_err(), "`{line}` was taken");
        }
    }
}
