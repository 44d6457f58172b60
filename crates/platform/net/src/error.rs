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
    #[error("the kernel's networks cannot be asked for: {0}")]
    Open(#[source] io::Error),
    /// The kernel refused.
    #[error("the kernel refused {what}: {source}{}", hint(source))]
    Kernel {
        /// What it was asked for.
        what: String,
        /// Its answer.
        source: io::Error,
    },
    /// The kernel did not answer.
    #[error("the kernel, asked {what}, did not answer within {} s", bound.as_secs())]
    Silent {
        /// What it was asked for.
        what: String,
        /// How long it was waited for.
        bound: Duration,
    },
    /// No interface is in its network.
    #[error(
        "no interface of this host is up in a network with {address}; there are: {there}. Choose an \
         address of one of these networks, or mend the interface"
    )]
    NoNetwork {
        /// The address.
        address: IpAddr,
        /// The networks that there are.
        there: String,
    },
    /// The interface is off, or its cable leads nowhere.
    #[error(
        "{0} is not connected: look at its cable and at the switch, and whether it is switched on"
    )]
    NoCarrier(String),
    /// The prefix is not that of the network.
    #[error(
        "{address} has not the prefix of its network, which is {network} on {interface}: write \
         /{}",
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
        "{address} is set on {interface} already, and not by this program: take it away (`ip address \
         del {address} dev {interface}`, and where it is configured), or choose another address"
    )]
    Foreign {
        /// The address.
        address: IpNet,
        /// The interface.
        interface: String,
    },
    /// The moment until which the address might be set is past.
    #[error(
        "{0} was not set: the permission was too old when it got its turn; the host is overloaded or \
         was asleep"
    )]
    Late(IpAddr),
    /// A lifetime that cannot be.
    #[error("an address cannot live for {0:?}: from a second to an hour")]
    Life(Duration),
    /// The address is not held here.
    #[error(
        "{0} is not held on this host any more: it was not renewed in time, or somebody has taken it \
         away"
    )]
    NotHeld(IpAddr),
    /// The interface has no addresses of the kind that is asked for.
    #[error("{interface} is no Ethernet: nobody can be asked for {address} there")]
    NoEthernet {
        /// The interface.
        interface: String,
        /// The address.
        address: IpAddr,
    },
    /// A packet could not be sent or received.
    #[error(
        "cannot ask on {interface} who has an address, or tell it: {source}{}",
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
        io::ErrorKind::PermissionDenied => "; this needs root (CAP_NET_ADMIN and CAP_NET_RAW)",
        _ => "",
    }
}
