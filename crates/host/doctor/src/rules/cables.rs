//! What an interface leads to: down through bridges, VLANs and bonds to what a cable is plugged into.

use crate::facts::Interface;
use crate::limits;

/// What has a cable, and how it is reached.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cable<'a> {
    /// The hardware; a bond counts as one.
    pub(super) unit: &'a Interface,
    /// The VLAN that the traffic is in there.
    pub(super) vlan: Option<&'a str>,
}

/// The cables below an interface. None: it leads to containers, virtual machines or tunnels alone.
pub(super) fn below<'a>(one: &'a Interface, all: &'a [Interface]) -> Vec<Cable<'a>> {
    let mut found = Vec::new();
    down(one, None, all, 0, &mut found);
    found
}

fn down<'a>(
    one: &'a Interface,
    vlan: Option<&'a str>,
    all: &'a [Interface],
    depth: usize,
    found: &mut Vec<Cable<'a>>,
) {
    if depth > limits::INTERFACE_DEPTH_MAX {
        return;
    }
    let lower = one.lower.as_ref();
    let lower = lower.and_then(|name| all.iter().find(|other| other.name == *name));
    match (one.kind.as_str(), lower) {
        ("physical" | "ipoib" | "bond" | "team", _) => found.push(Cable { unit: one, vlan }),
        ("vlan", Some(lower)) => down(lower, vlan.or(Some(&one.name)), all, depth + 1, found),
        ("macvlan" | "ipvlan", Some(lower)) => down(lower, vlan, all, depth + 1, found),
        ("bridge" | "openvswitch", _) => {
            let bridge = match one.kind.as_str() {
                // All bridges of Open vSwitch are one to the kernel.
                "openvswitch" => "ovs-system",
                _ => one.name.as_str(),
            };
            for member in all
                .iter()
                .filter(|other| other.master.as_deref() == Some(bridge))
            {
                down(member, vlan, all, depth + 1, found);
            }
        }
        // In a container these are all there is, and the cable is on their other side.
        ("veth" | "vlan" | "macvlan" | "ipvlan", _) if !has_hardware(all) => {
            found.push(Cable { unit: one, vlan });
        }
        _ => {}
    }
}

fn has_hardware(all: &[Interface]) -> bool {
    all.iter().any(|one| one.kind == "physical")
}

#[cfg(test)]
mod tests {
    use super::super::testing::interface;
    use super::*;

    fn of(kind: &str, name: &str, lower: &str, master: &str) -> Interface {
        let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Interface {
            kind: kind.to_owned(),
            lower: some(lower),
            master: some(master),
            ..interface(name, "10.0.0.1/24")
        }
    }

    fn told(name: &str, all: &[Interface]) -> Vec<(String, Option<String>)> {
        let one = all.iter().find(|one| one.name == name).unwrap();
        let cables = below(one, all).into_iter();
        cables
            .map(|cable| (cable.unit.name.clone(), cable.vlan.map(str::to_owned)))
            .collect()
    }

    #[test]
    fn bridges_and_vlans_are_followed_to_the_hardware() {
        let all = [
            of("physical", "eth0", "", "bond0"),
            of("bond", "bond0", "", ""),
            of("vlan", "bond0.7", "bond0", "br7"),
            of("veth", "veth1", "", "br7"),
            of("bridge", "br7", "", ""),
            of("bridge", "docker0", "", ""),
            of("veth", "veth2", "", "docker0"),
            of("wireguard", "wg0", "", ""),
        ];
        let bond = |vlan: Option<&str>| vec![("bond0".to_owned(), vlan.map(str::to_owned))];
        assert_eq!(told("bond0", &all), bond(None));
        assert_eq!(told("br7", &all), bond(Some("bond0.7")));
        assert_eq!(told("docker0", &all), []);
        assert_eq!(told("wg0", &all), []);
    }

    #[test]
    fn open_vswitch_leads_to_its_ports() {
        let all = [
            of("physical", "eth0", "", "ovs-system"),
            of("openvswitch", "ovs-system", "", ""),
            of("openvswitch", "br-ex", "", ""),
        ];
        assert_eq!(told("br-ex", &all), [("eth0".to_owned(), None)]);
    }

    #[test]
    fn a_container_has_what_it_was_given() {
        let all = [
            of("veth", "eth0", "", ""),
            of("macvlan", "eth1", "", ""),
            of("bridge", "br0", "", ""),
        ];
        assert_eq!(told("eth0", &all), [("eth0".to_owned(), None)]);
        assert_eq!(told("eth1", &all), [("eth1".to_owned(), None)]);
        assert_eq!(told("br0", &all), []);
    }

    #[test]
    fn circles_end() {
        let all = [of("vlan", "a", "b", ""), of("vlan", "b", "a", "")];
        assert_eq!(told("a", &all), []);
    }
}
