//! A read-only [`Volume`] over an image with blocking reads, such as a snapshot.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ring::{Buffer, SharedBuffer};
use tokio::sync::Semaphore;

use crate::nbd::contexts::runs;
use crate::{Extent, Shape, Volume, VolumeError, limits, nbd};

/// Data that never changes. Offsets and lengths are multiples of 512 bytes.
pub trait Image: Send + Sync + 'static {
    /// Size in bytes.
    fn size(&self) -> u64;

    /// Fills `buffer` from `offset`. May block.
    ///
    /// # Errors
    /// The data cannot be read.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// The first `max` allocated ranges that overlap `range`, in ascending order. Holes read as zeros. May block.
    ///
    /// # Errors
    /// The allocation cannot be read.
    fn allocated(&self, range: Range<u64>, max: usize) -> io::Result<Vec<Range<u64>>>;

    /// See [`Volume::dirty_bitmaps`].
    fn dirty_bitmaps(&self) -> Vec<String>;

    /// See [`Volume::dirty`].
    fn dirty(&self, bitmap: usize, range: Range<u64>, max: usize) -> Vec<Range<u64>>;
}

/// Presents an [`Image`] as a volume. Reads run on Tokio's blocking threads.
pub struct ReadOnly {
    image: Arc<dyn Image>,
    threads: Arc<Semaphore>,
}

impl std::fmt::Debug for ReadOnly {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadOnly").finish_non_exhaustive()
    }
}

impl nbd::Server<ReadOnly> {
    /// The same as [`Self::serve`], but compiled and optimized in this crate instead of the caller's.
    #[boxed::future]
    pub async fn serve_image(self) -> Result<(), nbd::ServeError> {
        self.serve().await
    }
}

impl ReadOnly {
    /// Wraps an image.
    pub fn new(image: impl Image) -> Self {
        Self {
            image: Arc::new(image),
            threads: Arc::new(Semaphore::new(limits::IMAGE_READS_MAX)),
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Image) -> io::Result<T> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let image = Arc::clone(&self.image);
        let done = boxed::spawn_blocking(move || {
            let _permit = permit;
            work(&*image)
        });
        done.await
            .map_err(|_| VolumeError::Failed)?
            .map_err(|error| {
                tracing::warn!(%error, "cannot read an exported image");
                VolumeError::Medium
            })
    }
}

impl Volume for ReadOnly {
    fn shape(&self) -> Shape {
        Shape {
            size: self.image.size(),
            block: 512,
            physical_block: 4096,
            transfer_max: limits::REQUEST_BYTES_MAX,
            read_only: true,
            discard: false,
            volatile_cache: false,
            rotational: false,
        }
    }

    async fn read(&self, offset: u64, len: u32) -> Result<Buffer, VolumeError> {
        let read = move |image: &dyn Image| {
            let mut buffer = Buffer::zeroed(len as usize);
            image.read_at(offset, &mut buffer).map(|()| buffer)
        };
        self.blocking(read).await
    }

    async fn write(&self, _: u64, _: SharedBuffer, _: bool) -> Result<(), VolumeError> {
        Err(VolumeError::ReadOnly)
    }

    async fn flush(&self) -> Result<(), VolumeError> {
        Ok(())
    }

    async fn discard(&self, _: u64, _: u64) -> Result<(), VolumeError> {
        Err(VolumeError::ReadOnly)
    }

    async fn write_zeroes(&self, _: u64, _: u64, _: bool, _: bool) -> Result<(), VolumeError> {
        Err(VolumeError::ReadOnly)
    }

    async fn extents(&self, offset: u64, len: u64, max: usize) -> Result<Vec<Extent>, VolumeError> {
        let end = offset + len;
        let data = self
            .blocking(move |image| image.allocated(offset..end, max))
            .await?;
        let extent = |(len, allocated): (u64, bool)| Extent {
            len,
            allocated,
            zero: !allocated,
        };
        Ok(runs(&(offset..end), &data, max)
            .into_iter()
            .map(extent)
            .collect())
    }

    fn dirty_bitmaps(&self) -> Vec<String> {
        self.image.dirty_bitmaps()
    }

    fn dirty(&self, bitmap: usize, range: Range<u64>, max: usize) -> Vec<Range<u64>> {
        self.image.dirty(bitmap, range, max)
    }
}
