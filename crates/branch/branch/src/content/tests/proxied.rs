//! Before another server: it decides, and says which version it has.

use std::collections::HashMap;

use http_body_util::{BodyExt as _, Full};
use hyper::Response;
use hyper::header::HeaderMap;
use parking_lot::Mutex;
use peerdist::http::{HEADER, HEADER_EX};

use super::*;
use crate::web::{Answer, Caller, Handler, collected, whole};

/// A server whose content has a version, and which knows who may have it.
#[derive(Clone)]
struct Origin(Arc<Mutex<State>>);

struct State {
    data: Vec<u8>,
    headers: Vec<(&'static str, String)>,
    /// The only `Authorization` that gets something.
    user: Option<&'static str>,
    seen: Vec<(String, HeaderMap, u16)>,
    /// Contents of sites that are told apart by their names, and have one tag.
    sites: HashMap<&'static str, Vec<u8>>,
    /// It sends no parts.
    whole_only: bool,
    /// Bytes of bodies that were sent whole.
    sent: usize,
}

impl Origin {
    fn answered(&self, request: &Request<Incoming>) -> Response<Vec<u8>> {
        let mut state = self.0.lock();
        let asked = |name: &str| {
            let value = request.headers().get(name);
            value.map_or("", |value| value.to_str().unwrap())
        };
        let answer = Response::builder().header("date", "Mon, 07 Dec 2026 12:00:00 GMT");
        if let Some(site) = state.sites.get(asked("x-forwarded-host")) {
            let (tag, body) = (TAG[0], site.clone());
            return match asked("if-none-match") == tag.1 {
                true => answer.status(304).body(Vec::new()).unwrap(),
                false => answer.header(tag.0, tag.1).body(body).unwrap(),
            };
        }
        if state
            .user
            .is_some_and(|user| asked("authorization") != user)
        {
            return answer.status(401).body(b"who?".to_vec()).unwrap();
        }
        if request.uri().path() == "/base/moved" {
            let to = format!("http://{}/base/file?x#y", asked("host"));
            return answer
                .status(302)
                .header("location", to)
                .body(Vec::new())
                .unwrap();
        }
        let tag = state.headers.iter().find(|(name, _)| *name == "etag");
        let same = tag.is_some_and(|(_, tag)| asked("if-none-match") == tag);
        let answer = state
            .headers
            .iter()
            .fold(answer, |answer, (name, value)| answer.header(*name, value));
        if same {
            return answer.status(304).body(Vec::new()).unwrap();
        }
        state.sent += state.data.len();
        let range = asked("range")
            .strip_prefix("bytes=")
            .and_then(|range| range.split_once('-'))
            .filter(|_| !state.whole_only);
        match range.map(|(first, last)| (first.parse().unwrap(), last.parse().unwrap())) {
            None => answer.body(state.data.clone()).unwrap(),
            Some((first, last)) => {
                let _: (usize, usize) = (first, last);
                let told = format!("bytes {first}-{last}/{}", state.data.len());
                let answer = answer.status(206).header("content-range", told);
                answer.body(state.data[first..=last].to_vec()).unwrap()
            }
        }
    }
}

impl Handler for Origin {
    async fn answer(&self, request: Request<Incoming>, _: Caller) -> Answer {
        let answer = match request.method() {
            &Method::POST => {
                let (head, body) = request.into_parts();
                let body = collected(body, 1 << 20).await.unwrap();
                let seen = (head.uri.to_string(), head.headers, 200);
                self.0.lock().seen.push(seen);
                return Response::new(whole(body));
            }
            _ => self.answered(&request),
        };
        let (uri, headers) = (request.uri().to_string(), request.headers().clone());
        let seen = (uri, headers, answer.status().as_u16());
        self.0.lock().seen.push(seen);
        answer.map(whole)
    }
}

struct Both {
    site: Site,
    origin: Origin,
    listening: Listening,
    data: Vec<u8>,
}

impl Both {
    /// A content of 300,000 bytes at `/base/file`, which is at `/here/file` for clients.
    async fn new(headers: &[(&'static str, &str)]) -> Self {
        let data = sample(300_000, 1);
        let headers = headers
            .iter()
            .map(|(name, value)| (*name, (*value).to_owned()));
        let origin = Origin(Arc::new(Mutex::new(State {
            data: data.clone(),
            headers: headers.collect(),
            user: None,
            seen: Vec::new(),
            sites: HashMap::new(),
            whole_only: false,
            sent: 0,
        })));
        let anywhere = ([127, 0, 0, 1], 0).into();
        let listening = Listening::start(anywhere, None, origin.clone()).unwrap();
        let both = Self {
            site: Site::new().await,
            origin,
            listening,
            data,
        };
        both.apply().await;
        both
    }

    async fn apply(&self) {
        let mut content = everything(&self.site.published);
        content.path = "/here".to_owned();
        content.directory = None;
        content.origin = Some(format!("http://{}/base/", self.listening.address));
        self.site.apply(vec![content]).await;
    }

    async fn get(&self, headers: &[(&str, &str)]) -> Reply {
        self.site.get("/here/file", headers).await
    }

    /// How the server has answered since the last time.
    fn answered(&self) -> Vec<u16> {
        let seen = std::mem::take(&mut self.origin.0.lock().seen);
        seen.into_iter().map(|(.., status)| status).collect()
    }
}

const TAG: [(&str, &str); 1] = [("etag", "\"one\"")];

#[tokio::test]
async fn the_server_is_asked_each_time_and_sends_its_content_once() {
    let both = Both::new(&TAG).await;
    let reply = both.get(&ASKING).await;
    assert!(proves(&reply.information(), &both.data));
    assert_eq!(
        (reply.header("etag"), reply.header("cache-control")),
        ("\"one\"", "private")
    );
    // For the client, and to be hashed.
    assert_eq!(both.answered(), [200, 200]);
    for headers in [ASKING, ASKING_V1, ASKING_V1] {
        let reply = both.get(&headers).await;
        assert!(proves(&reply.information(), &both.data));
        assert_eq!(reply.header("etag"), "\"one\"");
        assert!(reply.header("vary").contains("Accept-Encoding"));
    }
    assert_eq!(both.answered(), [304, 200, 200, 304]);
    // Other settings forget what was asked for, and no hashes: the server begins to send, and is told by its head.
    both.apply().await;
    both.get(&ASKING).await.information();
    both.get(&ASKING).await.information();
    assert_eq!(both.answered(), [200, 304]);
    let figures = both.site.status().figures;
    assert_eq!((figures.hashed, figures.spared), (2, 6 * 300_000));
}

#[tokio::test]
async fn nobody_gets_hashes_who_would_not_get_the_content() {
    let both = Both::new(&TAG).await;
    both.origin.0.lock().user = Some("Basic one");
    let one = [&ASKING[..], &[("authorization", "Basic one")]].concat();
    let other = [&ASKING[..], &[("authorization", "Basic other")]].concat();
    both.get(&one).await.information();
    for stranger in [&ASKING[..], &other] {
        let reply = both.get(stranger).await;
        assert_eq!((reply.status.as_u16(), reply.bytes()), (401, &b"who?"[..]));
        assert_eq!(reply.header(HEADER), "");
    }
    both.get(&one).await.information();
    // Not even a moment later.
    both.origin.0.lock().user = Some("Basic other");
    assert_eq!(both.get(&one).await.status, 401);
    both.get(&other).await.information();
    assert_eq!(both.site.status().figures.hashed, 1);
}

#[tokio::test]
async fn what_is_for_one_person_has_hashes_for_that_one() {
    let both = Both::new(&[TAG[0], ("cache-control", "private")]).await;
    let [one, other] = ["user=1", "user=2"].map(|user| [&ASKING[..], &[("cookie", user)]].concat());
    let first = both.get(&one).await.information();
    // The server calls both by one name, as nobody was to compare them.
    both.origin.0.lock().data = sample(300_000, 2);
    let second = both.get(&other).await.information();
    assert_ne!(first, second);
}

#[tokio::test]
async fn sites_of_one_server_have_hashes_of_their_own() {
    let both = Both::new(&TAG).await;
    let sites =
        [("one.example", 2), ("two.example", 3)].map(|(name, seed)| (name, sample(300_000, seed)));
    both.origin.0.lock().sites = HashMap::from(sites.clone());
    // The second time they are known.
    for (name, data) in sites.iter().chain(&sites) {
        let reply = both.get(&[&ASKING[..], &[("host", name)]].concat()).await;
        assert!(proves(&reply.information(), data), "{name}");
    }
}

#[tokio::test]
async fn changes_are_seen_at_once() {
    let both = Both::new(&TAG).await;
    both.get(&ASKING).await.information();
    let new = sample(300_000, 2);
    {
        let mut state = both.origin.0.lock();
        state.data.clone_from(&new);
        state.headers = vec![("etag", "\"two\"".to_owned())];
    }
    let reply = both.get(&ASKING).await;
    assert!(proves(&reply.information(), &new));
    assert_eq!(reply.header("etag"), "\"two\"");
}

#[tokio::test]
async fn without_a_sure_version_the_content_passes() {
    for headers in [
        &[][..],
        &[("etag", "W/\"one\"")],
        &[TAG[0], ("cache-control", "no-store")],
        &[TAG[0], ("vary", "*")],
        &[TAG[0], ("content-encoding", "br")],
        &[("last-modified", "Mon, 07 Dec 2026 12:00:00 GMT")],
    ] {
        let both = Both::new(headers).await;
        let reply = both.get(&ASKING).await;
        assert!(reply.bytes() == both.data, "{headers:?}");
        assert_eq!(reply.header(HEADER), "");
        assert_eq!(both.answered(), [200], "{headers:?}");
    }
    let date = [("last-modified", "Mon, 07 Dec 2026 11:00:00 GMT")];
    let both = Both::new(&date).await;
    both.get(&ASKING).await.information();
    both.get(&ASKING).await.information();
    // A date is no question that could be answered for sure.
    assert_eq!(both.answered(), [200, 200, 200]);
}

#[tokio::test]
async fn conditions_and_ranges_keep_their_meaning() {
    let both = Both::new(&TAG).await;
    let with = |name, value| [&ASKING[..], &[(name, value)]].concat();
    for _ in 0..2 {
        let range = with("range", "bytes=100000-249999");
        let reply = both.get(&range).await;
        assert_eq!(reply.status, StatusCode::PARTIAL_CONTENT);
        assert_eq!(reply.header("content-range"), "bytes 100000-249999/300000");
        let information = reply.information();
        assert_eq!(information.range(), 100_000..250_000);
        assert!(proves(&information, &both.data));
    }
    assert_eq!(both.answered(), [206, 200, 304]);
    let reply = both.get(&with("if-none-match", "\"one\"")).await;
    assert_eq!(reply.status, StatusCode::NOT_MODIFIED);
    both.get(&with("if-none-match", "\"zero\""))
        .await
        .information();
    let short = both.get(&with("range", "bytes=5-9")).await;
    short.is_content(&both.data[5..10]);
    let missing = [http::MISSING_DATA, ("range", "bytes=65536-131071")];
    both.get(&missing)
        .await
        .is_content(&both.data[65_536..131_072]);
}

/// What a branch asks for that has the hashes of a content, and not all blocks.
const MISSING: [(&str, &str); 3] = [
    http::MISSING_DATA,
    ("range", "bytes=65536-299999"),
    ("if-range", "\"one\""),
];

#[tokio::test]
async fn missing_data_is_proven_and_the_next_client_gets_other_hashes() {
    let both = Both::new(&TAG).await;
    for asking in [&ASKING, &ASKING_V1] {
        both.get(asking).await.information();
    }
    both.get(&MISSING).await.is_content(&both.data[65_536..]);
    // As with a tag that is made of time and size.
    let new = sample(300_000, 2);
    both.origin.0.lock().data.clone_from(&new);
    for asking in [&ASKING, &ASKING_V1] {
        assert!(proves(&both.get(asking).await.information(), &both.data));
        let ended = both.site.try_ask(Method::GET, "/here/file", &MISSING);
        assert!(!ended.await.is_ok_and(|reply| reply.body.is_ok()));
        assert!(proves(&both.get(asking).await.information(), &new));
    }
    both.get(&MISSING).await.is_content(&new[65_536..]);
}

#[tokio::test]
async fn parts_are_cut_out_of_what_a_simple_server_sends() {
    let date = ("last-modified", "Mon, 07 Dec 2026 11:00:00 GMT");
    let both = Both::new(&[date]).await;
    both.origin.0.lock().whole_only = true;
    both.get(&ASKING).await.information();
    let missing = [MISSING[0], MISSING[1], ("if-range", date.1)];
    let reply = both.get(&missing).await;
    assert_eq!(reply.status, StatusCode::PARTIAL_CONTENT);
    assert_eq!(reply.header("content-range"), "bytes 65536-299999/300000");
    reply.is_content(&both.data[65_536..]);
    // Who has another version gets all of this one, and so does who has said nothing of parts.
    let reply = both.get(&MISSING).await;
    assert_eq!(reply.status, StatusCode::OK);
    reply.is_content(&both.data);
    both.get(&[MISSING[1]]).await.is_content(&both.data);
}

#[tokio::test]
async fn a_client_is_told_to_come_back() {
    let both = Both::new(&TAG).await;
    let cores = both.site.server.0.workshop.cores();
    let all = u32::try_from(cores.available_permits()).unwrap();
    let busy = cores.acquire_many_owned(all).await.unwrap();
    let reply = both.get(&ASKING).await;
    assert_eq!(reply.header(HEADER_EX), "MakeHashRequest=true");
    assert!(reply.bytes() == both.data);
    drop(busy);
    let returned = format!("{}, HashRequest=true", ASKING[2].1);
    let returned = [ASKING[0], ASKING[1], (HEADER_EX, &returned)];
    both.get(&returned).await.information();
    assert_eq!(both.site.status().figures.hashed, 1);
}

#[tokio::test]
async fn nothing_is_hashed_for_clients_that_have_gone() {
    let both = Both::new(&TAG).await;
    let workshop = &both.site.server.0.workshop;
    let cores = workshop.cores();
    let all = u32::try_from(cores.available_permits()).unwrap();
    let busy = cores.acquire_many_owned(all).await.unwrap();
    let under_way = async |wanted: usize| {
        let reached = async {
            while workshop.under_way() != wanted {
                tokio::task::yield_now().await;
            }
        };
        let reached = tokio::time::timeout(limits::CONNECT_TIME_MAX, reached).await;
        reached.unwrap_or_else(|_| panic!("{} in place of {wanted}", workshop.under_way()));
    };
    let addresses: Vec<String> = (0..20)
        .map(|number| format!("/here/file?{number}"))
        .collect();
    {
        let asks = addresses
            .iter()
            .map(|address| both.site.get(address, &ASKING));
        let asks = futures_util::future::join_all(asks);
        tokio::select! {
            _ = asks => panic!("there are no hashes yet"),
            () = under_way(addresses.len()) => {}
        }
    }
    under_way(0).await;
    drop(busy);
    both.get(&ASKING).await.information();
    assert_eq!(both.site.status().figures.hashed, 1);
}

#[tokio::test]
async fn everything_else_passes_unchanged() {
    let both = Both::new(&TAG).await;
    let moved = both.site.get("/here/moved?a=b", &[]).await;
    assert_eq!(moved.status, StatusCode::FOUND);
    assert_eq!(moved.header("location"), "/here/file?x#y");
    let request = Request::post(both.site.url("/here/form?a=b"))
        .header("x-forwarded-for", "192.0.2.1")
        .header("x_forwarded_host", "other.example")
        .header("x-forwarded-host", "other.example")
        .header("forwarded", "host=other.example")
        .header("x-real-ip", "192.0.2.1")
        .header("connection", "x-mine, host")
        .header("x-mine", "1")
        .body(Full::<Bytes>::from("words"))
        .unwrap();
    let client = Client::builder(TokioExecutor::new()).build_http();
    let answer = client.request(request).await.unwrap();
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(body, "words");
    let (uri, headers, _) = both.origin.0.lock().seen.pop().unwrap();
    assert_eq!(uri, "/base/form?a=b");
    // Whose request it is, the client does not say itself.
    assert_eq!(headers["x-forwarded-for"], "127.0.0.1");
    for name in ["x_forwarded_host", "forwarded", "x-real-ip"] {
        assert!(!headers.contains_key(name), "{name}");
    }
    assert_eq!(headers["x-forwarded-proto"], "http");
    assert!(
        headers["x-forwarded-host"]
            .to_str()
            .unwrap()
            .starts_with("127.0.0.1:")
    );
    assert!(!headers.contains_key("x-mine"));
    for away in [
        "/here/../other",
        "/here/%2e%2e/other",
        "/here/a%5c..%5cb",
        "/here/..;/other",
        "/here/..%3Ba=b/other",
    ] {
        assert_eq!(both.site.get(away, &[]).await.status, 400, "{away}");
    }
}

#[tokio::test]
async fn no_detour_leads_to_what_is_for_another_network() {
    let both = Both::new(&TAG).await;
    let at = |path: &str| {
        let mut content = everything(&both.site.published);
        content.path = path.to_owned();
        content.directory = None;
        content.origin = Some(format!("http://{}{path}", both.listening.address));
        content
    };
    let mut staff = at("/staff");
    staff.networks = vec!["192.0.2.0/24".parse().unwrap()];
    both.site.apply(vec![at("/"), staff]).await;
    for open in ["/file", "/staffroom", "/a//b/./c", "/a/staff/file"] {
        assert_eq!(both.site.get(open, &[]).await.status, 200, "{open}");
    }
    both.answered();
    for detour in [
        "/staff/file",
        "//staff/file",
        "/./staff/file",
        "/%2e/staff/file",
        "/Staff/file",
        "/staff;a=b/file",
        "/staff%2Ffile",
        "/staff%5cfile",
    ] {
        let status = both.site.get(detour, &ASKING).await.status;
        assert!(status == 400 || status == 403, "{detour}: {status}");
    }
    assert_eq!(both.answered(), [0; 0]);
}

#[tokio::test]
async fn servers_that_lead_back_here_or_nowhere_are_told_of() {
    let site = Site::new().await;
    let mut content = everything(&site.published);
    content.directory = None;
    content.origin = Some(site.url(""));
    site.apply(vec![content.clone()]).await;
    assert_eq!(
        site.get("/file", &[]).await.status,
        StatusCode::LOOP_DETECTED
    );
    content.origin = Some("http://127.0.0.1:1".to_owned());
    site.apply(vec![content]).await;
    let reply = site.get("/file", &ASKING).await;
    assert_eq!(reply.status, StatusCode::BAD_GATEWAY);
    let said = String::from_utf8_lossy(reply.bytes()).into_owned();
    assert!(said.contains("no response from 127.0.0.1"), "{said}");
}

/// Answers one request on each connection, says nothing of its end, and hangs up at the next one.
async fn hangs_up(listener: tokio::net::TcpListener) {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        tokio::spawn(async move {
            let mut head = [0; 4096];
            assert_ne!(stream.read(&mut head).await.unwrap(), 0);
            let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nhere";
            stream.write_all(answer).await.unwrap();
            let _ = stream.read(&mut head).await;
        });
    }
}

#[tokio::test]
async fn a_connection_that_ends_just_now_costs_no_answer() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let site = Site::new().await;
    let mut content = everything(&site.published);
    content.directory = None;
    content.origin = Some(format!("http://{}", listener.local_addr().unwrap()));
    site.apply(vec![content]).await;
    let _server = tokio::task::JoinSet::from_iter([hangs_up(listener)]);
    for headers in [&[][..], &ASKING, &[]] {
        site.get("/file", headers).await.is_content(b"here");
    }
}
