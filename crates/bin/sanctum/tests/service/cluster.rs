//! `sanctum cluster` and `sanctum host` against a service that only says what it is told to.

use serde_json::{Value, json};

use crate::fake::Fake;

/// Tokens of 10.0.1.12, 10.0.1.13 and 10.0.1.10.
const B: &str =
    "sanctum-join-PiPoFgA5WUoziU9lZOGxNIu9egCI1CxKy3PurtWcAJ2S61_-5q4v7DrXHHd1MVePBAoAAQwcXAtdVLI";
const C: &str =
    "sanctum-join-Ln0sA6lQeuJl7PW1NWiFpTOTogKdJBOUmXJloaJa78ZKigjwnTe3N5VkkDhAi18zBAoAAQ0cXGeYkqY";
const WITNESS: &str = "sanctum-witness-9NrJTL22KQoJM-lSe7bzHiNNrS7rKhcfCR-KEk8aui4-hSwXmaHu83JN-degC0u2BAoAAQocXIePqMg";
const DISK: &str =
    "sanctum-disk-9NrJTL22KQoJM-lSe7bzHiNNrS7rKhcfCR-KEk8aui4-hSwXmaHu83JN-degC0u2BAoAAQocXLPFdfc";

/// A cluster of two nodes with one role that stands like this.
pub(crate) fn view(role: &Value) -> Value {
    let voter = |name: &str, witness: bool| json!({ "name": name, "witness": witness });
    let node = |name: &str| json!({ "name": name, "state": "up", "version": "0.1.0", "addresses": [], "roles": [] });
    let mut db = json!({ "name": "db", "resources": [], "role": {} });
    let Value::Object(more) = role.clone() else {
        panic!("{role}");
    };
    db.as_object_mut().unwrap().extend(more);
    json!({
        "name": "web", "id": "12", "addresses": ["10.0.0.100/24"], "sensitivity": "fast",
        "feature_level": 1, "told_by": "a", "leader": "a", "quorum": true,
        "voters": [voter("a", false), voter("b", false), voter("san1", true)],
        "nodes": [node("a"), node("b")],
        "networks": [], "disks": [], "roles": [db], "events": []
    })
}

fn host() -> Value {
    json!({ "name": "a", "fingerprint": "12", "listen": ["10.0.1.11:7260"], "serves": [] })
}

fn steps(failed: bool) -> Value {
    let step = json!({ "what": "take b in", "detail": "b says why", "failed": failed });
    json!({ "steps": [step], "next_steps": ["sanctum cluster status"] })
}

#[test]
fn a_cluster_is_made_only_when_somebody_agrees() {
    let fake = Fake::new(|what, _| match what {
        "GET /host" => (200, host()),
        "POST /cluster" => (200, steps(false)),
        other => panic!("{other}"),
    });
    let words = format!(
        "cluster create --name web --address 10.0.0.100/24 --node - --node - --witness {WITNESS} \
         --sensitivity fast"
    );
    let tokens = &format!("{B}\n{C}\n");
    fake.run(&words, tokens)
        .fails(2, &["without a terminal", "--yes"]);
    assert_eq!(fake.asked().len(), 1, "only the host's own name");
    let done = fake.run(&format!("{words} --yes"), tokens).ok();
    assert!(done.out.contains("b says why"), "{done:?}");
    assert!(
        done.out.ends_with("next: sanctum cluster status\n"),
        "{done:?}"
    );
    assert_eq!(
        fake.asked()[1].1,
        json!({
            "name": "web", "addresses": ["10.0.0.100/24"], "sensitivity": "fast",
            "nodes": [B, C], "witness": WITNESS
        })
    );
    // The wrong token goes nowhere, and is not repeated.
    let wrong = words.replace(WITNESS, DISK);
    let done = fake.run(&wrong, tokens).fails(
        2,
        &[
            "expected a witness token, got a disk token",
            "--for witness",
        ],
    );
    assert!(!done.err.contains(DISK), "{done:?}");
    assert_eq!(fake.asked(), []);
}

#[test]
fn a_step_that_fails_fails_the_command() {
    let fake = Fake::new(|what, _| match what {
        "GET /cluster" => (200, view(&json!({ "state": "online", "node": "b" }))),
        "DELETE /cluster/nodes/b?force=true" => (200, steps(true)),
        other => panic!("{other}"),
    });
    let done = fake.run("cluster node evict b --force --yes", "");
    done.fails(
        1,
        &[
            "step failed: take b in",
            "b says why",
            "sanctum cluster status",
        ],
    );
}

#[test]
fn a_move_is_over_when_the_role_runs_elsewhere() {
    let mut looks = 0;
    let fake = Fake::new(move |what, _| {
        let role = match what {
            "POST /cluster/roles/db/move" => json!({ "state": "online", "node": "a", "epoch": 3 }),
            "GET /cluster" => {
                looks += 1;
                match looks {
                    // Before it was asked for, and a moment later.
                    1 | 2 => json!({ "state": "online", "node": "a", "epoch": 3 }),
                    3 => json!({ "state": "starting", "node": "b", "epoch": 4 }),
                    _ => json!({ "state": "online", "node": "b", "epoch": 4 }),
                }
            }
            other => panic!("{other}"),
        };
        (200, view(&role))
    });
    let done = fake.run("cluster role move db --to b", "").ok();
    assert!(
        done.out.starts_with("role db is online on b after"),
        "{done:?}"
    );
    let asked = fake.asked();
    assert_eq!(asked[1].1, json!({ "to": "b" }));
    assert_eq!(asked.len(), 5);
}

#[test]
fn a_move_that_fails_is_not_waited_for() {
    let mut looks = 0;
    let fake = Fake::new(move |what, _| {
        looks += i32::from(what == "GET /cluster");
        let stands = match looks {
            0..3 => json!({ "state": "online", "node": "a", "epoch": 3 }),
            _ => {
                json!({ "state": "online", "node": "a", "epoch": 3, "stayed": "b was lost" })
            }
        };
        (200, view(&stands))
    });
    fake.run("cluster role move db --wait 3600", "")
        .fails(4, &["db was not migrated", "b was lost"]);
}

#[test]
fn a_role_that_does_not_start_says_why() {
    let fake = Fake::new(|_, _| {
        let why = "unit x failed too often";
        (200, view(&json!({ "state": "failed", "why": why })))
    });
    fake.run("cluster role start db", "")
        .fails(1, &["role db has failed", "failed too often"]);
    fake.run("cluster role start db --wait 0", "").ok();
}

#[test]
fn a_role_comes_from_a_file() {
    let fake = Fake::new(|_, _| (200, view(&json!({ "state": "online", "node": "a" }))));
    let file = fake.scratch("role.toml");
    let text = "preferred = [\"a\"]\n[resources.ip]\n\
                kind = { type = \"address\", address = \"10.0.0.50\", prefix = 24 }\n";
    std::fs::write(&file, text).unwrap();
    let file = file.display();
    fake.run(&format!("cluster role add db --file {file}"), "")
        .ok();
    let (what, body) = fake.asked().remove(0);
    assert_eq!(what, "POST /cluster/roles");
    assert_eq!(
        body["role"]["resources"]["ip"]["kind"]["address"],
        "10.0.0.50"
    );
    fake.run("cluster role edit db --file -", "preferred = 3")
        .fails(
            2,
            &[
                "invalid definition in standard input",
                "line 1",
                "--definition",
            ],
        );
    fake.run("cluster role edit db", "").fails(2, &["--file"]);
}

#[test]
fn a_role_file_may_come_from_windows() {
    let fake = Fake::new(|_, _| (200, view(&json!({ "state": "online", "node": "a" }))));
    let file = fake.scratch("role.toml");
    let text = "\u{feff}preferred-owners = [\"a\"]\r\n[resources.ip]\r\ntype = \"address\"\r\n\
                address = \"10.0.0.50/24\"\r\n";
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), utf16] {
        std::fs::write(&file, bytes).unwrap();
        let words = format!("cluster role create db --offline --file {}", file.display());
        fake.run(&words, "").ok();
        let (_, body) = fake.asked().remove(0);
        assert_eq!(body["role"]["preferred"], json!(["a"]));
        assert_eq!(body["role"]["resources"]["ip"]["kind"]["prefix"], 24);
    }
}

/// Checks that both command lines make the same requests and end with the same exit code and JSON.
pub(crate) fn assert_same(fake: &Fake, standard: &str, released: &str) {
    let [standard, released] = [standard, released].map(|words| {
        let mut command = fake.command(&format!("--output json {words}"));
        let done = command.output().unwrap();
        let asked = fake.asked();
        assert!(!asked.is_empty(), "{words}: {done:?}");
        (asked, done.status.code(), done.stdout)
    });
    assert_eq!(standard, released);
}

#[test]
fn released_spellings_do_the_same_as_the_standard_ones() {
    let fake = Fake::new(|_, _| (200, view(&json!({ "state": "online", "node": "a" }))));
    for (standard, released) in [
        ("set --name mail", "rename mail"),
        ("set --address 10.0.0.9/24", "address 10.0.0.9/24"),
        ("set --heartbeat-timeout relaxed", "sensitivity wide"),
        ("set --disk-timeout 60", "disk-timeout 60"),
        ("key delete dns", "key remove dns"),
        ("role delete db", "role remove db"),
        ("role confirm-fenced db --yes", "role absolve db --yes"),
        ("role move db b --wait 0", "role move db --to b --wait 0"),
        (
            "role create db --offline --agent a:b --param c=d --preferred-owner a --possible-owner b \
             --anti-affinity e --start-after f --start-delay 3 --failback immediate",
            "role add db --offline --agent a:b --set c=d --prefer a --possible b \
             --apart e --after f --delay 3 --failback at-once",
        ),
    ] {
        assert_same(
            &fake,
            &format!("cluster {standard}"),
            &format!("cluster {released}"),
        );
    }
    fake.run("cluster role move db a --to b", "")
        .fails(2, &["--to"]);
}

#[test]
fn settings_change_in_one_request_or_not_at_all() {
    let fake = Fake::new(|_, _| (200, view(&json!({ "state": "online" }))));
    fake.run("cluster set", "").fails(2, &["--name"]);
    fake.run("cluster set --name mail --address 10.0.0.9", "")
        .fails(2, &["prefix"]);
    assert_eq!(fake.asked(), []);
    let words = "cluster set --name mail --address= --heartbeat-timeout relaxed --disk-timeout 60";
    fake.run(words, "").ok();
    let bodies = Vec::from_iter(fake.asked().into_iter().map(|(_, body)| body));
    let change =
        json!({ "name": "mail", "addresses": [], "sensitivity": "wide", "disk_timeout": 60 });
    assert_eq!(bodies, [change]);
    let shown = fake.run("cluster show", "").ok();
    assert!(
        shown.out.contains("heartbeat timeout  fast (1 s)\n"),
        "{shown:?}"
    );
    assert_eq!(
        fake.run("cluster show --output json", "").json()["name"],
        "web"
    );
}

#[test]
fn role_set_changes_only_the_given_settings() {
    let role = json!({ "state": "online", "role": { "priority": "high", "after": ["dns"] } });
    let fake = Fake::new(move |_, _| (200, view(&role)));
    fake.run("cluster role set db --preferred-owner b --start-after=", "")
        .ok();
    let (what, body) = fake.asked().remove(1);
    assert!(what.starts_with("PUT /cluster/roles/db"), "{what}");
    assert_eq!(
        [&body["preferred"], &body["priority"], &body["after"]],
        [&json!(["b"]), &json!("high"), &Value::Null]
    );
}

#[test]
fn tests_are_followed_to_their_report() {
    let mut report = serde_json::to_value(doctor::Report::new(
        "2026-12-18T10:00:00Z".to_owned(),
        &[],
        Vec::new(),
        doctor::Wishes::of(doctor::Role::Node),
    ))
    .unwrap();
    report["title"] = "Validation of a, b".into();
    let fake = Fake::new(move |what, _| match what {
        "POST /validation" => (200, json!({ "id": 4 })),
        "GET /validation/4?after=0" => (200, json!({ "progress": ["a", "b"], "done": false })),
        "GET /validation/4?after=2" => (
            200,
            json!({ "progress": [], "done": true, "report": report }),
        ),
        other => panic!("{other}"),
    });
    let (page, junit) = (fake.scratch("report.html"), fake.scratch("junit.xml"));
    let words = format!(
        "cluster validate --node {B} --disk 10.0.2.1/iqn.2026-11.a:b --only network \
         --report {} --junit {}",
        page.display(),
        junit.display()
    );
    let done = fake.run(&words, "").ok();
    assert!(done.out.starts_with("Validation of a, b"), "{done:?}");
    assert!(done.err.contains("--yes"), "{done:?}");
    let (_, asked) = fake.asked().remove(0);
    assert_eq!(asked["consent"], false);
    assert_eq!(asked["disks"][0]["portal"], "10.0.2.1:3260");
    assert!(std::fs::read_to_string(page).unwrap().contains("<html"));
    assert!(
        std::fs::read_to_string(junit)
            .unwrap()
            .contains("<testsuites")
    );
    let json = fake.run("cluster report show 4 --json", "").json();
    assert_eq!(json["title"], "Validation of a, b");
}

#[test]
fn events_are_followed_without_a_gap() {
    let event = |id: u64| {
        json!({
            "id": id, "at": 1_797_628_800_000_u64, "number": 100, "severity": "info",
            "subject": "b", "message": "The node takes part.", "cause": "", "next_step": ""
        })
    };
    let fake = Fake::new(move |what, _| match what {
        "GET /cluster/events?limit=30" => (200, json!([event(4), event(5)])),
        "GET /cluster/events?after=5&limit=30" => (200, json!([event(6)])),
        "GET /cluster/events?after=6&limit=30" => {
            (503, json!({ "code": "busy", "what": "the service ends" }))
        }
        other => panic!("{other}"),
    });
    let done = fake.run("cluster events --follow --output json", "");
    let done = done.fails(1, &["the service ends"]);
    let ids = done.out.lines().map(|line| {
        let event: Value = serde_json::from_str(line).unwrap();
        event["id"].as_u64().unwrap()
    });
    assert_eq!(ids.collect::<Vec<_>>(), [4, 5, 6]);
}

#[test]
fn a_token_stands_alone_on_standard_output() {
    let fake = Fake::new(|what, body| {
        assert_eq!(
            (what, body["purpose"].as_str()),
            ("POST /host/tokens", Some("join"))
        );
        (200, json!({ "token": "sanctum-join-b", "seconds": 600 }))
    });
    let done = fake.run("host token --for join", "").ok();
    assert_eq!(done.out, "sanctum-join-b\n");
    assert!(done.err.contains("10 min"), "{done:?}");
}
