//! The hosted caches of a client: which one answers, what it has, and offers to it (MS-PCHC 3.2).

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, Response, StatusCode};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use peerdist::content::Version;
use peerdist::hosted::{self, Message, Offer, OfferedSegment};
use peerdist::{ContentInformation, SegmentId};
use tokio::time::{Instant, timeout};

use crate::causes::with_causes;
use crate::certificate::pinned;
use crate::check::host_and_port;
use crate::config::Server;
use crate::dnssd::Browser;
use crate::limits;
use crate::peer::{AskError, Asker, Peer};
use crate::status::HostedCacheStatus;
use crate::web::{BodyError, collected};

/// Why a cache is not asked whose name has no address.
const NO_ADDRESS: &str = "cannot resolve the host name";

/// The caches that a client may use. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct HostedCaches(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    named: Vec<Server>,
    /// Finds caches where none is named.
    browser: Option<Browser>,
    /// Where this client answers for blocks that it has offered.
    port: u16,
    asker: Asker,
    /// Those that did not answer, until when they are left alone.
    down: Mutex<HashMap<String, Instant>>,
    /// Why those are of no use that were asked in vain.
    silent: Mutex<HashMap<String, String>>,
    /// Somebody finds out which one answers.
    trying: tokio::sync::Mutex<()>,
    /// The one that answered last, and what did not work.
    used: Mutex<Option<String>>,
    trouble: Mutex<Option<String>>,
    tls: Mutex<HashMap<String, TlsClient>>,
}

type TlsClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

impl HostedCaches {
    /// Uses these, best first, or what is found in the network. Blocks are given at this port.
    pub(crate) fn new(named: Vec<Server>, port: u16) -> Self {
        let browser = named.is_empty().then(Browser::start);
        Self(Arc::new(Inner {
            named,
            browser,
            port,
            asker: Asker::default(),
            down: Mutex::default(),
            silent: Mutex::default(),
            trying: tokio::sync::Mutex::default(),
            used: Mutex::default(),
            trouble: Mutex::default(),
            tls: Mutex::default(),
        }))
    }

    /// All of them, best first, and what is known of each.
    pub(crate) fn status(&self) -> Vec<HostedCacheStatus> {
        let (used, silent) = (self.0.used.lock().clone(), self.0.silent.lock().clone());
        let all = self.servers().into_iter().map(|server| HostedCacheStatus {
            in_use: used.as_ref() == Some(&server.address),
            trouble: silent.get(&server.address).cloned(),
            address: server.address,
        });
        all.collect()
    }

    /// Finds out which one answers, where none has yet: people want to know before a program needs it. Nobody is left
    /// alone for what comes of it.
    pub(crate) async fn find_out(self) {
        let Ok(_trying) = self.0.trying.try_lock() else {
            return;
        };
        for server in self.servers() {
            // A program may have found one meanwhile.
            if self.0.used.lock().is_some() {
                return;
            }
            let answered = match address(&server.address).await {
                Some(at) => self
                    .0
                    .asker
                    .speaks(at)
                    .await
                    .map_err(|error| error.to_string()),
                None => Err(NO_ADDRESS.to_owned()),
            };
            match answered {
                Ok(()) => return self.worked(&server),
                Err(why) => self.note(&server, &why),
            }
        }
    }

    /// What did not work last.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.0.trouble.lock().clone()
    }

    fn servers(&self) -> Vec<Server> {
        match &self.0.browser {
            Some(browser) => browser.found(),
            None => self.0.named.clone(),
        }
    }

    /// The first cache that is not known to be down, and its address.
    async fn first(&self) -> Option<(Server, SocketAddr)> {
        for server in self.servers() {
            let down = self.0.down.lock().get(&server.address).copied();
            if down.is_some_and(|until| Instant::now() < until) {
                continue;
            }
            match address(&server.address).await {
                Some(at) => return Some((server, at)),
                None => self.give_up(&server, NO_ADDRESS),
            }
        }
        None
    }

    fn give_up(&self, server: &Server, why: &str) {
        tracing::info!(cache = server.address, why, "hosted cache is unavailable");
        let now = Instant::now();
        let mut down = self.0.down.lock();
        // Those that are found in the network come and go.
        down.retain(|_, until| *until > now);
        down.insert(server.address.clone(), now + limits::DOWN_TIME);
        drop(down);
        self.note(server, why);
        self.0.used.lock().take_if(|used| *used == server.address);
    }

    fn note(&self, server: &Server, why: &str) {
        *self.0.trouble.lock() = Some(format!("{}: {why}", server.address));
        let mut silent = self.0.silent.lock();
        // Those that are found in the network come and go.
        if silent.len() >= limits::SERVERS_MAX {
            silent.clear();
        }
        silent.insert(server.address.clone(), why.to_owned());
    }

    fn worked(&self, server: &Server) {
        self.0.silent.lock().remove(&server.address);
        *self.0.used.lock() = Some(server.address.clone());
        *self.0.trouble.lock() = None;
    }

    /// Who has something of some segments.
    pub(crate) async fn look(&self, version: Version, segments: &[SegmentId]) -> Vec<Arc<Peer>> {
        while let Some((server, at)) = self.first().await {
            let peer = Peer::new(self.0.asker.clone(), at, true);
            let asked = match version {
                // Which blocks there are is asked for each segment; here only whether anybody answers.
                Version::V1 => self.0.asker.speaks(at).await,
                Version::V2 => {
                    let held = self.0.asker.segments(at, segments).await;
                    held.map(|held| {
                        for segment in segments {
                            peer.has(segment, held.contains(segment).then_some(0));
                        }
                    })
                }
            };
            match asked {
                Ok(()) => {
                    self.worked(&server);
                    return vec![Arc::new(peer)];
                }
                // It is an older one, and may have the blocks all the same.
                Err(AskError::Nonsense) if version == Version::V2 => {
                    return vec![Arc::new(peer)];
                }
                Err(error) => self.give_up(&server, &error.to_string()),
            }
        }
        Vec::new()
    }

    /// Tells a cache of segments; it comes for them.
    pub(crate) async fn offer(&self, segments: &[Arc<ContentInformation>]) {
        let Some((server, at)) = self.first().await else {
            return;
        };
        // Offers over TLS are of version 1, which knows content information 1.0 alone.
        let old = |one: &Arc<ContentInformation>| one.version() == Version::V1;
        let (over_tls, plain) = match server.offers_over_tls() {
            Some(port) => {
                let (old, new): (Vec<_>, Vec<_>) = segments.iter().cloned().partition(old);
                (Some((port, old)), new)
            }
            None => (None, segments.to_vec()),
        };
        let mut offered = self.offer_v2(at, &plain).await;
        if let Some((port, segments)) = over_tls.filter(|(_, segments)| !segments.is_empty()) {
            offered = offered.and(self.offer_v1(&server, port, &segments).await);
        }
        if let Err(error) = offered {
            let why = with_causes(&*error);
            let said = format!("{} did not accept an offer: {why}", server.address);
            tracing::debug!(said, "offer to the hosted cache failed");
            *self.0.trouble.lock() = Some(said);
        }
    }

    async fn offer_v2(
        &self,
        at: SocketAddr,
        segments: &[Arc<ContentInformation>],
    ) -> Result<(), BodyError> {
        let offered: Vec<_> = segments.iter().filter_map(|one| offered(one)).collect();
        for offered in offered.chunks(peerdist::limits::OFFERED_SEGMENTS_MAX) {
            let message = Message::BatchedOffer(offered.to_vec());
            let port = self.0.port;
            let offer = Offer { port, message }.to_bytes();
            self.0.asker.post(at, hosted::PATH_V2, offer).await?;
        }
        Ok(())
    }

    async fn offer_v1(
        &self,
        server: &Server,
        port: u16,
        segments: &[Arc<ContentInformation>],
    ) -> Result<(), BodyError> {
        let client = self.tls_client(server).await?;
        let (host, _) = place(&server.address).ok_or("invalid hosted cache address")?;
        let host = match host.contains(':') {
            true => format!("[{host}]"),
            false => host,
        };
        let uri = format!("https://{host}:{port}{}", hosted::PATH_V1);
        let tell = async |message: Message| {
            let port = self.0.port;
            let offer = Offer { port, message }.to_bytes();
            let request = Request::builder().method(Method::POST).uri(&uri);
            let request = request.body(Full::new(Bytes::from(offer)))?;
            let answer: Response<Incoming> =
                timeout(limits::CONNECT_TIME_MAX, client.request(request)).await??;
            match answer.status() {
                StatusCode::OK => {}
                StatusCode::UNAUTHORIZED => {
                    return Err(
                        "it requires domain authentication; set its client authentication to None"
                            .into(),
                    );
                }
                other => return Err(format!("it returned HTTP status {other}").into()),
            }
            let answer = collected(answer.into_body(), 5).await?;
            hosted::Answer::parse(&answer).ok_or_else(|| BodyError::from("unexpected response"))
        };
        for information in segments {
            let Some(offered) = offered(information) else {
                continue;
            };
            let answer = tell(Message::InitialOffer(offered.segment)).await?;
            if answer == hosted::Answer::Interested {
                tell(Message::SegmentInfo {
                    tag: hosted::tag("Sanctum"),
                    information: Ok((**information).clone()),
                })
                .await?;
            }
        }
        Ok(())
    }

    async fn tls_client(&self, server: &Server) -> Result<TlsClient, BodyError> {
        if let Some(client) = self.0.tls.lock().get(&server.address) {
            return Ok(client.clone());
        }
        let config = match &server.thumbprint {
            Some(thumbprint) => pinned(thumbprint)?,
            // Reads whom the system trusts.
            None => boxed::spawn_blocking(|| outgoing::client(None)).await??,
        };
        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_connect_timeout(Some(limits::CONNECT_TIME_MAX));
        let https = HttpsConnectorBuilder::new()
            .with_tls_config(config)
            .https_only()
            .enable_http1()
            .wrap_connector(http);
        let client: TlsClient = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(limits::IDLE_TIME_MAX)
            .build(https);
        let address = server.address.clone();
        self.0.tls.lock().insert(address, client.clone());
        Ok(client)
    }
}

/// A segment in an offer of version 2.
fn offered(information: &ContentInformation) -> Option<OfferedSegment> {
    let segment = information.segments().first()?;
    Some(OfferedSegment {
        block_bytes: segment.block_bytes(),
        length: segment.length,
        tag: hosted::tag("Sanctum"),
        algorithm: Some(information.algorithm()),
        segment: segment.id(information.algorithm()),
    })
}

/// A server's name and port.
fn place(server: &str) -> Option<(String, u16)> {
    host_and_port(server, limits::HOSTED_PORT)
}

/// Where a server answers.
async fn address(server: &str) -> Option<SocketAddr> {
    let found = tokio::net::lookup_host(place(server)?);
    let found = timeout(limits::RETRIEVAL_TIME_MAX, found);
    found.await.ok()?.ok()?.next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn servers_are_named_with_or_without_a_port() {
        for (name, expected) in [
            ("127.0.0.1", "127.0.0.1:80"),
            ("127.0.0.1:8080", "127.0.0.1:8080"),
            ("[::1]:8080", "[::1]:8080"),
            ("::1", "[::1]:80"),
            ("[::1]", "[::1]:80"),
        ] {
            assert_eq!(address(name).await, expected.parse().ok(), "{name}");
        }
        assert_eq!(address("127.0.0.1:99999").await, None);
    }
}
