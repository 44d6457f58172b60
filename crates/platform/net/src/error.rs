//! What can go wrong with networks and addresses.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

/// What went wrong.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NetError {
    /// No socket to the kernel.
    #[error("cannot open a netlink socket: {0}")]
    Open(#[source] io::Error),
    /// The kernel refused.
    #[error("cannot {what}: {source}{}", hint(source))]
    Kernel {
        /// What it was asked for.
        what: String,
        /// Its answer.
        source: io::Error,
    },
    /// The kernel did not answer.
    #[error("cannot {what}: the kernel did not respond within {} s", bound.as_secs())]
    Silent {
        /// What it was asked for.
        what: String,
        /// How long it was waited for.
        bound: Duration,
    },
    /// No interface is in its network.
    #[error(
        "no active interface of this host is in the network of {address} (available networks: {there}). Choose an \
         address in one of these networks, or bring the interface up"
    )]
    NoNetwork {
        /// The address.
        address: IpAddr,
        /// The networks that there are.
        there: String,
    },
    /// The interface is off, or its cable leads nowhere.
    #[error(
        "interface {0} has no link; check that it is up, and check the cable and the switch port"
    )]
    NoCarrier(String),
    /// The prefix is not that of the network.
    #[error(
        "the prefix length of {address} does not match network {network} on {interface}; use /{}",
        network.prefix_len()
    )]
    Prefix {
        /// The address.
        address: IpNet,
        /// Its network.
        network: IpNet,
        /// The interface.
        interface: String,
    },
    /// Somebody else has set the address on this host.
    #[error(
        "{address} is already configured on {interface} outside Sanctum. Remove it with `ip address del {address} \
         dev {interface}` and from the network configuration, or choose another address"
    )]
    Foreign {
        /// The address.
        address: IpNet,
        /// The interface.
        interface: String,
    },
    /// The moment until which the address might be set is past.
    #[error(
        "cannot add address {0}: its lease expired before the request ran; check whether the host is overloaded or \
         was suspended"
    )]
    Late(IpAddr),
    /// A lifetime that cannot be.
    #[error("invalid address lifetime {0:?}: must be 1 second to 1 hour")]
    Life(Duration),
    /// The address is not held here.
    #[error(
        "address {0} is no longer configured on this host: its lease expired or it was removed"
    )]
    NotHeld(IpAddr),
    /// The interface has no addresses of the kind that is asked for.
    #[error("cannot probe or announce {address} on {interface}: not an Ethernet interface")]
    NoEthernet {
        /// The interface.
        interface: String,
        /// The address.
        address: IpAddr,
    },
    /// A packet could not be sent or received.
    #[error(
        "cannot probe or announce an address on {interface}: {source}{}",
        hint(source)
    )]
    Packet {
        /// The interface.
        interface: String,
        /// Why not.
        source: io::Error,
    },
}

fn hint(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::PermissionDenied => "; root (CAP_NET_ADMIN and CAP_NET_RAW) is required",
        _ => "",
    }
}
