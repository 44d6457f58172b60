//! The whole service, as programs of its host meet it.

use std::path::Path;

use futures_util::stream;
use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Incoming};
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use rustix::process::Uid;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::*;
use crate::config::{Content, Hashed, Mode};
use crate::visit::{Part, Visit, VisitError, Visitor};
use crate::web::{Answer, Body, Caller, Handler, pieces, whole};

const ANYWHERE: &str = "127.0.0.1:0";

/// A service that publishes a directory and gets it through its own proxy.
struct Alone {
    _directory: tempfile::TempDir,
    service: Service,
}

impl Alone {
    async fn new(name: &str, data: &[u8]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let files = directory.path().join("files");
        std::fs::create_dir(&files).unwrap();
        std::fs::write(files.join(name), data).unwrap();
        let options = Options {
            directory: directory.path().join("own"),
            one_user: true,
        };
        let (notices, _) = mpsc::channel(1);
        let service = Service::start(options, &publishing(&files), &|_| None, notices).await;
        Self {
            _directory: directory,
            service: service.unwrap(),
        }
    }

    fn at(&self, what: Purpose) -> SocketAddr {
        let listening = self.service.status().listening;
        let found = listening.iter().find(|listens| listens.what == what);
        found.unwrap().address
    }

    fn url(&self, name: &str) -> String {
        format!("http://{}/{name}", self.at(Purpose::Content))
    }

    fn visitor(&self) -> Visitor {
        Visitor::new(self.at(Purpose::Proxy), None)
    }
}

fn content(path: &str) -> Content {
    Content {
        path: path.to_owned(),
        directory: None,
        origin: None,
        hashes: Hashed::All,
        tagged: Vec::new(),
        ignore_case: false,
        ignore_acls: false,
        share: None,
        networks: Vec::new(),
        accounts: Vec::new(),
    }
}

fn publishing(files: &Path) -> Config {
    let mut all = content("/");
    all.directory = Some(files.to_owned());
    let mut config = Config {
        mode: Mode::Local,
        contents: vec![all],
        ..Config::default()
    };
    config.proxy.listen = vec![ANYWHERE.parse().unwrap()];
    config.publish.listen = vec![ANYWHERE.parse().unwrap()];
    config.cache.bytes = Some(1 << 30);
    config
}

/// Waits for something, within a bound.
async fn until(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..3_000 {
        if holds() {
            return;
        }
        sleep(Duration::from_millis(10)).await;
    }
    panic!("waited in vain: {what}");
}

#[tokio::test]
async fn the_bytes_of_all_sources_are_those_that_were_given() {
    let data = crate::content::tests::sample(4_000_000, 1);
    let alone = Alone::new("big", &data).await;
    let (visitor, url) = (alone.visitor(), alone.url("big"));
    let begin = async |from: u64| -> Visit {
        let part = Part {
            from,
            ..Part::default()
        };
        visitor.get(&url, &part, None).await.unwrap()
    };
    let sources = async |name: &str| {
        let from = visitor.figures(name).await.unwrap();
        (from.from_server, from.from_cache)
    };
    let whole = data.len() as u64;
    // One reads, and the other waits until all has come ahead of it, for its sake or the first one's.
    let (first, second) = (begin(0).await, begin(0).await);
    let names = [first.name.clone(), second.name.clone()];
    assert!(first.rest(data.len()).await.unwrap() == data);
    assert!(second.rest(data.len()).await.unwrap() == data);
    let [one, other] = [sources(&names[0]).await, sources(&names[1]).await];
    assert_eq!(
        [one.0 + one.1, other.0 + other.1],
        [whole, whole],
        "{one:?} {other:?}"
    );

    // Who is slower than what comes ahead of him is given it from the cache, where it lies for his sake.
    alone.service.flush().await.unwrap();
    let crossed = || alone.service.status().figures.from_server;
    let before = crossed();
    let mut slow = begin(0).await;
    let name = slow.name.clone();
    let begun = slow.next().await.unwrap().unwrap().len();
    until("all of it has come", || crossed() >= before + whole).await;
    assert_eq!(
        slow.rest(data.len()).await.unwrap().len(),
        data.len() - begun
    );
    assert_eq!(sources(&name).await, (whole, 0));

    // A part begins within a block.
    let part = begin(1_000_001).await;
    let name = part.name.clone();
    part.rest(data.len()).await.unwrap();
    assert_eq!(sources(&name).await, (0, whole - 1_000_001));
    alone.service.stop().await;
}

/// A server that tells of each piece of a body as it comes.
#[derive(Clone)]
struct Hears(mpsc::Sender<(String, Bytes)>);

impl Handler for Hears {
    async fn answer(&self, request: Request<Incoming>, _: Caller) -> Answer {
        let method = request.method().to_string();
        let mut body = request.into_body();
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame.unwrap().into_data() {
                self.0.send((method.clone(), data)).await.unwrap();
            }
        }
        Answer::new(whole("heard"))
    }
}

/// A connection for requests whose bodies come in pieces.
async fn connected(at: SocketAddr) -> hyper::client::conn::http1::SendRequest<Body> {
    let stream = TokioIo::new(TcpStream::connect(at).await.unwrap());
    let shaken = hyper::client::conn::http1::handshake(stream).await;
    let (sender, connection) = shaken.unwrap();
    tokio::spawn(connection);
    sender
}

#[tokio::test]
async fn a_body_without_a_length_is_passed_on_as_it_comes() {
    let alone = Alone::new("file", b"").await;
    let (told, mut heard) = mpsc::channel(4);
    let server = Listening::start(ANYWHERE.parse().unwrap(), None, Hears(told)).unwrap();
    let mut before = content("/");
    before.origin = Some(format!("http://{}", server.address));
    let mut config = alone.service.0.config.read().clone();
    config.contents = vec![before];
    alone.service.apply(&config, &|_| None).await;
    let ways = [
        (Purpose::Proxy, format!("http://{}/form", server.address)),
        (Purpose::Content, "/form".to_owned()),
    ];
    for (way, uri) in ways {
        let mut connection = connected(alone.at(way)).await;
        for method in ["GET", "HEAD", "POST", "DELETE"] {
            let (next, coming) = mpsc::channel(1);
            let coming = stream::unfold(coming, |mut coming: mpsc::Receiver<Bytes>| async move {
                let piece = coming.recv().await?;
                Some((Ok(piece), coming))
            });
            let request = Request::builder()
                .method(method)
                .uri(&uri)
                .header(header::HOST, server.address.to_string())
                .header(header::TRANSFER_ENCODING, "chunked");
            let answer = connection.send_request(request.body(pieces(coming)).unwrap());
            let answer = tokio::spawn(answer);
            for piece in ["one", "two"] {
                // The second leaves when the first has arrived.
                next.send(Bytes::from(piece)).await.unwrap();
                let came = tokio::time::timeout(limits::STALL_TIME_MAX, heard.recv()).await;
                let expected = (method.to_owned(), Bytes::from(piece));
                assert_eq!(came.unwrap(), Some(expected), "{way:?}");
            }
            drop(next);
            let answer = answer.await.unwrap().unwrap();
            assert_eq!(answer.status(), 200, "{way:?} {method}");
            answer.into_body().collect().await.unwrap();
            connection.ready().await.unwrap();
        }
    }
    alone.service.stop().await;
}

fn server(address: &str) -> crate::config::Server {
    crate::config::Server {
        address: address.to_owned(),
        tls_port: None,
        thumbprint: None,
    }
}

#[tokio::test]
async fn hosted_caches_are_told_of_before_a_program_needs_them() {
    let alone = Alone::new("file", b"").await;
    let mut config = alone.service.0.config.read().clone();
    config.mode = Mode::Hosted;
    config.peer.listen = ANYWHERE.parse().unwrap();
    config.hosted.listen = vec![ANYWHERE.parse().unwrap()];
    config.hosted.announce = false;
    config.servers = vec![server("127.0.0.1:1")];
    alone.service.apply(&config, &|_| None).await;
    let told = || alone.service.status().hosted_caches;
    until("it does not answer", || told()[0].trouble.is_some()).await;
    assert!(!told()[0].in_use);
    let at = alone.at(Purpose::HostedCache).to_string();
    config.servers.push(server(&at));
    alone.service.apply(&config, &|_| None).await;
    until("the second one answers", || told()[1].in_use).await;
    alone.service.stop().await;
}

/// A server that takes each ticket once, as with Kerberos, and a password each time.
#[derive(Clone)]
struct Tickets {
    taken: Arc<Mutex<BTreeSet<Vec<u8>>>>,
    data: Bytes,
}

impl Handler for Tickets {
    async fn answer(&self, request: Request<Incoming>, _: Caller) -> Answer {
        let asked = |name| {
            let value = request.headers().get(name);
            value.map_or_else(Vec::new, |value| value.as_bytes().to_vec())
        };
        let proof = asked(header::AUTHORIZATION);
        if !proof.starts_with(b"Basic ") && !self.taken.lock().insert(proof) {
            return crate::web::text(StatusCode::UNAUTHORIZED, "who?");
        }
        let mut answer = Answer::new(whole(self.data.clone()));
        if asked(header::IF_NONE_MATCH) == b"\"one\"" {
            answer = Answer::new(whole(""));
            *answer.status_mut() = StatusCode::NOT_MODIFIED;
        }
        let tag = header::HeaderValue::from_static("\"one\"");
        answer.headers_mut().insert(header::ETAG, tag);
        answer
    }
}

#[tokio::test]
async fn who_has_a_ticket_for_one_request_gets_the_content_with_it() {
    let data = Bytes::from(crate::content::tests::sample(300_000, 1));
    let alone = Alone::new("file", b"").await;
    let handler = Tickets {
        taken: Arc::default(),
        data: data.clone(),
    };
    let server = Listening::start(ANYWHERE.parse().unwrap(), None, handler).unwrap();
    let mut before = content("/");
    before.origin = Some(format!("http://{}", server.address));
    let mut config = alone.service.0.config.read().clone();
    config.contents = vec![before];
    alone.service.apply(&config, &|_| None).await;
    let url = alone.url("file");
    let mut known = alone.visitor();
    known.sign_in("anna", "secret").unwrap();
    let visit = known.get(&url, &Part::default(), None).await.unwrap();
    assert!(visit.rest(data.len()).await.unwrap() == data);
    assert_eq!(alone.service.status().figures.hashed, 1);
    let mut connection = connected(alone.at(Purpose::Proxy)).await;
    for (proof, status) in [
        ("Negotiate YII1", 200),
        ("Negotiate YII2", 200),
        ("Negotiate YII2", 401),
    ] {
        let request = Request::builder()
            .uri(&url)
            .header(header::HOST, "files.example")
            .header(header::AUTHORIZATION, proof);
        let answer = connection.send_request(request.body(whole("")).unwrap());
        let answer = answer.await.unwrap();
        assert_eq!(answer.status(), status, "{proof}");
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body == data, status == 200);
        connection.ready().await.unwrap();
    }
    alone.service.stop().await;
}

#[tokio::test]
async fn a_listener_moves_at_once_to_what_overlaps_its_address() {
    let alone = Alone::new("file", b"x").await;
    let port = alone.at(Purpose::Proxy).port();
    let mut config = alone.service.0.config.read().clone();
    for turn in 0..50 {
        let host = if turn % 2 == 0 {
            [0; 4]
        } else {
            [127, 0, 0, 1]
        };
        let address = SocketAddr::from((host, port));
        config.proxy.listen = vec![address];
        alone.service.apply(&config, &|_| None).await;
        assert_eq!(alone.service.status().problems, []);
        assert_eq!(alone.at(Purpose::Proxy), address);
    }
}

#[tokio::test]
async fn another_users_program_is_told_nothing() {
    if !rustix::process::geteuid().is_root() {
        eprintln!("skipped: connecting as another user needs root");
        return;
    }
    let alone = Alone::new("file", b"abc").await;
    let url = alone.url("file");
    // Taken by somebody who is neither root nor the service, as any user can who comes first.
    let listens = std::net::TcpListener::bind(ANYWHERE).unwrap();
    rustix::fs::fchown(&listens, Some(Uid::from_raw(65_534)), None).unwrap();
    listens.set_nonblocking(true).unwrap();
    let at = listens.local_addr().unwrap();
    let mut visitor = Visitor::new(at, Some(1));
    visitor.sign_in("anna", "secret").unwrap();
    let refused = visitor.get(&url, &Part::default(), None).await;
    assert!(matches!(refused, Err(VisitError::Stranger(_))));
    assert!(matches!(visitor.find().await, Err(VisitError::Stranger(_))));
    assert!(listens.accept().is_err(), "it was connected to");
    // The service's own user is nobody else.
    let visitor = Visitor::new(at, Some(65_534));
    let asked = tokio::time::timeout(Duration::from_millis(1), visitor.find());
    assert!(!matches!(asked.await, Ok(Err(VisitError::Stranger(_)))));
    alone.service.stop().await;
}
