//! Handlers for the history of statistics.

use api::history::{UsageHistory, UsageQuery};
use api::operations::table::history as op;
use axum::Json;
use axum::extract::State;

use crate::app::App;
use crate::extract::{Names, Params};
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::host_history(), of_host)
        .on(op::machine_history(), of_vm)
}

async fn of_host(
    State(app): State<App>,
    Params(UsageQuery { range }): Params<UsageQuery>,
) -> Answer<UsageHistory> {
    Ok(Json(app.usage().of_host(range)))
}

async fn of_vm(
    State(app): State<App>,
    Names(name): Names<String>,
    Params(UsageQuery { range }): Params<UsageQuery>,
) -> Answer<UsageHistory> {
    let node = app.node()?;
    let history = monitoring::history::of_vm(app.usage(), &node, &name, range);
    Ok(Json(history.await?))
}
