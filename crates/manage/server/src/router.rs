//! Assembles the API's router, and authenticates requests from the network.

#[cfg(test)]
mod tests;

use api::operations::Found;
use auth::{Address, Caller};
use axum::Router;
use axum::extract::Request;
use axum::http::Method;
use axum::middleware::{from_fn, from_fn_with_state, map_request_with_state};
use axum::response::{IntoResponse, Response};
use changes::Admin;
use tower::ServiceExt as _;

use crate::middleware::{add_headers, asked, authorize, in_time, reauthorize, unknown_path};
use crate::{App, Failed, console, forward, handlers, idempotency, limits};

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
        .with_state(app.clone());
    // A support bundle sends further requests, and so does a node that forwards to itself.
    let api = api.clone().layer(axum::Extension(api));
    api.clone()
        .layer(from_fn_with_state((app, api), forward::send))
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
    if request.method() == Method::POST
        && ["/cluster/roles", "/cluster/machines", "/cluster/imports"].contains(&path)
    {
        let _ = tokio::time::timeout(limits::CAPACITY_WAIT, app.cluster().capacity_known()).await;
    }
    request
}

/// Answers a request that came over the network; says first when whoever sent it is known.
pub(crate) async fn answer_network_request(
    admin: &Admin,
    doors: Routers,
    from: Address,
    request: Request,
    is_known: impl FnOnce(),
) -> Response {
    if !request.uri().path().starts_with(api::PREFIX) {
        // The console's files are nobody's secret.
        let answer = doors.console.oneshot(request).await;
        return answer.unwrap_or_else(|never| match never {});
    }
    let by_anybody =
        matches!(asked(&request), Found::Operation(operation) if operation.least.is_none());
    match (!by_anybody)
        .then(|| admin.auth().caller(request.headers()))
        .transpose()
    {
        Ok(caller) => doors.serve(admin, caller, from, request, is_known).await,
        Err(problem) => Failed(problem).into_response(),
    }
}

/// Answers a request that another host has forwarded.
pub(crate) async fn answer_forwarded_request(
    app: App,
    routers: Routers,
    sender: node::trust::Caller,
    mut request: Request,
) -> Response {
    // Only sign-ins use the address.
    let from = Address(std::net::Ipv4Addr::UNSPECIFIED.into());
    match forward::admit(&app, sender, &mut request).await {
        Ok(caller) => {
            routers
                .serve(&app, Some(caller), from, request, || ())
                .await
        }
        Err(problem) => Failed(problem).into_response(),
    }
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

    /// Serves an API request within the caller's limits on concurrent requests.
    async fn serve(
        self,
        admin: &Admin,
        caller: Option<Caller>,
        from: Address,
        mut request: Request,
        is_known: impl FnOnce(),
    ) -> Response {
        let mut _permits = None;
        if let Some(caller) = caller {
            let auth = admin.auth();
            let change = (request.method() != Method::GET)
                .then(|| auth.changes.take(&caller))
                .transpose();
            match change.and_then(|change| Ok((auth.requests.take(&caller)?, change))) {
                Ok(permits) => _permits = Some(permits),
                Err(problem) => return Failed(problem).into_response(),
            }
            request.extensions_mut().insert(caller);
            // Before the work starts, because an anonymous connection may be closed to make room.
            is_known();
        }
        request.extensions_mut().insert(from);
        let Ok(response) = self.api.oneshot(request).await;
        response
    }
}
