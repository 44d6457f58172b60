//! The current results of the health checks, shared by the API, the metrics and the alerts.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::config::Device;
use api::health::{FileSystemSpace, Health, HealthCheck, HealthStatus, StorageCapacity};
use api::{Code, Problem};
use changes::Admin;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::timeout;

use crate::capacity::{self, Image};
use crate::checks::protection::Protection;
use crate::limits;
use crate::peers::HostReport;
use crate::probe::{self, Measurements, Usage};
use crate::tracker::{self, Group};

/// The results of one evaluation.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// The failing checks.
    pub health: Arc<Health>,
    /// Space of devices and file systems.
    pub capacity: StorageCapacity,
    /// State of snapshots, backups and schedules.
    pub protection: Protection,
    /// How long the evaluation took.
    pub duration: Duration,
    /// The settings revision that was evaluated.
    pub(crate) revision: u64,
    pub(crate) report: HostReport,
    pub(crate) unknown: BTreeSet<Group>,
    pub(crate) alerting_members: BTreeMap<String, HealthStatus>,
}

/// The latest evaluation, and the checks that other parts of the service report.
#[derive(Debug, Default)]
pub struct Monitor {
    pub(crate) snapshot: watch::Sender<Option<Arc<Snapshot>>>,
    /// Starts the next evaluation early.
    pub(crate) refresh: Notify,
    pub(crate) reported: Mutex<BTreeMap<&'static str, Vec<HealthCheck>>>,
    pub(crate) measured: Arc<Mutex<Measurements>>,
}

impl Monitor {
    pub(crate) fn last(&self) -> Option<Arc<Snapshot>> {
        self.snapshot.borrow().clone()
    }

    /// The latest evaluation. `None` for [`limits::WARM_UP`] after a start, while checks may still be missing.
    pub fn latest(&self) -> Option<Arc<Health>> {
        let snapshot = self.last().filter(|snapshot| snapshot.report.complete)?;
        Some(Arc::clone(&snapshot.health))
    }

    /// The latest evaluation, repeated first if the settings have changed since.
    #[boxed::future]
    pub async fn current(&self, admin: &Admin) -> Result<Arc<Snapshot>, Problem> {
        let revision = admin.current()?.generation.number;
        let is_current = |last: &Option<Arc<Snapshot>>| {
            last.as_ref().is_some_and(|last| last.revision >= revision)
        };
        if !is_current(&self.last()) {
            self.refresh.notify_one();
            let mut snapshots = self.snapshot.subscribe();
            let _ = timeout(limits::REFRESH_TIME, snapshots.wait_for(is_current)).await;
        }
        self.last().ok_or_else(|| {
            Problem::new(Code::Busy, "the health checks have not run yet")
                .next("try again in a few seconds")
        })
    }

    /// Whether `check` may still fail although [`Self::latest`] lacks it, for example because its host is unreachable.
    pub fn is_unknown(&self, check: &HealthCheck) -> bool {
        self.last()
            .is_none_or(|last| tracker::covers(&last.unknown, check))
    }

    /// Replaces the failing checks of `source`. The next evaluation includes them, and sets `host` and `since`.
    pub fn report(&self, source: &'static str, checks: Vec<HealthCheck>) {
        self.reported.lock().insert(source, checks);
    }

    /// The lowest severity that another host of the cluster sends through its own alerts.
    pub fn member_alerts_from(&self, host: &str) -> Option<HealthStatus> {
        self.last()?.alerting_members.get(host).copied()
    }

    /// This host's answer to a node of its cluster.
    pub fn host_report(&self) -> HostReport {
        let report = self.last().map(|last| last.report.clone());
        HostReport {
            clock: node::clock(),
            ..report.unwrap_or_default()
        }
    }

    /// The file system that would hold an image at `path`, or in the default directory.
    #[boxed::future]
    pub async fn image_space(
        &self,
        admin: &Admin,
        path: Option<PathBuf>,
    ) -> Result<FileSystemSpace, Problem> {
        let path = path.unwrap_or_else(|| capacity::image_directory(admin));
        Ok(self.measure(admin, path, None).await?.0)
    }

    /// A warning if a new or resized thin image overcommits its file system. `None` also if the disk does not answer.
    #[boxed::future]
    pub async fn overcommit_warning(&self, admin: &Admin, device: &Device) -> Option<String> {
        let image = Image::of(device).filter(|image| image.grows)?;
        let measured = self.measure(admin, image.path.to_owned(), Some(&device.name));
        let (mut space, allocated) = measured.await.ok()?;
        image.add_to(&mut space, allocated);
        let problem = capacity::overcommitment(&space)?;
        Some(format!(
            "{problem}. Writes fail when it is full; watch it with `sanctum capacity`"
        ))
    }

    /// The file system of `path` with the images of all devices but `except`, and the bytes that `path` has allocated.
    async fn measure(
        &self,
        admin: &Admin,
        path: PathBuf,
        except: Option<&str>,
    ) -> Result<(FileSystemSpace, u64), Problem> {
        let usage = measure_now(path.clone()).await?;
        let current = admin.current()?;
        let mut space = FileSystemSpace::clone(&usage.file_system);
        space.host.clone_from(&current.document.service.name);
        let measured = self.measured.lock();
        let devices = current.document.iscsi.devices.iter();
        for image in devices
            .filter(|device| except != Some(&device.name))
            .filter_map(Image::of)
        {
            let allocated = match measured.paths.get(image.path) {
                Some(other) if other.file_system.mount_point == space.mount_point => {
                    other.allocated
                }
                // The image was created after the last sweep.
                None if [path.parent(), Some(&path)].contains(&image.path.parent()) => 0,
                _ => continue,
            };
            image.add_to(&mut space, allocated);
        }
        Ok((space, usage.allocated))
    }
}

async fn measure_now(path: PathBuf) -> Result<Usage, Problem> {
    static PROBES: Semaphore = Semaphore::const_new(limits::REQUEST_PROBES_MAX);
    let what = format!("cannot measure the file system of {}", path.display());
    if !path.is_absolute() {
        return Err(Problem::new(Code::InvalidRequest, what).next("give an absolute path"));
    }
    let measured = timeout(limits::REQUEST_PROBE_TIME, async {
        let permit = PROBES.acquire().await.ok()?;
        let work = move || {
            let _permit = permit;
            probe::measure(&path, &mut HashMap::new())
        };
        probe::detached(work).await
    });
    match measured.await {
        Ok(Some(Ok(usage))) => Ok(usage),
        Ok(Some(Err(error))) => Err(
            Problem::new(Code::InvalidRequest, format!("{what}: {error}"))
                .next("check the path and its permissions"),
        ),
        _ => Err(
            Problem::new(Code::Busy, format!("{what}: the disk does not respond"))
                .next("check the system log for disk errors"),
        ),
    }
}
