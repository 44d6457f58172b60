//! Asking other servers: a client for HTTP and HTTPS that knows where it may go.

mod connector;
pub(crate) mod share;

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Request, Response, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::{RwLock, RwLockReadGuard};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tower_service::Service;

use self::connector::Connector;
use crate::config::{Config, Upstream};
use crate::limits;
use crate::web::{Body, passed_within};

/// The characters of a name that are percent-encoded in a URL: all but the unreserved ones (RFC 3986).
pub(crate) const NAME: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Where requests may go.
#[derive(Clone, Debug)]
pub(crate) enum Reach {
    /// To a server that an administrator has named.
    Named,
    /// To what programs ask for: not to this host itself (these are its addresses; as long as there are none nobody is
    /// gone to), nor to what is behind the same cable alone. Whoever can use the proxy must not get where only this host
    /// gets.
    Asked(Arc<RwLock<Vec<IpAddr>>>),
}

impl Reach {
    /// Whether an address may be gone to.
    pub(crate) fn allows(&self, address: IpAddr) -> bool {
        let Self::Asked(own) = self else {
            return true;
        };
        let address = address.to_canonical();
        let local = match address {
            IpAddr::V4(address) => {
                address.is_link_local() || address.is_broadcast() || address.octets()[0] == 0
            }
            IpAddr::V6(address) => address.is_unicast_link_local(),
        };
        let nobody = address.is_loopback() || address.is_unspecified() || address.is_multicast();
        let own = own.read();
        !(local || nobody || own.is_empty() || own.contains(&address))
    }

    /// The addresses of a host that may be gone to.
    ///
    /// # Errors
    /// The name has none, or none that may be.
    pub(crate) async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let host = host.trim_matches(['[', ']']);
        let found: Vec<SocketAddr> = tokio::net::lookup_host((host, port)).await?.collect();
        let allowed: Vec<_> = found
            .into_iter()
            .filter(|address| self.allows(address.ip()))
            .collect();
        match allowed.is_empty() {
            true => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!(
                    "the proxy refuses to connect to {host}: the address is local to this host or link-local"
                ),
            )),
            false => Ok(allowed),
        }
    }
}

/// Looks names up, and keeps to the reach.
#[derive(Clone, Debug)]
struct Resolver(Reach);

impl Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let reach = self.0.clone();
        Box::pin(async move { Ok(reach.resolve(name.as_str(), 0).await?.into_iter()) })
    }
}

/// Why a server did not answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OriginError {
    /// The address is one that the proxy does not go to.
    #[error("the proxy refuses to connect to {0}: the address is local to this host or link-local")]
    Forbidden(String),
    /// No connection, or none that lasted.
    #[error("no response from {0}: {cause}", cause = outgoing::describe(.1))]
    Failed(String, Error),
    /// The upstream proxy answered in the server's place.
    #[error("the upstream proxy did not reach {0}: it returned HTTP status {1}")]
    Upstream(String, hyper::StatusCode),
    /// Not within the bound.
    #[error("no response from {0} within {1} s (branch.response_timeout)")]
    Late(String, u64),
}

type WebClient = Client<HttpsConnector<Connector>, Body>;

/// Asks servers. Cheap to clone; its connections are kept and used again.
///
/// Whoever may prove himself to a connection (`Negotiate`, `NTLM`) gets one for this request alone, or the next client
/// would be taken for him. That is enough for Kerberos, whose ticket comes with the request. `NTLM` needs the same
/// connection for its second request, and so never works, neither by itself nor within `Negotiate`.
#[derive(Clone, Debug)]
pub(crate) struct Origins {
    clients: Arc<RwLock<Clients>>,
    tls: Arc<rustls::ClientConfig>,
    reach: Reach,
    /// Sessions on SMB file servers.
    pub(crate) shares: share::Pool,
}

/// The parts of [`Origins`] that depend on the settings.
#[derive(Debug)]
struct Clients {
    kept: WebClient,
    single: WebClient,
    connector: Connector,
    upstream: Option<Upstream>,
    /// How long a server may take to begin or continue a response.
    timeout: Duration,
}

impl Clients {
    fn new(reach: &Reach, tls: &rustls::ClientConfig, upstream: Option<Upstream>) -> Self {
        let connector = Connector::new(reach.clone(), upstream.as_ref());
        let client = |idle| {
            let https = HttpsConnectorBuilder::new()
                .with_tls_config(tls.clone())
                .https_or_http()
                .enable_http1()
                .wrap_connector(connector.clone());
            Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(limits::IDLE_TIME_MAX)
                .pool_max_idle_per_host(idle)
                .build(https)
        };
        Self {
            kept: client(limits::IDLE_CONNECTIONS),
            single: client(0),
            connector,
            upstream,
            timeout: Duration::from_secs(limits::ANSWER_SECONDS.into()),
        }
    }
}

impl Origins {
    /// Waits for the disk.
    ///
    /// # Errors
    /// The cryptographic library lacks TLS.
    pub(crate) fn new(reach: Reach) -> Result<Self, trust::TrustError> {
        let tls = Arc::new(outgoing::client(None)?);
        let clients = Arc::new(RwLock::new(Clients::new(&reach, &tls, None)));
        Ok(Self {
            clients,
            tls,
            shares: share::Pool::new(reach.clone()),
            reach,
        })
    }

    /// Applies the upstream proxy and the response timeout to new requests.
    pub(crate) fn apply(&self, config: &Config) {
        let mut clients = self.clients.write();
        if clients.upstream != config.upstream {
            *clients = Clients::new(&self.reach, &self.tls, config.upstream.clone());
        }
        let seconds = config.answer_seconds.unwrap_or(limits::ANSWER_SECONDS);
        clients.timeout = Duration::from_secs(seconds.into());
    }

    /// The clients for the current proxy. A connection that was opened for another proxy must not be reused.
    fn clients(&self) -> RwLockReadGuard<'_, Clients> {
        if self.clients.read().connector.is_outdated() {
            let mut clients = self.clients.write();
            *clients = Clients {
                timeout: clients.timeout,
                ..Clients::new(&self.reach, &self.tls, clients.upstream.clone())
            };
        }
        self.clients.read()
    }

    pub(crate) fn upstream(&self) -> Option<Upstream> {
        self.clients.read().upstream.clone()
    }

    /// Passes a server's response body on. It ends with an error if the server pauses for longer than the timeout.
    pub(crate) fn passed(&self, body: Incoming) -> Body {
        passed_within(body, self.clients.read().timeout)
    }

    /// Whether `host` is an IP address outside the reach. Names are checked when they are resolved.
    fn is_forbidden(&self, host: &str) -> bool {
        let literal: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
        literal.is_some_and(|address| !self.reach.allows(address))
    }

    /// Opens a TCP connection to the HTTPS port of a server.
    ///
    /// # Errors
    /// [`io::ErrorKind::PermissionDenied`] if the host is outside the reach, and connection errors.
    pub(crate) async fn tunnel(&self, host: &str) -> io::Result<TcpStream> {
        let uri: Uri = format!("https://{host}")
            .parse()
            .map_err(io::Error::other)?;
        let mut connector = self.clients().connector.clone();
        if self.is_forbidden(host) || connector.proxy_for(&uri).is_none() {
            let addresses = self.reach.resolve(host, 443).await?;
            return TcpStream::connect(addresses.as_slice()).await;
        }
        let stream = connector.call(uri).await.map_err(io::Error::other)?;
        Ok(stream.into_inner().tcp)
    }

    /// Sends a request whose address is whole, and waits for the head of the answer. A body may take as long as it needs,
    /// if only it goes on.
    ///
    /// # Errors
    /// See [`OriginError`].
    pub(crate) async fn send(
        &self,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, OriginError> {
        let server = server_of(request.uri());
        if self.is_forbidden(request.uri().host().unwrap_or_default()) {
            return Err(OriginError::Forbidden(server));
        }
        let (client, within) = {
            let clients = self.clients();
            clients.connector.authorize(&mut request);
            match proves_connection(request.headers()) {
                true => (clients.single.clone(), clients.timeout),
                false => (clients.kept.clone(), clients.timeout),
            }
        };
        let (moves, moved) = watch::channel(());
        let request = with_its_body(request, moves);
        let has_login = request.headers().contains_key(header::PROXY_AUTHORIZATION);
        tokio::select! {
            answer = client.request(request) => match answer {
                // Squid's error pages can quote the request with its credentials.
                Ok(page) if has_login && page.headers().contains_key("x-squid-error") => {
                    Err(OriginError::Upstream(server, page.status()))
                }
                answer => answer.map_err(|error| OriginError::Failed(server, error)),
            },
            () = stopped(moved, within) => Err(OriginError::Late(server, within.as_secs())),
        }
    }
}

/// A request that says how its body ends, whatever its method, and tells when that goes on.
fn with_its_body(mut request: Request<Body>, moves: watch::Sender<()>) -> Request<Body> {
    if request.body().is_end_stream() {
        return request;
    }
    if request.body().size_hint().exact().is_none() {
        // Of some methods nobody expects a body that does not say how long it is, and it would be left out.
        let chunked = HeaderValue::from_static("chunked");
        request.headers_mut().remove(header::CONTENT_LENGTH);
        request
            .headers_mut()
            .insert(header::TRANSFER_ENCODING, chunked);
    }
    request.map(|body| {
        let told = body.inspect_frame(move |_| {
            moves.send_replace(());
        });
        told.boxed_unsync()
    })
}

/// Waits until a body has not gone on for so long, or has come to its end so long ago.
async fn stopped(mut moved: watch::Receiver<()>, within: Duration) {
    while let Ok(went_on) = timeout(within, moved.changed()).await {
        if went_on.is_err() {
            return sleep(within).await;
        }
    }
}

/// Whether a request may make its connection that of a user. What proves him counts once.
pub(crate) fn proves_connection(headers: &HeaderMap) -> bool {
    let begins = |proof: &HeaderValue, scheme: &str| {
        let first = proof.as_bytes().get(..scheme.len());
        first.is_some_and(|first| first.eq_ignore_ascii_case(scheme.as_bytes()))
    };
    let mut proofs = headers.get_all(header::AUTHORIZATION).iter();
    proofs.any(|proof| begins(proof, "negotiate") || begins(proof, "ntlm"))
}

fn server_of(uri: &Uri) -> String {
    uri.authority()
        .map_or_else(|| "the server".to_owned(), |at| at.host().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web::{Answer, Caller, Handler, Listening, whole};

    /// Tells which connection a request came over.
    #[derive(Clone)]
    struct Teller;

    impl Handler for Teller {
        async fn answer(&self, _: Request<Incoming>, caller: Caller) -> Answer {
            Answer::new(whole(caller.address.port().to_string()))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_may_take_long_but_not_stop() {
        let (moves, moved) = watch::channel(());
        let within = Duration::from_secs(60);
        let began = tokio::time::Instant::now();
        let stopped = tokio::spawn(stopped(moved, within));
        for _ in 0..5 {
            sleep(within / 2).await;
            moves.send_replace(());
        }
        sleep(within / 2).await;
        drop(moves);
        stopped.await.unwrap();
        assert_eq!(began.elapsed().as_secs(), 4 * 60);
    }

    #[test]
    fn nobody_is_gone_to_before_this_host_knows_itself() {
        let own: Arc<RwLock<Vec<IpAddr>>> = Arc::default();
        let reach = Reach::Asked(Arc::clone(&own));
        let [here, there] = [[10, 0, 0, 1], [10, 0, 0, 2]].map(IpAddr::from);
        assert!(!reach.allows(here) && !reach.allows(there));
        own.write().push(here);
        assert!(!reach.allows(here) && reach.allows(there));
    }

    #[tokio::test]
    async fn t16_nobody_gets_a_connection_that_is_somebodys() {
        let anywhere = ([127, 0, 0, 1], 0).into();
        let server = Listening::start(anywhere, None, Teller).unwrap();
        let origins = Origins::new(Reach::Named).unwrap();
        let ask = async |proof: Option<&'static str>| {
            let mut request = Request::new(whole(""));
            *request.uri_mut() = format!("http://{}/", server.address).parse().unwrap();
            if let Some(proof) = proof {
                let proof = HeaderValue::from_static(proof);
                request.headers_mut().insert(header::AUTHORIZATION, proof);
            }
            let answer = origins.send(request).await;
            let body = answer.unwrap().into_body();
            crate::web::collected(body, 10).await.unwrap()
        };
        let first = ask(Some("Basic b25lOnR3bw==")).await;
        assert_eq!(ask(None).await, first);
        for proof in ["Negotiate YII=", "NTLM TlRMTVNTUAAB", "ntlm TlRMTVNTUAAB"] {
            let of_user = ask(Some(proof)).await;
            assert_ne!(of_user, first, "{proof}");
            assert_eq!(ask(None).await, first, "{proof}");
        }
    }
}
