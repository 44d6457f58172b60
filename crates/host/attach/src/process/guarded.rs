//! The volume of an attachment's NBD and vhost-user exports.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use export::{Extent, LocalTask, Shape, Volume, VolumeError};
use initiator::Lun;
use ring::{Buffer, SharedBuffer};
use tokio::sync::OnceCell;

use crate::limits;
use crate::wanted::Wanted;

/// A LUN that can be exported read-only, and that remembers lost writes.
///
/// The SAN reports lost writes with one failed flush. `qemu-img` ignores the result of its last flush, and QEMU repeats
/// a guest's failed flush until it succeeds. So once a cluster disk may have lost an acknowledged write, all its requests fail.
pub(super) struct Guarded {
    lun: Lun,
    read_only: bool,
    remembers: bool,
    /// Set when the SAN has no more losses of earlier attachments to report.
    cleared: OnceCell<()>,
    /// Acknowledged changes that need a flush, and how many of them a flush has covered.
    changes: AtomicU64,
    flushed: AtomicU64,
    loss: OnceLock<VolumeError>,
}

impl Guarded {
    pub(super) fn new(lun: Lun, wanted: &Wanted) -> Self {
        Self {
            lun,
            read_only: wanted.read_only,
            remembers: wanted.owner.is_some() || wanted.temporary,
            cleared: OnceCell::new(),
            changes: AtomicU64::new(0),
            flushed: AtomicU64::new(0),
            loss: OnceLock::new(),
        }
    }

    /// Whether an acknowledged write may be lost.
    pub(super) fn has_lost_writes(&self) -> bool {
        self.loss.get().is_some()
    }

    fn intact(&self) -> Result<(), VolumeError> {
        self.loss.get().copied().map_or(Ok(()), Err)
    }

    /// Finds out whether a loss that the SAN has announced affects this attachment, without waiting for its client's flush.
    pub(super) async fn check_for_loss(&self) {
        if self.remembers
            && self.changes.load(Ordering::Relaxed) > self.flushed.load(Ordering::Relaxed)
        {
            let _ = self.flush().await;
        }
    }

    /// Runs a change of the disk. `durable` changes need no flush.
    async fn change(
        &self,
        durable: bool,
        change: impl Future<Output = Result<(), VolumeError>>,
    ) -> Result<(), VolumeError> {
        if self.read_only {
            return Err(VolumeError::ReadOnly);
        }
        self.intact()?;
        if self.remembers && !durable && !self.cleared.initialized() {
            Box::pin(self.cleared.get_or_init(|| self.clear())).await;
        }
        change.await?;
        if !durable {
            self.changes.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Clears loss reports that belong to earlier attachments, such as after a power failure of the whole site.
    async fn clear(&self) {
        for _ in 0..limits::EARLIER_LOSSES_MAX {
            if Volume::flush(&self.lun).await != Err(VolumeError::Failed) {
                return;
            }
        }
    }
}

impl Volume for Guarded {
    fn shape(&self) -> Shape {
        let mut shape = self.lun.shape();
        shape.read_only |= self.read_only;
        shape
    }

    fn spawn_local(&self, task: LocalTask) {
        self.lun.spawn_local(task);
    }

    async fn read(&self, offset: u64, len: u32) -> Result<Buffer, VolumeError> {
        self.intact()?;
        Volume::read(&self.lun, offset, len).await
    }

    async fn write(&self, offset: u64, data: SharedBuffer, fua: bool) -> Result<(), VolumeError> {
        self.change(fua, Volume::write(&self.lun, offset, data, fua))
            .await
    }

    async fn flush(&self) -> Result<(), VolumeError> {
        if self.read_only {
            return Ok(());
        }
        let changes = self.changes.load(Ordering::Relaxed);
        let flushed = self.flushed.load(Ordering::Relaxed);
        let result = Volume::flush(&self.lun).await;
        match result {
            Ok(()) => {
                self.flushed.fetch_max(changes, Ordering::Relaxed);
            }
            Err(error) => {
                let is_dirty = self.changes.load(Ordering::Relaxed) > flushed;
                if self.remembers && is_dirty {
                    self.loss.get_or_init(|| error);
                }
            }
        }
        self.intact().and(result)
    }

    async fn discard(&self, offset: u64, len: u64) -> Result<(), VolumeError> {
        self.change(false, Volume::discard(&self.lun, offset, len))
            .await
    }

    async fn write_zeroes(
        &self,
        offset: u64,
        len: u64,
        may_discard: bool,
        fua: bool,
    ) -> Result<(), VolumeError> {
        // The LUN would flush for FUA, and a loss that this reports must be remembered.
        self.change(
            false,
            Volume::write_zeroes(&self.lun, offset, len, may_discard, false),
        )
        .await?;
        match fua {
            true => self.flush().await,
            false => Ok(()),
        }
    }

    async fn extents(&self, offset: u64, len: u64, max: usize) -> Result<Vec<Extent>, VolumeError> {
        Volume::extents(&self.lun, offset, len, max).await
    }
}
