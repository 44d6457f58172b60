//! Whom something counts for: hosts by their addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// What stands before an address of IPv4 in the number of a source. No network of IPv6 begins with it.
const OF_IPV4: u64 = 1 << 32;

/// Whom it counts for: an address of IPv4, or a network of IPv6, of which one host has as many as it likes. Its number
/// is never 0: that is this host.
pub(crate) fn source_of(host: IpAddr) -> u64 {
    match host.to_canonical() {
        IpAddr::V4(address) => OF_IPV4 | u64::from(address.to_bits()),
        IpAddr::V6(address) => u64::try_from(address.to_bits() >> 64).unwrap_or(0).max(1),
    }
}

/// The name of such a source, for people; none for this host.
pub(crate) fn name_of(source: u64) -> Option<String> {
    match (source, u32::try_from(source ^ OF_IPV4)) {
        (0, _) => None,
        (_, Ok(address)) => Some(Ipv4Addr::from_bits(address).to_string()),
        (1, _) => Some("::/64".to_owned()),
        (network, _) => Some(format!(
            "{}/64",
            Ipv6Addr::from_bits(u128::from(network) << 64)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_have_names() {
        for (host, name) in [
            ("10.1.0.5", "10.1.0.5"),
            ("0.0.0.0", "0.0.0.0"),
            ("255.255.255.255", "255.255.255.255"),
            ("::ffff:10.1.0.5", "10.1.0.5"),
            ("2001:db8:1:2:3::4", "2001:db8:1:2::/64"),
            ("fe80::1", "fe80::/64"),
            ("::1", "::/64"),
        ] {
            let source = source_of(host.parse().unwrap());
            assert_eq!(name_of(source).as_deref(), Some(name), "{host}");
        }
        assert_eq!(name_of(0), None);
    }
}
