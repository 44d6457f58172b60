//! Runs shell scripts through the runner.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::timeout;

use crate::{Error, Limits, run, run_blocking, wait};

const LIMITS: Limits = Limits {
    time: Duration::from_secs(60),
    output_bytes: 1 << 20,
    kill_time: Duration::from_secs(60),
};

fn sh(script: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", script]);
    command
}

/// A script whose background child writes one byte to a FIFO, and holds the FIFO open until the child is killed.
fn with_grandchild(directory: &Path) -> (Command, pipe::Receiver) {
    let fifo = directory.join("fifo");
    mkfifoat(CWD, &fifo, Mode::RUSR | Mode::WUSR).unwrap();
    let receiver = pipe::OpenOptions::new().open_receiver(&fifo).unwrap();
    let mut command = sh("(echo; exec sleep 1000) > fifo & wait");
    command.current_dir(directory);
    (command, receiver)
}

/// Polls `running` until the grandchild has started.
async fn started(running: impl Future, fifo: &mut pipe::Receiver) {
    tokio::select! {
        _ = running => panic!("the script ended by itself"),
        byte = fifo.read_u8() => assert_eq!(byte.unwrap(), b'\n'),
    }
}

async fn assert_killed(mut fifo: pipe::Receiver) {
    let read = timeout(LIMITS.time, fifo.read(&mut [0])).await;
    assert_eq!(read.expect("the grandchild still runs").unwrap(), 0);
}

#[test]
fn input_output_and_status() {
    let script = "read x; echo got $x $LC_ALL; echo no >&2; exit 3";
    let output = run_blocking(sh(script), b"seven\n", LIMITS).unwrap();
    assert_eq!(output.stdout, "got seven C\n");
    assert_eq!(output.stderr, "no\n");
    assert_eq!(output.status.code(), Some(3));
}

#[tokio::test]
async fn a_missing_program_is_reported_to_a_blocking_caller_inside_a_runtime() {
    let error = run_blocking(Command::new("/no/such/program"), b"", LIMITS).unwrap_err();
    assert!(matches!(error, Error::Spawn(_)), "{error}");
}

#[tokio::test]
async fn large_input_flows_and_excess_output_is_discarded() {
    let output = run(sh("cat"), &vec![b'x'; 3 << 20], LIMITS).await.unwrap();
    assert!(output.status.success());
    assert_eq!(output.stdout.len() as u64, LIMITS.output_bytes);
}

#[test]
fn the_timeout_covers_unread_input_and_closed_pipes() {
    let time = Duration::from_millis(50);
    for script in ["sleep 1000", "exec sleep 1000 <&- >&- 2>&-"] {
        let result = run_blocking(sh(script), &vec![0; 3 << 20], Limits { time, ..LIMITS });
        assert!(matches!(result, Err(Error::Timeout)), "{result:?}");
    }
}

#[tokio::test]
async fn a_timeout_kills_the_process_group() {
    let directory = tempfile::tempdir().unwrap();
    let (command, mut fifo) = with_grandchild(directory.path());
    let mut running = Box::pin(run(command, b"", LIMITS));
    started(&mut running, &mut fifo).await;
    tokio::time::pause();
    tokio::time::advance(LIMITS.time).await;
    tokio::time::resume();
    assert!(matches!(running.await, Err(Error::Timeout)));
    assert_killed(fifo).await;
}

#[tokio::test]
async fn cancelling_a_run_kills_the_process_group() {
    let directory = tempfile::tempdir().unwrap();
    let (command, mut fifo) = with_grandchild(directory.path());
    started(run(command, b"", LIMITS), &mut fifo).await;
    assert_killed(fifo).await;
}

#[tokio::test]
async fn cancelling_a_wait_kills_the_process_group() {
    let directory = tempfile::tempdir().unwrap();
    let (command, mut fifo) = with_grandchild(directory.path());
    let mut command = tokio::process::Command::from(command);
    started(wait(command.process_group(0).spawn().unwrap()), &mut fifo).await;
    assert_killed(fifo).await;
}

#[test]
fn a_daemon_that_holds_the_pipes_survives_and_does_not_hide_the_output() {
    let output = run_blocking(sh("sleep 1000 & echo $!"), b"", LIMITS).unwrap();
    assert!(output.status.success());
    let daemon = output.stdout.trim().parse().unwrap();
    let status = std::fs::read_to_string(format!("/proc/{daemon}/status")).unwrap();
    kill_process(Pid::from_raw(daemon).unwrap(), Signal::KILL).unwrap();
    assert!(!status.contains("zombie"), "{status}");
}
