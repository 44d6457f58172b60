//! Handlers for health and capacity.

use api::health::{FileSystemSpace, Health, ImageQuery, StorageCapacity};
use api::operations::table::health as op;
use api::people::UserRole;
use axum::Json;
use axum::extract::State;
use changes::By;

use super::needs;
use crate::app::App;
use crate::extract::Params;
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::health(), show)
        .on(op::capacity(), capacity)
        .on(op::image_capacity(), image_capacity)
}

async fn show(State(app): State<App>) -> Answer<Health> {
    let snapshot = app.health().current(&app).await?;
    Ok(Json(Health::clone(&snapshot.health)))
}

async fn capacity(State(app): State<App>) -> Answer<StorageCapacity> {
    Ok(Json(app.health().current(&app).await?.capacity.clone()))
}

async fn image_capacity(
    State(app): State<App>,
    by: By,
    Params(ImageQuery { path }): Params<ImageQuery>,
) -> Answer<FileSystemSpace> {
    if path.is_some() {
        let next = "omit the path, or ask an administrator";
        needs(
            &by,
            UserRole::Administrator,
            "inspect a path on this host",
            next,
        )?;
    }
    Ok(Json(app.health().image_space(&app, path).await?))
}
