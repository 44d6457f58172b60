//! What `sanctum branch` makes of answers, and what it asks: with somebody in the place of the service.

use std::os::unix::fs::MetadataExt;

use serde_json::{Value, json};

use crate::fake::Fake;
use crate::harness::run;

const PASSPHRASE: &str = "nobody reads this";

fn status(listening: &Value) -> Value {
    let cache = json!({"directory": "/c", "bytes": 0, "bytes_max": 1, "entries": 0});
    json!({
        "mode": "distributed", "cache": cache, "hashes": cache, "listening": listening,
        "hosted_caches": [], "brought": [], "figures": {}, "peers": 0, "problems": [],
    })
}

#[test]
fn why_something_was_not_shared() {
    let content = |name: &str, not_shared: Value| {
        json!({
            "url": format!("http://hq/{name}"), "at": 1_795_003_200_000_u64, "times": 1, "bytes": 4096,
            "from": {"from_peers": 4096}, "not_shared": not_shared, "segments": [], "segments_all": 0,
        })
    };
    let fake = Fake::new(move |_, _| {
        let all = [
            content("a.iso", json!(null)),
            content("b.txt", json!("it is smaller than 64 KiB")),
        ];
        (200, json!(all))
    });
    let list = fake.run("branch list", "").ok().out;
    assert!(
        list.contains("http://hq/a.iso") && list.contains("4 KiB"),
        "{list}"
    );
    let why = fake.run("branch explain b.txt", "").ok().out;
    assert!(why.contains("no: it is smaller than 64 KiB"), "{why}");
    fake.run("branch why none", "")
        .fails(1, &["sanctum branch list"]);
}

#[test]
fn a_key_goes_from_server_to_server() {
    let fake = Fake::new(|asked, _| match asked {
        "POST /branch/key/export" => (200, json!({"key": "AAEC/w=="})),
        _ => (200, json!(null)),
    });
    let file = fake.scratch("key");
    let mut export = fake.command("branch key export --passphrase-file -");
    crate::harness::run_with(export.arg(&file), PASSPHRASE).ok();
    assert_eq!(std::fs::read(&file).unwrap(), [0, 1, 2, 255]);
    assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    let mut again = fake.command("branch key export --passphrase-file -");
    crate::harness::run_with(again.arg(&file), PASSPHRASE).fails(1, &["never overwritten"]);
    let mut import = fake.command("branch key import --passphrase-file -");
    crate::harness::run_with(import.arg(&file), PASSPHRASE).ok();
    let asked = fake.asked();
    let (what, body) = asked.last().unwrap();
    assert_eq!(what, "PUT /branch/key");
    let wanted = json!({"from": "exported", "key": "AAEC/w==", "passphrase": PASSPHRASE});
    assert_eq!(*body, wanted);
    // Without a terminal nobody is asked, and nothing comes of it.
    fake.run("branch key set", "")
        .fails(2, &["--passphrase-file"]);
}

#[test]
fn certificates_come_with_their_keys_in_files_alone() {
    let fake = Fake::new(|asked, _| match asked {
        "POST /branch/certificate/export" => (200, json!({"pem": "both"})),
        _ => (200, json!({"certificate": "one", "thumbprint": "00ff"})),
    });
    let file = fake.scratch("both.pem");
    let told = run(fake.command("branch certificate export").arg(&file)).ok();
    assert!(!told.out.contains("both\n"), "{told:?}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "both");
    assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    let told = run(fake.command("branch certificate import").arg(&file)).ok();
    assert!(told.out.contains("00ff"), "{told:?}");
    assert_eq!(fake.asked().last().unwrap().1, json!({"pem": "both"}));
}

#[test]
fn packages_are_followed_to_their_end() {
    let fake = Fake::new(|asked, _| {
        let is_running = asked.starts_with("POST");
        let state = if is_running { "running" } else { "done" };
        let task = json!({
            "id": 1, "what": "write", "state": state, "done": 0, "total": 9, "version": 1,
        });
        (200, task)
    });
    fake.run("branch package export first.package --path /images", "")
        .ok();
    let asked = fake.asked();
    assert_eq!(asked[0].0, "POST /branch/package/export");
    let file = asked[0].1["file"].as_str().unwrap();
    assert!(
        file.starts_with('/') && file.ends_with("/first.package"),
        "{file}"
    );
    assert_eq!(asked[1].0, "GET /tasks/1?after=1");
}

#[test]
fn the_firewall_is_asked_about_what_others_reach() {
    let fake = Fake::new(|_, _| {
        let listening = json!([
            {"address": "127.0.0.1:7281", "what": "proxy"},
            {"address": "0.0.0.0:7282", "what": "peer"},
            {"address": "0.0.0.0:3702", "what": "discovery"},
        ]);
        (200, status(&listening))
    });
    let told = fake.run("--output json branch firewall", "");
    let report: Value = serde_json::from_str(&told.out).unwrap();
    assert_eq!(report["wishes"]["ports"], json!([7282]));
    assert_eq!(report["wishes"]["udp_ports"], json!([3702]));
    let findings = report["findings"].as_array().unwrap();
    assert!(!findings.is_empty());
    assert!(
        findings
            .iter()
            .all(|finding| finding["check"] == "firewall"),
        "{report}"
    );

    let alone = Fake::new(|_, _| (200, status(&json!([]))));
    let told = alone.run("branch firewall", "").ok().out;
    assert!(told.contains("no firewall rules are needed"), "{told}");
}
