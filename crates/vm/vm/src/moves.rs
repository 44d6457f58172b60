//! Moves of a machine while its guest runs, as far as its two QEMUs are concerned.
//!
//! ```text
//! destination                          source
//! [`receive`]: waits, standing still
//!                                      [`send`]: copies while the guest runs
//!                                      [`copied`]: the guest stands still, all but its last state has gone
//!                   ── the disks change hands; until here [`call_off`] undoes it ──
//!                                      [`release`]: the last state goes
//! [`arrived`]: everything is there
//! `Continue`: the guest runs; `Announce`
//! ```
//!
//! Neither end lets a guest run that the other might let run, too: the destination stands still until it is told, and so
//! does the source from the end of [`copied`] until it is told.
//!
//! # Post-copy
//!
//! A guest may be asked to change over before all of its memory has. The steps are the same then; [`copied`] and [`release`]
//! end sooner, and the rest of the memory follows while the guest runs over there, what it wants first. [`followed`] ends when
//! the source is not needed any more. From the end of [`release`] on the guest is in two parts: it never runs at the source
//! again, and where the connection breaks it cannot go on at the destination either ([`Stand`]).

use std::path::Path;

use cluster::guest::Way;
use qmp::command::{Continue, QueryKvm, RunState, Stop};
use qmp::migration::{
    CANCELLING, Cancel, Cut, Endpoint, Instance, Proceed, Progress, QueryMemory, QueryProgress,
    Receive, Send, StartPostcopy, Status, Tune, WAITS,
};
use qmp::{Refusal, Version};
use tokio::time::{Instant, timeout};

use crate::limits;
use crate::monitor::{Monitor, MonitorError};

mod downtime;
mod pace;
mod split;
#[cfg(test)]
mod tests;
mod way;

use downtime::Downtime;
use pace::Pace;
pub use split::{Stand, followed};
pub use way::write_key;
use way::{agree, forget_key};

/// Where QEMU itself carries out a guest's instructions, releases before this one may miss a page that changes while it is
/// copied. There the guest stands still from the beginning.
const COPIES_EMULATED: Version = Version {
    major: 9,
    minor: 0,
    micro: 0,
};

/// Why a machine did not move.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// A QEMU does not do what it is told.
    #[error(transparent)]
    Monitor(#[from] MonitorError),
    /// QEMU gave up; the guest runs on at the source, or can.
    #[error("the migration failed: {0}")]
    Failed(String),
    /// It would never end.
    #[error(
        "the guest dirties memory faster than it can be copied: migrate it under less load, over a faster network \
         or with `--post-copy`"
    )]
    Endless,
    /// Nobody could send it here.
    #[error(
        "QEMU cannot listen for the migration on {host}, ports {} to {}: {refusal}",
        limits::MOVE_PORTS.start(),
        limits::MOVE_PORTS.end()
    )]
    Closed {
        /// The address.
        host: String,
        /// Why not, in QEMU's words.
        refusal: Refusal,
    },
    /// Nothing goes over the connection any more.
    #[error("no data reached the destination node for {} s or more: check the migration network", limits::SILENCE_MAX.as_secs())]
    Cut,
    /// Nobody may read its memory on its way, and there is nothing to see to that.
    #[error(
        "the migration must be encrypted, but no key is available: run the same release on both nodes"
    )]
    NoKey,
    /// Its guest is on the other node, with a part of its memory.
    #[error("the VM cannot resume on the source node: it has already switched over with post-copy")]
    Left,
    /// Its guest is here, with a part of its memory.
    #[error(
        "the VM is still receiving memory from the source node (post-copy): try again when the migration has finished"
    )]
    Comes,
    /// Its guest and a part of its memory have lost each other.
    #[error("the post-copy transfer was interrupted: the connection or the source node failed")]
    Torn,
    /// A part that takes a moment did not end.
    #[error("{what} timed out after {} s", limits::SWITCH_TIME.as_secs())]
    Late {
        /// Which.
        what: &'static str,
    },
}

/// Has a machine that was started for it wait for the memory of another; gives the port, one of [`limits::MOVE_PORTS`]. `key`: the
/// directory, as QEMU gets to it, in which [`write_key`] has put the key of this move; none where it is not encrypted.
///
/// # Errors
/// See [`MoveError`].
#[boxed::future]
pub async fn receive(
    monitor: &mut Monitor,
    way: &Way,
    key: Option<&Path>,
    host: &str,
) -> Result<u16, MoveError> {
    agree(monitor, way, key, Endpoint::Server).await?;
    let (first, last) = (*limits::MOVE_PORTS.start(), *limits::MOVE_PORTS.end());
    let uri = format!("tcp:{host}:{first},to={last}");
    let waits = monitor.ask(&Receive { uri }).await;
    waits.map_err(|error| match error {
        MonitorError::Refused { refusal, .. } => MoveError::Closed {
            host: host.to_owned(),
            refusal,
        },
        error => error.into(),
    })?;
    let progress = monitor.ask(&QueryProgress {}).await?;
    let address = progress.socket_address.first();
    let port = address.and_then(|address| address.port.parse().ok());
    port.ok_or_else(|| MoveError::Failed("QEMU did not report its migration port".to_owned()))
}

/// Begins to copy a machine's memory while its guest runs. A move that is under way goes on: whoever began it is gone. `key`:
/// see [`receive`]. Whether the guest stands still from the beginning of the copy on.
///
/// # Errors
/// See [`MoveError`].
#[boxed::future]
pub async fn send(
    monitor: &mut Monitor,
    way: &Way,
    key: Option<&Path>,
    destination: (&str, u16),
) -> Result<bool, MoveError> {
    let (host, port) = destination;
    let stand = Stand::of(monitor).await?;
    let is_still = monitor.version() < COPIES_EMULATED && !monitor.ask(&QueryKvm {}).await?.enabled;
    match stand {
        Stand::Whole => {}
        Stand::Leaves => return Ok(is_still),
        Stand::Left => return Err(MoveError::Left),
        Stand::Comes => return Err(MoveError::Comes),
        Stand::Torn => return Err(MoveError::Torn),
    }
    agree(monitor, way, key, Endpoint::Client).await?;
    if is_still {
        monitor.ask(&Stop {}).await?;
    }
    let uri = format!("tcp:{host}:{port}");
    monitor.ask(&Send { uri }).await?;
    if is_still && way.post_copy {
        // There is nothing to gain from a first pass: it would stand still until its end.
        monitor.ask(&StartPostcopy {}).await?;
    }
    Ok(is_still)
}

/// Waits until the guest stands still and all but its last state has gone; tells how it goes meanwhile. With post-copy its memory
/// goes once before that, or as much of it as can in [`limits::POST_COPY_AFTER`].
///
/// # Errors
/// See [`MoveError`]. The guest runs on, or will when [`call_off`] has been called.
pub async fn copied(
    monitor: &mut Monitor,
    way: &Way,
    mut tell: impl FnMut(&Progress),
) -> Result<Progress, MoveError> {
    let memory = monitor.ask(&QueryMemory {}).await?.base_memory;
    let (mut splits, began) = (way.post_copy, Instant::now());
    let mut downtime = Downtime::new(began);
    let mut pace = Pace::new(memory, began);
    loop {
        let progress = monitor.ask(&QueryProgress {}).await?;
        tell(&progress);
        match &progress.status {
            Status::PreSwitchover => return Ok(progress),
            status if status.is_over() => return Err(failed(&progress)),
            _ => {}
        }
        let has_gone_once = progress.ram.dirty_sync_count > 1;
        if splits && (has_gone_once || began.elapsed() >= limits::POST_COPY_AFTER) {
            monitor.ask(&StartPostcopy {}).await?;
            splits = false;
        }
        pace.check(&progress, Instant::now())?;
        if let Some(limit) = downtime.raise(&progress, Instant::now()) {
            monitor.ask(&Tune::standstill(limit)).await?;
        }
        monitor
            .event(Instant::now() + limits::PROGRESS_PAUSE)
            .await?;
    }
}

fn failed(progress: &Progress) -> MoveError {
    let why = progress.error_desc.clone();
    MoveError::Failed(why.unwrap_or_else(|| match progress.status {
        Status::Cancelled => "it was canceled".to_owned(),
        _ => "QEMU reported no reason".to_owned(),
    }))
}

/// Lets the last state go, once the machine is the destination's; done where it has gone already. The guest stands still
/// afterwards, whatever comes of it. With post-copy the rest of its memory [follows](followed) then. `over`: ends when it need
/// not go any more.
///
/// # Errors
/// See [`MoveError`]. The destination has to wait for the end of this: where it fails, the guest may have run on for a moment.
pub async fn release(
    monitor: &mut Monitor,
    over: impl Future<Output = ()>,
) -> Result<Progress, MoveError> {
    let released = tokio::select! {
        released = timeout(limits::SILENCE_MAX, let_go(monitor)) => {
            released.unwrap_or(Err(MoveError::Cut))
        }
        () = over => Err(MoveError::Cut),
    };
    if released.is_err() {
        // QEMU itself waits for a connection on which nobody answers, and lets the guest run when that fails.
        cut(monitor).await?;
        monitor.ask(&Stop {}).await?;
    }
    released
}

/// Ends a move's connection; there may be none.
async fn cut(monitor: &mut Monitor) -> Result<(), MonitorError> {
    let instances = vec![Instance::Migration];
    match monitor.ask(&Cut { instances }).await {
        Ok(_) | Err(MonitorError::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Wakes a cancelled migration that waits at the switchover.
///
/// If the cancellation arrives just as QEMU enters that wait, QEMU misses it and stays in `cancelling` for ever, with
/// the VM paused. A cancelled migration cannot complete, and the next one discards a spare wake-up.
async fn wake(monitor: &mut Monitor) -> Result<(), MonitorError> {
    match monitor.ask(&Proceed { state: CANCELLING }).await {
        Ok(_) | Err(MonitorError::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn let_go(monitor: &mut Monitor) -> Result<Progress, MoveError> {
    if monitor.ask(&QueryProgress {}).await?.status == Status::PreSwitchover {
        monitor.ask(&Proceed { state: WAITS }).await?;
    }
    loop {
        let progress = monitor.ask(&QueryProgress {}).await?;
        match progress.status {
            // QEMU 7.2 says so before it has added up the figures.
            Status::Completed if progress.downtime.is_some() && progress.total_time > 0 => {
                return Ok(progress);
            }
            // Memory follows its guest. Before that QEMU may still take the whole for failed, and let the guest run here.
            Status::PostcopyActive if progress.ram.postcopy_bytes > 0 => return Ok(progress),
            Status::PostcopyPaused => return Err(MoveError::Torn),
            Status::Failed | Status::Cancelled | Status::None => return Err(failed(&progress)),
            // QEMU's statistics can follow its event by a moment.
            _ => monitor.event(Instant::now() + limits::SWITCH_POLL).await?,
        }
    }
}

/// Waits at the destination until everything is there. The guest stands still.
///
/// # Errors
/// See [`MonitorError`]: a QEMU that does not get everything ends, or waits for ever where the connection is dead.
#[boxed::future]
pub async fn arrived(monitor: &mut Monitor) -> Result<(), MoveError> {
    let waits = |state: &RunState| *state != RunState::Inmigrate;
    monitor
        .until("end of the migration", limits::SILENCE_MAX, waits)
        .await?;
    Ok(())
}

/// Gets a guest ready to be copied that was paused when it came here, or when it came back, and has not run since. QEMU refuses
/// to copy one that has come back; with one that has come here its releases before 10.0 break down, for it has not taken its
/// disks into use. Nothing but running helps, so it runs for a moment.
///
/// # Errors
/// See [`MonitorError`].
#[boxed::future]
pub async fn stir(monitor: &mut Monitor) -> Result<(), MonitorError> {
    monitor.ask(&Continue {}).await?;
    monitor.ask(&Stop {}).await?;
    Ok(())
}

/// Ends a move at its source, whatever has become of its connection, before [`release`]. The guest runs then, unless it is
/// `paused`. A machine that has come here, with memory that is still to follow, is left alone.
///
/// # Errors
/// See [`MoveError`].
#[boxed::future]
pub async fn call_off(monitor: &mut Monitor, paused: bool) -> Result<(), MoveError> {
    match Stand::of(monitor).await? {
        // QEMU would let it run.
        Stand::Left => return Err(MoveError::Left),
        Stand::Comes | Stand::Torn => return Ok(()),
        Stand::Whole | Stand::Leaves => {}
    }
    let connects = monitor.ask(&QueryProgress {}).await?.status == Status::Setup;
    monitor.ask(&Cancel {}).await?;
    if connects && !paused {
        // Nobody answers, and nothing has gone. QEMU waits for minutes for that, and its guest may stand still.
        monitor.go_on().await?;
    }
    let until = Instant::now() + limits::SWITCH_TIME;
    let mut is_cut = false;
    loop {
        let status = monitor.ask(&QueryProgress {}).await?.status;
        if status.is_over() {
            forget_key(monitor).await?;
            if !paused {
                monitor.go_on().await?;
            }
            return Ok(());
        }
        if Instant::now() >= until {
            let what = "canceling the migration";
            return Err(MoveError::Late { what });
        }
        if !is_cut {
            // A connection on which nobody answers would hold it for minutes. There may be none by now.
            cut(monitor).await?;
            is_cut = true;
        } else if status == Status::Cancelling {
            wake(monitor).await?;
        }
        monitor
            .event(Instant::now() + limits::PROGRESS_PAUSE)
            .await?;
    }
}
