//! Idempotency keys: a POST that is repeated with the same `Idempotency-Key` runs once and gets the same answer.

use api::{Code, Problem, problem};
use auth::Caller;
use auth::sessions::sum;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderName, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::{App, Failed, limits};

const KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Only for what makes or does something: to change or remove twice is to do it once.
pub(crate) async fn do_once(
    State(app): State<App>,
    request: Request,
    next: Next,
) -> Result<Response, Failed> {
    let Some(key) = request.headers().get(KEY).cloned() else {
        return Ok(next.run(request).await);
    };
    let Some(caller) = request.extensions().get::<Caller>().cloned() else {
        return Ok(next.run(request).await);
    };
    if request.method() != Method::POST {
        return Ok(next.run(request).await);
    }
    if key.is_empty() || key.len() > limits::REPEAT_KEY_BYTES_MAX {
        let what = format!(
            "the idempotency key must have 1 to {} characters",
            limits::REPEAT_KEY_BYTES_MAX
        );
        return Err(Problem::new(Code::InvalidRequest, what)
            .next("use a UUID")
            .into());
    }
    let (parts, body) = request.into_parts();
    let documents = ["/settings/apply", "/settings/diff", "/cluster/restore"];
    let vms = ["/vm-creations", "/clones", "/imports", "/imports/plan"];
    let is_among = |ends: &[&str]| ends.iter().any(|end| parts.uri.path().ends_with(end));
    let most = match is_among(&documents) {
        true => api::limits::SETTINGS_BODY_BYTES_MAX,
        false if is_among(&vms) => limits::VM_BODY_BYTES_MAX,
        false => api::limits::BODY_BYTES_MAX,
    };
    let body = arrived(body, most).await?;
    let asked = format!("{} {}\n", parts.method, parts.uri);
    let asked = sum([asked.as_bytes(), &body].concat());
    let work = {
        let (request, asked) = (Request::from_parts(parts, Body::from(body)), asked.clone());
        move || async move { packed(&asked, next.run(request).await).await }
    };
    let number = number_of(key.as_bytes());
    let who = caller.proof.label();
    let answer = app.repeats.answer(&who, number, work).await;
    let answer = answer.ok_or_else(|| problem!(Internal, "the operation ended unexpectedly"))?;
    let answer = unpacked(&asked, &answer)?;
    if !answer.status().is_success() {
        // Nothing was done: a repetition is a new try.
        app.repeats.forget(&who, number);
    }
    Ok(answer)
}

async fn arrived(body: Body, most: usize) -> Result<Bytes, Problem> {
    let body = to_bytes(body, most);
    let late = || problem!(TimedOut, "the request body was not received in time");
    let body = tokio::time::timeout(limits::BODY_TIME_MAX, body)
        .await
        .map_err(|_| late())?;
    body.map_err(|error| problem!(TooLarge, "invalid request body").detail(error.to_string()))
}

/// A key's number.
fn number_of(key: &[u8]) -> u64 {
    let digits = sum(key);
    u64::from_str_radix(digits.get(..16).unwrap_or_default(), 16).unwrap_or_default()
}

/// What was asked, the status, and the answer.
async fn packed(asked: &str, answer: Response) -> Vec<u8> {
    let status = answer.status().as_u16().to_string();
    let body = to_bytes(answer.into_body(), api::limits::ANSWER_BYTES_MAX).await;
    [
        asked.as_bytes(),
        status.as_bytes(),
        &body.unwrap_or_default(),
    ]
    .concat()
}

fn unpacked(asked: &str, answer: &[u8]) -> Result<Response, Failed> {
    const STATUS: usize = 3;
    let (before, answer) = answer.split_at_checked(asked.len()).unwrap_or_default();
    if before != asked.as_bytes() {
        let what = "the idempotency key was already used for a different request";
        return Err(Problem::new(Code::InvalidRequest, what)
            .next("use a new key for each request")
            .into());
    }
    let (status, body) = answer.split_at_checked(STATUS).unwrap_or_default();
    let status = StatusCode::from_bytes(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let kind = [(header::CONTENT_TYPE, "application/json")];
    Ok((status, kind, body.to_vec()).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_is_the_same_twice_and_for_one_request_alone() {
        let answer = (StatusCode::CREATED, "{}").into_response();
        let packed = packed("one", answer).await;
        for _ in 0..2 {
            let answer = unpacked("one", &packed).unwrap();
            assert_eq!(answer.status(), StatusCode::CREATED);
            assert_eq!(to_bytes(answer.into_body(), 9).await.unwrap(), "{}");
        }
        assert!(unpacked("two", &packed).is_err());
        assert_ne!(number_of(b"a"), number_of(b"b"));
    }
}
