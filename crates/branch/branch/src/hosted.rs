//! The hosted cache of a branch (MS-PCHC 3.1): takes offers, comes for what was offered, and gives it to the others.
//!
//! Offers of version 2 bring no keys: what is fetched then is kept and passed on as it came, and only who has the
//! content information can tell whether it is right. Those of version 1 bring keys and hashes, and are checked.
//!
//! An offer makes this host connect to somebody. So it connects to who has sent the offer and to nobody else, never to
//! itself, and to no port of another service; a client has so many segments on their way at once, and a share of a
//! cache that is full. Who offers and does not give keeps nobody else waiting, and what another has offered meanwhile
//! comes from that one.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use boxed::JoinSet;
use futures_util::{StreamExt as _, stream};
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use ipnet::IpNet;
use parking_lot::{Mutex, RwLock};
use peerdist::cipher::Cipher;
use peerdist::hosted::{self, Message, OfferedSegment};
use peerdist::{Algorithm, ContentInformation, Segment, SegmentId, limits as wire};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::answer::{Retrieval, is_at};
use crate::config::Hosted;
use crate::expected::Expected;
use crate::limits;
use crate::network::{name_of, source_of};
use crate::peer::{Asker, Peer};
use crate::status::Brought;
use crate::store::{Sealed, Shape, Store};
use crate::web::{Answer, Caller, Handler, collected, dropped, whole};

/// A hosted cache. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct HostedCache(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    retrieval: Retrieval,
    expected: Expected,
    asker: Asker,
    settings: RwLock<Settings>,
    own: Arc<RwLock<Vec<IpAddr>>>,
    state: Mutex<State>,
    pulling: Arc<Semaphore>,
    /// What fetches.
    pulls: Mutex<JoinSet<()>>,
}

/// Ends what a hosted cache fetches when this goes; it fetches nothing more then.
struct Pulling(HostedCache);

impl Drop for Pulling {
    fn drop(&mut self) {
        self.0.0.pulling.close();
        self.0.0.pulls.lock().abort_all();
    }
}

#[derive(Clone, Debug)]
struct Settings {
    networks: Vec<IpNet>,
    client_percent: u8,
    verify: bool,
}

#[derive(Debug, Default)]
struct State {
    /// Segments that are being fetched, from whom, and who else has offered each of them.
    coming: HashMap<SegmentId, (IpAddr, Option<Pull>)>,
    /// Those who give them.
    clients: HashMap<IpAddr, Client>,
    /// Hashes and keys of offers of version 1.
    known: HashMap<SegmentId, Arc<Segment>>,
}

/// A client as long as something of it is on its way.
#[derive(Debug)]
struct Client {
    coming: usize,
    /// Segments in a row of which nothing came.
    failures: u32,
    turns: Arc<Semaphore>,
}

impl Default for Client {
    fn default() -> Self {
        Self {
            coming: 0,
            failures: 0,
            turns: Arc::new(Semaphore::new(limits::PULLS_AT_ONCE_PER_CLIENT)),
        }
    }
}

/// A segment to fetch, and from whom.
#[derive(Clone, Debug)]
struct Pull {
    at: SocketAddr,
    id: SegmentId,
    shape: Shape,
    /// Where it can be checked.
    known: Option<Arc<Segment>>,
}

impl HostedCache {
    /// `own` are the addresses of this host.
    pub(crate) fn new(
        retrieval: Retrieval,
        expected: Expected,
        own: Arc<RwLock<Vec<IpAddr>>>,
    ) -> Self {
        Self(Arc::new(Inner {
            retrieval,
            expected,
            asker: Asker::default(),
            settings: RwLock::new(Settings {
                networks: Vec::new(),
                client_percent: 100,
                verify: true,
            }),
            own,
            state: Mutex::default(),
            pulling: Arc::new(Semaphore::new(limits::PULLS_MAX)),
            pulls: Mutex::default(),
        }))
    }

    pub(crate) fn apply(&self, config: &Hosted) {
        *self.0.settings.write() = Settings {
            networks: config.networks.clone(),
            client_percent: config.client_percent,
            verify: config.verify,
        };
    }

    /// Whether a host belongs to the branch.
    fn serves(&self, host: IpAddr) -> bool {
        let settings = self.0.settings.read();
        let (networks, host) = (&settings.networks, host.to_canonical());
        networks.is_empty() || networks.iter().any(|network| network.contains(&host))
    }

    /// Whether this host connects to somebody because he says so.
    fn comes_to(&self, host: IpAddr, port: u16) -> bool {
        let host = host.to_canonical();
        let networks = &self.0.settings.read().networks;
        // Other programs of this host are clients only where somebody says so.
        let local = host.is_loopback() && !networks.iter().any(|network| network.contains(&host));
        let known = self.0.own.read();
        let own = local || !host.is_loopback() && (known.is_empty() || known.contains(&host));
        // Below 1024 are other services, but that one is where Windows answers.
        !own && (port == 80 || port >= 1024)
    }

    /// An offer, and the answer to it.
    fn take(&self, version: u8, message: &[u8], from: IpAddr) -> Option<hosted::Answer> {
        let offer = match hosted::parse_offer(version, message) {
            Ok(offer) => offer,
            Err(error) => {
                tracing::debug!(%error, %from, "invalid offer");
                return None;
            }
        };
        if !self.comes_to(from, offer.port) {
            tracing::info!(%from, port = offer.port, "offer ignored: the client's address or port is not allowed");
            return None;
        }
        let at = SocketAddr::new(from, offer.port);
        match offer.message {
            Message::InitialOffer(id) => {
                let known = self.0.state.lock().known.get(&id).cloned();
                let complete = || {
                    let held = self.0.retrieval.store.held(&id);
                    held.is_some_and(|held| held.complete())
                };
                match known {
                    Some(known) => {
                        self.fetch(of_version_1(at, id, known));
                        Some(hosted::Answer::Ok)
                    }
                    None if complete() => Some(hosted::Answer::Ok),
                    None => Some(hosted::Answer::Interested),
                }
            }
            Message::SegmentInfo { information, .. } => {
                if let Some((id, segment)) = information.ok().as_ref().and_then(one_segment) {
                    let known = Arc::new(segment);
                    let mut state = self.0.state.lock();
                    if state.known.len() >= limits::KNOWN_MAX {
                        state.known.clear();
                    }
                    state.known.insert(id, Arc::clone(&known));
                    drop(state);
                    self.fetch(of_version_1(at, id, known));
                }
                Some(hosted::Answer::Ok)
            }
            Message::BatchedOffer(segments) => {
                for offered in segments {
                    if let Some(pull) = of_version_2(at, &offered) {
                        self.fetch(pull);
                    }
                }
                Some(hosted::Answer::Ok)
            }
        }
    }

    /// Comes for a segment, unless somebody does already or the client has enough on its way.
    fn fetch(&self, mut pull: Pull) {
        if !self.0.settings.read().verify {
            pull.known = None;
        }
        let host = pull.at.ip();
        let turns = {
            let mut state = self.0.state.lock();
            if let Some((from, other)) = state.coming.get_mut(&pull.id) {
                // The same client may have more of it by then; another one may have what this one only says to have.
                if *from != host || other.is_none() {
                    *other = Some(pull);
                }
                return;
            }
            if state.coming.len() >= limits::PULLS_WAITING_MAX {
                return;
            }
            let client = state.clients.entry(host).or_default();
            if client.coming >= limits::PULLS_PER_CLIENT_MAX {
                return;
            }
            client.coming += 1;
            let turns = Arc::clone(&client.turns);
            state.coming.insert(pull.id, (host, None));
            turns
        };
        let cache = self.clone();
        let mut pulls = self.0.pulls.lock();
        while pulls.try_join_next().is_some() {}
        pulls.spawn(async move {
            let id = pull.id;
            let came = cache.in_turn(pull, &turns).await;
            let other = {
                let mut state = cache.0.state.lock();
                state.done(host, came);
                state.coming.remove(&id).and_then(|(_, other)| other)
            };
            if let Some(other) = other.filter(|other| came || other.at.ip() != host) {
                cache.fetch(other);
            }
        });
    }

    /// Fetches a segment when its turn has come; whether its client gives what it offers.
    async fn in_turn(&self, pull: Pull, turns: &Semaphore) -> bool {
        let (Ok(_own), Ok(_turn)) = (turns.acquire().await, self.0.pulling.acquire().await) else {
            return false;
        };
        let gives = {
            let state = self.0.state.lock();
            let client = state.clients.get(&pull.at.ip());
            client.is_none_or(|client| client.failures < limits::FAILURES_MAX)
        };
        gives && self.pull(pull).await
    }

    async fn pull(&self, pull: Pull) -> bool {
        if self
            .0
            .retrieval
            .store
            .has_had_its_share(self.share(pull.at), pull.shape.length.into())
        {
            tracing::info!(at = %pull.at, "offer ignored: the client has reached its cache quota (branch.hosted.client_percent)");
            return false;
        }
        let cache = self.clone();
        let (id, shape) = (pull.id, pull.shape);
        let store = &self.0.retrieval.store;
        let looked = store.ask(move |_| cache.missing(id, &shape));
        let missing = looked.await.unwrap_or_default();
        if missing.is_empty() {
            return true;
        }
        // A version 2 segment is one block. Windows requests it without a block list, so a client need not answer one.
        let single = shape.algorithm == Algorithm::TruncatedSha512;
        let asked = match single {
            true => Ok([0].into()),
            false => self.0.asker.blocks(pull.at, &id, 0..shape.blocks()).await,
        };
        let listed = match asked {
            Ok(listed) => listed,
            Err(error) => {
                tracing::info!(%error, at = %pull.at, "cannot retrieve offered blocks from the client; check its firewall");
                return false;
            }
        };
        let peer = Peer::new(self.0.asker.clone(), pull.at, false);
        peer.has(&id, listed.iter().copied());
        // All at once, so that who asks for any of them waits for it.
        let wanted = missing.into_iter().filter(|index| listed.contains(index));
        let claims =
            wanted.filter_map(|index| Some((index, self.0.expected.take(&id, index).ok()?)));
        let claims: Vec<_> = claims.inspect(|(_, claim)| claim.promise()).collect();
        let (peer, pull) = (&peer, &pull);
        let each = stream::iter(claims).for_each_concurrent(
            limits::BLOCKS_PULLED,
            |(index, claim)| async move {
                // Once it has sent nonsense, it is asked nothing more.
                if !peer.usable() {
                    return;
                }
                let Some(block) = peer.block(&id, index).await else {
                    return;
                };
                let (cache, pull) = (self.clone(), pull.clone());
                let kept = store.ask(move |_| cache.keep(&pull, index, &block));
                match kept.await {
                    Some(true) => claim.landed(hyper::body::Bytes::new()),
                    _ => peer.distrust(),
                }
            },
        );
        each.await;
        peer.usable() && !(single && peer.has_failed())
    }

    /// The blocks of a segment that are not here.
    fn missing(&self, id: SegmentId, shape: &Shape) -> Vec<u32> {
        let held = self.0.retrieval.store.held(&id);
        let held = held.map_or_else(Vec::new, |held| held.blocks);
        let all = 0..shape.blocks();
        all.filter(|index| held.binary_search(index).is_err())
            .collect()
    }

    /// Whom a block of a client counts for, and how much of a full cache may be his.
    fn share(&self, client: SocketAddr) -> (u64, u8) {
        (
            source_of(client.ip()),
            self.0.settings.read().client_percent,
        )
    }

    /// Keeps a block as it came, where nothing speaks against it. One that came without a cipher is encrypted, or, where
    /// there is no key, refused: whoever knows its identifier could read it.
    fn keep(&self, pull: &Pull, index: u32, block: &Sealed) -> bool {
        let shape = &pull.shape;
        let last = index + 1 == shape.blocks();
        let plain = match last {
            true => shape.length - index * shape.block_bytes,
            false => shape.block_bytes,
        };
        let right = block.data.len() == block.cipher.sealed_bytes(plain as usize)
            && block.cipher.shapes(&block.vector, &block.data);
        let bare = block.cipher == Cipher::None;
        let sealed = match &pull.known {
            _ if !right => None,
            None => (!bare).then(|| block.clone()),
            Some(segment) => {
                let mut data = block.data.to_vec();
                let opened = block.cipher.open(&segment.secret, &block.vector, &mut data);
                let proven = opened
                    .ok()
                    .filter(|plain| segment.proves(shape.algorithm, index, plain));
                proven.and_then(|plain| match bare {
                    true => Sealed::new(&segment.secret, plain),
                    false => Some(block.clone()),
                })
            }
        };
        let Some(sealed) = sealed else {
            tracing::warn!(at = %pull.at, segment = %pull.id, index, "an offered block failed verification");
            return false;
        };
        let share = self.share(pull.at);
        let kept = self
            .0
            .retrieval
            .store
            .put_of(&pull.id, shape, index, &sealed, share);
        if let Err(error) = &kept {
            tracing::debug!(%error, segment = %pull.id, "cannot cache a block");
        }
        kept.is_ok()
    }

    /// Forgets clients that have not come back. Whatever the cache does ends when this is dropped.
    pub(crate) async fn tend(self) {
        let _open = (self.0.expected.while_open(), Pulling(self.clone()));
        loop {
            tokio::time::sleep(limits::EXPECTED_LOOK_EVERY).await;
            self.0.expected.tidy();
        }
    }
}

impl State {
    /// One segment less is on its way from a client.
    fn done(&mut self, host: IpAddr, came: bool) {
        if let Some(client) = self.clients.get_mut(&host) {
            client.coming = client.coming.saturating_sub(1);
            client.failures = if came {
                0
            } else {
                client.failures.saturating_add(1)
            };
            if client.coming == 0 {
                self.clients.remove(&host);
            }
        }
    }
}

/// Who has filled a store, those with most first.
pub(crate) fn brought(store: &Store) -> Vec<Brought> {
    let sources = store.sources(limits::SOURCES_TOLD).into_iter();
    let told = sources.map(|(source, bytes)| Brought {
        client: name_of(source),
        bytes,
    });
    told.collect()
}

/// The only segment of a content information, with its identifier.
fn one_segment(information: &ContentInformation) -> Option<(SegmentId, Segment)> {
    match information.segments() {
        [segment] => Some((segment.id(information.algorithm()), segment.clone())),
        _ => None,
    }
}

fn of_version_1(at: SocketAddr, id: SegmentId, known: Arc<Segment>) -> Pull {
    let shape = Shape {
        algorithm: match id.as_slice().len() {
            48 => Algorithm::Sha384,
            64 => Algorithm::Sha512,
            _ => Algorithm::Sha256,
        },
        length: known.length,
        block_bytes: wire::BLOCK_BYTES,
    };
    let known = Some(known);
    Pull {
        at,
        id,
        shape,
        known,
    }
}

/// What can be a segment; of anything else nothing is fetched.
fn of_version_2(at: SocketAddr, offered: &OfferedSegment) -> Option<Pull> {
    let algorithm = offered.algorithm.filter(|_| offered.blocks() > 0)?;
    Some(Pull {
        at,
        id: offered.segment,
        shape: Shape {
            algorithm,
            length: offered.length,
            block_bytes: match algorithm {
                Algorithm::TruncatedSha512 => offered.length,
                _ => wire::BLOCK_BYTES,
            },
        },
        known: None,
    })
}

/// One address of a hosted cache: version 1 of the offers comes over TLS, version 2 without, and retrieval at both.
impl Handler for HostedCache {
    async fn answer(&self, request: Request<Incoming>, caller: Caller) -> Answer {
        let host = caller.address.ip();
        if !self.serves(host) {
            return dropped(StatusCode::FORBIDDEN);
        }
        let (version, path) = match caller.secure {
            true => (1, hosted::PATH_V1),
            false => (2, hosted::PATH_V2),
        };
        if !is_at(&request, path) {
            return self.0.retrieval.answer(request, caller).await;
        }
        if request.method() != Method::POST {
            return dropped(StatusCode::METHOD_NOT_ALLOWED);
        }
        let taken = collected(request.into_body(), wire::OFFER_BYTES_MAX);
        let Ok(Ok(message)) = timeout(limits::QUESTION_TIME_MAX, taken).await else {
            return dropped(StatusCode::BAD_REQUEST);
        };
        let cache = self.clone();
        let taken = move || {
            let answer = cache.take(version, &message, host);
            answer.map(hosted::Answer::to_bytes)
        };
        // It looks at the store.
        let runtime = tokio::runtime::Handle::current();
        let taken = self.0.retrieval.store.ask(move |_| {
            let _within = runtime.enter();
            taken()
        });
        match taken.await.flatten() {
            Some(answer) => Answer::new(whole(answer.to_vec())),
            _ => dropped(StatusCode::BAD_REQUEST),
        }
    }
}
