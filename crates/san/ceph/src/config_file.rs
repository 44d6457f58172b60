//! Reads ceph.conf. librados aborts the process on a byte outside ASCII, and needs a final newline.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::{MemfdFlags, memfd_create};
use zeroize::Zeroizing;

use crate::limits::CONFIG_BYTES_MAX;
use crate::sys::Cluster;

/// Gives librados the file, or a cleaned copy of it.
/// `keyring_user` is the user whose key comes from a keyring, if any.
pub(crate) fn load(cluster: &Cluster, path: &Path, keyring_user: Option<&str>) -> io::Result<()> {
    let bytes = read(path)?;
    let mut clean = Zeroizing::new(String::new());
    for (number, mut line) in (1..).zip(
        user_text::decode(&bytes)
            .unwrap_or_else(|_| String::from_utf8_lossy(&bytes))
            .lines(),
    ) {
        if !line.is_ascii() {
            line = user_text::trim(line.split(['#', ';']).next().unwrap_or_default());
        }
        if !line.is_ascii() {
            return Err(io::Error::other(format!(
                "line {number} has a character that is not ASCII"
            )));
        }
        clean.extend([line, "\n"]);
    }
    match keyring_user {
        Some(user) => check_keyrings(cluster, &clean, user)?,
        None => cluster
            .set("keyring", b"/dev/null")
            .map_err(io::Error::from_raw_os_error)?,
    }
    // librados takes the cluster's name from the file's name, so the original is preferred.
    let loaded = if clean.as_bytes() == *bytes {
        cluster.read_configuration(path)
    } else {
        let mut copy = File::from(memfd_create("ceph.conf", MemfdFlags::CLOEXEC)?);
        copy.write_all(clean.as_bytes())?;
        cluster.read_configuration(Path::new(&format!("/proc/self/fd/{}", copy.as_raw_fd())))
    };
    loaded.map_err(|errno| match errno {
        libc::EINVAL => io::Error::other("it has a syntax error"),
        _ => io::Error::from_raw_os_error(errno),
    })
}

/// Checks the keyrings that the configuration names, which librados parses as soon as it has the file.
fn check_keyrings(cluster: &Cluster, conf: &str, user: &str) -> io::Result<()> {
    let mut paths = cluster.get("keyring").unwrap_or_default();
    for (key, value) in conf.lines().filter_map(|line| line.split_once('=')) {
        if key.trim() == "keyring" {
            paths.extend([",", value.trim()]);
        }
    }
    let paths = paths
        .replace("$cluster", "ceph")
        .replace("$name", "client.$id")
        .replace("$id", user);
    match paths
        .split([',', ';', ' '])
        .find(|path| read(Path::new(path)).is_ok_and(|bytes| !bytes.is_ascii()))
    {
        Some(path) => Err(io::Error::other(format!(
            "its keyring {path} is not ASCII text; pass it with --keyring"
        ))),
        None => Ok(()),
    }
}

fn read(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let metadata = path.metadata()?;
    if !metadata.is_file() || metadata.len() > CONFIG_BYTES_MAX {
        return Err(io::Error::other(format!(
            "it is not a regular file of at most {CONFIG_BYTES_MAX} bytes"
        )));
    }
    let mut bytes = Zeroizing::new(Vec::new());
    File::open(path)?
        .take(CONFIG_BYTES_MAX)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}
