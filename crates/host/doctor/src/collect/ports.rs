//! Who listens at our ports.

use std::collections::HashMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::collect::Roots;
use crate::facts::{Fact, Listener, Port};
use crate::limits;

const LISTEN: &str = "0A";

pub(super) fn look(roots: &Roots, ports: &[u16]) -> Vec<Port> {
    let tables = [("/proc/net/tcp", false), ("/proc/net/tcp6", true)]
        .map(|(path, six)| roots.text(path).map(|text| listening(&text, six)));
    let [four, six] = tables;
    let sockets = four.map(|mut four| {
        four.extend(six.unwrap_or_default());
        four
    });
    let one = |port: &u16| {
        let listener = sockets.clone().map(|sockets| {
            let socket = sockets.into_iter().find(|socket| socket.port == *port)?;
            Some(named(roots, &socket))
        });
        Port {
            port: *port,
            listener: Fact::from("/proc/net/tcp, /proc/net/tcp6", listener),
        }
    };
    ports.iter().map(one).collect()
}

#[derive(Clone, Debug)]
struct Socket {
    address: IpAddr,
    port: u16,
    inode: u64,
}

fn listening(text: &str, six: bool) -> Vec<Socket> {
    text.lines()
        .skip(1)
        .filter_map(|line| socket(line, six))
        .collect()
}

fn socket(line: &str, six: bool) -> Option<Socket> {
    let words: Vec<&str> = line.split_whitespace().collect();
    if *words.get(3)? != LISTEN {
        return None;
    }
    let (address, port) = words.get(1)?.split_once(':')?;
    Some(Socket {
        address: if six {
            six_of(address)?
        } else {
            four_of(address)?
        },
        port: u16::from_str_radix(port, 16).ok()?,
        inode: words.get(9)?.parse().ok()?,
    })
}

/// The kernel prints each 32-bit word of an address as a number of the host's own byte order.
#[expect(clippy::host_endian_bytes, reason = "the kernel prints in host order")]
fn word(text: &str) -> Option<[u8; 4]> {
    u32::from_str_radix(text, 16).ok().map(u32::to_ne_bytes)
}

fn four_of(text: &str) -> Option<IpAddr> {
    Some(IpAddr::from(Ipv4Addr::from(word(text)?)))
}

fn six_of(text: &str) -> Option<IpAddr> {
    let mut bytes = [0u8; 16];
    for (number, place) in bytes.as_chunks_mut::<4>().0.iter_mut().enumerate() {
        place.copy_from_slice(&word(text.get(number * 8..number * 8 + 8)?)?);
    }
    Some(IpAddr::from(Ipv6Addr::from(bytes)))
}

fn named(roots: &Roots, socket: &Socket) -> Listener {
    let pid = owners(roots).get(&socket.inode).copied();
    let program = pid.and_then(|pid| roots.text(&format!("/proc/{pid}/comm")).ok());
    Listener {
        address: socket.address,
        program,
        pid,
    }
}

/// Processes by the inodes of their sockets, of as many processes as we may look into.
fn owners(roots: &Roots) -> HashMap<u64, u32> {
    let mut found = HashMap::new();
    let entries = fs::read_dir(roots.path("/proc"))
        .into_iter()
        .flatten()
        .flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    for pid in pids.take(limits::PROCESSES_MAX) {
        let path = roots.path(&format!("/proc/{pid}/fd"));
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            let link = fs::read_link(entry.path()).unwrap_or_default();
            let link = link.to_string_lossy();
            let inode = link
                .strip_prefix("socket:[")
                .and_then(|rest| rest.strip_suffix(']'));
            if let Some(inode) = inode.and_then(|text| text.parse().ok()) {
                found.insert(inode, pid);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n";

    #[test]
    fn listeners_are_found_with_their_program() {
        let place = tempfile::tempdir().unwrap();
        let net = place.path().join("proc/net");
        std::fs::create_dir_all(&net).unwrap();
        let port = "0100007F:0CBC 00000000:0000";
        let line = format!(
            "   0: {port} 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1\n"
        );
        std::fs::write(net.join("tcp"), format!("{HEAD}{line}")).unwrap();
        let fds = place.path().join("proc/77/fd");
        std::fs::create_dir_all(&fds).unwrap();
        std::os::unix::fs::symlink("socket:[4711]", fds.join("3")).unwrap();
        std::fs::write(place.path().join("proc/77/comm"), "sanctumd\n").unwrap();
        let found = look(&Roots::at(place.path()), &[3260, 3261]);
        let listener = found[0].listener.get().unwrap().clone().unwrap();
        assert_eq!(listener.pid, Some(77));
        assert_eq!(listener.program.as_deref(), Some("sanctumd"));
        assert_eq!(found[1].listener.get(), Some(&None));
    }

    #[test]
    fn the_live_kernel_is_read() {
        let listener = std::net::TcpListener::bind("[::1]:0")
            .or_else(|_| std::net::TcpListener::bind("127.0.0.1:0"));
        let listener = listener.unwrap();
        let address = listener.local_addr().unwrap();
        let found = look(&Roots::default(), &[address.port()]);
        let seen = found[0].listener.get().unwrap().clone().unwrap();
        assert_eq!(
            (seen.address, seen.pid),
            (address.ip(), Some(std::process::id()))
        );
    }
}
