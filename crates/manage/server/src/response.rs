//! Handler results, and the conversion of errors into HTTP responses.

use api::Problem;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use cluster_ops::Error;
pub use host_ops::cluster_problem;

/// A problem as an answer.
#[derive(Debug)]
pub struct Failed(pub(crate) Problem);

impl From<Problem> for Failed {
    fn from(problem: Problem) -> Self {
        Self(problem)
    }
}

impl IntoResponse for Failed {
    fn into_response(self) -> Response {
        let status = axum::http::StatusCode::from_u16(self.0.code.status())
            .unwrap_or(axum::http::StatusCode::INTERNAL_SERVER_ERROR);
        // The audit middleware reads the extension.
        (status, Extension(self.0.clone()), Json(self.0)).into_response()
    }
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self(cluster_problem(error))
    }
}
