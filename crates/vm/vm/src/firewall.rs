//! nftables rules that close the node's network to QEMU. This module writes the scripts; the caller runs `nft`.
//!
//! A guest that takes over its QEMU could otherwise reach everything that a program on the node reaches. QEMU needs few
//! connections: to the SANs that it logs in to, and to or from another node during a live migration. The rules allow
//! QEMU's user these TCP connections and nothing else. They match only packets that open or accept a connection, so
//! established connections survive a change of rules. The traffic of the guest's NICs does not pass these rules.
//!
//! One table holds a chain for each VM, so a packet of any other program costs one lookup.

use std::net::SocketAddr;

use crate::limits::MOVE_PORTS;
use crate::user::User;

/// The family and name of the table.
const TABLE: &str = "inet sanctum_machines";

/// The start of the rule that lets QEMU accept connections.
const ACCEPT_RULE: &str = "tcp sport";

/// The live migration traffic that a QEMU is allowed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Migration {
    /// No migration traffic.
    None,
    /// Connections to this destination.
    Outgoing(SocketAddr),
    /// Connections from the source, on the migration ports.
    Incoming,
}

/// A script for `nft -f` that restricts a user to the portals and the migration traffic.
#[must_use]
pub fn restrict(user: User, portals: &[SocketAddr], migration: Migration) -> String {
    let chain = chain(user);
    let connect = |to: &SocketAddr| {
        let family = if to.is_ipv4() { "ip" } else { "ip6" };
        let (address, port) = (to.ip(), to.port());
        format!("{family} daddr {address} tcp dport {port} accept")
    };
    let migration = match migration {
        Migration::None => None,
        Migration::Outgoing(destination) => Some(connect(&destination)),
        Migration::Incoming => {
            let (first, last) = (*MOVE_PORTS.start(), *MOVE_PORTS.end());
            let handshake = "tcp flags & (syn | ack) == (syn | ack) accept";
            Some(format!("{ACCEPT_RULE} {first}-{last} {handshake}"))
        }
    };
    // Only the first packet of each side has SYN: the server's with ACK, the client's without.
    let rules = std::iter::once("tcp flags & syn != syn accept".to_owned())
        .chain(portals.iter().map(connect))
        .chain(migration)
        .chain(["drop".to_owned()]);
    let rules = rules.map(|rule| format!("add rule {TABLE} {chain} {rule}\n"));
    let rules: String = rules.collect();
    format!("{}flush chain {TABLE} {chain}\n{rules}", declare(user))
}

/// A script for `nft -f` that removes a user's rules. It also succeeds if there are none.
#[must_use]
pub fn remove(user: User) -> String {
    let (chain, id) = (chain(user), user.id());
    format!(
        "{}delete element {TABLE} users {{ {id} }}\n\
         flush chain {TABLE} {chain}\n\
         delete chain {TABLE} {chain}\n",
        declare(user)
    )
}

/// The arguments of `nft` that list a user's rules. The command fails if there are none.
#[must_use]
pub fn list_arguments(user: User) -> Vec<String> {
    let command = format!("list chain {TABLE} {}", chain(user));
    command.split(' ').map(str::to_owned).collect()
}

/// Whether the listed rules allow an incoming migration.
#[must_use]
pub fn allows_incoming(listing: &str) -> bool {
    listing.contains(ACCEPT_RULE)
}

fn chain(user: User) -> String {
    format!("user{}", user.id())
}

/// Creates the table and the user's chain, unless they exist.
fn declare(user: User) -> String {
    let (chain, id) = (chain(user), user.id());
    format!(
        "add table {TABLE}\n\
         add map {TABLE} users {{ type uid : verdict; }}\n\
         add chain {TABLE} output {{ type filter hook output priority 0; policy accept; }}\n\
         flush chain {TABLE} output\n\
         add rule {TABLE} output meta skuid vmap @users\n\
         add chain {TABLE} {chain}\n\
         add element {TABLE} users {{ {id} : jump {chain} }}\n"
    )
}
