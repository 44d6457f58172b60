//! `/snapshot-exports`, and the export and changed extents of a snapshot.

use api::operations::table::snapshot_exports as op;
use api::snapshot_export::{
    ByteExtent, ChangedExtents, ChangedExtentsQuery, NewSnapshotExport, SnapshotExport,
};
use axum::Json;
use axum::extract::State;
use axum::middleware::from_fn;
use changes::By;

use crate::app::App;
use crate::extract::{Body, Names, Params};
use crate::middleware::run_to_completion;
use crate::response::Answer;
use crate::routes::Routes;
use crate::snapshots::{audit, find};
use crate::{limits, snapshot_exports};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::export_snapshot(), start)
        .on(op::unexport_snapshot(), end)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
        .on(op::snapshot_exports(), list)
        .on(op::snapshot_changes(), changed_extents)
}

async fn list(State(app): State<App>) -> Answer<Vec<SnapshotExport>> {
    Ok(Json(app.exports().list().await))
}

async fn start(
    State(app): State<App>,
    Names((device, name)): Names<(String, String)>,
    by: By,
    Body(new): Body<NewSnapshotExport>,
) -> Answer<SnapshotExport> {
    app.expected(&by)?;
    let snapshot = find(&app, &device, &name)?;
    let export = app.exports().start(&app, &snapshot, new.since).await?;
    let what = format!("exported snapshot {name} of device {device} over NBD");
    audit(&app, &by, "snapshot-exported", &device, what);
    Ok(Json(export))
}

async fn end(
    State(app): State<App>,
    Names((device, name)): Names<(String, String)>,
    by: By,
) -> Answer<()> {
    app.expected(&by)?;
    app.exports().end(&device, &name).await?;
    let what = format!("ended the export of snapshot {name} of device {device}");
    audit(&app, &by, "snapshot-unexported", &device, what);
    Ok(Json(()))
}

async fn changed_extents(
    State(app): State<App>,
    Names((device, name)): Names<(String, String)>,
    Params(query): Params<ChangedExtentsQuery>,
) -> Answer<ChangedExtents> {
    let snapshot = find(&app, &device, &name)?;
    let changes = snapshot_exports::changes(&app, &snapshot, &query.since).await?;
    let extents = changes.extents(query.offset.min(snapshot.size));
    let mut extents = extents.map(|extent| ByteExtent {
        offset: extent.offset,
        length: extent.len,
    });
    Ok(Json(ChangedExtents {
        size: snapshot.size,
        everything: changes.is_everything(),
        extents: extents.by_ref().take(limits::CHANGED_EXTENTS_MAX).collect(),
        next_offset: extents.next().map(|extent| extent.offset),
    }))
}
