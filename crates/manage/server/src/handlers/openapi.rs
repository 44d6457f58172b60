//! `/openapi.json`: the API's description.

use api::operations::table as op;
use axum::Json;

use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default().on(op::openapi(), openapi)
}

async fn openapi() -> Json<serde_json::Value> {
    Json(api::openapi::document())
}
