//! `/performance` and `/metrics`.

use std::collections::BTreeMap;

use api::Result;
use api::request::PerformanceQuery;
use api::view::{Performance, Rates};
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;

use super::cluster::known;
use crate::{App, Failed, Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::performance(), performance)
        .on(op::device_performance(), of_devices)
        .on_raw(op::metrics(), metrics)
}

async fn performance(app: App, request: PerformanceQuery) -> Result<Performance> {
    let PerformanceQuery { device, day } = request;
    Ok(app.history.of(device.as_deref(), day))
}

async fn of_devices(app: App) -> Result<BTreeMap<String, Rates>> {
    Ok(app.history.now())
}

async fn metrics(State(app): State<App>, headers: HeaderMap) -> Result<impl IntoResponse, Failed> {
    let health = app.health().current(&app).await.ok();
    let pools = app.pool_views();
    // A host that is not a cluster member has no cluster metrics.
    let text = monitoring::metrics::render(&app, known(&app).ok(), health, pools)?;
    let accept = headers
        .get(header::ACCEPT)
        .and_then(|value| value.to_str().ok());
    let plain =
        accept.is_some_and(|types| types.contains("text/plain") && !types.contains("openmetrics"));
    let (kind, text) = match plain {
        true => (
            "text/plain; version=0.0.4; charset=utf-8",
            monitoring::metrics::to_prometheus(&text),
        ),
        false => (
            "application/openmetrics-text; version=1.0.0; charset=utf-8",
            text,
        ),
    };
    Ok(([(header::CONTENT_TYPE, kind)], text))
}
