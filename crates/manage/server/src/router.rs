//! Assembles the API's router, and authenticates requests from the network.

#[cfg(test)]
mod tests;

use api::operations::Found;
use auth::Address;
use axum::Router;
use axum::extract::Request;
use axum::http::Method;
use axum::middleware::{from_fn, from_fn_with_state, map_request_with_state};
use axum::response::{IntoResponse, Response};
use changes::Admin;
use tower::ServiceExt as _;

use crate::middleware::{add_headers, asked, authorize, in_time, reauthorize, unknown_path};
use crate::{App, Failed, console, handlers, idempotency};

/// The management API. The caller's identity must be in the request's extensions.
pub(crate) fn router(app: App) -> Router {
    let api = Router::new()
        .nest(api::PREFIX, handlers::routes(&app).into_router())
        .fallback(unknown_path)
        .layer(map_request_with_state(app.clone(), after_node_restart))
        .layer(from_fn_with_state(app.clone(), idempotency::do_once))
        .layer(from_fn(in_time))
        .layer(from_fn_with_state(Admin::clone(&app), reauthorize))
        .layer(from_fn_with_state(Admin::clone(&app), add_headers))
        .layer(from_fn(authorize))
        .with_state(app);
    // A support bundle sends further requests.
    api.clone().layer(axum::Extension(api))
}

async fn after_node_restart(app: axum::extract::State<App>, request: Request) -> Request {
    let path = request
        .uri()
        .path()
        .strip_prefix(api::PREFIX)
        .unwrap_or_default();
    if path.starts_with("/cluster") {
        app.cluster().restarted().await;
    }
    request
}

/// Answers a request that came over the network; says first when whoever sent it is known.
pub(crate) async fn answer_network_request(
    admin: &Admin,
    doors: Routers,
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
        let people = admin.auth();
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
pub(crate) struct Routers {
    api: Router,
    console: Router,
}

impl Routers {
    pub(crate) fn of(app: &App, assets: console_assets::Assets) -> Self {
        Self {
            api: router(app.clone()),
            console: console::router(assets),
        }
    }
}
