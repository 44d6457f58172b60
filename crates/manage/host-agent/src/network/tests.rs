//! Plans on sample files. `tests/units/test_host_setup.py` applies them with the real programs.

use std::collections::BTreeMap;

use super::*;

fn link(name: &str, kind: &str, master: Option<&str>, addresses: &[&str]) -> Link {
    Link {
        name: name.to_owned(),
        kind: kind.to_owned(),
        up: true,
        mtu: 1500,
        mac: "52:54:00:00:00:01".to_owned(),
        master: master.map(str::to_owned),
        addresses: addresses.iter().map(ToString::to_string).collect(),
        ..Link::default()
    }
}

fn plain() -> Vec<Link> {
    vec![
        link("eno1", "ethernet", None, &["10.0.1.11/24"]),
        link("eno2", "ethernet", None, &[]),
        link("spare", "ethernet", None, &[]),
    ]
}

fn bridged() -> Vec<Link> {
    vec![
        link("eno1", "ethernet", Some("br0"), &[]),
        link("br0", "bridge", None, &["10.0.1.11/24"]),
    ]
}

fn change(json: &str) -> LinkChange {
    serde_json::from_str(&json.replace('\'', "\"")).unwrap()
}

const BRIDGE: &str = "{'action':'bridge','name':'br0','port':'eno1'}";
const REMOVE: &str = "{'action':'remove','name':'br0'}";

fn host(files: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        tool::write(&root.path().join(path), Some(text), 0o644).unwrap();
    }
    root
}

/// Writes the files of a change, and returns them.
fn apply(root: &Path, config: Box<dyn Config>, json: &str, links: &[Link]) -> Result<String> {
    plan::check(&change(json), links)?;
    let plan = Plan::new(&change(json), links, NetworkManager::Ifupdown, config)?;
    plan.before.check(links).unwrap();
    let mut shown = String::new();
    for (path, text) in &plan.after.files {
        assert_eq!(tool::read(path)?, plan.before.files[path]);
        tool::write(path, text.as_deref(), 0o644)?;
        shown += &format!(
            "== {}\n{}",
            path.strip_prefix(root).unwrap().display(),
            text.as_deref().unwrap_or("deleted\n")
        );
    }
    Ok(shown)
}

fn with_ifupdown(root: &Path, json: &str, links: &[Link]) -> Result<String> {
    apply(
        root,
        Box::new(ifupdown::Interfaces::read(root)?),
        json,
        links,
    )
}

#[test]
fn a_bridge_takes_the_addresses_and_routes_of_its_port_and_returns_them() {
    let port = "# Office\nallow-hotplug eno1 eno2\niface eno1 inet static\n\taddress 10.0.1.11/24\n\tgateway 10.0.1.1\n  pre-up ethtool -K eno1 tso off\n\
        \tup ip route add 10.9.0.0/16 \\\n\t\tvia 10.0.1.2 dev eno1\n# IPv6\niface eno1 inet6 auto";
    let root = host(&[
        (
            "etc/network/interfaces",
            "source /etc/network/interfaces.d/*\nauto lo\niface lo inet loopback",
        ),
        ("etc/network/interfaces.d/office", port),
    ]);
    insta::assert_snapshot!(with_ifupdown(root.path(), BRIDGE, &plain()).unwrap(), @r"
    == etc/network/interfaces
    source /etc/network/interfaces.d/*
    auto lo
    iface lo inet loopback

    auto br0
    iface br0 inet manual
        pre-up [ -e /sys/class/net/$IFACE ] || ip link add name $IFACE address 52:54:00:00:00:01 type bridge forward_delay 0
        pre-up ip link set dev eno1 master $IFACE
        pre-up ip link set dev eno1 up
    iface br0 inet static
        address 10.0.1.11/24
        gateway 10.0.1.1
        up ip route add 10.9.0.0/16 via 10.0.1.2 dev br0
    iface br0 inet6 auto
    == etc/network/interfaces.d/office
    # Office
    allow-hotplug eno2
    auto eno1
    iface eno1 inet manual
      pre-up ethtool -K eno1 tso off
    # IPv6
    ");
    let mut busy = bridged();
    busy.push(link("tap0", "tun", Some("br0"), &[]));
    assert!(
        with_ifupdown(root.path(), REMOVE, &busy)
            .unwrap_err()
            .what
            .contains("tap0")
    );
    insta::assert_snapshot!(with_ifupdown(root.path(), REMOVE, &bridged()).unwrap(), @r"
    == etc/network/interfaces
    source /etc/network/interfaces.d/*
    auto lo
    iface lo inet loopback

    == etc/network/interfaces.d/office
    # Office
    allow-hotplug eno2
    auto eno1
    iface eno1 inet manual
      pre-up ethtool -K eno1 tso off
    iface eno1 inet static
        address 10.0.1.11/24
        gateway 10.0.1.1
        up ip route add 10.9.0.0/16 via 10.0.1.2 dev eno1
    iface eno1 inet6 auto
    # IPv6
    ");
}

#[test]
fn networkd_gets_copies_that_keep_drop_ins_and_the_dhcp_identity() {
    let root = host(&[
        (
            "etc/systemd/network/20-wired.network",
            "[Match]\nName=en*\n[Network]\nDHCP=yes\n[Link]\nMTUBytes=1500\n",
        ),
        (
            "etc/systemd/network/20-wired.network.d/route.conf",
            "[Route]\nDestination=10.9.0.0/16\nGateway=10.0.1.2\n",
        ),
        (
            "run/systemd/netif/links/2",
            "NETWORK_FILE=/etc/systemd/network/20-wired.network\n",
        ),
        (
            "run/systemd/netif/leases/2",
            "CLIENTID=ff0000010000020000ab11\n",
        ),
    ]);
    let units =
        networkd::Units::read(root.path(), &BTreeMap::from([(2, "eno1".to_owned())])).unwrap();
    insta::assert_snapshot!(apply(root.path(), Box::new(units), BRIDGE, &plain()).unwrap(), @r"
    == etc/systemd/network/00-sanctum-br0.netdev
    # Written by Sanctum.
    [NetDev]
    Name=br0
    Kind=bridge
    MACAddress=52:54:00:00:00:01

    [Bridge]
    ForwardDelaySec=0
    STP=no
    == etc/systemd/network/00-sanctum-br0.network
    # Written by Sanctum.
    [Match]
    Name=br0

    [Network]
    DHCP=yes

    [Link]
    MTUBytes=1500

    [Route]
    Destination=10.9.0.0/16
    Gateway=10.0.1.2

    [DHCPv4]
    IAID=256
    == etc/systemd/network/00-sanctum-eno1.network
    # Written by Sanctum.
    [Match]
    Name=eno1

    [Link]
    RequiredForOnline=no
    MTUBytes=1500

    [Network]
    LinkLocalAddressing=no
    IPv6AcceptRA=no
    Bridge=br0
    ");
}

#[test]
fn changes_that_do_not_fit_are_refused() {
    let root = host(&[(
        "etc/network/interfaces",
        "iface eno1 inet dhcp\niface eno2:1 inet dhcp\niface br9 inet manual\niface spare inet static\n address 10.0.9.1/24\n",
    )]);
    for (json, reason) in [
        (
            "{'action':'bridge','name':'br0;reboot','port':'eno1'}",
            "not a valid",
        ),
        (
            "{'action':'bridge','name':'eno2','port':'eno1'}",
            "already exists",
        ),
        (
            "{'action':'bridge','name':'br9','port':'eno1'}",
            "already in /etc",
        ),
        (
            "{'action':'bridge','name':'br0','port':'eno3'}",
            "does not exist",
        ),
        ("{'action':'bridge','name':'br0','port':'eno2'}", "alias"),
        (
            "{'action':'bond','name':'bond0','members':['eno1','eno1']}",
            "twice",
        ),
        (
            "{'action':'bond','name':'bond0','members':[]}",
            "two members",
        ),
        (
            "{'action':'vlan','name':'v','parent':'eno1','id':4095}",
            "VLAN ID",
        ),
        ("{'action':'mtu','name':'eno1','mtu':100}", "MTU must"),
        (
            "{'action':'address','name':'eno1','address':'10.0.2.1/24'}",
            "already has",
        ),
        (
            "{'action':'address','name':'eno2','address':'10.0.1.12/24'}",
            "subnet",
        ),
        (
            "{'action':'address','name':'eno2','address':'10.0.2.0/24'}",
            "not the address",
        ),
        ("{'action':'remove','name':'eno1'}", "did not create"),
        (
            "{'action':'address','name':'spare','address':'10.0.2.1/24'}",
            "of its own",
        ),
        (
            "{'action':'bond','name':'bond0','members':['eno1','spare']}",
            "of its own",
        ),
    ] {
        let refusal = with_ifupdown(root.path(), json, &plain()).unwrap_err().what;
        assert!(refusal.contains(reason), "{json}: {refusal}");
    }
}

#[test]
fn other_managers_get_commands() {
    let lines = |manager| {
        advice::commands(manager, &change(BRIDGE), &plain())
            .details
            .join("\n")
    };
    assert!(
        lines(NetworkManager::Netplan)
            .contains("'bridges.br0={interfaces: [eno1], addresses: [10.0.1.11/24]}'")
    );
    assert!(
        lines(NetworkManager::Nmcli)
            .contains("ifname br0 bridge.stp no ipv4.method manual ipv4.addresses 10.0.1.11/24")
    );
    assert!(lines(NetworkManager::Unknown).contains("ip link set dev eno1 master br0"));
}
