//! The loop that gathers facts, runs the checks and publishes the results.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use api::cluster::{ClusterView, Kind, Reached};
use api::health::{
    CheckScope, FileSystemSpace, HealthCheck, HealthMute, HealthStatus, StorageCapacity,
};
use boxed::JoinSet;
use changes::Admin;
use cluster_ops::{ClusterHost, Error};
use jiff::Timestamp;
use node::member::Member;
use parking_lot::Mutex;

use crate::capacity::{self, Image, Storage};
use crate::checks::cluster::Cluster;
use crate::checks::devices::Devices;
use crate::checks::protection::Protection;
use crate::checks::{gateways, host};
use crate::monitor::{Monitor, Snapshot};
use crate::mutes::{self, Mutes};
use crate::peers::{HostReport, Peer, Probes};
use crate::probe::Sweeper;
use crate::tracker::{Findings, Group, Tracker};
use crate::trend::{self, Trends};
use crate::{ceph, certificates, limits, smart, snapshot_usage};

/// The parts of the service that the checks read.
pub struct Sources {
    /// Settings and services.
    pub admin: Admin,
    /// This host's part in clusters.
    pub host: ClusterHost,
    /// The status of a member's cluster, as the API reports it. Stopped roles may be omitted.
    pub view: Box<dyn Fn(&Member) -> ClusterView + Send + Sync>,
    /// The state of snapshots, backups and schedules, from memory.
    pub protection: Box<dyn Fn() -> Protection + Send + Sync>,
    /// The failing checks of the cluster's pools and VM schedules, from memory.
    pub cluster_checks: Box<dyn Fn() -> Vec<HealthCheck> + Send + Sync>,
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").finish_non_exhaustive()
    }
}

impl Sources {
    /// The directories that the service and its running roles write to.
    fn directories(&self) -> Vec<PathBuf> {
        let admin = &self.admin;
        let mut paths = vec![
            capacity::image_directory(admin),
            admin.data_dir().path().to_owned(),
        ];
        if let Ok(cache) = admin.branch_cache() {
            let status = cache.service().status();
            paths.extend([status.cache.directory, status.hashes.directory]);
        }
        let Some(node) = self.host.node() else {
            return paths;
        };
        let own = node.id();
        node.member().voter().look(|state| {
            for standing in state.roles.values() {
                let Some(at) = standing.at.as_ref().filter(|at| Some(at.node) == own) else {
                    continue;
                };
                for (name, resource) in &standing.role.resources {
                    if let Kind::FileSystem { mount, .. } = &resource.kind
                        && at.reached.get(name) == Some(&Reached::Running)
                    {
                        paths.push(mount.clone());
                    }
                }
            }
        });
        paths
    }

    /// The message of each device's last recent disk error, except for lack of space on the `explained` devices.
    fn disk_errors(&self, explained: &HashSet<&str>) -> HashMap<String, String> {
        let events = ["device-no-space", "device-disk-error"]
            .into_iter()
            .flat_map(|code| {
                self.admin.events().query(&events::Filter {
                    code: Some(code.to_owned()),
                    limit: Some(usize::MAX),
                    ..events::Filter::default()
                })
            });
        let now = Timestamp::now().as_second();
        let events = events.filter(|event| {
            let is_explained =
                event.code == "device-no-space" && explained.contains(event.subject.as_str());
            !is_explained && now.abs_diff(event.time.as_second()) <= limits::ERROR_MEMORY.as_secs()
        });
        events.map(|event| (event.subject, event.message)).collect()
    }
}

/// Keeps `monitor` current until the future is dropped.
#[boxed::future]
pub async fn follow(monitor: Arc<Monitor>, sources: Sources) {
    let (admin, trends) = (sources.admin.clone(), Arc::default());
    let mut background = JoinSet::new();
    background.spawn(trend::persist(
        Arc::clone(&trends),
        admin.data_dir().path().join("capacity.json"),
    ));
    background.spawn(certificates::follow(Arc::clone(&monitor), admin.clone()));
    background.spawn(smart::follow(Arc::clone(&monitor)));
    background.spawn(snapshot_usage::follow(Arc::clone(&monitor), admin.clone()));
    for probe in [ceph::Probe::Pools, ceph::Probe::Images, ceph::Probe::Usage] {
        let (monitor, admin) = (Arc::clone(&monitor), admin.clone());
        background.spawn(async move { probe.follow(&monitor.ceph, &admin).await });
    }
    monitor.load_mutes(&admin).await;
    let mut sweeper = Sweeper::default();
    let mut evaluator = Evaluator {
        monitor: Arc::clone(&monitor),
        name: sources.host.options().name,
        sources,
        trends,
        started: tasks::now(),
        previous: Arc::default(),
        tracker: Tracker::default(),
        devices: Devices::default(),
        probes: Probes::default(),
    };
    let mut ticks = tasks::ticks(limits::INTERVAL);
    ticks.tick().await;
    loop {
        let revision = admin
            .current()
            .map_or(0, |current| current.generation.number);
        let directories = evaluator.sources.directories();
        let mut paths = directories.clone();
        paths.extend(
            admin
                .san()
                .config()
                .devices
                .iter()
                .filter_map(Image::of)
                .map(|image| image.path.to_owned()),
        );
        sweeper.sweep(paths, &monitor.measured).await;
        evaluator.previous = Arc::new(evaluator.evaluate(revision, &directories));
        monitor
            .snapshot
            .send_replace(Some(Arc::clone(&evaluator.previous)));
        tokio::select! {
            _ = ticks.tick() => {}
            () = monitor.refresh.notified() => {}
        }
    }
}

struct Evaluator {
    monitor: Arc<Monitor>,
    sources: Sources,
    /// This host's name.
    name: String,
    started: Instant,
    previous: Arc<Snapshot>,
    tracker: Tracker,
    trends: Arc<Mutex<Trends>>,
    devices: Devices,
    probes: Probes,
}

impl Evaluator {
    fn evaluate(&mut self, revision: u64, directories: &[PathBuf]) -> Snapshot {
        let (now, time) = (tasks::now(), Timestamp::now());
        let mut findings = Findings::default();
        let peers = self.check_cluster(&mut findings);
        let mut capacity = self.check_storage(directories, now, &mut findings);
        if let Some(san) = self.sources.admin.san().running() {
            self.monitor
                .ceph
                .lock()
                .evaluate(san, &self.name, &mut capacity, &mut findings);
        }
        self.estimate(&mut capacity, time);
        self.check_services(&mut findings);
        let protection = (self.sources.protection)();
        snapshot_usage::add(
            &mut capacity,
            &protection,
            &self.monitor.snapshot_usage.lock(),
        );
        let failing = protection.check(&capacity.devices, &self.previous.report.checks, time);
        findings.checks.extend(failing);
        findings
            .checks
            .extend(self.monitor.reported.lock().values().flatten().cloned());
        for check in findings
            .checks
            .iter_mut()
            .filter(|check| check.scope == CheckScope::Host)
        {
            check.host = Some(self.name.clone());
        }
        let mut unknown = self.tracker.update(findings, now, time);
        unknown.extend(self.monitor.unobserved.lock().values().flatten().cloned());
        let checks = self.tracker.health().checks;
        let own = checks
            .iter()
            .filter(|check| check.scope == CheckScope::Host);
        let report = HostReport {
            clock: 0,
            complete: now - self.started >= limits::WARM_UP,
            alert_routes: self.monitor.alert_routes.lock().clone(),
            checks: own.take(limits::REPORT_ENTRIES_MAX).cloned().collect(),
            unknown: by_name(&unknown),
            mutes: self.monitor.mutes.lock().mutes.clone(),
            file_systems: capacity.file_systems.clone(),
            lost_portals: self.probes.lost_portals(),
            managed: false,
        };
        add_members(&mut capacity.file_systems, &peers);
        Snapshot {
            health: Arc::new(mutes::apply(&checks, self.mutes(&peers), time)),
            capacity,
            protection,
            revision,
            report,
            unknown,
            members: peers.into_iter().collect(),
            evaluated: Some(now),
            duration: now.elapsed(),
        }
    }

    /// The mutes of this host, of its cluster, and of each other host for that host's own checks.
    fn mutes(&self, peers: &[(String, Peer)]) -> Vec<HealthMute> {
        let mut all = self.monitor.mutes.lock().mutes.clone();
        let node = self.sources.host.node();
        let record = node.and_then(|node| node.record::<Mutes>(Mutes::RECORD).ok());
        all.extend(record.unwrap_or_default().1.mutes);
        for (name, peer) in peers {
            for mut mute in peer.report.mutes.iter().cloned() {
                if mute.filter.host.get_or_insert_with(|| name.clone()) == name {
                    mute.scope = CheckScope::Member;
                    all.push(mute);
                }
            }
        }
        all
    }

    /// Returns the other hosts of the cluster.
    fn check_cluster(&mut self, findings: &mut Findings) -> Vec<(String, Peer)> {
        let cluster_host = &self.sources.host;
        let node = match cluster_host.needed() {
            Ok(node) => Some(node),
            Err(Error::NotANode) => None,
            Err(error) => {
                findings
                    .checks
                    .push(host::node_inactive(&self.name, &error));
                findings
                    .unknown
                    .extend([CheckScope::Cluster, CheckScope::Member].map(Group::Scope));
                return self.probes.peers();
            }
        };
        if node.is_some() {
            let checks = (self.sources.cluster_checks)();
            if checks.iter().any(|check| check.name == "replicas-unknown") {
                findings.unknown.extend(
                    ["replicas-unavailable", "replicas-missing", "replicas-ceph"].map(Group::name),
                );
            }
            let checks = checks.into_iter();
            findings.checks.extend(checks.map(|check| HealthCheck {
                scope: CheckScope::Cluster,
                ..check
            }));
        }
        self.probes.update(node.as_ref(), &cluster_host.trust());
        let (peers, lost_portals) = (self.probes.peers(), self.probes.lost_portals());
        let witness = cluster_host.witness();
        let member = node.as_ref().map(|node| node.member().clone());
        if let Some(member) = member.or_else(|| witness.member(witness.clusters().first()?)) {
            let view = (self.sources.view)(&member);
            member.voter().look(|state| {
                let cluster = Cluster {
                    view,
                    state,
                    peers: &peers,
                    lost_portals: node.is_some().then_some(&lost_portals),
                    previous: &self.tracker.health(),
                    now: node::clock(),
                };
                cluster.check(findings);
            });
        }
        peers
    }

    fn check_storage(
        &mut self,
        directories: &[PathBuf],
        now: Instant,
        findings: &mut Findings,
    ) -> StorageCapacity {
        let san = self.sources.admin.san();
        let (config, mut live) = (san.config(), san.devices());
        let measured = self.monitor.measured.lock();
        let previous = &self.previous.report.file_systems;
        let storage = Storage {
            host: &self.name,
            directories,
            devices: &config.devices,
            live: &live,
            measured: &measured,
            previous,
        };
        let capacity = storage.capacity();
        for space in &capacity.file_systems {
            host::file_system(space, findings);
        }
        // Errors counted now may date from before space was freed, so the previous evaluation counts too.
        let full = capacity
            .file_systems
            .iter()
            .chain(previous)
            .filter(|space| space.status == HealthStatus::Critical);
        let mut unusable: HashSet<_> = full.map(|space| &space.mount_point).collect();
        for (place, since) in measured
            .waiting
            .iter()
            .filter(|(_, since)| now - **since > limits::INTERVAL)
        {
            unusable.insert(place);
            findings
                .unknown
                .insert(Group::subject("file-system-space", place));
            findings
                .checks
                .extend((now - *since >= limits::HUNG_AFTER).then(|| host::hung(place)));
        }
        for (place, error) in measured.errors.values() {
            findings.checks.push(host::unreadable(place, error));
        }
        let data = measured.paths.get(self.sources.admin.data_dir().path());
        if data.is_some_and(|usage| unusable.contains(&usage.file_system.mount_point)) {
            findings.unknown.insert(Group::name("event-log"));
        }
        let explained = capacity.devices.iter().filter(|device| {
            device
                .mount_point
                .as_ref()
                .is_some_and(|place| unusable.contains(place))
        });
        let explained = explained.map(|device| device.name.as_str()).collect();
        if let Some(group) = san.gateways() {
            let unserved = gateways::check(&group, findings);
            live.retain(|device| !unserved.contains(&device.name));
        }
        self.devices.check(
            &live,
            &explained,
            || self.sources.disk_errors(&explained),
            now,
            findings,
        );
        capacity
    }

    fn estimate(&self, capacity: &mut StorageCapacity, time: Timestamp) {
        self.trends
            .lock()
            .estimate(&mut capacity.file_systems, time.as_second());
        let days: HashMap<_, _> = capacity
            .file_systems
            .iter()
            .map(|space| (&space.mount_point, space.days_until_full))
            .collect();
        for device in &mut capacity.devices {
            device.days_until_full = device
                .mount_point
                .as_ref()
                .and_then(|place| *days.get(place)?);
        }
    }

    fn check_services(&self, findings: &mut Findings) {
        let admin = &self.sources.admin;
        let portals = admin.san().portals();
        let any_listens = portals.iter().any(|portal| portal.listening);
        for portal in portals
            .iter()
            .filter(|portal| portal.enabled && !portal.listening)
        {
            findings
                .checks
                .push(host::portal(&portal.name, portal.address, any_listens));
        }
        let settings = admin.current();
        for attachment in settings
            .iter()
            .flat_map(|current| &current.document.initiator.attachments)
        {
            if let Some(status) = admin.initiator().supervisor.status(&attachment.id) {
                host::attachment(&attachment.id, &status, findings);
            }
        }
        if let Ok(cache) = admin.branch_cache() {
            host::branch_cache(&cache.service().status(), findings);
        }
        findings
            .checks
            .extend(admin.events().health().fault.map(host::event_log));
    }
}

/// The groups that another host can apply to this host's checks.
fn by_name(groups: &BTreeSet<Group>) -> Vec<(String, Option<String>)> {
    let named = groups.iter().cloned().filter_map(|group| match group {
        Group::Name(name) => Some((name, None)),
        Group::Subject(name, subject) => Some((name, Some(subject))),
        Group::Scope(_) | Group::Member(_) => None,
    });
    named.take(limits::REPORT_ENTRIES_MAX).collect()
}

/// Appends the file systems of the other hosts that answer.
fn add_members(file_systems: &mut Vec<FileSystemSpace>, peers: &[(String, Peer)]) {
    for (name, peer) in peers.iter().filter(|(_, peer)| peer.error.is_none()) {
        file_systems.extend(
            peer.report
                .file_systems
                .iter()
                .map(|space| FileSystemSpace {
                    host: name.clone(),
                    ..space.clone()
                }),
        );
    }
    // Two services on one machine report the same file systems.
    let mut seen = HashSet::new();
    file_systems.retain(|space| seen.insert((space.host.clone(), space.mount_point.clone())));
}
