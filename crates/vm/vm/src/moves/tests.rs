//! What QEMU is told in a move, by one that has a script.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::task::JoinHandle;

use super::*;

/// What it was told, but for questions.
type Told = Vec<(String, Value)>;

/// A QEMU that tells of a move in these words, the last ones again and again, and does all else that it is told.
async fn qemu(progress: &[Value]) -> (Monitor, JoinHandle<Told>) {
    qemu_of(10, progress).await
}

/// The same of a release, without the processor's virtualization.
async fn qemu_of(major: u32, progress: &[Value]) -> (Monitor, JoinHandle<Told>) {
    let (ours, theirs) = UnixStream::pair().unwrap();
    let mut progress: VecDeque<Value> = progress.iter().cloned().collect();
    let answers = tokio::spawn(async move {
        let (from, mut to) = theirs.into_split();
        let mut lines = BufReader::new(from).lines();
        let mut told = Told::new();
        let version = json!({"qemu": {"major": major, "minor": 0, "micro": 2}});
        let greeting = json!({"QMP": {"version": version, "capabilities": []}});
        to.write_all(format!("{greeting}\n").as_bytes())
            .await
            .unwrap();
        while let Ok(Some(line)) = lines.next_line().await {
            let command: Value = serde_json::from_str(&line).unwrap();
            let verb = command.get("execute").or_else(|| command.get("exec-oob"));
            let name = verb.unwrap().as_str().unwrap().to_owned();
            let answer = match name.as_str() {
                "query-migrate" if progress.len() > 1 => progress.pop_front().unwrap(),
                "query-migrate" => progress[0].clone(),
                "query-memory-size-summary" => json!({"base-memory": 1_u64 << 30}),
                _ => json!({}),
            };
            if !name.starts_with("query-") && name != "qmp_capabilities" {
                told.push((name, command["arguments"].clone()));
            }
            let answer = json!({"return": answer, "id": command["id"]});
            // Whoever asked may have heard enough.
            let _ = to.write_all(format!("{answer}\n").as_bytes()).await;
        }
        told
    });
    (Monitor::meet(ours).await.unwrap(), answers)
}

async fn told(monitor: Monitor, answers: JoinHandle<Told>) -> Told {
    drop(monitor);
    answers.await.unwrap()
}

fn names(told: &[(String, Value)]) -> Vec<&str> {
    told.iter().map(|(name, _)| name.as_str()).collect()
}

/// What a QEMU is told that is to send a machine: the abilities that it has to use, and everything else.
async fn sent(way: Way, key: Option<&Path>) -> (Vec<String>, Value, Told) {
    let (mut monitor, answers) = qemu(&[json!({})]).await;
    send(&mut monitor, &way, key, ("10.0.0.2", 4444))
        .await
        .unwrap();
    let told = told(monitor, answers).await;
    let of = |name: &str| {
        let found = told.iter().find(|(one, _)| one == name);
        found.unwrap().1.clone()
    };
    let choices = of("migrate-set-capabilities")["capabilities"].clone();
    let used = choices.as_array().unwrap().iter();
    let used = used.filter(|choice| choice["state"] == true);
    let used = used.map(|choice| choice["capability"].as_str().unwrap().to_owned());
    (used.collect(), of("migrate-set-parameters"), told)
}

#[tokio::test]
async fn the_way_is_told() {
    let way = Way {
        rate: 5 << 20,
        connections: 4,
        slows_down: false,
        ..Way::default()
    };
    let (used, tuned, told) = sent(way, Some(Path::new("."))).await;
    assert!(used.contains(&"multifd".to_owned()), "{used:?}");
    for other in ["xbzrle", "postcopy-ram", "auto-converge"] {
        assert!(!used.contains(&other.to_owned()), "{used:?}");
    }
    assert_eq!(tuned["max-bandwidth"], 5 << 20);
    assert_eq!(tuned["multifd-channels"], 4);
    assert_eq!(tuned["tls-creds"], "move");
    assert_eq!(tuned.get("xbzrle-cache-size"), None);
    assert!(names(&told).contains(&"object-add"));
}

/// Whoever counts for how long the guest stood still has to know that it did from the beginning.
#[tokio::test]
async fn an_older_qemu_copies_a_guest_that_stands_still() {
    for (major, stands_still) in [(8, true), (9, false)] {
        for status in ["none", "active"] {
            let (mut monitor, answers) = qemu_of(major, &[json!({"status": status})]).await;
            let (way, key) = (Way::default(), Some(Path::new(".")));
            let sent = send(&mut monitor, &way, key, ("10.0.0.2", 4444)).await;
            assert_eq!(sent.unwrap(), stands_still);
            let told = told(monitor, answers).await;
            // A move that is under way goes on as it began.
            let stops = names(&told).contains(&"stop");
            assert_eq!(stops, stands_still && status == "none", "{told:?}");
        }
    }
}

/// Nobody has resumed it.
#[tokio::test]
async fn a_paused_guest_stays_so_when_its_move_is_called_off() {
    for paused in [true, false] {
        let (mut monitor, answers) = qemu(&[json!({"status": "cancelled"})]).await;
        call_off(&mut monitor, paused).await.unwrap();
        let told = told(monitor, answers).await;
        assert_eq!(names(&told).contains(&"cont"), !paused, "{told:?}");
    }
}

/// It would stand still for minutes where the other node is off.
#[tokio::test]
async fn a_guest_goes_on_though_its_qemu_still_connects() {
    let answers = [json!({"status": "setup"}), json!({"status": "setup"})];
    let (mut monitor, answers) = qemu(&answers).await;
    let called_off = call_off(&mut monitor, false);
    let _ = timeout(Duration::from_secs(1), called_off).await;
    let told = told(monitor, answers).await;
    let names = names(&told);
    let at = |name| names.iter().position(|told| *told == name);
    assert!(
        at("migrate_cancel") < at("cont") && at("cont").is_some(),
        "{names:?}"
    );
}

#[tokio::test]
async fn a_migration_that_stays_in_cancelling_is_woken() {
    let states = ["active", "active", "cancelling", "cancelling", "cancelled"];
    let (mut monitor, answers) = qemu(&states.map(|status| json!({"status": status}))).await;
    call_off(&mut monitor, false).await.unwrap();
    let told = told(monitor, answers).await;
    let wake = (
        "migrate-continue".to_owned(),
        json!({"state": "cancelling"}),
    );
    assert!(told.contains(&wake), "{told:?}");
    assert_eq!(names(&told).last(), Some(&"cont"));
}

/// QEMU refuses these together, or uses one of them alone.
#[tokio::test]
async fn what_does_not_go_together_gives_way() {
    let way = Way {
        connections: 4,
        differences: true,
        ..Way::default()
    };
    let key = Some(Path::new("."));
    let split = Way {
        post_copy: true,
        ..way
    };
    for way in [way, split] {
        let (used, tuned, _) = sent(way, key).await;
        assert!(!used.contains(&"multifd".to_owned()), "{used:?}");
        assert!(used.contains(&"xbzrle".to_owned()), "{used:?}");
        assert_eq!(used.contains(&"postcopy-ram".to_owned()), way.post_copy);
        assert_eq!(tuned["xbzrle-cache-size"], 128 << 20);
        assert_eq!(tuned.get("multifd-channels"), None);
    }
}

#[tokio::test]
async fn without_encryption_there_is_no_key() {
    let mut way = Way::default();
    let (mut monitor, answers) = qemu(&[json!({})]).await;
    let refused = receive(&mut monitor, &way, None, "10.0.0.2").await;
    assert!(matches!(refused, Err(MoveError::NoKey)), "{refused:?}");
    assert!(told(monitor, answers).await.is_empty());
    way.encrypted = false;
    // Not even one that lies there.
    let (_, tuned, told) = sent(way, Some(Path::new("."))).await;
    assert_eq!(tuned["tls-creds"], "");
    assert!(!names(&told).contains(&"object-add"));
}

/// Firewalls let in no others.
#[tokio::test]
async fn a_machine_is_waited_for_at_a_port_of_the_range() {
    let way = Way {
        encrypted: false,
        ..Way::default()
    };
    let listens = json!({"socket-address": [{"type": "inet", "host": "10.0.0.2", "port": "7301"}]});
    let (mut monitor, answers) = qemu(&[listens]).await;
    let port = receive(&mut monitor, &way, None, "10.0.0.2").await.unwrap();
    assert_eq!(port, 7301);
    let told = told(monitor, answers).await;
    let incoming = told.iter().find(|(name, _)| name == "migrate-incoming");
    assert_eq!(incoming.unwrap().1["uri"], "tcp:10.0.0.2:7300,to=7331");
    let moves = usize::from(cluster::limits::MOVES_OF_NODE_MAX);
    assert!(limits::MOVE_PORTS.len() >= 2 * moves);
}

/// With QEMU itself, where it is installed.
#[tokio::test]
async fn several_machines_come_at_once_and_pass_over_ports_of_others() {
    let Some(installed) = crate::capacity::installed().await else {
        eprintln!("skipped: QEMU is not installed");
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    // Somebody has it, on all addresses; another test may be first.
    let taken = std::net::TcpListener::bind(("0.0.0.0", *limits::MOVE_PORTS.start()));
    let way = Way {
        encrypted: false,
        ..Way::default()
    };
    let (mut ports, mut all) = (Vec::new(), Vec::new());
    for number in 0..3 {
        let socket = directory.path().join(number.to_string());
        let listens = format!("unix:{},server=on,wait=off", socket.display());
        let qemu = tokio::process::Command::new(&installed.path)
            .args([
                "-machine",
                "none,accel=tcg",
                "-nodefaults",
                "-display",
                "none",
            ])
            .args(["-S", "-incoming", "defer", "-qmp", listens.as_str()])
            .kill_on_drop(true)
            .spawn();
        let mut monitor = Monitor::connect(&socket).await.unwrap();
        let port = receive(&mut monitor, &way, None, "127.0.0.1").await;
        ports.push(port.unwrap());
        all.push((qemu.unwrap(), monitor));
    }
    assert!(
        ports.iter().all(|port| limits::MOVE_PORTS.contains(port)),
        "{ports:?}"
    );
    let first = *limits::MOVE_PORTS.start();
    assert!(taken.is_err() || !ports.contains(&first), "{ports:?}");
    assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), 3, "{ports:?}");
}

fn copying(pass: u64, left: u64) -> Value {
    json!({"status": "active", "ram": {"total": 1000, "remaining": left, "transferred": 1000 - left, "dirty-sync-count": pass}})
}

fn split(status: &str, gone: u64, after: u64) -> Value {
    json!({"status": status, "ram": {"total": 1000, "transferred": gone, "remaining": 5, "postcopy-bytes": after}})
}

#[tokio::test]
async fn a_guest_changes_over_after_one_pass() {
    let still = json!({"status": "pre-switchover", "ram": {"total": 1000}});
    let story = [copying(1, 900), copying(1, 500), copying(2, 400), still];
    let way = Way::default().with_post_copy();
    let (mut monitor, answers) = qemu(&story).await;
    copied(&mut monitor, &way, |_| ()).await.unwrap();
    assert_eq!(
        names(&told(monitor, answers).await),
        ["migrate-start-postcopy"]
    );
    // Nobody has asked for that.
    let (mut monitor, answers) = qemu(&story).await;
    copied(&mut monitor, &Way::default(), |_| ()).await.unwrap();
    assert!(told(monitor, answers).await.is_empty());
}

/// As long as nothing follows the guest, QEMU may still take the whole move for failed.
#[tokio::test]
async fn the_state_has_gone_when_memory_follows() {
    let still = json!({"status": "pre-switchover", "ram": {"total": 1000}});
    let story = [
        still,
        split("postcopy-active", 600, 0),
        split("postcopy-active", 700, 100),
    ];
    let (mut monitor, answers) = qemu(&story).await;
    let progress = release(&mut monitor, std::future::pending()).await.unwrap();
    assert_eq!(progress.ram.postcopy_bytes, 100);
    assert_eq!(names(&told(monitor, answers).await), ["migrate-continue"]);
}

#[tokio::test(start_paused = true)]
async fn memory_follows_its_guest_or_does_not() {
    let active = |gone| split("postcopy-active", gone, gone);
    let over = json!({"status": "completed", "ram": {"total": 1000}});
    let (mut monitor, _answers) = qemu(&[active(1), active(2), over]).await;
    followed(&mut monitor).await.unwrap();
    let torn = [active(1), split("postcopy-paused", 1, 1)];
    for story in [&torn[..], &[active(1)]] {
        let (mut monitor, _answers) = qemu(story).await;
        let torn = followed(&mut monitor).await;
        assert!(matches!(torn, Err(MoveError::Torn)), "{torn:?}");
    }
}

/// Neither a guest that has left runs here again, nor is one stopped whose memory is to come.
#[tokio::test]
async fn a_guest_in_two_parts_is_not_called_back() {
    let (mut monitor, answers) = qemu(&[split("postcopy-active", 1, 1)]).await;
    let refused = call_off(&mut monitor, false).await;
    assert!(matches!(refused, Err(MoveError::Left)), "{refused:?}");
    assert!(told(monitor, answers).await.is_empty());
    for (status, stand) in [
        ("postcopy-active", Stand::Comes),
        ("postcopy-paused", Stand::Torn),
        ("completed", Stand::Whole),
        ("active", Stand::Leaves),
    ] {
        let (mut monitor, answers) = qemu(&[json!({"status": status})]).await;
        assert_eq!(Stand::of(&mut monitor).await.unwrap(), stand);
        if matches!(stand, Stand::Comes | Stand::Torn) {
            call_off(&mut monitor, false).await.unwrap();
            let way = Way::default();
            let onward = send(&mut monitor, &way, Some(Path::new(".")), ("10.0.0.3", 1)).await;
            assert!(onward.is_err(), "{onward:?}");
            assert!(told(monitor, answers).await.is_empty());
        }
    }
}
