//! Collects what this host can report without its service. Stored secrets, keys and user accounts are never read.

use std::path::{Path, PathBuf};

use doctor::support;
use doctor::support::bundle::{Content, Parts};
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use serde_json::Value;

use crate::unit::Unit;

type Pending<'a> = LocalBoxFuture<'a, Result<Content, String>>;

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

pub(super) async fn collect(status: &Value, socket: &Path, data_dir: Option<PathBuf>) -> Parts {
    let program = |(name, text)| (format!("system/{name}.txt"), local(text, Content::Text));
    let mut pending = Vec::from_iter(support::system().map(program));
    let field = |name: &str| status[name].as_str();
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
    names.into_iter().zip(join_all(contents).await).collect()
}
