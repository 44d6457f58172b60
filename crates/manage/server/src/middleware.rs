//! Middleware of the API: authorization, timeouts, response headers and audit events.

use api::operations::{self, Found, Operation};
use api::people::UserRole;
use api::{Code, Problem, problem};
use auth::Caller;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use changes::Admin;
use events::Draft;

use crate::reauth::Authorization;
use crate::{Failed, limits};

/// A change goes on to its end when whoever asked for it has gone: half of one helps nobody.
pub(crate) async fn run_to_completion(request: Request, next: Next) -> Result<Response, Failed> {
    if request.method() == Method::GET {
        return Ok(next.run(request).await);
    }
    let work = boxed::spawn(next.run(request)).await;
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
    let of_cluster = [
        "/site",
        "/host/site",
        "/cluster",
        "/validation",
        "/host/tokens",
        "/host/cluster",
    ];
    let recorded =
        request.method() != Method::GET && of_cluster.iter().any(|start| path.starts_with(start));
    let answer = next.run(request).await;
    let done = answer.status().is_success();
    // What changes a cluster tells more of it by itself.
    if !recorded
        || (done
            && ["/cluster", "/site"]
                .iter()
                .any(|start| path.starts_with(start)))
    {
        return answer;
    }
    let (user, action) = (&caller.name, action(operation, &path));
    let draft = match done {
        true => Draft::info("cluster-asked", &path, &format!("{user} asked to {action}")),
        false => failure(&path, &format!("{user} tried to {action}"), &answer),
    };
    admin.events().record(draft.by(user));
    answer
}

/// The summary of an operation as a verb phrase that names its object, such as "delete role vm1".
fn action(operation: &Operation, path: &str) -> String {
    let summary = operation.about.trim().split(';').next().unwrap_or_default();
    let (first, rest) = summary.split_at_checked(1).unwrap_or_default();
    let phrase = first.to_lowercase() + rest;
    let mut parts = operation.path.split('/').zip(path.split('/'));
    let name = parts.find(|(part, _)| part.starts_with('{'));
    match (name, phrase.rsplit_once(" a ")) {
        (Some((_, name)), Some((verb, noun))) => format!("{verb} {noun} {name}"),
        _ => phrase,
    }
}

/// The audit event of a failed attempt, with the problem of its response.
fn failure(path: &str, attempt: &str, answer: &Response) -> Draft {
    let event =
        |outcome: &str| Draft::warning("cluster-refused", path, &format!("{attempt}: {outcome}"));
    let Some(problem) = answer.extensions().get::<Problem>() else {
        return event("failed");
    };
    let draft = match problem.code {
        Code::Internal | Code::TimedOut => event(&format!("failed, {}", problem.what)),
        _ => event(&format!("refused, {}", problem.what)),
    };
    match problem.next_step.as_str() {
        "" => draft,
        next_step => draft.next_step(next_step),
    }
}

pub(crate) async fn unknown_path(request: Request) -> Failed {
    problem!(NotFound, "API path {} does not exist", request.uri().path())
        .next("check that the client and the service are the same version")
        .into()
}

/// A path that can only be asked for in other ways.
fn otherwise(request: &Request, methods: &[operations::Method]) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let problem = problem!(MethodNotAllowed, "{path} does not support {method}")
        .next("check that the client and the service are the same version");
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
            problem!(
                Forbidden,
                "permission denied: {name} is {role}, and this operation requires {needed}"
            )
            .next("ask an administrator of this host")
        }
        None => {
            tracing::warn!(user = name, "access to the management socket denied");
            let what = format!("permission denied: {name} has no access to the management socket");
            Problem::new(Code::Forbidden, what)
                .next("use sudo, or join the group that is set in service.api_group")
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
        let what = "the session or token ended while the request was in progress";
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
            problem!(
                TimedOut,
                "the operation did not finish within {} s",
                api::limits::REQUEST_TIME_MAX.as_secs()
            )
            .next("it may still succeed; check `sanctum settings history` before you try again")
            .into()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audit_event_names_the_object_and_the_cause() {
        let phrase = |method, path| match operations::find(method, path) {
            Found::Operation(operation) => action(operation, path),
            _ => panic!("unknown operation {method} {path}"),
        };
        assert_eq!(phrase("DELETE", "/cluster/roles/vm1"), "delete role vm1");
        assert_eq!(phrase("POST", "/cluster/force"), "force quorum");
        assert_eq!(phrase("POST", "/cluster/roles"), "create a role");
        let cancel = phrase("POST", "/cluster/machines/vm1/stay");
        assert_eq!(cancel, "cancel the migration of VM vm1");

        let problem = problem!(InUse, "the role is running").next("stop it");
        let answer = Failed(problem).into_response();
        let events = events::Store::in_memory(events::Options::default());
        events.record(failure(
            "/cluster/roles/vm1",
            "root tried to delete role vm1",
            &answer,
        ));
        let event = events.query(&events::Filter::default()).remove(0);
        assert_eq!(
            event.message,
            "root tried to delete role vm1: refused, the role is running"
        );
        assert_eq!(event.next_step.as_deref(), Some("stop it"));
    }
}
