//! Policies: what they fix, and what can still be changed.

use super::{BASE, anything, noon};
use crate::*;

const FIXED: &str = r#"version = 1
[service]
spin_us = 20
api_group = "storage"

[[iscsi.chap]]
user = "backup"
secret = "backup"
"#;

fn policy(text: &str) -> Policy {
    Policy::new("branches", text, "anna", noon()).unwrap()
}

fn store(dir: &std::path::Path) -> Store {
    let store = Store::open(dir).unwrap();
    match store.load() {
        Ok(_) => {}
        Err(_) => {
            let plan = store.propose_text(BASE.as_bytes(), &anything).unwrap();
            store.commit(plan, "ben", "begin").unwrap();
        }
    }
    store
}

#[test]
fn what_a_policy_fixes_stays() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let policy = policy(FIXED);
    assert_eq!(
        policy.paths(),
        ["iscsi.chap[backup]", "service.api_group", "service.spin_us"]
    );
    let plan = store.propose_policy(&policy, &anything).unwrap();
    assert!(plan.is_accepted(), "{:?}", plan.checks);
    store.commit(plan, "anna", "policy").unwrap();
    store.set_policy(Some(policy.clone())).unwrap();
    let now = store.current().unwrap().document.clone();
    assert_eq!(
        (now.service.spin_us, now.service.api_group.as_deref()),
        (20, Some("storage"))
    );
    // Its own accounts stay beside.
    assert_eq!(now.iscsi.accounts.len(), 2);

    let mut other = now.clone();
    other.service.spin_us = 30;
    other
        .iscsi
        .accounts
        .retain(|account| account.user == "host-a");
    let plan = store.propose(other, &anything).unwrap();
    let told: Vec<&str> = plan
        .checks
        .iter()
        .map(|check| check.path.as_str())
        .collect();
    assert_eq!(told, ["iscsi.chap[backup]", "service.spin_us"]);
    assert!(
        plan.checks[1]
            .reason
            .contains("`branches` requires this setting to be 20")
    );

    let mut own = now;
    own.service.name = "san2".to_owned();
    own.iscsi.accounts.remove(0);
    assert!(store.propose(own, &anything).unwrap().is_accepted());
    let earlier = store.propose_rollback(1, &anything).unwrap();
    assert_eq!(earlier.checks.len(), 3, "{:?}", earlier.checks);

    // The service is started again.
    drop(store);
    let store = self::store(dir.path());
    assert!(store.policy().is_none());
    assert_eq!(*store.load_policy().unwrap().unwrap(), policy);
    assert!(!store.propose_rollback(1, &anything).unwrap().is_accepted());
    store.set_policy(None).unwrap();
    assert!(store.propose_rollback(1, &anything).unwrap().is_accepted());
    assert!(store.load_policy().unwrap().is_none());
}

#[test]
fn a_policy_takes_the_place_of_another() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    for spin in [20, 40] {
        let policy = policy(&format!("version = 1\nservice.spin_us = {spin}\n"));
        let plan = store.propose_policy(&policy, &anything).unwrap();
        assert!(plan.is_accepted(), "{:?}", plan.checks);
        store.commit(plan, "anna", "policy").unwrap();
        store.set_policy(Some(policy)).unwrap();
        assert_eq!(store.current().unwrap().document.service.spin_us, spin);
    }
}

/// A policy that could not be followed in full, after a restore by hand, say.
#[test]
fn what_strays_already_keeps_nothing_else_from_being_changed() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    store.set_policy(Some(policy(FIXED))).unwrap();
    let mut own = store.current().unwrap().document.clone();
    own.service.name = "san2".to_owned();
    assert!(store.propose(own.clone(), &anything).unwrap().is_accepted());
    own.service.spin_us = 1;
    assert!(!store.propose(own.clone(), &anything).unwrap().is_accepted());
    own.service.spin_us = 20;
    assert!(store.propose(own, &anything).unwrap().is_accepted());
}

#[test]
fn what_is_no_policy_says_why() {
    let refused = |text: &str| match Policy::new("all", text, "anna", noon()) {
        Ok(policy) => panic!("{policy:?}"),
        Err(problems) => problems.to_string(),
    };
    insta::assert_snapshot!(refused("version = 1"), @"the policy contains no settings");
    let unknown = refused("version = 1\n[service]\nspin = 1");
    assert!(unknown.starts_with("line 3, column 1: service.spin: unknown key"));
    insta::assert_snapshot!(refused(BASE), @r"
    line 5, column 1: service.name: this setting is specific to one host; remove it from the policy
    line 7, column 9: iscsi.portal: this setting is specific to one host; remove it from the policy
    line 11, column 9: iscsi.device: this setting is specific to one host; remove it from the policy
    line 26, column 9: iscsi.target: this setting is specific to one host; remove it from the policy
    ");
    assert!(Policy::new("a b", FIXED, "anna", noon()).is_err());
}

#[test]
fn a_damaged_one_is_told() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    store.set_policy(Some(policy(FIXED))).unwrap();
    std::fs::write(dir.path().join("settings/policy.toml"), "name = 3").unwrap();
    assert!(matches!(store.load_policy(), Err(PolicyError::Unusable(_))));
}
