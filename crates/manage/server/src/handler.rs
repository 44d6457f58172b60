//! Checks at compile time that a function fits a row of the API's table, and calls it for a request.
//!
//! A handler takes, in any order, the row's path parameters (one value or a pair), its query and its body, and any of
//! the context types listed here. It returns the row's response or an error.

use api::request::Page;
use api::{Problem, problem};
use axum::extract::{FromRequestParts, Request};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::{IntoResponse, IntoResponseParts, Response};
use axum::{Extension, Json};
use boxed::BoxFuture;
use changes::{Admin, By};
use san_ops::SanOps;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use vm_ops::VmOps;

use crate::extract::{self, Names, Params};
use crate::{App, Failed};

/// A function that serves a row with the path parameters `P`, the query `Q`, the body `B` and the response `A`.
///
/// ```no_run
/// use api::{Problem, operations::table, view::Task};
/// async fn cancel(_id: u64) -> Result<Task, Problem> { unimplemented!() }
/// server::fits(&table::cancel_task(), cancel);
/// ```
///
/// A wrong argument or response does not compile:
///
/// ```compile_fail,E0277
/// use api::{Problem, operations::table, view::Task};
/// async fn cancel(_id: String) -> Result<Task, Problem> { unimplemented!() }
/// server::fits(&table::cancel_task(), cancel);
/// ```
///
/// ```compile_fail,E0277
/// use api::{Problem, operations::table, view::Task};
/// async fn cancel(_id: u64) -> Result<Vec<Task>, Problem> { unimplemented!() }
/// server::fits(&table::cancel_task(), cancel);
/// ```
pub trait Handler<P, Q, B, A, Sources>: Copy + Send + Sync + 'static {
    /// Whether an argument is the body.
    const READS_BODY: bool;

    /// Extracts the arguments, and calls the function.
    fn call(self, input: &mut Input) -> Result<BoxFuture<'static, Response>, Problem>;
}

/// Compiles only if `handler` could serve `row`.
pub fn fits<P, Q, B, A, S>(
    _row: &api::operations::Row<P, Q, B, (A,)>,
    _handler: impl Handler<P, Q, B, A, S>,
) {
}

/// Where an argument comes from. The parameter keeps the implementations of [`Argument`] from overlapping.
const CONTEXT: u8 = 0;
const PATH: u8 = 1;
const QUERY: u8 = 2;
const BODY: u8 = 3;

/// Carries a source as a type.
#[derive(Debug)]
pub struct Source<const SOURCE: u8>;

/// A request whose arguments are being extracted.
#[derive(Debug)]
pub struct Input {
    parts: Parts,
    /// The body, if the handler reads one.
    body: Option<Result<Box<RawValue>, Problem>>,
    app: App,
}

impl Input {
    /// Does all the waiting, so that the code for each handler is small and compiles quickly.
    pub(crate) async fn receive(request: Request, app: App, reads_body: bool) -> Self {
        let (parts, body) = request.into_parts();
        let body = match reads_body {
            true => Some(extract::receive(Request::from_parts(parts.clone(), body)).await),
            false => None,
        };
        Self { parts, body, app }
    }

    fn head<T: FromRequestParts<App, Rejection = Failed>>(&mut self) -> Result<T, Problem> {
        extract::from_head(&mut self.parts, &self.app)
    }

    fn body(&mut self) -> Result<Box<RawValue>, Problem> {
        self.body
            .take()
            .unwrap_or_else(|| Err(problem!(Internal, "the request body was read twice")))
    }
}

/// An argument of a handler.
pub trait Argument<P, Q, B, const SOURCE: u8>: Sized {
    /// Takes the argument from the request.
    fn extract(input: &mut Input) -> Result<Self, Problem>;
}

/// Implements [`Argument`] for types that any handler may take.
macro_rules! context {
    ($($(<$generic:ident>)? [$type:ty] = |$input:ident| $value:expr;)*) => {$(
        impl<P, Q, B $(, $generic: Clone + Send + Sync + 'static)?> Argument<P, Q, B, CONTEXT> for $type {
            fn extract($input: &mut Input) -> Result<Self, Problem> {
                $value
            }
        }
    )*};
}

context! {
    [App] = |input| Ok(input.app.clone());
    [Admin] = |input| Ok(Self::clone(&input.app));
    [SanOps] = |input| Ok(Self::clone(&input.app));
    [VmOps] = |input| Ok(input.app.vms.clone());
    [std::sync::Arc<host_ops::validator::Validator>] = |input| Ok(input.app.validator.clone());
    [storage_ops::StorageOps] = |input| Ok(input.app.storage.clone());
    [By] = |input| input.head();
    [Page] = |input| Ok(input.head::<Params<Self>>()?.0);
    [HeaderMap] = |input| Ok(input.parts.headers.clone());
    <T> [Option<Extension<T>>] = |input| Ok(input.parts.extensions.get().cloned().map(Extension));
    <T> [Extension<T>] = |input| input.parts.extensions.get().cloned().map(Self).ok_or_else(unidentified);
}

fn unidentified() -> Problem {
    problem!(Internal, "the origin of the request is unknown")
}

/// Implements [`Argument`] for the owned form of each list of path parameters.
macro_rules! path {
    ($(($($declared:ty),+) => $owned:ty;)*) => {$(
        impl<Q, B> Argument<fn($($declared),+), Q, B, PATH> for $owned {
            fn extract(input: &mut Input) -> Result<Self, Problem> {
                Ok(input.head::<Names<Self>>()?.0)
            }
        }
    )*};
}

path! {
    (&str) => String;
    (u16) => u16;
    (u64) => u64;
    (std::net::SocketAddr) => std::net::SocketAddr;
    (&str, &str) => (String, String);
    (&str, u16) => (String, u16);
    (&str, u64) => (String, u64);
    (&str, usize) => (String, usize);
}

impl<P, B, T: DeserializeOwned> Argument<P, (T,), B, QUERY> for T {
    fn extract(input: &mut Input) -> Result<Self, Problem> {
        Ok(input.head::<Params<Self>>()?.0)
    }
}

impl<P, Q, T: DeserializeOwned> Argument<P, Q, (T,), BODY> for T {
    fn extract(input: &mut Input) -> Result<Self, Problem> {
        extract::decode(&input.body()?)
    }
}

/// The result of a handler: the response `A`, with or without headers.
pub trait Reply<A, const HAS_HEADERS: bool> {
    /// Encodes the result.
    fn reply(self) -> Response;
}

impl<A: Serialize> Reply<A, false> for Result<A, Problem> {
    fn reply(self) -> Response {
        self.map(Json).map_err(Failed).into_response()
    }
}

impl<A: Serialize, H: IntoResponseParts> Reply<A, true> for Result<(H, A), Problem> {
    fn reply(self) -> Response {
        let reply = self.map(|(headers, value)| (headers, Json(value)));
        reply.map_err(Failed).into_response()
    }
}

macro_rules! handler {
    ($($argument:ident $source:ident),*) => {
        impl<F, Fut, P, Q, B, A, $($argument,)* const HAS_HEADERS: bool, $(const $source: u8),*>
            Handler<P, Q, B, A, (Headers<HAS_HEADERS>, $(($argument, Source<$source>)),*)> for F
        where
            F: Fn($($argument),*) -> Fut + Copy + Send + Sync + 'static,
            Fut: Future<Output: Reply<A, HAS_HEADERS>> + Send + 'static,
            $($argument: Argument<P, Q, B, $source> + Send,)*
        {
            const READS_BODY: bool = false $(|| $source == BODY)*;

            fn call(self, _input: &mut Input) -> Result<BoxFuture<'static, Response>, Problem> {
                let future = self($($argument::extract(_input)?),*);
                Ok(Box::pin(async move { future.await.reply() }))
            }
        }
    };
}

/// Carries the form of a result as a type.
#[derive(Debug)]
pub struct Headers<const HAS_HEADERS: bool>;

handler!();
handler!(T1 S1);
handler!(T1 S1, T2 S2);
handler!(T1 S1, T2 S2, T3 S3);
handler!(T1 S1, T2 S2, T3 S3, T4 S4);
handler!(T1 S1, T2 S2, T3 S3, T4 S4, T5 S5);
