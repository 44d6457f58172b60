//! What the kernel's rules do with the first packet of a connection to one of our ports.
//!
//! The rules are read as `nft` tells them; those of `iptables` are put into its words before. A condition holds, does not, or depends on what is not
//! known here (the sender, the interface, counters, what other programs put in): so the answer is
//! one of three, too, and "it depends" is never taken for "open" or "blocked".

use serde_json::{Value, json};

use crate::collect::addressed_families;
use crate::limits;
use crate::wishes::{Port, Protocol};

/// What becomes of the packet.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Fate {
    /// Let in.
    Open,
    /// Thrown away or refused, whoever sends it.
    Blocked(Block),
    /// It depends: on this rule.
    Depends(String),
}

/// Where it is thrown away.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Block {
    /// Address family of the table.
    pub(super) family: String,
    /// Table.
    pub(super) table: String,
    /// The chain where the kernel begins.
    pub(super) chain: String,
    /// What throws it away, in words.
    pub(super) what: String,
    /// No rule before it throws away packets on a condition: a rule at the chain's head that lets
    /// our port in goes before nothing that somebody meant.
    pub(super) simple: bool,
    /// The program that these rules are changed with, where it is not `nft`.
    pub(super) program: Option<String>,
}

/// Whether a condition holds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Truth {
    Yes,
    No,
    Maybe,
}

use Truth::{Maybe, No, Yes};

impl Truth {
    const fn of(value: bool) -> Self {
        if value { Yes } else { No }
    }

    const fn not(self) -> Self {
        match self {
            Yes => No,
            No => Yes,
            Maybe => Maybe,
        }
    }

    /// Both.
    pub(super) const fn and(self, other: Self) -> Self {
        match (self, other) {
            (No, _) | (_, No) => No,
            (Yes, Yes) => Yes,
            _ => Maybe,
        }
    }
}

/// How a chain ends for the packet.
enum End {
    Accepted,
    Dropped(String),
    /// Its last rule is past, or it returned.
    Through,
}

/// Conditions met on the way whose outcome is not known.
#[derive(Default)]
struct Doubts {
    drop: Option<String>,
    accept: Option<String>,
}

impl Doubts {
    fn unknown(&mut self, rule: &str) {
        self.accept.get_or_insert_with(|| rule.to_owned());
        self.drop.get_or_insert_with(|| rule.to_owned());
    }
}

struct Walk<'a> {
    ruleset: &'a [Value],
    port: Port,
    steps: usize,
}

/// What becomes of what another host sends to `port` first.
pub(super) fn fate(ruleset: &Value, port: Port) -> Result<Fate, String> {
    let all = ruleset.get("nftables").and_then(Value::as_array);
    let all = all.ok_or("the output of nft contains no ruleset")?;
    let mut walk = Walk {
        ruleset: all,
        port,
        steps: 0,
    };
    let mut depends = None;
    for chain in all.iter().filter_map(|item| item.get("chain")) {
        let family = text(chain, "family");
        let hook = text(chain, "hook");
        if !addressed_families().contains(&family) || !["input", "prerouting"].contains(&hook) {
            continue;
        }
        if text(chain, "type") == "nat" {
            continue;
        }
        match walk.base(chain)? {
            Fate::Open => {}
            // Only half of the packets are of that family.
            Fate::Blocked(block) if family == "ip6" => {
                depends = Some(format!("IPv6 only: {}", block.what));
            }
            Fate::Blocked(block) => return Ok(Fate::Blocked(block)),
            Fate::Depends(what) => depends = Some(what),
        }
    }
    Ok(depends.map_or(Fate::Open, Fate::Depends))
}

fn text<'a>(item: &'a Value, name: &str) -> &'a str {
    item.get(name).and_then(Value::as_str).unwrap_or_default()
}

impl<'a> Walk<'a> {
    fn base(&mut self, chain: &'a Value) -> Result<Fate, String> {
        let (family, table) = (text(chain, "family"), text(chain, "table"));
        let name = text(chain, "name");
        let place = format!("{family} {table} {name}");
        let mut doubts = Doubts::default();
        let end = self.chain((family, table, name), &mut doubts, 0)?;
        let end = match end {
            End::Through if text(chain, "policy") == "drop" => {
                End::Dropped(format!("the policy of chain {place} is drop"))
            }
            End::Through => End::Accepted,
            end => end,
        };
        Ok(match (end, doubts) {
            (
                End::Dropped(_),
                Doubts {
                    accept: Some(rule), ..
                },
            )
            | (
                End::Accepted,
                Doubts {
                    drop: Some(rule), ..
                },
            ) => Fate::Depends(rule),
            (End::Dropped(what), doubts) => Fate::Blocked(Block {
                family: family.to_owned(),
                table: table.to_owned(),
                chain: name.to_owned(),
                what,
                simple: doubts.drop.is_none(),
                program: chain
                    .get("program")
                    .and_then(Value::as_str)
                    .map(str::to_owned),
            }),
            (End::Accepted | End::Through, _) => Fate::Open,
        })
    }

    fn chain(
        &mut self,
        place: (&str, &str, &str),
        doubts: &mut Doubts,
        depth: usize,
    ) -> Result<End, String> {
        if depth > limits::FIREWALL_DEPTH_MAX {
            return Err("the firewall chains are nested too deeply to evaluate".to_owned());
        }
        let (family, table, name) = place;
        let of_chain = |rule: &&Value| {
            text(rule, "family") == family
                && text(rule, "table") == table
                && text(rule, "chain") == name
        };
        let ruleset = self.ruleset;
        let rules = ruleset.iter().filter_map(|item| item.get("rule"));
        for rule in rules.filter(of_chain) {
            self.steps += 1;
            if self.steps > limits::FIREWALL_STEPS_MAX {
                return Err("the firewall has too many rules to evaluate".to_owned());
            }
            if let Some(end) = self.rule(rule, (family, table), doubts, depth)? {
                return Ok(end);
            }
        }
        Ok(End::Through)
    }

    /// How the rule ends the chain; `None`: the next rule counts.
    fn rule(
        &mut self,
        rule: &'a Value,
        home: (&str, &str),
        doubts: &mut Doubts,
        depth: usize,
    ) -> Result<Option<End>, String> {
        let (family, table) = home;
        let name = match (text(rule, "line"), rule.get("handle")) {
            ("", handle) => format!(
                "rule {} of chain {family} {table} {}",
                handle.and_then(Value::as_u64).unwrap_or(0),
                text(rule, "chain")
            ),
            (line, _) => format!("the rule `{line}`"),
        };
        let mut holds = Yes;
        for part in rule
            .get("expr")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
        {
            if holds == No {
                return Ok(None);
            }
            let verdict = match self.part(part, home) {
                Part::Condition(truth) => {
                    holds = holds.and(truth);
                    continue;
                }
                Part::Nothing => continue,
                Part::Map(truth, verdict) => {
                    holds = holds.and(truth);
                    if holds == No {
                        return Ok(None);
                    }
                    verdict
                }
                Part::Verdict(verdict) => verdict,
            };
            return self.decide(&verdict, holds, &name, home, doubts, depth);
        }
        Ok(None)
    }

    fn decide(
        &mut self,
        verdict: &Value,
        holds: Truth,
        name: &str,
        home: (&str, &str),
        doubts: &mut Doubts,
        depth: usize,
    ) -> Result<Option<End>, String> {
        let has = |word: &str| verdict.get(word).is_some();
        let end = if has("accept") {
            End::Accepted
        } else if has("drop") {
            End::Dropped(format!("{name} drops the packets"))
        } else if has("reject") {
            End::Dropped(format!("{name} rejects the packets"))
        } else if has("return") {
            if holds == Maybe {
                doubts.unknown(name);
                return Ok(None);
            }
            return Ok(Some(End::Through));
        } else if let Some(jump) = verdict.get("jump").or_else(|| verdict.get("goto")) {
            let target = (home.0, home.1, text(jump, "target"));
            let end = self.chain(target, doubts, depth + 1)?;
            match (end, has("goto"), holds) {
                (End::Through, false, _) => return Ok(None),
                // Whether the rest of this chain counts is not known.
                (End::Through, true, Maybe) => {
                    doubts.unknown(name);
                    return Ok(None);
                }
                (end, ..) => end,
            }
        } else {
            // Queues to programs, and verdicts that are not known here.
            doubts.unknown(name);
            return Ok(None);
        };
        if holds == Yes {
            return Ok(Some(end));
        }
        let doubt = match end {
            End::Accepted => &mut doubts.accept,
            End::Dropped(_) | End::Through => &mut doubts.drop,
        };
        doubt.get_or_insert_with(|| name.to_owned());
        Ok(None)
    }

    fn part(&self, part: &Value, home: (&str, &str)) -> Part {
        if let Some(condition) = part.get("match") {
            return Part::Condition(self.condition(condition, home));
        }
        if let Some(map) = part.get("vmap") {
            return self.verdict_map(map, home);
        }
        if let Some(holds) = part.get("certain").and_then(Value::as_bool) {
            return Part::Condition(Truth::of(holds));
        }
        let name = part.as_object().and_then(|object| object.keys().next());
        match name.map(String::as_str) {
            Some("accept" | "drop" | "reject" | "return" | "jump" | "goto" | "queue") => {
                Part::Verdict(part.clone())
            }
            Some("counter" | "log" | "mangle" | "comment" | "notrack" | "flow") => Part::Nothing,
            // Limits, sets that learn, extensions of iptables: whether they hold is not known.
            _ => Part::Condition(Maybe),
        }
    }

    fn condition(&self, condition: &Value, home: (&str, &str)) -> Truth {
        let Some(left) = condition.get("left") else {
            return Maybe;
        };
        let right = condition.get("right").unwrap_or(&Value::Null);
        let truth = self.compare(left, right, home);
        match text(condition, "op") {
            "==" | "in" | "" => truth,
            "!=" => truth.not(),
            _ => Maybe,
        }
    }

    /// Whether what `left` names is `right`, or among it.
    fn compare(&self, left: &Value, right: &Value, home: (&str, &str)) -> Truth {
        if let Some(payload) = left.get("payload") {
            let ours = self.port.protocol.name();
            return match (text(payload, "protocol"), text(payload, "field")) {
                ("th", "dport") => self.is_port(right, home),
                (protocol, "dport") if protocol == ours => self.is_port(right, home),
                ("ip", "protocol") | ("ip6", "nexthdr") => self.is_protocol(right),
                (protocol, _) if protocol == ours => Maybe,
                ("tcp" | "udp" | "udplite" | "icmp" | "icmpv6" | "sctp" | "dccp" | "igmp", _) => No,
                _ => Maybe,
            };
        }
        if let Some(meta) = left.get("meta") {
            return match text(meta, "key") {
                "l4proto" => self.is_protocol(right),
                // The packet comes from another host.
                "iif" | "iifname" if right == "lo" => No,
                "pkttype" => is_word(right, self.addressed()),
                _ => Maybe,
            };
        }
        if let Some(fib) = left.get("fib") {
            return match text(fib, "result") {
                "type" if fib.get("flags") == Some(&json!(["daddr"])) => {
                    is_word(right, self.addressed())
                }
                _ => Maybe,
            };
        }
        match left.get("ct").map(|ct| text(ct, "key")) {
            Some("state") => is_word(right, &["new"]),
            Some("status") => No,
            _ => Maybe,
        }
    }

    fn is_protocol(&self, right: &Value) -> Truth {
        match self.port.protocol {
            Protocol::Tcp => is_word(right, &["tcp", "6"]),
            Protocol::Udp => is_word(right, &["udp", "17"]),
        }
    }

    /// Whom the packet is for. Datagrams that are waited for are questions to everybody.
    const fn addressed(&self) -> &'static [&'static str] {
        match self.port.protocol {
            Protocol::Tcp => &["host", "unicast", "local"],
            Protocol::Udp => &["multicast"],
        }
    }

    fn is_port(&self, right: &Value, home: (&str, &str)) -> Truth {
        if let Some(number) = right.as_u64() {
            return Truth::of(number == u64::from(self.port.number));
        }
        if let Some(name) = right.as_str().and_then(|text| text.strip_prefix('@')) {
            return self.named_set(name, home);
        }
        if let Some(Value::Array(ends)) = right.get("range") {
            let [Some(low), Some(high)] = [ends.first(), ends.get(1)].map(|v| v?.as_u64()) else {
                return Maybe;
            };
            return Truth::of((low..=high).contains(&u64::from(self.port.number)));
        }
        if let Some(value) = right.get("elem").and_then(|elem| elem.get("val")) {
            return self.is_port(value, home);
        }
        match right.get("set") {
            Some(Value::Array(items)) => self.among(items, home),
            Some(one) => self.is_port(one, home),
            // Service names and what else may come.
            None => Maybe,
        }
    }

    fn among(&self, items: &[Value], home: (&str, &str)) -> Truth {
        let mut truth = No;
        for item in items {
            match self.is_port(item, home) {
                Yes => return Yes,
                Maybe => truth = Maybe,
                No => {}
            }
        }
        truth
    }

    fn named_set(&self, name: &str, home: (&str, &str)) -> Truth {
        let is_it = |set: &&Value| {
            text(set, "name") == name
                && (text(set, "family"), text(set, "table")) == home
                && text(set, "type") == "inet_service"
        };
        let mut sets = self.ruleset.iter().filter_map(|item| item.get("set"));
        let Some(set) = sets.find(is_it) else {
            return Maybe;
        };
        let items = set.get("elem").and_then(Value::as_array);
        items.map_or(No, |items| self.among(items, home))
    }

    /// `ct state vmap { established : accept, … }`, `tcp dport vmap { … }`.
    fn verdict_map(&self, map: &Value, home: (&str, &str)) -> Part {
        let key = map.get("key").unwrap_or(&Value::Null);
        let data = map.get("data").and_then(|data| data.get("set"));
        let Some(pairs) = data.and_then(Value::as_array) else {
            return Part::Verdict(Value::Null);
        };
        let mut unsure = false;
        for pair in pairs {
            let (Some(value), Some(verdict)) = (pair.get(0), pair.get(1)) else {
                return Part::Verdict(Value::Null);
            };
            match self.compare(key, value, home) {
                Yes => return Part::Map(Yes, verdict.clone()),
                Maybe => unsure = true,
                No => {}
            }
        }
        if unsure {
            return Part::Map(Maybe, Value::Null);
        }
        Part::Condition(No)
    }
}

enum Part {
    Condition(Truth),
    Verdict(Value),
    Map(Truth, Value),
    Nothing,
}

/// Whether one of `words` is `right`, or among it.
fn is_word(right: &Value, words: &[&str]) -> Truth {
    let one = |value: &Value| match value {
        Value::String(text) => words.contains(&text.as_str()),
        Value::Number(number) => words.contains(&number.to_string().as_str()),
        _ => false,
    };
    let list = right.get("set").unwrap_or(right);
    match list {
        Value::Array(items) => Truth::of(items.iter().any(one)),
        Value::String(_) | Value::Number(_) => Truth::of(one(list)),
        _ => Maybe,
    }
}

#[cfg(test)]
mod tests;
