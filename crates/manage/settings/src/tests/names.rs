//! Standard and released names of keys and values.

use super::*;
use crate::names::{NAMES, released_text};

/// Every renamed key, in several TOML forms, among words that only look like renamed keys.
const RELEASED: &str = r#"# patience = 1
version = 1
branch.information = 'v1'
branch."answer_seconds" = 5
branch.upstream = { url = "http://proxy:1", direct = ["direct"] }
branch.cache.days = 3

[[iscsi.portal]]
name = "seconds"
address = "192.0.2.1"
drain = { seconds = 9 }

[[iscsi.device]]
name = "preallocated"
kind = "image"
path = "/srv/thick"
size = "1G"
provisioning = "preallocated"   # preallocated

[[iscsi.target]]
name = "iqn.2026-11.example:one"
authentication = { accounts = ["proof"] }
access = [{ action = "allow", luns = [{ seen = 1, lun = 0 }, { lun = 1, seen = 2 }] }]

[[initiator.portal]]
address = "192.0.2.1"
[initiator.portal.proof]
account = "a"

[[initiator.attachment]]
id = "way"
target = "iqn.2026-11.example:one"
portals = ["192.0.2.1"]
proof.account = "a"
proof . mutual = "b"
way = "nbd"
favourite = false
patience   = 7
"#;

const ATTACHMENT: &str =
    "version = 1\n[[initiator.attachment]]\nid = 'a'\ntarget = 't'\nportals = []\n";

fn refusal(text: &str) -> String {
    parse(text.as_bytes()).unwrap_err().to_string()
}

fn store_with(text: &str) -> Store {
    let store = store_on(&Arc::new(disk::Disk::new()));
    let plan = store.propose_text(text.as_bytes(), &anything).unwrap();
    store.commit(plan, "root", "test").unwrap();
    store
}

#[test]
fn both_spellings_mean_the_same_and_convert_without_loss() {
    let standard = standard_text(RELEASED);
    for (place, _, name) in NAMES {
        assert!(standard.contains(name), "{place}: {name}");
    }
    for line in [
        "# patience = 1",
        "name = \"preallocated\"",
        "provisioning = \"thick\"   # preallocated",
        "branch.\"response_timeout\" = 5",
        "[initiator.portal.authentication]",
        "authentication . mutual = \"b\"",
        "timeout   = 7",
    ] {
        assert!(standard.lines().any(|other| other == line), "{line}");
    }
    let document = parse(RELEASED.as_bytes()).unwrap();
    assert_eq!(parse(standard.as_bytes()).unwrap(), document);
    assert_eq!(released_text(&standard), RELEASED);
    let escaped = format!("{ATTACHMENT}\"time\\u006fut\" = 1");
    assert!(released_text(&escaped).ends_with("\"patience\" = 1"));
}

#[test]
fn a_key_under_both_names_is_refused() {
    assert_eq!(
        refusal(&format!("{ATTACHMENT}timeout = 1\npatience = 1")),
        "line 7, column 1: initiator.attachment[0].timeout: `timeout` and `patience` are two names \
         of the same key; remove `patience`"
    );
}

#[test]
fn errors_use_the_standard_names() {
    for key in ["timeout", "patience"] {
        let error = refusal(&format!("{ATTACHMENT}{key:8} = true"));
        let place = "line 6, column 12: initiator.attachment[0].timeout: ";
        assert!(error.starts_with(place), "{error}");
    }
    for key in ["timeuot", "patiense"] {
        let error = refusal(&format!("{ATTACHMENT}{key} = 1"));
        assert!(error.ends_with("did you mean `timeout`?"), "{error}");
    }
    let error = refusal(&format!("{ATTACHMENT}colour = 1"));
    assert!(
        error.contains("`method`, `persistent`, `timeout`"),
        "{error}"
    );
    let error = refusal(&RELEASED.replace("ing = \"preallocated\"", "ing = \"thickk\""));
    assert!(
        error.ends_with("\"thin\", \"thick\"; did you mean `thick`?"),
        "{error}"
    );
}

#[test]
fn the_released_names_are_stored_and_the_standard_names_are_shown() {
    let store = store_with(&format!("{ATTACHMENT}timeout = 1 # short\n"));
    let stored = store.current().unwrap().text.clone();
    assert_eq!(stored, format!("{ATTACHMENT}patience = 1 # short\n"));
    let propose =
        |text: &str, check: Check<'_>| store.propose_text(text.as_bytes(), check).unwrap();
    let same = propose(&standard_text(&stored), &anything);
    assert!(same.is_empty() && same.text == stored);

    let refuse = |_: &Document| Err(CheckError::new("initiator.attachment[0].patience", "no"));
    for key in ["timeout", "patience"] {
        let plan = propose(&format!("{ATTACHMENT}{key} = 2\n"), &refuse);
        assert!(
            plan.diff.contains("-timeout = 1\n+timeout = 2\n"),
            "{}",
            plan.diff
        );
        assert_eq!(
            plan.checks[0].to_string(),
            "line 6, column 1: initiator.attachment[0].timeout: no"
        );
    }
}

#[test]
fn a_policy_locks_a_key_under_both_names() {
    let text = |key: &str, seconds: u32| format!("version = 1\nbranch.{key} = {seconds}\n");
    let host = |key: &str, seconds: u32| text(key, seconds) + "service.role = 'branch'\n";
    let keys = ["response_timeout", "answer_seconds"];
    for locked in keys {
        let store = store_with(&host(locked, 5));
        let policy = store.read_policy("p", &text(locked, 5), "root").unwrap();
        assert_eq!(policy.text, text("answer_seconds", 5));
        assert_eq!(policy.paths(), ["branch.answer_seconds"]);
        store.set_policy(Some(policy)).unwrap();
        for key in keys {
            let plan = store
                .propose_text(host(key, 6).as_bytes(), &anything)
                .unwrap();
            assert_eq!(plan.locked_by.as_deref(), Some("p"));
            assert_eq!(plan.checks[0].path, "branch.response_timeout");
            assert_eq!(plan.checks[0].line, 2);
        }
    }
}
