//! Middleware of the API: authorization, timeouts, response headers and audit events.

use api::operations::{self, Found};
use api::people::UserRole;
use api::{Code, Problem};
use auth::Caller;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use changes::Admin;
use events::Draft;

use crate::limits;
use crate::reauth::Authorization;
use crate::response::Failed;

/// A change goes on to its end when whoever asked for it has gone: half of one helps nobody.
pub(crate) async fn run_to_completion(request: Request, next: Next) -> Result<Response, Failed> {
    if request.method() == Method::GET {
        return Ok(next.run(request).await);
    }
    let work = tokio::spawn(next.run(request)).await;
    work.map_err(|error| tasks::internal(&error).into())
}

/// What is done with a cluster is no change of this host's settings; who did it is recorded all the same.
pub(crate) async fn audit_cluster_request(
    State(admin): State<Admin>,
    request: Request,
    next: Next,
) -> Response {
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

pub(crate) async fn unknown_path(request: Request) -> Failed {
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

/// What a request asks for, of all that the API does.
pub(crate) fn asked(request: &Request) -> Found {
    let path = request.uri().path().strip_prefix(api::PREFIX);
    path.map_or(Found::Nothing, |path| {
        operations::find(request.method().as_str(), path)
    })
}

/// Nothing is answered to who may do nothing, not even which paths there are.
pub(crate) async fn authorize(request: Request, next: Next) -> Result<Response, Failed> {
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
pub(crate) async fn add_headers(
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
pub(crate) async fn reauthorize(
    State(admin): State<Admin>,
    request: Request,
    next: Next,
) -> Result<Response, Failed> {
    if request.method() != Method::GET {
        return Ok(next.run(request).await);
    }
    let stay = Authorization::of(request.extensions(), request.headers());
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

/// The answer comes in time; a change that was begun goes on to its end.
pub(crate) async fn in_time(request: Request, next: Next) -> Result<Response, Failed> {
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
