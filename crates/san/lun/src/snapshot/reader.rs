//! Reads complete and temporary snapshots.

use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};

use disk::folder::File;
use san_config::snapshot::{SnapshotMethod, SnapshotState};

use super::capture::Capture;
use super::catalogue::PARTIAL;
use super::error::{Error, ErrorKind};
use super::snapshots::Snapshots;
use super::transfer::{self, PIECE_BYTES, Progress, length, next_data, split};
use crate::tracking::CheckpointId;

/// Decrypts whole sectors in place, given their byte offset.
pub type Decrypt = Arc<dyn Fn(u64, &mut [u8]) + Send + Sync>;

const SECTOR: u64 = 512;
/// Bytes between two progress reports of a clone.
const CLONE_STEP: u64 = 64 * PIECE_BYTES;

/// Reads a snapshot, which is in use until the reader is dropped. All reads block.
pub struct Reader {
    owner: Arc<Snapshots>,
    id: CheckpointId,
    size: u64,
    file: Arc<dyn File>,
    /// Present for a temporary snapshot.
    capture: Option<Arc<Capture>>,
    decrypt: Option<Decrypt>,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reader({}, {})", self.owner.device, self.id)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if let Some(capture) = &self.capture {
            self.owner.captures.remove(capture);
        }
        let readers = &mut self.owner.state.lock().readers;
        if let Some(position) = readers.iter().position(|id| *id == self.id) {
            readers.swap_remove(position);
        }
    }
}

impl Snapshots {
    /// Opens a complete snapshot. Without `decrypt`, the reader returns the stored bytes.
    ///
    /// # Errors
    /// The snapshot is unknown or not complete; I/O errors.
    pub fn reader(self: &Arc<Self>, name: &str, decrypt: Option<Decrypt>) -> Result<Reader, Error> {
        self.open_reader(name, decrypt)
            .map_err(self.failed_to("read", name))
    }

    pub(super) fn open_reader(
        self: &Arc<Self>,
        name: &str,
        decrypt: Option<Decrypt>,
    ) -> Result<Reader, Error> {
        let _no_deletion = self.updating.lock();
        let entry = self.state.lock().catalogue.named(name)?.clone();
        // The file of a lost snapshot may have returned.
        if entry.state != SnapshotState::Complete {
            self.state.lock().require_complete(&entry)?;
        }
        let file = self.open_file(&entry)?;
        Ok(self.new_reader(entry.id, entry.size, file, decrypt))
    }

    pub(super) fn new_reader(
        self: &Arc<Self>,
        id: CheckpointId,
        size: u64,
        file: Arc<dyn File>,
        decrypt: Option<Decrypt>,
    ) -> Reader {
        self.state.lock().readers.push(id);
        Reader {
            owner: Arc::clone(self),
            id,
            size,
            file,
            capture: None,
            decrypt,
        }
    }
}

/// A snapshot that ends with its reader. It copies only pieces that change before they are released.
/// It uses no reflinks, because they would make the device's own writes need space.
#[derive(Debug)]
pub struct Temporary(Reader);

impl Temporary {
    /// Creates the scratch file and starts tracking. Blocks.
    ///
    /// # Errors
    /// The device is not usable; I/O errors.
    pub fn begin(owner: &Arc<Snapshots>) -> Result<Self, Error> {
        let id = CheckpointId::random();
        let create = || -> Result<_, Error> {
            let image = owner.image()?;
            owner.audit_device()?;
            if owner.tracker().is_none() || !owner.state.lock().catalogue.tracking {
                owner.update(|catalogue| {
                    owner.start_tracking(catalogue, &image);
                    Ok(())
                })?;
            }
            let (name, size) = (format!("{id}{PARTIAL}"), image.disk.geometry().bytes());
            let capture = Capture::create(
                &owner.folder,
                &name,
                &image.file,
                size,
                SnapshotMethod::Copy,
            );
            owner.folder.remove(&name)?;
            Ok(capture?)
        };
        let context = format!(
            "cannot create a temporary snapshot of device {}",
            owner.device
        );
        let capture = create().map_err(|error| error.context(context))?;
        Ok(Self(Reader {
            owner: Arc::clone(owner),
            id,
            size: capture.size,
            file: Arc::clone(&capture.file),
            capture: Some(capture),
            decrypt: None,
        }))
    }

    /// Fixes the contents. The unit must be quiesced and have its [layers](Snapshots::layers). No I/O.
    pub fn cut(&self) {
        if let Some(capture) = &self.0.capture {
            self.0.owner.cut(self.0.id, capture);
        }
    }

    /// Call it after the cut. No I/O.
    pub fn into_reader(mut self, decrypt: Option<Decrypt>) -> Reader {
        self.0.decrypt = decrypt;
        self.0
    }
}

impl Reader {
    /// Size in bytes.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// The checkpoint of the snapshot's cut.
    pub const fn checkpoint(&self) -> CheckpointId {
        self.id
    }

    /// The snapshot file, or the scratch file of a temporary snapshot.
    pub fn file(&self) -> &dyn File {
        self.file.as_ref()
    }

    /// Fills the buffer, at any alignment.
    ///
    /// # Errors
    /// The range is outside the snapshot or released, the snapshot has failed, or an I/O error.
    pub fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let end = offset.saturating_add(buffer.len() as u64);
        if end > self.size {
            return Err(io::Error::other("the range is outside the snapshot"));
        }
        let aligned = offset - offset % SECTOR..end.next_multiple_of(SECTOR);
        if aligned != (offset..end) {
            let mut sectors = vec![0; length(&aligned)];
            self.read_at(aligned.start, &mut sectors)?;
            buffer.copy_from_slice(&sectors[length(&(aligned.start..offset))..][..buffer.len()]);
            return Ok(());
        }
        if let Some(capture) = &self.capture {
            for piece in split(aligned, PIECE_BYTES) {
                let part = &mut buffer[length(&(offset..piece.start))..][..length(&piece)];
                capture.inspect(piece.start, |file| file.read_at(part, piece.start))?;
            }
        } else {
            self.file.read_at(buffer, offset)?;
        }
        if let Some(decrypt) = &self.decrypt {
            decrypt(offset, buffer);
        }
        Ok(())
    }

    /// `false` if the range is a hole, which reads as zeros.
    ///
    /// # Errors
    /// As [`Reader::read_at`].
    pub fn has_data(&self, range: Range<u64>) -> io::Result<bool> {
        let range = range.start..range.end.min(self.size);
        let Some(capture) = &self.capture else {
            return Ok(next_data(self.file(), &range)? < range.end);
        };
        for piece in split(range, PIECE_BYTES) {
            if capture.has_data(&piece)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The first `max` parts of the range that may hold data. For a temporary snapshot they are pieces.
    ///
    /// # Errors
    /// As [`Reader::read_at`].
    pub fn allocated(&self, range: Range<u64>, max: usize) -> io::Result<Vec<Range<u64>>> {
        let mut rest = range.start..range.end.min(self.size);
        if self.capture.is_some() {
            let with_data = |piece: Range<u64>| {
                let found = self.has_data(piece.clone());
                found.map(|found| found.then_some(piece)).transpose()
            };
            return split(rest, PIECE_BYTES)
                .filter_map(with_data)
                .take(max)
                .collect();
        }
        let mut parts = Vec::new();
        while parts.len() < max {
            let start = next_data(self.file(), &rest)?;
            if start == rest.end {
                break;
            }
            rest.start = self.file.seek_hole(start)?.clamp(start + 1, rest.end);
            parts.push(start..rest.start);
        }
        Ok(parts)
    }

    /// Tells a temporary snapshot that the whole pieces in the range will not be read again.
    pub fn release(&self, range: Range<u64>) {
        if let Some(capture) = &self.capture {
            capture.release(&range);
        }
    }

    /// Durably copies the stored bytes to a sparse file of the same size, by reflink if possible.
    ///
    /// # Errors
    /// The snapshot is temporary; cancellation; I/O errors.
    pub fn copy_to(&self, clone: &dyn File, progress: Progress<'_>) -> Result<(), Error> {
        if self.capture.is_some() {
            return Err(ErrorKind::Invalid.because("a temporary snapshot cannot be cloned"));
        }
        let (mut method, mut done) = (SnapshotMethod::Reflink, 0);
        loop {
            transfer::proceed(progress(done, self.size))?;
            let data = next_data(self.file(), &(done..self.size))?;
            if data == self.size {
                return Ok(clone.sync()?);
            }
            let reflinks = method == SnapshotMethod::Reflink;
            let start = data - data % PIECE_BYTES;
            let end = self
                .size
                .min(start + if reflinks { CLONE_STEP } else { PIECE_BYTES });
            match transfer::fill(method, self.file(), clone, start..end) {
                Ok(()) => done = end,
                Err(_) if reflinks && done == 0 => method = SnapshotMethod::Copy,
                Err(error) => return Err(error.into()),
            }
        }
    }
}
