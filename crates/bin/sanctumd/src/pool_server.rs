//! Prepares the SAN service of a pool on an array (`cluster::array_pool`). A node starts it as root.

use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use api::{Result, problem};
use changes::data_dir::DataDir;
use changes::errors;
use san_config::Portal;
use settings::{Document, LoadError, Secrets, Store};

use crate::cli::{LOG, PoolServer, Run};

/// The user of the packaged SAN.
const USER: &str = "sanctum-san";
/// The ports of a SAN on a node's host, which firewalls already admit.
const PORTS: [u16; 2] = [3260, 7261];
/// Starts the VM that reads single files from a snapshot or backup.
const FILE_READER: &str = "/run/sanctum/files.sock";

/// Returns the options of the service. As root, this first starts the program again as the SAN's user.
pub(crate) fn prepare(server: &PoolServer) -> Result<Run> {
    let failed = |error| problem!(Refused, "cannot start {}: {error}", server.name);
    if rustix::process::geteuid().is_root() {
        fs::create_dir_all(&server.run_dir).map_err(failed)?;
        if let Err(error) = crate::reclaim::mark() {
            eprintln!("cannot protect the service from memory pressure: {error}");
        }
        let ids = auth::peer::user_ids(USER).filter(|(user, _)| *user != 0);
        let ids = ids.ok_or_else(|| {
            problem!(Refused, "this node has no local user {USER}")
                .next(format!("run `useradd --system {USER}` on every node"))
        })?;
        let Err(error) = become_user(server, ids);
        return Err(failed(error));
    }
    let _ = rustix::thread::set_name(c"sanctumd");
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let addresses = PORTS.map(|port| SocketAddr::new(server.address, port));
    for address in addresses {
        // The service would only keep trying, but the role should fail over.
        TcpListener::bind(address).map_err(|error| {
            problem!(Refused, "cannot listen on {address}: {error}")
                .next("let no other service of this node listen on all addresses with that port")
        })?;
    }
    iscsi_target::provision::set_on_cluster_disk().map_err(|error| tasks::internal(&error))?;
    let data_dir = server.directory.join("san");
    let images = server.directory.join(cluster::array_pool::IMAGES);
    // New settings and keys beside existing images would hide that the old ones are lost.
    if !images.try_exists().map_err(failed)? {
        initialize(&data_dir, &server.name, addresses)?;
    }
    Ok(Run {
        data_dir,
        socket: Some(server.run_dir.join(api::SOCKET_NAME)),
        run_dir: server.run_dir.clone(),
        shards: None,
        ring: None,
        log: LOG.to_owned(),
        alive_file: Some(server.run_dir.join(cluster::array_pool::ALIVE_FILE)),
    })
}

fn become_user(
    server: &PoolServer,
    (user, group): (u32, u32),
) -> io::Result<std::convert::Infallible> {
    // The user's ID can differ between nodes. The top directory is root's until `chown` changes it last, so that any node
    // completes an interrupted change.
    for path in [&server.directory, &server.run_dir] {
        if path.metadata()?.uid() != user {
            std::os::unix::fs::lchown(path, Some(0), None)?;
            let mut chown = Command::new("chown");
            chown.args([
                "--recursive",
                "--no-dereference",
                &format!("{user}:{group}"),
            ]);
            if !chown.arg(path).status()?.success() {
                return Err(io::Error::other(format!(
                    "cannot give {} to {USER}",
                    path.display()
                )));
            }
        }
    }
    rustix::thread::set_no_new_privs(true)?;
    let mut again = Command::new("/proc/self/exe");
    again
        .arg0("sanctumd")
        .args(std::env::args_os().skip(1))
        .uid(user)
        .gid(group);
    if Path::new(FILE_READER).exists() {
        again.env("SANCTUM_FILE_READER", FILE_READER);
    }
    Err(again.env_remove("HOME").current_dir("/").exec())
}

fn initialize(path: &Path, name: &str, [portal, listen]: [SocketAddr; 2]) -> Result<()> {
    let dir = DataDir::make(path)?;
    let _lock = dir.lock()?;
    let store = Store::open(dir.path()).map_err(|error| tasks::internal(&error))?;
    if !matches!(store.load(), Err(LoadError::Absent { .. })) {
        return Ok(());
    }
    let mut document = Document::default();
    name.clone_into(&mut document.service.name);
    document.service.listen = vec![listen];
    document.service.console.clear();
    document.iscsi.portals = vec![Portal::new("portal0", portal)];
    let secrets = Secrets::load(dir.path()).map_err(|error| errors::secrets(&error))?;
    crate::init::commit_first(&dir, &store, document, &secrets)
}
