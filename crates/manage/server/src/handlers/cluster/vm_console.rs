//! `/cluster/machines/{role}/screen` and `/serial`: WebSockets for the console (noVNC) and the serial console of a VM.
//!
//! A browser lets any page open a WebSocket to any host and sends that host's cookie. So the cookie alone is not
//! enough: the page must list its guard among the subprotocols, and `Origin` must be this host.

use std::io;

use api::machine::PIECES;
use api::{Code, Problem, problem};
use auth::{Caller, Credential};
use axum::Extension;
use axum::extract::State;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::handler::Handler as _;
use axum::http::{HeaderMap, header};
use axum::response::Response;
use changes::By;
use events::Draft;
use node::connector::{Connector, Duplex};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, interval, timeout};

use super::vms::refused;
use crate::extract::Names;
use crate::reauth::Authorization;
use crate::{App, Failed, Routes, limits, op};

pub(super) fn routes() -> Routes {
    let connect = |connector| open.layer(Extension::<Connector>(connector));
    Routes::default()
        .on_raw(op::screen(), connect(Connector::Screen))
        .on_raw(op::serial(), connect(Connector::Serial))
}

async fn open(
    State(app): State<App>,
    Names(name): Names<String>,
    Extension(to): Extension<Connector>,
    By { caller, .. }: By,
    stay: Authorization,
    headers: HeaderMap,
    socket: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, Failed> {
    if !is_from_here(&caller, &headers) {
        // A browser does not show why a WebSocket was refused.
        let refused = Draft::warning(
            "vm-console-refused",
            &name,
            "A VM console was refused, because the request's Origin does not match its Host",
        );
        let next = "if the console is behind a reverse proxy, have it pass the Host header with its port; in nginx, `$http_host`";
        app.events()
            .record(refused.by(&caller.name).next_step(next).provoked());
        let problem = problem!(
            Forbidden,
            "cross-origin requests for a VM console are not allowed"
        );
        return Err(problem
            .next("open the VM from the web console of this host")
            .into());
    }
    let socket = socket.map_err(|rejection| {
        let what = format!("the {} of a VM requires a WebSocket connection", to.name());
        Problem::new(Code::InvalidRequest, what)
            .detail(rejection.body_text())
            .next("use the web console or `sanctum vm serial`")
    })?;
    let place = app.auth().screens.take_as(caller.proof.person())?;
    let node = app.node()?;
    let machine = node.connect(&name, to).await;
    let machine = machine.map_err(|error| refused(&error))?;
    let who = &caller.name;
    let message = format!("{who} opened the {} of VM {name}", to.name());
    let code = match to {
        Connector::Screen => "screen-opened",
        Connector::Serial => "serial-opened",
    };
    let opened = Draft::info(code, &name, &message).by(who);
    // A browser that loses it comes again and again.
    app.events().record(opened.provoked());
    let socket = socket
        .protocols([PIECES])
        .max_message_size(limits::SCREEN_BYTES)
        .max_frame_size(limits::SCREEN_BYTES);
    Ok(socket.on_upgrade(move |socket| async move {
        let _place = place;
        tokio::select! {
            _ = timeout(limits::SCREEN_TIME_MAX, pass(socket, machine)) => {}
            () = stay.over(&app) => {}
        }
    }))
}

/// Whether no page of another site is behind a request. Programs say nothing of a page; people's browsers always do.
fn is_from_here(caller: &Caller, headers: &HeaderMap) -> bool {
    let said = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match (headers.get(header::ORIGIN), said(header::HOST)) {
        (None, _) => !matches!(caller.proof, Credential::User(..)),
        (Some(origin), Some(host)) => *origin == format!("https://{host}"),
        (Some(_), None) => false,
    }
}

/// What happens next.
enum Next {
    /// The machine shows something.
    Shown(Vec<u8>),
    /// Somebody has pressed a key, say.
    Typed(Message),
    /// It is time to see who is there.
    Ask,
}

/// Passes what a machine shows to a browser until either ends, or nothing happens for long.
async fn pass(mut browser: WebSocket, mut machine: Box<dyn Duplex>) -> io::Result<()> {
    let mut asks = interval(limits::SCREEN_ASKS);
    let (mut is_there, mut used) = (true, Instant::now());
    loop {
        let mut piece = Vec::with_capacity(limits::SCREEN_BYTES);
        let next = tokio::select! {
            read = machine.read_buf(&mut piece) => match read? {
                0 => return Ok(()),
                _ => Next::Shown(piece),
            },
            message = browser.recv() => match message {
                Some(message) => Next::Typed(message.map_err(io::Error::other)?),
                None => return Ok(()),
            },
            _ = asks.tick() => Next::Ask,
        };
        let done = async {
            match next {
                Next::Shown(piece) => {
                    used = Instant::now();
                    let sent = browser.send(Message::Binary(piece.into())).await;
                    sent.map_err(io::Error::other)
                }
                Next::Typed(message) => {
                    is_there = true;
                    if let Message::Binary(keys) = message {
                        used = Instant::now();
                        machine.write_all(&keys).await?;
                    }
                    Ok(())
                }
                Next::Ask if is_there && used.elapsed() < limits::SCREEN_IDLE_MAX => {
                    is_there = false;
                    let sent = browser.send(Message::Ping(Vec::new().into())).await;
                    sent.map_err(io::Error::other)
                }
                Next::Ask => Err(io::ErrorKind::TimedOut.into()),
            }
        };
        timeout(limits::SCREEN_STALL_MAX, done).await??;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_of_this_host_look() {
        let caller = |proof| Caller {
            name: "test".to_owned(),
            role: None,
            proof,
        };
        let person = caller(Credential::User("anna".to_owned(), String::new()));
        let program = caller(Credential::Token("backup".to_owned(), None));
        let headers = |origin: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, "10.0.0.1:7260".parse().unwrap());
            if !origin.is_empty() {
                headers.insert(header::ORIGIN, origin.parse().unwrap());
            }
            headers
        };
        assert!(is_from_here(&person, &headers("https://10.0.0.1:7260")));
        assert!(is_from_here(&program, &headers("")));
        assert!(!is_from_here(&person, &headers("")));
        for origin in [
            "https://10.0.0.1",
            "http://10.0.0.1:7260",
            "https://10.0.0.1:7260.example.com",
            "https://example.com",
            "null",
        ] {
            assert!(!is_from_here(&person, &headers(origin)), "{origin}");
            assert!(!is_from_here(&program, &headers(origin)), "{origin}");
        }
    }
}
