//! `/uploads`: files that users send to this node.

use api::operations::table::vm_images as op;
use api::vm_images::{CHUNK_BYTES_MAX, ChunkQuery, ImportSource, NewUpload, Upload};
use api::{Code, Problem, Result, problem};
use auth::Caller;
use auth::peer::Peer;
use axum::extract::State;
use axum::{Extension, Json};
use changes::By;
use vm_ops::uploads::{Content, storage_problem};

use crate::extract::{Names, Params};
use crate::{App, Failed, Routes, limits};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::uploads(), uploads)
        .on(op::add_upload(), add_upload)
        .on_raw(op::upload_chunk(), upload_chunk)
        .on(op::remove_upload(), remove_upload)
        .on(op::prepare_import(), prepare_import)
}

fn directory(app: &App) -> std::path::PathBuf {
    app.data_dir().path().join("uploads")
}

async fn prepare_import(app: App, by: By, source: ImportSource) -> Result<api::task::Task> {
    vm_ops::requests::images::prepare_import(&app.vms, &by, source, directory(&app))
}

async fn uploads(app: App, by: By) -> Result<Vec<Upload>> {
    Ok(app.vms.uploads().list(&by.caller.name))
}

async fn add_upload(
    app: App,
    by: By,
    peer: Option<Extension<Peer>>,
    new: NewUpload,
) -> Result<Upload> {
    app.node()?;
    let add = move || {
        let content = match (new.local, peer) {
            (false, _) => Content::stored(&directory(&app)),
            (true, Some(peer)) => Content::expected(&app.cluster().options().run, peer.uid()),
            (true, None) => {
                return Err(problem!(
                    InvalidRequest,
                    "a local file can be passed only on the management socket"
                )
                .next("run the command on a node"));
            }
        };
        let content = content.map_err(|error| storage_problem(&error))?;
        app.vms.uploads().add(&by.caller.name, new, content)
    };
    tasks::blocking(add).await?
}

async fn upload_chunk(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    Names(id): Names<String>,
    Params(ChunkQuery { offset }): Params<ChunkQuery>,
    body: axum::body::Body,
) -> Result<Json<Upload>, Failed> {
    let refused = |code, why: String| {
        Problem::new(code, format!("cannot receive the chunk: {why}"))
            .next("send smaller chunks; the limit is 8 MiB")
    };
    let chunk = axum::body::to_bytes(body, CHUNK_BYTES_MAX);
    let chunk = tokio::time::timeout(limits::UPLOAD_CHUNK_TIME_MAX, chunk).await;
    let chunk = chunk.map_err(|_| {
        refused(
            Code::TimedOut,
            format!("it took over {} s", limits::UPLOAD_CHUNK_TIME_MAX.as_secs()),
        )
    })?;
    let chunk = chunk.map_err(|error| refused(Code::TooLarge, error.to_string()))?;
    Ok(Json(
        tasks::blocking(move || app.vms.uploads().write(&caller.name, &id, offset, &chunk))
            .await??,
    ))
}

async fn remove_upload(app: App, by: By, id: String) -> Result<()> {
    app.vms.uploads().remove(&by.caller.name, id)
}
