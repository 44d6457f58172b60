//! Optical drives: their disks are taken out and put in again.

use qmp::command::{CloseTray, Eject, Insert};
use tokio::time::{Instant, sleep};

use crate::limits;
use crate::monitor::{Monitor, MonitorError};
use crate::setup::{drive_id, node_name};

/// Opens the drive with this number, once its guest has let go of the disk or has had the time to. Done where it is open.
///
/// # Errors
/// See [`MonitorError`].
#[boxed::future]
pub async fn eject(monitor: &mut Monitor, number: u8) -> Result<(), MonitorError> {
    let until = Instant::now() + limits::EJECT_TIME;
    loop {
        let force = Instant::now() >= until;
        let id = drive_id(number);
        match monitor.ask(&Eject { id, force }).await {
            Err(MonitorError::Refused { .. }) if !force => sleep(limits::PROGRESS_PAUSE).await,
            ejected => return ejected.map(drop),
        }
    }
}

/// Closes the drive with its disk in it. Done where it is.
///
/// # Errors
/// See [`MonitorError`].
#[boxed::future]
pub async fn insert(monitor: &mut Monitor, number: u8) -> Result<(), MonitorError> {
    let (id, node_name) = (drive_id(number), node_name(number));
    match monitor.ask(&Insert { id, node_name }).await {
        // It is in: the drive is closed, or the machine has moved here with its drive open.
        Ok(_) | Err(MonitorError::Refused { .. }) => {}
        Err(error) => return Err(error),
    }
    let id = drive_id(number);
    monitor.ask(&CloseTray { id }).await.map(drop)
}
