//! Who listens at an address of this host. Any user can take a port that is free, so a program that tells a service its
//! secrets by one has to know whose it is.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;

use procfs::FromBufReadSI as _;
use procfs::net::{TcpNetEntries, TcpNetEntry};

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
    // As in the kernel, a socket with the exact address wins over a wildcard, and IPv4 over IPv6.
    let mut wildcard = None;
    // A host without IPv6 has no second table.
    let ipv6 = listening("/proc/self/net/tcp6").into_iter().flatten();
    for entry in listening("/proc/self/net/tcp")?.chain(ipv6) {
        let entry = entry?;
        if entry.local_address.port() != address.port() {
            continue;
        }
        let ip = entry.local_address.ip().to_canonical();
        let listener = Listener {
            user: entry.uid,
            socket: entry.inode,
        };
        if ip == address.ip().to_canonical() {
            return Ok(Some(listener));
        }
        if ip.is_unspecified() {
            wildcard.get_or_insert(listener);
        }
    }
    Ok(wildcard)
}

/// The listening sockets of a table, which come first in it. They are read on demand: each read past them makes the
/// kernel scan its whole hash table of connections, which takes milliseconds.
fn listening(table: &str) -> io::Result<impl Iterator<Item = io::Result<TcpNetEntry>>> {
    let lines = BufReader::new(File::open(table)?).lines();
    // Column 4 is the state: `st` in the header, `0A` for a listening socket.
    let has_state = |line: &io::Result<String>, state: &str| matches!(line, Ok(line) if line.split_whitespace().nth(3) == Some(state));
    Ok(lines
        .skip_while(move |line| has_state(line, "st"))
        .take_while(move |line| line.is_err() || has_state(line, "0A"))
        .map(|line| parse(&line?)))
}

fn parse(line: &str) -> io::Result<TcpNetEntry> {
    // The parser skips a header line.
    let table = format!("\n{line}");
    let parsed = TcpNetEntries::from_buf_read(table.as_bytes(), procfs::current_system_info());
    let entry = parsed.map_err(io::Error::other)?.0.pop();
    entry.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_exact_ipv6_address_wins_over_an_ipv4_wildcard() {
        let Ok(exact) = TcpListener::bind("[::1]:0") else {
            println!("skipped: this host has no IPv6");
            return;
        };
        let address = exact.local_addr().unwrap();
        let found = at(address).unwrap().unwrap();
        // If this fails, another program has the IPv4 port, and the answer must not change either.
        let _wildcard = TcpListener::bind(("0.0.0.0", address.port()));
        assert_eq!(at(address).unwrap(), Some(found));
    }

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
