//! `/openapi.json`: the API's description.

use api::Result;

use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default().on(op::openapi(), openapi)
}

async fn openapi() -> Result<serde_json::Value> {
    Ok(api::openapi::document())
}
