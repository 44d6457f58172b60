//! Completes the names of objects by asking the service.

use std::path::PathBuf;

use api::Client;
use api::view::ServiceRole;
use clap::{Arg, Command};
use clap_complete::{ArgValueCandidates, CompletionCandidate};
use user_text::shell;

use crate::failure::Failure;
use crate::hosts::{HERE, Hosts};
use crate::{destination, limits};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Kind {
    Target,
    Device,
    Portal,
    Account,
    Role,
    Vm,
    Node,
    ClusterDisk,
    User,
    Token,
    Alert,
    Schedule,
    Host,
}

impl Kind {
    const fn subject(self) -> destination::Subject {
        match self {
            Self::Target | Self::Device | Self::Portal | Self::Account | Self::Schedule => {
                destination::Subject::Role(ServiceRole::San)
            }
            Self::Role | Self::Vm | Self::Node | Self::ClusterDisk => {
                destination::Subject::Role(ServiceRole::Node)
            }
            Self::User | Self::Token | Self::Alert | Self::Host => destination::Subject::Site,
        }
    }
}

/// The kind of existing object that an argument names, judged by its command and its value name.
fn kind(path: &[String], arg: &Arg) -> Option<Kind> {
    let value = arg.get_value_names()?.first()?.as_str();
    let noun = path.get(1).map_or("", String::as_str);
    let is_san = [
        "target",
        "lun",
        "device",
        "portal",
        "access",
        "chap",
        "discovery",
        "snapshot",
        "schedule",
        "backup",
        "gateway",
    ]
    .contains(&noun);
    let is_cluster = ["cluster", "vm"].contains(&noun);
    let is_new = arg.is_positional() && ["create", "add"].contains(&path.last()?.as_str());
    Some(match (noun, value) {
        (_, "TARGET") if is_san => Kind::Target,
        (_, "DEVICE") if is_san => Kind::Device,
        (_, "PORTAL") if is_san => Kind::Portal,
        (_, "USER") if is_san => Kind::Account,
        _ if is_new => return None,
        (_, "ROLE") if is_cluster => Kind::Role,
        (_, "VM") if is_cluster => Kind::Vm,
        (_, "NODE") if is_cluster => Kind::Node,
        (_, "DISK") if is_cluster => Kind::ClusterDisk,
        ("user", "NAME" | "USER") => Kind::User,
        ("alert", "ALERT") => Kind::Alert,
        ("schedule", "SCHEDULE") => Kind::Schedule,
        ("token", "NAME" | "TOKEN") => Kind::Token,
        ("host", "NAME" | "HOST") | ("", "HOST") | ("apply", "HOST" | "HOSTS") => Kind::Host,
        _ => return None,
    })
}

/// The service that the line being completed addresses.
#[derive(Clone, Debug)]
struct Service {
    on: Option<String>,
    socket: Option<PathBuf>,
}

/// Adds name completion to the arguments of the whole tree. `words` is the line being completed.
pub(super) fn attach(command: Command, words: &[String]) -> Command {
    let option = |flag: &str, variable: &str| {
        let given = words
            .windows(2)
            .find_map(|pair| match pair[0].strip_prefix(flag)? {
                "" => Some(pair[1].as_str()),
                rest => rest.strip_prefix('='),
            });
        given
            .map(str::to_owned)
            .or_else(|| std::env::var(variable).ok())
    };
    let service = Service {
        on: option("--on", "SANCTUM_HOST"),
        socket: option("--socket", "SANCTUM_SOCKET").map(PathBuf::from),
    };
    attach_below(command, &[], &service)
}

fn attach_below(command: Command, parents: &[String], service: &Service) -> Command {
    let path = [parents, &[command.get_name().to_owned()]].concat();
    let command = command.mut_args(|arg| match kind(&path, &arg) {
        Some(kind) => {
            let service = service.clone();
            arg.add(ArgValueCandidates::new(move || service.candidates(kind)))
        }
        None => arg,
    });
    command.mut_subcommands(|below| attach_below(below, &path, service))
}

impl Service {
    /// Names that would need quoting are left out: they come from the service and end up on a command line.
    fn candidates(&self, kind: Kind) -> Vec<CompletionCandidate> {
        let mut names = self.names(kind).unwrap_or_default();
        names.retain(|name| !name.is_empty() && name.chars().all(shell::is_plain));
        names.sort();
        names.dedup();
        names.into_iter().map(CompletionCandidate::new).collect()
    }

    fn names(&self, kind: Kind) -> Option<Vec<String>> {
        if kind == Kind::Host {
            let remote = Hosts::load().ok()?.all.into_keys();
            return Some(remote.chain([HERE.to_owned()]).collect());
        }
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .ok()?;
        let names = runtime.block_on(async {
            let names = async {
                ask(
                    &destination::client(self.on.clone(), self.socket.as_deref(), kind.subject())
                        .await?,
                    kind,
                )
                .await
            };
            tokio::time::timeout(limits::COMPLETION_TIME, Box::pin(names))
                .await
                .ok()?
                .ok()
        });
        // Dropping the runtime would wait for a slow DNS lookup.
        runtime.shutdown_background();
        names
    }
}

async fn ask(client: &Client, kind: Kind) -> Result<Vec<String>, Failure> {
    fn each<T>(objects: Vec<T>, name: impl Fn(T) -> String) -> Vec<String> {
        objects.into_iter().map(name).collect()
    }
    Ok(match kind {
        Kind::Target => {
            let targets = client.targets().await?.into_iter().map(|view| view.target);
            let names = targets.flat_map(|target| {
                let suffix = target
                    .name
                    .rsplit_once(':')
                    .map(|(_, suffix)| suffix.to_owned());
                [Some(target.name), target.alias, suffix]
            });
            names.flatten().collect()
        }
        Kind::Schedule => each(client.schedules().await?, |view| view.schedule.name),
        Kind::Alert => each(client.alerts().await?, |alert| alert.name),
        Kind::Device => each(client.devices().await?, |view| view.device.name),
        Kind::Portal => each(client.portals().await?, |view| view.portal.name),
        Kind::Account => each(client.accounts().await?, |account| account.user),
        Kind::Role => each(client.cluster().await?.roles, |role| role.name),
        Kind::Vm => each(client.machines().await?, |vm| vm.role),
        Kind::Node => each(client.cluster().await?.nodes, |node| node.name),
        Kind::ClusterDisk => each(client.cluster().await?.disks, |disk| disk.name),
        Kind::User => each(client.users().await?, |user| user.name),
        Kind::Token => each(client.tokens().await?, |token| token.name),
        Kind::Host => Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kinds of the arguments of a command.
    fn kinds(line: &str) -> Vec<Kind> {
        let (root, path) = (crate::cli::command(), shell::words(line));
        let command = path[1..]
            .iter()
            .fold(&root, |parent, name| parent.find_subcommand(name).unwrap());
        command
            .get_arguments()
            .filter_map(|arg| kind(&path, arg))
            .collect()
    }

    #[test]
    fn arguments_are_recognized_by_their_value_names() {
        for (line, expected) in [
            ("sanctum", Kind::Host),
            ("sanctum lun add", Kind::Device),
            ("sanctum chap delete", Kind::Account),
            ("sanctum cluster role move", Kind::Role),
            ("sanctum cluster node drain", Kind::Node),
            ("sanctum cluster disk show", Kind::ClusterDisk),
            ("sanctum vm migrate", Kind::Vm),
            ("sanctum vm migrate", Kind::Node),
            ("sanctum vm create", Kind::ClusterDisk),
            ("sanctum user delete", Kind::User),
            ("sanctum token delete", Kind::Token),
            ("sanctum host use", Kind::Host),
        ] {
            assert!(kinds(line).contains(&expected), "{line}: {expected:?}");
        }
        for line in [
            "sanctum chap create",
            "sanctum user create",
            "sanctum disk wipe",
        ] {
            assert!(kinds(line).is_empty(), "{line}");
        }
    }
}
