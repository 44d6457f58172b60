//! Serves the API on the management socket.

use std::net::Ipv4Addr;
use std::os::unix::net::UnixListener as StdListener;

use auth::Address;
use auth::connections::Places;
use auth::peer::Peer;
use axum::Router;
use axum::body::Body;
use boxed::JoinSet;
use changes::Admin;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tower::ServiceExt as _;

use crate::router::router;
use crate::{App, limits};

/// Serves requests until `stop` is set; then lets those at work end, within a bound.
#[boxed::future]
pub async fn serve(
    app: App,
    listener: StdListener,
    mut stop: watch::Receiver<bool>,
) -> std::io::Result<()> {
    let listener = UnixListener::from_std(listener)?;
    let admin = Admin::clone(&app);
    let router = router(app);
    let places = Places::default();
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = next(&places, &listener) => accepted,
            Some(_) = connections.join_next() => continue,
            () = told_to_stop(&mut stop) => break,
        };
        let (free, stream) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors: those in use come back when their connections end.
                tracing::warn!(%error, "cannot accept a connection on the management socket");
                tokio::time::sleep(limits::ACCEPT_PAUSE).await;
                continue;
            }
        };
        let peer = Peer::of(&stream);
        let Some(place) = places.take(free, peer.as_ref()) else {
            tracing::debug!(
                ?peer,
                "a user has too many connections to the management socket"
            );
            continue;
        };
        let (admin, router, stop) = (admin.clone(), router.clone(), stop.clone());
        connections.spawn(async move {
            connection(stream, peer, admin, router, stop).await;
            drop(place);
        });
    }
    let ended = tokio::time::timeout(limits::REQUESTS_END_MAX, async {
        while connections.join_next().await.is_some() {}
    });
    if ended.await.is_err() {
        tracing::warn!("requests on the management socket were aborted at shutdown");
    }
    Ok(())
}

/// Ends when the service stops, or when nobody is left to say so.
async fn told_to_stop(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// The next connection, once there is a place for it.
async fn next(
    places: &Places,
    listener: &UnixListener,
) -> std::io::Result<(OwnedSemaphorePermit, UnixStream)> {
    let free = places.free().await.map_err(std::io::Error::other)?;
    let (stream, _) = listener.accept().await?;
    Ok((free, stream))
}

async fn connection(
    stream: UnixStream,
    peer: Option<Peer>,
    admin: Admin,
    router: Router,
    mut stop: watch::Receiver<bool>,
) {
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        let (admin, router, peer) = (admin.clone(), router.clone(), peer.clone());
        async move {
            if let Some(peer) = peer {
                let caller = admin.socket_access().caller(&peer).await;
                request.extensions_mut().insert(caller);
                request.extensions_mut().insert(peer);
                request
                    .extensions_mut()
                    .insert(Address(Ipv4Addr::LOCALHOST.into()));
            }
            router.oneshot(request.map(Body::new)).await
        }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits::HEAD_TIME_MAX)
        .max_headers(limits::HEADERS_MAX)
        .max_buf_size(limits::HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = told_to_stop(&mut stop) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "management socket connection failed");
    }
}
