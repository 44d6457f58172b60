//! Interfaces: `ip -j` for what the kernel knows, `/sys` and `/proc/net/bonding` for the rest.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::thread;

use ipnet::IpNet;
use serde::Deserialize;

use crate::collect::command::{Output, find, run_until};
use crate::collect::{Roots, run};
use crate::facts::{Bond, Fact, Interface};
use crate::limits;

#[derive(Deserialize)]
struct Link {
    #[serde(default)]
    ifname: String,
    #[serde(default)]
    flags: Vec<String>,
    #[serde(default)]
    mtu: u32,
    #[serde(default)]
    address: String,
    #[serde(default)]
    link_type: String,
    master: Option<String>,
    /// The interface below a VLAN.
    link: Option<String>,
    linkinfo: Option<LinkInfo>,
    #[serde(default)]
    addr_info: Vec<Address>,
}

#[derive(Deserialize)]
struct LinkInfo {
    info_kind: Option<String>,
}

#[derive(Deserialize)]
struct Address {
    local: Option<String>,
    prefixlen: Option<u8>,
    #[serde(default)]
    dadfailed: bool,
}

/// Kinds that are built on one other interface.
const BUILT_ON: [&str; 3] = ["vlan", "macvlan", "ipvlan"];

pub(super) fn interfaces(roots: &Roots) -> Fact<Vec<Interface>> {
    let read = run(&["ip", "-d", "-j", "address", "show"])
        .and_then(Output::wanted)
        .and_then(|text| parse(&text))
        .map(|found| found.into_iter().map(|one| driver(roots, one)).collect());
    Fact::from("ip -d -j address show, /sys/class/net", read)
}

fn parse(text: &str) -> Result<Vec<Interface>, String> {
    let links: Vec<Link> =
        serde_json::from_str(text).map_err(|error| format!("cannot parse the output: {error}"))?;
    Ok(links
        .into_iter()
        .filter(|link| !link.ifname.is_empty())
        .map(interface)
        .collect())
}

fn interface(link: Link) -> Interface {
    let has = |flag: &str| link.flags.iter().any(|one| one == flag);
    let kind = match link.linkinfo.and_then(|info| info.info_kind) {
        Some(kind) => kind,
        None if link.link_type == "loopback" => "loopback".to_owned(),
        None => "physical".to_owned(),
    };
    let local = |address: &Address| address.local.as_ref()?.parse().ok();
    let net = |address: &Address| IpNet::new(local(address)?, address.prefixlen?).ok();
    Interface {
        up: has("UP") && has("LOWER_UP"),
        duplicates: link
            .addr_info
            .iter()
            .filter(|address| address.dadfailed)
            .filter_map(local)
            .collect(),
        addresses: link.addr_info.iter().filter_map(net).collect(),
        lower: link.link.filter(|_| BUILT_ON.contains(&kind.as_str())),
        name: link.ifname,
        mtu: link.mtu,
        mac: link.address,
        master: link.master,
        kind,
        ..Interface::default()
    }
}

/// Speed, duplex and members. Virtual interfaces make their speed up: theirs does not count.
fn driver(roots: &Roots, mut interface: Interface) -> Interface {
    let directory = format!("/sys/class/net/{}", interface.name);
    let is_real = roots.path(&format!("{directory}/device")).exists();
    if is_real || interface.kind == "bond" {
        let speed = roots.text(&format!("{directory}/speed")).ok();
        interface.speed_mbit = speed
            .and_then(|text| text.parse().ok())
            .filter(|speed| *speed > 0);
        let duplex = roots.text(&format!("{directory}/duplex")).ok();
        interface.duplex = duplex.filter(|text| text == "full" || text == "half");
    }
    if interface.kind == "bond" {
        let text = roots.text(&format!("/proc/net/bonding/{}", interface.name));
        interface.bond = text.ok().map(|text| bond(&text));
    }
    interface
}

fn bond(text: &str) -> Bond {
    let mut mode = String::new();
    let mut members = BTreeMap::new();
    let mut member: Option<String> = None;
    for line in text.lines() {
        let Some((name, value)) = line.split_once(": ") else {
            continue;
        };
        match (name.trim(), &member) {
            ("Bonding Mode", _) => value.trim().clone_into(&mut mode),
            ("Slave Interface", _) => {
                member = Some(value.trim().to_owned());
                members.insert(value.trim().to_owned(), false);
            }
            ("MII Status", Some(member)) => {
                members.insert(member.clone(), value.trim() == "up");
            }
            _ => {}
        }
    }
    Bond { mode, members }
}

/// The program that asks who has an address. There are two of the name `arping`: to the other one
/// `-D` means something else.
fn asker() -> Option<&'static [&'static str]> {
    let usual = || run(&["arping", "-V"]).is_ok_and(|told| told.stdout.contains("iputils"));
    if find("arping").is_some() && usual() {
        return Some(&["arping"]);
    }
    find("busybox").map(|_| &["busybox", "arping"][..])
}

/// Own IPv4 addresses that somebody else answers for; IPv6 asks by itself, see `dadfailed`.
pub(super) fn doubled(interfaces: &Fact<Vec<Interface>>) -> Fact<Vec<IpAddr>> {
    let Some(program) = asker() else {
        return Fact::unknown("arping", "arping from iputils is not installed");
    };
    let all = interfaces.get().map_or(&[][..], Vec::as_slice);
    let own: Vec<&str> = all.iter().map(|one| one.mac.as_str()).collect();
    let usable = all
        .iter()
        .filter(|one| one.up && one.kind != "loopback" && !one.mac.is_empty());
    let asked: Vec<(&str, IpAddr)> = usable
        .flat_map(|one| {
            one.addresses
                .iter()
                .map(|net| (one.name.as_str(), net.addr()))
        })
        .filter(|(_, address)| address.is_ipv4())
        .take(limits::ADDRESSES_MAX)
        .collect();
    let answers: Result<Vec<Option<IpAddr>>, String> = thread::scope(|scope| {
        let asking: Vec<_> = asked
            .iter()
            .map(|(name, address)| scope.spawn(|| answered(program, name, *address, &own)))
            .collect();
        let broken = || Err("internal error in the data collector".to_owned());
        asking
            .into_iter()
            .map(|one| one.join().unwrap_or_else(|_| broken()))
            .collect()
    });
    let how = format!("{} -D", program.join(" "));
    Fact::from(
        how,
        answers.map(|answers| answers.into_iter().flatten().collect()),
    )
}

/// The address, where somebody else answers for it.
fn answered(
    program: &[&str],
    interface: &str,
    address: IpAddr,
    own: &[&str],
) -> Result<Option<IpAddr>, String> {
    let text = address.to_string();
    let mut words = program.to_vec();
    words.extend(["-D", "-c", "1", "-w", "1", "-I", interface, &text]);
    // It ends at the first answer, and waits a second for none.
    let Some(output) = run_until(&words, limits::ARP_TIME)? else {
        return Ok(None);
    };
    if output.success {
        return Ok(None);
    }
    match answerer(&output.stdout) {
        Some(mac) => Ok((!own.contains(&mac.as_str())).then_some(address)),
        None => output.wanted().map(|_| None),
    }
}

/// Who answered, in `Unicast reply from 10.0.0.1 [52:54:00:00:00:01] 0.5ms`. That may be this host:
/// by default Linux answers for all its addresses on each of its interfaces.
fn answerer(text: &str) -> Option<String> {
    let text = text.to_ascii_lowercase();
    let (_, answer) = text.split_once("reply from")?;
    let (mac, _) = answer.split_once('[')?.1.split_once(']')?;
    Some(mac.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: &str = r#"[
      {"ifname":"lo","flags":["LOOPBACK","UP","LOWER_UP"],"mtu":65536,"link_type":"loopback",
       "address":"00:00:00:00:00:00","addr_info":[{"local":"127.0.0.1","prefixlen":8}]},
      {"ifname":"eth0","flags":["UP","LOWER_UP"],"mtu":9000,"link_type":"ether",
       "address":"52:54:00:00:00:01","master":"bond0","addr_info":[]},
      {"ifname":"bond0","flags":["UP","LOWER_UP"],"mtu":9000,"link_type":"ether",
       "linkinfo":{"info_kind":"bond","info_data":{}},"addr_info":[
         {"local":"10.0.0.1","prefixlen":24},{"local":"fe80::1","prefixlen":64,"dadfailed":true}]},
      {"ifname":"v7","link":"bond0","flags":["UP"],"mtu":1500,
       "linkinfo":{"info_kind":"vlan"},"addr_info":[]},
      {}]"#;

    #[test]
    fn a_listing_is_read() {
        let found = parse(LISTING).unwrap();
        let kinds: Vec<&str> = found.iter().map(|one| one.kind.as_str()).collect();
        assert_eq!(kinds, ["loopback", "physical", "bond", "vlan"]);
        assert_eq!(found[1].master.as_deref(), Some("bond0"));
        assert_eq!(found[2].addresses[0].to_string(), "10.0.0.1/24");
        assert_eq!(found[2].duplicates.len(), 1);
        assert_eq!(
            (found[3].lower.as_deref(), found[3].up),
            (Some("bond0"), false)
        );
        assert!(parse("nonsense").is_err());
    }

    #[test]
    fn who_answers_is_read() {
        let text = "ARPING 10.0.0.1 from 0.0.0.0 eth0\n\
                    Unicast reply from 10.0.0.1 [A2:AC:E3:2C:46:F8]  0.544ms\nSent 1 probes\n";
        assert_eq!(answerer(text).as_deref(), Some("a2:ac:e3:2c:46:f8"));
        assert_eq!(answerer("Sent 1 probes\nReceived 0 responses\n"), None);
    }

    #[test]
    fn drivers_and_bonds_are_read() {
        let place = tempfile::tempdir().unwrap();
        let class = place.path().join("sys/class/net/eth0");
        std::fs::create_dir_all(class.join("device")).unwrap();
        std::fs::write(class.join("speed"), "10000\n").unwrap();
        std::fs::write(class.join("duplex"), "full\n").unwrap();
        let bonding = place.path().join("proc/net/bonding");
        std::fs::create_dir_all(&bonding).unwrap();
        let text = "Bonding Mode: fault-tolerance (active-backup)\nMII Status: up\n\n\
                    Slave Interface: eth0\nMII Status: up\n\nSlave Interface: eth1\n\
                    MII Status: down\n";
        std::fs::write(bonding.join("bond0"), text).unwrap();
        let roots = Roots::at(place.path());
        let found = parse(LISTING).unwrap();
        let eth0 = driver(&roots, found[1].clone());
        assert_eq!(
            (eth0.speed_mbit, eth0.duplex.as_deref()),
            (Some(10_000), Some("full"))
        );
        let bond = driver(&roots, found[2].clone()).bond.unwrap();
        assert_eq!(bond.mode, "fault-tolerance (active-backup)");
        assert_eq!(
            bond.members.values().copied().collect::<Vec<_>>(),
            [true, false]
        );
    }
}
