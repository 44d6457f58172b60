//! The run state of a guest: how it is reported, and how the guest is woken and shut down.

use std::path::Path;

use cluster::guest::GuestState;
use qmp::command::{Announce, Line, PowerDown, QueryLines, QueryStatus, RunState, WakeUp};

use crate::monitor::{Monitor, MonitorError};
use crate::{agent, limits};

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

/// Wakes the guest if it is suspended to RAM.
///
/// # Errors
/// QEMU does not answer.
#[boxed::future]
pub async fn wake(monitor: &mut Monitor) -> Result<(), MonitorError> {
    if monitor.ask(&QueryStatus {}).await?.status == RunState::Suspended {
        monitor.ask(&WakeUp {}).await?;
    }
    Ok(())
}

/// Shuts the guest down, and returns when it is off or has failed. The caller needs its own timeout.
///
/// The guest's agent is asked first. Then the power button is pressed repeatedly, because an idle Windows guest takes
/// the first press as a wake-up, and a guest that is still booting misses it.
///
/// # Errors
/// The connection to QEMU has ended.
#[boxed::future]
pub async fn shut_down(monitor: &mut Monitor, agent_socket: &Path) -> Result<(), MonitorError> {
    wake(monitor).await?;
    let mut was_asked = has_agent(&monitor.ask(&QueryLines {}).await?)
        && agent::shut_down(agent_socket).await.is_ok();
    let has_ended = |state: &RunState| {
        matches!(
            state,
            RunState::Shutdown | RunState::GuestPanicked | RunState::InternalError
        )
    };
    loop {
        let round = async {
            if !std::mem::take(&mut was_asked) {
                wake(monitor).await?;
                monitor.ask(&PowerDown {}).await?;
            }
            let what = "guest shutdown";
            monitor
                .until(what, limits::POWER_BUTTON_INTERVAL, has_ended)
                .await
        };
        match round.await {
            Err(MonitorError::Silent { .. }) => {}
            ended => return ended.map(drop),
        }
    }
}
