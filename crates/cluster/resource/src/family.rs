//! Processes that belong together, and outlive this service.
//!
//! What a program starts, and what that starts, is to be found and ended with it, whatever it does to
//! hide. A control group of its own does that. Where there are none (a container, a network namespace
//! made by `ip netns exec`) the family is who has our mark in its environment, or is still in the first
//! one's process group.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use procfs::process::{Process as Entry, Stat, all_processes};
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, kill_process, pidfd_open, waitid,
};
use serde::{Deserialize, Serialize};
use tokio::io::unix::AsyncFd;

use crate::until::until;
use crate::{Trouble, limits, log};

/// The variable that says to which family a process belongs.
const MARK: &str = "SANCTUM_FAMILY";

/// Goes into a control group before there is anything that could leave it.
const ENTER: &str = r#"echo 0 > "$1"; shift; exec "$@""#;

/// One of the processes that a number has stood for.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    /// When it was started, in the kernel's ticks since the boot.
    started: u64,
}

impl Process {
    /// Who has a number now.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        let started = stat(pid)?.starttime;
        Some(Self { pid, started })
    }

    /// Whether it has not ended.
    pub(crate) fn is_alive(self) -> bool {
        let is_dead = |stat: &Stat| matches!(stat.state, 'Z' | 'X');
        stat(self.pid).is_some_and(|stat| stat.starttime == self.started && !is_dead(&stat))
    }

    /// Waits for its end; how that was, where it is a child of this process and has not told yet.
    #[expect(
        deprecated,
        reason = "the way that replaces it is unsafe, and what an `OwnedFd` names never changes"
    )]
    pub(crate) async fn ended(self) -> Option<String> {
        let descriptor = pidfd_open(Pid::from_raw(self.pid)?, PidfdFlags::empty()).ok()?;
        if Self::of(self.pid) != Some(self) {
            return None;
        }
        let descriptor = AsyncFd::new(descriptor).ok()?;
        let _ = descriptor.readable().await;
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
        let status = waitid(WaitId::PidFd(descriptor.as_fd()), options).ok()??;
        Some(match (status.exit_status(), status.terminating_signal()) {
            (Some(code), _) => format!("the process exited with code {code}"),
            (_, Some(signal)) => format!("the process was killed by signal {signal}"),
            _ => "the process exited".to_owned(),
        })
    }

    pub(crate) fn signal(self, signal: Signal) {
        if self.is_alive()
            && let Some(pid) = Pid::from_raw(self.pid)
        {
            // It may just have ended.
            let _ = kill_process(pid, signal);
        }
    }
}

fn stat(pid: i32) -> Option<Stat> {
    Entry::new(pid).ok()?.stat().ok()
}

/// The families of this host.
#[derive(Debug)]
pub(crate) struct Families {
    notes: PathBuf,
    cgroup: Option<PathBuf>,
}

impl Families {
    /// Their notes lie in a directory that goes with the boot.
    pub(crate) fn open(notes: &Path) -> Self {
        let cgroup = own_cgroup(notes);
        if cgroup.is_none() {
            tracing::info!(
                "cgroups are unavailable; tracking the processes of roles by an environment variable"
            );
        }
        Self {
            notes: notes.to_owned(),
            cgroup,
        }
    }

    /// Their control group.
    #[cfg(test)]
    pub(crate) fn cgroup(&self) -> Option<&Path> {
        self.cgroup.as_deref()
    }

    pub(crate) fn of(&self, name: &str) -> Family {
        Family {
            note: self.notes.join(name),
            cgroup: self.cgroup.as_ref().map(|all| all.join(name)),
        }
    }
}

/// A control group for this host's families. It is not below the service's own one, which ends with
/// the service.
fn own_cgroup(notes: &Path) -> Option<PathBuf> {
    let mounts = Entry::myself().ok()?.mountinfo().ok()?;
    let root = mounts.into_iter().find(|one| one.fs_type == "cgroup2")?;
    let name = notes.to_str()?.trim_matches('/').replace('/', ".");
    let own = root.mount_point.join("sanctum").join(name);
    fs::create_dir_all(&own).ok()?;
    // Where the system does not allow it, families have no bounds.
    for above in [&root.mount_point, &root.mount_point.join("sanctum"), &own] {
        let _ = fs::write(above.join("cgroup.subtree_control"), "+memory +pids");
    }
    Some(own)
}

/// All processes that one start has brought about.
#[derive(Debug)]
pub(crate) struct Family {
    /// Says who the first one is; its path is their mark.
    note: PathBuf,
    cgroup: Option<PathBuf>,
}

impl Family {
    /// A command whose process will belong to it, in a process group of its own.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let cgroup = self.cgroup.as_ref();
        let mut command = match cgroup.filter(|own| fs::create_dir_all(own).is_ok()) {
            Some(own) => {
                let mut command = Command::new("/bin/sh");
                command
                    .args(["-c", ENTER, "sh"])
                    .arg(own.join("cgroup.procs"));
                command.arg(program);
                command
            }
            None => Command::new(program),
        };
        command
            .env_clear()
            .env("PATH", process::SYSTEM_PATH)
            .env("HOME", "/root")
            .env(MARK, &self.note)
            .stdin(Stdio::null())
            .process_group(0);
        command
    }

    /// Bounds what all of it may take, where the system can: memory in bytes, files in memory included, and processes.
    pub(crate) fn bound(&self, memory: u64, processes: u32) {
        let Some(own) = &self.cgroup else { return };
        let bounds = [
            ("memory.max", memory.to_string()),
            ("pids.max", processes.to_string()),
        ];
        for (name, bound) in bounds {
            if let Err(error) = fs::write(own.join(name), bound) {
                tracing::debug!(name, %error, "cannot set a cgroup limit");
            }
        }
    }

    /// Starts its first process.
    pub(crate) fn start(&self, command: Command, log: &Path) -> Result<(), Trouble> {
        Self::spawn(command, log, Some(&self.note)).map(drop)
    }

    /// Starts a second process, which serves the first and is killed with it.
    pub(crate) fn start_companion(&self, command: Command, log: &Path) -> Result<(), Trouble> {
        let companion = Self::spawn(command, log, Some(&self.companion_note()))?;
        // Reaps the process.
        boxed::spawn(companion.ended());
        Ok(())
    }

    /// The second process, whether it lives or not.
    pub(crate) fn companion(&self) -> Option<Process> {
        serde_json::from_slice(&fs::read(self.companion_note()).ok()?).ok()
    }

    fn companion_note(&self) -> PathBuf {
        self.note.with_added_extension("~companion")
    }

    fn spawn(mut command: Command, log: &Path, path: Option<&Path>) -> Result<Process, Trouble> {
        let mut run = || -> io::Result<Process> {
            let file = log::open(log)?;
            let child = command.stdout(file.try_clone()?).stderr(file).spawn()?;
            let pid = i32::try_from(child.id()).map_err(io::Error::other)?;
            let first = Process::of(pid).ok_or(io::ErrorKind::NotFound)?;
            if let Some(path) = path {
                // Without the note it would not be known for the first one, and be ended.
                fs::write(path, serde_json::to_vec(&first).map_err(io::Error::other)?)?;
            }
            Ok(first)
        };
        run().map_err(|source| Trouble::Run {
            program: command.get_program().to_string_lossy().into_owned(),
            source,
        })
    }

    /// Has the first one read its configuration again.
    pub(crate) fn reload(&self) {
        if let Some(first) = self.first() {
            first.signal(Signal::HUP);
        }
    }

    /// Its first process, whether it lives or not.
    pub(crate) fn first(&self) -> Option<Process> {
        serde_json::from_slice(&fs::read(&self.note).ok()?).ok()
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.first().is_some_and(Process::is_alive)
    }

    /// Asks the first one to end, and waits for that; who is left then is ended by force.
    pub(crate) async fn stop(&self) -> Result<(), Trouble> {
        if let Some(first) = self.first() {
            first.signal(Signal::TERM);
            first.ended().await;
        }
        self.kill().await
    }

    /// Ends all by force.
    pub(crate) async fn kill(&self) -> Result<(), Trouble> {
        self.kill_within(limits::KILL_TIME).await
    }

    /// [`Self::kill`] for processes that need longer to exit.
    pub(crate) async fn kill_within(&self, bound: Duration) -> Result<(), Trouble> {
        if !until(bound, || self.strike()).await {
            return Err(Trouble::Alive {
                processes: named(&self.members()),
                bound,
            });
        }
        // There may be none.
        let _ = fs::remove_file(&self.note);
        let _ = fs::remove_file(self.companion_note());
        if let Some(own) = &self.cgroup {
            let _ = fs::remove_dir(own);
        }
        Ok(())
    }

    /// Kills whoever is there; whether nobody was.
    fn strike(&self) -> bool {
        if let Some(own) = &self.cgroup {
            let events = fs::read_to_string(own.join("cgroup.events")).unwrap_or_default();
            if !events.lines().any(|line| line == "populated 1") {
                return true;
            }
            let _ = fs::write(own.join("cgroup.kill"), "1");
            return false;
        }
        let members = self.members();
        members.iter().for_each(|one| one.signal(Signal::KILL));
        members.is_empty()
    }

    fn members(&self) -> Vec<Process> {
        if let Some(own) = &self.cgroup {
            let listed = fs::read_to_string(own.join("cgroup.procs")).unwrap_or_default();
            let pids = listed.lines().filter_map(|line| line.parse().ok());
            return pids.filter_map(Process::of).collect();
        }
        let first = self.first();
        // The number of a group is not given away as long as somebody is in it; if its first one is
        // somebody else now, nobody was.
        let group = first.filter(|one| Process::of(one.pid).is_none_or(|now| now == *one));
        let belongs = |entry: &Entry| {
            let marked = entry.environ().is_ok_and(|all| {
                all.get(OsStr::new(MARK))
                    .is_some_and(|mark| *mark == *self.note)
            });
            let grouped = || {
                entry
                    .stat()
                    .is_ok_and(|stat| group.is_some_and(|one| one.pid == stat.pgrp))
            };
            marked || grouped()
        };
        let all = all_processes().into_iter().flatten().flatten();
        let members = all
            .filter(belongs)
            .filter_map(|entry| Process::of(entry.pid));
        members.filter(|one| one.is_alive()).collect()
    }
}

/// Starts a command of [`Family::command`], whose process is killed with that family. The caller records the process.
pub(crate) fn start_helper(command: Command, log: &Path) -> Result<Process, Trouble> {
    let helper = Family::spawn(command, log, None)?;
    // Reaps the process.
    boxed::spawn(helper.ended());
    Ok(helper)
}

/// Some processes by their names and numbers.
pub(crate) fn named(processes: &[Process]) -> String {
    let name = |one: &Process| {
        let name = stat(one.pid).map_or_else(|| "?".to_owned(), |stat| stat.comm);
        format!("{name} ({})", one.pid)
    };
    let some: Vec<String> = processes
        .iter()
        .take(limits::USERS_NAMED_MAX)
        .map(name)
        .collect();
    match processes.len().saturating_sub(some.len()) {
        0 => some.join(", "),
        more => format!("{} and {more} more", some.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: std::time::Duration = std::time::Duration::from_secs(10);

    #[tokio::test]
    async fn members_are_found_without_a_control_group() {
        let dir = tempfile::tempdir().unwrap();
        let family = Family {
            note: dir.path().join("note"),
            cgroup: None,
        };
        // One leaves the process group, the other one its environment.
        let script = "setsid sleep 1000.125 & env -i sleep 1000.125 & exit 0";
        let mut command = family.command(Path::new("/bin/sh"));
        command.args(["-c", script]);
        family.start(command, &dir.path().join("log")).unwrap();
        assert!(until(BOUND, || family.members().len() == 2 && !family.is_alive()).await);
        family.kill().await.unwrap();
        assert!(family.members().is_empty() && family.first().is_none());
    }
}
