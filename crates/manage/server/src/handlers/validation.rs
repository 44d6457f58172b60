//! `/validation`: tests of hosts together.

use api::cluster::{
    NewValidation, ValidationEntry, ValidationQuery, ValidationStarted, ValidationView,
};
use axum::Json;
use axum::extract::State;

use super::Answer;
use super::extract::{Body, Names, Params};
use crate::admin::Admin;
use crate::cluster::tests;

pub(super) async fn begin(
    State(admin): State<Admin>,
    Body(new): Body<NewValidation>,
) -> Answer<ValidationStarted> {
    let id = tests::begin(&admin, new).await?;
    Ok(Json(ValidationStarted { id }))
}

pub(super) async fn follow(
    State(admin): State<Admin>,
    Names(id): Names<u64>,
    Params(query): Params<ValidationQuery>,
) -> Answer<ValidationView> {
    Ok(Json(tests::follow(&admin, id, query.after).await?))
}

pub(super) async fn give_up(State(admin): State<Admin>, Names(id): Names<u64>) -> Answer<()> {
    Ok(Json(tests::give_up(&admin, id)?))
}

pub(super) async fn list(State(admin): State<Admin>) -> Answer<Vec<ValidationEntry>> {
    Ok(Json(tests::list(&admin).await?))
}
