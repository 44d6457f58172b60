//! Rules as `iptables-save` writes them, put into the words of `nft`: one walk follows both.

use std::collections::BTreeSet;

use serde_json::{Value, json};

/// Extensions that say nothing beyond their options.
const TRANSPARENT: [&str; 7] = [
    "addrtype",
    "comment",
    "conntrack",
    "multiport",
    "state",
    "tcp",
    "udp",
];

/// Targets after which the next rule counts.
const PASSING: [&str; 12] = [
    "AUDIT", "CHECKSUM", "CLASSIFY", "CONNMARK", "CT", "DSCP", "LOG", "MARK", "NFLOG", "SET",
    "TCPMSS", "TRACE",
];

/// The chains and rules of all tables. Those of the older interface have tables of their own in the
/// kernel, though of the same names.
pub(super) fn read(text: &str, family: &str, program: &str) -> Vec<Value> {
    let (mut table, mut chains) = (String::new(), BTreeSet::new());
    let mut found = Vec::new();
    for line in text.lines() {
        if let Some(name) = line.strip_prefix('*') {
            table = name.trim().to_owned();
            if program.ends_with("-legacy") {
                table.push_str(" (legacy)");
            }
            chains.clear();
        } else if let Some(rest) = line.strip_prefix(':') {
            let mut words = rest.split_whitespace();
            let name = words.next().unwrap_or_default();
            chains.insert(name.to_owned());
            let policy = words.next().unwrap_or_default().to_ascii_lowercase();
            let kind = if table.starts_with("nat") {
                "nat"
            } else {
                "filter"
            };
            found.push(
                json!({"chain": {"family": family, "table": table, "name": name,
                "type": kind, "hook": hook(name), "policy": policy, "program": program}}),
            );
        } else if let Some(rest) = line.strip_prefix("-A ") {
            let words = words(rest);
            let Some((chain, parts)) = words.split_first() else {
                continue;
            };
            found.push(
                json!({"rule": {"family": family, "table": table, "chain": chain,
                "line": line, "expr": expression(parts, &chains)}}),
            );
        }
    }
    found
}

fn hook(chain: &str) -> Option<&str> {
    match chain {
        "INPUT" => Some("input"),
        "PREROUTING" => Some("prerouting"),
        _ => None,
    }
}

/// Words as a shell would take them: in quotes, with a backslash before what means something.
fn words(line: &str) -> Vec<String> {
    let (mut found, mut word) = (Vec::new(), None::<String>);
    let (mut quoted, mut letters) = (false, line.chars());
    while let Some(letter) = letters.next() {
        match letter {
            '"' => {
                quoted = !quoted;
                word.get_or_insert_default();
            }
            '\\' => word.get_or_insert_default().extend(letters.next()),
            ' ' if !quoted => found.extend(word.take()),
            other => word.get_or_insert_default().push(other),
        }
    }
    found.extend(word);
    found
}

/// Conditions and verdict of a rule. What is not known here becomes a condition that may hold.
fn expression(parts: &[String], chains: &BTreeSet<String>) -> Vec<Value> {
    let mut found = Vec::new();
    let mut words = parts.iter().map(String::as_str).peekable();
    let mut operator = "==";
    while let Some(option) = words.next() {
        if option == "!" {
            operator = "!=";
            continue;
        }
        let mut values = Vec::new();
        // A comment may look like an option.
        values.extend(words.next_if(|word| option == "--comment" || is_value(word)));
        while let Some(value) = words.next_if(|word| is_value(word)) {
            values.push(value);
        }
        let value = values.first().copied().unwrap_or_default();
        match option {
            "-j" | "-g" => {
                // What follows are the target's own options.
                found.extend(verdict(option, value, chains));
                return found;
            }
            "-m" if TRANSPARENT.contains(&value) => {}
            "--comment" => {}
            _ => found.push(condition(option, &values, operator)),
        }
        operator = "==";
    }
    found
}

fn is_value(word: &str) -> bool {
    word != "!" && !word.starts_with('-')
}

fn condition(option: &str, values: &[&str], operator: &str) -> Value {
    let value = values.first().copied().unwrap_or_default();
    let list = || value.split(',').map(str::to_ascii_lowercase);
    let matched = |left: Value, right: Value| json!({"match": {"op": operator, "left": left, "right": right}});
    let certain = |holds: bool| json!({"certain": holds == (operator == "==")});
    match option {
        "-p" => matched(json!({"meta": {"key": "l4proto"}}), json!(value)),
        "-i" => matched(json!({"meta": {"key": "iifname"}}), json!(value)),
        "--dport" | "--dports" => {
            let ports: Vec<Value> = list().map(|range| ports(&range)).collect();
            let left = json!({"payload": {"protocol": "th", "field": "dport"}});
            matched(left, json!({ "set": ports }))
        }
        "--ctstate" | "--state" => {
            let states: Vec<String> = list().collect();
            matched(json!({"ct": {"key": "state"}}), json!({ "set": states }))
        }
        "--dst-type" => {
            let left = json!({"fib": {"result": "type", "flags": ["daddr"]}});
            matched(left, json!({ "set": list().collect::<Vec<String>>() }))
        }
        "--tcp-flags" => {
            let is_seen = value == "ALL" || value.split(',').any(|flag| flag == "SYN");
            let wanted = if is_seen { "SYN" } else { "NONE" };
            certain(values.get(1) == Some(&wanted))
        }
        _ => json!({"xt": {"type": "match", "name": option}}),
    }
}

/// `3260`, `3000:3100`.
fn ports(range: &str) -> Value {
    let end = |text: &str| text.parse::<u16>().map_or(Value::Null, Value::from);
    match range.split_once(':') {
        Some((low, high)) => json!({"range": [end(low), end(high)]}),
        None => end(range),
    }
}

fn verdict(option: &str, target: &str, chains: &BTreeSet<String>) -> Option<Value> {
    Some(match target {
        "ACCEPT" => json!({"accept": null}),
        "DROP" => json!({"drop": null}),
        "REJECT" => json!({"reject": null}),
        "RETURN" => json!({"return": null}),
        name if chains.contains(name) && option == "-g" => json!({"goto": {"target": name}}),
        name if chains.contains(name) => json!({"jump": {"target": name}}),
        name if PASSING.contains(&name) => return None,
        _ => json!({"queue": null}),
    })
}

#[cfg(test)]
mod tests {
    use super::super::nft::{Fate, fate};
    use super::*;
    use crate::wishes::Port;

    fn judged(policy: &str, rules: &str) -> Fate {
        let text = format!(
            "# Generated by iptables-save\n*filter\n:INPUT {policy} [0:0]\n:FORWARD DROP [0:0]\n\
             :ours - [0:0]\n{rules}\nCOMMIT\n"
        );
        fate(
            &json!({"nftables": read(&text, "ip", "iptables")}),
            Port::tcp(3260),
        )
        .unwrap()
    }

    const USUAL: &str = "-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n\
        -A INPUT -i lo -j ACCEPT\n-A INPUT -p icmp -j ACCEPT\n\
        -A INPUT -m conntrack --ctstate INVALID -j DROP\n\
        -A INPUT -p tcp -m tcp ! --tcp-flags FIN,SYN,RST,ACK SYN -m conntrack --ctstate NEW -j DROP\n\
        -A INPUT -p tcp -m tcp --dport 22 -m comment --comment \"-j \\\"x\\\"\" -j ACCEPT";

    #[test]
    fn a_usual_firewall_blocks_and_names_who_opens_it() {
        let Fate::Blocked(block) = judged("DROP", USUAL) else {
            panic!("not blocked");
        };
        assert!(block.simple && block.what.contains("policy"), "{block:?}");
        assert_eq!(block.program.as_deref(), Some("iptables"));
        assert_eq!(judged("ACCEPT", USUAL), Fate::Open);
        let refused = format!("{USUAL}\n-A INPUT -j REJECT --reject-with icmp-host-prohibited");
        let Fate::Blocked(block) = judged("ACCEPT", &refused) else {
            panic!("not blocked");
        };
        assert!(block.what.contains("-A INPUT -j REJECT"), "{block:?}");
    }

    #[test]
    fn a_port_that_is_let_in_is_seen() {
        for rule in [
            "-A INPUT -p tcp -m tcp --dport 3260 -j ACCEPT",
            "-A INPUT -p tcp -m multiport --dports 80,3000:3300 -j ACCEPT",
            "-A INPUT -j ours\n-A ours -p tcp -m tcp ! --dport 22 -j ACCEPT",
            "-A INPUT -m addrtype --dst-type LOCAL -j ACCEPT",
        ] {
            assert_eq!(
                judged("DROP", &format!("{USUAL}\n{rule}")),
                Fate::Open,
                "{rule}"
            );
        }
    }

    #[test]
    fn what_is_not_known_makes_it_depend() {
        for rule in [
            "-A INPUT -s 10.0.0.0/8 -j ACCEPT",
            "-A INPUT -p tcp -m recent --set --name X -j ACCEPT",
            "-A INPUT -m mystery -j ACCEPT",
            "-A INPUT -p tcp -j NFQUEUE --queue-num 0",
        ] {
            let found = judged("DROP", rule);
            assert!(matches!(found, Fate::Depends(_)), "{rule}: {found:?}");
        }
        let logged = judged(
            "DROP",
            "-A INPUT -m limit --limit 3/min -j LOG --log-prefix \"[x] \"",
        );
        assert!(matches!(logged, Fate::Blocked(_)), "{logged:?}");
    }

    #[test]
    fn words_are_cut_as_a_shell_does() {
        let found = words(r#"INPUT --comment "it\'s \"x\" -j" "" -j A"#);
        assert_eq!(
            found,
            ["INPUT", "--comment", "it's \"x\" -j", "", "-j", "A"]
        );
    }
}
