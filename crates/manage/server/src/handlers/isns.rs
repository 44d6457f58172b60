//! `/isns`: the name server that is told of portals and targets.

use api::config::Isns;
use api::view::{Applied, IsnsShown};
use axum::Json;
use axum::extract::State;

use super::Answer;
use super::extract::Body;
use crate::admin::{Admin, By};

pub(super) async fn show(State(admin): State<Admin>) -> Answer<IsnsShown> {
    let isns = admin.service().isns();
    Ok(Json(IsnsShown { isns }))
}

pub(super) async fn set(
    State(admin): State<Admin>,
    by: By,
    Body(isns): Body<Isns>,
) -> Answer<Applied> {
    let what = format!("tell the iSNS server at {}", isns.server);
    change(&admin, by, what, Some(isns)).await
}

pub(super) async fn remove(State(admin): State<Admin>, by: By) -> Answer<Applied> {
    change(&admin, by, "tell no iSNS server".to_owned(), None).await
}

async fn change(admin: &Admin, by: By, what: String, isns: Option<Isns>) -> Answer<Applied> {
    let changed = admin.edit(by, what, |document| {
        document.iscsi.isns = isns;
        Ok(())
    });
    Ok(Json(changed.await?.applied()))
}
