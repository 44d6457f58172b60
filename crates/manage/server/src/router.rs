//! The management API on its socket: connections, limits, routes. One module for each resource.

mod access;
mod branch;
mod chap;
pub(crate) mod cluster;
mod console;
mod devices;
mod discovery;
mod disks;
mod document;
mod events;
mod extract;
mod figures;
mod folder;
mod gate;
mod host;
mod initiator;
mod isns;
mod luns;
mod once;
mod parts;
mod places;
mod policy;
mod portals;
mod sessions;
mod sign_in;
mod status;
mod targets;
mod tasks;
#[cfg(test)]
mod tests;
mod users;
mod validation;

use std::net::Ipv4Addr;
use std::os::unix::net::UnixListener as StdListener;

use ::events::Draft;
use api::operations::{self, Found};
use api::people::UserRole;
use api::{Code, Problem};
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderValue, Method, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, delete, get, patch, post, put};
use axum::{Extension, Json, Router};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use node::connector::Connector;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::JoinSet;
use tower::ServiceExt as _;

use crate::admin::Admin;
use crate::limits;
use crate::peer::{Caller, Peer};
use crate::people::Address;
use crate::people::stay::Stay;
pub(crate) use devices::seen_at;
use places::Places;

/// A problem as an answer.
#[derive(Debug)]
pub(crate) struct Failed(Problem);

impl From<Problem> for Failed {
    fn from(problem: Problem) -> Self {
        Self(problem)
    }
}

impl IntoResponse for Failed {
    fn into_response(self) -> Response {
        let status = axum::http::StatusCode::from_u16(self.0.code.status())
            .unwrap_or(axum::http::StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(self.0)).into_response()
    }
}

/// What a handler gives.
type Answer<T> = Result<Json<T>, Failed>;

/// What was looked for by its name. `noun` is the command line's word for its kind.
fn named<T>(found: Option<T>, noun: &str, what: &str) -> Result<T, Problem> {
    found.ok_or_else(|| {
        Problem::new(Code::NotFound, format!("there is no {what}"))
            .next(format!("list what there is: sanctum {noun} list"))
    })
}

/// Refuses a second thing of a name.
fn fresh(taken: bool, what: &str, next_step: &str) -> Result<(), Problem> {
    if !taken {
        return Ok(());
    }
    let what = format!("{what} exists already");
    Err(Problem::new(Code::AlreadyExists, what).next(next_step))
}

pub(crate) fn router(admin: Admin) -> Router {
    let v1 = Router::new()
        .route("/status", get(status::show))
        .route("/targets", get(targets::list).post(targets::add))
        .route(
            "/targets/{name}",
            get(targets::show)
                .patch(targets::change)
                .delete(targets::remove),
        )
        .route("/targets/{name}/luns", post(luns::add))
        .route(
            "/targets/{name}/luns/{number}",
            patch(luns::change).delete(luns::remove),
        )
        .route(
            "/targets/{name}/access",
            get(access::list).post(access::add),
        )
        .route("/targets/{name}/access/decision", get(access::decide))
        .route("/targets/{name}/access/{position}", delete(access::remove))
        .route(
            "/targets/{name}/access/{position}/move",
            post(access::shift),
        )
        .route("/chap", get(chap::list).post(chap::add))
        .route("/chap/{user}", delete(chap::remove))
        .route("/chap/{user}/secret", put(chap::set_secret))
        .route("/discovery", get(discovery::show).put(discovery::set))
        .route("/sessions", get(sessions::list))
        .route("/sessions/{tsih}", delete(sessions::end))
        .route("/events", get(events::list))
        .route("/events/next", get(events::next))
        .route("/events/stream", get(events::stream))
        .route("/performance", get(figures::performance))
        .route("/performance/devices", get(figures::of_devices))
        .route("/metrics", get(figures::metrics))
        .route("/openapi.json", get(openapi))
        .route("/tasks", get(tasks::list))
        .route("/tasks/{id}", get(tasks::show).delete(tasks::cancel))
        .layer(DefaultBodyLimit::max(api::limits::BODY_BYTES_MAX));
    Router::new()
        .nest(
            api::PREFIX,
            v1.merge(settings_routes())
                .merge(device_routes())
                .merge(path_routes())
                .merge(initiator_routes())
                .merge(branch::routes())
                .merge(cluster_routes(&admin))
                .merge(people_routes()),
        )
        .fallback(unknown_path)
        .layer(middleware::from_fn_with_state(admin.clone(), once::do_once))
        .layer(middleware::from_fn(in_time))
        .layer(middleware::from_fn_with_state(admin.clone(), not_too_late))
        .layer(middleware::from_fn_with_state(admin.clone(), tell_version))
        .layer(middleware::from_fn(only_the_allowed))
        .with_state(admin)
}

/// What backs LUNs, and whose clusters they are.
fn device_routes() -> Router<Admin> {
    Router::new()
        .route("/devices", get(devices::list).post(devices::add))
        .route(
            "/devices/{name}",
            get(devices::show)
                .patch(devices::change)
                .delete(devices::remove),
        )
        .route("/devices/{name}/load", post(devices::load))
        .route("/devices/{name}/eject", post(devices::eject))
        .route(
            "/devices/{name}/reservations",
            delete(devices::clear_reservations),
        )
        .layer(DefaultBodyLimit::max(api::limits::BODY_BYTES_MAX))
}

/// Where initiators come in, and who tells them.
fn path_routes() -> Router<Admin> {
    Router::new()
        .route("/portals", get(portals::list).post(portals::add))
        .route(
            "/portals/{name}",
            patch(portals::change).delete(portals::remove),
        )
        .route(
            "/portals/{name}/drain",
            put(portals::drain).delete(portals::resume),
        )
        .route("/isns", get(isns::show).put(isns::set).delete(isns::remove))
        .layer(DefaultBodyLimit::max(api::limits::BODY_BYTES_MAX))
}

/// What this host attaches, and its disks.
fn initiator_routes() -> Router<Admin> {
    Router::new()
        .route("/initiator", get(initiator::show))
        .route("/initiator/name", put(initiator::set_name))
        .route("/initiator/portals", post(initiator::add_portal))
        .route(
            "/initiator/portals/{address}",
            delete(initiator::remove_portal),
        )
        .route("/initiator/discover", post(initiator::discover))
        .route(
            "/initiator/attachments",
            get(initiator::list).post(initiator::connect),
        )
        .route(
            "/initiator/attachments/{id}",
            patch(initiator::change).delete(initiator::disconnect),
        )
        .route("/disks", get(disks::list))
        .route("/disks/{name}/online", post(disks::online))
        .route("/disks/{name}/offline", post(disks::offline))
        .route("/disks/{name}/initialize", post(disks::initialize))
        .route("/disks/{name}/wipe", post(disks::wipe))
        .route("/disks/{name}/rescan", post(disks::rescan))
        .layer(DefaultBodyLimit::max(api::limits::BODY_BYTES_MAX))
}

/// What this host is to others, and its failover cluster.
fn cluster_routes(admin: &Admin) -> Router<Admin> {
    Router::new()
        .route(
            "/devices/{name}/cluster",
            put(gate::enrol).delete(gate::release),
        )
        .route("/owners", post(gate::advance))
        .route("/host", get(host::show))
        .route("/host/interfaces", get(host::interfaces))
        .route("/host/folder", get(folder::show))
        .route("/host/listen", put(host::listen))
        .route("/host/console", put(host::console))
        .route("/host/tokens", post(host::make_token))
        .route("/host/cluster", delete(host::forget))
        .route(
            "/cluster",
            get(cluster::show)
                .post(cluster::create)
                .patch(cluster::change)
                .delete(cluster::destroy),
        )
        .route("/cluster/nodes", post(cluster::add_node))
        .route(
            "/cluster/nodes/{name}",
            patch(cluster::change_node).delete(cluster::remove_node),
        )
        .route(
            "/cluster/witness",
            post(cluster::set_witness).delete(cluster::remove_witness),
        )
        .route("/cluster/networks", put(cluster::change_network))
        .route(
            "/cluster/keys/{name}",
            put(cluster::set_key).delete(cluster::remove_key),
        )
        .route("/cluster/disks", post(cluster::add_disk))
        .route("/cluster/disks/{name}", delete(cluster::remove_disk))
        .route("/cluster/roles", post(cluster::add_role))
        .route(
            "/cluster/roles/{name}",
            put(cluster::change_role).delete(cluster::remove_role),
        )
        .route("/cluster/roles/{name}/start", post(cluster::start_role))
        .route("/cluster/roles/{name}/stop", post(cluster::stop_role))
        .route("/cluster/roles/{name}/move", post(cluster::move_role))
        .route("/cluster/roles/{name}/absolve", post(cluster::absolve_role))
        .route("/cluster/roles/{name}/fail", post(cluster::fail_resource))
        .merge(machine_routes())
        .route("/cluster/events", get(cluster::events))
        .route("/cluster/log", get(cluster::log))
        .route("/cluster/force", post(cluster::force))
        .route("/validation", post(validation::begin))
        .route(
            "/validation/{id}",
            get(validation::follow).delete(validation::give_up),
        )
        .route("/validations", get(validation::list))
        .route("/cluster/upgrade", post(cluster::upgrade))
        .layer(middleware::from_fn(to_the_end))
        .layer(middleware::from_fn_with_state(
            admin.clone(),
            tell_of_cluster,
        ))
        .layer(DefaultBodyLimit::max(api::limits::BODY_BYTES_MAX))
}

/// Virtual machines, beside what they are as roles.
fn machine_routes() -> Router<Admin> {
    use cluster::machines;
    Router::new()
        .route(
            "/cluster/machines",
            get(machines::list).post(machines::create),
        )
        .route(
            "/cluster/moves",
            get(machines::rules).put(machines::set_rules),
        )
        .route("/cluster/machines/{name}", get(machines::show))
        .route("/cluster/machines/{name}/ask", post(machines::ask))
        .route("/cluster/machines/{name}/end", post(machines::end))
        .route("/cluster/machines/{name}/stay", post(machines::stay))
        .route("/cluster/machines/{name}/screen", socket(Connector::Screen))
        .route("/cluster/machines/{name}/serial", socket(Connector::Serial))
        .route("/cluster/journeys", get(machines::journeys))
}

/// A way to a virtual machine.
fn socket(to: Connector) -> MethodRouter<Admin> {
    get(cluster::connector::open).layer(Extension(to))
}

/// Who comes over the network.
fn people_routes() -> Router<Admin> {
    Router::new()
        .route("/setup", get(sign_in::beginning).post(sign_in::begin))
        .route(
            "/session",
            get(sign_in::show)
                .post(sign_in::sign_in)
                .delete(sign_in::sign_out),
        )
        .route("/session/password", put(sign_in::set_password))
        .route("/session/token", post(sign_in::own_token))
        .route("/users", get(users::list).post(users::add))
        .route("/users/{name}", patch(users::change).delete(users::remove))
        .route("/tokens", get(users::tokens).post(users::add_token))
        .route("/tokens/{name}", delete(users::remove_token))
        .layer(DefaultBodyLimit::max(api::limits::BODY_BYTES_MAX))
}

/// The document as a whole; where one comes in, a body may be as large as one.
fn settings_routes() -> Router<Admin> {
    Router::new()
        .route("/settings", get(document::show))
        .route("/settings/export", post(document::export))
        .route("/settings/history", get(document::history))
        .route(
            "/settings/history/{generation}",
            get(document::of_generation),
        )
        .route("/settings/rollback", post(document::roll_back))
        .route(
            "/settings/policy",
            get(policy::show).put(policy::set).delete(policy::remove),
        )
        .route("/settings/policy/diff", post(policy::diff))
        .layer(DefaultBodyLimit::max(api::limits::BODY_BYTES_MAX))
        .route("/settings/diff", post(document::diff))
        .route("/settings/apply", post(document::apply))
        .layer(DefaultBodyLimit::max(api::limits::SETTINGS_BODY_BYTES_MAX))
}

/// A change goes on to its end when whoever asked for it has gone: half of one helps nobody.
pub(crate) async fn to_the_end(request: Request, next: Next) -> Result<Response, Failed> {
    if request.method() == Method::GET {
        return Ok(next.run(request).await);
    }
    let work = tokio::spawn(next.run(request)).await;
    work.map_err(|error| crate::trouble::internal(&error).into())
}

/// What is done with a cluster is no change of this host's settings; who did it is recorded all the same.
async fn tell_of_cluster(State(admin): State<Admin>, request: Request, next: Next) -> Response {
    let path = request
        .uri()
        .path()
        .trim_start_matches(api::PREFIX)
        .to_owned();
    let caller = request.extensions().get::<Caller>().cloned();
    // Below the routes' common start, the path has lost it.
    let found = operations::find(request.method().as_str(), &path);
    let (Found::Operation(operation), Some(caller)) = (found, caller) else {
        return next.run(request).await;
    };
    let of_cluster = ["/cluster", "/validation", "/host/tokens", "/host/cluster"];
    let recorded =
        request.method() != Method::GET && of_cluster.iter().any(|start| path.starts_with(start));
    let answer = next.run(request).await;
    if recorded {
        let about = format!("{} asked of the cluster: {}", caller.name, operation.about);
        let done = answer.status().is_success();
        // What changes a cluster tells more of it by itself.
        if done && path.starts_with("/cluster") {
            return answer;
        }
        let draft = match done {
            true => Draft::info("cluster-asked", &path, &about),
            false => Draft::warning(
                "cluster-refused",
                &path,
                &format!("{about}; it was not done"),
            ),
        };
        admin.events().record(draft.by(&caller.name));
    }
    answer
}

async fn unknown_path(request: Request) -> Failed {
    Problem::new(
        Code::NotFound,
        format!("there is no {} in this API", request.uri().path()),
    )
    .next("check that client and service are of the same version")
    .into()
}

/// A path that can only be asked for in other ways.
fn otherwise(request: &Request, methods: &[operations::Method]) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let problem = Problem::new(Code::MethodNotAllowed, format!("{path} knows no {method}"))
        .next("check that client and service are of the same version");
    let known: Vec<&str> = methods.iter().map(|method| method.name()).collect();
    ([(header::ALLOW, known.join(", "))], Failed(problem)).into_response()
}

/// The API as a document.
async fn openapi() -> Json<serde_json::Value> {
    Json(api::openapi::document())
}

/// What a request asks for, of all that the API does.
fn asked(request: &Request) -> Found {
    let path = request.uri().path().strip_prefix(api::PREFIX);
    path.map_or(Found::Nothing, |path| {
        operations::find(request.method().as_str(), path)
    })
}

/// Nothing is answered to who may do nothing, not even which paths there are.
async fn only_the_allowed(request: Request, next: Next) -> Result<Response, Failed> {
    let found = asked(&request);
    let needed = match &found {
        Found::Operation(operation) => match operation.least {
            Some(least) => least,
            None => return Ok(next.run(request).await),
        },
        Found::Otherwise(_) | Found::Nothing => UserRole::Viewer,
    };
    let caller = request.extensions().get::<Caller>();
    let name = caller.map_or("an unknown user", |caller| caller.name.as_str());
    let problem = match caller.and_then(|caller| caller.role) {
        Some(role) if role >= needed => {
            return Ok(match found {
                Found::Otherwise(methods) => otherwise(&request, &methods),
                Found::Nothing => unknown_path(request).await.into_response(),
                Found::Operation(_) => next.run(request).await,
            });
        }
        Some(role) => {
            let (role, needed) = (role.name(), needed.name());
            Problem::new(
                Code::Forbidden,
                format!("{name} is {role}, and this needs {needed}"),
            )
            .next("ask an administrator of this host")
        }
        None => {
            tracing::warn!(user = name, "refused on the management socket");
            Problem::new(Code::Forbidden, format!("{name} may not use this service"))
                .next("use sudo, or become a member of the group that service.api_group names")
        }
    };
    Err(problem.into())
}

/// What the settings say; users, tokens and the cluster have stores of their own.
const OF_SETTINGS: [&str; 10] = [
    "/targets",
    "/devices",
    "/portals",
    "/chap",
    "/discovery",
    "/settings",
    "/initiator",
    "/branch/settings",
    "/branch/contents",
    "/host",
];

/// Says which generation of settings an answer rests on: a change can be made on the condition that it is still in
/// force (`If-Match`). And that answers are kept nowhere.
async fn tell_version(
    State(admin): State<Admin>,
    request: Request,
    next: Next,
) -> Result<Response, Failed> {
    let path = request.uri().path().trim_start_matches(api::PREFIX);
    let rests_on_settings =
        request.method() == Method::GET && OF_SETTINGS.iter().any(|start| path.starts_with(start));
    // Before: an answer may be newer than it says, never older.
    let generation = admin.current().map(|current| current.generation.number);
    let mut answer = next.run(request).await;
    let headers = answer.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    if rests_on_settings
        && let Ok(generation) = generation
        && let Ok(tag) = HeaderValue::try_from(format!("\"{generation}\""))
    {
        headers.insert(header::ETAG, tag);
    }
    Ok(answer)
}

/// What waits for news tells nothing to who was put out meanwhile.
async fn not_too_late(
    State(admin): State<Admin>,
    request: Request,
    next: Next,
) -> Result<Response, Failed> {
    if request.method() != Method::GET {
        return Ok(next.run(request).await);
    }
    let stay = Stay::of(request.extensions(), request.headers());
    let began = node::now();
    let answer = next.run(request).await;
    if let Some(stay) = stay
        && node::now().saturating_duration_since(began) > limits::SOON
        && !stay.lasts(&admin).await
    {
        let what = "whoever asked for this may not know it any more";
        return Err(Problem::new(Code::Forbidden, what)
            .next("sign in again")
            .into());
    }
    Ok(answer)
}

/// Answers a request that came over the network; says first when whoever sent it is known.
pub(crate) async fn for_people(
    admin: &Admin,
    doors: Doors,
    from: Address,
    mut request: Request,
    is_known: impl FnOnce(),
) -> Response {
    if !request.uri().path().starts_with(api::PREFIX) {
        // The console's files are nobody's secret.
        let answer = doors.console.oneshot(request).await;
        return answer.unwrap_or_else(|never| match never {});
    }
    let by_anybody =
        matches!(asked(&request), Found::Operation(operation) if operation.least.is_none());
    let mut _place = None;
    if !by_anybody {
        let people = admin.people();
        let caller = people.caller(request.headers());
        let changes = request.method() != Method::GET;
        let let_in = caller.and_then(|caller| {
            let change = changes.then(|| people.changes.take(&caller)).transpose()?;
            Ok(((people.requests.take(&caller)?, change), caller))
        });
        match let_in {
            Ok((place, caller)) => {
                _place = Some(place);
                request.extensions_mut().insert(caller);
            }
            Err(problem) => return Failed(problem).into_response(),
        }
        // Before anything is begun: strangers make room, and with their connection what they have begun ends.
        is_known();
    }
    request.extensions_mut().insert(from);
    let answer = doors.api.oneshot(request).await;
    answer.unwrap_or_else(|never| match never {})
}

/// What people reach over the network.
#[derive(Clone)]
pub(crate) struct Doors {
    api: Router,
    console: Router,
}

impl Doors {
    pub(crate) fn of(admin: &Admin) -> Self {
        Self {
            api: router(admin.clone()),
            console: console::router(),
        }
    }
}

/// The answer comes in time; a change that was begun goes on to its end.
async fn in_time(request: Request, next: Next) -> Result<Response, Failed> {
    tokio::time::timeout(api::limits::REQUEST_TIME_MAX, next.run(request))
        .await
        .map_err(|_| {
            Problem::new(
                Code::TimedOut,
                format!(
                    "the work did not end within {} s",
                    api::limits::REQUEST_TIME_MAX.as_secs()
                ),
            )
            .next("it may still end well: look at `sanctum settings history` before repeating it")
            .into()
        })
}

/// Serves requests until `stop` is set; then lets those at work end, within a bound.
pub(crate) async fn serve(
    admin: Admin,
    listener: StdListener,
    mut stop: watch::Receiver<bool>,
) -> std::io::Result<()> {
    let listener = UnixListener::from_std(listener)?;
    let router = router(admin.clone());
    let places = Places::new();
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
                tracing::warn!(%error, "cannot accept on the management socket");
                tokio::time::sleep(limits::ACCEPT_PAUSE).await;
                continue;
            }
        };
        let peer = Peer::of(&stream);
        let Some(place) = places.take(free, peer) else {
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
        tracing::warn!("requests on the management socket were cut off");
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
        let (admin, router) = (admin.clone(), router.clone());
        async move {
            if let Some(peer) = peer {
                let caller = admin.door().caller(peer).await;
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
        tracing::debug!(%error, "a connection on the management socket ended badly");
    }
}
