//! `/discovery`: authentication of discovery sessions.

use api::config::Authentication;
use api::operations::table as op;
use api::view::Applied;
use axum::Json;
use axum::extract::State;
use changes::{Admin, By};

use crate::extract::Body;
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::discovery(), show)
        .on(op::set_discovery(), set)
}

/// Nothing asked reads as an empty proof.
async fn show(State(admin): State<Admin>) -> Answer<Authentication> {
    let proof = admin.current()?.document.iscsi.discovery.clone();
    Ok(Json(proof.unwrap_or_default()))
}

async fn set(
    State(admin): State<Admin>,
    by: By,
    Body(proof): Body<Authentication>,
) -> Answer<Applied> {
    let open = proof == Authentication::default();
    let what = match open {
        true => "allow discovery without authentication".to_owned(),
        false => format!("require CHAP for discovery: {}", proof.accounts.join(", ")),
    };
    let changed = admin.edit(by, what, move |document| {
        document.iscsi.discovery = (!open).then_some(proof);
        Ok(())
    });
    Ok(Json(changed.await?.applied()))
}
