//! Stored iSCSI login parameters for disks that QEMU logs in to itself.
//!
//! The parameters and the CHAP secret are two files that only root can read. QEMU gets a copy of the secret in its own
//! directory.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, chown};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits;
use crate::passed::Passed;

/// The login parameters of one disk.
#[derive(Debug, Deserialize, Serialize)]
pub struct StoredLogin {
    /// The parameters, with the first portal.
    pub login: Passed,
    /// All portals of the target.
    pub portals: Vec<SocketAddr>,
}

impl StoredLogin {
    /// Writes the parameters to `path` and the secret next to it. Creates the directory if necessary.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn save(&self, path: &Path, secret: &str) -> io::Result<()> {
        if let Some(directory) = path.parent() {
            let mut builder = DirBuilder::new();
            builder.recursive(true).mode(0o700).create(directory)?;
        }
        write_private(&secret_path(path), secret.as_bytes())?;
        write_private(path, &serde_json::to_vec(self)?)
    }

    /// Reads the parameters.
    ///
    /// # Errors
    /// The file is missing or damaged.
    pub fn load(path: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(path)?)?)
    }
}

/// Removes the parameters and the secret, if they exist.
///
/// # Errors
/// A file cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    remove_if_present(&secret_path(path))?;
    remove_if_present(path)
}

/// Copies the secret to `secret_copy`, for the owner of that directory. Returns the parameters with the single portal
/// that QEMU uses: `relay`, or else the first reachable portal.
///
/// # Errors
/// A file cannot be read or written.
#[boxed::future]
pub async fn prepare(
    path: &Path,
    secret_copy: &Path,
    relay: Option<SocketAddr>,
) -> io::Result<Passed> {
    let StoredLogin { mut login, portals } = StoredLogin::load(path)?;
    write_private(secret_copy, &fs::read(secret_path(path))?)?;
    let owner = fs::metadata(secret_copy.parent().unwrap_or_else(|| Path::new(".")))?;
    chown(secret_copy, Some(owner.uid()), Some(owner.gid()))?;
    if let Some(portal) = relay {
        return Ok(Passed { portal, ..login });
    }
    for portal in portals {
        let connected = timeout(limits::CONNECT_TIME, TcpStream::connect(portal)).await;
        if matches!(connected, Ok(Ok(_))) {
            login.portal = portal;
            break;
        }
    }
    Ok(login)
}

fn secret_path(path: &Path) -> PathBuf {
    path.with_added_extension("secret")
}

/// Writes a new file with mode 0600. An existing file or link is removed first.
fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    remove_if_present(path)?;
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    options.open(path)?.write_all(bytes)
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
