//! The agent's socket, and who may ask for what.

use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::{fs, thread};

use api::view::ServiceRole;
use api::{Result, problem};
use serde_json::{Value, json};

use crate::client::Request;
use crate::mounts::{self, Mounts};
use crate::network::Network;
use crate::{limits, tool};

/// Performs a request about the replicated storage. The flag says whether the client is root.
pub type StorageHandler = dyn Fn(Value, bool) -> Result<Value> + Sync;

/// Undoes a network change that a crash has left unconfirmed, calls `ready`, and serves requests.
///
/// `data_dir` is beside the data directories of the services, whose owners are the clients.
pub fn serve(
    data_dir: &Path,
    socket: &Path,
    ready: impl FnOnce() -> Box<StorageHandler>,
) -> io::Result<()> {
    let lock = fs::File::open(data_dir)?;
    lock.try_lock()
        .map_err(|_| io::Error::other("another host agent is running"))?;
    let network = Network::open(data_dir);
    let _ = fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    fs::set_permissions(socket, fs::Permissions::from_mode(0o666))?;
    let server = Server {
        network,
        mounts: Mounts::new(data_dir),
        data_dir,
        storage: ready(),
    };
    thread::scope(|scope| {
        for _ in 0..limits::WORKERS {
            scope.spawn(|| {
                for connection in listener.incoming() {
                    if let Err(error) =
                        connection.and_then(|connection| server.respond(&connection))
                    {
                        tracing::warn!(%error, "cannot serve a request");
                    }
                }
            });
        }
        server.network.undo_when_due()
    })
}

struct Server<'a> {
    network: Network,
    mounts: Mounts,
    data_dir: &'a Path,
    storage: Box<StorageHandler>,
}

/// What a client may do. Any client may read the network configuration, and run the checks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Rights {
    /// Change the network, and apply the doctor's fixes.
    host: bool,
    mounts: bool,
}

/// The rights of a user, or `None` if it is not a client. `owners` are the users of the SAN, the witness and the branch cache.
fn rights(user: u32, owners: [Option<u32>; 3], has_node: bool) -> Option<Rights> {
    let is_root = user == 0;
    (is_root || owners.contains(&Some(user))).then_some(Rights {
        host: is_root || !has_node,
        mounts: is_root || owners[0] == Some(user),
    })
}

impl Server<'_> {
    /// The user and group of a role that is set up.
    fn owner(&self, role: ServiceRole) -> Option<(u32, u32)> {
        let directory = self.data_dir.with_file_name(role.name());
        let owner = directory.metadata().ok()?;
        directory
            .join("settings")
            .exists()
            .then(|| (owner.uid(), owner.gid()))
    }

    fn respond(&self, mut connection: &UnixStream) -> io::Result<()> {
        let user = rustix::net::sockopt::socket_peercred(connection)?
            .uid
            .as_raw();
        let owners = [ServiceRole::San, ServiceRole::Witness, ServiceRole::Branch]
            .map(|role| Some(self.owner(role)?.0));
        let Some(rights) = rights(user, owners, self.owner(ServiceRole::Node).is_some()) else {
            return Err(io::Error::other(format!(
                "user {user} is not a service of this host"
            )));
        };
        connection.set_read_timeout(Some(limits::TRANSFER_TIME))?;
        connection.set_write_timeout(Some(limits::TRANSFER_TIME))?;
        let mut bytes = Vec::new();
        connection
            .take(limits::REQUEST_BYTES_MAX)
            .read_to_end(&mut bytes)?;
        // The parser's message can quote a password.
        let request = serde_json::from_slice(&bytes)
            .map_err(|_| problem!(InvalidRequest, "the host agent cannot decode the request"));
        let response = request.and_then(|request| self.perform(request, rights, user == 0));
        connection.write_all(&serde_json::to_vec(&response)?)
    }

    fn perform(&self, request: Request, rights: Rights, is_root: bool) -> Result<Value> {
        let san = || {
            self.owner(ServiceRole::San)
                .ok_or_else(|| problem!(Refused, "this host has no SAN"))
        };
        Ok(match request {
            Request::Change(_)
            | Request::Confirm(_)
            | Request::Undo(_)
            | Request::Storage(_)
            | Request::Doctor { fix: true, .. }
                if !rights.host =>
            {
                return Err(problem!(
                    Forbidden,
                    "only the node service of this host may change the host"
                )
                .next("send the request to the node"));
            }
            Request::Mounts
            | Request::Mount(_)
            | Request::Unmount(_)
            | Request::GiveDirectory(_)
                if !rights.mounts =>
            {
                return Err(problem!(Forbidden, "only a SAN uses disks and shares")
                    .next("send the request to a SAN"));
            }
            Request::Storage(request) => (self.storage)(request, is_root)?,
            Request::Network => json!(self.network.view()?),
            Request::Change(change) => json!(self.network.change(&change)?),
            Request::Confirm(id) => json!(self.network.confirm(id)?),
            Request::Undo(id) => json!(self.network.undo(id)?),
            Request::Mounts => json!(mounts::view()?),
            Request::Mount(new) => json!(self.mounts.add(&new, san()?)?),
            Request::Unmount(name) => self.mounts.remove(&name).map(|()| Value::Null)?,
            Request::GiveDirectory(path) => {
                mounts::give_directory(&path, san()?).map(|()| Value::Null)?
            }
            Request::Doctor { role, fix } => doctor(role, fix)?,
        })
    }
}

fn doctor(role: ServiceRole, fix: bool) -> Result<Value> {
    // The doctor has no role for a witness. It needs neither a portal nor disks, like a branch cache.
    let checked = if role == ServiceRole::Witness {
        ServiceRole::Branch
    } else {
        role
    };
    let data_dir = format!("/var/lib/sanctum/{}", role.name());
    let mut arguments = vec![
        "doctor",
        "--role",
        checked.name(),
        "--data-dir",
        &data_dir,
        "--json",
        "--fix",
    ];
    arguments.extend(fix.then_some("--yes"));
    let output = tool::output(tool::command("sanctum", &arguments))?;
    let report = serde_json::Deserializer::from_str(&output.stdout)
        .into_iter::<Value>()
        .next();
    let report = report
        .and_then(Result::ok)
        .filter(|report| report.get("before").is_some());
    report.ok_or_else(|| {
        problem!(
            Refused,
            "cannot check the host: {}{}",
            output.stdout.trim(),
            output.stderr.trim()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unprivileged_services_get_only_what_their_host_needs() {
        let owners = [Some(101), Some(102), None];
        let of = |user, has_node| {
            rights(user, owners, has_node).map(|rights| (rights.host, rights.mounts))
        };
        assert_eq!(of(0, true), Some((true, true)));
        assert_eq!(of(101, true), Some((false, true)));
        assert_eq!(of(101, false), Some((true, true)));
        assert_eq!(of(102, false), Some((true, false)));
        assert_eq!(of(1000, false), None);
    }
}
