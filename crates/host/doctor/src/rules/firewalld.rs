//! What firewalld lets in. Each interface is in one zone, and the zone says what is open.

use std::collections::BTreeSet;

use ipnet::IpNet;

use crate::check::Seen;
use crate::facts::{Firewalld, Zone};
use crate::fix::Fix;
use crate::rules::firewall::{Door, Storage, WHY, about, depends};
use crate::wishes::Port;

/// One port, in each zone that connections to it come by.
pub(super) fn judge(manager: &Firewalld, storage: &Storage<'_>, port: Port) -> Vec<Seen> {
    let zones = zones(manager, storage);
    let doors = zones.iter().map(|zone| (*zone, door(manager, zone, port)));
    let doors: Vec<(&str, Door)> = doors.collect();
    let open = doors.iter().find(|(_, door)| *door == Door::Open);
    // Where it is not told which network is for storage, one that lets it in is enough.
    let enough = open.filter(|_| storage.nets.is_empty());
    if let Some((zone, _)) = enough {
        let text = format!("firewalld allows {port} (zone {zone})");
        return vec![Seen::ok(text).about(about(port))];
    }
    let is_sure = !storage.nets.is_empty() || doors.len() == 1;
    let one = |(zone, door): (&str, Door)| {
        let fix = Fix::Firewalld {
            zone: zone.to_owned(),
            port: port.number,
            to: None,
            protocol: port.protocol,
        };
        let seen = match door {
            Door::Open => Seen::ok(format!("firewalld allows {port} (zone {zone})")),
            Door::Depends(rule) => depends(port, &format!("{rule} (firewalld, zone {zone})")),
            Door::Closed => {
                let seen = Seen::failure(format!("firewalld (zone {zone}) blocks {port}"));
                let seen = seen.why(WHY);
                if is_sure {
                    seen.fix(fix)
                } else {
                    seen.mend(format!(
                        "specify the clients' network ({}), or open the port in this zone: {}",
                        storage.flag,
                        fix.command()
                    ))
                }
            }
        };
        seen.about(about(port))
    };
    doors.into_iter().map(one).collect()
}

/// Zones that the connections come by: that of their senders, else those of the interfaces.
fn zones<'a>(manager: &'a Firewalld, storage: &Storage<'_>) -> BTreeSet<&'a str> {
    let holds = |source: &String, net: &IpNet| {
        let source = source.parse::<IpNet>();
        source.is_ok_and(|source| source.contains(net))
    };
    let of_senders = manager.zones.iter().find(|(_, zone)| {
        let is_in = |net: &IpNet| zone.sources.iter().any(|source| holds(source, net));
        !storage.nets.is_empty() && storage.nets.iter().all(is_in)
    });
    if let Some((name, _)) = of_senders {
        return BTreeSet::from([name.as_str()]);
    }
    let of = |interface: &str| {
        let mut zones = manager.zones.iter();
        let found = zones.find(|(_, zone)| zone.interfaces.iter().any(|name| name == interface));
        found.map_or(manager.default_zone.as_str(), |(name, _)| name.as_str())
    };
    let mut found: BTreeSet<&str> = storage.interfaces.iter().map(|one| of(&one.name)).collect();
    if found.is_empty() {
        found.insert(&manager.default_zone);
    }
    found
}

fn door(manager: &Firewalld, zone: &str, port: Port) -> Door {
    let Some(zone) = manager.zones.get(zone) else {
        return Door::Closed;
    };
    let concerns = |rule: &&String| is_about(rule, manager, port);
    if let Some(rule) = zone.rich_rules.iter().find(concerns) {
        return Door::Depends(rule.clone());
    }
    if lets_in(zone, manager, port) {
        Door::Open
    } else {
        Door::Closed
    }
}

fn lets_in(zone: &Zone, manager: &Firewalld, port: Port) -> bool {
    let mut services = zone.services.iter();
    zone.target == "ACCEPT"
        || zone
            .protocols
            .iter()
            .any(|protocol| protocol == port.protocol.name())
        || holds(&zone.ports, port)
        || services.any(|name| is_of_service(manager, name, port))
}

fn is_of_service(manager: &Firewalld, name: &str, port: Port) -> bool {
    let ports = manager.services.get(name);
    ports.is_some_and(|ports| holds(ports, port))
}

/// `3260/tcp` or `3000-3100/tcp` among them.
fn holds(ports: &[String], port: Port) -> bool {
    ports.iter().any(|one| {
        let Some(range) = one
            .strip_suffix(port.protocol.name())
            .and_then(|one| one.strip_suffix('/'))
        else {
            return false;
        };
        let (low, high) = range.split_once('-').unwrap_or((range, range));
        let ends = (low.parse::<u16>(), high.parse::<u16>());
        matches!(ends, (Ok(low), Ok(high)) if (low..=high).contains(&port.number))
    })
}

/// A rule with conditions that speaks of the port, or of everything.
fn is_about(rule: &str, manager: &Firewalld, port: Port) -> bool {
    let value = |name: &str| rule.split_once(name)?.1.split('"').next();
    if let Some(range) = value(" port port=\"") {
        let protocol = port.protocol.name();
        return rule.contains(&format!("protocol=\"{protocol}\""))
            && holds(&[format!("{range}/{protocol}")], port);
    }
    if let Some(service) = value(" service name=\"") {
        return is_of_service(manager, service, port);
    }
    let others = [
        " protocol value",
        " icmp-",
        " masquerade",
        "forward-port",
        "source-port",
    ];
    !others.iter().any(|word| rule.contains(word))
}

#[cfg(test)]
mod tests {
    use super::super::testing::interface;
    use super::*;
    use crate::check::Verdict;

    fn manager() -> Firewalld {
        let zone = |interfaces: &[&str], services: &[&str]| Zone {
            target: "default".to_owned(),
            interfaces: interfaces.iter().map(|name| (*name).to_owned()).collect(),
            services: services.iter().map(|name| (*name).to_owned()).collect(),
            ..Zone::default()
        };
        Firewalld {
            default_zone: "public".to_owned(),
            zones: [
                ("public".to_owned(), zone(&[], &["ssh"])),
                ("san".to_owned(), zone(&["eth1"], &["ssh"])),
            ]
            .into(),
            services: [
                ("ssh".to_owned(), vec!["22/tcp".to_owned()]),
                ("iscsi-target".to_owned(), vec!["3260/tcp".to_owned()]),
            ]
            .into(),
        }
    }

    /// Verdicts, and the zones where it would be opened.
    fn judged(manager: &Firewalld, told: bool) -> (Vec<Verdict>, Vec<String>) {
        let all = [
            interface("eth0", "10.0.1.1/24"),
            interface("eth1", "10.0.2.1/24"),
        ];
        let storage = Storage {
            interfaces: all
                .iter()
                .filter(|one| !told || one.name == "eth1")
                .collect(),
            nets: told
                .then(|| "10.0.2.0/24".parse().unwrap())
                .into_iter()
                .collect(),
            flag: "",
        };
        let seen = judge(manager, &storage, Port::tcp(3260));
        let zones = seen.iter().filter_map(|one| match &one.fix {
            Some(Fix::Firewalld { zone, .. }) => Some(zone.clone()),
            _ => None,
        });
        let zones = zones.collect();
        (seen.iter().map(|one| one.verdict).collect(), zones)
    }

    #[test]
    fn the_zone_of_the_storage_interface_counts() {
        let mut manager = manager();
        let closed = (vec![Verdict::Failure], vec!["san".to_owned()]);
        assert_eq!(judged(&manager, true), closed);
        // Open in the wrong zone.
        let public = manager.zones.get_mut("public").unwrap();
        public.ports.push("3260/tcp".to_owned());
        assert_eq!(judged(&manager, true), closed);
        assert_eq!(judged(&manager, false), (vec![Verdict::Ok], vec![]));
    }

    #[test]
    fn services_targets_ranges_and_senders_count() {
        let open = (vec![Verdict::Ok], vec![]);
        let changes: [fn(&mut Zone); 4] = [
            |zone| zone.services.push("iscsi-target".to_owned()),
            |zone| zone.target = "ACCEPT".to_owned(),
            |zone| zone.ports.push("3000-3300/tcp".to_owned()),
            |zone| zone.protocols.push("tcp".to_owned()),
        ];
        for change in changes {
            let mut manager = manager();
            change(manager.zones.get_mut("san").unwrap());
            assert_eq!(judged(&manager, true), open);
        }
        let mut manager = manager();
        let by_sender = Zone {
            target: "ACCEPT".to_owned(),
            sources: vec!["10.0.0.0/16".to_owned()],
            ..Zone::default()
        };
        manager.zones.insert("lab".to_owned(), by_sender);
        assert_eq!(judged(&manager, true), open);
    }

    #[test]
    fn nobody_guesses_which_of_several_zones_is_meant() {
        let found = judged(&manager(), false);
        assert_eq!(found, (vec![Verdict::Failure; 2], vec![]));
    }

    #[test]
    fn rules_with_conditions_make_it_depend() {
        for (rule, verdict) in [
            (r#"rule service name="iscsi-target" accept"#, Verdict::Note),
            (
                r#"rule family="ipv4" source address="10.9.0.0/16" drop"#,
                Verdict::Note,
            ),
            (
                r#"rule port port="3260" protocol="tcp" reject"#,
                Verdict::Note,
            ),
            (r#"rule service name="ssh" accept"#, Verdict::Failure),
            (
                r#"rule port port="80" protocol="tcp" accept"#,
                Verdict::Failure,
            ),
        ] {
            let mut manager = manager();
            let zone = manager.zones.get_mut("san").unwrap();
            zone.rich_rules.push(rule.to_owned());
            assert_eq!(judged(&manager, true).0, [verdict], "{rule}");
        }
    }
}
