//! `/performance` and `/metrics`.

use std::collections::BTreeMap;

use api::request::PerformanceQuery;
use api::view::{Performance, Rates};
use axum::Json;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

use super::extract::Params;
use super::{Answer, Failed};
use crate::admin::Admin;
use crate::metrics::Metrics;
use crate::trouble;

pub(super) async fn performance(
    State(admin): State<Admin>,
    Params(PerformanceQuery { device, day }): Params<PerformanceQuery>,
) -> Answer<Performance> {
    Ok(Json(admin.figures().of(device.as_deref(), day)))
}

pub(super) async fn of_devices(State(admin): State<Admin>) -> Answer<BTreeMap<String, Rates>> {
    Ok(Json(admin.figures().now()))
}

pub(super) async fn metrics(State(admin): State<Admin>) -> Result<impl IntoResponse, Failed> {
    let mut registry = Registry::with_prefix("sanctum");
    registry.register_collector(Box::new(Metrics::of(&admin)?));
    let mut text = String::new();
    encode(&mut text, &registry).map_err(|error| trouble::internal(&error))?;
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    Ok(([(header::CONTENT_TYPE, kind)], text))
}
