//! Asks the networks of this host who has segments, and answers who asks (MS-PCCRD 3).
//!
//! # Who goes first
//!
//! Machines that begin with the same content at the same moment all ask, and nobody has it. Each hears the others'
//! questions, for they go to the whole network. The one whose question has the lowest identifier fetches from the
//! content server, and from then on answers as if it had the content already. The others ask again, find it, and wait
//! for each block that it gets. So many cold clients fetch a content about once, with nothing but the published
//! messages; and should the first one fall silent, the next question finds another.

mod ways;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use boxed::JoinSet;
use ipnet::IpNet;
use parking_lot::{Mutex, RwLock};
use peerdist::SegmentId;
use peerdist::discovery::{self, Datagram, Form, Found, Held, Probe, ProbeMatch};
use peerdist::limits::DATAGRAM_BYTES_MAX;
use socket2::Domain;
use tokio::net::UdpSocket;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use self::ways::{Ears, Way, ear, tend};
use crate::flights::{Flights, Intent};
use crate::limits;
use crate::store::{Clock, Store};

/// What is needed to ask and to answer.
#[derive(Clone)]
pub(crate) struct Parts {
    pub(crate) store: Store,
    pub(crate) flights: Flights,
    /// Where this host answers for blocks.
    pub(crate) port: u16,
    /// Names of interfaces; none: all that are networks.
    pub(crate) interfaces: Vec<String>,
    pub(crate) clock: Clock,
}

/// What was heard, each within its bound.
#[derive(Default)]
struct Heard {
    /// Who else asks for a segment.
    rivals: HashMap<SegmentId, Rival>,
    /// Questions that were answered.
    answered: HashMap<String, Instant>,
    /// Questions of this host that it has heard itself: all that came before them was heard, too.
    echoed: HashMap<String, Instant>,
    /// Who waits for answers to a question.
    waiting: HashMap<String, mpsc::Sender<Found>>,
    /// How many answered when this host looked for a segment, how many of them had all of it, and when that was.
    quorum: HashMap<SegmentId, (u32, u32, Instant)>,
    /// Questions that were answered in this second, by host, and all of them.
    counts: HashMap<IpAddr, u32>,
    counted: u32,
    second: Option<Instant>,
    /// When each machine was last heard of.
    machines: HashMap<IpAddr, Instant>,
}

/// Questions of others for one segment.
#[derive(Debug)]
struct Rival {
    /// When the first one came.
    first: Instant,
    /// The lowest one of the last moment, and when that came.
    lowest: (String, Instant),
}

impl Rival {
    /// Whether who asks goes for the segment before this host does, whose question is another.
    fn goes_before(&self, id: &str, asked: Instant, round: Round) -> bool {
        let (lowest, at) = &self.lowest;
        // Who asked long before has it, and may have no time to say so: it is asked again.
        let decided = self.first + limits::PROBE_TIME < asked;
        // Both heard each other's question: the lower one goes.
        let at_once = *at + limits::PROBE_TIME >= asked;
        (round == Round::Early && decided) || (at_once && lowest.as_str() < id)
    }
}

impl Heard {
    /// Forgets what counts no more, and questions whose program has gone before their answers came.
    fn tidy(&mut self) {
        let recent = |since: &Instant| since.elapsed() < limits::HEARD_TIME;
        self.machines.retain(|_, since| recent(since));
        self.quorum.retain(|_, (.., since)| recent(since));
        self.waiting.retain(|_, answers| !answers.is_closed());
        let waiting = &self.waiting;
        self.echoed
            .retain(|question, _| waiting.contains_key(question));
    }
}

/// Looks for segments in the network, and answers others. Its tasks end with the last clone.
#[derive(Clone)]
pub(crate) struct Discovery {
    inner: Arc<Inner>,
    _thread: Arc<Thread>,
}

/// A thread for questions alone: a machine that gives blocks to many at once still answers in time. Otherwise it
/// would be taken for one that has nothing.
struct Thread(Option<Runtime>);

impl Drop for Thread {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

struct Inner {
    parts: Parts,
    ways: RwLock<Vec<Arc<Way>>>,
    heard: Mutex<Heard>,
    sent: AtomicU64,
    quiet: AtomicBool,
    /// This host hears its own questions.
    echoes: AtomicBool,
    began: u64,
    endpoint: String,
}

impl std::fmt::Debug for Discovery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Discovery")
            .field(&self.inner.ways.read())
            .finish()
    }
}

/// What came of looking for the same segments before.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Round {
    /// Nobody has answered yet; who asked before may have no time to.
    Early,
    /// Nobody has answered for long.
    Late,
    /// Those who were found do not have all that is needed; others may.
    Unsatisfied,
    /// Nobody has it, whatever they say.
    InVain,
}

/// What came of looking for segments.
#[derive(Debug, Default)]
pub(crate) struct Looked {
    /// What this host goes for itself.
    pub(crate) intent: Option<Intent>,
    /// How many segments were asked for.
    pub(crate) asked: usize,
    /// Who has which of them.
    pub(crate) found: Vec<(SocketAddr, Vec<Held>)>,
    /// Somebody else goes to the content server for them now.
    pub(crate) deferred: bool,
}

impl Discovery {
    /// Begins to listen.
    ///
    /// # Errors
    /// The port of discovery cannot be had, or no thread.
    pub(crate) fn start(parts: Parts) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("discovery")
            .enable_all()
            .build()?;
        let thread = Thread(Some(runtime));
        let inside = thread.0.as_ref().map(Runtime::enter);
        let v4 = Arc::new(ear(Domain::IPV4)?);
        // A host may have no IPv6 at all.
        let v6 = ear(Domain::IPV6)
            .inspect_err(|error| tracing::debug!(%error, "IPv6 is unavailable for peer discovery"));
        let ears = Ears {
            v4,
            v6: v6.ok().map(Arc::new),
        };
        let inner = Arc::new(Inner::new(parts));
        boxed::spawn(tend(Arc::clone(&inner), ears.clone()));
        for ear in std::iter::once(ears.v4).chain(ears.v6) {
            let inner = Arc::clone(&inner);
            boxed::spawn(async move { inner.listen(&ear).await });
        }
        drop(inside);
        Ok(Self {
            inner,
            _thread: Arc::new(thread),
        })
    }

    /// Answers nobody while this is so, and goes on asking.
    pub(crate) fn be_quiet(&self, quiet: bool) {
        self.inner.quiet.store(quiet, Ordering::Relaxed);
    }

    /// Machines that were heard of within the last hour, in the network with most of them: a machine has an address in
    /// each.
    pub(crate) fn machines(&self) -> u32 {
        let ways = self.inner.ways.read().clone();
        let heard = self.inner.heard.lock();
        let within = |way: &Arc<Way>| {
            let inside = |from: &&IpAddr| way.network.contains(&from.to_canonical());
            heard.machines.keys().filter(inside).count()
        };
        let machines = ways.iter().map(within).max().unwrap_or_default();
        u32::try_from(machines).unwrap_or(u32::MAX)
    }

    /// Asks who has any of some segments of one content, and finds out who goes for them where nobody has.
    ///
    /// A few of them are asked for ([`sample`]): who has those has the others, too, or will say so when it is asked for
    /// them. A question fits into a packet, and costs the others little.
    pub(crate) async fn look(&self, form: Form, segments: &[SegmentId], round: Round) -> Looked {
        let probe = Probe {
            message_id: message_id(),
            form,
            segments: sample(segments),
        };
        self.inner.let_go_first(&probe.segments).await;
        let (sender, mut answers) = mpsc::channel(limits::ANSWERS_MAX);
        let mut looked = Looked {
            asked: probe.segments.len(),
            ..Looked::default()
        };
        let asked = Instant::now();
        self.inner.await_answers(&probe, sender);
        self.inner.shout(&probe.to_xml()).await;
        let mut until = asked + limits::PROBE_TIME;
        loop {
            if Instant::now() >= until {
                // What has come counts, and no more: somebody may answer without end.
                answers.close();
            }
            let found = match timeout_at(until, answers.recv()).await {
                Ok(Some(found)) => found,
                Ok(None) => break,
                // A machine with too much to do hears late: it is not alone because it has heard nobody yet.
                Err(_) => match self.inner.later(&probe, asked) {
                    Some(later) if later > until && looked.found.is_empty() => {
                        until = later;
                        continue;
                    }
                    _ => break,
                },
            };
            let held = probe.held(&found);
            let Some(at) = found.addresses.first().copied() else {
                continue;
            };
            if held.len() == probe.segments.len() && matches!(round, Round::Early | Round::Late) {
                // Others may have it, too, and share the work; nobody waits long for them.
                until = until.min(Instant::now() + limits::BACKOFF_MAX / 2);
            }
            if !held.is_empty() && looked.found.len() < limits::ANSWERS_MAX {
                looked.found.push((at, held));
            }
        }
        // Those with the most, however fast others were; of equals those that were first.
        let has = |held: &Vec<Held>| held.iter().filter(|held| held.complete).count();
        looked
            .found
            .sort_by_key(|(_, held)| Reverse((has(held), held.len())));
        looked.found.truncate(limits::PEERS_MAX);
        self.inner
            .concluded(&probe, segments, &mut looked, asked, round);
        looked
    }
}

/// The segments that stand for all of them in a question: those with the lowest identifiers, so that others who want
/// nearly the same ask for the same.
fn sample(segments: &[SegmentId]) -> Vec<SegmentId> {
    let mut sample = segments.to_vec();
    sample.sort_unstable_by(|one, other| one.as_slice().cmp(other.as_slice()));
    // Those that are alike, as of zeros, have the same one.
    sample.dedup();
    sample.truncate(limits::SEGMENTS_ASKED);
    sample
}

impl Inner {
    fn new(parts: Parts) -> Self {
        Self {
            began: (parts.clock)() / 1000,
            parts,
            ways: RwLock::default(),
            heard: Mutex::default(),
            sent: AtomicU64::new(0),
            quiet: AtomicBool::new(false),
            echoes: AtomicBool::new(false),
            endpoint: message_id(),
        }
    }

    /// Waits until who asked for the same before has had his answers.
    async fn let_go_first(&self, segments: &[SegmentId]) {
        let over = {
            let heard = self.heard.lock();
            let rivals = segments
                .iter()
                .filter_map(|segment| heard.rivals.get(segment));
            rivals
                .map(|rival| rival.lowest.1 + limits::PROBE_TIME + limits::BACKOFF_MAX)
                .max()
        };
        if let Some(over) = over {
            sleep_until(over.min(Instant::now() + 2 * limits::PROBE_TIME)).await;
        }
    }

    fn await_answers(&self, probe: &Probe, sender: mpsc::Sender<Found>) {
        let mut heard = self.heard.lock();
        heard.waiting.insert(probe.message_id.clone(), sender);
    }

    /// Until when answers are waited for by what this host has heard of itself; up to a bound.
    fn later(&self, probe: &Probe, asked: Instant) -> Option<Instant> {
        if !self.echoes.load(Ordering::Relaxed) {
            return None;
        }
        let echoed = self.heard.lock().echoed.get(&probe.message_id).copied();
        let later = match echoed {
            Some(echoed) => echoed + limits::PROBE_TIME,
            None => Instant::now() + limits::BACKOFF_MAX,
        };
        Some(later.min(asked + limits::ECHO_TIME_MAX))
    }

    /// Notes what came of a question, and who goes for what nobody has.
    fn concluded(
        &self,
        probe: &Probe,
        segments: &[SegmentId],
        looked: &mut Looked,
        asked: Instant,
        round: Round,
    ) {
        let mut heard = self.heard.lock();
        heard.waiting.remove(&probe.message_id);
        heard.echoed.remove(&probe.message_id);
        // Of those that were asked for, what others have or go for.
        let mut others = Vec::new();
        for segment in &probe.segments {
            let held = looked.found.iter().flat_map(|(_, held)| held);
            let held: Vec<_> = held.filter(|held| held.segment == *segment).collect();
            // Who has only a part of it may lack the very block that is wanted.
            let satisfies = |held: &&Held| match round {
                Round::Early | Round::Late => true,
                Round::Unsatisfied => held.complete,
                Round::InVain => false,
            };
            if !held.iter().any(satisfies) {
                let rival = heard.rivals.get(segment);
                let deferred =
                    rival.is_some_and(|rival| rival.goes_before(&probe.message_id, asked, round));
                looked.deferred |= deferred;
                if deferred {
                    others.push(*segment);
                }
            } else {
                others.push(*segment);
            }
            if held.is_empty() {
                continue;
            }
            let complete = held.iter().filter(|held| held.complete).count();
            let [answers, complete] =
                [held.len(), complete].map(|count| count.try_into().unwrap_or(u32::MAX));
            if heard.quorum.len() < limits::HEARD_MAX {
                let quorum = (answers, complete, Instant::now());
                heard.quorum.insert(*segment, quorum);
            }
        }
        tracing::debug!(
            found = looked.found.len(),
            deferred = looked.deferred,
            others = others.len(),
            took = ?asked.elapsed(),
            id = probe.message_id,
            ?round,
            "segment discovery finished"
        );
        if others.len() < probe.segments.len() {
            let ours = segments.iter().filter(|segment| !others.contains(segment));
            let ours: Vec<SegmentId> = ours.copied().collect();
            // Under the same lock: there is no moment in which others could think that nobody goes.
            looked.intent = Some(self.parts.flights.intend(&ours));
        }
    }

    /// Sends a question to all networks.
    async fn shout(&self, text: &str) {
        self.sent.fetch_add(1, Ordering::Relaxed);
        let ways = self.ways.read().clone();
        let mut left = false;
        for way in ways {
            let (v4, v6) = discovery::GROUPS;
            let group = match way.network {
                IpNet::V4(_) => SocketAddr::from((v4, discovery::PORT)),
                IpNet::V6(_) => {
                    std::net::SocketAddrV6::new(v6, discovery::PORT, 0, way.index).into()
                }
            };
            match way.socket.send_to(text.as_bytes(), group).await {
                Ok(_) => left = true,
                Err(error) => {
                    tracing::debug!(%error, network = %way.network, "cannot send a discovery probe");
                }
            }
        }
        if !left {
            // Nor is it heard here, and nobody waits for that.
            self.echoes.store(false, Ordering::Relaxed);
        }
    }

    fn way_to(&self, address: IpAddr) -> Option<Arc<Way>> {
        let address = address.to_canonical();
        let ways = self.ways.read();
        ways.iter()
            .find(|way| way.network.contains(&address))
            .cloned()
    }

    /// Hears questions of others.
    async fn listen(self: Arc<Self>, ear: &UdpSocket) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        let mut answering = JoinSet::new();
        loop {
            let received = ear.recv_from(&mut buffer).await;
            while answering.try_join_next().is_some() {}
            let Ok((bytes, from)) = received else {
                sleep(limits::DESCRIPTORS_PAUSE).await;
                continue;
            };
            // What comes from another network is none of ours, whatever it says.
            let Some(way) = self.way_to(from.ip()) else {
                continue;
            };
            let Ok(Datagram::Probe(probe)) = discovery::parse(&buffer[..bytes]) else {
                continue;
            };
            if self.take_note(&probe, from.ip()) && !self.quiet.load(Ordering::Relaxed) {
                let inner = Arc::clone(&self);
                answering.spawn(async move { inner.answer(probe, &way, from).await });
            }
        }
    }

    /// Remembers a question; whether it is to be answered.
    fn take_note(&self, probe: &Probe, from: IpAddr) -> bool {
        let mut heard = self.heard.lock();
        let now = Instant::now();
        if heard.waiting.contains_key(&probe.message_id) {
            heard.echoed.insert(probe.message_id.clone(), now);
            self.echoes.store(true, Ordering::Relaxed);
            return false;
        }
        if heard
            .second
            .is_none_or(|second| second.elapsed() > limits::PROBES_ANSWERED_IN)
        {
            heard.second = Some(now);
            heard.counts.clear();
            heard.counted = 0;
            heard
                .answered
                .retain(|_, at| at.elapsed() < 10 * limits::PROBE_TIME);
            heard
                .rivals
                .retain(|_, rival| rival.lowest.1.elapsed() < limits::RIVAL_TIME);
        }
        for segment in &probe.segments {
            if heard.rivals.len() < limits::HEARD_MAX || heard.rivals.contains_key(segment) {
                let new = (probe.message_id.clone(), now);
                let rival = heard.rivals.entry(*segment).or_insert_with(|| Rival {
                    first: now,
                    lowest: new.clone(),
                });
                let (lowest, at) = &rival.lowest;
                if new.0 < *lowest || at.elapsed() > limits::PROBE_TIME {
                    rival.lowest = new;
                }
            }
        }
        let (of_one, of_all) = limits::PROBES_ANSWERED;
        if heard.counted >= of_all || heard.answered.len() >= limits::HEARD_MAX {
            return false;
        }
        let count = heard.counts.entry(from).or_default();
        if *count >= of_one {
            return false;
        }
        *count += 1;
        heard.counted += 1;
        if heard.machines.len() < limits::HEARD_MAX {
            heard.machines.insert(from, now);
        }
        // It may come twice, and is answered once.
        heard
            .answered
            .insert(probe.message_id.clone(), now)
            .is_none()
    }

    async fn answer(&self, probe: Probe, way: &Way, to: SocketAddr) {
        let flights = self.parts.flights.clone();
        let segments = probe.segments.clone();
        let goes = |segment: &SegmentId| flights.intends(segment);
        let held: Vec<Held> = if segments.iter().all(goes) {
            // This one alone can say so, and all others wait for it: neither for its turn nor for its disk.
            let held = segments.iter();
            held.filter_map(|segment| have(None, &flights, segment))
                .collect()
        } else {
            sleep(backoff()).await;
            let looked = self.parts.store.ask(move |store| {
                let held = store.held_all(&segments).into_iter().zip(&segments);
                let held = held.filter_map(|(held, segment)| have(held, &flights, segment));
                held.collect::<Vec<_>>()
            });
            let held = looked.await.unwrap_or_default().into_iter();
            held.filter(|held| self.speaks_up(held.segment)).collect()
        };
        if held.is_empty() {
            return;
        }
        let found = ProbeMatch {
            message_id: message_id(),
            relates_to: probe.message_id,
            sequence: (self.began, self.sent.fetch_add(1, Ordering::Relaxed) + 1),
            endpoint: self.endpoint.clone(),
            addresses: vec![SocketAddr::new(way.network.addr(), self.parts.port)],
            form: probe.form,
            held,
        };
        let text = found.to_xml(&probe.segments);
        if let Err(error) = way.socket.send_to(text.as_bytes(), to).await {
            tracing::debug!(%error, %to, "cannot send a discovery response");
        }
    }

    /// Where enough others have a segment, not everybody has to say so (MS-PCCRD, product note 8).
    fn speaks_up(&self, segment: SegmentId) -> bool {
        let quorum = self.heard.lock().quorum.get(&segment).copied();
        match quorum {
            Some((answers, ..)) if answers < limits::QUORUM => true,
            Some((_, complete, _)) if complete >= limits::QUORUM => false,
            Some(_) => rand::random::<f64>() < 0.33,
            None => true,
        }
    }

    /// Hears answers to this host's questions.
    async fn hear(&self, way: &Way) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let Ok((bytes, from)) = way.socket.recv_from(&mut buffer).await else {
                // An earlier datagram came back as unreachable.
                sleep(limits::UNREACHABLE_PAUSE).await;
                continue;
            };
            if !way.network.contains(&from.ip().to_canonical()) {
                continue;
            }
            let Ok(Datagram::Match(mut found)) = discovery::parse(&buffer[..bytes]) else {
                continue;
            };
            found
                .addresses
                .retain(|at| leads_to_another(&way.network, at.ip()));
            let heard = &mut *self.heard.lock();
            if heard.machines.len() < limits::HEARD_MAX {
                heard.machines.insert(from.ip(), Instant::now());
            }
            if let Some(waiting) = heard.waiting.get(&found.relates_to) {
                // Who does not take them has enough.
                let _ = waiting.try_send(found);
            }
        }
    }
}

/// How long an answer waits, so that not all come at once (MS-PCCRD 3.1.2).
fn backoff() -> Duration {
    let most = u64::try_from(limits::BACKOFF_MAX.as_millis()).unwrap_or(1);
    Duration::from_millis(1 + rand::random::<u64>() % most)
}

/// Whether somebody else of a network can be at an address, or another program of this host where the network is its own.
fn leads_to_another(network: &IpNet, at: IpAddr) -> bool {
    network.contains(&at) && (at != network.addr() || at.is_loopback())
}

/// What this host has of a segment, or is about to have.
fn have(held: Option<crate::store::Held>, flights: &Flights, segment: &SegmentId) -> Option<Held> {
    let coming = flights
        .promised(segment)
        .len()
        .max(flights.intends(segment).into());
    let here = held.as_ref().map_or(0, |held| held.blocks.len());
    let blocks = u32::try_from(here + coming)
        .ok()
        .filter(|blocks| *blocks > 0)?;
    Some(Held {
        segment: *segment,
        blocks,
        complete: held.as_ref().is_some_and(crate::store::Held::complete),
        age: held.map_or(0, |held| u32::try_from(held.age / 10).unwrap_or(u32::MAX)),
    })
}

/// A new `urn:uuid:` (RFC 9562, version 4).
fn message_id() -> String {
    let mut bytes: [u8; 16] = rand::random();
    bytes[6] = bytes[6] & 0x0F | 0x40;
    bytes[8] = bytes[8] & 0x3F | 0x80;
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let part = |from: usize, to: usize| digits.get(from..to).unwrap_or_default();
    format!(
        "urn:uuid:{}-{}-{}-{}-{}",
        part(0, 8),
        part(8, 12),
        part(12, 16),
        part(16, 20),
        part(20, 32)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Quota;

    /// A host that is in no network yet.
    pub(super) fn inner() -> (Arc<Inner>, tempfile::TempDir) {
        let directory = tempfile::tempdir().unwrap();
        let quota = Quota {
            bytes: Some(1 << 20),
            percent: 0,
            age: 1_000_000,
        };
        let clock: Clock = Arc::new(|| 0);
        let parts = Parts {
            store: Store::open(directory.path(), quota, Arc::clone(&clock)).unwrap(),
            flights: Flights::default(),
            port: limits::PEER_PORT,
            interfaces: Vec::new(),
            clock,
        };
        (Arc::new(Inner::new(parts)), directory)
    }

    fn id(byte: u8) -> SegmentId {
        SegmentId::from_slice(&[byte; 32]).unwrap()
    }

    #[test]
    fn one_of_those_who_ask_at_once_goes() {
        let now = Instant::now();
        let ago = |millis| now.checked_sub(Duration::from_millis(millis)).unwrap();
        let asked = |first, at, id: &str| Rival {
            first,
            lowest: (id.to_owned(), at),
        };
        for (rival, round, goes_before) in [
            (asked(now, now, "1"), Round::Early, true),
            (asked(now, now, "3"), Round::Early, false),
            // A moment before: it still hears this host's question.
            (asked(ago(100), ago(100), "1"), Round::Early, true),
            (asked(ago(100), ago(100), "3"), Round::Early, false),
            // Long before: it has begun, unless nobody answers a second time either.
            (asked(ago(900), ago(100), "3"), Round::Early, true),
            (asked(ago(900), ago(900), "1"), Round::Early, true),
            (asked(ago(900), ago(900), "1"), Round::Late, false),
            (asked(ago(900), ago(100), "1"), Round::Late, true),
        ] {
            assert_eq!(
                rival.goes_before("2", now, round),
                goes_before,
                "{rival:?} {round:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn where_no_question_leaves_answers_are_not_waited_for_long() {
        let (inner, _directory) = inner();
        inner.echoes.store(true, Ordering::Relaxed);
        let discovery = Discovery {
            inner,
            _thread: Arc::new(Thread(None)),
        };
        let began = Instant::now();
        discovery.look(Form::V1, &[id(1)], Round::Early).await;
        assert!(began.elapsed() <= limits::PROBE_TIME + limits::TICK);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn t13_answers_without_end_are_not_waited_for() {
        let (inner, _directory) = inner();
        let discovery = Discovery {
            inner: Arc::clone(&inner),
            _thread: Arc::new(Thread(None)),
        };
        let floods = std::thread::spawn(move || {
            let asked = loop {
                let heard = inner.heard.lock();
                if let Some((question, answers)) = heard.waiting.iter().next() {
                    break (question.clone(), answers.clone());
                }
            };
            let (relates_to, answers) = asked;
            // It takes longer to read one than to send it.
            let segments: Vec<SegmentId> = (0..=254).map(id).collect();
            let held = |segment: &SegmentId| Held {
                segment: *segment,
                blocks: 1,
                complete: false,
                age: 0,
            };
            let answer = ProbeMatch {
                message_id: message_id(),
                relates_to,
                sequence: (0, 1),
                endpoint: message_id(),
                addresses: vec![([10, 0, 0, 2], 1).into()],
                form: Form::V1,
                held: segments.iter().map(held).collect(),
            };
            let Ok(Datagram::Match(found)) = discovery::parse(answer.to_xml(&segments).as_bytes())
            else {
                panic!("no answer");
            };
            while !answers.is_closed() {
                let _ = answers.try_send(found.clone());
            }
        });
        let wanted = [id(1)];
        let looked = discovery.look(Form::V1, &wanted, Round::Unsatisfied);
        let looked = tokio::time::timeout(limits::ECHO_TIME_MAX, looked).await;
        assert!(!looked.unwrap().found.is_empty());
        floods.join().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn t13_who_asks_without_end_leaves_answers_for_others() {
        let (inner, _directory) = inner();
        let answered = |from: [u8; 4]| {
            let probe = Probe {
                message_id: message_id(),
                form: Form::V1,
                segments: vec![id(1)],
            };
            u32::from(inner.take_note(&probe, from.into()))
        };
        let (of_one, of_all) = limits::PROBES_ANSWERED;
        let one: u32 = (0..1000).map(|_| answered([10, 0, 0, 1])).sum();
        assert_eq!(one, of_one);
        let others: u32 = (0..=255).map(|host| answered([10, 0, 1, host])).sum();
        assert_eq!(others, of_all - of_one);
        assert!(inner.heard.lock().counts.len() <= of_all as usize);
    }

    #[test]
    fn backoff_bounds() {
        let times: Vec<Duration> = (0..10_000).map(|_| backoff()).collect();
        assert_eq!(times.iter().min(), Some(&Duration::from_millis(1)));
        assert_eq!(times.iter().max(), Some(&limits::BACKOFF_MAX));
    }

    #[test]
    fn who_wants_nearly_the_same_asks_for_the_same() {
        let all: Vec<SegmentId> = (0..100).rev().map(id).collect();
        let asked = sample(&all);
        assert_eq!(asked.len(), limits::SEGMENTS_ASKED);
        assert_eq!(asked, sample(&all[50..]));
        assert_eq!(sample(&all[..2]), [id(98), id(99)]);
        let zeros = [[id(0); 50].as_slice(), &all[..2]].concat();
        assert_eq!(sample(&zeros), [id(0), id(98), id(99)]);
    }

    #[test]
    fn t14_answers_lead_to_other_machines_of_the_network_alone() {
        for (network, at, leads) in [
            ("10.0.0.1/24", "10.0.0.2", true),
            ("10.0.0.1/24", "10.0.0.1", false),
            ("10.0.0.1/24", "10.0.1.2", false),
            ("10.0.0.1/24", "127.0.0.1", false),
            ("fd00::1/64", "::1", false),
            ("127.0.0.1/8", "127.0.0.1", true),
        ] {
            let (network, address) = (network.parse().unwrap(), at.parse().unwrap());
            assert_eq!(leads_to_another(&network, address), leads, "{network} {at}");
        }
    }
}
