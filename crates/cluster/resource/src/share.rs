//! Folders that clients reach over SMB, served by Debian's Samba.
//!
//! Each role has a server of its own, for all its shares, that listens at the role's addresses alone. What
//! it has to know on the next node, too (users with their passwords, its own identity), lies in a folder
//! `.samba` on the shares' file system; everything else goes with the boot.
//!
//! Whoever signs in acts as one and the same user of the system, so files look alike on all nodes, whose
//! numbers for users may differ. Users are made on each node (`useradd --system anna`), and get a password
//! once, where the role runs: `smbpasswd -c /run/…/samba/ROLE/smb.conf -a anna`.

use std::fs::{self, DirBuilder};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use cluster::Place;
use cluster::model::Kind;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::family::Family;
use crate::host::Shared;
use crate::records::Record;
use crate::tool::{self, Tool};
use crate::{Trouble, limits, program};

const PACKAGE: &str = "samba";
const PORT: u16 = 445;

/// Debian's `nobody`: the same number on each host.
const NOBODY: u32 = 65534;

/// Files in a server's directory: what Samba reads is made of a head and a part for each share.
const CONFIG: &str = "smb.conf";
const HEAD: &str = "head";
const PART: &str = "share";

/// A share of a role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Share<'a> {
    pub(crate) place: &'a Place,
    pub(crate) name: &'a str,
    pub(crate) path: &'a Path,
    pub(crate) users: &'a [String],
}

impl Share<'_> {
    /// Serves it, by the role's server where that runs already.
    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        let part = self.part()?;
        for user in self.users {
            let known = Tool::new("getent", "libc-bin")?.args(["passwd", user]);
            if !known.status(limits::LOOK_TIME).await?.status.success() {
                return Err(Trouble::NoUser(user.clone()));
            }
        }
        let records = host.records.of_role(self.place);
        let listens = addresses(&records);
        if listens.is_empty() {
            return Err(Trouble::NotHere("an IP address of the role".to_owned()));
        }
        let kept = kept(&records, self.path)?;
        let turn = host.shares.lock().await;
        let server = Server::of(host, self.place);
        let head = head(&server.directory, &self.place.role, &listens, &kept);
        let written = self
            .make()
            .and_then(|()| server.add(self.place, &head, &part));
        written.map_err(Trouble::Record)?;
        if server.family.is_alive() {
            server.family.reload();
        } else {
            server.family.kill().await?;
            server.start(host, self.place)?;
        }
        drop(turn);
        host.watch(self.place);
        // Whoever asked for this bounds it.
        while !answers(&listens).await {
            program::alive(host, self.place)?;
            sleep(limits::STEP).await;
        }
        Ok(())
    }

    /// Serves it no more. The server ends with its last share.
    pub(crate) async fn stop(self, host: &Shared, by_force: bool) -> Result<(), Trouble> {
        let _turn = host.shares.lock().await;
        let server = Server::of(host, self.place);
        let left = server.remove(self.place).map_err(Trouble::Record)?;
        if left > 0 && server.family.is_alive() {
            server.family.reload();
            let close = Tool::new("smbcontrol", PACKAGE)?
                .arg("--configfile")
                .arg(server.config());
            let close = close.args(["smbd", "close-share", self.name]);
            if close.run(limits::KILL_TIME).await.is_ok() {
                return Ok(());
            }
        }
        match by_force {
            true => server.family.kill().await,
            false => server.family.stop().await,
        }
    }

    /// Whether it is served.
    pub(crate) async fn look(self, host: &Shared, thorough: bool) -> Result<(), Trouble> {
        program::alive(host, self.place)?;
        let listens = addresses(&host.records.of_role(self.place));
        if thorough && !answers(&listens).await {
            let said = "the SMB server does not accept connections".to_owned();
            return Err(Trouble::Gone { said });
        }
        Ok(())
    }

    /// Its part of the configuration.
    fn part(self) -> Result<String, Trouble> {
        let plain = |text: &str| {
            text.chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.$".contains(c))
        };
        let words = std::iter::once(self.name).chain(self.users.iter().map(String::as_str));
        if let Some(word) = words
            .into_iter()
            .find(|word| !plain(word) || word.is_empty())
        {
            let why =
                format!("invalid share or user name {word:?}: use letters, digits and - _ . $");
            return Err(Trouble::Senseless(why));
        }
        let path = self
            .path
            .to_str()
            .filter(|path| !path.contains(['%', '"', '\n', '\r']));
        let path = path.ok_or_else(|| {
            let path = self.path.display();
            Trouble::Senseless(format!(
                "Samba cannot share {path}: use a path without percent signs, quotes or line breaks"
            ))
        })?;
        let writers = match self.users {
            [] => "read only = no".to_owned(),
            some => format!("read only = yes\n    write list = {}", some.join(" ")),
        };
        let name = self.name;
        Ok(format!(
            "[{name}]\n    path = {path}\n    {writers}\n    force user = nobody\n    veto files = /{KEPT}/lost+found/\n"
        ))
    }

    /// Creates the folder if it is missing. Clients get write access to a new folder, and to the root of an empty
    /// file system.
    fn make(self) -> io::Result<()> {
        if let Ok(folder) = fs::metadata(self.path) {
            let is_ours = |entry: io::Result<fs::DirEntry>| {
                entry.is_ok_and(|entry| {
                    entry.file_name() == KEPT || entry.file_name() == "lost+found"
                })
            };
            let is_root = self.path.join(KEPT).is_dir();
            if is_root
                && (folder.uid(), folder.gid()) == (0, 0)
                && fs::read_dir(self.path)?.all(is_ours)
            {
                // The sticky bit protects the server's own folder.
                chown(self.path, None, Some(NOBODY))?;
                fs::set_permissions(self.path, fs::Permissions::from_mode(0o1775))?;
            }
            return Ok(());
        }
        fs::create_dir_all(self.path)?;
        chown(self.path, Some(NOBODY), None)
    }
}

/// The file server of a role.
struct Server {
    directory: PathBuf,
    family: Family,
}

impl Server {
    fn of(host: &Shared, place: &Place) -> Self {
        Self {
            directory: host.directory.join("samba").join(&place.role),
            family: host.family(place),
        }
    }

    fn config(&self) -> PathBuf {
        self.directory.join(CONFIG)
    }

    fn part(&self, place: &Place) -> PathBuf {
        self.directory
            .join(&place.resource)
            .with_added_extension(PART)
    }

    fn start(&self, host: &Shared, place: &Place) -> Result<(), Trouble> {
        let smbd = tool::find("smbd", PACKAGE)?;
        let mut command = self.family.command(&smbd);
        command.args([
            "--foreground",
            "--no-process-group",
            "--debug-stdout",
            "--configfile",
        ]);
        command.arg(self.config());
        self.family.start(command, &host.log(place))
    }

    fn add(&self, place: &Place, head: &str, part: &str) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        fs::write(self.directory.join(HEAD), head)?;
        fs::write(self.part(place), part)?;
        self.configure().map(drop)
    }

    fn remove(&self, place: &Place) -> io::Result<usize> {
        match fs::remove_file(self.part(place)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ if !self.directory.exists() => Ok(0),
            _ => self.configure(),
        }
    }

    /// Puts the configuration together; how many shares it has.
    fn configure(&self) -> io::Result<usize> {
        let mut text = fs::read_to_string(self.directory.join(HEAD))?;
        let mut shares = 0;
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|end| end == PART) {
                text += &fs::read_to_string(path)?;
                shares += 1;
            }
        }
        fs::write(self.config(), text)?;
        Ok(shares)
    }
}

/// A folder on the shares' file system for what the next node has to know, too.
const KEPT: &str = ".samba";

/// Where that is. All shares of a role have one server, so they lie on one file system.
fn kept(records: &[Record], path: &Path) -> Result<PathBuf, Trouble> {
    let mounts = || {
        records
            .iter()
            .filter_map(|record| match &record.orders.kind {
                Kind::FileSystem { mount, .. } => Some(mount),
                _ => None,
            })
    };
    let below = |path: &Path| {
        let around = mounts().filter(|mount| path.starts_with(mount));
        around.max_by_key(|mount| mount.components().count())
    };
    let mount = below(path).ok_or_else(|| {
        let why = format!(
            "cannot share {}: it is not on a file system of this role",
            path.display()
        );
        Trouble::Senseless(why)
    })?;
    let elsewhere = records.iter().any(|record| match &record.orders.kind {
        Kind::Share { path, .. } => below(path).is_some_and(|other| other != mount),
        _ => false,
    });
    if elsewhere {
        let why = "all shares of a role must be on the same file system: create a separate role for the other shares";
        return Err(Trouble::Senseless(why.to_owned()));
    }
    let kept = mount.join(KEPT);
    let made = DirBuilder::new().recursive(true).mode(0o700).create(&kept);
    made.map_err(Trouble::Record)?;
    Ok(kept)
}

/// The configuration without its shares.
fn head(directory: &Path, role: &str, listens: &[IpAddr], kept: &Path) -> String {
    // Its identity hangs on this name, so it is the same on all nodes. It has at most 15 characters.
    let name: String = role
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
        .take(15)
        .collect();
    let listens: Vec<String> = listens.iter().map(IpAddr::to_string).collect();
    let (kept, own) = (kept.display(), directory.display());
    format!(
        "# Generated for role {role}; overwritten when the role starts.\n\
         [global]\n    \
         server role = standalone server\n    \
         netbios name = {name}\n    \
         disable netbios = yes\n    \
         smb ports = {PORT}\n    \
         interfaces = {}\n    \
         bind interfaces only = yes\n    \
         private dir = {kept}\n    \
         state directory = {kept}\n    \
         lock directory = {own}\n    \
         cache directory = {own}\n    \
         pid directory = {own}\n    \
         ncalrpc dir = {own}/ncalrpc\n    \
         load printers = no\n    \
         disable spoolss = yes\n    \
         # Files belong to `nobody`, whom Samba refuses what it refuses guests, unless those are another.\n    \
         guest account = daemon\n",
        listens.join(" ")
    )
}

fn addresses(records: &[Record]) -> Vec<IpAddr> {
    let address = |record: &Record| match record.orders.kind {
        Kind::Address { address, .. } => Some(address),
        _ => None,
    };
    records.iter().filter_map(address).collect()
}

/// Whether a file server takes connections at all its addresses.
async fn answers(listens: &[IpAddr]) -> bool {
    for address in listens {
        let connect = TcpStream::connect(SocketAddr::new(*address, PORT));
        if !matches!(timeout(limits::CONNECT_TIME, connect).await, Ok(Ok(_))) {
            return false;
        }
    }
    true
}
