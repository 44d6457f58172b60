//! The control plane: everything that concerns more than one shard, as tokio tasks.
//!
//! A change of a unit's shared state goes: lock the unit's change lock → begin the ticket (or find it
//! cancelled) → compute the new value → write beside the device what must last → publish → barrier →
//! answer. If the process dies before the write is durable, nothing has happened; after it, the
//! change holds at the next start although nobody was answered, as with a power cut on any disk.

mod admission;
mod reset;
mod tokens;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use lun::store::Durable;
use lun::{Coordinator, Event, Failure, LogicalUnit, Overdue, Place, persist};
use rustix::process::{Resource, getrlimit};
use san_config::access::permission;
use scsi::change::Applied;
use scsi::{Attention, Change, Fault, Nexus, Response};
use tokio::sync::{OwnedMutexGuard, Semaphore, mpsc};

use crate::config::Target;
use crate::door::Door;
use crate::erasing::EraseNews;
use crate::exports::Exports;
use crate::group::barrier::Peers;
use crate::limits;
use crate::message::{ControlRequest, Farewell, Reply, ShardHandle, ShardMessage, Ticket};
use crate::notice::Notice;
use crate::registry::{Registry, SessionShared};
use crate::secrets::Renewal;
use crate::snapshot::Claims;

/// What shards and the control plane share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) exports: ArcSwap<Exports>,
    pub(crate) registry: Registry,
    /// The gateway group, if this host uses Ceph.
    pub(crate) group: ArcSwapOption<gateway::Group>,
    notices: mpsc::Sender<Notice>,
    pub(crate) notices_dropped: AtomicU64,
    /// What [`Instant`] says, in one place.
    pub(crate) clock: fn() -> Instant,
    /// How long a change waits for commands that it must outlive.
    pub(crate) drain_time: Duration,
    /// Places for logins that are being decided about.
    admissions: Arc<Semaphore>,
    /// Bounds on connections that are not sessions.
    pub(crate) door: Arc<Door>,
    /// Running snapshot operations.
    pub(crate) claims: Claims,
}

impl Shared {
    pub(crate) fn new(
        exports: Exports,
        notices: mpsc::Sender<Notice>,
        clock: fn() -> Instant,
        drain_time: Duration,
    ) -> Self {
        Self {
            exports: ArcSwap::from_pointee(exports),
            registry: Registry::default(),
            group: ArcSwapOption::empty(),
            notices,
            notices_dropped: AtomicU64::new(0),
            clock,
            drain_time,
            door: Arc::new(Door::new(getrlimit(Resource::Nofile).current)),
            claims: Claims::default(),
            admissions: Arc::new(Semaphore::new(limits::ADMISSIONS_MAX)),
        }
    }

    /// A place for a login that is to be decided about; none when there are too many.
    pub(crate) fn admission(&self) -> Option<Place> {
        Arc::clone(&self.admissions).try_acquire_owned().ok()
    }

    /// Tells the admin floor; never waits.
    pub(crate) fn tell(&self, notice: Notice) {
        if self.notices.try_send(notice).is_err() {
            lun::count(&self.notices_dropped, 1);
        }
    }
}

/// Serves the requests of the shards. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Control {
    pub(crate) shared: Arc<Shared>,
    /// Where devices get new keys from.
    pub(crate) renewal: Renewal,
    pub(crate) shards: Arc<[ShardHandle]>,
    /// Commits changes of units, with the shards as barrier participants.
    pub(crate) luns: Coordinator,
}

impl Control {
    pub(crate) fn new(shared: Arc<Shared>, renewal: Renewal, shards: Arc<[ShardHandle]>) -> Self {
        let participants = shards.iter().map(|shard| Box::new(shard.clone()) as _);
        let participants = participants.chain([Box::new(Peers(Arc::clone(&shared))) as _]);
        let observer = Arc::clone(&shared);
        let report = move |unit: &LogicalUnit, event| {
            let device = unit.name.clone();
            observer.tell(match event {
                Event::Stuck => Notice::DeviceStuck { device },
                Event::Recovered => Notice::DeviceReady { device },
            });
        };
        Self {
            luns: Coordinator::new(participants.collect(), shared.drain_time, report),
            shared,
            renewal,
            shards,
        }
    }

    /// Runs until all shards are gone. Never waits for anything but requests: each is carried out in
    /// a task of its own, and there are as many of these as there are places.
    pub(crate) async fn run(self, mut requests: mpsc::Receiver<ControlRequest>) {
        let mut looked = tokio::time::Instant::now();
        let mut next_look = looked + limits::TICK;
        loop {
            match tokio::time::timeout_at(next_look, requests.recv()).await {
                Ok(Some(request)) => {
                    let control = self.clone();
                    boxed::spawn(async move { control.serve(request).await });
                }
                Ok(None) => return,
                Err(_) => {
                    self.look();
                    let now = tokio::time::Instant::now();
                    self.age_tokens(now - looked);
                    looked = now;
                    next_look = now + limits::TICK;
                }
            }
        }
    }

    /// Finds what shards could not tell, because there was no room or because they are gone: nexuses
    /// that are gone, or have lost a LUN, and still hold something, units that have drained, units that never will, devices
    /// that do not become well by themselves.
    fn look(&self) {
        let exports = self.shared.exports.load();
        for (device, unit) in &exports.units {
            // Whoever has the lock changes something: the next look sees what comes of it.
            if unit.durable.try_lock().is_err() {
                continue;
            }
            let mut found = Vec::new();
            if unit.is_stuck() && unit.zombies() == 0 {
                found.extend(unit.place().map(|place| ControlRequest::Recovered {
                    place,
                    unit: Arc::clone(unit),
                }));
            }
            if unit.has_lost() && !unit.is_stuck() {
                found.extend(unit.place().map(|place| ControlRequest::Stuck {
                    place,
                    unit: Arc::clone(unit),
                }));
            }
            self.erase(unit);
            if unit.has_lost_writes() {
                found.extend(unit.place().map(|place| ControlRequest::Broken {
                    place,
                    unit: Arc::clone(unit),
                }));
            }
            let published = unit.published();
            let holders = published.legacy.iter().chain(published.prevented.iter());
            // Only the owner of a shared LUN releases what a nexus holds.
            let is_owner = unit.shared.is_none() || unit.disk().is_some();
            let mut holders = holders.filter(|_| is_owner).peekable();
            // Seldom is there any, and looking for the target takes a while where there are thousands of LUNs.
            let exposure = holders.peek().and_then(|_| exports.exposure(device));
            let target = exposure.map(|(target, _)| &target.name);
            for nexus in holders {
                if exposure.is_some_and(|exposure| self.reaches(exposure, nexus)) {
                    continue;
                }
                found.extend(unit.place().map(|place| ControlRequest::NexusLost {
                    place,
                    unit: Arc::clone(unit),
                    target: target.cloned().unwrap_or_default(),
                    nexus: nexus.clone(),
                }));
            }
            for request in found {
                let control = self.clone();
                boxed::spawn(async move { control.serve(request).await });
            }
        }
    }

    /// The place of a request is free again when this returns.
    async fn serve(&self, request: ControlRequest) {
        match request {
            ControlRequest::Change {
                unit,
                nexus,
                change,
                ticket,
                reply,
            } => {
                let Some((durable, _place)) = lock_for(&unit, &ticket).await else {
                    return;
                };
                let result = self.change(&unit, durable, &nexus, &change, reply).await;
                self.reply(reply, result).await;
                // After the answer: the command waits by then for what comes.
                self.erase(&unit);
            }
            ControlRequest::Record {
                place: _place,
                unit,
                nexus,
                shard,
            } => self.record(unit, nexus, shard).await,
            ControlRequest::Told {
                place: _place,
                unit,
                nexus,
            } => persist::record_notified(&unit, &nexus).await,
            ControlRequest::Broken {
                place: _place,
                unit,
            } => persist::record_failed_flush(&unit).await,
            ControlRequest::Retire {
                place: _place,
                target,
                nexus,
                done,
            } => drop(done.send(self.retire_session(&target, nexus).await)),
            ControlRequest::Reset(reset) => self.reset_all(reset).await,
            ControlRequest::Admit {
                place: _place,
                shard,
                connection,
                login,
            } => self.admit(shard, connection, &login).await,
            ControlRequest::NexusLost {
                place: _place,
                unit,
                target,
                nexus,
            } => self.nexus_lost(&unit, &target, &nexus).await,
            ControlRequest::Stuck {
                place: _place,
                unit,
            } => self.luns.mark_stuck(&unit).await,
            ControlRequest::Recovered {
                place: _place,
                unit,
            } => self.luns.recover(&unit).await,
        }
    }

    async fn change(
        &self,
        unit: &Arc<LogicalUnit>,
        durable: OwnedMutexGuard<Durable>,
        nexus: &Nexus,
        change: &Change,
        reply: Reply,
    ) -> Result<(), Response> {
        if unit.is_stuck() {
            // It would wait for the commands that the one before has waited for in vain.
            return Err(Failure::Overdue.into());
        }
        if unit.shared.is_some() && durable.store.is_none() {
            // The LUN has moved to another gateway meanwhile.
            return Err(Response::status(scsi::Status::Busy));
        }
        let needs_device = !matches!(change, Change::Prevent { .. });
        let moves_medium = matches!(change, Change::LoadEject { .. });
        let stuck = unit.published().medium == scsi::Medium::Stuck;
        if needs_device && durable.store.is_none() || moves_medium && stuck {
            // Reservations are those of whoever has the device; they are read when it is opened.
            // Nor has it a medium to take out or load: only opening it makes it ready.
            return Err(Response::fault(Fault::NotReady, true));
        }
        if let Change::Token(rod) = change {
            tokens::seal(unit, rod)?;
        }
        let applied = match change {
            Change::Reservation(out) => {
                let exports = self.shared.exports.load();
                let target = exports.exposure(&unit.name).map(|(target, _)| &target.name);
                let isids = |initiator: &str| {
                    target.map_or_else(Vec::new, |it| self.shared.registry.isids(it, initiator))
                };
                let out = Change::Reservation(out.clone().with_known_ports(isids));
                scsi::change::apply(&unit.published(), nexus, &out)?
            }
            _ => scsi::change::apply(&unit.published(), nexus, change)?,
        };
        if let Change::Erase(order) = change {
            self.check_erase(unit, &order.method)?;
        }
        self.note(unit, nexus, &applied);
        let mut done = self.luns.commit(unit, durable, applied, Some(reply)).await;
        if matches!((&done, change), (Err(Failure::Overdue), Change::Erase(_))) {
            // It is written down, and begins once the disk answers: who heard of a failure would count on data that go.
            done = Ok(());
        }
        if let (Ok(()), Change::Erase(order)) = (&done, change) {
            let how = lun::status::erase_method(&order.method);
            let initiator = nexus.initiator.to_string();
            self.shared.tell(Notice::Erase {
                device: unit.name.clone(),
                news: EraseNews::Begun { how, initiator },
            });
        }
        done.map_err(Response::from)
    }

    async fn record(&self, unit: Arc<LogicalUnit>, nexus: Nexus, shard: usize) {
        let result = persist::record_writer(&unit, &nexus).await;
        let done = ShardMessage::Recorded {
            unit,
            nexus,
            result,
        };
        self.send(shard, done).await;
    }

    /// Whether a nexus has a session with a target, and this LUN of it in its map.
    fn reaches(&self, (target, number): (&Target, u16), nexus: &Nexus) -> bool {
        let session = self.shared.registry.session_of(&target.name, nexus);
        if session.as_ref().is_some_and(|session| session.is_proxy()) {
            return true;
        }
        let allowed = session
            .as_ref()
            .and_then(|it| permission(target, it.origin()));
        allowed.is_some_and(|allowed| allowed.shows(number))
    }

    /// What a nexus held by RESERVE(6) or PREVENT goes where it has no session any more, or not this unit in its map. One
    /// that has come back keeps it: perhaps it has reserved anew.
    async fn nexus_lost(&self, unit: &Arc<LogicalUnit>, target: &str, nexus: &Nexus) {
        if unit.shared.is_some() {
            // A session on another gateway outlives its proxy session.
            let is_elsewhere = self
                .peer_sessions(target)
                .await
                .is_none_or(|all| all.contains(nexus));
            if is_elsewhere || unit.disk().is_none() {
                return;
            }
        }
        let durable = Arc::clone(&unit.durable).lock_owned().await;
        let is_there = {
            let exports = self.shared.exports.load();
            let exposure = exports.exposure(&unit.name);
            let exposure = exposure.filter(|(now, _)| now.name == target);
            exposure.is_some_and(|exposure| self.reaches(exposure, nexus))
        };
        if is_there {
            return;
        }
        let lost = scsi::change::nexus_lost(&unit.published(), nexus);
        if let Some(applied) = lost {
            // The nexus is gone; there is nobody to tell about a failure.
            let _ = self.luns.commit(unit, durable, applied, None).await;
        }
    }

    fn note(&self, unit: &LogicalUnit, nexus: &Nexus, applied: &Applied) {
        let preempted = applied.attentions.iter().any(|(_, attention)| {
            matches!(
                attention,
                Attention::ReservationsPreempted | Attention::RegistrationsPreempted
            )
        });
        if preempted {
            self.shared.tell(Notice::ReservationPreempted {
                device: unit.name.clone(),
                initiator: nexus.initiator.to_string(),
            });
        }
    }

    /// `false`: the shard is gone.
    pub(crate) async fn send(&self, shard: usize, message: ShardMessage) -> bool {
        match self.shards.get(shard) {
            Some(shard) => shard.send(message).await,
            None => false,
        }
    }

    async fn reply(&self, to: Reply, result: Result<(), Response>) {
        self.send(
            to.shard,
            ShardMessage::Changed {
                key: to.key,
                result,
            },
        )
        .await;
    }

    /// Ends a session in peace, and waits until its last command has ended.
    pub(crate) async fn see_off(
        &self,
        session: &SessionShared,
        farewell: Farewell,
    ) -> Result<(), Overdue> {
        let (tsih, bound) = (session.tsih, farewell.within + self.shared.drain_time);
        let ended = self.shared.registry.ended(tsih);
        let message = ShardMessage::SeeOff { tsih, farewell };
        self.send(session.shard, message).await;
        tokio::time::timeout(bound, ended)
            .await
            .map(|_| ())
            .map_err(|_| Overdue)
    }
}

/// The unit's lock for a request whose turn has come; `None` when it was cancelled meanwhile.
async fn lock_for(
    unit: &LogicalUnit,
    ticket: &Ticket,
) -> Option<(OwnedMutexGuard<Durable>, Place)> {
    tokio::select! {
        durable = Arc::clone(&unit.durable).lock_owned() => Some((durable, ticket.begin()?)),
        () = ticket.cancelled() => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Backing, Config, Device};
    use crate::service::ServiceError::Stuck;
    use crate::{Options, Secrets, Service};

    async fn start(directory: &std::path::Path, config: &Config) -> Service {
        let soon = Duration::from_millis(300);
        let options = Options {
            shards: 1,
            drain_time: soon,
            flush_time: soon,
            ..Options::new(directory)
        };
        let (sender, _notices) = mpsc::channel(100);
        let started = Service::start(options, config.clone(), Secrets::new(), sender);
        started.await.unwrap()
    }

    fn served() -> Config {
        let (size, block_size) = (1 << 20, 512);
        let device = Device::new("a", Backing::Ram { size, block_size });
        Config {
            devices: vec![device],
            ..Config::default()
        }
    }

    fn nexus(number: u8) -> Nexus {
        let name = format!("iqn.2026-11.test:{number}");
        Nexus::new(name, [0x80, 0, 0, 0, 0, number], 1)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn what_the_admin_floor_has_no_room_for_is_counted() {
        let directory = tempfile::tempdir().unwrap();
        let (sender, mut notices) = mpsc::channel(1);
        let options = Options::new(directory.path());
        let started = Service::start(options, Config::default(), Secrets::new(), sender);
        let service = started.await.unwrap();
        let server = "192.0.2.1:3205".parse().unwrap();
        for _ in 0..3 {
            let notice = Notice::IsnsRegistered { server };
            service.inner.control.shared.tell(notice);
        }
        assert_eq!(service.status().notices_dropped, 2);
        assert!(notices.recv().await.is_some());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn more_shards_than_there_may_be_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            shards: limits::SHARDS_MAX + 1,
            ..Options::new(directory.path())
        };
        let (sender, _notices) = mpsc::channel(1);
        let started = Service::start(options, Config::default(), Secrets::new(), sender);
        let refused = started.await.unwrap_err().to_string();
        assert!(refused.contains("65 shards"), "{refused}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn logins_that_are_decided_about_are_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let service = start(directory.path(), &served()).await;
        let shared = &service.inner.control.shared;
        let mut places: Vec<Place> = std::iter::from_fn(|| shared.admission()).collect();
        assert_eq!(places.len(), limits::ADMISSIONS_MAX);
        places.pop();
        assert!(shared.admission().is_some());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn who_comes_late_does_not_write_the_document_of_a_successor() {
        let directory = tempfile::tempdir().unwrap();
        let config = served();
        let service = start(directory.path(), &config).await;
        let apply = |config: &Config| service.apply(config.clone(), Secrets::new());
        let old = service.unit("a").unwrap();
        let mut durable = old.durable.lock().await;
        let path = durable.path.clone();
        durable
            .state
            .wrote(&nexus(1).to_string(), "an earlier boot");
        assert!(durable.state.settle("this boot"));
        drop(durable);
        apply(&Config::default()).await.unwrap();
        apply(&config).await.unwrap();
        let new = service.unit("a").unwrap();
        assert!(!Arc::ptr_eq(&old, &new));
        persist::record_writer(&new, &nexus(2)).await.unwrap();
        let document = std::fs::read(&path).unwrap();
        persist::record_notified(&old, &nexus(1)).await;
        assert!(persist::record_writer(&old, &nexus(3)).await.is_err());
        let durable = Arc::clone(&old.durable).lock_owned().await;
        let beside = durable.state.clone();
        let late = persist::save(durable, beside).await;
        assert!(
            matches!(late, Err(lun::store::StoreError::Closed)),
            "{late:?}"
        );
        assert_eq!(std::fs::read(&path).unwrap(), document);
        // The successor's own notes are written.
        persist::record_writer(&new, &nexus(3)).await.unwrap();
        assert_ne!(std::fs::read(&path).unwrap(), document);
        service.shutdown().await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_document_whose_last_write_is_overdue_is_closed_after_it() {
        let directory = tempfile::tempdir().unwrap();
        let service = start(directory.path(), &served()).await;
        let unit = service.unit("a").unwrap();
        let writing = Arc::clone(&unit.durable).lock_owned().await;
        let overdue = service.apply(Config::default(), Secrets::new()).await;
        assert!(matches!(overdue, Err(Stuck { .. })), "{overdue:?}");
        assert!(
            unit.disk().is_some(),
            "let go before its document is closed"
        );
        drop(writing);
        assert!(unit.durable.lock().await.store.is_none());
        assert!(unit.disk().is_none());
        service.shutdown().await.unwrap();
    }
}
