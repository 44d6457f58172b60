//! Converts the errors of a cluster into API problems.

use api::{Code, Problem};
use cluster::Refusal;
use cluster_ops::Error;
use node::member::AskError;

/// The problem that reports a failed cluster operation.
pub fn cluster_problem(error: impl Into<Error>) -> Problem {
    let error = error.into();
    let code = match &error {
        Error::NoTemporaryIdentity(_) | Error::UnreadableMember(_) => Code::Internal,
        Error::NotASite
        | Error::NotInSite(_)
        | Error::NotANode
        | Error::UnknownNode(_)
        | Error::NoWitness => Code::NotFound,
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
        | Error::Interrupted(_)
        | Error::InterruptedWithoutQuorum
        | Error::DatabaseLeft
        | Error::StopUnconfirmed(_)
        | Error::NodeDown(_)
        | Error::HasQuorum
        | Error::Site(..)
        | Error::Command(_) => Code::Refused,
    };
    let problem = Problem::new(code, error.to_string()).next(error.next_step());
    match error.detail() {
        Some(detail) => problem.detail(detail),
        None => problem,
    }
}
