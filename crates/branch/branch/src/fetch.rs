//! Fetches a content by its content information: each block from where it is cheapest.
//!
//! # Sketch
//!
//! A program reads a content in order; some blocks ahead of it are fetched at once ([`limits::BLOCKS_AHEAD`]). For each
//! of them: is it in the store? Is somebody fetching it at this moment? Has a peer or the hosted cache got it?
//! If nobody, it comes from the content server, together with all that follow it and that nobody has, in one request.
//!
//! Segments that are looked for together are a [`Stretch`]: what is known of the peers holds for all of them.
//!
//! The program does not wait for a block to be kept: a disk that is slow, or hangs, costs what could have been shared.
//!
//! Everything is proven by its hash before it is kept or passed on, also what lies in the store already: two contents
//! may claim one identifier. Whatever fails on the way to a block costs time; the content server has the last word,
//! and where it has none either, the program hears of an error and never of other bytes.

mod inline;
mod slots;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use boxed::{JoinHandle, JoinSet};
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt as _, stream};
use hyper::body::Bytes;
use parking_lot::{Mutex, RwLock};
use peerdist::cipher::Cipher;
use peerdist::{ContentInformation, Segment, SegmentId};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use self::slots::Slots;
use crate::branch::{Branch, Found};
use crate::discovery::Round;
use crate::expected::Expected;
use crate::figures::{Counters, Of};
use crate::flights::{Claim, Flights, Intent, Waiting};
use crate::ledger::shown;
use crate::limits;
use crate::peer::Peer;
use crate::source::{Pieces, Source, SourceError};
use crate::store::{Sealed, Shape, Store};

/// What fetching needs, whatever the content. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Engine {
    pub(crate) store: Store,
    pub(crate) flights: Flights,
    /// Whom a hosted cache of this host has sent for blocks.
    pub(crate) expected: Expected,
    pub(crate) branch: Branch,
    /// Room for content information.
    pub(crate) memory: Arc<Semaphore>,
}

/// Why a content cannot be had to its end.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum FetchError {
    /// The content server's word.
    #[error("the download is incomplete")]
    Source(#[source] Arc<SourceError>),
    /// Every way was tried as often as is sensible.
    #[error("cannot get a block from any cache or from the content server")]
    Block,
}

/// One content on its way to one program.
#[derive(Debug)]
pub(crate) struct Transfer {
    engine: Engine,
    information: ContentInformation,
    source: Source,
    /// What the program was given, by where it came from.
    figures: Counters,
    /// Blocks that came from the content server for this program, which has not been given them yet, by segment and
    /// index.
    brought: Mutex<BTreeSet<(usize, u32)>>,
    /// When the branch gave something last.
    gave: Mutex<Instant>,
    /// Who is asked nothing more for this content; a hosted cache only for a while from then on.
    useless: Mutex<HashMap<SocketAddr, Option<Instant>>>,
    /// What ended it.
    failed: Mutex<Option<Arc<SourceError>>>,
    /// Room for blocks that are on their way into the store.
    behind: Arc<Semaphore>,
    /// What asks the content server; ends with the transfer.
    runs: Mutex<JoinSet<()>>,
    /// Inline content, or what a server that knows no ranges is still sending: the next run goes on with it.
    endless: Mutex<Option<Pieces>>,
}

/// The program that reads a content: once it has gone, nothing more is fetched for it.
struct Reader(Arc<Transfer>);

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.runs.lock().abort_all();
    }
}

/// Segments that are looked for together.
#[derive(Debug)]
struct Stretch {
    segments: Range<usize>,
    peers: RwLock<Vec<Arc<Peer>>>,
    standing: tokio::sync::Mutex<Standing>,
    /// Blocks that are to come from the content server, by segment and index.
    wanted: Mutex<Wanted>,
}

#[derive(Debug, Default)]
struct Standing {
    /// How often the branch was asked.
    looks: u32,
    /// What nobody has, this host fetches.
    alone: bool,
    /// Tells others so.
    intent: Option<Intent>,
}

#[derive(Debug, Default)]
struct Wanted {
    claims: BTreeMap<(usize, u32), Claim>,
    /// The blocks of the request that is under way.
    run: Range<(usize, u32)>,
    /// Somebody carries them out.
    running: bool,
}

/// A block that comes from the content server.
#[derive(Debug)]
struct Coming {
    slot: Slot,
    claim: Claim,
    /// The program waits for it; otherwise it comes along because it is next.
    awaited: bool,
}

/// A block of a content.
#[derive(Clone, Debug)]
struct Slot {
    stretch: Arc<Stretch>,
    segment: usize,
    index: u32,
}

impl Transfer {
    pub(crate) fn new(
        engine: Engine,
        information: ContentInformation,
        source: Source,
        figures: Counters,
    ) -> Arc<Self> {
        Arc::new(Self {
            engine,
            information,
            source,
            figures,
            brought: Mutex::default(),
            gave: Mutex::new(Instant::now()),
            useless: Mutex::default(),
            failed: Mutex::default(),
            behind: Arc::new(Semaphore::new(limits::BLOCKS_BEHIND)),
            runs: Mutex::default(),
            endless: Mutex::default(),
        })
    }

    /// The bytes of the content, in order.
    pub(crate) fn bytes(self: Arc<Self>) -> impl Stream<Item = Result<Bytes, FetchError>> + Send {
        self.bytes_from(None)
    }

    /// Like [`Self::bytes`], with the first stretch if it exists already.
    fn bytes_from(
        self: Arc<Self>,
        stretch: Option<Arc<Stretch>>,
    ) -> impl Stream<Item = Result<Bytes, FetchError>> + Send {
        let slots = Slots {
            transfer: Arc::clone(&self),
            segment: 0,
            index: None,
            stretch,
        };
        let (given, transfer) = (self.figures.clone(), Arc::clone(&self));
        let mut cached = false;
        let reader = Reader(self);
        stream::iter(slots)
            .map(move |slot| {
                let transfer = Arc::clone(&reader.0);
                // Others may wait for what it has a claim on: it goes on while the program does not read. It ends with
                // the program.
                let mut fetching = JoinSet::new();
                fetching.spawn(async move {
                    let (data, from) = transfer.block(&slot).await?;
                    Ok((transfer.trimmed(&slot, data), from, slot))
                });
                async move {
                    let fetched = fetching.join_next().await;
                    fetched
                        .and_then(Result::ok)
                        .unwrap_or(Err(FetchError::Block))
                }
            })
            .buffered(limits::BLOCKS_AHEAD)
            .map(move |block| {
                let (data, from, slot) = block?;
                cached |= matches!(from, Of::Cache);
                // The hosted cache may be new, or may have dropped blocks that this host still has.
                if transfer.ends_stretch(&slot) && std::mem::take(&mut cached) {
                    let offered = transfer.offered(slot.stretch.segments.clone());
                    transfer.engine.branch.offer(&offered);
                }
                match from {
                    // It counted for the whole when it came, whoever was to have it.
                    Of::Server => given.add_here(from, data.len() as u64),
                    _ => given.add(from, data.len() as u64),
                }
                Ok(data)
            })
    }

    fn ends_stretch(&self, slot: &Slot) -> bool {
        let is_last = |segment| self.information.blocks_of(segment).end == slot.index + 1;
        slot.segment + 1 == slot.stretch.segments.end
            && self.segment(slot.segment).is_some_and(is_last)
    }

    fn segment(&self, number: usize) -> Option<&Segment> {
        self.information.segments().get(number)
    }

    fn id(&self, segment: &Segment) -> SegmentId {
        segment.id(self.information.algorithm())
    }

    fn shape(&self, segment: &Segment) -> Shape {
        Shape {
            algorithm: self.information.algorithm(),
            length: segment.length,
            block_bytes: segment.block_bytes(),
        }
    }

    /// What the range has of a block.
    fn trimmed(&self, slot: &Slot, data: Bytes) -> Bytes {
        let Some(segment) = self.segment(slot.segment) else {
            return data;
        };
        let start = segment.offset + u64::from(segment.block(slot.index).start);
        let wanted = self.information.range();
        let within = |at: u64| usize::try_from(at.saturating_sub(start)).unwrap_or(usize::MAX);
        let end = within(wanted.end).min(data.len());
        data.slice(within(wanted.start).min(end)..end)
    }

    /// A block, and where it came from.
    async fn block(self: &Arc<Self>, slot: &Slot) -> Result<(Bytes, Of), FetchError> {
        let segment = self.segment(slot.segment).ok_or(FetchError::Block)?;
        let id = self.id(segment);
        // Others' hashes may be others.
        let proven = |data: &Bytes| segment.proves(self.information.algorithm(), slot.index, data);
        for tried in 0..limits::BLOCK_TRIES {
            if let Some(error) = self.failed.lock().clone() {
                return Err(FetchError::Source(error));
            }
            let download = self.engine.flights.promise(&id, slot.index);
            if let Some(data) = self.kept(slot, id).await {
                return Ok((data, self.brought_by(slot)));
            }
            let mut taken = self.engine.expected.take(&id, slot.index);
            // A download can end between the read of the store and the claim, which would then repeat it.
            if let Some(data) = download.and_then(|it| it.arrived().filter(proven)) {
                return Ok((data, self.brought_by(slot)));
            }
            let hangs = match &taken {
                Ok(_) => false,
                Err(waiting) => !self.is_over_in_time(slot, waiting).await,
            };
            if hangs {
                // It comes once more, by a claim that nobody else hears of.
                taken = Flights::default().claim(&id, slot.index);
            }
            let waiting = match taken {
                Err(waiting) => waiting,
                Ok(claim) => {
                    // The branch may wait for the same one.
                    if !hangs && let Some((data, sealed, from)) = self.from_branch(slot, id).await {
                        self.keep(slot, data.clone(), Some(sealed), claim).await;
                        return Ok((data, from));
                    }
                    let waiting = claim.waiting();
                    self.from_server(slot, claim);
                    waiting
                }
            };
            match waiting.data().await.filter(proven) {
                Some(data) => return Ok((data, self.brought_by(slot))),
                None => sleep(limits::RETRY_PAUSE * tried).await,
            }
        }
        match self.failed.lock().clone() {
            Some(error) => Err(FetchError::Source(error)),
            None => Err(FetchError::Block),
        }
    }

    /// Waits until somebody has fetched a block, or given up; `false` where that takes too long. What this content's own
    /// request brings comes as fast as the link has it.
    async fn is_over_in_time(&self, slot: &Slot, waiting: &Waiting) -> bool {
        while timeout(limits::SILENCE_MAX, waiting.clone().data())
            .await
            .is_err()
        {
            if !slot.stretch.wanted.lock().run.contains(&slot.place()) {
                return false;
            }
        }
        true
    }

    /// Whether a block that is here came from the content server for this program, or was there for another's sake.
    fn brought_by(&self, slot: &Slot) -> Of {
        let place = (slot.segment, slot.index);
        match self.brought.lock().remove(&place) {
            true => Of::Server,
            false => Of::Cache,
        }
    }

    /// A block of the store; one that is not what it should be goes.
    async fn kept(self: &Arc<Self>, slot: &Slot, id: SegmentId) -> Option<Bytes> {
        let (transfer, place) = (Arc::clone(self), slot.place());
        let read = self.engine.store.ask(move |store| {
            let sealed = store.get(&id, place.1)?;
            let proven = transfer.proven(place, &sealed);
            if proven.is_none() {
                store.forget(&id, place.1);
            }
            proven
        });
        read.await.flatten()
    }

    /// Decrypts a block and checks its hash.
    fn proven(&self, (segment, index): (usize, u32), sealed: &Sealed) -> Option<Bytes> {
        let segment = self.segment(segment)?;
        let mut data = sealed.data.to_vec();
        let opened = sealed
            .cipher
            .open(&segment.secret, &sealed.vector, &mut data);
        let proven = opened.ok().map(|plain| plain.len()).filter(|bytes| {
            let plain = data.get(..*bytes).unwrap_or_default();
            segment.proves(self.information.algorithm(), index, plain)
        });
        let Some(bytes) = proven else {
            self.figures.add(Of::BadBlocks, 1);
            return None;
        };
        data.truncate(bytes);
        Some(data.into())
    }

    /// Asks peers or the hosted cache; looks for them where that is due.
    async fn from_branch(
        self: &Arc<Self>,
        slot: &Slot,
        id: SegmentId,
    ) -> Option<(Bytes, Sealed, Of)> {
        let segment = self.segment(slot.segment)?;
        let needed = self.information.blocks_of(segment);
        let stretch = &slot.stretch;
        let began = Instant::now();
        loop {
            if self.engine.branch.is_given_up() {
                return None;
            }
            let looks = stretch.standing.lock().await.looks;
            let peers = stretch.peers.read().clone();
            // All at once: many that do not answer cost no more than one.
            let asked = peers.into_iter().filter(|peer| peer.usable()).map(|peer| {
                let needed = needed.clone();
                async move {
                    let lists = peer.lists(&id, slot.index, needed).await;
                    self.judge(&peer);
                    lists.then_some(peer)
                }
            });
            let mut able: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
            able.sort_by_key(|peer| peer.load());
            for peer in able {
                if self.is_in_vain(began) {
                    return None;
                }
                if let Some(data) = self.from_peer(slot, id, &peer).await {
                    return Some(data);
                }
                self.judge(&peer);
            }
            let mut standing = stretch.standing.lock().await;
            if standing.looks != looks {
                // Somebody has looked meanwhile.
                continue;
            }
            if standing.alone {
                return None;
            }
            standing.looks += 1;
            let early = standing.looks <= limits::EARLY_LOOKS;
            let round = match (stretch.peers.read().is_empty(), early) {
                (false, true) => Round::Unsatisfied,
                (false, false) => Round::InVain,
                (true, true) => Round::Early,
                (true, false) => Round::Late,
            };
            let looked = self.look(stretch, round).await;
            stretch.meet(looked.peers);
            let deferred = standing.looks > limits::DEFERENCES_MAX;
            if deferred && !looked.alone {
                // Somebody always asks for it before this host, and never has it.
                self.engine.branch.is_silent_since(began);
            }
            standing.alone = looked.alone || deferred;
            standing.intent = looked.intent;
        }
    }

    /// Remembers who was asked in vain too often, or has lied: other stretches will find the same ones.
    fn judge(&self, peer: &Peer) {
        let mut useless = self.useless.lock();
        if !peer.usable() && useless.len() < limits::HEARD_MAX {
            useless.insert(peer.at, peer.hosted.then(Instant::now));
        }
    }

    /// Whether peers only say that they have something, and nobody has given any of it since a block is looked for.
    fn is_in_vain(&self, began: Instant) -> bool {
        let since = began.max(*self.gave.lock());
        let in_vain = since.elapsed() > limits::SILENCE_MAX;
        if in_vain {
            tracing::warn!(
                uri = shown(&self.source.uri),
                "peers advertise blocks but do not deliver them"
            );
            self.engine.branch.is_silent_since(since);
        }
        in_vain
    }

    /// Who in the branch has something of a stretch, and who goes for the rest.
    async fn look(&self, stretch: &Stretch, round: Round) -> Found {
        let segments = self.information.segments();
        let segments = segments.get(stretch.segments.clone()).unwrap_or_default();
        let ids: Vec<SegmentId> = segments.iter().map(|segment| self.id(segment)).collect();
        let useless: HashSet<SocketAddr> = {
            let mut useless = self.useless.lock();
            let down = |since: Instant| since.elapsed() < limits::DOWN_TIME;
            useless.retain(|_, since| since.is_none_or(down));
            useless.keys().copied().collect()
        };
        self.engine
            .branch
            .look(self.information.version(), &ids, round, &useless)
            .await
    }

    async fn from_peer(
        self: &Arc<Self>,
        slot: &Slot,
        id: SegmentId,
        peer: &Arc<Peer>,
    ) -> Option<(Bytes, Sealed, Of)> {
        let sealed = peer.block(&id, slot.index).await?;
        let (transfer, place) = (Arc::clone(self), slot.place());
        let proven =
            boxed::spawn_blocking(move || Some((transfer.proven(place, &sealed)?, sealed)));
        let Some((data, sealed)) = proven.await.ok().flatten() else {
            tracing::warn!(at = %peer.at, segment = %id, "a block from a peer failed verification");
            peer.distrust();
            return None;
        };
        *self.gave.lock() = Instant::now();
        self.engine.branch.gave();
        let from = match peer.hosted {
            true => Of::HostedCache,
            false => Of::Peers,
        };
        Some((data, sealed, from))
    }

    /// Passes a proven block on, and has it put into the store meanwhile; whether there is room for it. Who wants it until
    /// then has it from its claim.
    async fn keep(
        self: &Arc<Self>,
        slot: &Slot,
        data: Bytes,
        came: Option<Sealed>,
        claim: Claim,
    ) -> JoinHandle<bool> {
        // Each is over within a bound, and so is this.
        let place = Arc::clone(&self.behind).acquire_owned().await;
        // The program may have all it wants now, and end what calls this at its next pause: there is none until the block is
        // on its way into the store, and none for a run until it is offered.
        claim.landed(data.clone());
        let (transfer, at) = (Arc::clone(self), slot.place());
        boxed::spawn(async move {
            let own = Arc::clone(&transfer);
            let put = own.engine.store.ask(move |_| transfer.put(at, &data, came));
            let kept = put.await.unwrap_or(false);
            drop((claim, place));
            kept
        })
    }

    /// Puts a proven block into the store, as it came or encrypted anew; whether there was room.
    fn put(&self, (segment, index): (usize, u32), data: &Bytes, came: Option<Sealed>) -> bool {
        let Some(segment) = self.segment(segment) else {
            return false;
        };
        let id = self.id(segment);
        let sealed = came.filter(|sealed| sealed.cipher != Cipher::None);
        let Some(sealed) = sealed.or_else(|| Sealed::new(&segment.secret, data)) else {
            return false;
        };
        let kept = self
            .engine
            .store
            .put(&id, &self.shape(segment), index, &sealed);
        if let Err(error) = &kept {
            tracing::debug!(%error, segment = %id, "cannot cache a block");
        }
        kept.is_ok()
    }

    /// Has a block come from the content server, together with those after it.
    fn from_server(self: &Arc<Self>, slot: &Slot, claim: Claim) {
        claim.promise();
        let mut wanted = slot.stretch.wanted.lock();
        wanted.claims.insert((slot.segment, slot.index), claim);
        if !std::mem::replace(&mut wanted.running, true) {
            let (transfer, stretch) = (Arc::clone(self), Arc::clone(&slot.stretch));
            let mut runs = self.runs.lock();
            while runs.try_join_next().is_some() {}
            runs.spawn(async move {
                loop {
                    // Blocks that are wanted at the same moment go together.
                    sleep(limits::GATHER_TIME).await;
                    let run = transfer.next_run(&stretch).await;
                    if run.is_empty() {
                        return;
                    }
                    transfer.carry_out(run).await;
                }
            });
        }
    }

    /// The next blocks that are wanted from the content server, and all after them that nobody has.
    async fn next_run(self: &Arc<Self>, stretch: &Arc<Stretch>) -> Vec<Coming> {
        let held = self.held(stretch).await;
        let mut run = self.plan_run(stretch, &held);
        // What was on its way may be here since: whoever brought it has let go of it only then.
        let held = self.held(stretch).await;
        let came = |coming: &Coming| !coming.awaited && held.contains(&coming.slot.place());
        if let Some(end) = run.iter().position(came) {
            run.truncate(end);
        }
        run
    }

    /// The blocks of a stretch that are in the store, by segment and index.
    async fn held(&self, stretch: &Stretch) -> HashSet<(usize, u32)> {
        let segments = self.information.segments();
        let segments = segments.get(stretch.segments.clone()).unwrap_or_default();
        let ids: Vec<SegmentId> = segments.iter().map(|segment| self.id(segment)).collect();
        let held = self.engine.store.ask(move |store| store.held_all(&ids));
        let held = stretch.segments.clone().zip(held.await.unwrap_or_default());
        let blocks = held.flat_map(|(segment, held)| {
            let blocks = held.map_or_else(Vec::new, |held| held.blocks);
            blocks.into_iter().map(move |index| (segment, index))
        });
        blocks.collect()
    }

    fn plan_run(
        self: &Arc<Self>,
        stretch: &Arc<Stretch>,
        held: &HashSet<(usize, u32)>,
    ) -> Vec<Coming> {
        let mut run = Vec::new();
        let first = {
            let mut wanted = stretch.wanted.lock();
            let first = wanted.claims.keys().next().copied();
            wanted.running = first.is_some();
            wanted.run = Range::default();
            first
        };
        let Some(first) = first else {
            return run;
        };
        let slots = Slots {
            transfer: Arc::clone(self),
            segment: first.0,
            index: Some(first.1),
            stretch: Some(Arc::clone(stretch)),
        };
        let peers = stretch.peers.read().clone();
        for slot in slots.take_while(|slot| stretch.segments.contains(&slot.segment)) {
            let Some(segment) = self.segment(slot.segment) else {
                break;
            };
            let (id, place) = (self.id(segment), slot.place());
            let nearer = || {
                let near = |peer: &Arc<Peer>| peer.may_have(&id, slot.index);
                held.contains(&place) || peers.iter().any(near)
            };
            let awaited = stretch.wanted.lock().claims.remove(&place);
            let claim = match awaited {
                Some(claim) => Some((claim, true)),
                None if nearer() => None,
                None => {
                    let claim = self.engine.expected.take(&id, slot.index).ok();
                    claim.map(|claim| (claim, false))
                }
            };
            let Some((claim, awaited)) = claim else {
                break;
            };
            claim.promise();
            run.push(Coming {
                slot,
                claim,
                awaited,
            });
        }
        if let Some(last) = run.last() {
            let (segment, index) = last.slot.place();
            stretch.wanted.lock().run = first..(segment, index + 1);
        }
        run
    }

    async fn carry_out(self: &Arc<Self>, run: Vec<Coming>) {
        let mut segments: Vec<usize> = run.iter().map(|coming| coming.slot.segment).collect();
        segments.dedup();
        let offered = self.offered(segments);
        self.engine.branch.offer(&offered);
        if let Err(error) = self.receive(run).await {
            tracing::debug!(%error, uri = shown(&self.source.uri), "cannot download missing blocks from the content server");
            if error.is_final() {
                *self.failed.lock() = Some(Arc::new(error));
            }
        }
        self.engine.branch.offer(&offered);
    }

    /// Describes the segments with these numbers for an offer to a hosted cache.
    fn offered(&self, numbers: impl IntoIterator<Item = usize>) -> Vec<Arc<ContentInformation>> {
        if !self.engine.branch.takes_offers() {
            return Vec::new();
        }
        let segments = numbers
            .into_iter()
            .filter_map(|number| self.segment(number));
        let places = segments.map(|segment| {
            let place = segment.place();
            let wanted = self.information.range();
            place.start.max(wanted.start)..place.end.min(wanted.end)
        });
        let parts = places.filter_map(|place| self.information.of_range(place));
        parts.map(Arc::new).collect()
    }

    /// Takes the blocks of a run as they come. What is not taken, others may try.
    async fn receive(self: &Arc<Self>, run: Vec<Coming>) -> Result<(), SourceError> {
        let (Some(first), Some(last)) = (run.first(), run.last()) else {
            return Ok(());
        };
        let place = |slot: &Slot| {
            let segment = self.segment(slot.segment)?;
            let block = segment.block(slot.index);
            Some(segment.offset + u64::from(block.start)..segment.offset + u64::from(block.end))
        };
        let range = place(&first.slot).zip(place(&last.slot));
        let range = range.map(|(first, last)| first.start..last.end);
        let range = range.ok_or(SourceError::Changed)?;
        let begun = self.endless.lock().take();
        let mut body = match begun.filter(|body| body.at <= range.start) {
            Some(body) => body,
            None => {
                let (body, all) = self.source.range(&range).await?;
                Pieces {
                    body,
                    rest: Bytes::new(),
                    at: if all { 0 } else { range.start },
                    all,
                }
            }
        };
        body.skip_to(range.start).await?;
        let mut before: Option<JoinHandle<bool>> = None;
        for coming in run {
            let Coming { slot, claim, .. } = coming;
            if let Some(kept) = &mut before
                && !coming.awaited
                && !is_worth_its_way(&claim, kept).await
            {
                break;
            }
            let bytes = place(&slot).map_or(0, |place| place.end - place.start);
            let data = body
                .take(usize::try_from(bytes).unwrap_or(usize::MAX))
                .await?;
            self.figures.add_above(Of::Server, data.len() as u64);
            let (transfer, (number, index)) = (Arc::clone(self), slot.place());
            let proven = boxed::spawn_blocking(move || {
                let segment = transfer.segment(number)?;
                let algorithm = transfer.information.algorithm();
                segment.proves(algorithm, index, &data).then_some(data)
            });
            let data = proven.await.ok().flatten().ok_or(SourceError::Changed)?;
            self.brought.lock().insert(slot.place());
            before = Some(self.keep(&slot, data, None, claim).await);
        }
        if body.all {
            *self.endless.lock() = Some(body);
        }
        Ok(())
    }
}

/// Whether a block that comes along is to come: there was room for the one before it, or a program waits for it.
async fn is_worth_its_way(claim: &Claim, kept: &mut JoinHandle<bool>) -> bool {
    tokio::select! {
        () = claim.awaited() => true,
        kept = kept => matches!(kept, Ok(true)) || claim.is_awaited().await,
    }
}

impl Slot {
    /// Segment and index. What waits for a disk knows no more of a block: the disk may hang, and claims end with the
    /// stretch.
    fn place(&self) -> (usize, u32) {
        (self.segment, self.index)
    }
}

impl Stretch {
    /// The stretch that a segment begins: one of version 1.0 is long enough by itself.
    fn at(information: &ContentInformation, segment: usize) -> Arc<Self> {
        let together = match information.version() {
            peerdist::content::Version::V1 => 1,
            peerdist::content::Version::V2 => limits::SEGMENTS_TOGETHER,
        };
        let end = (segment + together).min(information.segments().len());
        Arc::new(Self {
            segments: segment..end,
            peers: RwLock::default(),
            standing: tokio::sync::Mutex::default(),
            wanted: Mutex::default(),
        })
    }

    /// Takes note of who was found. Who is known already is known better now; who has lied stays out.
    fn meet(&self, found: Vec<Arc<Peer>>) {
        let mut peers = self.peers.write();
        for new in found {
            match peers.iter_mut().find(|known| known.at == new.at) {
                Some(known) if known.usable() => *known = new,
                Some(_) => {}
                None => peers.push(new),
            }
        }
    }
}

#[cfg(test)]
mod tests;
