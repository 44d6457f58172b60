//! Collects the parts of a support bundle. Stored secrets, keys and user accounts are never read.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::cluster::{ClusterEventQuery, LogQuery};
use api::request::EventQuery;
use api::{Client, ClientError};
use doctor::support;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::stream::{self, StreamExt};
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::failure::Failure;
use crate::unit::Unit;

/// Largest file in a bundle.
pub(super) const FILE_BYTES_MAX: usize = 8 << 20;
/// Timeout of all requests together.
const TIME_MAX: Duration = Duration::from_secs(40);
/// Concurrent requests; fewer than a user's quota.
const REQUESTS_MAX: usize = 4;
/// Age of the oldest log line.
const LOG: LogQuery = LogQuery {
    seconds: 7 * 24 * 3600,
};

/// Collected data, not yet redacted.
pub(super) enum Content {
    Json(Value),
    Toml(String),
    Text(String),
}

/// The content of each file, or the reason why it is missing.
pub(super) type Parts = BTreeMap<String, Result<Content, String>>;

type Pending<'a> = LocalBoxFuture<'a, Result<Content, String>>;

pub(super) fn json<'a>(parts: &'a Parts, name: &str) -> Option<&'a Value> {
    match parts.get(name) {
        Some(Ok(Content::Json(value))) => Some(value),
        _ => None,
    }
}

fn request<'a, T: 'a>(
    call: impl Future<Output = Result<T, ClientError>> + 'a,
    content: fn(T) -> Content,
) -> Pending<'a> {
    let reason = |error| Failure::from(error).problem.what;
    call.map(move |answer| answer.map(content).map_err(reason))
        .boxed_local()
}

fn value(answer: impl Serialize) -> Content {
    Content::Json(serde_json::to_value(answer).unwrap_or_default())
}

/// Everything that the API reports.
pub(super) async fn from_service(client: &Client) -> Parts {
    let limit = Some(api::limits::EVENTS_PER_PAGE_MAX);
    let events = EventQuery {
        limit,
        ..EventQuery::default()
    };
    let cluster_events = ClusterEventQuery { after: None, limit };
    let requests = [
        ("status.json", request(client.status(), value)),
        ("host.json", request(client.host(), value)),
        ("health.json", request(client.health(), value)),
        ("capacity.json", request(client.capacity(), value)),
        (
            "settings.toml",
            request(client.settings(), |shown| Content::Toml(shown.text)),
        ),
        ("events.json", request(client.events(&events), value)),
        (
            "service.log",
            request(client.host_log(&LOG), |lines| {
                Content::Text(lines.join("\n"))
            }),
        ),
        ("devices.json", request(client.devices(), value)),
        ("portals.json", request(client.portals(), value)),
        ("sessions.json", request(client.sessions(), value)),
        ("attachments.json", request(client.attachments(), value)),
        ("branch.json", request(client.branch(), value)),
        ("cluster.json", request(client.cluster(), value)),
        (
            "cluster-events.json",
            request(client.cluster_events(&cluster_events), value),
        ),
        (
            "cluster-logs.json",
            request(client.cluster_log(&LOG), value),
        ),
        ("migrations.json", request(client.journeys(), value)),
        ("settings-history.json", request(client.history(), value)),
    ];
    let deadline = Instant::now() + TIME_MAX;
    let answers = stream::iter(requests).map(|(name, answer)| async move {
        let answer = timeout_at(deadline, answer).await;
        (
            name.to_owned(),
            answer.unwrap_or_else(|_| Err("timed out".to_owned())),
        )
    });
    answers.buffer_unordered(REQUESTS_MAX).collect().await
}

fn local(
    text: impl Future<Output = support::Collected> + 'static,
    content: fn(String) -> Content,
) -> Pending<'static> {
    text.map(move |text| text.map(content)).boxed_local()
}

/// The files of a service that does not answer.
fn stored(folder: &str, data_dir: &Path, run_dir: &Path) -> [(String, Pending<'static>); 3] {
    let read = |name: &str, path, lines, content: fn(String) -> Content| {
        (
            format!("{folder}/{name}"),
            local(support::tail(path, lines), content),
        )
    };
    let events = |text: String| Content::Json(text.lines().flat_map(str::parse::<Value>).collect());
    let (settings, journal) = (
        data_dir.join("settings/current.toml"),
        data_dir.join("events/events.jsonl"),
    );
    [
        read("settings.toml", settings, u32::MAX, Content::Toml),
        read("events.json", journal, 1000, events),
        read(
            "service.log",
            run_dir.join("service.log"),
            5000,
            Content::Text,
        ),
    ]
}

/// Adds what this host can report without its service.
pub(super) async fn add_local(parts: &mut Parts, socket: &Path, data_dir: Option<PathBuf>) {
    let program = |(name, text)| (format!("system/{name}.txt"), local(text, Content::Text));
    let mut pending = Vec::from_iter(support::system().map(program));
    let field = |name: &str| json(parts, "status.json").and_then(|status| status[name].as_str());
    let (mut role, mut dir) = (field("role"), field("data_dir").map(PathBuf::from));
    if dir.is_none() {
        let given = data_dir
            .or_else(|| socket.parent().map(Path::to_owned))
            .unwrap_or_default();
        pending.extend(stored("stored", &given, Path::new("/run/sanctum")));
        dir = Some(given);
        for name in ["branch", "witness", "node", "san"] {
            if let Some(unit) =
                Unit::of(name).filter(|unit| unit.data_dir.join("settings").exists())
            {
                let run_dir = unit.socket.with_file_name("");
                pending.extend(stored(&format!("stored-{name}"), &unit.data_dir, &run_dir));
                (role, dir) = (Some(name), Some(unit.data_dir));
            }
        }
    }
    let role = role.filter(|role| *role != "witness").unwrap_or("san");
    let doctor = support::report(role.to_owned(), dir.unwrap_or_default());
    pending.push(("doctor.txt".to_owned(), local(doctor, Content::Text)));
    let (names, contents): (Vec<_>, Vec<_>) = pending.into_iter().unzip();
    parts.extend(names.into_iter().zip(join_all(contents).await));
}
