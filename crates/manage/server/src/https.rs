//! HTTPS listeners, for cluster hosts and for users.
//!
//! Both share a port. Hosts ask for a special server name (SNI) and present certificates; all other clients get the
//! console's certificate and sign in. Separate settings enable each kind on an address, so a cluster network need not
//! expose the console. Cluster addresses serve hosts, and also users once any node's console is on a network. They are bound
//! before they are assigned to this host, so the new owner answers at once.
//!
//! Users are served on the API's runtime, so their requests cannot delay votes and heartbeats.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use api::health::{HealthCheck, HealthStatus};
use auth::Address;
use axum::Router;
use axum::body::{Body, HttpBody as _, to_bytes};
use axum::http::{Request, Response, StatusCode, header};
use axum::response::IntoResponse as _;
use boxed::JoinSet;
use events::Draft;
use host_ops::accounts;
use host_ops::pacer::Pacer;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use node::trust::is_of_hosts;
use parking_lot::RwLock;

use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::server::TlsStream;
use tower::ServiceExt as _;

use crate::listen_addresses::{Open, bind, is_unassigned, notice_loss, wanted};
use crate::router::{Routers, answer_forwarded_request, answer_network_request};
use crate::{App, certificate, forward, limits, peer_api, plain_http, unread_body};

/// The event code and health check for an address that cannot be bound, or that the host does not have.
const UNUSABLE: &str = "address-unusable";
const UNUSABLE_REMEDY: &str = "make sure that this host has the address and that no other program uses the port, or \
    choose another with `sanctum host set --console` or `sanctum host set --listen`";

/// A TLS connection begins with this byte (RFC 8446, 5.1: a handshake record).
const HANDSHAKE: u8 = 22;

/// HTTP/2, as TLS names it (RFC 7301).
const MANY_AT_ONCE: &[u8] = b"h2";

#[expect(clippy::cast_possible_truncation, reason = "a few KiB")]
const HEAD_BYTES: u32 = limits::HEAD_BYTES_MAX as u32;

/// All listeners; they end with this.
#[derive(Debug)]
pub struct Listeners {
    _tasks: JoinSet<()>,
}

/// What every listener has.
#[derive(Clone)]
struct Front {
    app: App,
    machines: Router,
    people: Routers,
    /// Serves people.
    api: Handle,
    open: Arc<RwLock<BTreeMap<SocketAddr, Open>>>,
}

impl Front {
    /// `open` follows the settings only after a pause, but a client may connect as soon as its change has returned.
    fn serves_console(&self, address: SocketAddr) -> bool {
        let is_open = self.open.read().get(&address).is_some_and(|it| it.people);
        let current = self.app.current();
        is_open || current.is_ok_and(|it| it.document.service.console.contains(&address))
    }
}

impl Listeners {
    /// Binds the addresses before it returns, and reports failures to the health monitor. `api` serves users.
    pub fn start(app: App, api: Handle, assets: console_assets::Assets) -> Self {
        let runtime = app.cluster().runtime().clone();
        let mut tasks = JoinSet::new();
        let renewal = Box::pin(certificate::follow(
            Arc::clone(&app.certificate),
            changes::Admin::clone(&app),
            app.cluster().clone(),
        ));
        let accounts = accounts::follow(host_ops::HostOps::clone(&app));
        let site = app.site_certificate.clone().follow();
        // One task, because two tasks that wake together also wake a second worker thread.
        tasks.spawn_on(
            async move {
                tokio::join!(site, renewal, accounts);
            },
            &api,
        );
        let front = Front {
            machines: peer_api::router(app.clone()),
            people: Routers::of(&app, assets),
            api,
            open: Arc::default(),
            app,
        };
        let _entered = runtime.enter();
        let mut sockets = Sockets::default();
        sockets.update(&front);
        tasks.spawn(sockets.follow(front));
        Self { _tasks: tasks }
    }
}

/// The listeners, and the errors of the addresses that cannot be used.
#[derive(Default)]
struct Sockets {
    listeners: BTreeMap<SocketAddr, JoinSet<()>>,
    errors: BTreeMap<SocketAddr, String>,
}

impl Sockets {
    /// Follows the settings, and retries the addresses that failed.
    async fn follow(mut self, front: Front) {
        let mut pacer = Pacer::new(&front.app, front.app.cluster(), limits::LISTENERS_TEND);
        let mut certificate = front.app.site_certificate.watch();
        loop {
            self.update(&front);
            tokio::select! {
                () = pacer.wait(!self.errors.is_empty()) => {}
                Ok(()) = certificate.changed() => {}
            }
        }
    }

    fn update(&mut self, front: &Front) {
        let wanted = wanted(&front.app, &front.app.site_certificate.challenge_ports());
        front.open.write().clone_from(&wanted);
        front
            .app
            .bound
            .lock()
            .retain(|address| wanted.contains_key(address));
        self.listeners
            .retain(|address, _| wanted.contains_key(address));
        self.errors
            .retain(|address, _| wanted.contains_key(address));
        for (address, open) in wanted {
            let error = match self.listen(front, address) {
                Err(error) => error.to_string(),
                Ok(()) if !open.floating && is_unassigned(address) => {
                    format!("this host does not have the address {}", address.ip())
                }
                Ok(()) => {
                    self.errors.remove(&address);
                    continue;
                }
            };
            if self.errors.insert(address, error.clone()).as_ref() != Some(&error) {
                tracing::error!(%address, error, "cannot listen for HTTPS connections");
                front.app.events().record(unreached(address, &error));
            }
        }
        let check = |(address, error): (&SocketAddr, &String)| {
            let message =
                format!("cannot listen on {address} for the web console, API or cluster traffic");
            HealthCheck::new(
                HealthStatus::Warning,
                UNUSABLE,
                &address.to_string(),
                message,
            )
            .cause(error)
            .remedy(UNUSABLE_REMEDY)
        };
        let checks = self.errors.iter().map(check).collect();
        front.app.health().report(UNUSABLE, checks);
    }

    /// Starts a listener, unless the address has one.
    fn listen(&mut self, front: &Front, address: SocketAddr) -> std::io::Result<()> {
        if self.listeners.contains_key(&address) {
            return Ok(());
        }
        let mut bound = front.app.bound.lock();
        let listener = bind(address)?;
        bound.insert(address);
        drop(bound);
        tracing::info!(%address, "listening for HTTPS connections");
        let task = self.listeners.entry(address).or_default();
        task.spawn(accept(front.clone(), listener));
        Ok(())
    }
}

fn unreached(address: SocketAddr, error: &str) -> Draft {
    let message = format!(
        "Cannot listen on {address}; the web console, API or cluster traffic is unavailable at this address"
    );
    let draft = Draft::warning(UNUSABLE, &address.to_string(), &message).cause(error);
    draft.next_step(UNUSABLE_REMEDY)
}

async fn accept(front: Front, listener: TcpListener) {
    let mut places = Places::default();
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTPS connection");
                sleep(limits::ACCEPT_PAUSE).await;
                continue;
            }
        };
        if !places.make_room() {
            tracing::warn!("connection refused: the limit of HTTPS connections is reached");
            continue;
        }
        let from = stream.peer_addr().map(|peer| peer.ip().to_canonical());
        let Ok(from) = from else {
            continue;
        };
        let who = Arc::new(AtomicU8::new(STRANGER));
        let task = connections.spawn(greet(stream, front.clone(), Arc::clone(&who)));
        places.0.push_back(Guest { task, from, who });
    }
}

/// Somebody who has not shown who they are, or not any more.
const STRANGER: u8 = 0;
/// A user or a token.
const PERSON: u8 = 1;
/// A member of a cluster.
const MEMBER: u8 = 2;

struct Guest {
    task: AbortHandle,
    from: IpAddr,
    who: Arc<AtomicU8>,
}

impl Guest {
    fn is(&self, who: u8) -> bool {
        self.who.load(Ordering::Relaxed) == who
    }
}

/// The connections at an address, oldest first.
#[derive(Default)]
struct Places(VecDeque<Guest>);

impl Places {
    /// Where all places are taken, ends the oldest connection of a stranger, else one of the address with most
    /// people: neither keeps members out. Whether a place is free.
    fn make_room(&mut self) -> bool {
        self.0.retain(|guest| !guest.task.is_finished());
        if self.0.len() < limits::NETWORK_CONNECTIONS_MAX {
            return true;
        }
        let stranger = self.0.iter().position(|guest| guest.is(STRANGER));
        let ended = stranger.or_else(|| self.oldest_of_most());
        let ended = ended.and_then(|place| self.0.remove(place));
        ended.inspect(|guest| guest.task.abort()).is_some()
    }

    fn oldest_of_most(&self) -> Option<usize> {
        let mut by_address: BTreeMap<IpAddr, (usize, usize)> = BTreeMap::new();
        for (place, guest) in self
            .0
            .iter()
            .enumerate()
            .filter(|(_, guest)| guest.is(PERSON))
        {
            by_address.entry(guest.from).or_insert((0, place)).0 += 1;
        }
        let most = by_address.into_values().max_by_key(|(count, _)| *count);
        most.map(|(_, oldest)| oldest)
    }
}

/// Finds out who has connected, and serves them.
async fn greet(stream: TcpStream, front: Front, who: Arc<AtomicU8>) {
    let _ = stream.set_nodelay(true);
    notice_loss(&stream);
    let (Ok(peer), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else {
        return;
    };
    let mut first = [0];
    let began = timeout(limits::HEAD_TIME_MAX, stream.peek(&mut first)).await;
    if !matches!(began, Ok(Ok(1))) {
        return;
    }
    if first != [HANDSHAKE] {
        let _ = timeout(
            limits::HEAD_TIME_MAX,
            plain_http::answer(
                stream,
                local,
                front.serves_console(local),
                &front.app.site_certificate,
            ),
        )
        .await;
        return;
    }
    let open = front.open.read().get(&local).copied().unwrap_or_default();
    let hello = LazyConfigAcceptor::new(Acceptor::default(), stream);
    let Ok(Ok(hello)) = timeout(limits::HEAD_TIME_MAX, hello).await else {
        tracing::debug!(%peer, "TLS handshake failed or timed out");
        return;
    };
    let is_machine = hello.client_hello().server_name().is_some_and(is_of_hosts);
    if is_machine && open.machines {
        let config = front.app.cluster().trust().server_config();
        let stream = timeout(limits::HEAD_TIME_MAX, hello.into_stream(config)).await;
        if let Ok(Ok(stream)) = stream {
            serve_machine(stream, &front, &who).await;
        }
        return;
    }
    // Clients send no name when they connect to an address.
    let name = hello
        .client_hello()
        .server_name()
        .map_or_else(|| local.ip().to_string(), str::to_owned);
    let config = front
        .app
        .site_certificate
        .config_for(&name)
        .or_else(|| front.app.certificate.config());
    let Some(config) = config.filter(|_| !is_machine && front.serves_console(local)) else {
        return;
    };
    let api = front.api.clone();
    let served = async move {
        let stream = timeout(limits::HEAD_TIME_MAX, hello.into_stream(config)).await;
        if let Ok(Ok(stream)) = stream {
            serve_person(stream, front, (local, Address(peer.ip())), who).await;
        }
    };
    let mut task = JoinSet::new();
    task.spawn_on(served, &api);
    task.join_next().await;
}

async fn serve_machine(stream: TlsStream<TcpStream>, front: &Front, who: &AtomicU8) {
    let connection = stream.get_ref().1;
    let certificates = connection.peer_certificates().unwrap_or_default();
    let trust = front.app.cluster().trust();
    let caller = trust.caller(connection.server_name(), certificates);
    if peer_api::is_member(&front.app, &caller) {
        who.store(MEMBER, Ordering::Relaxed);
    }
    let answer = |mut request: Request<Incoming>| {
        request.extensions_mut().insert(caller.clone());
        let (front, caller) = (front.clone(), caller.clone());
        async move {
            if !forward::is_forwarded(&request) {
                return front.machines.oneshot(request.map(Body::new)).await;
            }
            let mut task = JoinSet::new();
            task.spawn_on(
                async move {
                    answer_forwarded_request(front.app, front.people, caller, taken(request).await)
                        .await
                },
                &front.api,
            );
            let response = task.join_next().await.and_then(Result::ok);
            Ok(response.unwrap_or_else(|| StatusCode::INTERNAL_SERVER_ERROR.into_response()))
        }
    };
    serve(stream, limits::MACHINE_IDLE_MAX, answer).await;
}

async fn serve_person(
    stream: TlsStream<TcpStream>,
    front: Front,
    (local, from): (SocketAddr, Address),
    who: Arc<AtomicU8>,
) {
    let many = stream.get_ref().1.alpn_protocol() == Some(MANY_AT_ONCE);
    let answer = move |request: Request<Incoming>| {
        let (app, doors) = (front.app.clone(), front.people.clone());
        let who = Arc::clone(&who);
        let serves_console = front.serves_console(local);
        async move {
            if !serves_console {
                return Ok(StatusCode::MISDIRECTED_REQUEST.into_response());
            }
            let is_known = || who.store(PERSON, Ordering::Relaxed);
            let request = taken(request).await;
            Ok(answer_network_request(&app, doors, from, request, is_known).await)
        }
    };
    if many {
        serve_many(stream, answer).await;
    } else {
        serve(stream, limits::HEAD_TIME_MAX, answer).await;
    }
}

/// A request with its body, where that is small. Over HTTP/2 an answer that comes before the body was taken ends the
/// stream, which some clients take for an exchange that broke off.
async fn taken(request: Request<Incoming>) -> Request<Body> {
    let (parts, body) = request.into_parts();
    let size = body.size_hint().exact();
    let body = match size.and_then(|size| usize::try_from(size).ok()) {
        Some(size @ 1..=limits::SMALL_BODY_BYTES) => {
            let whole = timeout(limits::BODY_TIME_MAX, to_bytes(Body::new(body), size)).await;
            // One that does not come is a wrong one to whoever reads it.
            whole.map_or_else(
                |_| Body::empty(),
                |whole| Body::from(whole.unwrap_or_default()),
            )
        }
        // This client sends its body only when a handler reads it.
        _ if parts.headers.contains_key(header::EXPECT) => Body::new(body),
        _ => unread_body::discard_on_drop(Body::new(body)),
    };
    Request::from_parts(parts, body)
}

/// A browser opens few connections to a host, for all its windows together: over one of HTTP/2 each of them can
/// follow the news.
async fn serve_many<F>(
    stream: TlsStream<TcpStream>,
    answer: impl Fn(Request<Incoming>) -> F + Send + 'static,
) where
    F: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
{
    let served = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(limits::HEAD_TIME_MAX)
        .keep_alive_timeout(limits::HEAD_TIME_MAX)
        .max_concurrent_streams(limits::STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service_fn(answer))
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "HTTP/2 connection failed");
    }
}

async fn serve<F>(
    stream: TlsStream<TcpStream>,
    idle: Duration,
    answer: impl Fn(Request<Incoming>) -> F,
) where
    F: Future<Output = Result<Response<Body>, Infallible>>,
{
    let served = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(idle)
        .max_headers(limits::HEADERS_MAX)
        .max_buf_size(limits::HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service_fn(answer))
        .with_upgrades()
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "HTTP/1 connection failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full(tasks: &mut JoinSet<()>, who: impl Fn(usize) -> (u8, u8)) -> Places {
        let mut places = Places::default();
        for index in 0..limits::NETWORK_CONNECTIONS_MAX {
            assert!(places.make_room());
            let (who, last) = who(index);
            places.0.push_back(Guest {
                task: tasks.spawn(std::future::pending()),
                from: [10, 0, 0, last].into(),
                who: Arc::new(AtomicU8::new(who)),
            });
        }
        places
    }

    #[tokio::test]
    async fn strangers_make_room_and_then_people_where_most_are() {
        let mut tasks = JoinSet::new();
        let mut places = full(&mut tasks, |index| match index {
            3 => (STRANGER, 1),
            0..300 => (MEMBER, 2),
            300..350 => (PERSON, 3),
            _ => (PERSON, 4),
        });
        assert!(places.make_room());
        assert!(!places.0.iter().any(|guest| guest.is(STRANGER)));
        let count = |places: &Places, who| places.0.iter().filter(|guest| guest.is(who)).count();
        places.0.push_back(Guest {
            task: tasks.spawn(std::future::pending()),
            from: [10, 0, 0, 2].into(),
            who: Arc::new(AtomicU8::new(MEMBER)),
        });
        let few = |places: &Places| {
            places
                .0
                .iter()
                .filter(|guest| guest.from == IpAddr::from([10, 0, 0, 3]))
                .count()
        };
        assert_eq!((count(&places, MEMBER), few(&places)), (300, 50));
        assert!(places.make_room());
        assert_eq!((count(&places, MEMBER), few(&places)), (300, 50));
        assert_eq!(count(&places, PERSON), 211);
    }

    #[tokio::test]
    async fn members_make_no_room() {
        let mut tasks = JoinSet::new();
        assert!(!full(&mut tasks, |_| (MEMBER, 1)).make_room());
    }
}
