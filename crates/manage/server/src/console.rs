//! Serves the files of the web console.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::routing::get;
use console_assets::Assets;

/// Files alone; they are the same for everybody.
pub(crate) fn router(assets: Assets) -> Router {
    Router::new().fallback(get(answer)).with_state(assets)
}

async fn answer(State(assets): State<Assets>, request: Request) -> Response {
    let path = request.uri().path();
    let headers = [
        (header::CONTENT_SECURITY_POLICY, console_assets::POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    let accepted = request.headers().get(header::ACCEPT_ENCODING);
    let takes_gzip = accepted
        .and_then(|accepted| accepted.to_str().ok())
        .is_some_and(|accepted| accepted.contains("gzip"));
    let packed = assets.packed(path).filter(|_| takes_gzip);
    let encoding = packed
        .is_some()
        .then_some((header::CONTENT_ENCODING, "gzip"));
    let Some(file) = packed.or_else(|| assets.file(path)) else {
        let text = if assets.is_built() {
            "Page not found.\n"
        } else {
            console_assets::NOT_BUILT
        };
        return (StatusCode::NOT_FOUND, headers, text).into_response();
    };
    // The page itself is asked for each time, for it names the others.
    let kept = if file.lasting {
        "public, max-age=31536000, immutable"
    } else {
        "no-cache"
    };
    let about = [
        (header::CONTENT_TYPE, file.kind.as_str()),
        (header::CACHE_CONTROL, kept),
    ];
    (headers, about, AppendHeaders(encoding), file.content).into_response()
}
