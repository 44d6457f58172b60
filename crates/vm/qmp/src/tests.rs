//! What QEMU 7.2 and 10.0 say, and what neither would.

use proptest::prelude::*;
use serde_json::json;

use crate::command::{
    Announce, Done, ExpandProcessor, Expansion, Named, Negotiate, QueryLines, QueryMachines,
    QueryProcessors, QueryStatus, RunState,
};
use crate::limits::{AGENT_BYTES_MAX, LINE_BYTES_MAX};
use crate::migration::{
    Ability, Choice, Choose, Cut, Instance, Proceed, QueryMemory, QueryProgress, Status, Tune,
    WAITS,
};
use crate::{Command, Lines, Malformed, Message, Version, agent};

fn read(text: &str) -> Message {
    Message::parse(text.as_bytes()).unwrap()
}

#[test]
fn a_greeting() {
    let text = r#"{"QMP": {"version": {"qemu": {"micro": 22, "minor": 2, "major": 7}, "package": "Debian"}, "capabilities": ["oob"]}}"#;
    let Message::Greeting(version) = read(text) else {
        panic!("no greeting");
    };
    assert_eq!(version.to_string(), "7.2.22");
    assert!(
        version
            < Version {
                major: 10,
                minor: 0,
                micro: 2
            }
    );
}

#[test]
fn answers() {
    let answer = read(r#"{"return": {}, "id": 7}"#);
    assert_eq!(
        answer,
        Message::Answer {
            id: Some(7),
            result: Ok(json!({}))
        }
    );
    assert_eq!(Negotiate::answer(json!({})), Ok(Done));
    let Message::Answer {
        id: None,
        result: Err(refusal),
    } = read(
        r#"{"error": {"class": "CommandNotFound", "desc": "The command x has not been found"}}"#,
    )
    else {
        panic!("no refusal");
    };
    assert_eq!(refusal.class, "CommandNotFound");
    assert_eq!(refusal.to_string(), "The command x has not been found");
    assert!(matches!(
        read(r#"{"return": null, "id": 1}"#),
        Message::Answer {
            id: Some(1),
            result: Ok(_)
        }
    ));
}

#[test]
fn words_that_we_do_not_know() {
    let status =
        QueryStatus::answer(json!({"status": "colo", "running": false, "more": 1})).unwrap();
    assert_eq!(status.status, RunState::Other("colo".to_owned()));
    assert_eq!(read(r#"{"event": "ANYTHING", "data": 5}"#), Message::Event);
}

#[test]
fn a_move() {
    let progress = QueryProgress::answer(json!({})).unwrap();
    assert_eq!(progress.status, Status::None);
    let progress = QueryProgress::answer(json!({
        "status": "active", "total-time": 1234, "expected-downtime": 300, "setup-time": 2, "cpu-throttle-percentage": 20,
        "ram": {"total": 268_435_456, "transferred": 1000, "remaining": 9, "mbps": 0.5, "dirty-pages-rate": 7, "page-size": 4096,
                "dirty-sync-count": 2, "duplicate": 1, "postcopy-requests": 0}
    }))
    .unwrap();
    assert_eq!(
        (progress.status, progress.ram.dirty_pages_rate),
        (Status::Active, 7)
    );
    let choice = Choice {
        capability: Ability::PauseBeforeSwitchover,
        state: true,
    };
    let line = Choose {
        capabilities: vec![choice],
    }
    .line(1);
    assert!(
        line.contains(r#"{"capability":"pause-before-switchover","state":true}"#),
        "{line}"
    );
    let line = Tune {
        downtime_limit: Some(300),
        max_bandwidth: None,
        max_postcopy_bandwidth: None,
        multifd_channels: None,
        xbzrle_cache_size: None,
        max_cpu_throttle: None,
        tls_creds: None,
    }
    .line(2);
    assert!(
        line.contains(r#""arguments":{"downtime-limit":300}"#),
        "{line}"
    );
    assert!(
        Cut {
            instances: vec![Instance::Migration]
        }
        .line(3)
        .contains(r#"[{"type":"migration"}]"#)
    );
    assert!(
        Proceed { state: WAITS }
            .line(4)
            .contains(r#""state":"pre-switchover""#)
    );
}

/// Memory that follows its guest, as both ends tell of it.
#[test]
fn a_split_move() {
    let source = QueryProgress::answer(json!({
        "status": "postcopy-active", "downtime": 5, "total-time": 90,
        "ram": {"total": 4096, "remaining": 9, "postcopy-bytes": 7, "postcopy-requests": 1}
    }))
    .unwrap();
    assert!(source.status.is_split() && !source.status.is_over());
    assert_eq!((source.ram.postcopy_bytes, source.downtime), (7, Some(5)));
    let destination = QueryProgress::answer(json!({"status": "postcopy-paused"})).unwrap();
    assert!(destination.status.is_split());
    assert_eq!(destination.ram.total, 0);
    let size = json!({"base-memory": 268_435_456, "plugged-memory": 0});
    assert_eq!(QueryMemory::answer(size).unwrap().base_memory, 268_435_456);
    let choices = [Ability::Xbzrle, Ability::PostcopyRam].map(|capability| Choice {
        capability,
        state: true,
    });
    let line = Choose {
        capabilities: choices.to_vec(),
    }
    .line(1);
    assert!(
        line.contains(r#""xbzrle""#) && line.contains(r#""postcopy-ram""#),
        "{line}"
    );
}

#[test]
fn processors() {
    let found = QueryProcessors::answer(json!([
        {"name": "host", "typename": "host-x86_64-cpu", "unavailable-features": ["kvm"], "static": false, "migration-safe": false, "deprecated": false},
        {"name": "qemu64", "unavailable-features": [], "migration-safe": true}
    ]))
    .unwrap();
    assert!(found[1].unavailable_features.is_empty() && found[1].migration_safe);
    assert!(QueryProcessors::answer(json!({"name": "host"})).is_err());
}

#[test]
fn who_is_at_a_line() {
    let lines = QueryLines::answer(json!([
        {"label": "serial", "frontend-open": true, "filename": "unix:serial.sock,server=on"},
        {"label": "agent", "frontend-open": false, "filename": "disconnected:unix:agent.sock,server=on"},
        {"label": "other"}
    ]));
    let lines = lines.unwrap();
    let seen = lines
        .iter()
        .map(|line| (line.frontend_open, line.is_connected()));
    let seen: Vec<_> = seen.collect();
    assert_eq!(seen, [(true, true), (false, false), (false, false)]);
}

#[test]
fn an_agent() {
    let line = agent::line(&agent::SetTime { time: 5 });
    assert!(
        line.contains(r#""arguments":{"time":5}"#) && !line.contains("id"),
        "{line}"
    );
    let interfaces = agent::QueryInterfaces::answer(json!([
        {"name": "lo", "ip-addresses": [{"ip-address-type": "ipv4", "ip-address": "127.0.0.1", "prefix": 8}]},
        {"name": "eth0", "hardware-address": "52:54:00:12:34:56", "statistics": {"rx-bytes": 5}}
    ]))
    .unwrap();
    assert_eq!(interfaces[0].ip_addresses[0].ip_address, "127.0.0.1");
    assert!(interfaces[1].ip_addresses.is_empty());
    let system = agent::QuerySystem::answer(json!({"id": "debian"})).unwrap();
    assert_eq!(system, agent::System::default());
}

/// It says whatever it likes, and that without end.
#[test]
fn an_agent_that_lies() {
    let mut answers = agent::Answers::default();
    let words = b"\n\xff\xff[]\n{\"event\": \"STOP\"}\n{\"QMP\": {}}\n\xfe\n{\"error\": {}, \"return\": 1}\n{\"return\"";
    answers.push(words).unwrap();
    assert_eq!(answers.next(), Some(Err(crate::Refusal::default())));
    assert_eq!(answers.next(), None);
    answers.push(b": null}\n").unwrap();
    assert_eq!(answers.next(), Some(Ok(json!(null))));
    assert!(agent::QueryInterfaces::answer(json!(null)).is_err());
    assert!(agent::QueryTime::answer(json!(1e300)).is_err());
    let piece = vec![b'\n'; 4096];
    let pieces = (0..=AGENT_BYTES_MAX / piece.len()).map(|_| answers.push(&piece));
    assert!(pieces.last().unwrap().is_err());
}

#[test]
fn what_a_processor_has() {
    let model = Named {
        name: "qemu64".to_owned(),
    };
    let r#type = Expansion::Full;
    let line = ExpandProcessor { r#type, model }.line(1);
    assert!(
        line.contains(r#"{"model":{"name":"qemu64"},"type":"full"}"#),
        "{line}"
    );
    let found = ExpandProcessor::answer(
        json!({"model": {"name": "qemu64", "props": {"aes": false, "lm": true, "level": 13}}}),
    );
    assert_eq!(found.unwrap().model.props["lm"], true);
    let kinds = QueryMachines::answer(
        json!([{"name": "pc-q35-7.2", "cpu-max": 288, "default-ram-id": "pc.ram"}]),
    );
    assert_eq!(kinds.unwrap()[0].name, "pc-q35-7.2");
}

#[test]
fn a_line_without_end() {
    let mut lines = Lines::default();
    lines.push(&vec![b' '; LINE_BYTES_MAX]).unwrap();
    assert_eq!(lines.next(), Ok(None));
    assert_eq!(lines.push(b" "), Err(Malformed::TooLong));
}

#[test]
fn commands_are_lines() {
    let line = Announce {
        initial: 50,
        max: 550,
        rounds: 5,
        step: 50,
    }
    .line(u64::MAX);
    assert_eq!(line.matches('\n').count(), 1);
    assert!(line.ends_with('\n'));
}

proptest! {
    /// However the bytes come, the messages are the same.
    #[test]
    fn pieces_make_no_difference(cuts in prop::collection::vec(0_usize..200, 0..8)) {
        let all = b"{\"event\": \"STOP\"}\r\n\n{\"return\": [1, \"\\n\"], \"id\": 3}\n{\"event\": \"RESUME\"}\n{\"ret";
        let mut cuts: Vec<usize> = cuts.into_iter().filter(|at| *at < all.len()).collect();
        cuts.extend([0, all.len()]);
        cuts.sort_unstable();
        let (mut lines, mut found) = (Lines::default(), Vec::new());
        for part in cuts.windows(2) {
            lines.push(&all[part[0]..part[1]]).unwrap();
            while let Some(message) = lines.next().unwrap() {
                found.push(message);
            }
        }
        prop_assert_eq!(found.len(), 3);
        prop_assert_eq!(&found[1], &Message::Answer { id: Some(3), result: Ok(json!([1, "\n"])) });
    }

    #[test]
    fn nothing_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut lines = Lines::default();
        lines.push(&bytes).unwrap();
        while let Ok(Some(_)) = lines.next() {}
        let mut answers = agent::Answers::default();
        answers.push(&bytes).unwrap();
        while answers.next().is_some() {}
    }
}
