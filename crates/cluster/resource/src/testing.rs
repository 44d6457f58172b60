//! What the tests of several modules need.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use cluster::Place;
use cluster::model::{Epoch, Kind};
use net::Net;
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;

use crate::{Confirm, Host, Options, Orders};

/// A resource of some role.
pub(crate) fn place(resource: &str) -> Place {
    Place {
        role: "files".to_owned(),
        resource: resource.to_owned(),
        epoch: Epoch(7),
    }
}

pub(crate) fn orders(resource: &str, kind: Kind) -> Orders {
    Orders {
        make: None,
        since: 0,
        disks: std::collections::BTreeMap::new(),
        place: place(resource),
        kind,
        patience: Duration::from_secs(20),
        node: "one".to_owned(),
        nodes: vec!["one".to_owned(), "two".to_owned()],
        disk: None,
        secret: None,
    }
}

struct Always;

impl Confirm for Always {
    fn still_ours<'a>(
        &'a self,
        _place: &'a Place,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>> {
        Box::pin(async { true })
    }

    fn is_whole<'a>(&'a self, place: &'a Place) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>> {
        self.still_ours(place)
    }
}

/// A host in a directory that goes with the test.
pub(crate) struct World {
    pub(crate) dir: TempDir,
    pub(crate) host: Host,
}

impl World {
    pub(crate) fn new() -> Self {
        // Not below /tmp: everybody writes there, so nothing there may run or be mounted at.
        let place = if is_root() {
            Path::new("/run")
        } else {
            Path::new("/tmp")
        };
        let dir = tempfile::Builder::new()
            .prefix("sanctum-test-")
            .tempdir_in(place)
            .unwrap();
        let host = open(dir.path());
        Self { dir, host }
    }

    /// The service is started again.
    pub(crate) fn again(&mut self) {
        self.host = open(self.dir.path());
    }

    /// A disk of the role that is there, whoever has brought it.
    pub(crate) fn has_disk(&self, resource: &str, device: &Path) {
        let kind = Kind::Disk {
            disk: resource.to_owned(),
        };
        let records = &self.host.0.records;
        records.begin(&orders(resource, kind)).unwrap();
        let device = device.to_owned();
        records
            .add(&place(resource), |record| record.device = Some(device))
            .unwrap();
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if let Some(own) = self.host.0.families.cgroup() {
            // A test that fails may have left something in it.
            let _ = std::fs::remove_dir(own);
        }
    }
}

fn open(directory: &Path) -> Host {
    let options = Options {
        directory: directory.join("resources"),
        net: Net::open().unwrap(),
        confirm: Arc::new(Always),
        program: PathBuf::from("/bin/false"),
    };
    Host::open(options).unwrap()
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Runs a tool that has to succeed; what it says.
pub(crate) fn run(words: &str) -> String {
    let mut words = words.split_whitespace();
    let mut command = Command::new(words.next().unwrap());
    let done = command.args(words).output().unwrap();
    assert!(done.status.success(), "{command:?}: {done:?}");
    String::from_utf8(done.stdout).unwrap().trim().to_owned()
}

/// A network for this test's thread and what it starts, with 10.9.0.1 on `eth0`; whether there is one.
pub(crate) fn own_network() -> bool {
    if !is_root() {
        eprintln!("skipped: a network of one's own needs root");
        return false;
    }
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    for step in [
        "link set lo up",
        "link add eth0 type veth peer name peer",
        "link set peer up",
        "link set eth0 up",
        "address add 10.9.0.1/24 dev eth0",
    ] {
        run(&format!("ip {step}"));
    }
    true
}
