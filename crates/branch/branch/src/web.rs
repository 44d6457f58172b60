//! HTTP as everything here needs it: bodies, and listeners with bounds.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use boxed::JoinSet;
use futures_util::{Stream, TryStreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Body as HttpBody, Bytes, Frame, Incoming, SizeHint};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, interval, sleep, timeout};
use tokio_io_timeout::TimeoutWriter;
use tokio_rustls::TlsAcceptor;

use crate::limits;
use crate::network::source_of;

/// Whatever ends a body early.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// A body of ours.
pub(crate) type Body = UnsyncBoxBody<Bytes, BodyError>;

/// An answer of ours.
pub(crate) type Answer = Response<Body>;

/// A body that is there.
pub(crate) fn whole(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into())
        .map_err(|never: Infallible| match never {})
        .boxed_unsync()
}

/// A body that comes in pieces; an error cuts the connection, so that nobody takes it for whole.
pub(crate) fn pieces<S>(stream: S) -> Body
where
    S: Stream<Item = Result<Bytes, BodyError>> + Send + 'static,
{
    // At an error, hyper drops what it has not flushed, even the header. It flushes when the body is pending.
    let stream = stream.or_else(|error| async {
        tokio::task::yield_now().await;
        Err(error)
    });
    StreamBody::new(stream.map_ok(Frame::data)).boxed_unsync()
}

/// What somebody else sends, passed on. Where nothing comes for too long, it ends with an error.
pub(crate) fn passed(body: Incoming) -> Body {
    passed_within(body, limits::STALL_TIME_MAX)
}

/// Like [`passed`], with the longest pause that is allowed.
pub(crate) fn passed_within(body: Incoming, timeout: Duration) -> Body {
    GoesOn {
        body,
        timeout,
        stops: None,
    }
    .boxed_unsync()
}

/// See [`passed`].
struct GoesOn<B> {
    body: B,
    timeout: Duration,
    /// Runs while the next frame is awaited.
    stops: Option<Pin<Box<Sleep>>>,
}

impl<B> HttpBody for GoesOn<B>
where
    B: HttpBody<Data = Bytes, Error: Into<BodyError>> + Unpin,
{
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        // What has come counts, however long its reader was away.
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.stops = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        let timeout = self.timeout;
        let timer = || Box::pin(sleep(timeout));
        ready!(self.stops.get_or_insert_with(timer).as_mut().poll(cx));
        Poll::Ready(Some(Err("timed out waiting for data".into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// An answer that says one thing to a person.
pub(crate) fn text(status: StatusCode, text: impl Into<String>) -> Answer {
    let mut answer = Response::new(whole(text.into()));
    *answer.status_mut() = status;
    let plain = header::HeaderValue::from_static("text/plain; charset=utf-8");
    answer.headers_mut().insert(header::CONTENT_TYPE, plain);
    answer
}

/// An answer that says nothing, after which the connection ends.
pub(crate) fn dropped(status: StatusCode) -> Answer {
    let mut answer = Response::new(whole(Bytes::new()));
    *answer.status_mut() = status;
    let close = header::HeaderValue::from_static("close");
    answer.headers_mut().insert(header::CONNECTION, close);
    answer
}

/// Takes a body that is no longer than a bound and does not stop for long.
pub(crate) async fn collected(mut body: Incoming, most: usize) -> Result<Bytes, BodyError> {
    let mut all = Vec::new();
    while let Some(frame) = timeout(limits::STALL_TIME_MAX, body.frame()).await? {
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        if all.len() + data.len() > most {
            return Err(format!("the body is longer than {most} bytes").into());
        }
        all.extend_from_slice(&data);
    }
    Ok(all.into())
}

/// Whose request it is.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The other end of the connection.
    pub(crate) address: SocketAddr,
    /// It came over TLS.
    pub(crate) secure: bool,
    line: Arc<Line>,
}

impl Caller {
    /// Holds a place until the answer that is being made has gone to the kernel, or the connection ends; which it does
    /// when that takes longer than `most`.
    pub(crate) fn until_sent(&self, place: Upload, most: Duration) {
        self.line.under_way.lock().held = Some((place, Instant::now() + most));
    }
}

/// Places of those who are sent blocks at once. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Uploads {
    places: Arc<Semaphore>,
    /// Those that one source may have.
    most: usize,
    taken: Arc<Mutex<HashMap<u64, usize>>>,
}

/// A place among them.
#[derive(Debug)]
pub(crate) struct Upload {
    source: u64,
    taken: Arc<Mutex<HashMap<u64, usize>>>,
    _place: OwnedSemaphorePermit,
}

impl Uploads {
    pub(crate) fn new(places: u32) -> Self {
        let places = places as usize;
        Self {
            places: Arc::new(Semaphore::new(places)),
            most: (places / limits::UPLOADS_SHARE).max(limits::BLOCKS_FROM_ONE),
            taken: Arc::default(),
        }
    }

    /// A place for a host, where there is one and its source has not had its share.
    pub(crate) fn take(&self, host: IpAddr) -> Option<Upload> {
        let place = Arc::clone(&self.places).try_acquire_owned().ok()?;
        let source = source_of(host);
        let mut all = self.taken.lock();
        let taken = all.entry(source).or_default();
        if *taken >= self.most && !host.to_canonical().is_loopback() {
            return None;
        }
        *taken += 1;
        drop(all);
        Some(Upload {
            source,
            taken: Arc::clone(&self.taken),
            _place: place,
        })
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let mut all = self.taken.lock();
        if let Some(taken) = all.get_mut(&self.source) {
            *taken -= 1;
            if *taken == 0 {
                all.remove(&self.source);
            }
        }
    }
}

/// A connection among others.
#[derive(Debug)]
struct Line {
    host: IpAddr,
    source: u64,
    end: Notify,
    under_way: Mutex<UnderWay>,
}

/// What is answered on a connection: one request at a time.
#[derive(Debug)]
struct UnderWay {
    /// Since when there is nothing.
    idle: Option<Instant>,
    /// Hyper has taken the whole answer: at the next flush it has left.
    taken: bool,
    /// What the answer holds, and when it must have left.
    held: Option<(Upload, Instant)>,
}

impl Line {
    fn new(host: IpAddr) -> Arc<Self> {
        Arc::new(Self {
            host,
            source: source_of(host),
            end: Notify::new(),
            under_way: Mutex::new(UnderWay {
                idle: Some(Instant::now()),
                taken: false,
                held: None,
            }),
        })
    }

    /// Ends the connection where an answer should have left by now.
    fn look(&self) {
        let due = self.under_way.lock().held.as_ref().map(|(_, due)| *due);
        if due.is_some_and(|due| due <= Instant::now()) {
            tracing::info!(to = %self.host, "sending a block timed out; closing the connection");
            self.end.notify_one();
        }
    }

    /// Everything is sent that hyper has taken.
    fn flushed(&self) {
        let mut under_way = self.under_way.lock();
        if std::mem::take(&mut under_way.taken) {
            under_way.idle = Some(Instant::now());
            under_way.held = None;
        }
    }
}

/// A connection that tells when everything is sent: hyper flushes once it has nothing left.
struct Tells<S> {
    stream: S,
    line: Arc<Line>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Tells<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Tells<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        self.line.flushed();
        Poll::Ready(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// A request that is being answered, until hyper has taken the whole answer.
struct Busy(Arc<Line>);

impl Busy {
    fn new(line: &Arc<Line>) -> Self {
        let mut under_way = line.under_way.lock();
        under_way.idle = None;
        // Who asks for more before all has left is still served.
        under_way.taken = false;
        drop(under_way);
        Self(Arc::clone(line))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.under_way.lock().taken = true;
    }
}

/// The body of an answer, with what says that it is on its way.
struct Leaving {
    body: Body,
    _busy: Busy,
}

impl HttpBody for Leaving {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Answers requests.
pub(crate) trait Handler: Clone + Send + Sync + 'static {
    /// Answers one. What it gives up (the client has gone) is dropped at any await.
    fn answer(
        &self,
        request: Request<Incoming>,
        caller: Caller,
    ) -> impl Future<Output = Answer> + Send;
}

/// An address cannot be listened at.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}")]
pub struct ListenError {
    /// The address.
    pub address: SocketAddr,
    /// Why not.
    #[source]
    pub source: io::Error,
}

/// An address that is listened at, until this goes.
#[derive(Debug)]
pub(crate) struct Listening {
    /// The address, with the port that it got.
    pub(crate) address: SocketAddr,
    tasks: JoinSet<()>,
}

impl Listening {
    /// Listens and answers. Within a runtime.
    ///
    /// # Errors
    /// See [`ListenError`].
    pub(crate) fn start(
        address: SocketAddr,
        tls: Option<TlsAcceptor>,
        handler: impl Handler,
    ) -> Result<Self, ListenError> {
        Self::with(address, |listener| accept(listener, tls, handler))
    }

    /// Listens, and runs `serve` on the socket. Within a runtime.
    pub(crate) fn with<F>(
        address: SocketAddr,
        serve: impl FnOnce(TcpListener) -> F,
    ) -> Result<Self, ListenError>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let listener = bind(address).map_err(|source| ListenError { address, source })?;
        let address = listener.local_addr().unwrap_or(address);
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener));
        Ok(Self { address, tasks })
    }

    /// Ends it; another may listen at its address then.
    pub(crate) async fn end(mut self) {
        self.tasks.shutdown().await;
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    // What an earlier process of ours left behind keeps nobody waiting.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(limits::BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// The connections to one address of ours.
type Lines = Arc<Mutex<Vec<Arc<Line>>>>;

/// A place among them.
struct Place(Lines, Arc<Line>);

impl Place {
    /// Takes one. Where there is none, the connection that has been idle for longest makes room: one of the same source
    /// where that has too many.
    fn take(all: &Lines, host: IpAddr) -> Option<Self> {
        let line = Line::new(host);
        let most = match host.to_canonical() {
            host if host.is_loopback() => limits::CONNECTIONS_MAX,
            IpAddr::V4(_) => limits::CONNECTIONS_PER_HOST_MAX,
            IpAddr::V6(_) => limits::CONNECTIONS_PER_NETWORK_MAX,
        };
        let mut lines = all.lock();
        let same = |other: &Line| other.source == line.source;
        let too_many = lines.iter().filter(|other| same(other)).count() >= most;
        if too_many || lines.len() >= limits::CONNECTIONS_MAX {
            let others = lines.iter().enumerate();
            let others = others.filter(|(_, other)| !too_many || same(other));
            let idle = others.filter_map(|(at, other)| Some((other.under_way.lock().idle?, at)));
            let (_, longest) = idle.min()?;
            lines.swap_remove(longest).end.notify_one();
        }
        lines.push(Arc::clone(&line));
        drop(lines);
        Some(Self(Arc::clone(all), line))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.lock().retain(|line| !Arc::ptr_eq(line, &self.1));
        self.1.under_way.lock().held = None;
    }
}

async fn accept(listener: TcpListener, tls: Option<TlsAcceptor>, handler: impl Handler) {
    let lines = Lines::default();
    let mut connections = JoinSet::new();
    let mut looks = interval(limits::UPLOAD_LOOK);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
            _ = looks.tick(), if !connections.is_empty() => {
                lines.lock().iter().for_each(|line| line.look());
                continue;
            }
        };
        let Ok((stream, address)) = accepted else {
            // No descriptors are left, or the connection has gone already.
            sleep(limits::DESCRIPTORS_PAUSE).await;
            continue;
        };
        let Some(place) = Place::take(&lines, address.ip()) else {
            continue;
        };
        // Small answers do not wait for more.
        let _ = stream.set_nodelay(true);
        // What cannot be sent any more is known to the kernel first, also once an answer has left us.
        let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(limits::STALL_TIME_MAX));
        let caller = Caller {
            address,
            secure: tls.is_some(),
            line: Arc::clone(&place.1),
        };
        let (tls, handler) = (tls.clone(), handler.clone());
        connections.spawn(async move {
            let served = async {
                match tls {
                    None => speak(stream, caller, handler).await,
                    Some(tls) => {
                        let shaken = timeout(limits::HANDSHAKE_TIME_MAX, tls.accept(stream)).await;
                        if let Ok(Ok(stream)) = shaken {
                            speak(stream, caller, handler).await;
                        }
                    }
                }
            };
            tokio::select! {
                () = served => {}
                () = place.1.end.notified() => {}
            }
        });
    }
}

async fn speak<S>(stream: S, caller: Caller, handler: impl Handler)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    // Who reads nothing is not sent to for ever.
    let mut stream = TimeoutWriter::new(stream);
    stream.set_timeout(Some(limits::STALL_TIME_MAX));
    let stream = Tells {
        stream: Box::pin(stream),
        line: Arc::clone(&caller.line),
    };
    let answer = service_fn(|request| {
        let (handler, caller) = (handler.clone(), caller.clone());
        async move {
            let busy = Busy::new(&caller.line);
            let answer = handler.answer(request, caller).await;
            Ok::<_, Infallible>(answer.map(|body| Leaving { body, _busy: busy }.boxed_unsync()))
        }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits::HEAD_TIME_MAX)
        .max_buf_size(limits::HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), answer)
        .with_upgrades();
    if let Err(error) = connection.await {
        tracing::debug!(%error, client = %caller.address, "connection closed with an error");
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    /// Sends without end.
    #[derive(Clone)]
    struct Endless;

    impl Handler for Endless {
        async fn answer(&self, _: Request<Incoming>, _: Caller) -> Answer {
            let piece = Bytes::from_static(&[7; 4096]);
            Answer::new(pieces(stream::repeat_with(move || Ok(piece.clone()))))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_stops_reading_is_not_sent_to_for_ever() {
        let (mut client, server) = duplex(65_536);
        let caller = Caller {
            address: ([127, 0, 0, 1], 1).into(),
            secure: false,
            line: Line::new([127, 0, 0, 1].into()),
        };
        let served = tokio::spawn(speak(server, caller, Endless));
        let request = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
        client.write_all(request).await.unwrap();
        let mut some = vec![0; 1 << 20];
        // Who reads slowly has time.
        for _ in 0..5 {
            client.read_exact(&mut some).await.unwrap();
            sleep(limits::STALL_TIME_MAX / 2).await;
        }
        assert!(!served.is_finished());
        let began = Instant::now();
        served.await.unwrap();
        assert!(began.elapsed() <= limits::STALL_TIME_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_passed_on_does_not_stop_for_ever() {
        let piece = async |after| {
            sleep(after).await;
            Ok::<_, BodyError>(Frame::data(Bytes::from_static(b"x")))
        };
        let pause = limits::STALL_TIME_MAX / 2;
        let coming = stream::iter([pause, pause, pause, limits::STALL_TIME_MAX * 2]).then(piece);
        let mut body = GoesOn {
            body: StreamBody::new(Box::pin(coming)),
            timeout: limits::STALL_TIME_MAX,
            stops: None,
        };
        for _ in 0..3 {
            assert!(body.frame().await.unwrap().is_ok());
        }
        let began = Instant::now();
        assert!(body.frame().await.unwrap().is_err());
        assert_eq!(began.elapsed(), limits::STALL_TIME_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_place_is_free_when_its_block_has_left() {
        let uploads = Uploads::new(1);
        let free = || uploads.places.available_permits();
        let line = Line::new([127, 0, 0, 1].into());
        let caller = Caller {
            address: ([127, 0, 0, 1], 1).into(),
            secure: false,
            line: Arc::clone(&line),
        };
        let hold = || {
            let place = uploads.take(line.host).unwrap();
            caller.until_sent(place, limits::UPLOAD_TIME_MAX);
        };
        let busy = Busy::new(&line);
        hold();
        // A first part of it.
        line.flushed();
        assert_eq!(free(), 0);
        drop(busy);
        assert_eq!(free(), 0);
        line.flushed();
        assert_eq!(free(), 1);
        let ended = || timeout(limits::TICK, line.end.notified());
        hold();
        sleep(limits::UPLOAD_TIME_MAX / 2).await;
        line.look();
        assert!(ended().await.is_err());
        sleep(limits::UPLOAD_TIME_MAX / 2).await;
        line.look();
        ended().await.unwrap();
    }

    #[test]
    fn t08_who_does_not_read_leaves_places_for_others() {
        let uploads = Uploads::new(limits::PEER_UPLOADS.into());
        let take = |host: &str| uploads.take(host.parse().unwrap());
        let all = usize::from(limits::PEER_UPLOADS);
        let share = all / limits::UPLOADS_SHARE;
        let mut one: Vec<_> = (0..all).map_while(|_| take("10.0.0.1")).collect();
        assert_eq!(one.len(), share);
        // One host with as many addresses as it likes.
        let many = (0..all).map_while(|number| take(&format!("2001:db8::{number:x}")));
        assert_eq!(many.collect::<Vec<_>>().len(), share);
        one.pop();
        let again = take("::ffff:10.0.0.1").unwrap();
        assert!(take("10.0.0.1").is_none());
        let own: Vec<_> = (0..all).map_while(|_| take("127.0.0.1")).collect();
        assert_eq!(own.len(), all - share);
        drop((one, own, again));
        assert!(uploads.taken.lock().is_empty());
        // Where there are few places, whoever asks as a client does still has what he needs.
        let few = Uploads::new(8);
        let taken = (0..8).map_while(|_| few.take([10, 0, 0, 1].into()));
        assert_eq!(taken.collect::<Vec<_>>().len(), limits::BLOCKS_FROM_ONE);
    }

    #[tokio::test(start_paused = true)]
    async fn t08_who_does_nothing_makes_room() {
        let lines = Lines::default();
        let take = |host: &str| Place::take(&lines, host.parse().unwrap());
        let ended = async |place: &Place| timeout(limits::TICK, place.1.end.notified()).await;
        // One host with as many addresses as it likes.
        let mut places = Vec::new();
        for number in 0..limits::CONNECTIONS_PER_NETWORK_MAX {
            places.push(take(&format!("2001:db8::{number:x}")).unwrap());
            sleep(limits::TICK).await;
        }
        let other = take("10.0.0.1").unwrap();
        let busy = Busy::new(&places[0].1);
        let next = take("2001:db8::1:1").unwrap();
        assert!(ended(&places[0]).await.is_err());
        ended(&places[1]).await.unwrap();
        assert!(ended(&other).await.is_err());
        drop((busy, next));
        let _all: Vec<_> = places.iter().map(|place| Busy::new(&place.1)).collect();
        let last = take("2001:db8::1:2").unwrap();
        let _busy = Busy::new(&last.1);
        assert!(take("2001:db8::1:3").is_none());
        // Programs of this host are not shut out by a few hundred of one of them.
        let own: Vec<_> = (0..1000).map(|_| take("127.0.0.1").unwrap()).collect();
        let _all: Vec<_> = own.iter().map(|place| Busy::new(&place.1)).collect();
        assert!(take("127.0.0.1").is_some());
    }
}
