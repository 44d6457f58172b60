//! Collects a support bundle with the caller's own permissions. Stored secrets, keys and user accounts are never read.

use std::collections::BTreeMap;

use api::Result;
use axum::body::{Body, to_bytes};
use axum::{Extension, Router};
use changes::By;
use doctor::support::bundle::{Content, Parts, render};
use futures_util::future::join_all;
use serde_json::Value;
use tower::ServiceExt as _;

use crate::limits;

/// The name of each file, and the request for its content. The logs cover a week.
const SOURCES: [(&str, &str); 18] = [
    ("status.json", "/status"),
    ("host.json", "/host"),
    ("health.json", "/health"),
    ("capacity.json", "/capacity"),
    ("settings.toml", "/settings"),
    ("events.json", "/events?limit=1000"),
    ("service.log", "/host/log?seconds=604800"),
    ("tasks.json", "/tasks"),
    ("devices.json", "/devices"),
    ("portals.json", "/portals"),
    ("sessions.json", "/sessions"),
    ("attachments.json", "/initiator/attachments"),
    ("branch.json", "/branch"),
    ("cluster.json", "/cluster"),
    ("cluster-events.json", "/cluster/events?limit=1000"),
    ("cluster-logs.json", "/cluster/log?seconds=604800"),
    ("migrations.json", "/cluster/journeys"),
    ("settings-history.json", "/settings/history"),
];

/// `api` is the API without this operation.
pub(crate) async fn collect(
    by: By,
    Extension(api): Extension<Router>,
) -> Result<BTreeMap<String, String>> {
    let responses = SOURCES.map(|(_, path)| {
        tokio::time::timeout(limits::SUPPORT_BUNDLE_TIME, get(api.clone(), &by, path))
    });
    let (mut parts, mut files) = (Parts::new(), BTreeMap::new());
    for ((name, _), response) in SOURCES.into_iter().zip(join_all(responses).await) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let content = response
            .unwrap_or_else(|_| Err("timed out".to_owned()))
            .map(|value| match name {
                "settings.toml" => Content::Toml(text(&value["text"])),
                "service.log" => Content::Text(
                    Vec::from_iter(value.as_array().into_iter().flatten().map(text)).join("\n"),
                ),
                _ => Content::Json(value),
            });
        parts.insert(name.to_owned(), content);
    }
    let [status, cluster] = ["status.json", "cluster.json"].map(|name| match &parts[name] {
        Ok(Content::Json(value)) => Some(value.clone()),
        _ => None,
    });
    let is_admin = by.caller.role == Some(api::people::UserRole::Administrator);
    let status = status.unwrap_or_default();
    render(parts, &status, cluster.as_ref(), is_admin, &mut files);
    Ok(files)
}

async fn get(api: Router, by: &By, path: &str) -> Result<Value, String> {
    let request =
        axum::http::Request::get(format!("{}{path}", api::PREFIX)).extension(by.caller.clone());
    let request = request
        .body(Body::empty())
        .map_err(|error| error.to_string())?;
    let Ok(response) = api.oneshot(request).await;
    let is_success = response.status().is_success();
    let body = to_bytes(response.into_body(), api::limits::ANSWER_BYTES_MAX)
        .await
        .map_err(|error| error.to_string())?;
    let value: Value = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    if is_success {
        Ok(value)
    } else {
        Err(value["what"].as_str().unwrap_or_default().to_owned())
    }
}
