//! Protects snapshots from settings changes and from jumps of the system clock.
//!
//! The iSCSI service enforces locks by the system clock. An attacker who controls the time server could end them all,
//! so a jump creates a marker file, and no lock ends while it exists. The API cannot delete the file.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};

use events::Draft;
use jiff::Timestamp;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use san_config::snapshot::SnapshotInfo;
use settings::{CheckError, Document};

use super::Admin;
use crate::limits;

/// Name of the marker file in the data directory.
const MARKER: &str = "expiry-suspended";

/// Detects steps of the system clock.
#[derive(Debug)]
pub(super) struct ClockWatch {
    boot_time: AtomicI64,
    suspended: AtomicBool,
    /// The text of a marker that is not on the disk yet. Locked while the marker is read or written.
    unsaved: Mutex<Option<String>>,
}

impl ClockWatch {
    pub(super) fn new() -> Self {
        Self {
            boot_time: boot_time().into(),
            suspended: false.into(),
            unsaved: Mutex::default(),
        }
    }
}

/// The boot time by the system clock, in seconds. Only a step of the clock changes it.
fn boot_time() -> i64 {
    Timestamp::now().as_second() - clock_gettime(ClockId::Boottime).tv_sec
}

impl Admin {
    /// The snapshots of all devices.
    pub fn snapshots(&self) -> Vec<SnapshotInfo> {
        let service = self.san().running();
        service
            .map(iscsi_target::Service::all_snapshots)
            .unwrap_or_default()
    }

    /// The last result of [`Self::check_clock`].
    pub fn is_expiry_suspended(&self) -> bool {
        self.has_clock_jumped() || self.suspended_gateway().is_some()
    }

    pub(super) fn has_clock_jumped(&self) -> bool {
        self.0.clock.suspended.load(Relaxed)
    }

    /// A clock jump on one gateway suspends expiry in its whole group.
    fn suspended_gateway(&self) -> Option<String> {
        Some(self.group_view()?.suspended().next()?.name.clone())
    }

    /// Instructions for resuming expiry after a clock jump.
    pub fn how_to_resume_expiry(&self) -> String {
        if let Some(gateway) = self.suspended_gateway() {
            return format!(
                "correct the clock of gateway {gateway}, then delete {MARKER} in the data directory of each gateway"
            );
        }
        format!(
            "correct the clock, then delete {} as root",
            self.marker().display()
        )
    }

    fn marker(&self) -> PathBuf {
        self.data_dir().path().join(MARKER)
    }

    /// Checks for a clock jump, and returns whether expiry is suspended. Waits for the disk.
    pub fn check_clock(&self) -> bool {
        let (clock, boot_time) = (&self.0.clock, boot_time());
        let jump = boot_time - clock.boot_time.load(Relaxed);
        if jump.abs() > limits::CLOCK_JUMP_SECONDS {
            if self.has_expiry() {
                self.suspend_expiry(jump);
            }
            clock.boot_time.store(boot_time, Relaxed);
        }
        let mut unsaved = clock.unsaved.lock();
        self.save_marker(&mut unsaved);
        let suspended = unsaved.is_some() || self.marker().try_exists().unwrap_or(true);
        clock.suspended.store(suspended, Relaxed);
        suspended || self.suspended_gateway().is_some()
    }

    /// Accepts the current clock if nothing on this host can expire, and returns whether it did.
    pub fn accept_clock_if_unused(&self) -> bool {
        let is_unused = !self.has_expiry();
        if is_unused {
            self.0.clock.boot_time.store(boot_time(), Relaxed);
        }
        is_unused
    }

    /// A cluster's schedules are not in the settings. They expire labeled snapshots, and backups in a pool's repositories.
    fn has_expiry(&self) -> bool {
        let current = self.store().current();
        current.is_some_and(|current| {
            let mut pools = current.document.iscsi.pools.iter();
            !current.document.schedules.is_empty()
                || pools.any(|pool| !pool.repositories.is_empty())
        }) || self
            .snapshots()
            .iter()
            .any(|snapshot| snapshot.locked_until.is_some() || snapshot.labels.schedule.is_some())
    }

    /// Records a clock jump of `seconds`. Waits for the disk.
    pub fn suspend_expiry(&self, seconds: i64) {
        self.suspend_expiry_for(&format!(
            "The system clock jumped by {:+} min",
            seconds / 60
        ));
    }

    pub(super) fn suspend_expiry_for(&self, cause: &str) {
        let what = format!("{cause}; no snapshot, backup or lock expires");
        let mut unsaved = self.0.clock.unsaved.lock();
        if !self.0.clock.suspended.swap(true, Relaxed) {
            let draft = Draft::error("expiry-suspended", "clock", &what);
            self.events()
                .record(draft.next_step(&self.how_to_resume_expiry()));
        }
        *unsaved = Some(format!("{what}\n"));
        self.save_marker(&mut unsaved);
    }

    fn save_marker(&self, unsaved: &mut Option<String>) {
        unsaved.take_if(|text| atomic_file::write(&self.marker(), text.as_bytes()).is_ok());
    }

    /// Refuses a change that would take a locked snapshot out of this service's protection.
    pub fn check_locks(&self, document: &Document, active: &Document) -> Result<(), CheckError> {
        for snapshot in self.snapshots() {
            let SnapshotInfo {
                device,
                name,
                locked_until: Some(until),
                ..
            } = &snapshot
            else {
                continue;
            };
            let (key, action) = if storage(document, device) != storage(active, device) {
                ("device", "delete the device or change its path or key")
            } else if document.service.role != active.service.role {
                ("service.role", "change the role")
            } else {
                continue;
            };
            let how_long = if *until > Timestamp::now() {
                format!("until {until:.0}")
            } else if self.check_clock() {
                format!(
                    "because the system clock jumped; {}",
                    self.how_to_resume_expiry()
                )
            } else {
                continue;
            };
            let reason =
                format!("cannot {action}: snapshot {name} of device {device} is locked {how_long}");
            return Err(CheckError::new(key, reason));
        }
        Ok(())
    }
}

/// The path or RBD image, and the key name of a device.
fn storage<'a>(document: &'a Document, name: &str) -> Option<impl Eq + use<'a>> {
    let device = document.iscsi.device(name)?;
    let image = match &device.backing {
        san_config::Backing::Rbd { pool, image, .. } => Some((pool, image)),
        _ => None,
    };
    Some((device.backing.path(), image, device.encryption.as_deref()))
}

/// Refuses a sidecar file or a snapshot file as the path of a device, through which it could be changed or deleted.
pub(super) fn check_not_metadata(path: &Path) -> Result<(), String> {
    let in_parent = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    let Some(real) = path.canonicalize().ok().or_else(in_parent) else {
        return Ok(());
    };
    let belongs_to_image = |part: &Path| {
        let is_metadata = part
            .extension()
            .is_some_and(|end| end == "sanctum" || end == "snapshots");
        is_metadata && part.with_extension("sanctum").is_file()
    };
    match real.ancestors().any(belongs_to_image) {
        false => Ok(()),
        true => Err(format!(
            "{} is a snapshot or metadata file of another image; use `sanctum snapshot clone` or `sanctum snapshot mount`",
            path.display()
        )),
    }
}
