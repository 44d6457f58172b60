//! Binds handlers to the operations of the API's table, which holds each path and method.

use std::sync::Arc;

use api::operations::{Method, Operation, Row};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use axum::{Extension, Router};
use boxed::BoxFuture;

use crate::extract::BodyLimit;
use crate::handler::{Handler, Input};
use crate::{App, Failed};

/// A handler of any type, so that axum's services around it are compiled once.
type Erased = Arc<dyn Fn(Request, App) -> BoxFuture<'static, Response> + Send + Sync>;

/// A [`Handler`] of any type.
type Typed = Arc<dyn Fn(&mut Input) -> api::Result<BoxFuture<'static, Response>> + Send + Sync>;

/// Operations with their handlers.
#[derive(Default)]
pub(crate) struct Routes {
    router: Router<App>,
    /// What `router` serves.
    pub(crate) bound: Vec<(Method, &'static str)>,
}

impl Routes {
    /// Serves `row` with `handler`, whose types must be those of the row. Panics if the row has a handler already.
    pub(crate) fn on<P, Q, B, A, Sources, H>(
        self,
        Row { operation, .. }: Row<P, Q, B, (A,)>,
        handler: H,
    ) -> Self
    where
        H: Handler<P, Q, B, A, Sources>,
    {
        const {
            assert!(
                H::READS_BODY || size_of::<B>() == 0,
                "the handler ignores the body"
            )
        };
        self.bind_typed(
            &operation,
            H::READS_BODY,
            Arc::new(move |input| handler.call(input)),
        )
    }

    fn bind_typed(self, operation: &Operation, reads_body: bool, handler: Typed) -> Self {
        let serve: Erased = Arc::new(move |request, app| {
            let handler = Arc::clone(&handler);
            Box::pin(async move {
                let called = handler(&mut Input::receive(request, app, reads_body).await);
                match called {
                    Ok(response) => response.await,
                    Err(problem) => Failed(problem).into_response(),
                }
            })
        });
        self.bind(operation, serve)
    }

    /// Serves a row that declares no types, such as a stream or a WebSocket.
    pub(crate) fn on_raw<T: 'static>(
        self,
        Row { operation, .. }: Row<fn(), (), (), ()>,
        handler: impl axum::handler::Handler<T, App>,
    ) -> Self {
        self.bind(
            &operation,
            Arc::new(move |request, app| Box::pin(handler.clone().call(request, app))),
        )
    }

    fn bind(mut self, operation: &Operation, handler: Erased) -> Self {
        let handler = move |State(app): State<App>, request: Request| handler(request, app);
        let method = match operation.method {
            Method::Get => MethodFilter::GET,
            Method::Post => MethodFilter::POST,
            Method::Put => MethodFilter::PUT,
            Method::Patch => MethodFilter::PATCH,
            Method::Delete => MethodFilter::DELETE,
        };
        self.bound.push((operation.method, operation.path));
        self.wrap(|router| router.route(operation.path, on(method, handler)))
    }

    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.bound.extend(other.bound);
        self.wrap(|router| router.merge(other.router))
    }

    /// Limits the request bodies of the operations bound so far, unless they have a limit already.
    pub(crate) fn body_limit(self, bytes: usize) -> Self {
        self.wrap(|router| {
            router.layer((DefaultBodyLimit::max(bytes), Extension(BodyLimit(bytes))))
        })
    }

    /// Changes the router, for example to add middleware to the operations bound so far.
    pub(crate) fn wrap(self, change: impl FnOnce(Router<App>) -> Router<App>) -> Self {
        Self {
            router: change(self.router),
            bound: self.bound,
        }
    }

    pub(crate) fn into_router(self) -> Router<App> {
        self.router
    }
}
