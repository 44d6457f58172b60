//! The current results of the health checks, shared by the API, the metrics and the alerts.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::config::Device;
use api::health::{CheckScope, FileSystemSpace, Health, HealthCheck, StorageCapacity};
use api::{Code, Problem};
use changes::Admin;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::timeout;

use crate::capacity::{self, Image};
use crate::checks::protection::Protection;
use crate::limits;
use crate::mutes::Mutes;
use crate::peers::{AlertRoute, HostReport, Peer};
use crate::probe::{self, Measurements, Usage};
use crate::tracker::{self, Group};

/// The bytes of each device's snapshots, and the mount point of their file system.
pub(crate) type SnapshotUsage = HashMap<String, (u64, String)>;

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
    /// The last reports of the cluster's other hosts.
    pub(crate) members: BTreeMap<String, Peer>,
    pub(crate) evaluated: Option<Instant>,
}

impl Snapshot {
    /// Whether `check` may still fail although `health` lacks it, for example because its host is unreachable.
    pub fn is_unknown(&self, check: &HealthCheck) -> bool {
        let host = check
            .host
            .as_ref()
            .filter(|_| check.scope == CheckScope::Member);
        let report = host.and_then(|host| self.members.get(host));
        let mut unknown = report.into_iter().flat_map(|peer| &peer.report.unknown);
        tracker::covers(&self.unknown, check)
            || unknown.any(|(name, subject)| {
                *name == check.name && subject.as_ref().is_none_or(|one| *one == check.subject)
            })
    }

    /// The destinations of each other host's own alerts.
    pub fn alert_routes(&self) -> BTreeMap<&str, &[AlertRoute]> {
        let members = self.members.iter();
        members
            .map(|(name, peer)| (name.as_str(), peer.report.alert_routes.as_slice()))
            .collect()
    }

    fn is_recent(&self) -> bool {
        self.evaluated
            .is_some_and(|at| tasks::now() - at < limits::EVALUATION_AGE_MAX)
    }
}

/// The latest evaluation, and the checks that other parts of the service report.
#[derive(Debug, Default)]
pub struct Monitor {
    pub(crate) snapshot: watch::Sender<Option<Arc<Snapshot>>>,
    /// Starts the next evaluation early.
    pub(crate) refresh: Notify,
    pub(crate) reported: Mutex<BTreeMap<&'static str, Vec<HealthCheck>>>,
    pub(crate) measured: Arc<Mutex<Measurements>>,
    /// By source: checks without a result since the service started. An earlier run may have reported them.
    pub(crate) unobserved: Mutex<BTreeMap<&'static str, Vec<Group>>>,
    pub(crate) snapshot_usage: Mutex<SnapshotUsage>,
    pub(crate) ceph: Mutex<crate::ceph::Facts>,
    pub(crate) alert_routes: Mutex<Vec<AlertRoute>>,
    /// Never locked during I/O.
    pub(crate) mutes: Mutex<Mutes>,
    pub(crate) saving_mutes: Mutex<()>,
}

impl Monitor {
    pub(crate) fn last(&self) -> Option<Arc<Snapshot>> {
        self.snapshot.borrow().clone()
    }

    /// The latest evaluation. `None` for [`limits::WARM_UP`] after a start, while checks may still be missing.
    pub fn latest(&self) -> Option<Arc<Snapshot>> {
        self.last().filter(|snapshot| snapshot.report.complete)
    }

    /// Waits briefly for an evaluation that starts after this call.
    #[boxed::future]
    pub async fn evaluate_now(&self) {
        let (now, mut snapshots) = (tasks::now(), self.snapshot.subscribe());
        self.refresh.notify_one();
        let evaluated = snapshots.wait_for(|last| {
            last.as_ref()
                .is_some_and(|last| last.evaluated >= Some(now))
        });
        let _ = timeout(limits::REFRESH_TIME, evaluated).await;
    }

    /// The latest evaluation, repeated first if the settings have changed since.
    #[boxed::future]
    pub async fn current(&self, admin: &Admin) -> Result<Arc<Snapshot>, Problem> {
        let revision = admin.current()?.generation.number;
        let is_current = |last: &Option<Arc<Snapshot>>| {
            last.as_ref()
                .is_some_and(|last| last.revision >= revision && last.is_recent())
        };
        if !is_current(&self.last()) {
            self.refresh.notify_one();
            let mut snapshots = self.snapshot.subscribe();
            let _ = timeout(limits::REFRESH_TIME, snapshots.wait_for(is_current)).await;
        }
        self.last().filter(|last| last.is_recent()).ok_or_else(|| {
            Problem::new(Code::Busy, "the health checks have no current result")
                .next("try again in a few seconds")
        })
    }

    /// Replaces the failing checks of `source`. The next evaluation includes them, and sets `host` and `since`.
    pub fn report(&self, source: &'static str, checks: Vec<HealthCheck>) {
        self.reported.lock().insert(source, checks);
    }

    /// Replaces the destinations that this host's alerts deliver to. Its cluster does not send them the same problems.
    pub fn report_alert_routes(&self, routes: Vec<AlertRoute>) {
        *self.alert_routes.lock() = routes;
    }

    /// The last known space of a Ceph pool.
    pub fn ceph_pool_space(&self, pool: &str) -> Option<san_config::snapshot::SnapshotSpace> {
        self.ceph.lock().space(pool)
    }

    /// Why the last probe of another member failed.
    pub fn probe_error(&self, member: &str) -> Option<String> {
        self.last()?.members.get(member)?.error.clone()
    }

    /// Why a member of the site cannot be managed. A member that has not been probed yet counts as such.
    pub fn obstacle(&self, member: &str, is_node: bool) -> Option<String> {
        let peer = self
            .last()
            .and_then(|last| last.members.get(member).cloned());
        peer.unwrap_or_default().obstacle(is_node)
    }

    /// This host's answer to a node of its cluster. `managed` says whether that node may administer this host.
    pub fn host_report(&self, managed: bool) -> HostReport {
        let report = self
            .last()
            .filter(|last| last.is_recent())
            .map(|last| last.report.clone());
        HostReport {
            clock: node::clock(),
            managed,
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

    /// Reads this host's mutes before the first evaluation. An unreadable file mutes nothing.
    pub(crate) async fn load_mutes(&self, admin: &Admin) {
        if let Ok(Some(bytes)) = timeout(limits::REFRESH_TIME, probe::read(mutes_file(admin))).await
        {
            match serde_json::from_slice(&bytes) {
                Ok(mutes) => *self.mutes.lock() = mutes,
                Err(error) => {
                    tracing::warn!(%error, "cannot read health-mutes.json; no check is muted")
                }
            }
        }
    }

    /// Changes and saves this host's mutes. Waits for the disk.
    pub fn edit_mutes(
        &self,
        admin: &Admin,
        edit: &dyn Fn(&mut Mutes) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        let _saving = self
            .saving_mutes
            .try_lock_for(limits::REFRESH_TIME)
            .ok_or_else(|| {
                Problem::new(
                    Code::Busy,
                    "an earlier change of the mutes is still being saved",
                )
                .next("check the disk of the data directory")
            })?;
        let mut mutes = self.mutes.lock().clone();
        edit(&mut mutes)?;
        let bytes = serde_json::to_vec(&mutes).map_err(|error| tasks::internal(&error))?;
        atomic_file::write(&mutes_file(admin), &bytes).map_err(|error| {
            Problem::new(Code::Refused, format!("cannot save the mutes: {error}"))
                .next("check the disk of the data directory and its free space")
        })?;
        *self.mutes.lock() = mutes;
        Ok(())
    }
}

fn mutes_file(admin: &Admin) -> PathBuf {
    admin.data_dir().path().join("health-mutes.json")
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

#[cfg(test)]
mod tests {
    use api::health::HealthStatus;

    use super::*;

    #[test]
    fn an_outdated_evaluation_is_not_reported_as_complete() {
        let monitor = Monitor::default();
        for (age, is_complete) in [(Duration::ZERO, true), (limits::EVALUATION_AGE_MAX, false)] {
            monitor.snapshot.send_replace(Some(Arc::new(Snapshot {
                evaluated: tasks::now().checked_sub(age),
                report: HostReport {
                    complete: true,
                    ..HostReport::default()
                },
                ..Snapshot::default()
            })));
            assert_eq!(monitor.host_report(false).complete, is_complete);
        }
    }

    #[test]
    fn a_check_that_another_host_cannot_evaluate_is_unknown() {
        let report = HostReport {
            unknown: vec![("disk-health".to_owned(), Some("sda".to_owned()))],
            ..HostReport::default()
        };
        let snapshot = Snapshot {
            members: [(
                "san".to_owned(),
                Peer {
                    report: Arc::new(report),
                    ..Peer::default()
                },
            )]
            .into(),
            ..Snapshot::default()
        };
        let is_unknown = |host: &str, disk| {
            let mut check =
                HealthCheck::new(HealthStatus::Critical, "disk-health", disk, String::new());
            (check.scope, check.host) = (CheckScope::Member, Some(host.to_owned()));
            snapshot.is_unknown(&check)
        };
        assert!(
            is_unknown("san", "sda") && !is_unknown("san", "sdb") && !is_unknown("node", "sda")
        );
    }
}
