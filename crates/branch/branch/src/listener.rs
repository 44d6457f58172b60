//! Who listens at an address of this host. Any user can take a port that is free, so a program that tells a service its
//! secrets by one has to know whose it is.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;

use procfs::net::{TcpNetEntries, TcpNetEntry};
use procfs::{FromBufReadSI as _, ProcError};

/// A socket that listens, and its user. No later one has its number while somebody has it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Listener {
    pub(crate) user: u32,
    socket: u64,
}

/// Who takes connections to an address of this host, where there is anybody.
///
/// # Errors
/// The kernel does not tell.
pub(crate) fn at(address: SocketAddr) -> io::Result<Option<Listener>> {
    let mut listening = listening("/proc/self/net/tcp")?;
    // Without IPv6 there is none of these.
    listening.extend(self::listening("/proc/self/net/tcp6").unwrap_or_default());
    listening.retain(|entry| entry.local_address.port() == address.port());
    let ip = |entry: &TcpNetEntry| entry.local_address.ip().to_canonical();
    let same = |entry: &&TcpNetEntry| ip(entry) == address.ip().to_canonical();
    // As the kernel chooses: of one address before of all, and those of IPv4 before those of both.
    let found = listening.iter().find(same);
    let found = found.or_else(|| listening.iter().find(|entry| ip(entry).is_unspecified()));
    Ok(found.map(|entry| Listener {
        user: entry.uid,
        socket: entry.inode,
    }))
}

/// The sockets of a table that listen: they stand before all others.
fn listening(table: &str) -> io::Result<Vec<TcpNetEntry>> {
    let mut text = String::new();
    for (number, line) in BufReader::new(File::open(table)?).lines().enumerate() {
        let line = line?;
        // The first names the columns.
        if number > 0 && line.split_whitespace().nth(3) != Some("0A") {
            break;
        }
        text.push_str(&line);
        text.push('\n');
    }
    let entries = TcpNetEntries::from_buf_read(text.as_bytes(), procfs::current_system_info());
    let entries = entries.map_err(|error| match error {
        ProcError::Io(error, _) => error,
        other => io::Error::other(other),
    })?;
    Ok(entries.0)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn listeners_have_users() {
        let own = rustix::process::geteuid().as_raw();
        for address in ["127.0.0.1:0", "0.0.0.0:0"] {
            let listens = TcpListener::bind(address).unwrap();
            let mut asked = listens.local_addr().unwrap();
            asked.set_ip([127, 0, 0, 1].into());
            let found = at(asked).unwrap().unwrap();
            assert_eq!(found.user, own, "{address}");
            assert_eq!(at(asked).unwrap(), Some(found));
            drop(listens);
            assert_ne!(at(asked).unwrap(), Some(found), "{address}");
        }
    }
}
