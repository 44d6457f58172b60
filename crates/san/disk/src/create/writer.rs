//! Creates a thin image with contents, such as a restored backup. The image gets its name only when it is complete.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags};

use super::{Pending, begin_file, begin_image, failed, fullness, remove_image};
use crate::beside::{Beside, BesideStore, document_at};
use crate::encrypted::Key;
use crate::encrypted::xts::{UNIT, Xts};
use crate::error::DeviceError;
use crate::file_id::FileId;
use crate::folder::{self, local_file::LocalFile};
use crate::{Backing, Provisioning};

/// Runs of zeros of this size stay unallocated.
const HOLE_BYTES: usize = 64 << 10;

/// The file is synced after this many bytes, so that its dirty pages do not delay other images.
const SYNC_BYTES: usize = 128 << 20;

/// Writes leave this much space, or 5 % of a small file system, to the other images.
const FREE_BYTES: u64 = 1 << 30;

/// Writes the contents of a new image. Unwritten ranges read as zeros.
#[derive(Debug)]
pub struct ImageWriter {
    file: File,
    size: u64,
    cipher: Option<Xts>,
    unsynced: usize,
}

impl ImageWriter {
    /// Writes whole 512-byte sectors that were not written before.
    ///
    /// # Errors
    /// The range is invalid, the file system is nearly full, or the write fails.
    pub fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        static ZEROS: [u8; HOLE_BYTES] = [0; HOLE_BYTES];
        let (length, unit) = (data.len() as u64, UNIT as u64);
        if offset.saturating_add(length) > self.size || !(offset | length).is_multiple_of(unit) {
            return Err(io::Error::other(
                "the data does not fit the image's size or sectors",
            ));
        }
        self.check_space(length)?;
        for (at, chunk) in (offset..).step_by(HOLE_BYTES).zip(data.chunks(HOLE_BYTES)) {
            match &self.cipher {
                _ if ZEROS.starts_with(chunk) => continue,
                None => self.file.write_all_at(chunk, at)?,
                Some(cipher) => {
                    let mut encrypted = chunk.to_vec();
                    cipher.encrypt(at / unit, &mut encrypted);
                    self.file.write_all_at(&encrypted, at)?;
                }
            }
            self.unsynced += chunk.len();
        }
        if self.unsynced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
            rustix::fs::fadvise(&self.file, 0, None, Advice::DontNeed).ok();
        }
        Ok(())
    }

    fn check_space(&self, length: u64) -> io::Result<()> {
        let system = rustix::fs::fstatvfs(&self.file)?;
        let [free, total] =
            [system.f_bavail, system.f_blocks].map(|blocks| blocks.saturating_mul(system.f_frsize));
        if total > 0 && free < length + FREE_BYTES.min(total / 20) {
            let reason = "not enough free space on the file system of the new image";
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        Ok(())
    }
}

/// Like [`create_image`](super::create_image), with the contents that `fill` writes. With a key, the contents are
/// encrypted and the sidecar file records that. Blocks.
///
/// # Errors
/// As `create_image`; [`DeviceError::Cancelled`] if `fill` returns false. Nothing is left behind.
pub fn write_image(
    path: &Path,
    size: u64,
    key: Option<&Key>,
    fill: impl FnOnce(&mut ImageWriter) -> bool,
) -> Result<FileId, DeviceError> {
    let pending = begin_image(path, size)?;
    let file = rustix::io::fcntl_dupfd_cloexec(&pending.file, 0)
        .map_err(failed(path, "opening the file"))?;
    let mut writer = ImageWriter {
        file: file.into(),
        size,
        cipher: key.map(Xts::new),
        unsynced: 0,
    };
    if !fill(&mut writer) {
        return Err(DeviceError::Cancelled { path: path.into() });
    }
    drop(writer);
    finish(pending, size, key)
}

/// Creates an image with a new identity, into which `copy` copies or reflinks the stored bytes of `source`. `key` is
/// the key of those bytes. Blocks.
///
/// # Errors
/// As [`create_image`](super::create_image), and the error of `copy`. Nothing is left behind.
pub fn clone_image<E: From<DeviceError>>(
    path: &Path,
    size: u64,
    source: &dyn folder::File,
    key: Option<&Key>,
    copy: impl FnOnce(&dyn folder::File) -> Result<(), E>,
) -> Result<FileId, E> {
    let pending = begin_image(path, size)?;
    copy(&prepare_copy(&pending, size, source)?)?;
    Ok(finish(pending, size, key)?)
}

/// Like [`clone_image`], for a missing image whose sidecar file remains. The image keeps its identity and key. Blocks.
///
/// # Errors
/// As [`clone_image`]. An existing file is never replaced.
pub fn recreate_image<E: From<DeviceError>>(
    path: &Path,
    size: u64,
    provisioning: Provisioning,
    source: &dyn folder::File,
    copy: impl FnOnce(&dyn folder::File) -> Result<(), E>,
) -> Result<FileId, E> {
    let sidecar = document_at(path);
    let pending = begin_file(path, size, &sidecar)?;
    copy(&prepare_copy(&pending, size, source)?)?;
    if provisioning == Provisioning::Preallocated {
        // The data is correct without this, and the device's status reports a thick image that is sparse.
        rustix::fs::fallocate(pending.file.as_fd(), FallocateFlags::KEEP_SIZE, 0, size).ok();
    }
    // The new file can get the inode of the old one, and changed-block tracking would then miss the change.
    let removed = folder::LocalFolder::beside(&sidecar).remove_tracking();
    removed.map_err(|source| DeviceError::Create {
        path: path.into(),
        step: "resetting changed-block tracking",
        source,
    })?;
    Ok(finish(pending, size, None)?)
}

/// Gives the new file the attributes that reflinks from `source` need.
fn prepare_copy(
    pending: &Pending<'_>,
    size: u64,
    source: &dyn folder::File,
) -> Result<LocalFile, DeviceError> {
    let path = pending.path;
    let file = rustix::io::fcntl_dupfd_cloexec(&pending.file, 0)
        .map_err(failed(path, "opening the file"))?;
    let file = LocalFile(file.into());
    let resize =
        |len| rustix::fs::ftruncate(&file.0, len).map_err(failed(path, "setting the size"));
    resize(0)?;
    file.match_attributes(source);
    resize(size)?;
    Ok(file)
}

fn finish(pending: Pending<'_>, size: u64, key: Option<&Key>) -> Result<FileId, DeviceError> {
    let path = pending.path;
    rustix::fs::fsync(&pending.file)
        .map_err(|errno| fullness(path, "syncing the file", size, errno))?;
    let image = pending.finish()?;
    if let Some(Err(error)) = key.map(|key| record_key(path, size, key)) {
        remove_image(path, image).ok();
        return Err(error);
    }
    Ok(image)
}

fn record_key(path: &Path, size: u64, key: &Key) -> Result<(), DeviceError> {
    let backing = Backing::Image {
        path: path.into(),
        size,
        provisioning: Provisioning::Thin,
        block_size: 512,
        read_only: false,
    };
    let mut sidecar = Beside::generate()?;
    sidecar.key_check = Some(key.check());
    // The sidecar file of an image depends on neither the device name nor the data directory.
    BesideStore::for_device(&backing, "", Path::new(""))?.save(&sidecar)
}
