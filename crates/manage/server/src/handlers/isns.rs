//! `/isns`: registration with an iSNS server.

use api::config::Isns;
use api::operations::table as op;
use api::view::{Applied, IsnsShown};
use axum::Json;
use axum::extract::State;
use changes::{Admin, By};

use crate::extract::Body;
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::isns(), show)
        .on(op::set_isns(), set)
        .on(op::remove_isns(), remove)
}

async fn show(State(admin): State<Admin>) -> Answer<IsnsShown> {
    let isns = admin.san().isns();
    Ok(Json(IsnsShown { isns }))
}

async fn set(State(admin): State<Admin>, by: By, Body(isns): Body<Isns>) -> Answer<Applied> {
    let what = format!("register with iSNS server {}", isns.server);
    change(&admin, by, what, Some(isns)).await
}

async fn remove(State(admin): State<Admin>, by: By) -> Answer<Applied> {
    change(&admin, by, "disable iSNS".to_owned(), None).await
}

async fn change(admin: &Admin, by: By, what: String, isns: Option<Isns>) -> Answer<Applied> {
    let changed = admin.edit(by, what, |document| {
        document.iscsi.isns = isns;
        Ok(())
    });
    Ok(Json(changed.await?.applied()))
}
