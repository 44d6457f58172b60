//! `/validation`: cluster validation.

use api::Result;
use api::cluster::{
    NewValidation, ValidationEntry, ValidationQuery, ValidationStarted, ValidationView,
};
use changes::By;
use host_ops::validator;

use crate::{App, Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::start_validation(), begin)
        .on(op::validation(), follow)
        .on(op::give_up_validation(), give_up)
        .on(op::validations(), list)
        .on(op::validation_html(), html)
}

async fn html(app: App, id: u64) -> Result<String> {
    validator::html(&app.validator, id).await
}

async fn begin(app: App, by: By, new: NewValidation) -> Result<ValidationStarted> {
    let id = validator::begin(&app.validator, &by.caller.name, new).await?;
    Ok(ValidationStarted { id })
}

async fn follow(app: App, id: u64, query: ValidationQuery) -> Result<ValidationView> {
    validator::follow(&app.validator, id, query.after).await
}

async fn give_up(app: App, id: u64) -> Result<()> {
    validator::give_up(&app.validator, id)
}

async fn list(app: App) -> Result<Vec<ValidationEntry>> {
    validator::list(&app.validator).await
}
