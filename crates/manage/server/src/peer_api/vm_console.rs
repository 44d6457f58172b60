//! Relays the console and the serial console of a local VM to another node.

use api::{Code, Problem};
use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use cluster::model::Epoch;
use hyper_util::rt::TokioIo;
use node::connector::{named, protocol};
use node::guests::GuestError;
use node::trust::Caller;
use tokio::io::{AsyncRead, AsyncWrite, copy, split};
use tokio::time::{sleep, timeout};

use super::of_node;
use crate::{App, Failed, limits};

/// Who may look was asked at the other node, where they have signed in.
pub(super) async fn give(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    Path((cluster, epoch)): Path<(String, u32)>,
    request: Request<Body>,
) -> Result<Response, Failed> {
    of_node(&app, &caller, &cluster)?;
    let asked = request.headers().get(header::UPGRADE);
    let asked = asked.and_then(|asked| named(asked.to_str().ok()?));
    let to = asked.ok_or_else(|| {
        let what = "this node does not support the requested type of VM console";
        Problem::new(Code::InvalidRequest, what).next("run the same release on all hosts")
    })?;
    let node = app.cluster().needed()?;
    let places = &app.auth().screens_of_nodes;
    let place = places.take_as("the cluster".to_owned())?;
    let connected = node.connect_here(Epoch(epoch), to).await;
    let connected = connected.map_err(|error| match error {
        // The node that has asked knows whom to tell what to do.
        GuestError::Taken(what) => Problem::new(Code::InUse, what),
        error => Problem::new(Code::NotFound, error.to_string())
            .next("check where the VM runs with `sanctum vm list`"),
    })?;
    let upgrade = hyper::upgrade::on(request);
    boxed::spawn(async move {
        let _place = place;
        // Idle ones are ended by the other node, which knows who looks.
        if let Ok(connection) = upgrade.await {
            let passed = pass(TokioIo::new(connection), connected);
            tokio::select! {
                _ = timeout(limits::SCREEN_TIME_MAX, passed) => {}
                () = put_out(&app, &caller, &cluster) => {}
            }
        }
    });
    let taken_over = [
        (header::CONNECTION, "upgrade"),
        (header::UPGRADE, protocol(to)),
    ];
    Ok((StatusCode::SWITCHING_PROTOCOLS, taken_over).into_response())
}

/// Ends when a host is no node of the cluster any more.
async fn put_out(app: &App, caller: &Caller, cluster: &str) {
    while of_node(app, caller, cluster).is_ok() {
        sleep(limits::STAY_ASKS).await;
    }
}

/// Passes bytes both ways until either side ends, and ends both then: a QEMU that is only told that nothing more comes keeps its
/// serial line taken for as long as its guest does not read.
async fn pass(
    one: impl AsyncRead + AsyncWrite + Unpin,
    other: impl AsyncRead + AsyncWrite + Unpin,
) {
    let ((mut from_one, mut to_one), (mut from_other, mut to_other)) = (split(one), split(other));
    // Whichever side ends it has said why.
    tokio::select! {
        _ = copy(&mut from_one, &mut to_other) => {}
        _ = copy(&mut from_other, &mut to_one) => {}
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn who_leaves_keeps_nothing_taken() {
        let ((mut viewer, one), (other, mut machine)) = (duplex(64), duplex(64));
        let passes = tokio::spawn(pass(one, other));
        machine.write_all(b"login: ").await.unwrap();
        let mut said = [0; 7];
        viewer.read_exact(&mut said).await.unwrap();
        assert_eq!(&said, b"login: ");
        // The machine does not read what was typed, and hears of the end all the same.
        viewer.write_all(&[b'x'; 64]).await.unwrap();
        viewer.shutdown().await.unwrap();
        passes.await.unwrap();
        let mut typed = Vec::new();
        machine.read_to_end(&mut typed).await.unwrap();
        assert_eq!(typed, [b'x'; 64]);
    }
}
