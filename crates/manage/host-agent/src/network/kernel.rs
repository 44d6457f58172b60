//! The interfaces and routes that the kernel has now.

use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};

use api::host_setup::Link;
use api::{Result, problem};
use serde_json::Value;

use crate::{limits, tool};

fn ip(arguments: &[&str]) -> Result<Vec<Value>> {
    let output = tool::run("ip", &[&["-json"], arguments].concat())?;
    serde_json::from_str(&output)
        .map_err(|error| problem!(Internal, "cannot parse the output of ip: {error}"))
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

/// All interfaces but loopback.
pub(super) fn links() -> Result<Vec<Link>> {
    let all = ip(&["-details", "address"])?;
    Ok(all
        .iter()
        .filter(|link| link["link_type"] != "loopback")
        .map(link)
        .collect())
}

/// The name of each interface by its index.
pub(super) fn indexes() -> Result<BTreeMap<u64, String>> {
    let entry = |link: &Value| link["ifindex"].as_u64().zip(text(&link["ifname"]));
    Ok(ip(&["link"])?.iter().filter_map(entry).collect())
}

fn link(link: &Value) -> Link {
    let kind = text(&link["linkinfo"]["info_kind"]).unwrap_or_else(|| "ethernet".to_owned());
    let is_own = |address: &&Value| {
        let is_leased = address["family"] == "inet"
            && address["valid_life_time"].as_u64() > Some(limits::ROLE_ADDRESS_SECONDS);
        address["scope"] == "global" && (address["dynamic"] != true || is_leased)
    };
    let addresses = link["addr_info"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(is_own);
    Link {
        name: text(&link["ifname"]).unwrap_or_default(),
        up: link["flags"]
            .as_array()
            .is_some_and(|flags| flags.contains(&"LOWER_UP".into())),
        mtu: link["mtu"]
            .as_u64()
            .and_then(|mtu| mtu.try_into().ok())
            .unwrap_or(0),
        mac: text(&link["address"]).unwrap_or_default(),
        master: text(&link["master"]),
        parent: text(&link["link"]).filter(|_| kind == "vlan"),
        addresses: addresses
            .filter_map(|address| {
                Some(format!(
                    "{}/{}",
                    address["local"].as_str()?,
                    address["prefixlen"]
                ))
            })
            .collect(),
        autoconfigured: link["addr_info"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|it| it["family"] == "inet6" && it["scope"] == "global" && it["dynamic"] == true),
        removable: false,
        kind,
    }
}

/// The IPv4 default gateway.
pub(super) fn gateway() -> Option<IpAddr> {
    ip(&["route", "show", "default"])
        .ok()?
        .iter()
        .find_map(|route| route["gateway"].as_str()?.parse().ok())
}

/// Checks that a neighbor answers ARP, which works through firewalls.
pub(super) fn probe(address: IpAddr) -> Result<()> {
    let shown = address.to_string();
    tool::run("ip", &["neighbour", "flush", "to", &shown])?;
    tool::poll(limits::GATEWAY_TIME, || {
        // A datagram to the discard port makes the kernel ask.
        let _ = UdpSocket::bind("0.0.0.0:0").and_then(|socket| socket.send_to(b"", (address, 9)));
        let has_answered = ip(&["neighbour", "show", "to", &shown])?
            .iter()
            .any(|entry| entry["lladdr"].is_string());
        has_answered
            .then_some(())
            .ok_or_else(|| problem!(TimedOut, "{address} does not answer"))
    })
}
