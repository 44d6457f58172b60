//! Handlers for import and export of VMs, uploads, and the ISO library.

use std::collections::BTreeMap;

use api::cluster::RoleText;
use api::operations::table::vm_images as op;
use api::view::Task;
use api::vm_images::{
    CHUNK_BYTES_MAX, ChunkQuery, ExportFiles, ExportImport, ImageFiles, ImportPlan, Iso, NewImport,
    NewIso, NewUpload, Upload, cluster_name,
};
use api::{Code, Problem};
use auth::Caller;
use auth::peer::Peer;
use axum::extract::State;
use axum::{Extension, Json};
use changes::By;
use cluster::Command;
use node::node::Node;

use crate::app::App;
use crate::extract::{Body, Names, Params};
use crate::limits;
use crate::response::Answer;
use crate::routes::Routes;
use crate::uploads::{Content, storage_problem};
use crate::vm_create::spawn;
use crate::vm_images::{exports, import, isos};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::uploads(), uploads)
        .on(op::add_upload(), add_upload)
        .on(op::upload_chunk(), upload_chunk)
        .on(op::remove_upload(), remove_upload)
        .on(op::plan_import(), plan_import)
        .on(op::import_vm(), import_vm)
        .on(op::import_export(), import_export)
        .on(op::export_definition(), export_definition)
        .on(op::export_vm(), export_vm)
        .on(op::isos(), list_isos)
        .on(op::add_iso(), add_iso)
        .on(op::iso_checksum(), iso_checksum)
        .on(op::remove_iso(), remove_iso)
}

/// This node, once it has the changes that were made on other nodes. Without quorum, it answers from what it has.
async fn current(app: &App) -> Result<Node, Problem> {
    let node = app.node()?;
    let _ = node.member().voter().read().await;
    Ok(node)
}

async fn uploads(State(app): State<App>, by: By) -> Json<Vec<Upload>> {
    Json(app.uploads().list(&by.caller.name))
}

async fn add_upload(
    State(app): State<App>,
    by: By,
    peer: Option<Extension<Peer>>,
    Body(new): Body<NewUpload>,
) -> Answer<Upload> {
    app.node()?;
    let add = move || {
        let content = match (new.local, peer) {
            (false, _) => Content::stored(&app.data_dir().path().join("uploads")),
            (true, Some(peer)) => Content::expected(&app.cluster().options().run, peer.uid()),
            (true, None) => {
                let what = "a local file can be passed only on the management socket";
                return Err(
                    Problem::new(Code::InvalidRequest, what).next("run the command on a node")
                );
            }
        };
        app.uploads().add(
            &by.caller.name,
            new,
            content.map_err(|error| storage_problem(&error))?,
        )
    };
    Ok(Json(tasks::blocking(add).await??))
}

async fn upload_chunk(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    Names(id): Names<String>,
    Params(ChunkQuery { offset }): Params<ChunkQuery>,
    body: axum::body::Body,
) -> Answer<Upload> {
    let refused = |code, why: String| {
        Problem::new(code, format!("cannot receive the chunk: {why}"))
            .next("send smaller chunks; the limit is 8 MiB")
    };
    let chunk = tokio::time::timeout(
        limits::UPLOAD_CHUNK_TIME_MAX,
        axum::body::to_bytes(body, CHUNK_BYTES_MAX),
    )
    .await;
    let chunk = chunk.map_err(|_| {
        refused(
            Code::TimedOut,
            format!("it took over {} s", limits::UPLOAD_CHUNK_TIME_MAX.as_secs()),
        )
    })?;
    let chunk = chunk.map_err(|error| refused(Code::TooLarge, error.to_string()))?;
    Ok(Json(
        tasks::blocking(move || app.uploads().write(&caller.name, &id, offset, &chunk)).await??,
    ))
}

async fn remove_upload(State(app): State<App>, by: By, Names(id): Names<String>) -> Answer<()> {
    Ok(Json(app.uploads().remove(&by.caller.name, id)?))
}

async fn plan_import(
    State(app): State<App>,
    by: By,
    Body(files): Body<ImageFiles>,
) -> Answer<ImportPlan> {
    let files = app.uploads().inputs(&by.caller.name, &files.uploads)?;
    Ok(Json(import::plan(&app.node()?, files).await?))
}

async fn import_vm(State(app): State<App>, by: By, Body(new): Body<NewImport>) -> Answer<Task> {
    let (node, uploads, name) = (
        app.node()?,
        app.uploads().clone(),
        new.vm.machine.name.clone(),
    );
    let files = uploads.inputs(&by.caller.name, &new.uploads)?;
    let done = format!("imported VM {name}");
    Ok(Json(spawn(
        &app,
        by,
        &name,
        format!("import VM {name}"),
        |running| async move {
            import::run(&node, files, new.vm, &running).await?;
            uploads.forget(&new.uploads);
            Ok(done)
        },
    )?))
}

/// The file of each disk.
fn files_of<F>(
    export: &ExportFiles,
    find: impl Fn(&str) -> Result<F, Problem>,
) -> Result<BTreeMap<String, F>, Problem> {
    export
        .disks
        .iter()
        .map(|(disk, id)| Ok((disk.clone(), find(id)?)))
        .collect()
}

async fn import_export(
    State(app): State<App>,
    by: By,
    Body(new): Body<ExportImport>,
) -> Answer<Task> {
    let (node, uploads, name) = (app.node()?, app.uploads().clone(), new.name.clone());
    let files = files_of(&new.files, |id| uploads.input(&by.caller.name, id))?;
    let ids = Vec::from_iter(new.files.disks.values().cloned());
    let done = format!("imported VM {name}");
    Ok(Json(spawn(
        &app,
        by,
        &name,
        format!("import VM {name}"),
        |running| async move {
            exports::import(&node, new, files, &running).await?;
            uploads.forget(&ids);
            Ok(done)
        },
    )?))
}

async fn export_definition(State(app): State<App>, Names(vm): Names<String>) -> Answer<RoleText> {
    Ok(Json(
        current(&app)
            .await?
            .member()
            .voter()
            .look(|state| exports::definition(state, &vm))?,
    ))
}

async fn export_vm(
    State(app): State<App>,
    by: By,
    Names(vm): Names<String>,
    Body(export): Body<ExportFiles>,
) -> Answer<Task> {
    let node = app.node()?;
    let files = files_of(&export, |id| app.uploads().output(&by.caller.name, id))?;
    app.uploads()
        .forget(&Vec::from_iter(export.disks.into_values()));
    Ok(Json(spawn(
        &app,
        by,
        &vm.clone(),
        format!("export VM {vm}"),
        |running| async move {
            exports::write(&node, &vm, export.role, files, &running).await?;
            Ok(format!("exported VM {vm}"))
        },
    )?))
}

async fn list_isos(State(app): State<App>) -> Answer<Vec<Iso>> {
    Ok(Json(current(&app).await?.member().voter().look(isos::list)))
}

async fn add_iso(State(app): State<App>, by: By, Body(new): Body<NewIso>) -> Answer<Task> {
    let (node, uploads) = (current(&app).await?, app.uploads().clone());
    let file = uploads.input(&by.caller.name, &new.upload)?;
    let pool = pool_ops::choose(&node, new.pool.as_deref())?;
    let name = new.name.unwrap_or_else(|| cluster_name(&file.name));
    Ok(Json(spawn(
        &app,
        by,
        &name.clone(),
        format!("add ISO image {name}"),
        |running| async move {
            isos::add(&node, &name, &pool, file, &running).await?;
            uploads.forget(&[new.upload]);
            Ok(format!("added ISO image {name}"))
        },
    )?))
}

async fn iso_checksum(State(app): State<App>, Names(name): Names<String>) -> Answer<u32> {
    Ok(Json(isos::checksum(&app.node()?, &name).await?))
}

async fn remove_iso(State(app): State<App>, by: By, Names(name): Names<String>) -> Answer<Task> {
    let node = current(&app).await?;
    isos::find(&node, &name)?;
    Ok(Json(spawn(
        &app,
        by,
        &name.clone(),
        format!("delete ISO image {name}"),
        |_| async move {
            pool_ops::ask(&node, Command::DeleteDisk { name: name.clone() }).await?;
            Ok(format!("deleted ISO image {name}"))
        },
    )?))
}
