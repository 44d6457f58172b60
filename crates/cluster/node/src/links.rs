//! The ways to other hosts: HTTPS over every network that is shared, used so that the loss of one
//! network is not felt.
//!
//! A message goes over the way that answered last. When its answer takes longer than usual, a copy
//! goes over the next one, under the same number: the other side does what it says once
//! ([`Once`](crate::once::Once)) and answers both. So a network that swallows packets costs a moment
//! for one message, and nothing for those behind it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use consensus::{Member, SendError, Sending, Transport, VoterId};
use parking_lot::Mutex;
use reqwest::{StatusCode, Upgraded};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use trust::{Expected, Fingerprint, Token, Trust};
use zeroize::Zeroizing;

use crate::limits;
use crate::route::Route;
use crate::wire::TOKEN;

/// Header with the number of a message.
pub const NUMBER: &str = "x-sanctum-message";

/// Where a host is reached, as the membership keeps it: `FINGERPRINT@ADDRESS[,ADDRESS…]`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Place {
    /// Who must answer there.
    pub host: Fingerprint,
    /// One for each network.
    pub addresses: Vec<SocketAddr>,
}

impl Place {
    /// That of a node, or of a witness or SAN, as the cluster's database has it.
    #[must_use]
    pub fn of(host: &str, addresses: &[SocketAddr]) -> Option<Self> {
        Some(Self {
            host: host.parse().ok()?,
            addresses: addresses.to_vec(),
        })
    }

    /// For people.
    fn told(&self) -> String {
        let addresses = self
            .addresses
            .iter()
            .map(|address| address.ip().to_string());
        let addresses: Vec<String> = addresses.collect();
        format!("the host at {}", addresses.join(", "))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        write!(f, "{}@{}", self.host, addresses.join(","))
    }
}

impl std::str::FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (host, addresses) = text
            .split_once('@')
            .ok_or("invalid member address: the @ is missing")?;
        let host = host
            .parse()
            .map_err(|_| "invalid member address: malformed host fingerprint".to_owned())?;
        let addresses: Result<Vec<SocketAddr>, _> = addresses.split(',').map(str::parse).collect();
        let addresses =
            addresses.map_err(|_| "no valid address is known for the host".to_owned())?;
        Ok(Self { host, addresses })
    }
}

/// Why another host did not do what it was asked for.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CallError {
    /// Nothing was sent.
    #[error("cannot reach {place}: {why}")]
    NotSent {
        /// Which host.
        place: String,
        /// Why not.
        why: String,
    },
    /// It was sent, and no answer came.
    #[error("{place} did not respond: {why}")]
    Lost {
        /// Which host.
        place: String,
        /// What happened.
        why: String,
    },
    /// It said no.
    #[error("{place} refused the request: {why}")]
    Refused {
        /// Which host.
        place: String,
        /// The status of its answer.
        status: u16,
        /// Its words.
        why: String,
    },
}

/// One way to one host.
struct Way {
    client: reqwest::Client,
    base: String,
}

impl Way {
    fn new(
        trust: &Trust,
        expected: &Expected,
        address: SocketAddr,
        connect_timeout: Duration,
    ) -> reqwest::Result<Self> {
        let server = trust.server_name(expected);
        let tls = trust.client_config(expected);
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured((*tls).clone())
            .resolve(&server, address)
            .connect_timeout(connect_timeout)
            .tcp_nodelay(true)
            .no_proxy()
            .build()?;
        let base = format!("https://{server}:{}", address.port());
        Ok(Self { client, base })
    }
}

/// Asks whichever member answers at an address of a cluster that this host belongs to.
///
/// # Errors
/// [`CallError`]
pub async fn ask_cluster<Q: serde::Serialize + Sync, A: serde::de::DeserializeOwned>(
    trust: &Trust,
    cluster: &str,
    address: SocketAddr,
    route: &Route<Q, A>,
    question: &Q,
) -> Result<A, CallError> {
    let place = format!("the cluster at {}", address.ip());
    let expected = Expected::AnyMember {
        cluster: cluster.to_owned(),
    };
    let way = Way::new(trust, &expected, address, limits::CONNECT_TIME_MAX);
    let copy = Copy {
        way: Arc::new(way.map_err(|error| not_sent(place.clone(), &error))?),
        message: Arc::new(Message {
            path: route.path(cluster),
            number: crate::random(),
            body: serde_json::to_vec(question).map_err(|error| not_sent(place.clone(), &error))?,
            place: place.clone(),
            token: None,
        }),
    };
    let answer = copy.send(Instant::now() + limits::CALL_TIME_MAX).await?;
    read(place, &answer)
}

/// All ways to one host, and the one that answered last.
struct Ways {
    ways: Vec<Arc<Way>>,
    best: AtomicUsize,
}

/// Speaks to the hosts of one cluster, or to one that a token names.
#[derive(Clone)]
pub struct Links {
    inner: Arc<Inner>,
    /// The runtime that drives the connections, unless it is the caller's.
    runtime: Option<Handle>,
}

struct Inner {
    trust: Trust,
    cluster: Option<String>,
    /// The secret of a token, for a host that knows nothing else of us.
    token: Option<Zeroizing<String>>,
    /// An answer that takes longer than this is asked for over another network, too.
    usual: Duration,
    hosts: Mutex<BTreeMap<String, Arc<Ways>>>,
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links")
            .field("cluster", &self.inner.cluster)
            .finish_non_exhaustive()
    }
}

/// What a copy came to.
type Outcome = (usize, Result<Vec<u8>, CallError>);

impl Links {
    /// To members of `cluster`.
    #[must_use]
    pub fn new(trust: Trust, cluster: String, usual: Duration) -> Self {
        Self::made(trust, Some(cluster), None, usual)
    }

    /// Keeps the connections on the current runtime, so that a caller on a busy runtime cannot slow down other callers.
    pub(crate) fn on_this_runtime(mut self) -> Self {
        self.runtime = Some(Handle::current());
        self
    }

    /// To the host that has made a token.
    #[must_use]
    pub fn by_token(trust: Trust, token: &Token) -> Self {
        Self::made(trust, None, Some(token.secret()), limits::CONNECT_TIME_MAX)
    }

    /// To hosts that are known by their fingerprint alone.
    pub(crate) fn to_hosts(trust: Trust) -> Self {
        Self::made(trust, None, None, limits::GATEWAY_RETRY)
    }

    fn made(
        trust: Trust,
        cluster: Option<String>,
        token: Option<Zeroizing<String>>,
        usual: Duration,
    ) -> Self {
        let inner = Inner {
            trust,
            cluster,
            token,
            usual,
            hosts: Mutex::default(),
        };
        Self {
            inner: Arc::new(inner),
            runtime: None,
        }
    }

    fn expected(&self, host: &Fingerprint) -> Expected {
        match &self.inner.cluster {
            Some(cluster) => Expected::Member {
                cluster: cluster.clone(),
                host: *host,
            },
            None => Expected::Host(*host),
        }
    }

    /// Ways are made once and keep their connections.
    fn ways(&self, place: &Place) -> Result<Arc<Ways>, CallError> {
        let name = place.to_string();
        if let Some(ways) = self.inner.hosts.lock().get(&name) {
            return Ok(Arc::clone(ways));
        }
        let expected = self.expected(&place.host);
        let connect_timeout = match self.inner.token {
            Some(_) => limits::TOKEN_CONNECT_TIME_MAX,
            None => limits::CONNECT_TIME_MAX,
        };
        let mut ways = Vec::new();
        for address in place.addresses.iter().take(limits::WAYS_MAX) {
            let way = Way::new(&self.inner.trust, &expected, *address, connect_timeout);
            let way = way.map_err(|error| not_sent(place.told(), &error))?;
            ways.push(Arc::new(way));
        }
        let ways = Arc::new(Ways {
            ways,
            best: AtomicUsize::new(0),
        });
        let mut hosts = self.inner.hosts.lock();
        // Addresses of a host change rarely; what is not spoken to any more goes with its old ones.
        hosts.retain(|known, _| !known.starts_with(&place.host.to_string()));
        hosts.insert(name, Arc::clone(&ways));
        Ok(ways)
    }

    /// Posts `body` and returns the answer's. The other side does it once, however many copies
    /// arrive.
    ///
    /// # Errors
    /// [`CallError`]; only [`CallError::NotSent`] and [`CallError::Refused`] say that it was not
    /// done.
    #[boxed::future]
    pub async fn post(
        &self,
        place: &Place,
        path: &str,
        body: Vec<u8>,
        patience: Duration,
    ) -> Result<Vec<u8>, CallError> {
        let ways = self.ways(place)?;
        let end = Instant::now() + patience;
        let count = match body.len() {
            0..=limits::COPIED_BYTES_MAX => ways.ways.len(),
            _ => 1,
        };
        let message = Arc::new(Message {
            path: path.to_owned(),
            number: crate::random(),
            body,
            place: place.told(),
            token: self.inner.token.clone(),
        });
        let (sender, mut outcomes) = mpsc::channel(limits::WAYS_MAX);
        let first = ways.best.load(Ordering::Relaxed);
        let runtime = self.runtime.clone().unwrap_or_else(Handle::current);
        let mut started = 0;
        let mut running = 0;
        let mut last: Option<CallError> = None;
        let mut next = Instant::now();
        loop {
            // Where the host has said no it says so on every way.
            let refused = matches!(last, Some(CallError::Refused { .. }));
            let more = started < count && !refused;
            if more && (running == 0 || Instant::now() >= next) {
                let index = (first + started) % ways.ways.len().max(1);
                let Some(way) = ways.ways.get(index) else {
                    break;
                };
                let copy = Copy {
                    way: Arc::clone(way),
                    message: Arc::clone(&message),
                };
                copy.start(&runtime, index, end, sender.clone());
                started += 1;
                running += 1;
                next = Instant::now() + self.inner.usual;
                continue;
            }
            if running == 0 {
                break;
            }
            let outcome: Option<Outcome> = tokio::select! {
                outcome = outcomes.recv() => outcome,
                () = sleep_until(next), if more => None,
            };
            match outcome {
                Some((index, Ok(answer))) => {
                    ways.best.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Some((_, Err(error))) => {
                    running -= 1;
                    last = Some(worse(last, error));
                }
                None => {}
            }
        }
        ways.best.store(first + 1, Ordering::Relaxed);
        Err(last
            .unwrap_or_else(|| not_sent(place.told(), &"no valid address is known for the host")))
    }

    /// Asks for something that goes on: the connection is used for another protocol from then on.
    ///
    /// # Errors
    /// [`CallError`]
    #[boxed::future]
    pub async fn open(
        &self,
        place: &Place,
        path: &str,
        protocol: &str,
    ) -> Result<Upgraded, CallError> {
        let ways = self.ways(place)?;
        let first = ways.best.load(Ordering::Relaxed);
        let mut last = not_sent(place.told(), &"no valid address is known for the host");
        for turn in 0..ways.ways.len() {
            let index = (first + turn) % ways.ways.len();
            let Some(way) = ways.ways.get(index) else {
                break;
            };
            let asked = way
                .client
                .get(format!("{}{path}", way.base))
                .header("connection", "upgrade")
                .header("upgrade", protocol)
                .send();
            last = match timeout(limits::OPEN_TIME_MAX, asked).await {
                Ok(Ok(answer)) => return taken_over(place, answer).await,
                Ok(Err(error)) => not_sent(place.told(), &chain(&error)),
                Err(_) => not_sent(place.told(), &"timed out"),
            };
        }
        Err(last)
    }

    /// [`post`](Self::post) with JSON on both sides.
    ///
    /// # Errors
    /// As there; an answer that is not what was expected counts as lost.
    pub async fn call<Q: serde::Serialize + Sync, A: serde::de::DeserializeOwned>(
        &self,
        place: &Place,
        route: &Route<Q, A>,
        question: &Q,
        patience: Duration,
    ) -> Result<A, CallError> {
        let body = serde_json::to_vec(question).map_err(|error| not_sent(place.told(), &error))?;
        let path = route.path(self.inner.cluster.as_deref().unwrap_or_default());
        let answer = self.post(place, &path, body, patience).await?;
        read(place.told(), &answer)
    }
}

/// The connection that an answer came over, where it leaves that to another protocol.
async fn taken_over(place: &Place, answer: reqwest::Response) -> Result<Upgraded, CallError> {
    let lost = |error: reqwest::Error| CallError::Lost {
        place: place.told(),
        why: chain(&error),
    };
    let status = answer.status();
    if status == StatusCode::SWITCHING_PROTOCOLS {
        return answer.upgrade().await.map_err(lost);
    }
    let said = answer.bytes().await.map_err(lost)?;
    Err(CallError::Refused {
        place: place.told(),
        status: status.as_u16(),
        why: words(&said),
    })
}

fn read<A: serde::de::DeserializeOwned>(place: String, answer: &[u8]) -> Result<A, CallError> {
    serde_json::from_slice(answer).map_err(|error| CallError::Lost {
        place,
        why: format!("cannot parse the response, which may come from a different release: {error}"),
    })
}

/// Of two failures the one that leaves more open.
fn worse(one: Option<CallError>, other: CallError) -> CallError {
    match one {
        Some(lost @ CallError::Lost { .. }) => lost,
        _ => other,
    }
}

fn not_sent(place: String, why: &dyn fmt::Display) -> CallError {
    CallError::NotSent {
        place,
        why: why.to_string(),
    }
}

/// What is to be said.
struct Message {
    path: String,
    number: u64,
    body: Vec<u8>,
    /// For people.
    place: String,
    token: Option<Zeroizing<String>>,
}

/// One copy of a message.
struct Copy {
    way: Arc<Way>,
    message: Arc<Message>,
}

impl Copy {
    /// It goes on when another copy has answered: an exchange that is broken off costs its connection.
    fn start(self, runtime: &Handle, index: usize, end: Instant, sender: mpsc::Sender<Outcome>) {
        boxed::spawn_on(runtime, async move {
            let outcome = self.send(end).await;
            let _ = sender.try_send((index, outcome));
        });
    }

    async fn send(&self, end: Instant) -> Result<Vec<u8>, CallError> {
        let lost = |why: String| CallError::Lost {
            place: self.message.place.clone(),
            why,
        };
        let left = end.saturating_duration_since(Instant::now());
        match timeout(left, self.exchange()).await {
            Err(_) => Err(lost("timed out".to_owned())),
            Ok(Err(error)) if error.is_connect() || error.is_builder() => {
                Err(not_sent(self.message.place.clone(), &chain(&error)))
            }
            Ok(Err(error)) => Err(lost(chain(&error))),
            Ok(Ok((200, answer))) => Ok(answer),
            Ok(Ok((status, answer))) => Err(CallError::Refused {
                place: self.message.place.clone(),
                status,
                why: words(&answer),
            }),
        }
    }

    async fn exchange(&self) -> reqwest::Result<(u16, Vec<u8>)> {
        let mut question = self
            .way
            .client
            .post(format!("{}{}", self.way.base, self.message.path))
            .header(NUMBER, self.message.number.to_string())
            .header("content-type", "application/json")
            .body(self.message.body.clone());
        if let Some(token) = &self.message.token {
            question = question.header(TOKEN, token.as_str());
        }
        let answer = question.send().await?;
        let status = answer.status().as_u16();
        Ok((status, answer.bytes().await?.to_vec()))
    }
}

fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut causes: Vec<String> = causes.map(ToString::to_string).collect();
    // The outer errors only name an internal URL and a layer of the HTTP client.
    while causes.len() > 1
        && ["error sending request", "client error ("]
            .iter()
            .any(|it| causes[0].starts_with(it))
    {
        causes.remove(0);
    }
    causes
        .join(": ")
        .replace("deadline has elapsed", "timed out")
}

/// What a refusal says: the `what` of a problem, or the text as it is.
fn words(answer: &[u8]) -> String {
    #[derive(serde::Deserialize)]
    struct Problem {
        what: String,
        #[serde(default)]
        next_step: String,
    }
    match serde_json::from_slice::<Problem>(answer) {
        Ok(Problem { what, next_step }) if next_step.is_empty() => what,
        Ok(Problem { what, next_step }) => format!("{what} ({next_step})"),
        Err(_) => String::from_utf8_lossy(answer).chars().take(200).collect(),
    }
}

/// Where the consensus messages of a cluster go.
#[must_use]
pub fn message_path(cluster: &str) -> String {
    format!("/api/v1/machine/clusters/{cluster}/message")
}

impl Transport for Links {
    fn send<'a>(
        &'a self,
        _to: VoterId,
        member: &'a Member,
        message: Vec<u8>,
        patience: Duration,
    ) -> Sending<'a> {
        Box::pin(async move {
            let place: Place = member.address.parse().map_err(SendError::NotSent)?;
            self.send_message(&place, message, patience).await
        })
    }
}

impl Links {
    /// Sends a consensus message.
    pub(crate) async fn send_message(
        &self,
        place: &Place,
        message: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, SendError> {
        let path = message_path(self.inner.cluster.as_deref().unwrap_or_default());
        let sent = self.post(place, &path, message, limit).await;
        sent.map_err(|error| match error {
            CallError::Lost { .. } => SendError::Lost(error.to_string()),
            error => SendError::NotSent(error.to_string()),
        })
    }
}
