//! Extractors for the body, path and query of a request. Rejections are API problems.

use api::operations::{self, Found};
use api::request::Change;
use api::{Code, Problem, problem};
use auth::Caller;
use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use axum::http::{Method, header};
use changes::By;
use futures_util::FutureExt as _;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::{App, Failed, limits};

/// The largest body that a route accepts, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyLimit(pub(crate) usize);

/// Refuses a body that is too large while the client still waits for `100 Continue`. Once the client sends the
/// body, closing the connection can reset it before the client has read the answer.
fn check_announced_length(request: &Request) -> Result<(), Problem> {
    let headers = request.headers();
    let length = headers.get(header::CONTENT_LENGTH);
    let length = length.and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
    match (length, request.extensions().get()) {
        (Some(length), Some(&BodyLimit(limit)))
            if length > limit && headers.contains_key(header::EXPECT) =>
        {
            let problem = problem!(TooLarge, "the request body is too large");
            Err(problem.detail(format!("the body has {length} bytes; the limit is {limit}")))
        }
        _ => Ok(()),
    }
}

/// Receives a JSON body. [`decode`] gives it a type, so that this code is compiled once.
pub(crate) async fn receive(request: Request) -> Result<Box<RawValue>, Problem> {
    check_announced_length(&request)?;
    let arrived = tokio::time::timeout(limits::BODY_TIME_MAX, Json::from_request(request, &()));
    let arrived = arrived.await.map_err(|_| {
        problem!(
            TimedOut,
            "the request body was not received within {} s",
            limits::BODY_TIME_MAX.as_secs()
        )
        .next("send the request again, without pausing")
    })?;
    arrived
        .map(|Json(body)| body)
        .map_err(|rejection| invalid_body(&rejection))
}

pub(crate) fn decode<T: DeserializeOwned>(body: &RawValue) -> Result<T, Problem> {
    match Json::from_bytes(body.get().as_bytes()) {
        Ok(Json(value)) => Ok(value),
        Err(rejection) => Err(invalid_body(&rejection)),
    }
}

fn invalid_body(rejection: &JsonRejection) -> Problem {
    let code = match rejection.status().as_u16() {
        413 => Code::TooLarge,
        408 => Code::TimedOut,
        _ => Code::InvalidRequest,
    };
    Problem::new(code, "invalid request body").detail(rejection.body_text())
}

/// The result of an extractor that reads only the request's head.
pub(crate) fn from_head<T: FromRequestParts<App, Rejection = Failed>>(
    parts: &mut Parts,
    app: &App,
) -> Result<T, Problem> {
    let extracted = T::from_request_parts(parts, app).now_or_never();
    extracted
        .ok_or_else(|| problem!(Internal, "cannot read the request"))?
        .map_err(|Failed(problem)| problem)
}

/// Names in the path.
pub(crate) struct Names<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Names<T> {
    type Rejection = Failed;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failed> {
        let Path(names) = Path::from_request_parts(parts, state)
            .await
            .map_err(|rejection| {
                problem!(InvalidRequest, "invalid request path").detail(rejection.body_text())
            })?;
        Ok(Self(names))
    }
}

/// The query string.
pub(crate) struct Params<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Params<T> {
    type Rejection = Failed;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failed> {
        let Query(query) = Query::from_request_parts(parts, state)
            .await
            .map_err(|rejection| {
                problem!(InvalidRequest, "invalid query string").detail(rejection.body_text())
            })?;
        Ok(Self(query))
    }
}

impl FromRequestParts<App> for By {
    type Rejection = Failed;

    async fn from_request_parts(parts: &mut Parts, state: &App) -> Result<Self, Failed> {
        let Params(Change { reason, expect }) = Params::from_request_parts(parts, state).await?;
        let most = api::limits::REASON_BYTES_MAX;
        if reason.as_ref().is_some_and(|reason| reason.len() > most) {
            return Err(
                problem!(InvalidRequest, "the reason is longer than {most} bytes")
                    .next("give a shorter reason")
                    .into(),
            );
        }
        let expect = match (expect, parts.headers.get(header::IF_MATCH)) {
            (None, Some(tag)) => matched(tag.to_str().unwrap_or_default())?,
            (expect, _) => expect,
        };
        if expect.is_some() && !is_conditional(parts) {
            let next = "send the request without `If-Match` or `expect`";
            let what = "this operation does not support a precondition; nothing was changed";
            return Err(Problem::new(Code::InvalidRequest, what).next(next).into());
        }
        // The gate in front of all handlers let the caller in, so there is one.
        let caller = parts
            .extensions
            .get::<Caller>()
            .cloned()
            .ok_or_else(|| problem!(Forbidden, "the caller could not be identified"))?;
        Ok(Self {
            caller,
            expect,
            why: reason.filter(|reason| !reason.trim().is_empty()),
        })
    }
}

/// A condition that nobody looks at would be worse than none.
fn is_conditional(parts: &Parts) -> bool {
    let path = parts.uri.path().trim_start_matches(api::PREFIX);
    match operations::find(parts.method.as_str(), path) {
        Found::Operation(operation) => operation.conditional || parts.method == Method::GET,
        Found::Otherwise(_) | Found::Nothing => false,
    }
}

/// The generation that a change rests on; any where none is named.
fn matched(tag: &str) -> Result<Option<u64>, Problem> {
    if tag == "*" {
        return Ok(None);
    }
    let number = tag.strip_prefix('"').and_then(|tag| tag.strip_suffix('"'));
    let generation = number.and_then(|number| number.parse().ok());
    generation.map(Some).ok_or_else(|| {
        problem!(InvalidRequest, "invalid If-Match value `{tag}`")
            .next("send the `ETag` header of an earlier response unchanged as `If-Match`")
    })
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use axum::body::{Body as Content, Bytes, HttpBody};
    use hyper::body::Frame;

    use super::*;

    /// A body that makes no headway.
    struct Never;

    impl HttpBody for Never {
        type Data = Bytes;
        type Error = std::convert::Infallible;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
            Poll::Pending
        }
    }

    #[test]
    fn versions_are_taken_as_they_were_told() {
        assert_eq!(matched("\"12\""), Ok(Some(12)));
        assert_eq!(matched("*"), Ok(None));
        for wrong in ["12", "W/\"12\"", "\"\"", "\"12", "\"x\""] {
            assert_eq!(
                matched(wrong).unwrap_err().code,
                Code::InvalidRequest,
                "{wrong}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_does_not_come_is_not_waited_for() {
        let request = |content| {
            Request::post("/")
                .header("content-type", "application/json")
                .body(content)
                .unwrap()
        };
        let never = request(Content::new(Never));
        let problem = receive(never).await.unwrap_err();
        assert_eq!(problem.code, Code::TimedOut);
        let whole = request(Content::from("7"));
        assert_eq!(decode(&receive(whole).await.unwrap()), Ok(7));
    }
}
