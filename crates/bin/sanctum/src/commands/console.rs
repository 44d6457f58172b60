//! `sanctum console`: the web console on this machine, for hosts that are known to the command line.
//!
//! It listens on loopback, at a path that holds a secret: other users of this machine, and pages of other sites, do not
//! know it. What the page asks is passed on to the host whose name the path holds, with this user's token, to nobody
//! but the key that the host is known by.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use api::site::forwarded_headers;
use api::{Client, ClientError, Code, Fingerprint, KnownBy, Passed, Problem, Secret};
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::{Json, Router};
use clap::Args;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;

use crate::commands::remote::{self, Newcomer};
use crate::commands::remote_access::OneTimeCode;
use crate::failure::Failure;
use crate::hosts::{HERE, Hosts};

const ASSETS: console_assets::Assets = include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// Serve the web console locally, for this host and all added hosts
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  sanctum console\n  sanctum console --port 8080")]
pub(crate) struct Console {
    /// Port to listen on at 127.0.0.1; 0 picks a free port
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    port: u16,
}

impl Console {
    /// `socket`: of this host's service, where it is named.
    pub(crate) async fn run(self, socket: Option<PathBuf>) -> Result<(), Failure> {
        let hosts = Hosts::load()?;
        let first = hosts.chosen.clone().unwrap_or_else(|| HERE.to_owned());
        let place = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), self.port);
        let failed =
            |error: std::io::Error| Failure::local(format!("cannot listen on {place}"), &error);
        let listener = TcpListener::bind(place).await.map_err(failed)?;
        let at = listener.local_addr().map_err(failed)?;
        let secret = secret()?;
        println!("Web console: http://{at}/{secret}/{first}/");
        println!("Keep this URL private: anyone who has it can act as you. Press Ctrl-C to stop.");
        if !ASSETS.is_built() {
            eprint!("{}", console_assets::NOT_BUILT);
        }
        let own = Own {
            secret,
            socket: match socket {
                Some(given) => given,
                None => crate::destination::local_socket(crate::destination::Subject::Site).await,
            },
        };
        let router = Router::new().fallback(answer).with_state(Arc::new(own));
        let serving = axum::serve(listener, router);
        tokio::select! {
            ended = serving => ended.map_err(failed),
            _ = tokio::signal::ctrl_c() => Ok(()),
        }
    }
}

/// What it knows of itself.
struct Own {
    /// First in each path.
    secret: String,
    /// Of this host's service.
    socket: PathBuf,
}

fn secret() -> Result<String, Failure> {
    let mut bytes = [0_u8; 16];
    let filled = rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty());
    filled.map_err(|error| {
        Failure::local(
            "cannot generate a random secret for the console URL",
            &error.into(),
        )
    })?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// What follows the secret in a path: a host, and what is wanted of it.
fn parts<'a>(path: &'a str, secret: &str) -> Option<(&'a str, Option<&'a str>)> {
    let after = path
        .strip_prefix('/')?
        .strip_prefix(secret)?
        .strip_prefix('/')?;
    Some(match after.split_once('/') {
        Some((host, rest)) => (host, Some(rest)),
        None => (after, None),
    })
}

async fn answer(State(own): State<Arc<Own>>, request: Request) -> Response {
    let path = request.uri().path().to_owned();
    let Some((host, wanted)) = parts(&path, &own.secret) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    match wanted {
        // The page's own files are found beside it.
        None if host == "hosts" && request.method() == Method::POST => {
            let answer = connect(request).await;
            answer.map_or_else(refused, IntoResponse::into_response)
        }
        None if host == "hosts" => hosts().into_response(),
        None => Redirect::temporary(&format!("/{}/{host}/", own.secret)).into_response(),
        Some(wanted) if wanted.starts_with("api/") => {
            let passed = pass_on(&own, host, wanted, request).await;
            passed.unwrap_or_else(refused)
        }
        Some(file) => files(file),
    }
}

fn refused(problem: Problem) -> Response {
    let status = StatusCode::from_u16(problem.code.status());
    let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, Json(problem)).into_response()
}

/// A host to be made known, as `sanctum host add` does it.
#[derive(Deserialize)]
struct NewHost {
    name: String,
    address: String,
    user: String,
    password: Secret,
    code: Option<Secret>,
    /// The key that somebody has compared; without it the one that answers there is told, and nothing sent.
    fingerprint: Option<Fingerprint>,
}

/// What came of it.
#[derive(Serialize)]
struct Met {
    fingerprint: Fingerprint,
    known: bool,
}

async fn connect(request: Request) -> Result<Json<Met>, Problem> {
    let body = to_bytes(request.into_body(), api::limits::BODY_BYTES_MAX).await;
    let body = body.unwrap_or_default();
    let wrong = |why: String| {
        Problem::new(Code::InvalidRequest, why).next("correct the value and try again")
    };
    let new: NewHost = serde_json::from_slice(&body).map_err(|error| wrong(error.to_string()))?;
    let name = remote::name(&new.name).map_err(|why| wrong(format!("invalid host name: {why}")))?;
    let address = remote::address(&new.address)
        .map_err(|why| wrong(format!("invalid host address: {why}")))?;
    let done = async {
        let Some(fingerprint) = new.fingerprint else {
            let fingerprint = Client::who_answers(&address).await?;
            return Ok(Met {
                fingerprint,
                known: false,
            });
        };
        let known_by = KnownBy::Key(fingerprint);
        let token = remote::own_token(
            &address,
            &known_by,
            &new.user,
            new.password,
            OneTimeCode::Given(new.code),
        )
        .await?;
        let newcomer = Newcomer {
            name,
            address,
            known_by,
            token,
            groups: Vec::new(),
        };
        newcomer.keep().await?;
        Ok(Met {
            fingerprint,
            known: true,
        })
    };
    let done: Result<Met, Failure> = done.await;
    done.map(Json).map_err(|failure| failure.problem)
}

/// A host that can be chosen.
#[derive(Serialize)]
struct Choice {
    name: String,
    address: String,
}

fn hosts() -> Json<Vec<Choice>> {
    let known = Hosts::load().unwrap_or_default();
    let others = known.all.into_iter().map(|(name, known)| Choice {
        name,
        address: known.address,
    });
    let here = Choice {
        name: HERE.to_owned(),
        address: "this host".to_owned(),
    };
    Json(std::iter::once(here).chain(others).collect())
}

fn files(path: &str) -> Response {
    if path.is_empty() && !ASSETS.is_built() {
        return (StatusCode::NOT_FOUND, console_assets::NOT_BUILT).into_response();
    }
    let Some(file) = ASSETS.file(path) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let headers = [
        (header::CONTENT_SECURITY_POLICY, console_assets::POLICY),
        (header::CONTENT_TYPE, file.kind.as_str()),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, file.content).into_response()
}

fn client(own: &Own, host: &str) -> Result<Client, Failure> {
    match host {
        HERE => Ok(Client::new(own.socket.clone())?),
        name => Hosts::load()?.named(name)?.client(),
    }
}

async fn pass_on(
    own: &Own,
    host: &str,
    wanted: &str,
    mut request: Request,
) -> Result<Response, Problem> {
    let client = client(own, host).map_err(|failure| failure.problem)?;
    if begins_socket(request.headers()) && !is_own_page(request.headers()) {
        let what = "cross-origin WebSocket request refused";
        return Err(
            Problem::new(Code::Forbidden, what).next("open the URL that `sanctum console` printed")
        );
    }
    let browser = hyper::upgrade::on(&mut request);
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, api::limits::SETTINGS_BODY_BYTES_MAX).await;
    let body = body.map_err(|error| {
        Problem::new(Code::TooLarge, "cannot read the request body").detail(error.to_string())
    })?;
    let query = parts.uri.query().map(|query| format!("?{query}"));
    let place = format!("/{wanted}{}", query.unwrap_or_default());
    let asked = client.pass_on(
        parts.method,
        &place,
        forwarded_headers(&parts.headers),
        body.into(),
    );
    let answer = asked.await.map_err(unreachable)?;
    let (status, mut headers) = (answer.status(), forwarded_headers(answer.headers()));
    // What a host answers is data for the page, never a page of its own: that would be one of all hosts.
    headers.insert(
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("sandbox"),
    );
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    if status == StatusCode::SWITCHING_PROTOCOLS {
        boxed::spawn(join(browser, answer));
        return Ok((status, headers).into_response());
    }
    // As it comes: some answers go on for minutes.
    let pieces = futures_util::stream::try_unfold(answer, |mut answer| async move {
        let piece = answer.piece().await?;
        Ok::<_, ClientError>(piece.map(|piece| (piece, answer)))
    });
    Ok((status, headers, Body::from_stream(pieces)).into_response())
}

/// Passes the bytes of a WebSocket on, both ways, until it ends.
async fn join(browser: OnUpgrade, host: Passed) {
    if let (Ok(browser), Ok(mut host)) = tokio::join!(browser, host.connection()) {
        // Whichever side ends it has said why.
        let _ = copy_bidirectional(&mut TokioIo::new(browser), &mut host).await;
    }
}

fn begins_socket(headers: &HeaderMap) -> bool {
    headers.contains_key(header::UPGRADE)
}

/// Browsers let every page open a WebSocket, and say from where that page is.
fn is_own_page(headers: &HeaderMap) -> bool {
    let said = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let host = said(header::HOST).map(|host| format!("http://{host}"));
    host.is_some_and(|own| said(header::ORIGIN) == Some(&own))
}

fn unreachable(error: ClientError) -> Problem {
    match error {
        ClientError::Problem(problem) => problem,
        error => Problem::new(Code::Busy, error.to_string())
            .causes(&error)
            .next("check that the host is running, and compare its fingerprint with `sanctum host show` on that host"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_page_is_the_console_or_explains_its_absence() {
        let page = files("");
        let built = ASSETS.is_built();
        assert_eq!(page.status().is_success(), built);
        let body = axum::body::to_bytes(page.into_body(), usize::MAX).await;
        assert_eq!(body.unwrap() == console_assets::NOT_BUILT, !built);
    }

    #[test]
    fn only_the_consoles_own_pages_open_sockets() {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, HeaderValue::from_static("127.0.0.1:1"));
        assert!(!is_own_page(&headers));
        for (origin, own) in [
            ("http://127.0.0.1:1", true),
            ("http://127.0.0.1:2", false),
            ("http://127.0.0.1", false),
            ("http://a.example", false),
        ] {
            headers.insert(header::ORIGIN, HeaderValue::from_static(origin));
            assert_eq!(is_own_page(&headers), own, "{origin}");
        }
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        assert!(forwarded_headers(&headers).is_empty());
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
        assert_eq!(forwarded_headers(&headers).len(), 2);
    }

    #[test]
    fn only_who_knows_the_secret_gets_anywhere() {
        assert_eq!(
            parts("/abc/branch/api/v1/status", "abc"),
            Some(("branch", Some("api/v1/status")))
        );
        assert_eq!(parts("/abc/branch/", "abc"), Some(("branch", Some(""))));
        assert_eq!(parts("/abc/hosts", "abc"), Some(("hosts", None)));
        for path in [
            "/",
            "/abd/branch/",
            "/abcd/branch/",
            "/api/v1/status",
            "//abc/x/",
        ] {
            assert_eq!(parts(path, "abc"), None, "{path}");
        }
    }
}
