//! Disks on which the guest of a virtual machine keeps reservations: QEMU itself logs in to their SAN.
//!
//! The SAN knows who may write (`scsi::epoch`), and has been told before such a disk is started. So a node takes nothing and
//! has nothing to give back: it notes what QEMU needs to log in, for as long as the disk is here. The note and the secret are
//! files in memory that root alone reads; QEMU gets a copy of the secret in its own directory. It opens this
//! disk alone, and that by the name of this machine on this node: a guest that breaks out has no node's, and no other machine's.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, chown};
use std::path::{Path, PathBuf};

use cluster::Place;
use cluster::machine::Machine;
use secrecy::ExposeSecret;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;
use vm::passed::secret_file;

use crate::disk::{Disks, not_ours};
use crate::host::Shared;
use crate::{DiskOrders, Orders, Trouble, limits};

/// Such a disk.
#[derive(Clone, Copy)]
pub(crate) struct Passed<'a> {
    place: &'a Place,
    disk: &'a DiskOrders,
}

/// What is noted of it.
#[derive(Debug, Deserialize, Serialize)]
struct Note {
    /// With the first of the portals.
    login: vm::Passed,
    portals: Vec<SocketAddr>,
}

impl<'a> Passed<'a> {
    /// `None` for what is no disk, or one that the node takes for itself.
    pub(crate) fn of(orders: &'a Orders) -> Option<Self> {
        let disk = orders.disk.as_ref()?;
        let place = &orders.place;
        disk.keeper.as_ref().map(|_| Self { place, disk })
    }

    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        let noted = self.note(&host.disks)?;
        if !host.disks.confirm.still_ours(self.place).await {
            self.forget(&host.disks)?;
            return Err(not_ours(self.place));
        }
        host.records
            .add(self.place, |record| record.device = Some(noted))
    }

    /// Notes what QEMU needs, and gives the note's path. It may log in and read; that it writes is the SAN's affair.
    pub(crate) fn note(self, disks: &Disks) -> Result<PathBuf, Trouble> {
        let disk = &self.disk.disk;
        let portal = disk.portals.first().copied();
        let portal = portal.ok_or_else(|| {
            Trouble::Senseless(format!("{} does not say where its SAN is", self.place))
        })?;
        let note = Note {
            login: vm::Passed {
                portal,
                target: disk.target.clone(),
                lun: disk.lun,
                initiator: self.disk.initiator.clone(),
                user: disk.guests.as_ref().map(|account| account.user.clone()),
            },
            portals: disk.portals.clone(),
        };
        let path = self.path(disks);
        let written = || {
            if let Some(directory) = path.parent() {
                let mut all = DirBuilder::new();
                all.recursive(true).mode(0o700).create(directory)?;
            }
            let secret = self.disk.chap_secret.as_ref();
            let secret = secret.map_or("", |secret| secret.expose_secret());
            write(&secret_of(&path), secret.as_bytes())?;
            write(&path, &serde_json::to_vec(&note)?)
        };
        written().map_err(Trouble::Record)?;
        Ok(path)
    }

    pub(crate) fn forget(self, disks: &Disks) -> Result<(), Trouble> {
        let path = self.path(disks);
        for path in [secret_of(&path), path] {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Trouble::Record(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// No resource has such a name.
    fn path(self, disks: &Disks) -> PathBuf {
        let Place {
            role,
            resource,
            epoch,
        } = self.place;
        disks
            .directory
            .join(role)
            .join(format!("{resource}~{epoch}"))
    }
}

fn secret_of(note: &Path) -> PathBuf {
    note.with_added_extension("secret")
}

/// Makes a file of root's anew.
fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new();
    let mut file = file.write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(bytes)
}

/// What the QEMU of a machine is told of its disks of this kind, by their numbers. Their secrets go into its directory.
pub(crate) async fn lend(
    host: &Shared,
    place: &Place,
    machine: &Machine,
    directory: &Path,
) -> Result<BTreeMap<u8, vm::Passed>, Trouble> {
    let mut all = BTreeMap::new();
    for drive in machine.drives.iter().filter(|one| one.reservations) {
        let noted = host.records.device(place, &drive.on)?;
        let secret = directory.join(secret_file(drive.number));
        all.insert(drive.number, login(&noted, &secret).await?);
    }
    Ok(all)
}

/// Where the QEMU of a machine logs in to its disks of this kind.
pub(crate) fn portals(
    host: &Shared,
    place: &Place,
    machine: &Machine,
) -> Result<Vec<SocketAddr>, Trouble> {
    let mut all = Vec::new();
    for drive in machine.drives.iter().filter(|one| one.reservations) {
        let noted = host.records.device(place, &drive.on)?;
        all.extend(read(&noted).map_err(Trouble::Record)?.portals);
    }
    Ok(all)
}

fn read(note: &Path) -> io::Result<Note> {
    Ok(serde_json::from_slice(&fs::read(note)?)?)
}

/// How one of them is logged in to; the secret goes into a file that belongs to whoever has the directory.
async fn login(note: &Path, secret: &Path) -> Result<vm::Passed, Trouble> {
    let lent = || {
        let noted = read(note)?;
        write(secret, &fs::read(secret_of(note))?)?;
        let owner = fs::metadata(secret.parent().unwrap_or_else(|| Path::new(".")))?;
        chown(secret, Some(owner.uid()), Some(owner.gid()))?;
        Ok(noted)
    };
    let Note { mut login, portals } = lent().map_err(Trouble::Record)?;
    for portal in portals {
        // QEMU knows one portal, and keeps to it.
        let tried = timeout(limits::CONNECT_TIME, TcpStream::connect(portal)).await;
        if matches!(tried, Ok(Ok(_))) {
            login.portal = portal;
            break;
        }
    }
    Ok(login)
}
