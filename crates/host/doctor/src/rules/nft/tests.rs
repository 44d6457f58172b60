//! Rules as `nft` of Debian 12 tells them.

use serde_json::{Value, json};

use super::*;

fn ruleset(policy: &str, rules: &[Value]) -> Value {
    let mut all = vec![
        json!({"metainfo": {"version": "1.0.6"}}),
        json!({"table": {"family": "inet", "name": "filter", "handle": 1}}),
        json!({"chain": {"family": "inet", "table": "filter", "name": "input", "handle": 1,
            "type": "filter", "hook": "input", "prio": 0, "policy": policy}}),
        json!({"chain": {"family": "inet", "table": "filter", "name": "ours", "handle": 2}}),
        json!({"set": {"family": "inet", "table": "filter", "name": "ports",
            "type": "inet_service", "elem": [22, {"range": [3000, 4000]}]}}),
    ];
    for (number, expr) in rules.iter().enumerate() {
        all.push(
            json!({"rule": {"family": "inet", "table": "filter", "chain": "input",
            "handle": number + 10, "expr": expr}}),
        );
    }
    json!({ "nftables": all })
}

fn dport(right: &Value) -> Value {
    json!({"match": {"op": "==", "left": {"payload": {"protocol": "tcp", "field": "dport"}},
        "right": right}})
}

fn state(right: &Value) -> Value {
    json!({"match": {"op": "in", "left": {"ct": {"key": "state"}}, "right": right}})
}

fn source(net: &str) -> Value {
    json!({"match": {"op": "==", "left": {"payload": {"protocol": "ip", "field": "saddr"}},
        "right": net}})
}

fn judged(policy: &str, rules: &[Value]) -> Fate {
    fate(&ruleset(policy, rules), Port::tcp(3260)).unwrap()
}

const DROP: &str = r#"{"drop": null}"#;

fn drop_() -> Value {
    serde_json::from_str(DROP).unwrap()
}

fn accept() -> Value {
    json!({"accept": null})
}

/// Who looks for something in the branch asks everybody.
#[test]
fn questions_to_everybody_have_rules_of_their_own() {
    let udp = |field: &str, right: Value| {
        json!({"match": {"op": "==", "left": {"payload": {"protocol": "udp", "field": field}},
            "right": right}})
    };
    let kind = |right: &str| json!({"match": {"op": "==", "left": {"meta": {"key": "pkttype"}}, "right": right}});
    let judged = |rules: &[Value]| fate(&ruleset("drop", rules), Port::udp(3702)).unwrap();
    assert!(matches!(
        judged(&[json!([dport(&json!(3702)), accept()])]),
        Fate::Blocked(_)
    ));
    assert!(matches!(
        judged(&[json!([udp("dport", json!(5353)), accept()])]),
        Fate::Blocked(_)
    ));
    assert_eq!(
        judged(&[json!([udp("dport", json!(3702)), accept()])]),
        Fate::Open
    );
    assert_eq!(judged(&[json!([kind("multicast"), accept()])]), Fate::Open);
    assert!(matches!(
        judged(&[json!([kind("host"), accept()])]),
        Fate::Blocked(_)
    ));
}

#[test]
fn nothing_blocks_where_there_is_nothing() {
    assert_eq!(
        fate(&json!({"nftables": []}), Port::tcp(3260)),
        Ok(Fate::Open)
    );
    assert_eq!(judged("accept", &[]), Fate::Open);
    assert!(fate(&json!({}), Port::tcp(3260)).is_err());
}

#[test]
fn a_plain_drop_blocks_and_only_its_port() {
    for right in [
        json!(3260),
        json!({"set": [22, 3260]}),
        json!({"range": [3000, 3300]}),
        json!("@ports"),
    ] {
        let rules = [json!([dport(&right), {"counter": {}}, drop_()])];
        let Fate::Blocked(block) = judged("accept", &rules) else {
            panic!("{right}: not blocked");
        };
        assert!(block.simple && block.what.contains("rule 10"), "{block:?}");
        assert_eq!(
            fate(&ruleset("accept", &rules), Port::tcp(860)),
            Ok(Fate::Open),
            "{right}"
        );
    }
    let reject = json!([dport(&json!(3260)), {"reject": {"type": "tcp reset"}}]);
    assert!(matches!(judged("accept", &[reject]), Fate::Blocked(_)));
}

#[test]
fn a_usual_firewall_blocks_by_its_policy() {
    let rules = [
        json!([{"vmap": {"key": {"ct": {"key": "state"}}, "data": {"set": [
            [{"set": ["established", "related"]}, accept()], ["invalid", drop_()]]}}}]),
        json!([state(&json!(["established", "related"])), accept()]),
        json!([{"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": "lo"}},
            accept()]),
        json!([{"match": {"op": "==", "left": {"meta": {"key": "l4proto"}}, "right": "ipv6-icmp"}},
            accept()]),
        json!([dport(&json!(22)), accept()]),
    ];
    let Fate::Blocked(block) = judged("drop", &rules) else {
        panic!("not blocked");
    };
    assert!(block.simple && block.what.contains("policy"), "{block:?}");
    assert_eq!(judged("accept", &rules), Fate::Open);
    let mut opened = vec![json!([dport(&json!(3260)), accept()])];
    opened.extend(rules);
    assert_eq!(judged("drop", &opened), Fate::Open);
}

#[test]
fn conditions_that_are_not_known_make_it_depend() {
    let some = [json!([source("10.0.0.1"), dport(&json!(3260)), accept()])];
    assert!(matches!(judged("drop", &some), Fate::Depends(_)));
    let but = [json!([source("10.0.0.1"), drop_()])];
    assert!(matches!(judged("accept", &but), Fate::Depends(_)));
    let foreign = [json!([{"xt": {"type": "match", "name": "recent"}}, drop_()])];
    assert!(matches!(judged("accept", &foreign), Fate::Depends(_)));
    // Blocked all the same; but a rule at the head would go before what somebody meant.
    let both = [
        json!([source("10.0.0.1"), drop_()]),
        json!([dport(&json!(3260)), drop_()]),
    ];
    let Fate::Blocked(block) = judged("accept", &both) else {
        panic!("not blocked");
    };
    assert!(!block.simple);
}

#[test]
fn jumps_are_followed_and_end() {
    let jump = json!([{"jump": {"target": "ours"}}]);
    let mut set = ruleset("accept", &[jump]);
    let inner = json!({"rule": {"family": "inet", "table": "filter", "chain": "ours", "handle": 99,
        "expr": [dport(&json!(3260)), drop_()]}});
    set["nftables"].as_array_mut().unwrap().push(inner);
    assert!(matches!(fate(&set, Port::tcp(3260)), Ok(Fate::Blocked(_))));
    let circle = json!([{"jump": {"target": "input"}}]);
    assert!(fate(&ruleset("accept", &[circle]), Port::tcp(3260)).is_err());
}

#[test]
fn other_directions_and_protocols_do_not_count() {
    let udp = json!([{"match": {"op": "==", "left": {"payload": {"protocol": "udp",
        "field": "dport"}}, "right": 3260}}, drop_()]);
    let others = json!([{"match": {"op": "!=", "left": {"payload": {"protocol": "tcp",
        "field": "dport"}}, "right": 3260}}, drop_()]);
    assert_eq!(judged("accept", &[udp, others]), Fate::Open);
    let mut set = ruleset("drop", &[]);
    set["nftables"][2]["chain"]["hook"] = json!("output");
    assert_eq!(fate(&set, Port::tcp(3260)), Ok(Fate::Open));
}

mod properties {
    use proptest::prelude::*;

    use super::*;

    /// A rule whose outcome is certain: ports that it holds for, and what it then does.
    fn rule() -> impl Strategy<Value = (Vec<u16>, bool)> {
        (
            proptest::collection::vec(3255u16..3265, 1..4),
            any::<bool>(),
        )
    }

    /// Any JSON, of words that occur in rules among others.
    fn anything() -> impl Strategy<Value = Value> {
        let words = [
            "match", "op", "==", "left", "right", "payload", "tcp", "dport", "set", "jump",
            "target", "input", "vmap", "key", "data", "drop", "accept", "ct", "state", "range",
        ];
        let word = proptest::sample::select(words.to_vec());
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<u16>().prop_map(Value::from),
            word.clone().prop_map(Value::from),
        ];
        leaf.prop_recursive(5, 40, 4, move |inner| {
            let list = proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from);
            let map = proptest::collection::vec((word.clone(), inner), 0..4);
            let map = map.prop_map(|pairs| {
                let pairs = pairs
                    .into_iter()
                    .map(|(key, value)| (key.to_owned(), value));
                Value::Object(pairs.collect())
            });
            prop_oneof![list, map]
        })
    }

    proptest! {
        #[test]
        fn certain_rules_are_followed_as_the_kernel_does(
            rules in proptest::collection::vec(rule(), 0..6), accepts in any::<bool>(),
        ) {
            let verdict = |accepts: bool| if accepts { accept() } else { drop_() };
            let listed: Vec<Value> = rules
                .iter()
                .map(|(ports, accepts)| json!([dport(&json!({"set": ports})), verdict(*accepts)]))
                .collect();
            let first = rules.iter().find(|(ports, _)| ports.contains(&3260));
            let let_in = first.map_or(accepts, |(_, accepts)| *accepts);
            let found = judged(if accepts { "accept" } else { "drop" }, &listed);
            prop_assert_eq!(found == Fate::Open, let_in);
            prop_assert!(!matches!(found, Fate::Depends(_)));
        }

        #[test]
        fn whatever_the_listing_holds_it_ends(
            expressions in proptest::collection::vec(anything(), 0..4),
        ) {
            let _ = fate(&ruleset("drop", &expressions), Port::tcp(3260));
            let _ = fate(&json!({"nftables": expressions}), Port::tcp(3260));
        }
    }
}
