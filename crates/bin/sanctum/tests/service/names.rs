//! Short names of targets, event times, and the status of each role.

use serde_json::json;

use crate::harness::Site;

#[test]
fn a_target_is_named_by_alias_or_unique_suffix() {
    let site = Site::new();
    let service = site.start();
    let (mail, old) = (
        "iqn.2026-11.com.example:mail",
        "iqn.2020-01.org.example:old:mail",
    );
    service
        .run(&format!("target create {mail} --alias Post"))
        .ok();
    for name in ["post", "POST", "mail", "example:mail", "com.example:MAIL"] {
        assert_eq!(service.json(&format!("target show {name}"))["name"], mail);
    }
    service.run("device create ram a --size 1M").ok();
    for line in [
        "target set post --max-connections 2",
        "target alua post 1 standby",
        "lun add post a",
        "lun set post 0 --read-only true",
        "lun list post",
        "access add post allow",
        "access add post deny",
        "access move post 2 1",
        "access set post 1 --network 10.0.0.0/8",
        "access test post iqn.2026-11.a:b --from 10.0.0.1",
        "access list post",
        "access remove post 1",
        "lun remove post 0",
    ] {
        service.run(line).ok();
    }
    service
        .run(&format!(
            "target create {old} --alias iqn.2026-11.com.example:gone"
        ))
        .ok();
    service
        .run("target delete mail")
        .fails(2, &["ambiguous", mail, old]);
    service
        .run("target create iqn.2026-11.com.example:backup.data")
        .ok();
    for name in [
        "ail",
        "data",
        "iqn.2026-11.com.example:gone",
        "iqn.2026-11.com.example",
    ] {
        service
            .run(&format!("target delete {name}"))
            .fails(1, &[name]);
    }
    // An alias does not win over another target's suffix.
    service.run("target set post --alias old:mail").ok();
    service
        .run("target delete old:mail")
        .fails(2, &["ambiguous"]);
    assert_eq!(service.json("target list").as_array().unwrap().len(), 4);
    service.run(&format!("target delete {mail}")).ok();
    assert_eq!(service.json("target show mail")["name"], old);
}

#[test]
fn a_plain_word_becomes_an_iqn_and_the_alias() {
    let site = Site::new();
    let service = site.start();
    service.run("target create Mail_Store").ok();
    let shown = service.run("target show mail_store --json").json();
    let prefix = site.target().split(':').next().unwrap();
    assert_eq!(shown["name"], format!("{prefix}:mail-store"));
    assert_eq!(shown["alias"], "Mail_Store");
    service
        .run("target create mail-store")
        .fails(4, &["already exists"]);
}

#[test]
fn device_set_changes_cache_and_queue_and_portal_show_finds_a_portal() {
    let site = Site::new();
    let service = site.start();
    service
        .run("device set disk0 --cache write-through --queue-depth 7")
        .ok();
    let shown = service.json("device show disk0");
    assert_eq!(
        (&shown["cache"], &shown["queue_depth"]),
        (&json!("write-through"), &json!(7))
    );
    assert_eq!(
        service.json("portal show portal0"),
        service.json("portal list")[0]
    );
    service
        .run("portal show none")
        .fails(1, &["portal none does not exist"]);
}

#[test]
fn events_are_selected_by_time() {
    let site = Site::new();
    let service = site.start();
    for depth in 1..=35 {
        service
            .run(&format!("device set disk0 --queue-depth {depth}"))
            .ok();
    }
    let list = |words: &str| {
        let events = service.json(&format!("event list --code settings-changed {words}"));
        events.as_array().unwrap().clone()
    };
    let all = list("--since 1h");
    assert_eq!((all.len(), list("").len()), (35, 30));
    assert_eq!(list("--since 2001-01-01 --limit 2"), all[33..]);
    assert_eq!(list("--since 7d --after 0 --limit 2"), all[..2]);
    assert!(list("--since 2999-01-01").is_empty());
    let time = all[20]["time"].as_str().unwrap();
    assert_eq!(list(&format!("--since {time}")), all[20..]);
    let follow = format!("event follow --code settings-changed --since {time} --limit 1");
    assert_eq!(service.json(&follow), all[20]);
}

#[test]
fn status_shows_the_rows_of_the_role() {
    for (role, row) in [
        ("branch", "sanctum branch status"),
        ("witness", "witness for"),
        ("node", "cluster"),
    ] {
        let site = Site::of(role);
        let shown = site.start().run("status").ok().out;
        assert!(shown.contains(row) && !shown.contains("targets"), "{shown}");
    }
}

#[test]
fn removing_the_rule_of_a_cluster_names_the_remedy() {
    let site = Site::new();
    let service = site.start();
    service.run("target create data").ok();
    service
        .run("access add data allow --initiator iqn.2026-11.local.sanctum:cluster.1f.*")
        .ok();
    service
        .run("access add data allow --network 10.0.0.0/8")
        .ok();
    assert_eq!(service.run("access remove data 2").ok().err, "");
    assert!(
        service
            .run("access remove data 1")
            .ok()
            .err
            .contains("sanctum cluster disk add")
    );
    assert_eq!(service.json("access list data"), json!([]));
}
