//! The kernel's way: open-iscsi holds the session of a LUN, and the kernel makes the disk of it.
//! There is no process of ours.
//!
//! # Sketch
//!
//! note what will be made → interface record (our initiator name) and node record (all settings,
//! CHAP among them) → login → only the LUN that is meant is scanned → its name is compared with the
//! one that was attached first → it is the disk. From then on sysfs is looked at, once a second;
//! every ten seconds `iscsiadm` tells the session's counters.
//!
//! The session is found by the name of our interface record and the target, the disk by the session
//! and the LUN, and both only count when the unit's own name (VPD 83) is the expected one. Nothing
//! hangs on a kernel name such as `sda`. The service may end at any time: note, records and session
//! stay, and are found again.
//!
//! # What can fail between two steps
//!
//! - *After the note*: the next start finds it, and makes or deletes what it names, whichever is
//!   wanted; all steps may be done again.
//! - *Login refused*: the node record, which holds the secret, is deleted before the error is told.
//! - *After the login*: the session is taken over by the next try.
//! - *Another unit behind the LUN*: its disk is taken off the host again, before the state is told.
//! - *The target goes away*: the kernel logs in again by itself; I/O waits for the attachment's
//!   patience, and fails then until the target is back.
//! - *`iscsid` dies*: what is logged in goes on; a lost session comes back when it runs again. It
//!   reads our node record then, so that is kept for as long as there is a session.
//! - *Offline*: the disk is taken exclusively first, so nobody can mount it meanwhile; it is made
//!   stable, deleted from the host, and only then the session logs out. When the logout fails the
//!   session is still ours, and the disk comes back by a scan.
//!
//! # What it is not
//!
//! One session over one portal: the kernel joins paths with dm-multipath alone, which is not driven
//! here. Therefore `auto` does not take this way for a target with several portals, nor does anybody
//! where multipathd would take the disk. Commands in flight are the kernel's to repeat, ISIDs are
//! its own, and there is no fence beyond what the target refuses.

mod iscsiadm;
mod sysfs;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::iscsiadm::{Counted, Node};
use self::sysfs::{Session, Unit};
use crate::config::{Attachment, Way};
use crate::control::{ControlError, Refused, Verb};
use crate::disks::{self, Known, LookError};
use crate::limits;
use crate::status::{self, State, Status};
use crate::tool::{Tool, ToolError};
use crate::until::until;
use crate::wanted::{Secrets, Wanted};

/// Name of the note in an attachment's directory.
const NOTE: &str = "kernel.json";
/// Version of the note.
const VERSION: u32 = 1;

/// Where things of the system are.
#[derive(Clone, Debug)]
pub(crate) struct Places {
    sys: PathBuf,
    dev: PathBuf,
    databases: Vec<PathBuf>,
    tools: Option<PathBuf>,
    /// How long a disk may take to appear.
    appears: Duration,
}

impl Default for Places {
    fn default() -> Self {
        Self {
            sys: "/sys".into(),
            dev: "/dev".into(),
            // Debian up to 12 and SUSE; the others.
            databases: vec!["/etc/iscsi".into(), "/var/lib/iscsi".into()],
            tools: None,
            appears: limits::PARTITION_TIME_MAX,
        }
    }
}

impl Places {
    fn databases(&self) -> impl Iterator<Item = &Path> {
        self.databases.iter().map(PathBuf::as_path)
    }

    fn tool(&self, name: &'static str, package: &'static str) -> Tool {
        let tool = Tool::new(name, package);
        match &self.tools {
            Some(directory) => tool.path(format!("{}:/usr/bin:/bin", directory.display()).as_ref()),
            None => tool,
        }
    }
}

/// What went wrong with the kernel's way.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KernelError {
    /// A tool could not be run, or did not end.
    #[error(transparent)]
    Tool(#[from] ToolError),
    /// `iscsiadm` said no.
    #[error("open-iscsi could not {what}: {said}")]
    Adm {
        what: &'static str,
        code: Option<i32>,
        said: String,
    },
    /// The note of what is made.
    #[error("cannot access the kernel session's state file {}: {source}", path.display())]
    Note { path: PathBuf, source: io::Error },
    /// A target's name that is no file name.
    #[error("target name `{0}` is not valid in an open-iscsi node record")]
    TargetName(String),
    /// Another interface's record that ours would replace.
    #[error("an open-iscsi node record that Sanctum does not manage already exists at {}", path.display())]
    ForeignRecord { path: PathBuf },
    /// It made a record that is not found.
    #[error("the new open-iscsi node record was not found in {places:?}")]
    NoRecord { places: Vec<PathBuf> },
    /// The record's file.
    #[error("cannot write open-iscsi node record {}: {source}", path.display())]
    Record { path: PathBuf, source: io::Error },
    /// A value that a record cannot carry.
    #[error("the {what} cannot be stored in an open-iscsi node record")]
    Value { what: &'static str },
    /// The session keeps its patience.
    #[error("cannot set the no-path timeout of kernel session {number}: {source}")]
    Patience { number: u32, source: io::Error },
    /// The secrets store has none.
    #[error("the secret of CHAP account {user} is missing")]
    NoSecret { user: String },
    /// Logged in, and no session is shown.
    #[error("open-iscsi reported a login to {target}, but the kernel has no session")]
    NoSession { target: String },
    /// The scan.
    #[error("cannot scan for LUN {lun}: {source}")]
    Scan { lun: u16, source: io::Error },
    /// The target does not show it.
    #[error("the kernel found no disk at LUN {lun} of target {target}")]
    NoUnit { lun: u16, target: String },
    /// It is not what it was.
    #[error("the LUN's identifier changed from {expected} to {found}")]
    OtherUnit { found: String, expected: String },
    /// Somebody uses it.
    #[error("{device} is in use: {by}")]
    InUse { device: String, by: String },
    /// Who uses it is not known.
    #[error(transparent)]
    Look(#[from] LookError),
    /// What is written on it is not stable.
    #[error("cannot {what} {device}: {source}")]
    Disk {
        device: String,
        what: &'static str,
        source: io::Error,
    },
    /// No answer.
    #[error("{what} timed out after {} s", bound.as_secs())]
    Late { what: &'static str, bound: Duration },
    /// The session is still there.
    #[error("open-iscsi reported a logout from {target}, but the session still exists")]
    Stays { target: String },
}

impl KernelError {
    /// What to do.
    pub(crate) fn next_step(&self) -> &'static str {
        match self {
            Self::Tool(ToolError::Missing { .. }) => {
                "install open-iscsi, or connect with `--method fuse`"
            }
            Self::Adm { code, .. } => adm_step(*code),
            Self::ForeignRecord { .. } => {
                "log out of that node and delete its record (`iscsiadm -m node -T TARGET -o delete`), or connect \
                 with `--method fuse`"
            }
            Self::Value { .. } => {
                "use at most 255 bytes, without control characters or leading and trailing spaces, or connect with \
                 `--method fuse`"
            }
            Self::NoSecret { .. } => {
                "run `sanctum initiator disconnect`, then connect again with the CHAP secret"
            }
            Self::NoUnit { .. } => {
                "check that the target has this LUN and that its access rules allow this host"
            }
            Self::OtherUnit { .. } => {
                "check which device the target exports at this LUN; to accept it as a new disk, run `sanctum \
                 initiator disconnect` and connect again"
            }
            Self::InUse { .. } => {
                "unmount the disk and stop the programs that have it open, then try again"
            }
            Self::Note { .. } | Self::Record { .. } => {
                "check that the file system is writable and has free space"
            }
            Self::TargetName(_) | Self::NoRecord { .. } => "connect with `--method fuse`",
            _ => "check `dmesg` and `iscsiadm -m session -P 3`; the service retries automatically",
        }
    }

    /// It may go away by itself.
    pub(crate) const fn passes(&self) -> bool {
        // Connection refused or timed out, or no answer.
        matches!(
            self,
            Self::Adm {
                code: Some(4 | 5 | 8 | 11),
                ..
            } | Self::Late { .. }
                | Self::Tool(ToolError::Late { .. })
        )
    }

    fn refused(&self) -> Refused {
        Refused {
            what: self.to_string(),
            next_step: self.next_step().to_owned(),
            in_use: matches!(self, Self::InUse { .. }),
        }
    }
}

/// By `iscsiadm`'s exit status.
const fn adm_step(code: Option<i32>) -> &'static str {
    match code {
        Some(4 | 5 | 8 | 11) => {
            "check that the target is running and its portal is reachable; the service retries automatically"
        }
        Some(7) => "load the iSCSI kernel module with `modprobe iscsi_tcp`",
        Some(12 | 18 | 20) => START,
        Some(13) => "run the service as root",
        Some(19) => "check the target's log, access rules and digest settings",
        Some(24) => "check the CHAP user and secret, and the target's access rules for this host",
        _ => "check the iscsid log with `journalctl -u iscsid`",
    }
}

/// The command that starts the daemon.
pub(crate) const START: &str = "start iscsid with `systemctl enable --now iscsid.socket`";

/// What was made, so that it is found and taken away again.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Note {
    version: u32,
    iface: String,
    target: String,
    portals: Vec<std::net::SocketAddr>,
}

impl Note {
    fn nodes<'a>(&'a self, places: &'a Places) -> impl Iterator<Item = Node<'a>> {
        self.portals.iter().map(|portal| Node {
            places,
            iface: &self.iface,
            target: &self.target,
            portal: *portal,
        })
    }
}

/// Something of the kernel's way is there for the attachment of this directory.
pub(crate) fn is_noted(directory: &Path) -> bool {
    directory.join(NOTE).exists()
}

/// What is remembered between two looks.
#[derive(Debug, Default)]
struct Seen {
    up: bool,
    losses: u64,
    counted: Option<(Instant, Counted)>,
}

/// One attachment on the kernel's way. Everything that it does blocks, within bounds.
#[derive(Clone, Debug)]
pub(crate) struct Kernel {
    places: Places,
    directory: PathBuf,
    at: Attachment,
    seen: Arc<Mutex<Seen>>,
}

impl Kernel {
    pub(crate) fn new(directory: &Path, at: &Attachment) -> Self {
        Self {
            places: Places::default(),
            directory: directory.to_owned(),
            at: at.clone(),
            seen: Arc::default(),
        }
    }

    /// As the settings have it now.
    pub(crate) fn set(&mut self, at: &Attachment) {
        self.at = at.clone();
    }

    /// There is a session of this attachment.
    pub(crate) fn has_session(&self) -> bool {
        let noted = self.note().ok().flatten();
        noted.is_some_and(|note| self.session(&note).is_some())
    }

    /// As an attach process answers.
    pub(crate) fn ask(&self, verb: Verb) -> Result<Status, ControlError> {
        let done = match verb {
            Verb::Status | Verb::Reservations => return self.status(),
            Verb::Rescan => self.rescan(),
            Verb::Stop => match self.stop() {
                Ok(()) => return Ok(Status::new(State::Offline, Way::Kernel)),
                Err(error) => Err(error),
            },
            Verb::Hold | Verb::Cut => {
                return Err(absent("the kernel attach method has no attach process"));
            }
            Verb::Update => self.set_patience(),
        };
        match done {
            Ok(()) => self.status(),
            Err(error) => Err(ControlError::Refused(error.refused())),
        }
    }

    /// Logs in and waits for the disk; what is there already is taken over.
    pub(crate) fn raise(&self, wanted: &Wanted, secrets: &Secrets) -> Result<(), KernelError> {
        let note = Note {
            version: VERSION,
            iface: format!("sanctum.{}", wanted.isid),
            target: wanted.target.clone(),
            portals: wanted.portals.clone(),
        };
        self.write_note(&note)?;
        if self.session(&note).is_none() {
            self.log_in(&note, wanted, secrets)?;
        }
        let session = self.session(&note).ok_or_else(|| KernelError::NoSession {
            target: note.target.clone(),
        })?;
        let unit = self.appear(&session)?;
        let found = unit.identity();
        if let Some(expected) = self.at.identity.as_ref().filter(|id| **id != found) {
            // Nobody shall take it for the one that was there.
            let (unit, other) = (unit.clone(), expected.clone());
            bounded(
                "removing the mismatched disk",
                limits::CHANGE_TIME_MAX,
                move || unit.delete(),
            )?
            .ok();
            self.stop()?;
            let expected = other;
            return Err(KernelError::OtherUnit { found, expected });
        }
        Ok(())
    }

    /// Through the first portal that lets us in.
    fn log_in(&self, note: &Note, wanted: &Wanted, secrets: &Secrets) -> Result<(), KernelError> {
        if !self.places.sys.join("class/iscsi_transport/tcp").exists() {
            let load = self.places.tool("modprobe", "kmod").arg("iscsi_tcp");
            load.run(limits::LOOK_TIME_MAX)?;
        }
        let mut last = None;
        for node in note.nodes(&self.places) {
            let made = node.make(wanted, secrets).and_then(|()| node.log_in());
            let Err(error) = made else { return Ok(()) };
            tracing::debug!(id = self.at.id, portal = %node.portal, %error, "login failed");
            // It holds the secret. A login that did not end may yet come to something; it is
            // looked for then.
            if self.session(note).is_some() {
                return Ok(());
            }
            if let Err(error) = node.delete() {
                tracing::warn!(id = self.at.id, %error, "cannot delete the open-iscsi node record");
            }
            last = Some(error);
        }
        Err(last.unwrap_or_else(|| KernelError::NoSession {
            target: note.target.clone(),
        }))
    }

    /// Looks for the LUN until its block device and its node are there.
    fn appear(&self, session: &Session) -> Result<Unit, KernelError> {
        let lun = self.at.lun;
        let ready = |unit: &Unit| self.places.dev.join(unit.name.replace('!', "/")).exists();
        if session.unit(lun).is_none() {
            let (session, sys) = (session.clone(), self.places.sys.clone());
            let scanned = bounded("the LUN scan", limits::LOOK_TIME_MAX, move || {
                session.scan(&sys, lun)
            })?;
            scanned.map_err(|source| KernelError::Scan { lun, source })?;
        }
        let found = until(self.places.appears, || session.unit(lun).filter(ready));
        found.ok_or_else(|| KernelError::NoUnit {
            lun,
            target: self.at.target.clone(),
        })
    }

    fn status(&self) -> Result<Status, ControlError> {
        let note = self
            .note()
            .map_err(|error| ControlError::Broken(error.to_string()))?;
        let note =
            note.ok_or_else(|| absent("no kernel session was created for the attachment"))?;
        let session = self.session(&note);
        let session =
            session.ok_or_else(|| absent("the attachment's kernel session does not exist"))?;
        let unit = session.unit(self.at.lun);
        let unit = unit.ok_or_else(|| absent("the kernel has no block device for the LUN"))?;
        let identity = unit.identity();
        let other = self
            .at
            .identity
            .as_ref()
            .filter(|expected| **expected != identity);
        let mut status = match other {
            Some(expected) => {
                let (found, expected) = (identity.clone(), expected.clone());
                let error = KernelError::OtherUnit { found, expected };
                failed(&error)
            }
            None => self.standing(&session, &unit),
        };
        let ready = usize::from(status.state == State::Online);
        status.device = Some(self.places.dev.join(&unit.name));
        status.unit = Some(Known {
            attachment: self.at.id.clone(),
            device: unit.name.clone(),
            identity,
            serial: unit.serial(),
            model: unit.model(),
            size: unit.size(),
            paths: (ready, 1),
            read_only: unit.read_only(),
            ..Known::default()
        });
        status.paths = vec![self.path(&session, &unit, ready == 1)];
        status.notes = self.notes(&session);
        Ok(status)
    }

    fn standing(&self, session: &Session, unit: &Unit) -> Status {
        let wait = "check that the target is running and its portal is reachable; the kernel reconnects automatically";
        let waiting =
            |what: &str| Status::new(State::WaitingForPaths, Way::Kernel).because(what, wait);
        match (session.state.as_str(), unit.state.as_str()) {
            ("LOGGED_IN", "running") => Status::new(State::Online, Way::Kernel),
            ("LOGGED_IN", "blocked" | "transport-offline" | "quiesce") => {
                waiting("the session has reconnected; the kernel is resuming I/O")
            }
            ("LOGGED_IN", state) => Status::new(State::Failed, Way::Kernel).because(
                format!("the kernel has disabled the disk (device state: {state})"),
                "check `dmesg`; unmount the disk, then run `sanctum disk offline DISK` and `sanctum disk online DISK`",
            ),
            ("FAILED", _) => waiting("no path to the target; I/O is queued"),
            _ => waiting(
                "no path to the target for longer than the timeout; I/O fails until the session reconnects",
            ),
        }
    }

    fn path(&self, session: &Session, unit: &Unit, ready: bool) -> status::Path {
        let work = unit.work();
        let (losses, counted) = self.count(session);
        let nowhere = std::net::SocketAddr::from(([0, 0, 0, 0], 0));
        let portal = session.portal.or_else(|| self.at.portals.first().copied());
        let portal = portal.unwrap_or(nowhere);
        let trouble = counted.and_then(|counted| {
            let bad = counted.timeouts + counted.digest_errors;
            let words = || {
                format!(
                    "timeouts: {}, digest errors: {}",
                    counted.timeouts, counted.digest_errors
                )
            };
            (bad > 0).then(words)
        });
        status::Path {
            portal,
            home: portal,
            isid: format!("kernel session {}", session.number),
            group: session.group,
            state: format!("{}, {}", session.state, unit.state),
            ready,
            access: None,
            header_digest: session.digests.0,
            data_digest: session.digests.1,
            latency_us: work.latency_us,
            in_flight: work.in_flight,
            commands: counted.map_or(work.commands, |counted| counted.commands),
            bytes_read: work.bytes_read,
            bytes_written: work.bytes_written,
            replays: 0,
            losses,
            trouble,
        }
    }

    /// Notes losses, and asks for the session's counters now and then.
    fn count(&self, session: &Session) -> (u64, Option<Counted>) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.up && !session.is_up() {
            seen.losses += 1;
        }
        seen.up = session.is_up();
        let old = |at: Instant| at.elapsed() > limits::COUNT_EVERY;
        if seen.counted.is_none_or(|(at, _)| old(at)) && seen.up {
            // Where it cannot tell, the disk's own numbers stand.
            if let Some(counted) = iscsiadm::count(&self.places, session.number) {
                seen.counted = Some((Instant::now(), counted));
            }
        }
        (seen.losses, seen.counted.map(|(_, counted)| counted))
    }

    fn notes(&self, session: &Session) -> Vec<String> {
        let mut notes = Vec::new();
        if self.at.portals.len() > 1 {
            notes.push(format!(
                "only 1 of {} portals is in use: the kernel attach method has one path; use `--method fuse` for multipath",
                self.at.portals.len()
            ));
        }
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, counted)) = seen.counted {
            notes.push(format!(
                "session {}: {} commands, {} bytes sent, {} received",
                session.number, counted.commands, counted.sent, counted.received
            ));
        }
        notes
    }

    /// Tells the session of another patience. What it proves at its next login stays in its record.
    fn set_patience(&self) -> Result<(), KernelError> {
        let target = || self.at.target.clone();
        let session = self.note()?.and_then(|note| self.session(&note));
        let session = session.ok_or_else(|| KernelError::NoSession { target: target() })?;
        session
            .set_patience(&self.places.sys, self.at.patience)
            .map_err(|source| KernelError::Patience {
                number: session.number,
                source,
            })
    }

    fn rescan(&self) -> Result<(), KernelError> {
        let target = || self.at.target.clone();
        let session = self.note()?.and_then(|note| self.session(&note));
        let session = session.ok_or_else(|| KernelError::NoSession { target: target() })?;
        let unit = session
            .unit(self.at.lun)
            .ok_or_else(|| KernelError::NoUnit {
                lun: self.at.lun,
                target: target(),
            })?;
        let device = unit.name.clone();
        let read = bounded("reading the size", limits::LOOK_TIME_MAX, move || {
            unit.rescan()
        })?;
        read.map_err(|source| KernelError::Disk {
            device,
            what: "get the size of",
            source,
        })
    }

    /// Takes disk, session and records away, unless the disk is used. May be done again.
    fn stop(&self) -> Result<(), KernelError> {
        let Some(note) = self.note()? else {
            return Ok(());
        };
        if let Some(session) = self.session(&note) {
            let units = session.units();
            for unit in &units {
                if let Some(by) = disks::used_by(&unit.name)? {
                    let device = unit.name.clone();
                    return Err(KernelError::InUse { device, by });
                }
            }
            // Nothing can be written any more where the session is lost, and whoever wrote was
            // told; asking the disk would hang.
            for unit in units.iter().filter(|_| session.is_up()) {
                self.take_off(unit)?;
            }
            iscsiadm::log_out(&self.places, session.number)?;
            let gone = || self.session(&note).is_none().then_some(());
            until(limits::CONTROL_TIME_MAX, gone).ok_or_else(|| KernelError::Stays {
                target: note.target.clone(),
            })?;
        }
        for node in note.nodes(&self.places) {
            node.delete()?;
        }
        iscsiadm::delete_iface(&self.places, &note.iface)?;
        *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = Seen::default();
        let path = self.directory.join(NOTE);
        std::fs::remove_file(&path).map_err(|source| KernelError::Note { path, source })
    }

    /// Makes what is written stable and takes the disk off the host; nobody can take it meanwhile.
    fn take_off(&self, unit: &Unit) -> Result<(), KernelError> {
        let device = || unit.name.clone();
        let (node, name) = (self.places.dev.join(&unit.name), device());
        let claimed = bounded("flushing the disk", limits::CHANGE_TIME_MAX, move || {
            claim(&node, &name)
        })?;
        let claim = claimed?;
        let unit = unit.clone();
        let deleted = bounded("removing the disk", limits::CHANGE_TIME_MAX, move || {
            let deleted = unit.delete();
            drop(claim);
            deleted
        })?;
        deleted.map_err(|source| KernelError::Disk {
            device: device(),
            what: "remove",
            source,
        })
    }

    fn session(&self, note: &Note) -> Option<Session> {
        sysfs::session(&self.places.sys, &note.iface, &note.target)
    }

    fn note(&self) -> Result<Option<Note>, KernelError> {
        let path = self.directory.join(NOTE);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(KernelError::Note { path, source }),
        };
        let note: Note = serde_json::from_slice(&text).map_err(|error| KernelError::Note {
            path: path.clone(),
            source: error.into(),
        })?;
        if note.version != VERSION {
            let source = io::Error::other(format!("unsupported format version {}", note.version));
            return Err(KernelError::Note { path, source });
        }
        Ok(Some(note))
    }

    fn write_note(&self, note: &Note) -> Result<(), KernelError> {
        let written = serde_json::to_vec(note)
            .map_err(io::Error::from)
            .and_then(|text| Ok(atomic_file::write(&self.directory.join(NOTE), &text)?));
        written.map_err(|source| KernelError::Note {
            path: self.directory.join(NOTE),
            source,
        })
    }
}

/// A state of its own for what stands against it.
pub(crate) fn failed(error: &KernelError) -> Status {
    let state = match error.passes() {
        true => State::Connecting,
        false => State::Failed,
    };
    Status::new(state, Way::Kernel).because(error.to_string(), error.next_step())
}

fn absent(what: &str) -> ControlError {
    ControlError::Absent(io::Error::new(io::ErrorKind::NotFound, what.to_owned()))
}

/// Takes a disk for ourselves and makes what is written on it stable. The kernel gives it to one
/// alone, whatever namespace a mount of it may be in.
fn claim(node: &Path, name: &str) -> Result<File, KernelError> {
    let flags = OFlags::EXCL | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let opened = File::options()
        .read(true)
        .custom_flags(flags.bits().cast_signed())
        .open(node);
    let failed = |what: &'static str| {
        move |source: io::Error| match source.kind() {
            io::ErrorKind::ResourceBusy => KernelError::InUse {
                device: name.to_owned(),
                by: "another program has it open, or it is mounted in another mount namespace"
                    .into(),
            },
            _ => KernelError::Disk {
                device: name.to_owned(),
                what,
                source,
            },
        }
    };
    let file = opened.map_err(failed("open"))?;
    file.sync_all().map_err(failed("flush"))?;
    Ok(file)
}

/// Does what may wait for a disk on a thread of its own, which is left behind past the bound.
fn bounded<T: Send + 'static>(
    what: &'static str,
    bound: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, KernelError> {
    let (tell, told) = sync_channel(1);
    std::thread::spawn(move || {
        let _ = tell.send(work());
    });
    told.recv_timeout(bound)
        .map_err(|_| KernelError::Late { what, bound })
}

/// What stands against the way on this host, or what there is.
pub(crate) fn probe() -> Result<String, String> {
    if !rustix::process::geteuid().is_root() {
        return Err("kernel iSCSI sessions require root".to_owned());
    }
    let loaded = Path::new("/sys/class/iscsi_transport/tcp").exists();
    let loadable = || {
        let modprobe = Tool::new("modprobe", "kmod").args(["--dry-run", "iscsi_tcp"]);
        modprobe.run(limits::LOOK_TIME_MAX).is_ok()
    };
    if !loaded && !loadable() {
        return Err("the iscsi_tcp kernel module is not available".to_owned());
    }
    let version = Tool::new("iscsiadm", "open-iscsi").arg("--version");
    let version = version
        .run(limits::LOOK_TIME_MAX)
        .map_err(|error| error.to_string())?;
    let sockets = std::fs::read_to_string("/proc/net/unix").unwrap_or_default();
    if !listens(&sockets, "@ISCSIADM_ABSTRACT_NAMESPACE") {
        return Err(format!("iscsid is not running; {START}"));
    }
    if listens(&sockets, "@/org/kernel/linux/storage/multipathd") {
        return Err(
            "multipathd is running and would claim the disk, which Sanctum does not support"
                .to_owned(),
        );
    }
    Ok(format!(
        "{}; kernel iSCSI session with a single path",
        version.stdout.trim()
    ))
}

/// A line of `/proc/net/unix` ends with the socket's name.
fn listens(sockets: &str, name: &str) -> bool {
    sockets
        .lines()
        .any(|line| line.split_whitespace().last() == Some(name))
}
