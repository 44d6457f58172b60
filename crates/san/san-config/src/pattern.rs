//! Initiator patterns of access rules, as users type and paste them.

use crate::target::AccessRule;

/// Every initiator name begins with one of these.
const PREFIXES: [&str; 3] = ["iqn.", "eui.", "naa."];

/// Returns the patterns that a user means by `text`: one for each name in a list, without surrounding blanks, quotes and
/// `InitiatorName=`. `ALL`, as other targets write it, becomes `*`.
///
/// # Errors
/// A pattern can match no initiator name.
pub fn parse(text: &str) -> Result<Vec<String>, String> {
    let items = text.split([',', ';', '\n']).flat_map(names);
    let patterns: Vec<String> = items.filter(|item| !item.is_empty()).collect();
    if patterns.is_empty() {
        return Err("the initiator name is empty; use `*` to match any initiator".to_owned());
    }
    match patterns.iter().find(|pattern| !can_match(pattern)) {
        None => Ok(patterns),
        Some(address) if user_text::address::network(address).is_ok() => Err(format!(
            "{address:?} is an address, not an initiator name; specify it as the network of the rule"
        )),
        Some(other) => Err(format!(
            "{other:?} cannot match any initiator: names begin with iqn., eui. or naa. To match the end of a name, \
             put `*` in front"
        )),
    }
}

/// Returns the reason why a pattern, as it stands, does not match what its author meant.
#[must_use]
pub fn fault(pattern: &str) -> Option<String> {
    match parse(pattern) {
        Err(reason) => Some(reason),
        Ok(meant) if meant == [pattern] => None,
        Ok(meant) if meant.len() == 1 => Some(format!(
            "{pattern:?} cannot match any initiator; write {:?}",
            meant.concat()
        )),
        Ok(_) => Some(format!(
            "{pattern:?} cannot match any initiator; write one rule for each name"
        )),
    }
}

/// Returns a copy of `rule` for each pattern that its `initiator` means.
///
/// # Errors
/// As [`parse`].
pub fn expand(rule: &AccessRule) -> Result<Vec<AccessRule>, String> {
    let one = |initiator| AccessRule {
        initiator,
        ..rule.clone()
    };
    Ok(parse(&rule.initiator)?.into_iter().map(one).collect())
}

/// Splits an item at blanks if every word is a name. Otherwise the blanks are part of one name, as in QEMU's.
fn names(item: &str) -> Vec<String> {
    let words: Vec<String> = item.split_whitespace().map(clean).collect();
    let is_name = |word: &String| {
        PREFIXES
            .iter()
            .any(|prefix| word.to_lowercase().starts_with(prefix))
    };
    match words.iter().all(is_name) {
        true => words,
        false => vec![clean(item)],
    }
}

fn clean(item: &str) -> String {
    let unquoted =
        |text| user_text::trim(user_text::trim(text).trim_matches(['"', '\'', '“', '”', '‘', '’']));
    let item = unquoted(item);
    let name = match item.split_once('=') {
        Some((key, name)) if key.trim().eq_ignore_ascii_case("InitiatorName") => unquoted(name),
        _ => item,
    };
    match name.eq_ignore_ascii_case("all") {
        true => "*".to_owned(),
        false => name.to_owned(),
    }
}

fn can_match(pattern: &str) -> bool {
    let pattern = pattern.to_lowercase();
    let (head, has_star) = pattern
        .split_once('*')
        .map_or((&*pattern, false), |(head, _)| (head, true));
    let begins_with = |prefix: &&str| {
        let mut pairs = head.chars().zip(prefix.chars());
        (has_star || head.len() > prefix.len())
            && pairs.all(|(have, want)| have == want || have == '?')
    };
    PREFIXES.iter().any(begins_with) && pattern.chars().all(iscsi_name::is_initiator_char)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pasted_names_are_read_as_meant() {
        for (text, meant) in [
            ("InitiatorName=iqn.a", &["iqn.a"][..]),
            ("iqn.a \r\n", &["iqn.a"]),
            ("“iqn.a”", &["iqn.a"]),
            ("iqn.a, iqn.b;eui.1", &["iqn.a", "iqn.b", "eui.1"]),
            ("iqn.a iqn.b", &["iqn.a", "iqn.b"]),
            ("ALL", &["*"]),
        ] {
            assert_eq!(parse(text).unwrap(), meant);
            assert!(fault(text).is_some(), "{text}");
        }
    }

    #[test]
    fn patterns_that_can_match_are_kept() {
        for text in [
            "*",
            "*:host1",
            "iq*",
            "?qn.a",
            "IQN.A",
            "iqn.a:Windows *",
            "iqn.a:backup all",
            "iqn.2008-11.org.linux-kvm:Windows 10",
        ] {
            assert_eq!(fault(text), None, "{text}");
        }
    }

    #[test]
    fn other_patterns_are_refused_with_the_cause() {
        for (text, cause) in [
            ("host1", "begin with iqn."),
            ("host*", "begin with iqn."),
            ("10.0.0.0/24", "network of the rule"),
            (" , ", "empty"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
