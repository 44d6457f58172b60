//! Agents that say what one says, and others.

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::UnixListener;

use super::*;

/// A guest whose agent answers each command with what `says` makes of its name and arguments, after this noise.
fn guest(noise: &'static [u8], says: fn(&str, &Value) -> Value) -> (TempDir, std::path::PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.sock");
    let listener = UnixListener::bind(&path).unwrap();
    tokio::spawn(async move {
        let (from, mut to) = listener.accept().await.unwrap().0.into_split();
        let mut from = BufReader::new(from);
        let mut line = Vec::new();
        to.write_all(noise).await.unwrap();
        while from.read_until(b'\n', &mut line).await.unwrap() > 0 {
            if line.first() == Some(&MARK) {
                line.remove(0);
                to.write_all(b"{\"error\": {\"desc\": \"JSON parse error\"}}\n\xff")
                    .await
                    .unwrap();
            }
            let command: Value = serde_json::from_slice(&line).unwrap();
            line.clear();
            let name = command["execute"].as_str().unwrap();
            let answer = match name {
                "guest-sync-delimited" => json!({"return": command["arguments"]["id"]}),
                name => says(name, &command["arguments"]),
            };
            if to
                .write_all(format!("{answer}\n").as_bytes())
                .await
                .is_err()
            {
                return;
            }
        }
    });
    (directory, path)
}

#[tokio::test]
async fn what_a_guest_says_of_itself() {
    let (_directory, path) = guest(b"{\"return\": 7}\n{\"retu", |name, _| match name {
        "guest-get-host-name" => json!({"return": {"host-name": "mail\u{1b}[2J"}}),
        "guest-get-osinfo" => json!({"error": {"class": "CommandNotFound", "desc": "no"}}),
        _ => {
            json!({"return": [{"name": "lo", "ip-addresses": [{"ip-address": "127.0.0.1"}, {"ip-address": "::1"}]},
                               {"name": "eth0", "ip-addresses": [{"ip-address": "10.0.0.5"}, {"ip-address": "fe80::1"},
                                                                 {"ip-address": "<script>"}]}]})
        }
    });
    let inside = inside(&path).await.unwrap();
    assert_eq!(
        (inside.name.as_str(), inside.system.as_str()),
        ("mail[2J", "")
    );
    assert_eq!(inside.addresses, ["10.0.0.5".parse::<IpAddr>().unwrap()]);
}

/// More of everything than anybody wants to read.
#[tokio::test]
async fn a_guest_that_says_too_much() {
    let (_directory, path) = guest(b"", |name, _| match name {
        "guest-get-host-name" => json!({"return": {"host-name": "x".repeat(10_000)}}),
        "guest-get-osinfo" => json!({"return": [[["?"]]]}),
        _ => {
            json!({"return": [{"ip-addresses": vec![json!({"ip-address": "10.0.0.5"}); 1000]}]})
        }
    });
    let found = inside(&path).await.unwrap();
    assert_eq!(found.name.len(), limits::AGENT_TEXT_MAX);
    assert_eq!(found.addresses.len(), limits::AGENT_ADDRESSES_MAX);
    let (_directory, path) = guest(b"", |_, _| json!({"return": "x".repeat(1 << 20)}));
    let error = inside(&path).await.unwrap_err();
    assert!(
        matches!(error, AgentError::Malformed(Malformed::TooLong)),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_guest_without_an_agent() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.sock");
    let _listener = UnixListener::bind(&path).unwrap();
    assert!(matches!(inside(&path).await, Err(AgentError::Silent)));
}

#[tokio::test]
async fn a_clock_is_set() {
    use std::sync::atomic::{AtomicI64, Ordering};
    static CLOCK: AtomicI64 = AtomicI64::new(1_000_000_000);
    let (_directory, path) = guest(b"", |name, arguments| match name {
        "guest-get-time" => json!({"return": CLOCK.load(Ordering::Relaxed)}),
        _ => {
            CLOCK.store(arguments["time"].as_i64().unwrap(), Ordering::Relaxed);
            json!({"error": {"class": "GenericError", "desc": "hwclock failed"}})
        }
    });
    assert_eq!(set_clock(&path, || 1400).await.unwrap(), 400);
    assert_eq!(CLOCK.load(Ordering::Relaxed), 1_400_000_000);
    let (_directory, path) = guest(b"", |name, _| match name {
        "guest-get-time" => json!({"return": 0}),
        _ => json!({"error": {"class": "GenericError", "desc": "no"}}),
    });
    let refused = set_clock(&path, || 1400).await;
    assert!(matches!(
        refused,
        Err(AgentError::Refused {
            command: "guest-set-time",
            ..
        })
    ));
}

#[tokio::test]
async fn the_agent_is_asked_to_shut_down() {
    static ASKED: tokio::sync::Notify = tokio::sync::Notify::const_new();
    let (_directory, path) = guest(b"", |name, _| {
        if name == "guest-shutdown" {
            ASKED.notify_one();
        }
        Value::Null
    });
    shut_down(&path).await.unwrap();
    timeout(limits::AGENT_TIME, ASKED.notified()).await.unwrap();
}

#[tokio::test]
async fn a_guest_that_thawed_a_file_system_itself_was_not_frozen() {
    use crate::freeze::{FreezeError, Freezer, needs_thaw};
    let (directory, _) = guest(b"", |name, _| match name {
        "guest-fsfreeze-freeze" => json!({"return": 2}),
        _ => json!({"return": 1}),
    });
    let freezer = Freezer::prepare(directory.path()).await.unwrap();
    let result = freezer.run(limits::THAW_TIME, async {}).await;
    assert!(matches!(result, Err(FreezeError::ThawedEarly)));
    assert!(!needs_thaw(directory.path()));
}
