//! Peers that are no QEMU, or none that does well.

use qmp::Malformed;
use qmp::command::{QueryStatus, Stop};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines as TextLines};
use tokio::net::UnixListener;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

use super::*;

const GREETING: &str = "{\"QMP\": {\"version\": {\"qemu\": {\"major\": 10, \"minor\": 0, \"micro\": 2}}, \"capabilities\": []}}\n";

/// The other end of a connection.
struct Peer {
    said: TextLines<BufReader<OwnedReadHalf>>,
    to: OwnedWriteHalf,
}

impl Peer {
    async fn say(&mut self, text: &str) {
        self.to.write_all(text.as_bytes()).await.unwrap();
    }

    /// The next command's name and number.
    async fn hear(&mut self) -> (String, u64) {
        let line = self.said.next_line().await.unwrap().unwrap();
        let command: serde_json::Value = serde_json::from_str(&line).unwrap();
        let name = command["execute"].as_str().unwrap();
        (name.to_owned(), command["id"].as_u64().unwrap())
    }
}

/// Connects to a peer that begins with these words, and answers the negotiation if it is asked.
async fn meet(first: &'static str) -> (Result<Monitor, MonitorError>, Peer, TempDir) {
    meet_late(first, Duration::ZERO).await
}

/// The same with a peer that takes some time to begin.
async fn meet_late(
    first: &'static str,
    late: Duration,
) -> (Result<Monitor, MonitorError>, Peer, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("monitor.sock");
    let listener = UnixListener::bind(&path).unwrap();
    let accepted = tokio::spawn(async move {
        let (from, to) = listener.accept().await.unwrap().0.into_split();
        let said = BufReader::new(from).lines();
        let mut peer = Peer { said, to };
        sleep(late).await;
        peer.say(first).await;
        if first == GREETING {
            let (name, id) = peer.hear().await;
            assert_eq!(name, "qmp_capabilities");
            peer.say(&format!("{{\"return\": {{}}, \"id\": {id}}}\n"))
                .await;
        }
        peer
    });
    let monitor = Monitor::connect(&path).await;
    (monitor, accepted.await.unwrap(), directory)
}

#[tokio::test]
async fn events_come_between_answers() {
    let (monitor, mut peer, _directory) = meet(GREETING).await;
    let mut monitor = monitor.unwrap();
    assert_eq!(monitor.version().to_string(), "10.0.2");
    let answers = tokio::spawn(async move {
        let (_, id) = peer.hear().await;
        peer.say("{\"event\": \"STOP\"}\n").await;
        peer.say(&format!(
            "{{\"return\": {{}}, \"id\": {id}}}\n{{\"event\": \"RESUME\"}}\n"
        ))
        .await;
        peer
    });
    monitor.ask(&Stop {}).await.unwrap();
    let soon = || Instant::now() + limits::ANSWER_TIME;
    // One before the answer, one after it.
    monitor.event(soon()).await.unwrap();
    monitor.event(soon()).await.unwrap();
    drop(answers.await.unwrap());
    assert!(matches!(
        monitor.event(soon()).await,
        Err(MonitorError::Ended(_))
    ));
}

/// Who stops waiting gets no answer later that is another's.
#[tokio::test]
async fn an_answer_that_nobody_waits_for() {
    let (monitor, mut peer, _directory) = meet(GREETING).await;
    let mut monitor = monitor.unwrap();
    assert!(
        timeout(Duration::ZERO, monitor.ask(&Stop {}))
            .await
            .is_err()
    );
    let answers = tokio::spawn(async move {
        let mut heard = Vec::new();
        for _ in 0..2 {
            heard.push(peer.hear().await);
        }
        for (_, id) in &heard {
            let running = *id == heard[1].1;
            peer.say(&format!("{{\"return\": {{\"status\": \"running\", \"running\": {running}}}, \"id\": {id}}}\n"))
                .await;
        }
        heard
    });
    assert!(monitor.ask(&QueryStatus {}).await.unwrap().running);
    let names: Vec<String> = answers
        .await
        .unwrap()
        .into_iter()
        .map(|(name, _)| name)
        .collect();
    assert_eq!(names, ["stop", "query-status"]);
}

#[tokio::test(start_paused = true)]
async fn who_says_nothing_is_not_waited_for() {
    let (monitor, _peer, _directory) = meet("").await;
    assert!(matches!(monitor, Err(MonitorError::Silent { .. })));
    let (monitor, mut peer, _directory) = meet(GREETING).await;
    let mut monitor = monitor.unwrap();
    let silent = monitor.ask(&Stop {}).await;
    assert!(
        matches!(silent, Err(MonitorError::Silent { what: "stop", .. })),
        "{silent:?}"
    );
    // One that says other things all the time is none that answers.
    let noise = tokio::spawn(async move {
        while peer
            .to
            .write_all(b"{\"event\": \"RTC_CHANGE\"}\n")
            .await
            .is_ok()
        {
            sleep(Duration::from_millis(1)).await;
        }
    });
    assert!(matches!(
        monitor.ask(&Stop {}).await,
        Err(MonitorError::Silent { .. })
    ));
    drop(monitor);
    noise.await.unwrap();
}

/// A disk that does not answer keeps QEMU from greeting, as it does from answering.
#[tokio::test(start_paused = true)]
async fn who_greets_late_is_waited_for() {
    let late = limits::ANSWER_TIME * 3 / 4;
    let (monitor, ..) = meet_late(GREETING, late).await;
    assert_eq!(monitor.unwrap().version().to_string(), "10.0.2");
}

#[tokio::test]
async fn who_is_no_qemu() {
    let (monitor, ..) = meet("SSH-2.0-OpenSSH_9.2\r\n").await;
    assert!(matches!(
        monitor,
        Err(MonitorError::Malformed(Malformed::Json(_)))
    ));
    let (monitor, mut peer, _directory) = meet(GREETING).await;
    let mut monitor = monitor.unwrap();
    let endless = tokio::spawn(async move {
        let piece = vec![b' '; 1 << 16];
        while peer.to.write_all(&piece).await.is_ok() {}
    });
    let error = monitor.ask(&Stop {}).await;
    assert!(matches!(
        error,
        Err(MonitorError::Malformed(Malformed::TooLong))
    ));
    drop(monitor);
    endless.await.unwrap();
}

/// An idle Windows guest takes the first press as a wake-up.
#[tokio::test]
async fn the_power_button_is_pressed_until_the_guest_shuts_down() {
    let (monitor, mut peer, directory) = meet(GREETING).await;
    let mut monitor = monitor.unwrap();
    let guest = tokio::spawn(async move {
        let mut presses = 0;
        loop {
            let (name, id) = peer.hear().await;
            presses += u32::from(name == "system_powerdown");
            let answer = match (name.as_str(), presses) {
                ("query-status", 0 | 1) => r#"{"status": "running", "running": true}"#,
                ("query-status", _) => r#"{"status": "shutdown", "running": false}"#,
                ("query-chardev", _) => "[]",
                _ => "{}",
            };
            peer.say(&format!("{{\"return\": {answer}, \"id\": {id}}}\n"))
                .await;
            if answer.contains("shutdown") {
                return (presses, peer);
            }
        }
    });
    let agent = directory.path().join("agent.sock");
    let shutdown = crate::guest::shut_down(&mut monitor, &agent);
    timeout(6 * limits::POWER_BUTTON_INTERVAL, shutdown)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(guest.await.unwrap().0, 2);
}
