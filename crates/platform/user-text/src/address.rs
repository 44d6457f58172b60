//! IP addresses, socket addresses and networks.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;

use crate::trim;

/// Parses `10.0.0.1`, `fd77::1` or `[fd77::1]`.
///
/// # Errors
/// The reason why the text is not an IP address.
pub fn ip(text: &str) -> Result<IpAddr, String> {
    let text = trim(text);
    let bare = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    bare.unwrap_or(text).parse().map_err(|_| {
        let padded = |part: &str| part.len() > 1 && part.starts_with('0');
        let reason = if text.contains('/') {
            "expected an IP address without a prefix length"
        } else if text.contains('.') && text.split('.').any(padded) {
            "an IPv4 address must not have leading zeros"
        } else {
            "expected an IP address such as 10.0.0.1 or fd77::1"
        };
        reason.to_owned()
    })
}

/// Parses an IP address with an optional port, such as `10.0.0.1:3261` or `[fd77::1]:3261`.
///
/// # Errors
/// The reason why the text is not such an address.
pub fn socket(text: &str, default_port: u16) -> Result<SocketAddr, String> {
    match any_socket(text, default_port)? {
        address if address.port() == 0 => Err(PORT_RANGE.to_owned()),
        address => Ok(address),
    }
}

const PORT_RANGE: &str = "the port must be 1 to 65535";

/// As [`socket`], but port 0 is left for the caller to check.
///
/// # Errors
/// The reason why the text is not such an address.
pub fn any_socket(text: &str, default_port: u16) -> Result<SocketAddr, String> {
    let text = trim(text);
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    match (ip(text), text.rsplit_once(':')) {
        (Ok(address), _) => Ok(SocketAddr::new(address, default_port)),
        (_, Some((host, port))) if ip(host).is_ok() && port.parse::<u16>().is_err() => {
            Err(PORT_RANGE.to_owned())
        }
        (Err(reason), _) => Err(format!(
            "{reason}; with a port, write ADDRESS:PORT ([ADDRESS]:PORT for IPv6)"
        )),
    }
}

/// Parses an address with its prefix length or netmask: `10.0.0.5/24`, `10.0.0.5/255.255.255.0` or
/// `10.0.0.5 255.255.255.0`. The host part is kept.
///
/// # Errors
/// The reason why the text is not such an address.
pub fn with_prefix(text: &str) -> Result<IpNet, String> {
    let text = trim(text);
    // This parser accepts leading zeros, which stored settings may have.
    if let Ok(network) = text.parse() {
        return Ok(network);
    }
    let parts = text
        .split_once('/')
        .or_else(|| text.split_once(char::is_whitespace));
    let (address, length) =
        parts.ok_or("expected an address with its prefix length, such as 10.0.0.100/24")?;
    let (address, length) = (ip(address)?, trim(length));
    let length = match length.parse::<Ipv4Addr>() {
        Ok(mask) if address.is_ipv4() => ipnet::ipv4_mask_to_prefix(mask)
            .map(Some)
            .map_err(|_| format!("{mask} is not a netmask such as 255.255.255.0"))?,
        _ => length.parse().ok(),
    };
    let most = IpNet::from(address).max_prefix_len();
    let network = length.and_then(|length| IpNet::new(address, length).ok());
    network.ok_or_else(|| format!("the prefix length must be 0 to {most}"))
}

/// As [`with_prefix`]; an address alone is the network of that one host.
///
/// # Errors
/// The reason why the text is not a network.
pub fn network(text: &str) -> Result<IpNet, String> {
    if trim(text).contains(|c: char| c == '/' || c.is_whitespace()) {
        return with_prefix(text);
    }
    let reason = "expected a network such as 10.0.0.0/24 or fd00::/64, or one address";
    let address = ip(text).map_err(|_| reason.to_owned())?;
    match address.is_unspecified() {
        true => Err(format!(
            "{address} is not a host address; to match every address, write {address}/0"
        )),
        false => Ok(address.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_as_users_write_them() {
        for (text, clean) in [
            (" 10.0.0.1\t", "10.0.0.1:3260"),
            ("\u{202a}10.0.0.1:860", "10.0.0.1:860"),
            ("fd77::1", "[fd77::1]:3260"),
            ("[FD77::1]", "[fd77::1]:3260"),
            ("[fd77::1]:860 ", "[fd77::1]:860"),
        ] {
            assert_eq!(socket(text, 3260).unwrap().to_string(), clean);
        }
        for (text, cause) in [
            ("10.0.0.1:0", "port must be"),
            ("10.0.0.1:70000", "port must be"),
            ("10.0.0.1/24", "without a prefix"),
            ("10.0.0.001", "leading zeros"),
            ("san1", "expected an IP address"),
        ] {
            assert!(socket(text, 3260).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn networks_as_users_write_them() {
        for (text, clean) in [
            ("10.0.0.5/24 ", "10.0.0.5/24"),
            ("10.0.0.0/255.255.255.0", "10.0.0.0/24"),
            ("10.0.0.0  255.255.0.0", "10.0.0.0/16"),
            ("10.0.0.0 / 8", "10.0.0.0/8"),
            ("[fd77::]/64", "fd77::/64"),
            ("10.0.0.7", "10.0.0.7/32"),
        ] {
            assert_eq!(network(text).unwrap().to_string(), clean);
        }
        for (text, cause) in [
            ("10.0.0.0/33", "0 to 32"),
            ("fd77::/129", "0 to 128"),
            ("10.0.0.0/0.0.0.255", "not a netmask"),
            ("10.0.0.*", "expected a network"),
        ] {
            assert!(network(text).unwrap_err().contains(cause), "{text}");
        }
        assert!(with_prefix("10.0.0.7").is_err());
    }
}
