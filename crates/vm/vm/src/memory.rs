//! A machine's memory on a disk of its own while the machine is off, so that its guest goes on where it was.
//!
//! ```text
//! 0        a block of ours: whose memory there is, or zeros
//! 1 MiB    a file of QEMU's own, with the memory and the state of all devices
//! ```
//!
//! The block is written when everything else is there and QEMU has ended, and is emptied before the guest runs again. So no guest goes on twice from
//! the same memory, while its disks have changed; where anything breaks off, the machine starts anew from its disks.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use qmp::Command;
use qmp::command::Stop;
use qmp::job::{AddNode, CreateImage, Dismiss, LoadMemory, QueryJobs, RemoveNode, SaveMemory};
use qmp::migration::{Ability, Choice, Choose};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::disk::{BLOCK, Disk};
use crate::limits;
use crate::monitor::{Monitor, MonitorError};
use crate::setup::{Served, nbd};

const BEGIN: u64 = 1 << 20;

/// Nodes of the block layer, each on the one before it.
const NODES: [&str; 3] = [SERVER, SPACE, MEMORY];
const SERVER: &str = "memory-server";
const SPACE: &str = "memory-space";
const MEMORY: &str = "memory";

const CREATE_JOB: &str = "make";
const SAVE_JOB: &str = "save";
const LOAD_JOB: &str = "load";

/// Whose memory it is.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Whose {
    /// The machine.
    pub identity: String,
    /// Since when it keeps its memory on this disk, as the cluster counts. While it did not, it may have run.
    pub since: u64,
    /// Its other disks, by their numbers, as they say what they are: a guest remembers what is on them.
    #[serde(default)]
    pub disks: BTreeMap<u8, String>,
    /// Who carries out its instructions: nothing where that is QEMU, else who made the processor.
    #[serde(default)]
    pub processor: String,
    /// The VM had Secure Boot. The saved state includes the firmware and its keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secure_boot: bool,
    /// Its guest was paused, and is to stay so when it goes on. That does not matter for whose it is.
    #[serde(default)]
    pub paused: bool,
}

/// Marks saved memory as valid. QEMU must have ended, and the guest must not have run since the [`save`].
/// Waits while the SAN is away, so the caller must set a time limit.
///
/// # Errors
/// The state disk cannot be written, so the VM boots at its next start.
#[boxed::future]
pub async fn confirm(disk: (&Path, &Served), whose: &Whose) -> Result<(), MemoryError> {
    let mut header = serde_json::to_vec(whose).map_err(io::Error::other)?;
    header.resize(BLOCK, 0);
    Ok(connect(disk.0, disk.1).await?.write(0, &header).await?)
}

/// Marks saved memory as used. This must succeed after a [`load`], before the guest runs.
///
/// # Errors
/// The state disk cannot be written before `stalled` completes.
pub async fn invalidate(
    disk: (&Path, &Served),
    stalled: impl Future<Output = Duration> + Send,
) -> Result<(), MemoryError> {
    let attempt = || async move { connect(disk.0, disk.1).await?.write(0, &[0; BLOCK]).await };
    // A failed write may still take effect, and then QEMU has the only copy.
    let work = async {
        while attempt().await.is_err() {
            sleep(limits::STATE_DISK_RETRY).await;
        }
        Ok(())
    };
    unless_stalled(work, stalled).await
}

/// Waits for the end of a transfer that nobody follows any more, and removes its jobs and block nodes.
///
/// # Errors
/// QEMU has ended, or `stalled` completes first.
pub async fn recover(
    socket: &Path,
    stalled: impl Future<Output = Duration> + Send,
) -> Result<(), MemoryError> {
    let work = async {
        let mut monitor = loop {
            // QEMU does not answer during a transfer.
            match Monitor::connect(socket).await {
                Err(MonitorError::Silent { .. }) => {}
                connected => break connected?,
            }
        };
        for job in monitor.ask_within(&QueryJobs {}, Duration::MAX).await? {
            if [CREATE_JOB, SAVE_JOB, LOAD_JOB].contains(&job.id.as_str()) {
                finish(&mut monitor, &job.id).await?;
            }
        }
        match remove(&mut monitor).await {
            // Not all nodes had been added.
            Err(MonitorError::Refused { .. }) => Ok(()),
            removed => Ok(removed?),
        }
    };
    unless_stalled(work, stalled).await
}

/// Why a machine's memory is not kept, or not found again.
#[derive(Debug, thiserror::Error)]
pub enum MemoryError {
    /// The disk does not answer.
    #[error("cannot access the state disk: {0}")]
    Disk(#[from] io::Error),
    /// It has something else on it.
    #[error("the state disk contains other data: wipe it, or set `state-disk` to an empty disk")]
    Occupied,
    /// QEMU does not do it.
    #[error(transparent)]
    Monitor(#[from] MonitorError),
    /// It failed.
    #[error("QEMU command {what} failed on the state disk: {why}")]
    Failed {
        /// What.
        what: &'static str,
        /// Why, in the words of QEMU.
        why: String,
    },
    /// It does not fit.
    #[error(
        "the saved state does not match the VM ({0}): undo the change to its definition, or remove `state-disk` to \
         discard the state and boot the VM"
    )]
    Unfit(String),
    /// Saving or loading made no progress for this time.
    #[error("no memory was transferred to or from the state disk for {} s", .0.as_secs())]
    Stalled(Duration),
}

/// Writes a machine's memory to its disk. The guest stands still when this returns, for good: QEMU is to be ended, and then
/// the memory [to be confirmed](confirm). The transfer has no time limit; it fails when `stalled` completes.
///
/// # Errors
/// See [`MemoryError`]. The guest runs on then, as far as QEMU answers.
pub async fn save(
    monitor: &mut Monitor,
    disk: (&Path, &Served),
    whose: &Whose,
    stalled: impl Future<Output = Duration> + Send,
) -> Result<(), MemoryError> {
    let (directory, served) = disk;
    let mut stalled = std::pin::pin!(stalled);
    let cleared = async {
        let mut own = connect(directory, served).await?;
        match read(&mut own).await? {
            Some(other) if other.identity != whose.identity => Err(MemoryError::Occupied),
            Some(_) => Ok(own.write(0, &[0; BLOCK]).await?),
            None => Ok(()),
        }
    };
    unless_stalled(cleared, &mut stalled).await?;
    monitor.ask(&Stop {}).await?;
    let saved = async {
        // A move may have left them on.
        let left = [Ability::Multifd, Ability::Xbzrle, Ability::PostcopyRam];
        let off = |capability| Choice {
            capability,
            state: false,
        };
        let capabilities = left.map(off).to_vec();
        monitor.ask(&Choose { capabilities }).await?;
        add(monitor, served, &[SERVER, SPACE]).await?;
        let make = CreateImage {
            job_id: CREATE_JOB,
            options: json!({"driver": "qcow2", "file": SPACE, "size": 0}),
        };
        run(monitor, &make, make.job_id).await?;
        add(monitor, served, &[MEMORY]).await?;
        let save = SaveMemory {
            job_id: SAVE_JOB,
            tag: MEMORY,
            vmstate: MEMORY,
            devices: vec![MEMORY],
        };
        run(monitor, &save, save.job_id).await?;
        Ok(remove(monitor).await?)
    };
    if let Err(error) = unless_stalled(saved, stalled).await {
        // What is left of it is in nobody's way; the next try would find it.
        let _ = remove(monitor).await;
        let _ = monitor.go_on().await;
        return Err(error);
    }
    Ok(())
}

/// Loads the saved memory, if there is any, into a VM that has not run yet. Returns its header. Call [`invalidate`] next.
///
/// # Errors
/// See [`MemoryError`]. The memory is still there, and QEMU is to be ended: it may have a part of it.
pub async fn load(
    monitor: &mut Monitor,
    disk: (&Path, &Served),
    whose: &Whose,
    stalled: impl Future<Output = Duration> + Send,
) -> Result<Option<Whose>, MemoryError> {
    let (directory, served) = disk;
    let mut own = connect(directory, served).await?;
    let mut stalled = std::pin::pin!(stalled);
    let found = unless_stalled(read(&mut own), &mut stalled).await?;
    match &found {
        Some(found)
            if Whose {
                paused: false,
                ..found.clone()
            } == *whose => {}
        Some(found) if (&found.identity, found.since) == (&whose.identity, whose.since) => {
            let why = match found.secure_boot == whose.secure_boot {
                true => "its disks or CPU have changed",
                false => "Secure Boot was turned on or off",
            };
            return Err(MemoryError::Unfit(why.to_owned()));
        }
        _ => return Ok(None),
    }
    add(monitor, served, &NODES).await?;
    let load = LoadMemory {
        job_id: LOAD_JOB,
        tag: MEMORY,
        vmstate: MEMORY,
        devices: vec![MEMORY],
    };
    let loaded = unless_stalled(run(monitor, &load, load.job_id), stalled).await;
    loaded.map_err(|error| match error {
        MemoryError::Failed { why, .. } => MemoryError::Unfit(why),
        error => error,
    })?;
    remove(monitor).await?;
    Ok(found)
}

async fn unless_stalled<T>(
    work: impl Future<Output = Result<T, MemoryError>>,
    stalled: impl Future<Output = Duration>,
) -> Result<T, MemoryError> {
    tokio::select! {
        result = work => result,
        time = stalled => Err(MemoryError::Stalled(time)),
    }
}

async fn connect(directory: &Path, served: &Served) -> io::Result<Disk> {
    let socket = directory.join(&served.socket);
    let connected = timeout(limits::ANSWER_TIME, Disk::connect(&socket, &served.export)).await;
    connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// What our block says.
async fn read(disk: &mut Disk) -> Result<Option<Whose>, MemoryError> {
    let block = disk.read(BLOCK).await?;
    let text = block.split(|byte| *byte == 0).next().unwrap_or_default();
    match serde_json::from_slice(text) {
        Ok(whose) => Ok(Some(whose)),
        Err(_) if block.iter().all(|byte| *byte == 0) => Ok(None),
        Err(_) => Err(MemoryError::Occupied),
    }
}

/// Adds some of the [`NODES`].
async fn add(monitor: &mut Monitor, served: &Served, nodes: &[&str]) -> Result<(), MonitorError> {
    for name in nodes {
        let mut node = match *name {
            SERVER => nbd(served),
            SPACE => json!({"driver": "raw", "file": SERVER, "offset": BEGIN}),
            _ => json!({"driver": "qcow2", "file": SPACE}),
        };
        node["node-name"] = (*name).into();
        monitor.ask(&AddNode(node)).await?;
    }
    Ok(())
}

/// Removes those that are there; everything is written then.
async fn remove(monitor: &mut Monitor) -> Result<(), MonitorError> {
    let mut result = Ok(());
    for node_name in NODES.into_iter().rev() {
        let removed = monitor.ask(&RemoveNode { node_name }).await;
        result = result.and_then(|()| removed.map(drop));
    }
    result
}

/// Runs a job to its end. QEMU may not answer until then, so the caller must detect a stall.
async fn run<C: Command>(
    monitor: &mut Monitor,
    command: &C,
    name: &str,
) -> Result<(), MemoryError> {
    monitor.ask_within(command, Duration::MAX).await?;
    match finish(monitor, name).await? {
        Some(why) => Err(MemoryError::Failed { what: C::NAME, why }),
        None => Ok(()),
    }
}

/// Waits for a job and dismisses it. Returns its error.
async fn finish(monitor: &mut Monitor, name: &str) -> Result<Option<String>, MonitorError> {
    loop {
        let jobs = monitor.ask_within(&QueryJobs {}, Duration::MAX).await?;
        if let Some(job) = jobs.iter().find(|job| job.id == name && job.is_over()) {
            let id = name.to_owned();
            monitor.ask(&Dismiss { id }).await?;
            return Ok(job.error.clone());
        }
        monitor
            .event(Instant::now() + limits::PROGRESS_PAUSE)
            .await?;
    }
}
