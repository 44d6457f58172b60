//! Firewalls: whether our ports are let in, judged by whoever is in charge.

use std::cmp::Reverse;

use ipnet::IpNet;
use serde_json::{Value, json};

use crate::check::{Judged, Missing, Seen, Verdict, known};
use crate::facts::{Facts, Interface, Known};
use crate::fix::Fix;
use crate::rules::nft::{self, Block, Fate};
use crate::rules::{firewalld, iptables, network, ufw};
use crate::wishes::{MOVE_PORTS, Port, Protocol, Purpose, Role, Selector, Wishes};

pub(super) const WHY: &str = "Other hosts cannot reach the service on this port.";

/// What a manager does with a new connection.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Door {
    Open,
    Closed,
    /// It depends: on this rule.
    Depends(String),
}

/// Where connections to our ports come from, as far as it was told.
#[derive(Debug)]
pub(super) struct Storage<'a> {
    /// Interfaces that they come by; where nothing was told, all that lead to other hosts.
    pub(super) interfaces: Vec<&'a Interface>,
    /// Networks of the senders; empty where nothing was told.
    pub(super) nets: Vec<IpNet>,
    /// How it is told.
    pub(super) flag: &'static str,
}

impl<'a> Storage<'a> {
    /// `purpose`: that of the network that they come by.
    fn of(host: &'a Facts, wishes: &Wishes, purpose: Purpose) -> Self {
        let all = host.interfaces.get().map_or(&[][..], Vec::as_slice);
        let told = wishes.networks.iter();
        let told = told.filter(|one| one.purpose == purpose);
        let (mut interfaces, mut nets) = (Vec::new(), Vec::new());
        for network in told {
            let found = network::found_on(network, all);
            match &network.on {
                Selector::Net(net) => nets.push(net.trunc()),
                Selector::Interface(_) => {
                    let routable = found.iter().flat_map(|one| &one.addresses);
                    let routable = routable.filter(|net| !super::is_link_local(net.addr()));
                    nets.extend(routable.map(IpNet::trunc));
                }
            }
            interfaces.extend(found);
        }
        if interfaces.is_empty() {
            interfaces = network::carrying(all);
        }
        let flag = match (wishes.role, purpose) {
            (Role::Branch, _) => "--network NETWORK",
            (_, Purpose::Storage) => "--network storage=INTERFACE",
            (_, Purpose::Private) => "--network private=INTERFACE",
            (_, Purpose::Public) => "--network public=INTERFACE",
        };
        Self {
            interfaces,
            nets,
            flag,
        }
    }

    fn names(&self) -> Vec<String> {
        self.nets.iter().map(ToString::to_string).collect()
    }
}

/// Each of our ports.
pub(super) fn judge(host: &Facts, wishes: &Wishes) -> Judged {
    let ports = wishes.doors();
    if ports.is_empty() {
        return Ok(vec![Seen::ok("this role needs no open ports")]);
    }
    each(host, &Storage::of(host, wishes, Purpose::Storage), &ports)
}

/// The ports by which virtual machines come from other nodes. Says nothing of a host without QEMU, which gets none.
pub(super) fn moves(host: &Facts, wishes: &Wishes) -> Judged {
    let qemu = host.tools.get("qemu-system-x86_64");
    if qemu.is_none_or(|qemu| qemu.get().is_none()) {
        return Ok(Vec::new());
    }
    let (first, last) = (*MOVE_PORTS.start(), *MOVE_PORTS.end());
    let all = format!("ports {first} to {last}");
    let ports: Vec<Port> = MOVE_PORTS.map(Port::tcp).collect();
    let judged = each(host, &Storage::of(host, wishes, Purpose::Private), &ports)?;
    let worst = judged.into_iter().min_by_key(|one| Reverse(one.verdict));
    let Some(mut seen) = worst.filter(|one| one.verdict > Verdict::Ok) else {
        return Ok(vec![Seen::ok(format!("the firewall allows {all}"))]);
    };
    // All else that the host does goes on without them.
    seen.verdict = seen.verdict.min(Verdict::Warning);
    seen.subject = format!("{first}-{last}");
    seen.saw = format!("live migration uses {all}: {}", seen.saw);
    seen.why = "Live migrations to this host fail.".to_owned();
    seen.fix = seen.fix.map(|fix| fix.up_to(last));
    seen.mend = match &seen.fix {
        Some(fix) => fix.command(),
        None => format!("allow TCP {all} from the other cluster nodes"),
    };
    Ok(vec![seen])
}

/// Each of these ports, by whoever is in charge.
fn each(host: &Facts, storage: &Storage<'_>, ports: &[Port]) -> Judged {
    let firewall = &host.firewall;
    if let Some(Some(manager)) = firewall.firewalld.get() {
        let each = ports.iter();
        return Ok(each
            .flat_map(|port| firewalld::judge(manager, storage, *port))
            .collect());
    }
    if let Some(Some(manager)) = firewall.ufw.get() {
        let each = ports.iter();
        return Ok(each
            .map(|port| ufw::judge(manager, storage, storage.names(), *port))
            .collect());
    }
    let unsure = [
        missing(&firewall.firewalld.how, &firewall.firewalld.known),
        missing(&firewall.ufw.how, &firewall.ufw.known),
    ];
    let alone = unsure.iter().all(Option::is_none);
    let (rules, unread) = rules(host)?;
    let mut seen = Vec::new();
    for port in ports {
        let fate = nft::fate(&rules, *port).map_err(Missing::new)?;
        let one = match (fate, &unread) {
            // Rules of a manager that could not be asked are not ours to add to.
            (Fate::Blocked(block), _) => blocked(*port, &block, &storage.names(), alone),
            (_, Some(why)) => Seen::not_run(format!("cannot read all firewall rules: {why}")),
            (Fate::Open, None) => Seen::ok(format!("the firewall allows {port}")),
            (Fate::Depends(what), None) => depends(*port, &what),
        };
        seen.push(one.about(about(*port)));
    }
    Ok(seen)
}

fn missing<T>(how: &str, known: &Known<T>) -> Option<String> {
    match known {
        Known::Unknown(why) => Some(format!("{how}: {why}")),
        Known::Value(_) => None,
    }
}

/// The kernel's rules, those of `iptables` in place of what `nft` tells of them; and why some are not
/// known.
fn rules(host: &Facts) -> Result<(Value, Option<String>), Missing> {
    let firewall = &host.firewall;
    let (mut others, mut unread) = (Vec::new(), None);
    let nft_tells = firewall.nftables.get().is_some();
    for listing in &firewall.iptables {
        match &listing.rules.known {
            Known::Value(text) => {
                others.extend(iptables::read(text, &listing.family, &listing.program));
            }
            // `nft` tells of these, too, and of the rest that it depends.
            Known::Unknown(_) if nft_tells && !listing.program.ends_with("-legacy") => {}
            Known::Unknown(_) => unread = missing(&listing.rules.how, &listing.rules.known),
        }
    }
    let nft = match (&firewall.nftables.known, firewall.iptables.is_empty()) {
        (Known::Value(rules), _) => Some(rules),
        // A host without `nft` has the rules of `iptables` alone.
        (Known::Unknown(why), false) if why.contains("not installed") => None,
        (Known::Unknown(_), _) => Some(known(&firewall.nftables)?),
    };
    let nft = nft.and_then(|rules| rules.get("nftables")?.as_array());
    let is_twice = |item: &&Value| {
        let mut told = others.iter().filter_map(|other| other.get("chain"));
        let place = |item: &Value| Some((item.get("family")?.clone(), item.get("table")?.clone()));
        let mine = item.get("chain").or_else(|| item.get("rule"));
        mine.is_some_and(|mine| told.any(|chain| place(chain) == place(mine)))
    };
    let mut all: Vec<Value> = nft
        .into_iter()
        .flatten()
        .filter(|item| !is_twice(item))
        .cloned()
        .collect();
    all.extend(others);
    Ok((json!({ "nftables": all }), unread))
}

/// What a finding is about.
pub(super) fn about(port: Port) -> String {
    match port.protocol {
        Protocol::Tcp => port.number.to_string(),
        Protocol::Udp => format!("{}/udp", port.number),
    }
}

pub(super) fn depends(port: Port, what: &str) -> Seen {
    Seen::note(format!("{port} may be blocked, depending on: {what}"))
        .why("The rule matches on a source address, an interface or a counter, which this check cannot evaluate.")
        .mend("test from the other host: `sanctum doctor --peer ADDRESS`, with this host's address")
}

fn blocked(port: Port, block: &Block, from: &[String], alone: bool) -> Seen {
    let seen = Seen::failure(format!("{port} is blocked: {}", block.what)).why(WHY);
    if let Some(program) = &block.program {
        return seen.mend(format!(
            "{program} -I {} -p {} --dport {} -j ACCEPT; then add the rule to the saved iptables configuration",
            block.chain,
            port.protocol.name(),
            port.number
        ));
    }
    let fix = Fix::Nftables {
        family: block.family.clone(),
        table: block.table.clone(),
        chain: block.chain.clone(),
        port: port.number,
        to: None,
        protocol: port.protocol,
        from: from
            .iter()
            .filter(|net| fits(&block.family, net))
            .cloned()
            .collect(),
    };
    let narrowed_away = !from.is_empty() && !from.iter().any(|net| fits(&block.family, net));
    if block.simple && alone && !narrowed_away && is_plain(&fix) {
        return seen.fix(fix);
    }
    let command = fix.command();
    seen.mend(format!(
        "the chain has conditional rules, so choose the position of the new rule yourself, for example: {command}"
    ))
}

fn fits(family: &str, net: &str) -> bool {
    match family {
        "ip" => !net.contains(':'),
        "ip6" => net.contains(':'),
        _ => true,
    }
}

/// Names that are no trap in a command line or a file of rules.
fn is_plain(fix: &Fix) -> bool {
    let Fix::Nftables { table, chain, .. } = fix else {
        return false;
    };
    let plain = |name: &str| {
        let fine = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
        name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') && name.chars().all(fine)
    };
    plain(table) && plain(chain)
}
