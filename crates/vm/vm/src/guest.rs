//! The run state of a guest: how it is reported, and the wait for its shutdown.

use std::time::Duration;

use cluster::guest::GuestState;
use qmp::command::{Announce, Line, RunState};

use crate::monitor::{Monitor, MonitorError};

/// Announces a guest's MAC addresses to the network: at once, and several more times for switches that missed it.
pub const ANNOUNCEMENT: Announce = Announce {
    initial: 50,
    max: 550,
    rounds: 5,
    step: 100,
};

/// The state to report for QEMU's run state. `paused` is true if a user has paused the guest.
#[must_use]
pub fn state(status: &RunState, paused: bool) -> GuestState {
    match status {
        RunState::Running => GuestState::Running,
        RunState::GuestPanicked | RunState::InternalError => GuestState::Failed,
        _ if paused => GuestState::Paused,
        _ => GuestState::Waits,
    }
}

/// Whether a guest agent listens on its port.
#[must_use]
pub fn has_agent(lines: &[Line]) -> bool {
    let mut lines = lines.iter();
    lines.any(|line| line.label == "agent" && line.frontend_open)
}

/// Waits until the guest has shut down or has failed. A QEMU that does not answer is queried again, so the caller needs
/// its own timeout.
pub async fn wait_for_shutdown(monitor: &mut Monitor, bound: Duration) {
    let has_ended = |state: &RunState| {
        matches!(
            state,
            RunState::Shutdown | RunState::GuestPanicked | RunState::InternalError
        )
    };
    let what = "for its guest to shut down";
    while let Err(MonitorError::Silent { .. }) = monitor.until(what, bound, has_ended).await {}
}
