//! Status of an attachment: the types of `attach_config`, and what they mean for a cluster disk.

use std::path::PathBuf;

pub use attach_config::status::{Path, State, Status};

use crate::owner::Refusal;

/// The block device or socket of a cluster disk, where it can be used, or will be again by itself.
pub(crate) fn usable(status: Status) -> Result<PathBuf, Refusal> {
    match (status.state, status.device.or(status.nbd)) {
        (State::Online | State::WaitingForPaths, Some(device)) => Ok(device),
        (state, _) => Err(Refusal {
            what: status.reason.unwrap_or_else(|| state.words().to_owned()),
            next_step: status.next_step.unwrap_or_default(),
            lasting: false,
            taken: state == State::Fenced,
        }),
    }
}
