//! Atomic writes to an RBD image.
//!
//! RADOS writes one object atomically. A write that spans objects first saves the old data in the image's undo log, and
//! removes the record before it completes. The next owner restores the records that remain.

use std::sync::atomic::{AtomicBool, Ordering};

use ceph::{Error, Image, UndoLog, block_on};
use ring::Buffer;

#[derive(Debug)]
pub(super) struct AtomicWrites {
    image: Image,
    log: UndoLog,
    stripe_unit: u64,
    is_torn: AtomicBool,
}

impl AtomicWrites {
    /// Undoes the writes that the previous owner did not complete. Blocks.
    pub(super) fn recover(image: &Image) -> Result<Self, Error> {
        let writes = Self {
            image: image.clone(),
            log: image.undo_log()?,
            stripe_unit: image.stripe_unit()?.max(1),
            is_torn: AtomicBool::new(false),
        };
        for (offset, old) in writes.log.records()? {
            block_on(writes.undo(offset, &old))?;
        }
        Ok(writes)
    }

    /// Whether a failed write could not be undone. No I/O may follow, because recovery would overwrite newer data.
    pub(super) fn is_torn(&self) -> bool {
        self.is_torn.load(Ordering::Acquire)
    }

    pub(super) async fn write(
        &self,
        offset: u64,
        len: usize,
        buffer: Buffer,
    ) -> Result<Buffer, Error> {
        if len <= self.rest_of_stripe(offset) {
            return self.image.write(offset, len, buffer).await;
        }
        let old = self.image.read(offset, len, Buffer::zeroed(len)).await?;
        self.log.save(offset, old.to_vec()).await?;
        let write = async {
            let buffer = self.image.write(offset, len, buffer).await?;
            self.log.remove(offset).await.map(|()| buffer)
        };
        let written = write.await;
        if written.is_err() && self.undo(offset, &old).await.is_err() {
            self.is_torn.store(true, Ordering::Release);
        }
        written
    }

    fn rest_of_stripe(&self, offset: u64) -> usize {
        usize::try_from(self.stripe_unit - offset % self.stripe_unit).unwrap_or(usize::MAX)
    }

    /// Writes only the objects that changed, so that it also works in a full pool.
    async fn undo(&self, start: u64, mut old: &[u8]) -> Result<(), Error> {
        let mut offset = start;
        while !old.is_empty() {
            let len = self.rest_of_stripe(offset).min(old.len());
            let mut buffer = self.image.read(offset, len, Buffer::zeroed(len)).await?;
            if buffer[..] != old[..len] {
                buffer.copy_from_slice(&old[..len]);
                self.image.write(offset, len, buffer).await?;
            }
            (offset, old) = (offset + len as u64, &old[len..]);
        }
        self.log.remove(start).await
    }
}
