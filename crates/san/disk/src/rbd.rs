//! A Ceph RBD image. Every write is durable when it completes, so there is nothing to flush.

mod atomic;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ceph::{Image, Precision, block_on};
use ring::{Buffer, Io};
use rustix::io::Errno;

use self::atomic::AtomicWrites;
use crate::encrypted::Key;
use crate::encrypted::xts::{UNIT, Xts};
use crate::error::DeviceError;
use crate::limits::{
    ATOMIC_BYTES_MAX, BLANK_LOOK, BLANK_LOOKS, BLOCK_SIZE_MAX, RBD_STATUS_BYTES,
    RBD_STATUS_CALLS_MAX, RBD_ZERO_CHUNK, RBD_ZERO_REQUESTS_MAX,
};
use crate::open::{check_block_size, check_device_size};
use crate::request::{
    CacheMode, Disk, DiskError, Execution, Extent, Features, Geometry, Reply, Request,
};
use crate::wanted::Wanted;

/// librbd's default discard granularity. Smaller ranges are zeroed, but may keep their space.
const UNMAP_GRANULARITY: u32 = 64 << 10;

/// An open RBD image. [`DiskError::Busy`] means that its client is fenced or has lost the lock.
#[derive(Debug)]
pub struct RbdDisk(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    image: Image,
    atomic: AtomicWrites,
    block_size: u32,
    read_only: bool,
    blocks: AtomicU64,
    /// Each running allocation query holds a reference.
    queries: Arc<()>,
}

impl RbdDisk {
    /// Serves all whole blocks of an image. The handle must hold the image's lock. Blocks.
    ///
    /// # Errors
    /// [`DeviceError::BlockSize`], [`DeviceError::Size`] and [`DeviceError::Ceph`].
    pub fn new(image: Image, block_size: u32, read_only: bool) -> Result<Self, DeviceError> {
        check_block_size(block_size)?;
        let blocks = image.size()? / u64::from(block_size);
        check_device_size(blocks * u64::from(block_size), block_size)?;
        Ok(Self(Arc::new(Shared {
            atomic: AtomicWrites::recover(&image)?,
            image,
            block_size,
            read_only,
            blocks: AtomicU64::new(blocks),
            queries: Arc::default(),
        })))
    }

    fn name(&self) -> String {
        format!("RBD image {}", self.0.image)
    }
}

impl From<ceph::Error> for DiskError {
    fn from(error: ceph::Error) -> Self {
        let errno = match error {
            ceph::Error::Fenced => return Self::Busy,
            ceph::Error::Full { .. } => return Self::NoSpace,
            ceph::Error::Other { errno, .. } => errno,
            ceph::Error::Denied { .. } => Errno::ACCESS.raw_os_error(),
            _ => Errno::IO.raw_os_error(),
        };
        Self::Io { errno }
    }
}

/// Offsets and lengths. Aligned chunks split no object, so RBD can delete whole objects.
fn zero_chunks(Extent { mut offset, len }: Extent) -> impl Iterator<Item = (u64, usize)> {
    let end = offset + len;
    std::iter::from_fn(move || {
        let start = offset;
        offset = end.min((start + 1).next_multiple_of(RBD_ZERO_CHUNK));
        usize::try_from(offset - start)
            .ok()
            .filter(|len| *len > 0)
            .map(|len| (start, len))
    })
}

impl Shared {
    fn geometry(&self) -> Geometry {
        Geometry {
            block_size: self.block_size,
            physical_block_size: BLOCK_SIZE_MAX,
            blocks: self.blocks.load(Ordering::Acquire),
        }
    }

    /// [`DiskError::Busy`] makes the gateway reopen the image, which repeats the undo.
    fn broken(&self) -> Option<DiskError> {
        self.atomic.is_torn().then_some(DiskError::Busy)
    }

    async fn run(self: Arc<Self>, request: Request) -> Result<Reply, DiskError> {
        self.geometry().check(&request)?;
        if self.image.is_fenced() {
            return Err(DiskError::Busy);
        }
        if let Some(error) = self.broken() {
            return Err(error);
        }
        match request {
            Request::Read {
                offset,
                len,
                buffer,
            } => Ok(Reply::Read(self.image.read(offset, len, buffer).await?)),
            Request::Status { offset } => self.status(offset).await,
            Request::Flush => Ok(Reply::Done),
            _ if self.read_only => Err(DiskError::ReadOnly),
            Request::Write {
                atomic: true, len, ..
            } if len > ATOMIC_BYTES_MAX as usize => Err(DiskError::Unsupported),
            Request::Write {
                atomic: true,
                offset,
                len,
                buffer,
                ..
            } => Ok(Reply::Written(
                Box::pin(self.atomic.write(offset, len, buffer)).await?,
            )),
            Request::Write {
                offset,
                len,
                buffer,
                ..
            } => Ok(Reply::Written(self.image.write(offset, len, buffer).await?)),
            Request::Unmap { extents } => self.zero(extents, true).await,
            Request::Zero {
                offset, len, unmap, ..
            } => self.zero(vec![Extent { offset, len }], unmap).await,
        }
    }

    async fn zero(&self, mut extents: Vec<Extent>, unmap: bool) -> Result<Reply, DiskError> {
        extents.dedup_by(|next, last| {
            let follows = next.offset == last.offset + last.len;
            if follows {
                last.len += next.len;
            }
            follows
        });
        let (mut chunks, mut result) =
            (extents.into_iter().flat_map(zero_chunks).peekable(), Ok(()));
        while result.is_ok() && chunks.peek().is_some() {
            let batch = chunks.by_ref().take(RBD_ZERO_REQUESTS_MAX);
            // All requests must end before the response, also after a failure.
            for running in
                Vec::from_iter(batch.map(|(offset, len)| self.image.zero(offset, len, unmap)))
            {
                let ended = running.await;
                if result != Err(ceph::Error::Fenced) {
                    result = ended.and(result);
                }
            }
        }
        result?;
        Ok(Reply::Done)
    }

    async fn status(&self, offset: u64) -> Result<Reply, DiskError> {
        let end = self.geometry().bytes().min(offset + RBD_STATUS_BYTES);
        let (mapped, until) = if Arc::strong_count(&self.queries) > RBD_STATUS_CALLS_MAX {
            (true, end)
        } else {
            let _running = Arc::clone(&self.queries);
            let parts = self
                .image
                .changes(None, offset..end, Precision::Objects)
                .await?;
            let block = u64::from(self.block_size);
            match parts.first() {
                Some(part) if part.start < offset + block => {
                    (true, part.end.next_multiple_of(block))
                }
                Some(part) => (false, part.start - part.start % block),
                None => (false, end),
            }
        };
        Ok(Reply::Status {
            mapped,
            len: until - offset,
        })
    }
}

impl Disk for RbdDisk {
    fn geometry(&self) -> Geometry {
        self.0.geometry()
    }

    fn features(&self) -> Features {
        Features {
            thin: true,
            unmap_granularity: UNMAP_GRANULARITY,
            read_only: self.0.read_only,
            rotational: false,
            volatile_cache: false,
            atomic: ATOMIC_BYTES_MAX,
        }
    }

    fn cache_mode(&self) -> CacheMode {
        CacheMode::None
    }

    fn execute(&self, io: &Io, request: Request) -> Execution {
        Box::pin(io.clone().hand_over(Arc::clone(&self.0).run(request)))
    }

    fn broken(&self) -> Option<DiskError> {
        self.0.broken()
    }

    fn set_cache_mode(&self, mode: CacheMode, wanted: &Wanted) -> Result<(), DeviceError> {
        let what = self.name();
        if mode != CacheMode::None {
            let verb = "use a cache, because another gateway can take over at any time";
            return Err(DeviceError::Unsupported { what, verb });
        }
        wanted
            .take()
            .then_some(())
            .ok_or(DeviceError::GivenUp { what })
    }

    /// An image that is already larger than `bytes` is served at its own size.
    fn grow(&self, bytes: Option<u64>) -> Result<Geometry, DeviceError> {
        let mut size = self.0.image.size()?;
        if let Some(want) = bytes.filter(|want| *want > size) {
            check_device_size(want, self.0.block_size)?;
            if self.0.read_only {
                return Err(DeviceError::Unsupported {
                    what: self.name(),
                    verb: "grow, because the device is read-only",
                });
            }
            self.0.image.grow(want)?;
            size = want;
        }
        self.0
            .blocks
            .fetch_max(size / u64::from(self.0.block_size), Ordering::AcqRel);
        Ok(self.geometry())
    }

    fn is_blank(&self) -> Result<bool, DeviceError> {
        let (image, size) = (&self.0.image, self.geometry().bytes());
        let parts = block_on(image.changes(None, 0..size, Precision::Objects))?;
        let offsets = parts.into_iter().flat_map(|part| part.step_by(BLANK_LOOK));
        let mut buffer = Buffer::zeroed(BLANK_LOOK);
        for offset in offsets
            .take(BLANK_LOOKS)
            .chain([size.saturating_sub(BLANK_LOOK as u64)])
        {
            let len =
                usize::try_from(size - offset).map_or(BLANK_LOOK, |rest| rest.min(BLANK_LOOK));
            buffer = block_on(image.read(offset, len, buffer))?;
            if buffer[..len].iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn flush_blocking(&self) -> Result<(), DeviceError> {
        Ok(())
    }
}

/// Writes the contents of a new RBD image, like [`ImageWriter`](crate::ImageWriter).
#[derive(Debug)]
pub struct RbdWriter {
    image: Image,
    size: u64,
    cipher: Option<Xts>,
}

impl RbdWriter {
    /// A writer for an empty image of `size` bytes. With a key, the contents are encrypted.
    pub fn new(image: Image, size: u64, key: Option<&Key>) -> Self {
        let cipher = key.map(Xts::new);
        Self {
            image,
            size,
            cipher,
        }
    }

    /// Durably writes whole 512-byte sectors that were not written before. Blocks.
    ///
    /// # Errors
    /// The range is invalid, or the write fails.
    pub fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let (length, unit) = (data.len() as u64, UNIT as u64);
        if offset.saturating_add(length) > self.size || !(offset | length).is_multiple_of(unit) {
            return Err(io::Error::other(
                "the data does not fit the image's size or sectors",
            ));
        }
        if data.iter().all(|byte| *byte == 0) {
            return Ok(());
        }
        let mut buffer = Buffer::zeroed(data.len());
        buffer.copy_from_slice(data);
        if let Some(cipher) = &self.cipher {
            cipher.encrypt(offset / unit, &mut buffer);
        }
        block_on(self.image.write(offset, data.len(), buffer))?;
        Ok(())
    }
}
