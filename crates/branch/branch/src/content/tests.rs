//! The running server, asked over HTTP.

mod acls;
mod ahead;
mod changes;
mod guard;
mod negotiation;
mod proxied;
mod web;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use http_body_util::{BodyExt as _, Empty};
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use peerdist::content::Version;
use peerdist::{ContentInformation, http};
use rustix::time::{ClockId, clock_gettime};

use super::*;
use crate::config::Content;
use crate::origin::Reach;
use crate::web::Listening;

/// Content that does not repeat, and is the same each time.
pub(crate) fn sample(bytes: usize, seed: u64) -> Vec<u8> {
    let mut state = seed | 1;
    let mut data = Vec::with_capacity(bytes + 8);
    while data.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        data.extend(state.wrapping_mul(0x2545_F491_4F6C_DD1D).to_le_bytes());
    }
    data.truncate(bytes);
    data
}

/// Headers of a client that takes hashes of either version.
pub(super) const ASKING: [(&str, &str); 3] = [
    ("accept-encoding", "identity, peerdist"),
    http::CLIENT_HEADERS[0],
    http::CLIENT_HEADERS[1],
];

/// Of one that takes version 1.0 alone.
pub(super) const ASKING_V1: [(&str, &str); 3] = [
    ("accept-encoding", "peerdist"),
    http::CLIENT_HEADERS_V1[0],
    http::CLIENT_HEADERS_V1[1],
];

/// Whether all hashes that a range needs are of this content.
pub(super) fn proves(information: &ContentInformation, data: &[u8]) -> bool {
    let at = |offset: u64| usize::try_from(offset).unwrap();
    information.segments().iter().all(|segment| {
        information.blocks_of(segment).all(|index| {
            let block = segment.block(index);
            let [from, to] =
                [block.start, block.end].map(|end| at(segment.offset + u64::from(end)));
            let block = data.get(from..to).unwrap_or_default();
            segment.proves(information.algorithm(), index, block)
        })
    })
}

/// An answer, whose body may have ended early.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: StatusCode,
    headers: hyper::HeaderMap,
    pub(super) body: Result<Bytes, hyper::Error>,
}

impl Reply {
    pub(super) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).map(|value| value.to_str().unwrap());
        value.unwrap_or_default()
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.body.as_ref().unwrap()
    }

    /// The hashes that came.
    #[track_caller]
    pub(super) fn information(&self) -> ContentInformation {
        assert_eq!(self.header("content-encoding"), http::ENCODING, "{self:?}");
        ContentInformation::parse(self.bytes()).unwrap()
    }

    /// The content came, as to somebody who has never heard of hashes.
    #[track_caller]
    pub(super) fn is_content(&self, data: &[u8]) {
        assert_eq!(self.header("content-encoding"), "");
        assert_eq!(self.header("x-p2p-peerdist"), "");
        assert!(self.bytes() == data, "{} bytes", self.bytes().len());
    }
}

/// A server with a directory to publish.
pub(super) struct Site {
    _directory: tempfile::TempDir,
    pub(super) published: PathBuf,
    own: PathBuf,
    pub(super) server: Server,
    listening: Listening,
    client: Client<HttpConnector, Empty<Bytes>>,
    /// Milliseconds by which the server's clock is ahead.
    pub(super) ahead: Arc<AtomicU64>,
}

pub(super) fn no_secrets(_: &str) -> Option<String> {
    None
}

pub(super) fn everything(directory: &Path) -> Content {
    Content {
        path: "/".to_owned(),
        directory: Some(directory.to_owned()),
        origin: None,
        hashes: crate::config::Hashed::All,
        tagged: Vec::new(),
        ignore_case: false,
        ignore_acls: false,
        share: None,
        networks: Vec::new(),
        accounts: Vec::new(),
    }
}

pub(super) fn publishing(contents: Vec<Content>) -> Config {
    Config {
        contents,
        ..Config::default()
    }
}

impl Site {
    /// Publishes a directory with hashes of everything. Its files have been as they are for long.
    pub(super) async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [published, own] = ["published", "own"].map(|name| directory.path().join(name));
        fs::create_dir(&published).unwrap();
        let ahead = Arc::new(AtomicU64::new(60_000));
        let setup = Setup {
            directory: own.clone(),
            key: ServerKey::new(b"no more secrets".to_vec()).unwrap(),
            origins: Origins::new(Reach::Named).unwrap(),
            clock: clock(&ahead),
        };
        let server = Server::new(setup);
        let config = publishing(vec![everything(&published)]);
        server.apply(&config, &no_secrets).await;
        let anywhere = ([127, 0, 0, 1], 0).into();
        Self {
            listening: Listening::start(anywhere, None, server.clone()).unwrap(),
            server,
            _directory: directory,
            published,
            own,
            client: Client::builder(TokioExecutor::new()).build_http(),
            ahead,
        }
    }

    pub(super) async fn apply(&self, contents: Vec<Content>) {
        self.server.apply(&publishing(contents), &no_secrets).await;
    }

    pub(super) fn put(&self, name: &str, data: &[u8]) -> PathBuf {
        let path = self.published.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, data).unwrap();
        path
    }

    pub(super) fn status(&self) -> Status {
        let mut status = Status::default();
        self.server.status(&mut status);
        status
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.listening.address)
    }

    pub(super) async fn ask(&self, method: Method, path: &str, headers: &[(&str, &str)]) -> Reply {
        self.try_ask(method, path, headers).await.unwrap()
    }

    /// The same where the connection may end before the answer has left.
    pub(super) async fn try_ask(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Reply, hyper_util::client::legacy::Error> {
        let mut request = Request::builder().method(method).uri(self.url(path));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let answer = self.client.request(request.body(Empty::new()).unwrap());
        let (head, body) = answer.await?.into_parts();
        Ok(Reply {
            status: head.status,
            headers: head.headers,
            body: body.collect().await.map(|body| body.to_bytes()),
        })
    }

    pub(super) async fn get(&self, path: &str, headers: &[(&str, &str)]) -> Reply {
        self.ask(Method::GET, path, headers).await
    }
}

fn clock(ahead: &Arc<AtomicU64>) -> Clock {
    let ahead = Arc::clone(ahead);
    Arc::new(move || {
        let now = clock_gettime(ClockId::Realtime);
        u64::try_from(now.tv_sec * 1000 + now.tv_nsec / 1_000_000).unwrap()
            + ahead.load(Ordering::Relaxed)
    })
}
