//! Saving state that shards do not decide by, and that therefore needs no barrier.

use std::sync::Arc;

use disk::Beside;
use scsi::{Fault, Nexus, Response};
use tokio::sync::OwnedMutexGuard;

use crate::error::chain;
use crate::store::{Durable, StoreError};
use crate::unit::LogicalUnit;
use crate::writers;

/// Records a nexus as a writer, before its first write to a volatile cache is acknowledged.
///
/// # Errors
/// The response that fails the write.
#[boxed::future]
pub async fn record_writer(unit: &LogicalUnit, nexus: &Nexus) -> Result<(), Response> {
    let durable = unit.lock().await;
    if durable.store.is_none() {
        // What is remembered is not what lies beside the device any more.
        return Err(Response::fault(Fault::NotReady, true));
    }
    let mut state = durable.state.clone();
    let failed = |error: String| {
        tracing::error!(device = %unit.name, %error, "cannot save the sidecar file");
        Response::fault(Fault::Hardware, true)
    };
    let news = writers::about_to_write(&mut state, nexus).map_err(|error| failed(chain(&error)))?;
    if !news {
        return Ok(());
    }
    match save(durable, state).await {
        Ok(_) => Ok(()),
        // Its writes were ended with it.
        Err(StoreError::Closed) => Err(Response::fault(Fault::NotReady, true)),
        Err(error) => Err(failed(chain(&error))),
    }
}

/// Once the process has ended nobody could tell that a flush had failed: the next one, of a device
/// that was opened anew, would succeed. So who wrote is noted as in doubt before that.
#[boxed::future]
pub async fn record_failed_flush(unit: &LogicalUnit) {
    let durable = unit.lock().await;
    if let Err(error) = record_lost_cache(durable).await {
        let error = chain(&error);
        tracing::error!(device = %unit.name, %error, "cannot save the sidecar file");
    }
}

/// Records that every current writer must get a deferred error, because the cache was lost.
///
/// # Errors
/// As [`save`].
#[boxed::future]
pub async fn record_lost_cache(
    durable: OwnedMutexGuard<Durable>,
) -> Result<OwnedMutexGuard<Durable>, StoreError> {
    let mut state = durable.state.clone();
    if writers::lost(&mut state) {
        return save(durable, state).await;
    }
    Ok(durable)
}

/// Records that a nexus has received the failed flush that reports its lost writes.
#[boxed::future]
pub async fn record_notified(unit: &LogicalUnit, nexus: &Nexus) {
    let durable = unit.lock().await;
    let mut state = durable.state.clone();
    if !state.told(&nexus.to_string()) {
        return;
    }
    match save(durable, state).await {
        // It is told once more when the device is opened anew, which does no harm.
        Ok(_) | Err(StoreError::Closed) => {}
        // It will be told once more after the next start, which does no harm either.
        Err(error) => {
            let error = chain(&error);
            tracing::warn!(device = %unit.name, %error, "cannot save the sidecar file");
        }
    }
}

/// Writes the sidecar file of an open image again if it was deleted. Blocks.
///
/// # Errors
/// The file is missing and cannot be written.
pub fn restore_sidecar(unit: &LogicalUnit) -> Result<(), StoreError> {
    let sidecar = unit.snapshots.directory().with_extension("sanctum");
    if !matches!(sidecar.try_exists(), Ok(false)) {
        return Ok(());
    }
    let mut durable = unit.durable.blocking_lock();
    let state = durable.state.clone();
    durable.save(state)?;
    tracing::warn!(device = %unit.name, "the sidecar file was missing and has been written again");
    Ok(())
}

/// Saves a new state on a blocking thread, and returns the lock.
///
/// # Errors
/// The store's error; the unit keeps its old state.
#[boxed::future]
pub async fn save(
    mut durable: OwnedMutexGuard<Durable>,
    state: Beside,
) -> Result<OwnedMutexGuard<Durable>, StoreError> {
    boxed::spawn_blocking(move || durable.save(state).map(|()| durable)).await?
}

/// The last act on a unit that is not served any more. Whoever comes late with something to write
/// is refused ([`StoreError::Closed`]), for the document may be that of its successor by then. The
/// device is let go after that: while an earlier write of the document does not end, an image is
/// still locked and nobody opens it anew.
#[boxed::future]
pub async fn close(unit: Arc<LogicalUnit>) {
    let mut durable = unit.durable.lock().await;
    durable.store = None;
    unit.set_stack(None);
    drop(durable);
    // Whoever erases it may have one more operation under way, and nobody can have the device before that has ended.
    drop(unit.errand.lock().await);
    close_snapshots(&unit).await;
}

/// Records a clean stop of changed-block tracking, and releases the snapshot engine's handles of the device.
#[boxed::future]
pub async fn close_snapshots(unit: &LogicalUnit) {
    let snapshots = Arc::clone(&unit.snapshots);
    let _ = boxed::spawn_blocking(move || snapshots.close()).await;
}
