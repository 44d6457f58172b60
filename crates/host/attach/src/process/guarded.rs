//! The volume of a read-only or temporary attachment.

use std::sync::OnceLock;

use export::{Extent, LocalTask, Shape, Volume, VolumeError};
use initiator::Lun;
use ring::{Buffer, SharedBuffer};

/// A LUN that can be exported read-only, and that remembers a failed flush.
pub(super) struct Guarded {
    lun: Lun,
    read_only: bool,
    /// `qemu-img` ignores the result of its last flush, and the SAN reports lost writes only once.
    failed_flush: OnceLock<VolumeError>,
}

impl Guarded {
    pub(super) const fn new(lun: Lun, read_only: bool) -> Self {
        Self {
            lun,
            read_only,
            failed_flush: OnceLock::new(),
        }
    }

    const fn writable(&self) -> Result<&Lun, VolumeError> {
        match self.read_only {
            true => Err(VolumeError::ReadOnly),
            false => Ok(&self.lun),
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
        Volume::read(&self.lun, offset, len).await
    }

    async fn write(&self, offset: u64, data: SharedBuffer, fua: bool) -> Result<(), VolumeError> {
        Volume::write(self.writable()?, offset, data, fua).await
    }

    async fn flush(&self) -> Result<(), VolumeError> {
        if !self.read_only
            && let Err(error) = Volume::flush(&self.lun).await
        {
            self.failed_flush.get_or_init(|| error);
        }
        self.failed_flush.get().copied().map_or(Ok(()), Err)
    }

    async fn discard(&self, offset: u64, len: u64) -> Result<(), VolumeError> {
        Volume::discard(self.writable()?, offset, len).await
    }

    async fn write_zeroes(
        &self,
        offset: u64,
        len: u64,
        may_discard: bool,
        fua: bool,
    ) -> Result<(), VolumeError> {
        Volume::write_zeroes(self.writable()?, offset, len, may_discard, fua).await
    }

    async fn extents(&self, offset: u64, len: u64, max: usize) -> Result<Vec<Extent>, VolumeError> {
        Volume::extents(&self.lun, offset, len, max).await
    }
}
