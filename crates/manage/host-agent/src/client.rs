//! The requests to the agent. A connection carries one request and its response, as JSON.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use api::host_setup::{HostMount, HostMounts, HostNetwork, LinkChange, NewMount};
use api::view::ServiceRole;
use api::{Result, problem};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::limits;

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Request {
    Network,
    Change(LinkChange),
    Confirm(u64),
    Undo(u64),
    Mounts,
    Mount(NewMount),
    Unmount(String),
    GiveDirectory(PathBuf),
    Storage(Value),
    Doctor { role: ServiceRole, fix: bool },
}

/// A client of the agent. Its methods block.
#[derive(Clone, Debug)]
pub struct Agent(PathBuf);

impl Agent {
    /// The agent beside the service with this management socket. So a service that was started by hand does not reach
    /// the agent of the packages.
    pub fn beside(socket: &Path) -> Self {
        let directory = socket.parent().unwrap_or(socket);
        Self(directory.with_file_name("host").join("agent.sock"))
    }

    fn ask<T: serde::de::DeserializeOwned>(&self, request: &Request) -> Result<T> {
        serde_json::from_value(self.exchange(request)?).map_err(|error| {
            problem!(
                Internal,
                "cannot decode the response of the host agent: {error}"
            )
            .next("run `systemctl restart sanctum-host`")
        })
    }

    fn exchange(&self, request: &Request) -> Result<Value> {
        let mut socket = UnixStream::connect(&self.0).map_err(|_| {
            problem!(Refused, "the host agent is not running")
                .next("on that host, run `systemctl enable --now sanctum-host`")
        })?;
        let mut exchange = || -> io::Result<Result<Value>> {
            socket.set_read_timeout(
                (!matches!(request, Request::Mount(_))).then_some(limits::RESPONSE_TIME),
            )?;
            socket.write_all(&serde_json::to_vec(request)?)?;
            socket.shutdown(Shutdown::Write)?;
            let mut response = Vec::new();
            socket.read_to_end(&mut response)?;
            Ok(serde_json::from_slice(&response)?)
        };
        exchange().map_err(|error| {
            problem!(TimedOut, "the host agent did not respond: {error}")
                .next("see `journalctl -u sanctum-host`, and check the result before you try again")
        })?
    }

    /// The interfaces and the pending change.
    pub fn network(&self) -> Result<HostNetwork> {
        self.ask(&Request::Network)
    }

    /// Applies a change, which then awaits its confirmation.
    pub fn change(&self, change: LinkChange) -> Result<HostNetwork> {
        self.ask(&Request::Change(change))
    }

    /// Keeps the pending change.
    pub fn confirm(&self, id: u64) -> Result<HostNetwork> {
        self.ask(&Request::Confirm(id))
    }

    /// Undoes the pending change.
    pub fn undo(&self, id: u64) -> Result<HostNetwork> {
        self.ask(&Request::Undo(id))
    }

    /// The mounts and the unused disks.
    pub fn mounts(&self) -> Result<HostMounts> {
        self.ask(&Request::Mounts)
    }

    /// Mounts a disk or share for the SAN, unless it is already mounted under that name.
    pub fn mount(&self, new: NewMount) -> Result<HostMount> {
        self.ask(&Request::Mount(new))
    }

    /// Unmounts a disk or share, and removes its entry.
    pub fn unmount(&self, name: String) -> Result<()> {
        self.ask(&Request::Unmount(name))
    }

    /// Gives a new or empty directory below `/srv`, `/mnt` or `/media` to the SAN.
    pub fn give_directory(&self, path: PathBuf) -> Result<()> {
        self.ask(&Request::GiveDirectory(path))
    }

    /// Sends a request about the replicated storage.
    pub fn storage(&self, request: Value) -> Result<Value> {
        self.exchange(&Request::Storage(request))
    }

    /// Runs `sanctum doctor`.
    pub fn doctor(&self, role: ServiceRole, fix: bool) -> Result<Value> {
        self.ask(&Request::Doctor { role, fix })
    }
}
