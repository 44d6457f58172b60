//! The commands for a network change on a host whose configuration Sanctum does not edit.

use api::host_setup::{Link, LinkChange, NetworkManager};
use api::{Problem, problem};

/// The refusal, with one command in each line of its details.
pub(super) fn commands(manager: NetworkManager, change: &LinkChange, links: &[Link]) -> Problem {
    let lower = match change {
        LinkChange::Bridge { port, .. } => std::slice::from_ref(port),
        LinkChange::Bond { members, .. } => members,
        _ => &[],
    };
    let moved = links
        .iter()
        .filter(|link| lower.contains(&link.name))
        .flat_map(|link| &link.addresses);
    let moved = Vec::from_iter(moved.map(String::as_str)).join(",");
    let (reason, lines, next) = match manager {
        NetworkManager::Netplan => (
            "netplan configures this host",
            netplan(change, links, &moved),
            "run these commands on the host; `netplan try` undoes a change that you do not confirm",
        ),
        NetworkManager::Nmcli => (
            "NetworkManager configures this host",
            nmcli(change, lower, &moved),
            "run these commands at the host's own console, because they can disconnect it",
        ),
        _ => (
            "neither ifupdown nor systemd-networkd configures this host",
            ip(change, lower),
            "make the equivalent change in the host's own configuration, at its console: these commands last only until a reboot",
        ),
    };
    let problem = lines
        .into_iter()
        .fold(problem!(Refused, "{reason}"), Problem::detail);
    match moved.is_empty() {
        true => problem.next(next),
        false => problem.next(format!("{next}. The new interface needs {moved}, and the routes and name servers that go with it")),
    }
}

const fn mode(lacp: bool) -> &'static str {
    if lacp { "802.3ad" } else { "active-backup" }
}

fn netplan(change: &LinkChange, links: &[Link], moved: &str) -> Vec<String> {
    let key = |name: &str| {
        let kind = links
            .iter()
            .find(|link| link.name == name)
            .map_or("", |link| link.kind.as_str());
        let group = if ["bridge", "bond", "vlan"].contains(&kind) {
            kind
        } else {
            "ethernet"
        };
        format!("{group}s.{}", name.replace('.', "\\."))
    };
    let release = |name: &String| {
        format!(
            "{}={{dhcp4: false, addresses: null, routes: null, nameservers: null}}",
            key(name)
        )
    };
    let settings = match change {
        LinkChange::Bridge { name, port } => vec![
            release(port),
            format!("bridges.{name}={{interfaces: [{port}], addresses: [{moved}]}}"),
        ],
        LinkChange::Bond {
            name,
            members,
            lacp,
        } => {
            let parameters = format!("{{mode: {}, mii-monitor-interval: 100}}", mode(*lacp));
            let bond = format!(
                "bonds.{name}={{interfaces: [{}], addresses: [{moved}], parameters: {parameters}}}",
                members.join(", ")
            );
            members.iter().map(release).chain([bond]).collect()
        }
        LinkChange::Vlan { name, parent, id } => {
            vec![format!("vlans.{name}={{link: {parent}, id: {id}}}")]
        }
        LinkChange::Mtu { name, mtu } => vec![format!("{}.mtu={mtu}", key(name))],
        LinkChange::Address { name, address } => {
            vec![format!("{}.addresses=[{}]", key(name), address.trim())]
        }
        LinkChange::Remove { name } => vec![format!("{}=null", key(name))],
    };
    settings
        .iter()
        .map(|setting| format!("netplan set '{setting}'"))
        .chain(["netplan try".to_owned()])
        .collect()
}

fn nmcli(change: &LinkChange, lower: &[String], moved: &str) -> Vec<String> {
    let profile = |name: &str| format!("\"$(nmcli -g GENERAL.CONNECTION device show {name})\"");
    let add = |kind: &str, name: &str, options: &str| {
        let addresses =
            Vec::from_iter(moved.split(',').filter(|address| address.contains('.'))).join(",");
        let ip = if addresses.is_empty() {
            "disabled".to_owned()
        } else {
            format!("manual ipv4.addresses {addresses}")
        };
        let mut lines = vec![format!(
            "connection add type {kind} con-name {name} ifname {name} {options} ipv4.method {ip}"
        )];
        lines.extend(lower.iter().map(|port| format!("connection add type ethernet con-name {name}-{port} ifname {port} master {name} connection.autoconnect-priority 10")));
        lines.extend(
            lower
                .iter()
                .map(|port| format!("connection up {name}-{port}")),
        );
        lines
    };
    let modify = |name: &str, options: String| {
        vec![
            format!("connection modify {} {options}", profile(name)),
            format!("device reapply {name}"),
        ]
    };
    let lines = match change {
        LinkChange::Bridge { name, .. } => add("bridge", name, "bridge.stp no"),
        LinkChange::Bond { name, lacp, .. } => add(
            "bond",
            name,
            &format!("bond.options mode={},miimon=100", mode(*lacp)),
        ),
        LinkChange::Vlan { name, parent, id } => {
            add("vlan", name, &format!("dev {parent} id {id}"))
        }
        LinkChange::Mtu { name, mtu } => modify(name, format!("ethernet.mtu {mtu}")),
        LinkChange::Address { name, address } => {
            let family = if address.contains(':') {
                "ipv6"
            } else {
                "ipv4"
            };
            modify(
                name,
                format!(
                    "{family}.method manual {family}.addresses {}",
                    address.trim()
                ),
            )
        }
        LinkChange::Remove { name } => vec![format!("connection delete {}", profile(name))],
    };
    lines.iter().map(|line| format!("nmcli {line}")).collect()
}

fn ip(change: &LinkChange, lower: &[String]) -> Vec<String> {
    let add = |name: &str, how: String| {
        let ports = lower.iter().flat_map(|port| {
            ["down".to_owned(), format!("master {name} up")]
                .map(|what| format!("link set dev {port} {what}"))
        });
        [format!("link add name {name} up {how}")]
            .into_iter()
            .chain(ports)
            .collect()
    };
    let lines = match change {
        LinkChange::Bridge { name, .. } => add(name, "type bridge".to_owned()),
        LinkChange::Bond { name, lacp, .. } => {
            add(name, format!("type bond mode {} miimon 100", mode(*lacp)))
        }
        LinkChange::Vlan { name, parent, id } => {
            add(name, format!("link {parent} type vlan id {id}"))
        }
        LinkChange::Mtu { name, mtu } => vec![format!("link set dev {name} mtu {mtu}")],
        LinkChange::Address { name, address } => {
            vec![format!("address add {} dev {name}", address.trim())]
        }
        LinkChange::Remove { name } => vec![format!("link delete dev {name}")],
    };
    lines.iter().map(|line| format!("ip {line}")).collect()
}
