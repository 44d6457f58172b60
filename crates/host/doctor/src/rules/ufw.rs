//! What ufw lets in: the first of its rules that holds decides, then its default.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::check::Seen;
use crate::facts::{Ufw, UfwRule};
use crate::fix::Fix;
use crate::rules::firewall::{Door, Storage, WHY, about, depends};
use crate::rules::nft::Truth::{self, Maybe, No, Yes};
use crate::wishes::Port;

/// One port. `from` are the networks that it would be opened for; empty: everybody.
pub(super) fn judge(manager: &Ufw, storage: &Storage<'_>, from: Vec<String>, port: Port) -> Seen {
    let (door, by_rule) = door(manager, storage, port);
    let fix = Fix::Ufw {
        port: port.number,
        to: None,
        protocol: port.protocol,
        from,
    };
    let seen = match (door, by_rule) {
        (Door::Open, _) => Seen::ok(format!("ufw allows {port}")),
        (Door::Depends(rule), _) => depends(port, &format!("{rule} (ufw)")),
        (Door::Closed, None) => Seen::failure(format!("ufw blocks {port}"))
            .why(WHY)
            .fix(fix),
        // Somebody meant it. An allowance of ours would take its place, or stand behind it in vain.
        (Door::Closed, Some(rule)) => Seen::failure(format!(
            "a ufw rule blocks {port}: {}",
            told(rule)
        ))
        .why(WHY)
        .mend("find the rule with `ufw status numbered`, then delete it with `ufw delete NUMBER`"),
    };
    seen.about(about(port))
}

fn told(rule: &UfwRule) -> String {
    format!("{} {} from {}", rule.action, rule.to, rule.from)
}

/// What becomes of a connection, and the rule that refuses it.
fn door<'a>(manager: &'a Ufw, storage: &Storage<'_>, port: Port) -> (Door, Option<&'a UfwRule>) {
    let (mut allowed, mut refused) = (None, None);
    let unless = |rule: &UfwRule| Door::Depends(told(rule));
    for rule in &manager.rules {
        let allows = matches!(rule.action.as_str(), "ALLOW" | "LIMIT");
        match (holds(rule, storage, port), allows) {
            (No, _) => {}
            (Maybe, true) => allowed = allowed.or(Some(rule)),
            (Maybe, false) => refused = refused.or(Some(rule)),
            (Yes, true) => return (refused.map_or(Door::Open, unless), None),
            (Yes, false) => return (allowed.map_or(Door::Closed, unless), Some(rule)),
        }
    }
    let (door, doubt) = if manager.allows {
        (Door::Open, refused)
    } else {
        (Door::Closed, allowed)
    };
    (doubt.map_or(door, unless), None)
}

fn holds(rule: &UfwRule, storage: &Storage<'_>, port: Port) -> Truth {
    // IPv6 has rules of its own, which ufw makes and shows along with these.
    if rule.to.contains("(v6)") || rule.from.contains("(v6)") {
        return No;
    }
    let (to, interface) = match rule.to.split_once(" on ") {
        Some((to, interface)) => (to, Some(interface.trim())),
        None => (rule.to.as_str(), None),
    };
    to_port(to, port)
        .and(by_interface(interface, storage))
        .and(from_sender(&rule.from, storage))
}

/// `3260/tcp`, `80,443/tcp`, `3000:3100/tcp`, `Anywhere`, `10.0.0.1 3260/tcp`, `80/tcp (Nginx)`.
fn to_port(to: &str, port: Port) -> Truth {
    let ours = port.protocol.name();
    let to = to.split(" (").next().unwrap_or_default();
    let mut words: Vec<&str> = to.split_whitespace().collect();
    let ports = words.pop().unwrap_or_default();
    let (ports, protocol) = ports.split_once('/').unwrap_or((ports, ours));
    let is_in = |range: &str| {
        let (low, high) = range.split_once(':').unwrap_or((range, range));
        let ends = (low.parse::<u16>(), high.parse::<u16>());
        matches!(ends, (Ok(low), Ok(high)) if (low..=high).contains(&port.number))
    };
    // An address alone: `10.0.0.1`, `10.0.0.0/24`.
    let is_address = to.parse::<IpNet>().is_ok() || to.parse::<IpAddr>().is_ok();
    if is_address {
        return Maybe;
    }
    if protocol != ours || !(ports == "Anywhere" || ports.split(',').any(is_in)) {
        return No;
    }
    if words.is_empty() { Yes } else { Maybe }
}

fn by_interface(name: Option<&str>, storage: &Storage<'_>) -> Truth {
    let Some(name) = name else { return Yes };
    let names: Vec<&str> = storage.interfaces.iter().map(|one| &*one.name).collect();
    if names == [name] {
        Yes
    } else if names.is_empty() || names.contains(&name) {
        Maybe
    } else {
        No
    }
}

/// `Anywhere`, `10.0.0.0/8`, `10.0.0.1/esp`, `10.0.0.1 1024/tcp`.
fn from_sender(from: &str, storage: &Storage<'_>) -> Truth {
    if from == "Anywhere" {
        return Yes;
    }
    let address = from.parse::<IpAddr>().map(IpNet::from);
    let Ok(net) = from.parse::<IpNet>().or(address) else {
        return Maybe;
    };
    let apart = |mine: &IpNet| !net.contains(mine) && !mine.contains(&net);
    if storage.nets.is_empty() {
        Maybe
    } else if storage.nets.iter().all(|mine| net.contains(mine)) {
        Yes
    } else if storage.nets.iter().all(apart) {
        No
    } else {
        Maybe
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::interface;
    use super::*;
    use crate::check::Verdict;

    fn judged(rules: &[&str], told: bool) -> Seen {
        let rule = |text: &&str| {
            let words: Vec<&str> = text.split('|').collect();
            let [to, action, from] = words.as_slice() else {
                panic!("{text}");
            };
            UfwRule {
                to: (*to).to_owned(),
                action: (*action).to_owned(),
                from: (*from).to_owned(),
            }
        };
        let manager = Ufw {
            allows: false,
            rules: rules.iter().map(rule).collect(),
        };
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
        judge(&manager, &storage, Vec::new(), Port::tcp(3260))
    }

    #[test]
    fn rules_for_everybody_decide() {
        for (rules, verdict) in [
            (&[][..], Verdict::Failure),
            (&["3260/tcp|ALLOW|Anywhere"], Verdict::Ok),
            (&["3260|LIMIT|Anywhere"], Verdict::Ok),
            (&["860,3260/tcp|ALLOW|Anywhere"], Verdict::Ok),
            (&["3000:3300/tcp|ALLOW|Anywhere"], Verdict::Ok),
            (&["Anywhere|ALLOW|Anywhere"], Verdict::Ok),
            (&["3260/tcp (iSCSI)|ALLOW|Anywhere"], Verdict::Ok),
            (&["3260/udp|ALLOW|Anywhere"], Verdict::Failure),
            (&["3260/tcp (v6)|ALLOW|Anywhere (v6)"], Verdict::Failure),
            (
                &["3260/tcp|REJECT|Anywhere", "3260/tcp|ALLOW|Anywhere"],
                Verdict::Failure,
            ),
        ] {
            let seen = judged(rules, false);
            assert_eq!(seen.verdict, verdict, "{rules:?}");
            let by_rule = rules.iter().any(|rule| rule.contains("REJECT"));
            let is_mended = verdict == Verdict::Failure && !by_rule;
            assert_eq!(seen.fix.is_some(), is_mended, "{rules:?}");
        }
    }

    #[test]
    fn narrowed_rules_make_it_depend_unless_the_storage_network_is_told() {
        for (rules, untold, told) in [
            // One address that is banned.
            (
                &["Anywhere|DENY|203.0.113.5", "3260/tcp|ALLOW|Anywhere"][..],
                Verdict::Note,
                Verdict::Ok,
            ),
            (
                &["3260/tcp on eth1|ALLOW|Anywhere"],
                Verdict::Note,
                Verdict::Ok,
            ),
            (
                &["3260/tcp on eth0|ALLOW|Anywhere"],
                Verdict::Note,
                Verdict::Failure,
            ),
            (
                &["Anywhere|ALLOW|10.0.0.9"],
                Verdict::Note,
                Verdict::Failure,
            ),
            (&["3260/tcp|ALLOW|10.0.2.0/24"], Verdict::Note, Verdict::Ok),
            (&["3260/tcp|ALLOW|10.0.2.7"], Verdict::Note, Verdict::Note),
            (
                &["10.0.2.1 3260/tcp|ALLOW|Anywhere"],
                Verdict::Note,
                Verdict::Note,
            ),
            (
                &["Anywhere|ALLOW|10.0.2.7/esp"],
                Verdict::Note,
                Verdict::Note,
            ),
        ] {
            assert_eq!(judged(rules, false).verdict, untold, "{rules:?}");
            assert_eq!(judged(rules, true).verdict, told, "{rules:?}, told");
        }
    }
}
