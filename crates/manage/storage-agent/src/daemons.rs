//! Starts and stops Ceph's daemons: as systemd units, or as plain processes on a host without systemd.
//!
//! A daemon has the name of its directory: `mon`, `mgr` or `osd.NUMBER`. While it runs, it holds a lock on `NAME.pid`.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;

use api::{Result, problem};
use cluster::storage::{Host, Stage};
use host_agent::tool;
use rustix::process::{Pid, Signal};
use serde_json::{Value, json};
use storage_rules::request::Setup;

use crate::home::{Home, own};
use crate::{cannot, disks, limits};

fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

fn unit(name: &str) -> String {
    format!("sanctum-{}.service", name.replace('.', "@"))
}

/// Whether this host is one of the two that run a manager.
pub(crate) fn has_manager(setup: &Setup) -> bool {
    setup
        .layout
        .members()
        .filter(|host| host.stays())
        .take(2)
        .any(|host| host.id == setup.own)
}

/// The daemons that should run once they have been created.
pub(crate) fn wanted(setup: &Setup) -> Vec<String> {
    let Ok(own) = own(setup) else {
        return Vec::new();
    };
    let osds = own
        .disks
        .iter()
        .filter(|disk| disk.stage != Stage::Removed)
        .map(|disk| format!("osd.{}", disk.number));
    own.monitor
        .map(|_| "mon".to_owned())
        .into_iter()
        .chain(osds)
        .chain(has_manager(setup).then(|| "mgr".to_owned()))
        .collect()
}

/// The daemons that have been created, in the order in which they stop.
pub(crate) fn created(home: &Home) -> Vec<String> {
    let names = tool::list(&home.0)
        .into_iter()
        .rev()
        .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
    names
        .filter(|name| {
            name == "mon"
                || name == "mgr"
                || name
                    .strip_prefix("osd.")
                    .is_some_and(|it| it.parse::<u32>().is_ok())
        })
        .collect()
}

/// The lock of a daemon, unless the daemon runs.
fn lock(home: &Home, name: &str) -> Result<Option<File>> {
    let path = home.at(&format!("{name}.pid"));
    let file =
        std::os::unix::fs::OpenOptionsExt::mode(File::options().append(true).create(true), 0o600)
            .open(&path);
    Ok(Some(file.map_err(cannot(format!("open {path}")))?).filter(|file| file.try_lock().is_ok()))
}

/// Starts a daemon, unless it runs.
pub(crate) fn start(home: &Home, name: &str) -> Result<()> {
    if lock(home, name)?.is_none() {
        return Ok(());
    }
    if has_systemd() {
        if name.starts_with("osd.") {
            // The gateway is as important for write-back as the OSD.
            _ = tool::run(
                "systemctl",
                &[
                    "set-property",
                    "--runtime",
                    "sanctum-san.service",
                    "MemorySwapMax=0",
                ],
            );
        }
        // This mode leaves a shutdown of the host alone.
        return tool::run(
            "systemctl",
            &["start", "--no-block", "--job-mode=fail", &unit(name)],
        )
        .map(drop);
    }
    let mut command = tool::command(
        "/proc/self/exe",
        &["daemon", &home.0.display().to_string(), name],
    );
    let mut child = command
        .process_group(0)
        .spawn()
        .map_err(cannot(format!("start Ceph's {name}")))?;
    std::thread::spawn(move || child.wait());
    Ok(())
}

/// Stops a daemon. It cannot start again until the result is dropped.
pub(crate) fn stop(home: &Home, name: &str) -> Result<Option<File>> {
    if has_systemd() {
        tool::run("systemctl", &["stop", "--no-block", &unit(name)])?;
    }
    let (mut held, began) = (None, tool::now());
    tool::poll(limits::STOP_TIME, || {
        held = lock(home, name)?;
        if held.is_some() {
            return Ok(());
        }
        let pid = tool::read(home.at(&format!("{name}.pid")).as_ref())?
            .and_then(|text| Pid::from_raw(text.parse().ok()?));
        let signal = if began.elapsed() < limits::STOP_TIME / 2 {
            Signal::TERM
        } else {
            Signal::KILL
        };
        pid.map(|pid| rustix::process::kill_process(pid, signal));
        Err(problem!(TimedOut, "Ceph's {name} does not stop"))
    })?;
    Ok(held)
}

/// Runs a command on the admin socket of an OSD. The result is null if the response is not JSON.
pub(crate) fn ask_osd(home: &Home, number: u32, command: &str) -> Result<Value> {
    let ask = || -> io::Result<Value> {
        let mut socket = UnixStream::connect(home.at(&format!("osd.{number}/admin.sock")))?;
        socket.set_read_timeout(Some(limits::POLL))?;
        socket.write_all(format!("{}\0", json!({"prefix": command})).as_bytes())?;
        // The response starts with its length.
        socket.read_exact(&mut [0; 4])?;
        let response = io::BufReader::new(socket.take(limits::RESPONSE_BYTES_MAX));
        Ok(serde_json::from_reader(response).unwrap_or_default())
    };
    ask().map_err(cannot(format!("send `{command}` to osd.{number}")))
}

/// Whether an OSD has finished its start, and considers itself up. This can block while the OSD is frozen.
pub(crate) fn is_active(home: &Home, number: u32) -> bool {
    ask_osd(home, number, "status").is_ok_and(|status| status["state"] == "active")
}

/// Stops a daemon and deletes its directory.
pub(crate) fn delete(home: &Home, name: &str) -> Result<()> {
    let _stopped = stop(home, name)?;
    crate::home::remove(&home.0.join(name))
}

/// Adds or deletes a copy of the storage address on the loopback interface. A direct cable loses its carrier when the
/// other server dies, and a network manager then removes the address.
pub(crate) fn pin_address(own: &Host, verb: &str) {
    if own.storage_address != own.address
        && let Err(problem) = tool::run(
            "ip",
            &[
                "address",
                verb,
                &own.storage_address.to_string(),
                "dev",
                "lo",
                "scope",
                "host",
            ],
        )
    {
        tracing::warn!(%problem, "cannot {verb} the storage address on the loopback interface");
    }
}

/// Replaces this process with a daemon.
pub(crate) fn become_daemon(home: &Home, name: &str) -> Result<()> {
    let mut held = None;
    // The agent holds the lock for a moment when it checks the daemon.
    _ = tool::poll(limits::PROBE_TIME, || {
        lock(home, name)?
            .map(|file| held = Some(file))
            .ok_or_else(|| problem!(InUse, "locked"))
    });
    let held =
        held.ok_or_else(|| problem!(InUse, "Ceph's {name} already runs, or is being changed"))?;
    fs::write(
        home.at(&format!("{name}.pid")),
        std::process::id().to_string(),
    )
    .map_err(cannot("record the process ID"))?;
    let setup = home
        .load()?
        .filter(|setup| home.has(name) && wanted(setup).iter().any(|it| it == name));
    let setup = setup.ok_or_else(|| problem!(NotFound, "this host has no Ceph daemon {name}"))?;
    let (own, label) = (own(&setup)?, own(&setup)?.label());
    let (kind, id) = name.split_once('.').unwrap_or((name, &label));
    if let Some(disk) = own.disks.iter().find(|disk| disk.number.to_string() == id) {
        pin_address(own, "replace");
        // The agent searches for the disk. Here, a thread that waits for a hung disk would block `exec`.
        tool::poll(limits::POLL, || disks::check_node(disk))?;
    }
    // The write-back of a file system on this storage needs these daemons, so they must never wait for it.
    let flusher =
        rustix::process::configure_io_flusher_behavior(kind != "mgr").map_err(io::Error::from);
    if let Err(error) = flusher.and_then(|()| {
        fs::write(
            "/proc/self/oom_score_adj",
            if kind == "mgr" { "0" } else { "-900" },
        )
    }) {
        tracing::warn!(%error, "cannot protect Ceph's {name} from memory pressure");
    }
    let arguments = [
        "--conf",
        &home.at("ceph.conf"),
        "--foreground",
        "--id",
        id,
        "--setuser",
        "ceph",
        "--setgroup",
        "ceph",
    ];
    let mut command = tool::command(&format!("ceph-{kind}"), &arguments);
    Err(cannot(format!("start ceph-{kind}"))(
        command
            .env("TCMALLOC_MAX_TOTAL_THREAD_CACHE_BYTES", "134217728")
            // By default, the process ID distinguishes a daemon from its predecessor. If a reboot repeats the ID, the monitors
            // treat an OSD's start as a duplicate, and its placement groups never peer.
            .env("CEPH_USE_RANDOM_NONCE", "1")
            .stdin(held)
            .exec(),
    ))
}
