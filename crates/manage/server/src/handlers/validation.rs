//! `/validation`: cluster validation.

use api::cluster::{
    NewValidation, ValidationEntry, ValidationQuery, ValidationStarted, ValidationView,
};
use api::operations::table as op;
use axum::Json;
use axum::extract::State;

use crate::app::App;
use crate::extract::{Body, Names, Params};
use crate::response::Answer;
use crate::routes::Routes;
use crate::validator;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::start_validation(), begin)
        .on(op::validation(), follow)
        .on(op::give_up_validation(), give_up)
        .on(op::validations(), list)
}

async fn begin(
    State(app): State<App>,
    Body(new): Body<NewValidation>,
) -> Answer<ValidationStarted> {
    let id = validator::begin(app.validator(), new).await?;
    Ok(Json(ValidationStarted { id }))
}

async fn follow(
    State(app): State<App>,
    Names(id): Names<u64>,
    Params(query): Params<ValidationQuery>,
) -> Answer<ValidationView> {
    Ok(Json(
        validator::follow(app.validator(), id, query.after).await?,
    ))
}

async fn give_up(State(app): State<App>, Names(id): Names<u64>) -> Answer<()> {
    Ok(Json(validator::give_up(app.validator(), id)?))
}

async fn list(State(app): State<App>) -> Answer<Vec<ValidationEntry>> {
    Ok(Json(validator::list(app.validator()).await?))
}
