//! Firewalls: the kernel's rules, and the programs that manage them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::collect::command::{Output, find};
use crate::collect::{Roots, run};
use crate::facts::{Fact, Firewall, Firewalld, Iptables, Ufw, UfwRule, Zone};
use crate::limits;

pub(super) fn look(roots: &Roots) -> Firewall {
    let rules = run(&["nft", "-j", "list", "ruleset"])
        .and_then(Output::wanted)
        .and_then(|text| serde_json::from_str(&text).map_err(|error| error.to_string()));
    Firewall {
        iptables: iptables(roots, rules.as_ref().ok()),
        nftables: Fact::from("nft -j list ruleset", rules),
        firewalld: Fact::from("firewall-cmd", firewalld()),
        ufw: Fact::from("ufw status verbose", ufw()),
    }
}

/// Rules with extensions, which `nft` names and does not explain, and those of the kernel's older
/// tables, which it does not see. `-save` is asked because it makes no table that is not there.
fn iptables(roots: &Roots, nft: Option<&Value>) -> Vec<Iptables> {
    let mut found = Vec::new();
    for (family, program) in [("ip", "iptables"), ("ip6", "ip6tables")] {
        let usual = format!("{program}-save");
        let is_told = nft.map_or_else(|| find(&usual).is_none(), |all| !is_opaque(all, family));
        if !is_told {
            let save = format!("{program}-nft-save");
            found.push(saved(family, program, &[&save, &usual]));
        }
        let tables = roots.path(&format!("/proc/net/{family}_tables_names"));
        // Only root may read the names; others are told by `nft` already that they may not look.
        if std::fs::read_to_string(tables).is_ok_and(|names| !names.trim().is_empty()) {
            let old = format!("{program}-legacy");
            found.push(saved(family, &old, &[&format!("{old}-save"), &usual]));
        }
    }
    found
}

fn saved(family: &str, program: &str, commands: &[&str]) -> Iptables {
    let there = commands.iter().find(|command| find(command).is_some());
    let command = there
        .or_else(|| commands.last())
        .copied()
        .unwrap_or_default();
    let rules = run(&[command]).and_then(Output::wanted);
    Iptables {
        family: family.to_owned(),
        program: program.to_owned(),
        rules: Fact::from(command, rules.and_then(|text| seen_by(program, text))),
    }
}

/// Of the two kinds of `iptables-save` only one sees the older tables. There are some when it is asked.
fn seen_by(program: &str, text: String) -> Result<String, String> {
    let has_tables = text.lines().any(|line| line.starts_with('*'));
    if program.ends_with("-legacy") && (!has_tables || text.contains("(nf_tables)")) {
        return Err(format!(
            "{program} rules are loaded, but {program} is not installed"
        ));
    }
    Ok(text)
}

/// A rule of the family has parts that only `iptables` understands.
fn is_opaque(ruleset: &Value, family: &str) -> bool {
    let items = ruleset.get("nftables").and_then(Value::as_array);
    let rules = items
        .into_iter()
        .flatten()
        .filter_map(|item| item.get("rule"));
    let mut mine = rules.filter(|rule| rule.get("family").and_then(Value::as_str) == Some(family));
    mine.any(|rule| {
        let parts = rule.get("expr").and_then(Value::as_array);
        parts
            .into_iter()
            .flatten()
            .any(|part| part.get("xt").is_some())
    })
}

fn firewalld() -> Result<Option<Firewalld>, String> {
    let ask = |option: &str| run(&["firewall-cmd", option])?.wanted();
    if find("firewall-cmd").is_none() {
        return Ok(None);
    }
    if run(&["firewall-cmd", "--state"])?.stdout.trim() != "running" {
        return Ok(None);
    }
    let zones = zones(&ask("--list-all-zones")?);
    let default_zone = ask("--get-default-zone")?.trim().to_owned();
    let is_used = |name: &str, zone: &Zone| {
        name == default_zone || !zone.interfaces.is_empty() || !zone.sources.is_empty()
    };
    let used = zones.iter().filter(|(name, zone)| is_used(name, zone));
    let services: BTreeSet<&str> = used.flat_map(|(_, zone)| named_services(zone)).collect();
    let mut ports = BTreeMap::new();
    for name in services.into_iter().take(limits::FIREWALL_SERVICES_MAX) {
        let told = ask(&format!("--info-service={name}"))?;
        ports.insert(name.to_owned(), field(&told, "ports"));
    }
    Ok(Some(Firewalld {
        default_zone,
        services: ports,
        zones,
    }))
}

/// Services that a zone lets in, and those of its rules with conditions.
fn named_services(zone: &Zone) -> impl Iterator<Item = &str> {
    let in_rules = zone.rich_rules.iter().filter_map(|rule| {
        let (_, rest) = rule.split_once(" service name=\"")?;
        rest.split('"').next()
    });
    zone.services.iter().map(String::as_str).chain(in_rules)
}

/// The words of a line `  name: …`.
fn field(text: &str, name: &str) -> Vec<String> {
    let line = text
        .lines()
        .find_map(|line| line.trim().strip_prefix(name)?.strip_prefix(':'));
    let words = line.unwrap_or_default().split_whitespace();
    words.map(str::to_owned).collect()
}

/// `firewall-cmd --list-all-zones`: names at the margin, fields below them.
fn zones(text: &str) -> BTreeMap<String, Zone> {
    let mut blocks: Vec<(&str, Vec<&str>)> = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        if line.starts_with([' ', '\t']) {
            if let Some((_, lines)) = blocks.last_mut() {
                lines.push(line);
            }
        } else {
            let name = line.split_whitespace().next().unwrap_or_default();
            blocks.push((name, Vec::new()));
        }
    }
    let zone = |lines: Vec<&str>| {
        let text = lines.join("\n");
        let rich = lines.iter().map(|line| line.trim());
        Zone {
            target: field(&text, "target").concat(),
            interfaces: field(&text, "interfaces"),
            sources: field(&text, "sources"),
            services: field(&text, "services"),
            ports: field(&text, "ports"),
            protocols: field(&text, "protocols"),
            rich_rules: rich
                .filter(|line| line.starts_with("rule "))
                .map(str::to_owned)
                .collect(),
        }
    };
    blocks
        .into_iter()
        .map(|(name, lines)| (name.to_owned(), zone(lines)))
        .collect()
}

fn ufw() -> Result<Option<Ufw>, String> {
    if find("ufw").is_none() {
        return Ok(None);
    }
    let text = run(&["ufw", "status", "verbose"])?.wanted()?;
    Ok(ufw_status(&text))
}

/// `3260/tcp on eth1    ALLOW IN    Anywhere    # a comment`; columns are as wide as they must be.
fn ufw_status(text: &str) -> Option<Ufw> {
    if !text.lines().any(|line| line.trim() == "Status: active") {
        return None;
    }
    let rule = |line: &str| {
        let cut = |action: &str| {
            let (to, from) = line.split_once(&format!(" {action} IN "))?;
            let from = from.split(" # ").next().unwrap_or_default();
            let from = from.trim().trim_end_matches("(log)");
            Some(UfwRule {
                to: to.trim().to_owned(),
                action: action.to_owned(),
                from: from.trim().to_owned(),
            })
        };
        let actions = ["ALLOW", "LIMIT", "DENY", "REJECT"];
        // A comment may hold the words of another action: the first of a line is meant.
        let found = actions.into_iter().filter_map(cut);
        found.min_by_key(|rule| rule.to.len())
    };
    Some(Ufw {
        allows: text
            .lines()
            .any(|line| line.starts_with("Default: allow (incoming)")),
        rules: text.lines().filter_map(rule).collect(),
    })
}

/// Families whose chains see IP packets that come in.
pub(crate) const fn addressed_families() -> [&'static str; 3] {
    ["inet", "ip", "ip6"]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ufw_is_read() {
        let text = "Status: active\nLogging: on (low)\n\
                    Default: deny (incoming), allow (outgoing), disabled (routed)\n\n\
                    To                         Action      From\n\
                    --                         ------      ----\n\
                    22/tcp                     ALLOW IN    Anywhere                  \n\
                    3261/tcp (v6) on eth1      DENY IN     Anywhere (v6)             \n\
                    3262                       LIMIT IN    Anywhere   # my ALLOW IN thing\n\
                    3265/tcp                   ALLOW IN    10.0.0.0/8                 (log)\n\n\
                    53                         ALLOW OUT   Anywhere                  \n\
                    Anywhere on eth0           ALLOW FWD   Anywhere on eth1\n";
        let found = ufw_status(text).unwrap();
        assert!(!found.allows);
        let rules = found.rules.iter();
        let rules: Vec<[&str; 3]> = rules
            .map(|rule| [rule.to.as_str(), &rule.action, &rule.from])
            .collect();
        assert_eq!(
            rules,
            [
                ["22/tcp", "ALLOW", "Anywhere"],
                ["3261/tcp (v6) on eth1", "DENY", "Anywhere (v6)"],
                ["3262", "LIMIT", "Anywhere"],
                ["3265/tcp", "ALLOW", "10.0.0.0/8"],
            ]
        );
        assert_eq!(ufw_status("Status: inactive\n"), None);
    }

    #[test]
    fn zones_are_read() {
        let text = "public (default, active)\n  target: default\n  icmp-block-inversion: no\n  \
                    interfaces: eth0 eth2\n  sources: \n  services: dhcpv6-client ssh\n  \
                    ports: 3000-3100/tcp\n  protocols: \n  forward-ports: \n  source-ports: \n  \
                    rich rules: \n\trule service name=\"iscsi-target\" accept\n\n\
                    trusted\n  target: ACCEPT\n  interfaces: \n";
        let found = zones(text);
        let public = &found["public"];
        assert_eq!(public.interfaces, ["eth0", "eth2"]);
        assert_eq!(public.ports, ["3000-3100/tcp"]);
        let services: Vec<&str> = named_services(public).collect();
        assert_eq!(services, ["dhcpv6-client", "ssh", "iscsi-target"]);
        assert_eq!(found["trusted"].target, "ACCEPT");
    }

    #[test]
    fn who_does_not_see_the_older_tables_is_not_believed() {
        let old = "# Generated by iptables-save v1.8.9 on Fri Dec 18\n*filter\n:INPUT DROP [0:0]\n";
        let new = old.replace("v1.8.9", "v1.8.9 (nf_tables)");
        for (program, text, is_seen) in [
            ("iptables-legacy", old, true),
            ("iptables-legacy", &new, false),
            ("iptables-legacy", "", false),
            ("iptables", &new, true),
            ("iptables", "", true),
        ] {
            let found = seen_by(program, text.to_owned());
            assert_eq!(found.is_ok(), is_seen, "{program}: {text}");
        }
    }

    #[test]
    fn rules_that_nft_cannot_explain_are_seen() {
        let rule = |part: Value| json!({"nftables": [{"rule": {"family": "ip", "expr": [part]}}]});
        let foreign = rule(json!({"xt": {"type": "match", "name": "conntrack"}}));
        assert!(is_opaque(&foreign, "ip") && !is_opaque(&foreign, "ip6"));
        assert!(!is_opaque(&rule(json!({"drop": null})), "ip"));
    }
}
