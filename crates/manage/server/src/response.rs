//! Handler results, and the conversion of errors into HTTP responses.

use api::{Code, Problem};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use cluster::Refusal;
use cluster_ops::Error;
use node::member::AskError;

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

/// What a handler gives.
pub(crate) type Answer<T> = Result<Json<T>, Failed>;

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self(cluster_problem(&error))
    }
}

/// The problem that reports a failed cluster operation.
pub fn cluster_problem(error: &Error) -> Problem {
    let code = match error {
        Error::NoTemporaryIdentity(_) | Error::UnreadableMember(_) => Code::Internal,
        Error::NotANode | Error::UnknownNode(_) | Error::NoWitness => Code::NotFound,
        Error::InvalidToken(..)
        | Error::WrongPurpose { .. }
        | Error::InvalidAddress(_)
        | Error::NotConfirmed(_) => Code::InvalidRequest,
        Error::RolesRunning(_) | Error::AlreadyNode(_) | Error::StillRunning(_) => Code::InUse,
        Error::Command(AskError::Refused(refusal)) => match refusal {
            Refusal::Unknown { .. } => Code::NotFound,
            Refusal::Exists { .. } => Code::AlreadyExists,
            Refusal::Needed { .. } => Code::InUse,
            Refusal::Changed => Code::GenerationConflict,
            Refusal::Stale { .. } => Code::Busy,
            _ => Code::InvalidRequest,
        },
        Error::NoIdentity(_)
        | Error::NotParticipating(_)
        | Error::NotListening
        | Error::MakeToken(_)
        | Error::Unreachable(_)
        | Error::NotCreated(_)
        | Error::NotRestored(_)
        | Error::StopUnconfirmed(_)
        | Error::NodeDown(_)
        | Error::HasQuorum
        | Error::Command(_) => Code::Refused,
    };
    let problem = Problem::new(code, error.to_string()).next(error.next_step());
    match error.detail() {
        Some(detail) => problem.detail(detail),
        None => problem,
    }
}
