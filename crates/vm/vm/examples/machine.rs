//! One virtual machine, for suites in other languages: what a node's service does with it.
//!
//! `machine DIRECTORY` reads requests, a JSON line each, and answers each with one, in order: `{"ok": …}` or
//! `{"error": …}`. The first one is `start`; QEMU ends with this program.

use std::collections::BTreeMap;
use std::io::{BufRead as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use cluster::guest::Way;
use cluster::machine::Machine;
use qmp::command::{Announce, Continue, PowerDown, QueryStatus, Quit, Stop};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use vm::firmware::Files;
use vm::memory::Whose;
use vm::moves::Stand;
use vm::setup::sockets;
use vm::{Accelerator, Monitor, Served, Setup, agent, memory, moves, tray, trial};

type Failure = Box<dyn std::error::Error>;

#[derive(Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
#[expect(clippy::large_enum_variant, reason = "there is one at a time")]
enum Request {
    Try,
    Start {
        name: String,
        machine: Machine,
        #[serde(default)]
        disks: Vec<(u8, String, String)>,
        #[serde(default)]
        passed: Vec<(u8, vm::Passed)>,
        #[serde(default)]
        taps: Vec<(u8, String)>,
        /// Where the files of UEFI are, for a machine that starts with it.
        #[serde(default)]
        uefi: Option<PathBuf>,
        /// The disk for its variables.
        #[serde(default)]
        variables: Option<(String, String)>,
        #[serde(default)]
        arrives: bool,
        /// More arguments, of the test alone.
        #[serde(default)]
        more: Vec<String>,
    },
    Status,
    Run,
    Pause,
    PowerDown,
    Eject {
        number: u8,
    },
    Insert {
        number: u8,
    },
    /// Which drives have a disk in them.
    Drives,
    /// Keeps its memory on a disk.
    Save {
        disk: (String, String),
        since: u64,
    },
    /// Has the memory back, if there is any.
    Restore {
        disk: (String, String),
        since: u64,
    },
    /// What the guest says of itself.
    Inside,
    /// Sets the guest's clock; by how many milliseconds it was behind.
    SetClock,
    /// Without a key nothing is encrypted.
    Receive {
        host: String,
        key: Option<PathBuf>,
        #[serde(default)]
        way: Way,
    },
    Send {
        host: String,
        port: u16,
        key: Option<PathBuf>,
        #[serde(default)]
        way: Way,
    },
    Copied {
        #[serde(default)]
        way: Way,
    },
    Release,
    Arrived,
    /// Waits until all memory has followed the guest.
    Followed,
    /// Where the guest is, and where its memory.
    Stand,
    CallOff,
    /// Gets a paused guest ready that has moved and is to move again.
    Stir,
    Quit,
}

/// Which drives there are.
#[derive(serde::Serialize)]
struct QueryDrives {}

impl qmp::Command for QueryDrives {
    const NAME: &'static str = "query-block";
    type Answer = Vec<Value>;
}

struct Host {
    directory: PathBuf,
    qemu: Option<(Child, Monitor)>,
}

#[expect(clippy::disallowed_methods, reason = "a service's one clock")]
fn clock() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |time| {
        u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
    })
}

async fn one_minute() -> Duration {
    let time = Duration::from_secs(60);
    tokio::time::sleep(time).await;
    time
}

fn kept((socket, export): (String, String), since: u64) -> (Served, Whose) {
    let whose = Whose {
        identity: "the machine".to_owned(),
        since,
        disks: BTreeMap::new(),
        processor: String::new(),
        secure_boot: false,
        paused: false,
    };
    (Served { socket, export }, whose)
}

fn with_key(way: Way, key: Option<&Path>) -> Way {
    Way {
        encrypted: key.is_some(),
        ..way
    }
}

impl Host {
    async fn start(&mut self, setup: &Setup<'_>, more: &[String]) -> Result<(), Failure> {
        let log = std::fs::File::create(self.directory.join("qemu.log"))?;
        let child = Command::new("qemu-system-x86_64")
            .args(setup.arguments())
            .args(more)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        let socket = self.directory.join(sockets::MONITOR);
        self.qemu = Some((child, Monitor::connect(&socket).await?));
        Ok(())
    }

    async fn tried(&self) -> Result<Value, Failure> {
        let found = trial::accelerator(Path::new("qemu-system-x86_64"), &self.directory).await?;
        Ok(json!(matches!(found, Accelerator::Kvm)))
    }

    async fn done(&mut self, request: Request) -> Result<Value, Failure> {
        if let Request::Start {
            name,
            machine,
            disks,
            passed,
            taps,
            uefi,
            variables,
            arrives,
            more,
        } = request
        {
            machine.check()?;
            let variables = variables.map(|(socket, export)| Served { socket, export });
            let uefi = match uefi {
                Some(files) => {
                    let files = Files::of(&files).ok_or("the files of UEFI are not there")?;
                    let ready = files.prepare(&self.directory, variables, arrives);
                    Some(ready.await?)
                }
                None => None,
            };
            let served = |(number, socket, export)| (number, Served { socket, export });
            let setup = Setup {
                name: &name,
                machine: &machine,
                disks: &disks.into_iter().map(served).collect(),
                passed: &passed.into_iter().collect(),
                taps: &taps.into_iter().collect(),
                uefi: uefi.as_ref(),
                accelerator: Accelerator::Tcg,
                arrives,
                speedup: vm::disk_path::Speedup::None,
                vhost_net: false,
            };
            self.start(&setup, &more).await?;
            return Ok(Value::Null);
        }
        if let Request::Try = request {
            return self.tried().await;
        }
        let (child, monitor) = self.qemu.as_mut().ok_or("nothing has been started")?;
        match request {
            Request::Status => {
                let status = monitor.ask(&QueryStatus {}).await?;
                return Ok(
                    json!({"running": status.running, "state": format!("{:?}", status.status)}),
                );
            }
            Request::Run => {
                monitor.ask(&Continue {}).await?;
                let announce = Announce {
                    initial: 50,
                    max: 550,
                    rounds: 5,
                    step: 50,
                };
                monitor.ask(&announce).await?;
            }
            Request::Pause => drop(monitor.ask(&Stop {}).await?),
            Request::PowerDown => drop(monitor.ask(&PowerDown {}).await?),
            Request::Quit => {
                monitor.ask(&Quit {}).await?;
                child.wait().await?;
            }
            request => return devices(monitor, &self.directory, request).await,
        }
        Ok(Value::Null)
    }
}

/// The names of those with a disk.
fn drives(all: &[Value]) -> Value {
    let full = all.iter().filter(|drive| drive["inserted"].is_object());
    full.map(|drive| drive["qdev"].clone()).collect()
}

/// What has to do with drives, and with what runs in the guest.
async fn devices(
    monitor: &mut Monitor,
    directory: &Path,
    request: Request,
) -> Result<Value, Failure> {
    let socket = directory.join(sockets::AGENT);
    match request {
        Request::Eject { number } => tray::eject(monitor, number).await?,
        Request::Insert { number } => tray::insert(monitor, number).await?,
        Request::Drives => return Ok(drives(&monitor.ask(&QueryDrives {}).await?)),
        Request::Inside => return Ok(serde_json::to_value(agent::inside(&socket).await?)?),
        Request::SetClock => return Ok(json!(agent::set_clock(&socket, clock).await?)),
        Request::Save { disk, since } => {
            let (served, whose) = kept(disk, since);
            // Its guest stands still for good, and QEMU is ended next.
            memory::save(monitor, (directory, &served), &whose, one_minute()).await?;
            memory::confirm((directory, &served), &whose).await?;
        }
        Request::Restore { disk, since } => {
            let (served, whose) = kept(disk, since);
            let disk = (directory, &served);
            let is_loaded = memory::load(monitor, disk, &whose, one_minute())
                .await?
                .is_some();
            if is_loaded {
                memory::invalidate(disk, one_minute()).await?;
            }
            return Ok(json!(is_loaded));
        }
        request => return moved(monitor, request).await,
    }
    Ok(Value::Null)
}

/// What has to do with moves.
async fn moved(monitor: &mut Monitor, request: Request) -> Result<Value, Failure> {
    match request {
        Request::Receive { host, key, way } => {
            let way = with_key(way, key.as_deref());
            let port = moves::receive(monitor, &way, key.as_deref(), &host).await?;
            return Ok(json!(port));
        }
        Request::Send {
            host,
            port,
            key,
            way,
        } => {
            let way = with_key(way, key.as_deref());
            let is_still = moves::send(monitor, &way, key.as_deref(), (&host, port));
            return Ok(json!(is_still.await?));
        }
        Request::Copied { way } => {
            let progress = moves::copied(monitor, &way, |_| ()).await?;
            return Ok(json!({"bytes": progress.ram.transferred}));
        }
        Request::Release => {
            let progress = moves::release(monitor, std::future::pending()).await?;
            return Ok(json!({"downtime": progress.downtime, "total": progress.total_time}));
        }
        Request::Arrived => moves::arrived(monitor).await?,
        Request::Followed => moves::followed(monitor).await?,
        Request::Stand => return Ok(json!(format!("{:?}", Stand::of(monitor).await?))),
        Request::CallOff => moves::call_off(monitor, false).await?,
        Request::Stir => moves::stir(monitor).await?,
        _ => return Err("this is no part of a move".into()),
    }
    Ok(Value::Null)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let directory = std::env::args_os()
        .nth(1)
        .ok_or("usage: machine DIRECTORY")?;
    let mut host = Host {
        directory: directory.into(),
        qemu: None,
    };
    for line in std::io::stdin().lock().lines() {
        let answer = match serde_json::from_str(&line?) {
            Ok(request) => match host.done(request).await {
                Ok(value) => json!({"ok": value}),
                Err(error) => json!({"error": error.to_string()}),
            },
            Err(error) => json!({"error": error.to_string()}),
        };
        let mut out = std::io::stdout().lock();
        writeln!(out, "{answer}")?;
        out.flush()?;
    }
    Ok(())
}
