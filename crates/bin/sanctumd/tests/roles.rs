//! The running program: which services each role starts, and what `--log` selects.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

fn sanctumd(verb: &str, directory: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sanctumd"));
    command
        .args([verb, "--data-dir"])
        .arg(directory.join("data"));
    command
}

fn init(role: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [portal, console] = ports.map(|port| port.local_addr().unwrap().to_string());
    let mut init = sanctumd("init", directory.path());
    init.args(["--role", role, "--size", "1048576"]);
    init.args(["--portal", &portal, "--console", &console]);
    let output = init.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    directory
}

/// A running service. Killed when dropped.
struct Running {
    child: Child,
    directory: PathBuf,
}

impl Running {
    fn start(directory: &Path, filter: &str) -> Self {
        let mut run = sanctumd("run", directory);
        run.args(["--shards", "1", "--log", filter, "--run-dir"])
            .arg(directory.join("run"));
        let mut service = Self {
            child: run.stdout(Stdio::piped()).spawn().unwrap(),
            directory: directory.to_owned(),
        };
        let mut ready = String::new();
        let stdout = service.child.stdout.take().unwrap();
        BufReader::new(stdout).read_line(&mut ready).unwrap();
        assert!(ready.starts_with("ready "), "{ready}");
        service
    }

    /// Sends a request to the management socket. Returns the status and the body.
    fn request(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let mut socket = UnixStream::connect(self.directory.join("data/api.sock")).unwrap();
        let (prefix, length) = (api::PREFIX, body.len());
        let headers = format!("Content-Type: application/json\r\nContent-Length: {length}");
        write!(
            socket,
            "{method} {prefix}{path} HTTP/1.0\r\n{headers}\r\n\r\n{body}"
        )
        .unwrap();
        let mut answer = String::new();
        socket.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (
            head.split(' ').nth(1).unwrap().parse().unwrap(),
            body.to_owned(),
        )
    }

    fn get(&self, path: &str) -> String {
        let (status, body) = self.request("GET", path, "");
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.get("/status")).unwrap()
    }

    /// Names of the fields of the status, and of the metrics that do not depend on a branch cache.
    fn field_names(&self) -> BTreeSet<String> {
        let (status, metrics) = (self.status(), self.get("/metrics"));
        let fields = status.as_object().unwrap().keys().map(String::as_str);
        let metrics = metrics.lines().filter(|line| line.starts_with("# TYPE"));
        let names = fields.chain(metrics);
        let common = |name: &&str| *name != "driver_reason" && !name.contains("sanctum_branch_");
        names.filter(common).map(str::to_owned).collect()
    }

    fn entries(&self, of: &str) -> impl Iterator<Item = PathBuf> {
        let entries = fs::read_dir(format!("/proc/{}/{of}", self.child.id()));
        entries.unwrap().map(|entry| entry.unwrap().path())
    }

    fn shard_threads(&self) -> usize {
        let tasks = self.entries("task");
        let names = tasks.filter_map(|task| fs::read_to_string(task.join("comm")).ok());
        names.filter(|name| name.starts_with("shard-")).count()
    }

    fn has_ring(&self) -> bool {
        let mut files = self.entries("fd").filter_map(|fd| fs::read_link(fd).ok());
        files.any(|file| file.to_string_lossy().contains("io_uring"))
    }

    /// Stops the service and returns its log.
    fn stop(mut self) -> String {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        assert!(self.child.wait().unwrap().success());
        fs::read_to_string(self.directory.join("run/service.log")).unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn only_a_san_starts_the_iscsi_service() {
    let directory = init("san");
    let san = Running::start(directory.path(), "warn");
    assert_eq!(san.shard_threads(), 1);
    for role in ["branch", "witness", "node"] {
        let directory = init(role);
        let service = Running::start(directory.path(), "warn");
        let (status, body) = service.request("PUT", "/host/console", r#"{"addresses":[]}"#);
        assert_eq!(status, 200, "{role}: {body}");
        assert_eq!(service.field_names(), san.field_names(), "{role}");
        assert_eq!(service.status()["shards"], 0, "{role}");
        for list in ["/targets", "/devices", "/portals", "/sessions"] {
            assert_eq!(service.get(list), "[]", "{role}: {list}");
        }
        let (status, body) = service.request("POST", "/devices/disk0/load", "");
        assert!(
            status == 404 && body.contains("device disk0 does not exist"),
            "{role}: {body}"
        );
        assert_eq!(service.shard_threads(), 0, "{role}");
        assert!(!service.has_ring(), "{role}");
        service.stop();
    }
    san.stop();
}

#[test]
fn a_witness_starts_the_iscsi_service_when_it_gets_a_target() {
    let directory = init("witness");
    let witness = Running::start(directory.path(), "warn");
    let (status, body) = witness.request("POST", "/targets", r#"{"name":"iqn.2026-11.example:a"}"#);
    assert_eq!(status, 200, "{body}");
    assert_eq!(witness.shard_threads(), 1);
    assert_eq!(witness.status()["targets"], 1);
    witness.stop();
    let restarted = Running::start(directory.path(), "warn");
    assert_eq!(restarted.shard_threads(), 1);
    assert_eq!(restarted.status()["targets"], 1);
    restarted.stop();
}

#[test]
fn a_portal_that_cannot_listen_is_logged() {
    let directory = init("san");
    let san = Running::start(directory.path(), "warn");
    let portals: Value = serde_json::from_str(&san.get("/portals")).unwrap();
    let address = format!("127.0.0.1:{}", portals[0]["port"]);
    assert!(!san.stop().contains("cannot listen"));
    let _occupied = TcpListener::bind(&address).unwrap();
    let log = Running::start(directory.path(), "warn").stop();
    let warning = format!("portal portal0 cannot listen on {address}");
    assert!(log.contains(&warning), "{log}");
}

#[test]
fn a_log_filter_with_a_released_module_path_selects_its_messages() {
    let directory = init("witness");
    // The cluster code logs an error about the host key.
    let trust = directory.path().join("data/trust");
    fs::create_dir(&trust).unwrap();
    fs::write(trust.join("host.key"), "no key").unwrap();
    let log = Running::start(directory.path(), "sanctumd::cluster=info").stop();
    assert!(log.contains("clustering is disabled on this host"), "{log}");
    assert!(!log.contains("stopping"), "{log}");
}
