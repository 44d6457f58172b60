//! A model of the disk witness's LUN, with its reservations and the initiator's sessions.
//!
//! The path of a node to the array is its wire to the last host. The check is that no attachment writes after a later one has
//! opened the store (`WRITER`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consensus::{Identity, Memory, StartError, Store};
use disk_witness::{Error, Heartbeat, Lun, Pending};
use parking_lot::Mutex;
use scsi::client::Registrant;
use scsi::reservation::Key;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::chance::Who;
use super::machine::CONSENSUS;
use super::{Flaw, Site, now};

/// The initiator fails a command that has had no path for this long.
const NO_PATH_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a command without a path looks for one.
const RETRY: Duration = Duration::from_millis(50);
/// The longest time of an occasional slow write, in milliseconds.
const SLOW_WRITE_MAX: u64 = 3000;
/// The longest time to open the store, in milliseconds.
const OPEN_TIME_MAX: u64 = 150;

/// A safety rule of the disk witness that is left out.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WitnessFlaw {
    /// A claim leaves the other keys registered.
    PreemptsNobody,
    /// A preemption does not abort the victim's writes.
    AbortsNothing,
    /// A claim takes no reservation.
    ReservesNothing,
    /// The store is read before the claim.
    OpensEarly,
    /// Messages do not wait for a heartbeat.
    NoGate,
    /// Messages wait for a heartbeat that may have begun before them.
    EarlierHeartbeat,
    /// A holder registers again after a reservation conflict.
    RegistersAgain,
    /// A holder continues after a login that finds its registration missing.
    IgnoresLostRegistration,
    /// A holder unregisters when it ends.
    Releases,
}

#[derive(Debug, Default)]
pub(super) struct Array(Mutex<Unit>);

#[derive(Debug, Default)]
struct Unit {
    is_down: bool,
    restarts: u64,
    /// By host.
    keys: BTreeMap<usize, Key>,
    holder: Option<usize>,
    /// How often the array has aborted the commands of each host.
    aborts: BTreeMap<usize, u64>,
    heartbeat: Option<Heartbeat>,
    store: Memory,
    /// Counts the openings of the store.
    starts: u64,
    /// The host that opened it last.
    opener: Option<usize>,
    /// Added to each opening of the store.
    open_delay: Duration,
}

impl Array {
    pub(super) fn start(&self) {
        self.0.lock().is_down = false;
    }

    pub(super) fn delay_opening(&self, delay: Duration) {
        self.0.lock().open_delay = delay;
    }

    pub(super) fn starts(&self) -> u64 {
        self.0.lock().starts
    }

    /// Takes a snapshot. The result rolls the LUN back to it.
    pub(super) fn snapshot(&self) -> impl FnOnce() {
        let unit = self.0.lock();
        let content = (unit.heartbeat, unit.store.copy());
        drop(unit);
        move || {
            let unit = &mut *self.0.lock();
            (unit.heartbeat, unit.store) = content;
        }
    }
}

impl Site {
    pub(super) fn is_array(&self, host: usize) -> bool {
        self.plan.disk_witness && host == self.plan.nodes
    }

    pub(super) fn stop_array(&self) {
        let mut unit = self.array.0.lock();
        unit.is_down = true;
        unit.restarts += 1;
        self.interrupt_store(&unit);
        if !self.plan.persists {
            unit.keys.clear();
            unit.holder = None;
        }
    }

    /// Fails the store that is open. Any of its unsynchronized sectors may be lost.
    fn interrupt_store(&self, unit: &Unit) {
        let who = Who::Array(self.plan.nodes);
        unit.store.cut(|| self.chance.one_in(who, 2));
    }
}

/// A node's attachment.
#[derive(Clone)]
pub(super) struct Attachment {
    site: Arc<Site>,
    host: usize,
    session: Arc<Mutex<Session>>,
}

#[derive(Default)]
struct Session {
    is_dead: bool,
    key: Option<Key>,
    /// The array's restarts at the last login.
    restarts: u64,
    /// The number of this attachment's opening of the store.
    start: Option<u64>,
    /// For [`WitnessFlaw::OpensEarly`].
    cache: Option<Memory>,
    /// The heartbeat that a flaw has not waited for.
    unawaited: Option<JoinHandle<Result<(), Error>>>,
}

fn failed(what: &str) -> Error {
    Error::Lun(what.to_owned())
}

impl Attachment {
    pub(super) async fn open(site: Arc<Site>, host: usize) -> Result<Arc<dyn Lun>, Error> {
        let session = Arc::default();
        let attachment = Self {
            site,
            host,
            session,
        };
        let login = attachment.command(|unit, session| {
            // The login reinstates this host's session.
            *unit.aborts.entry(host).or_default() += 1;
            session.cache = attachment
                .has(WitnessFlaw::OpensEarly)
                .then(|| unit.store.copy());
            Ok(())
        });
        login.await?;
        Ok(Arc::new(attachment))
    }

    fn has(&self, flaw: WitnessFlaw) -> bool {
        self.site.plan.flaw == Some(Flaw::Witness(flaw))
    }

    fn random(&self, most: u64) -> u64 {
        self.site.chance.within(Who::Array(self.host), most)
    }

    /// Carries a command or a response.
    async fn travel(&self) -> Result<(), Error> {
        let (site, end) = (&self.site, now() + NO_PATH_TIMEOUT);
        sleep(Duration::from_micros(100 + self.random(2000))).await;
        while !site.wires.joins(self.host, site.plan.nodes) || site.array.0.lock().is_down {
            if now() > end {
                return Err(failed("no path"));
            }
            sleep(RETRY).await;
        }
        Ok(())
    }

    /// Runs `work` on the array, if the attachment is still usable.
    fn execute<T>(
        &self,
        work: impl FnOnce(&mut Unit, &mut Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (unit, session) = (&mut *self.site.array.0.lock(), &mut *self.session.lock());
        if std::mem::replace(&mut session.restarts, unit.restarts) != unit.restarts {
            let is_missing = session.key.is_some() && !self.is_registered(unit, session);
            session.is_dead |= is_missing && !self.has(WitnessFlaw::IgnoresLostRegistration);
        }
        if session.is_dead {
            return Err(failed("fenced"));
        }
        let result = work(unit, session);
        session.is_dead = result.is_err();
        result
    }

    async fn command<T>(
        &self,
        work: impl FnOnce(&mut Unit, &mut Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.travel().await?;
        let result = self.execute(work);
        self.travel().await?;
        result
    }

    fn is_registered(&self, unit: &Unit, session: &Session) -> bool {
        session.key.is_some() && unit.keys.get(&self.host) == session.key.as_ref()
    }

    fn check_registration(&self, unit: &Unit, session: &Session) -> Result<(), Error> {
        let is_registered = self.is_registered(unit, session);
        is_registered
            .then_some(())
            .ok_or_else(|| failed("conflict"))
    }

    fn check_write(&self, unit: &mut Unit, session: &Session) -> Result<(), Error> {
        if self.has(WitnessFlaw::RegistersAgain) {
            unit.keys.extend(session.key.map(|key| (self.host, key)));
        }
        match unit.holder.is_none() || self.has(WitnessFlaw::ReservesNothing) {
            true => Ok(()),
            false => self.check_registration(unit, session),
        }
    }

    /// The array checks the reservation when a write arrives, and stores the data later.
    async fn write(self, heartbeat: Heartbeat) -> Result<(), Error> {
        let (site, host) = (&self.site, self.host);
        let era = |unit: &Unit| (unit.restarts, unit.aborts.get(&host).copied());
        loop {
            self.travel().await?;
            let admitted = self.execute(|unit, session| {
                self.check_write(unit, session)?;
                Ok(era(unit))
            })?;
            if site.fails_one_in(Who::Array(host), 200) {
                sleep(Duration::from_millis(self.random(SLOW_WRITE_MAX))).await;
            }
            let mut unit = site.array.0.lock();
            if era(&unit) == admitted {
                unit.heartbeat = Some(heartbeat);
                if self.session.lock().start.is_some_and(|it| it < unit.starts) {
                    site.report(format!("WRITER: former holder {host} wrote to the witness"));
                }
                return Ok(());
            }
        }
    }

    async fn write_and_respond(self, heartbeat: Heartbeat) -> Result<(), Error> {
        let result = self.clone().write(heartbeat).await;
        self.travel().await.and(result)
    }
}

impl Lun for Attachment {
    fn registrants(&self) -> Pending<'_, Vec<Registrant>> {
        Box::pin(self.command(|unit, _| {
            let is_shown =
                |host: usize| host == self.host || !self.has(WitnessFlaw::PreemptsNobody);
            let shown = unit.keys.iter().filter(|(host, _)| is_shown(**host));
            let registrants = shown.map(|(host, key)| Registrant {
                key: *key,
                port: None,
                target_port: None,
                holds: (unit.holder == Some(*host)).then_some(attach::owner::KIND),
            });
            Ok(registrants.collect())
        }))
    }

    fn register(&self, key: Key) -> Pending<'_, ()> {
        Box::pin(self.command(move |unit, session| {
            session.key = Some(key);
            unit.keys.insert(self.host, key);
            Ok(())
        }))
    }

    fn preempt(&self, _: Key, victim: Key) -> Pending<'_, ()> {
        Box::pin(self.command(move |unit, session| {
            self.check_registration(unit, session)?;
            let found = unit.keys.iter().find(|(_, key)| **key == victim);
            let host = *found.ok_or_else(|| failed("conflict"))?.0;
            unit.keys.remove(&host);
            if unit.holder == Some(host) {
                unit.holder = Some(self.host);
            }
            if unit.opener == Some(host) {
                self.site.interrupt_store(unit);
            }
            *unit.aborts.entry(host).or_default() +=
                u64::from(!self.has(WitnessFlaw::AbortsNothing));
            Ok(())
        }))
    }

    fn reserve(&self, _: Key) -> Pending<'_, ()> {
        Box::pin(self.command(|unit, session| {
            self.check_registration(unit, session)?;
            let is_taken = unit.holder.is_some_and(|holder| holder != self.host);
            if is_taken && !self.has(WitnessFlaw::PreemptsNobody) {
                return Err(failed("conflict"));
            }
            unit.holder = Some(self.host);
            Ok(())
        }))
    }

    fn read_heartbeat(&self) -> Pending<'_, Option<Heartbeat>> {
        Box::pin(self.command(|unit, _| Ok(unit.heartbeat)))
    }

    fn write_heartbeat(&self, heartbeat: Heartbeat) -> Pending<'_, ()> {
        Box::pin(async move {
            // The write continues if its host freezes or dies.
            let mut write = Some(tokio::spawn(self.clone().write_and_respond(heartbeat)));
            if self.has(WitnessFlaw::NoGate) || self.has(WitnessFlaw::EarlierHeartbeat) {
                std::mem::swap(&mut self.session.lock().unawaited, &mut write);
                write.take_if(|write| self.has(WitnessFlaw::NoGate) && !write.is_finished());
            }
            match write {
                Some(write) => write.await.unwrap_or_else(|_| Err(failed("canceled"))),
                None => Ok(()),
            }
        })
    }

    fn open_store(&self) -> Pending<'_, Store> {
        Box::pin(async {
            let delay = self.site.array.0.lock().open_delay;
            sleep(delay + Duration::from_millis(self.random(OPEN_TIME_MAX))).await;
            let open = self.command(|unit, session| {
                self.check_write(unit, session)?;
                self.site.interrupt_store(unit);
                if let Some(cache) = session.cache.take() {
                    unit.store = cache;
                }
                unit.starts += 1;
                (session.start, unit.opener) = (Some(unit.starts), Some(self.host));
                let identity = Identity {
                    cluster: CONSENSUS,
                    voter: self.site.machines[self.site.plan.nodes].voter,
                };
                Ok(Store::in_memory(&unit.store, identity).map_err(StartError::Store)?)
            });
            let store = open.await?;
            let host = self.host;
            self.site
                .trace(|| format!("host {host} starts the witness"));
            Ok(store)
        })
    }

    fn close(&self) {
        let (unit, session) = (&mut *self.site.array.0.lock(), &mut *self.session.lock());
        session.is_dead = true;
        if session.start == Some(unit.starts) {
            self.site.interrupt_store(unit);
        }
        if self.has(WitnessFlaw::Releases) && self.is_registered(unit, session) {
            unit.keys.remove(&self.host);
            unit.holder.take_if(|holder| *holder == self.host);
        }
    }
}
