//! Passes WebSocket connections through the proxy and the content server.
//!
//! Other protocol upgrades are not passed on: an upgrade to HTTP/2 would let requests bypass the checks of their paths.

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;
use tokio::sync::Semaphore;

use crate::web::{Answer, text, whole};

/// A client's request to open a WebSocket.
#[derive(Debug)]
pub(crate) struct WebSocket(OnUpgrade);

impl WebSocket {
    /// Takes the upgrade out of a request that asks for a WebSocket.
    pub(crate) fn requested(request: &mut Request<Incoming>) -> Option<Self> {
        let protocol = request.headers().get(header::UPGRADE)?.as_bytes();
        let wanted = request.method() == Method::GET && protocol.eq_ignore_ascii_case(b"websocket");
        wanted.then(|| Self(hyper::upgrade::on(request)))
    }

    /// Sets the upgrade headers, which are removed with the other hop-by-hop headers.
    pub(crate) fn set_headers(headers: &mut HeaderMap) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    }

    /// Connects the client with the server that sent this 101 response. The connection takes one of `places`.
    pub(crate) fn connect(
        self,
        mut response: Response<Incoming>,
        places: &Arc<Semaphore>,
    ) -> Answer {
        let Ok(place) = Arc::clone(places).try_acquire_owned() else {
            return text(
                StatusCode::SERVICE_UNAVAILABLE,
                "too many WebSocket connections are open\n",
            );
        };
        let server = hyper::upgrade::on(&mut response);
        boxed::spawn(async move {
            let _place = place;
            if let Ok((client, server)) = tokio::try_join!(self.0, server) {
                let _ =
                    copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await;
            }
        });
        response.map(|_| whole(""))
    }
}
