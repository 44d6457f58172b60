//! Probes the daemons of all hosts and this host's disks, and follows Ceph's state. Each probe has its own thread.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Problem;
use cluster::storage::{Disk, Layout};
use host_agent::tool::now;
use parking_lot::Mutex;
use serde_json::Value;
use storage_rules::layout::MONITOR_PORT;
use storage_rules::limits::{FACTS_AGE_MAX, STALL};
use storage_rules::report::{Data, Facts, Probe, Report};
use storage_rules::request::Setup;

use crate::admin::Admin;
use crate::home::{Home, own};
use crate::{daemons, disks, facts, limits};

type Shared<T> = Arc<Mutex<T>>;

/// The observations of this host.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    probes: Mutex<Probes>,
    /// The manager's statistics, and when their query began.
    statistics: Mutex<Option<(Arc<Value>, Instant)>>,
    seen: Mutex<Option<Seen>>,
    /// The OSD that a recovery has stopped to repair its data.
    pub(crate) repairing: Mutex<Option<u32>>,
    /// The OSD whose repair has failed, and the error, until that has been reported.
    pub(crate) failed_repair: Mutex<Option<(u32, Problem)>>,
}

#[derive(Debug, Default)]
struct Probes {
    osds: BTreeMap<u32, Shared<Probe>>,
    monitors: BTreeMap<u32, Shared<Probe>>,
    /// The kernel name of each own disk, and when its label was last read.
    devices: BTreeMap<u32, Shared<(Option<String>, Instant)>>,
    /// When each own OSD was last seen active, if ever.
    active: BTreeMap<u32, Shared<Option<Instant>>>,
}

#[derive(Debug)]
struct Seen {
    facts: Facts,
    began: Instant,
    /// Each with the time when it last changed.
    epoch: (u64, Instant),
    copied: (u64, Instant),
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Repeats `work` on a new thread for as long as `state` has another owner.
#[expect(clippy::disallowed_methods, reason = "periodic work")]
pub(crate) fn repeat<T: Send + Sync + 'static>(
    state: Arc<T>,
    pause: Duration,
    work: impl Fn(&T) + Send + 'static,
) -> Arc<T> {
    let weak = Arc::downgrade(&state);
    std::thread::spawn(move || {
        while weak.upgrade().map(|state| work(&state)).is_some() {
            std::thread::sleep(pause);
        }
    });
    state
}

/// A frozen host still accepts connections, so the daemon must send its banner.
fn sends_banner(address: SocketAddr) -> std::io::Result<bool> {
    let (mut stream, mut banner) = (
        TcpStream::connect_timeout(&address, limits::PROBE_TIME)?,
        [0; 6],
    );
    stream.set_read_timeout(Some(limits::PROBE_TIME))?;
    stream.read_exact(&mut banner)?;
    Ok(banner == *b"ceph v")
}

fn probe(address: SocketAddr) -> Shared<Probe> {
    repeat(
        Shared::default(),
        limits::PROBE_PAUSE,
        move |probe: &Mutex<Probe>| {
            let began = now();
            let answers = sends_banner(address).unwrap_or(false);
            // A pause of this host is not the other host's silence.
            probe.lock().record(
                answers,
                millis(began.elapsed().min(limits::PROBE_TIME) + limits::PROBE_PAUSE),
            );
        },
    )
}

/// Follows the kernel name of a disk, and keeps its device node current, which the OSD needs to start.
fn follow_device(disk: Disk) -> Shared<(Option<String>, Instant)> {
    let logged = Mutex::new(None);
    repeat(
        Arc::new(Mutex::new((None, now()))),
        limits::POLL,
        move |state| {
            let known = state.lock().0.clone();
            let found = known
                .filter(|name: &String| disks::label(name).as_ref() == Some(&disk.uuid))
                .filter(|_| disks::check_node(&disk).is_ok())
                .map_or_else(|| disks::link(&disk), Ok);
            let problem = found.clone().err();
            if std::mem::replace(&mut *logged.lock(), problem.clone()) != problem
                && let Some(problem) = problem
            {
                tracing::warn!(%problem, "osd.{} has no device", disk.number);
            }
            *state.lock() = (found.ok(), now());
        },
    )
}

/// An OSD that hangs in its start already sends its banner, so only its admin socket shows whether it works.
fn follow_activity(home: Home, number: u32) -> Shared<Option<Instant>> {
    repeat(Arc::new(Mutex::new(None)), limits::POLL / 2, move |last| {
        if daemons::is_active(&home, number) {
            *last.lock() = Some(now());
        }
    })
}

impl Watch {
    /// Starts and stops probes to match a setup.
    pub(crate) fn follow(&self, home: &Home, setup: Option<&Setup>) {
        let mut probes = self.probes.lock();
        let mut old = std::mem::take(&mut *probes);
        let Some((setup, own)) = setup.and_then(|setup| Some((setup, own(setup).ok()?))) else {
            (*self.seen.lock(), *self.statistics.lock()) = (None, None);
            return;
        };
        for host in setup.layout.members() {
            if host.monitor.is_some() {
                probes.monitors.insert(
                    host.id,
                    old.monitors
                        .remove(&host.id)
                        .unwrap_or_else(|| probe((host.address, MONITOR_PORT).into())),
                );
            }
            for disk in host.disks.iter().filter(|_| !own.disks.is_empty()) {
                probes.osds.insert(
                    disk.number,
                    old.osds
                        .remove(&disk.number)
                        .unwrap_or_else(|| probe((host.storage_address, disk.port).into())),
                );
            }
        }
        for disk in &own.disks {
            probes.devices.insert(
                disk.number,
                old.devices
                    .remove(&disk.number)
                    .unwrap_or_else(|| follow_device(disk.clone())),
            );
            probes.active.insert(
                disk.number,
                old.active
                    .remove(&disk.number)
                    .unwrap_or_else(|| follow_activity(home.clone(), disk.number)),
            );
        }
    }

    /// Queries the manager, which may hang while the monitors work.
    pub(crate) fn read_statistics(&self, admin: &Admin) {
        let is_calm = self.seen.lock().as_ref().is_some_and(|it| {
            it.epoch.1.elapsed() > limits::CALM_AFTER && it.began.elapsed() < limits::CALM_POLL
        });
        if is_calm {
            return;
        }
        let began = now();
        let statistics = Arc::new(facts::statistics(admin));
        *self.statistics.lock() = Some((statistics, began));
    }

    /// Queries the monitors.
    pub(crate) fn read_facts(&self, admin: &Admin, layout: &Layout) {
        let recent = self
            .statistics
            .lock()
            .clone()
            .filter(|(_, began)| millis(began.elapsed()) < FACTS_AGE_MAX * 2 / 3);
        let (statistics, began) = recent.unwrap_or_else(|| (Arc::default(), now()));
        if self
            .seen
            .lock()
            .as_ref()
            .is_some_and(|it| it.began == began)
        {
            return;
        }
        let Ok((mut facts, epoch, copied)) = facts::read(admin, layout, &statistics) else {
            return;
        };
        let mut seen = self.seen.lock();
        let since = |old: Option<(u64, Instant)>, value| {
            old.filter(|old| old.0 == value)
                .unwrap_or_else(|| (value, now()))
        };
        let is_copying = facts
            .data
            .as_ref()
            .is_some_and(|data| !data.receivers.is_empty());
        let copied = since(
            seen.as_ref().filter(|_| is_copying).map(|it| it.copied),
            copied,
        );
        if let Some(data) = &mut facts.data {
            data.stalled = millis(copied.1.elapsed()) > STALL;
        }
        *seen = Some(Seen {
            facts,
            began,
            epoch: since(seen.as_ref().map(|it| it.epoch), epoch),
            copied,
        });
    }

    /// The placement of the data, if the statistics have had time to follow this OSD map.
    pub(crate) fn settled(&self, map: &Value) -> Option<Data> {
        let is_settled = self.is_settled(map);
        let seen = self.seen.lock();
        let seen = seen
            .as_ref()
            .filter(|it| millis(it.began.elapsed()) < FACTS_AGE_MAX)?;

        // The map changes all the time while data moves.
        seen.facts
            .data
            .clone()
            .filter(|data| is_settled || !data.receivers.is_empty())
    }

    pub(crate) fn is_settled(&self, map: &Value) -> bool {
        self.seen.lock().as_ref().is_some_and(|seen| {
            map["epoch"] == seen.epoch.0 && seen.began >= seen.epoch.1 + limits::SETTLE_TIME
        })
    }

    fn osd(&self, number: u32) -> Probe {
        self.probes
            .lock()
            .osds
            .get(&number)
            .map(|it| *it.lock())
            .unwrap_or_default()
    }

    pub(crate) fn answers(&self, number: u32) -> bool {
        self.osd(number).answers
    }

    pub(crate) fn is_unchanged_for(&self, number: u32, time: Duration) -> bool {
        self.osd(number).millis >= millis(time)
    }

    pub(crate) fn report(&self) -> Report {
        let probes = self.probes.lock();
        let [disks, monitors] = [&probes.osds, &probes.monitors]
            .map(|all| all.iter().map(|(id, probe)| (*id, *probe.lock())).collect());
        let facts = self.seen.lock().as_ref().map(|seen| Facts {
            age: millis(seen.began.elapsed()),
            ..seen.facts.clone()
        });
        let mut report = Report {
            disks,
            monitors,
            facts,
            repairing: *self.repairing.lock(),
            ..Report::default()
        };
        for (number, last) in &probes.active {
            if last
                .lock()
                .is_none_or(|at| at.elapsed() > limits::INACTIVE_AFTER)
            {
                report.inactive.insert(*number);
            }
        }
        for (number, device) in &probes.devices {
            let (name, read) = device.lock().clone();
            report.devices.extend(name.map(|name| (*number, name)));
            // An OSD whose disk hangs still sends its banner.
            if let Some(time) = read.elapsed().checked_sub(limits::DISK_HANG) {
                report.inactive.insert(*number);
                report.disks.insert(
                    *number,
                    Probe {
                        answers: false,
                        millis: millis(time),
                    },
                );
            }
        }
        report
    }
}
