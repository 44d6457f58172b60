//! TCP connections to web servers, directly or through an upstream proxy.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::http::uri::Scheme;
use hyper::{Request, Uri, header};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tower_service::Service;

use super::{Reach, Resolver};
use crate::config::Upstream;
use crate::limits;
use crate::web::BodyError;

/// Opens connections for the HTTP client.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    reach: Reach,
    upstream: Option<Arc<Matcher>>,
    settings: Arc<outgoing::Settings>,
}

impl Connector {
    /// `upstream` replaces the service's proxy. That of the environment is never used, because it can be this cache.
    pub(super) fn new(reach: Reach, upstream: Option<&Upstream>) -> Self {
        let settings = outgoing::current();
        let proxy = match upstream {
            Some(upstream) => {
                outgoing::Proxy::new(upstream.url.trim_end_matches('/'), None, &upstream.direct)
                    .ok()
            }
            None => settings.proxy.clone(),
        };
        let upstream = proxy.map(|proxy| Arc::new(proxy.matcher()));
        Self {
            reach,
            upstream,
            settings,
        }
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.settings.proxy != outgoing::current().proxy
    }

    /// The upstream proxy for a destination, unless the connection is direct.
    pub(super) fn proxy_for(&self, destination: &Uri) -> Option<Intercept> {
        self.upstream.as_ref()?.intercept(destination)
    }

    /// Adds the proxy's credentials to a request that the proxy reads. The response to TRACE would reveal them.
    pub(super) fn authorize<B>(&self, request: &mut Request<B>) {
        if request.uri().scheme() != Some(&Scheme::HTTPS)
            && request.method() != hyper::Method::TRACE
            && let Some(login) = self
                .proxy_for(request.uri())
                .and_then(|it| it.basic_auth().cloned())
        {
            request
                .headers_mut()
                .insert(header::PROXY_AUTHORIZATION, login);
        }
    }
}

fn tcp(reach: Reach) -> HttpConnector<Resolver> {
    let mut http = HttpConnector::new_with_resolver(Resolver(reach));
    http.enforce_http(false);
    http.set_nodelay(true);
    http.set_connect_timeout(Some(limits::CONNECT_TIME_MAX));
    http.set_tcp_user_timeout(Some(limits::STALL_TIME_MAX));
    http.set_keepalive(Some(limits::STALL_TIME_MAX));
    http
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = BodyError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BodyError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BodyError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        let (proxy, reach) = (self.proxy_for(&destination), self.reach.clone());
        Box::pin(async move {
            let (stream, is_proxy) = match proxy {
                None => (tcp(reach).call(destination).await?, false),
                Some(found) => {
                    let proxy = found.uri().clone();
                    let is_plain = destination.scheme() != Some(&Scheme::HTTPS);
                    let stream: Result<_, BodyError> = match is_plain {
                        true => tcp(Reach::Named)
                            .call(proxy.clone())
                            .await
                            .map_err(Into::into),
                        false => {
                            let mut tunnel = Tunnel::new(proxy.clone(), tcp(Reach::Named));
                            if let Some(login) = found.basic_auth() {
                                tunnel = tunnel.with_auth(login.clone());
                            }
                            tunnel.call(destination).await.map_err(Into::into)
                        }
                    };
                    (
                        stream.map_err(|source| UpstreamError { proxy, source })?,
                        is_plain,
                    )
                }
            };
            let tcp = stream.into_inner();
            Ok(TokioIo::new(Stream { tcp, is_proxy }))
        })
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot connect through the upstream proxy {proxy}")]
struct UpstreamError {
    proxy: Uri,
    source: BodyError,
}

/// A connection that tells the HTTP client whether its other end is a proxy, which needs absolute URLs.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) tcp: TcpStream,
    is_proxy: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.tcp.connected().proxy(self.is_proxy)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
