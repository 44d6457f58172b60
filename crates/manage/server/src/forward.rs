//! Forwards API requests from a node to the other services of its site, over the cluster's TLS.
//!
//! The node authenticates the user, and passes on the name and the role. The destination checks that the sender is a
//! current node, then authorizes and audits the request as if the user had signed in there. A request is never repeated.

use api::operations::{Found, Operation};
use api::people::{GUARD_PROTOCOL, UserRole};
use api::site::{FORWARD, forwarded_headers};
use api::{Result, problem};
use auth::{Caller, Credential};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cluster_ops::site::{Service, node_of, services_of};
use futures_util::future::select_ok;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use node::trust::Expected;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower::ServiceExt as _;

use crate::listen_addresses::notice_loss;
use crate::middleware::asked;
use crate::reauth::{Authorization, Forwarder};
use crate::{App, Failed, cluster_problem, limits};

/// The header with a [`User`], as JSON in Base64.
const USER: HeaderName = HeaderName::from_static("x-sanctum-user");

#[derive(Deserialize, Serialize)]
struct User {
    name: String,
    role: UserRole,
}

/// Sends the requests below [`FORWARD`] to their service, and leaves all others to the API.
pub(crate) async fn send(
    State((app, api)): State<(App, Router)>,
    request: Request,
    next: Next,
) -> Response {
    let target = request
        .uri()
        .path_and_query()
        .map_or("", |target| target.as_str());
    let below = target
        .strip_prefix(api::PREFIX)
        .and_then(|path| path.strip_prefix(FORWARD));
    let parts = below.map(|below| Vec::from_iter(below.splitn(3, '/').map(str::to_owned)));
    let caller = request
        .extensions()
        .get::<Caller>()
        .filter(|caller| !matches!(caller.proof, Credential::Forwarded(_)));
    let user = caller.and_then(|caller| {
        Some(User {
            name: caller.name.clone(),
            role: caller.role?,
        })
    });
    let (Some([host, role, rest]), Some(user)) = (parts.as_deref(), user) else {
        return next.run(request).await;
    };
    let response = Box::pin(pass(&app, api, (host, role, rest), user, request)).await;
    response.map_err(Failed).into_response()
}

async fn pass(
    app: &App,
    api: Router,
    (host, role, rest): (&str, &str, &str),
    user: User,
    mut request: Request,
) -> Result<Response> {
    let node = node_of(app.cluster()).map_err(cluster_problem)?;
    let mut services = services_of(&node, host)
        .map_err(cluster_problem)?
        .into_iter();
    let missing = || {
        cluster_problem(cluster_ops::Error::NotInSite(format!(
            "{role} service on {host}"
        )))
    };
    let service = services
        .find(|service| service.role.name() == role)
        .ok_or_else(missing)?;
    if service.is_node() && service.name == node.name() {
        // This works without quorum, too.
        *request.uri_mut() = format!("{}/{rest}", api::PREFIX)
            .parse()
            .map_err(|error| problem!(InvalidRequest, "invalid request path: {error}"))?;
        let Ok(response) = api.oneshot(request).await;
        return Ok(response);
    }
    let stream = connect(app, node.cluster(), &service)
        .await
        .map_err(|why| {
            problem!(Busy, "cannot reach {}: {why}", service.name)
                .next("nothing was sent; check the host with `sanctum site status`")
        })?;
    let lost = |why: &dyn std::fmt::Display| {
        problem!(TimedOut, "{} did not respond: {why}", service.name)
            .next("the operation may have succeeded; check its result before you try again")
    };
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|error| lost(&error))?;
    let authorization = Authorization::of(request.extensions(), request.headers());
    boxed::spawn(while_authorized(
        app.clone(),
        authorization.clone(),
        connection.with_upgrades(),
    ));
    let browser = hyper::upgrade::on(&mut request);
    let user = User {
        name: format!("{} via {}", user.name, node.name()),
        ..user
    };
    let sent = timeout(
        limits::FORWARD_TIME_MAX,
        sender.send_request(outgoing(request, rest, &user)?),
    )
    .await;
    let mut response = sent
        .map_err(|_| lost(&"timed out"))?
        .map_err(|error| lost(&error))?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let destination = hyper::upgrade::on(&mut response);
        boxed::spawn(while_authorized(app.clone(), authorization, async move {
            if let (Ok(one), Ok(other)) = tokio::join!(browser, destination) {
                let _ =
                    tokio::io::copy_bidirectional(&mut TokioIo::new(one), &mut TokioIo::new(other))
                        .await;
            }
        }));
    }
    Ok(incoming(response))
}

/// Sends a change with a JSON body to another service in the name of `caller`.
pub(crate) async fn call(
    app: &App,
    service: &Service,
    caller: &Caller,
    operation: Operation,
    body: String,
) -> Result<(), String> {
    let node = node_of(app.cluster()).map_err(|error| error.to_string())?;
    let user = User {
        name: format!("{} via {}", caller.name, node.name()),
        role: caller.role.unwrap_or(UserRole::Viewer),
    };
    let request = Request::builder()
        .method(operation.method.name())
        .header(header::CONTENT_TYPE, "application/json");
    let request = request
        .body(Body::from(body))
        .map_err(|error| error.to_string())?;
    let request = outgoing(request, operation.path.trim_start_matches('/'), &user)
        .map_err(|problem| problem.what)?;
    let stream = connect(app, node.cluster(), service).await?;
    let exchange = async {
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let mut task = boxed::JoinSet::new();
        task.spawn(async { drop(connection.await) });
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = axum::body::to_bytes(Body::new(body), api::limits::BODY_BYTES_MAX).await;
        Ok::<_, hyper::Error>((head.status, body.unwrap_or_default()))
    };
    let answered = timeout(limits::FORWARD_TIME_MAX, exchange)
        .await
        .map_err(|_| "timed out")?;
    match answered.map_err(|error| error.to_string())? {
        (status, _) if status.is_success() => Ok(()),
        (status, body) => Err(serde_json::from_slice(&body)
            .map_or_else(|_| status.to_string(), |it: api::Problem| it.what)),
    }
}

fn incoming(response: Response<hyper::body::Incoming>) -> Response {
    // For a client, 401 means that its session on this node has ended.
    let status = Some(response.status()).filter(|status| *status != StatusCode::UNAUTHORIZED);
    // The destination is less trusted than this node. Its response must never become a page of the console.
    let guards = [
        (header::CONTENT_SECURITY_POLICY, "sandbox"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    let headers = forwarded_headers(response.headers());
    (
        status.unwrap_or(StatusCode::FORBIDDEN),
        headers,
        guards,
        Body::new(response.into_body()),
    )
        .into_response()
}

/// Runs `work` until the user signs out or loses the role.
async fn while_authorized(app: App, authorization: Option<Authorization>, work: impl Future) {
    let Some(authorization) = authorization else {
        return;
    };
    tokio::select! {
        () = authorization.over(&app) => {}
        _ = work => {}
    }
}

/// Connects over the network that answers first.
async fn connect(
    app: &App,
    cluster: &str,
    service: &Service,
) -> Result<TlsStream<TcpStream>, String> {
    let place = service
        .place
        .as_ref()
        .filter(|place| !place.addresses.is_empty())
        .ok_or("it has no address")?;
    let attempts = select_ok(
        place
            .addresses
            .iter()
            .map(|address| Box::pin(TcpStream::connect(address))),
    );
    let connected = timeout(node::limits::CONNECT_TIME_MAX, attempts)
        .await
        .map_err(|_| "timed out")?;
    let (stream, _) = connected.map_err(|error| error.to_string())?;
    let _ = stream.set_nodelay(true);
    notice_loss(&stream);
    let (trust, expected) = (
        app.cluster().trust(),
        Expected::Member {
            cluster: cluster.to_owned(),
            host: place.host,
        },
    );
    let name = trust
        .server_name(&expected)
        .try_into()
        .map_err(|_| "invalid server name")?;
    let handshake = TlsConnector::from(trust.client_config(&expected)).connect(name, stream);
    let secured = timeout(node::limits::TOKEN_CONNECT_TIME_MAX, handshake)
        .await
        .map_err(|_| "timed out")?;
    secured.map_err(|error| error.to_string())
}

/// The request for the destination: without the user's credentials, and with the user's name and role.
fn outgoing(request: Request, rest: &str, user: &User) -> Result<Request> {
    let (parts, body) = request.into_parts();
    let mut headers = forwarded_headers(&parts.headers);
    let protocols = headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    let protocols = protocols
        .iter()
        .filter_map(|list| list.to_str().ok())
        .flat_map(|list| list.split(',').map(str::trim));
    for protocol in protocols
        .filter(|protocol| !protocol.starts_with(GUARD_PROTOCOL))
        .flat_map(HeaderValue::from_str)
    {
        headers.append(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    let user =
        node::wire::text(&serde_json::to_vec(user).map_err(|error| tasks::internal(&error))?);
    let request = Request::builder()
        .method(parts.method)
        .uri(format!("{}/{rest}", api::PREFIX))
        .header(header::HOST, "site")
        .header(USER, user);
    let mut request = request
        .body(body)
        .map_err(|error| problem!(InvalidRequest, "invalid request path: {error}"))?;
    request.headers_mut().extend(headers);
    Ok(request)
}

/// Whether a request of another host is a forwarded one.
pub(crate) fn is_forwarded<B>(request: &axum::http::Request<B>) -> bool {
    request.headers().contains_key(USER)
}

fn user(headers: &HeaderMap) -> Option<User> {
    serde_json::from_slice(&node::wire::bytes(headers.get(USER)?.to_str().ok()?)?).ok()
}

/// The user of a request that `sender` has forwarded, if `sender` may do that.
pub(crate) async fn admit(
    app: &App,
    sender: node::trust::Caller,
    request: &mut Request,
) -> Result<Caller> {
    if !host_ops::site::accepts(app, &sender).await {
        return Err(crate::peer_api::unmanaged(app));
    }
    if request.method() != Method::GET
        && matches!(asked(request), Found::Operation(operation) if operation.least.is_none())
    {
        return Err(problem!(Forbidden, "sign-ins are not forwarded").next("sign in at the node"));
    }
    let User { name, role } = user(request.headers())
        .ok_or_else(|| problem!(InvalidRequest, "the forwarded request names no user"))?;
    request.extensions_mut().insert(Forwarder {
        app: app.clone(),
        sender,
    });
    Ok(Caller {
        proof: Credential::Forwarded(name.clone()),
        name,
        role: Some(role),
    })
}
