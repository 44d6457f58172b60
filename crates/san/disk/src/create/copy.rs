//! Copies an image file that nothing writes to.

use std::io;
use std::path::Path;

use rustix::fs::{Mode, OFlags};

use super::writer::{ImageWriter, clone_image, write_image};
use crate::folder::local_file::LocalFile;
use crate::folder::{File, Folder, LocalFolder};
use crate::{DeviceError, FileId};

const CHUNK_BYTES: usize = 1 << 20;

/// Creates a thin image of `size` bytes with the contents of `from`: a reflink if possible, otherwise a sparse copy.
/// `progress` receives the bytes done, and cancels by returning false. Blocks.
///
/// # Errors
/// As [`create_image`](super::create_image). Nothing is left behind.
pub fn copy_image(
    from: &Path,
    to: &Path,
    size: u64,
    progress: &dyn Fn(u64) -> bool,
) -> Result<FileId, DeviceError> {
    let failed = |source| DeviceError::Create {
        path: to.into(),
        step: "copying the source image",
        source,
    };
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let source = LocalFile(
        rustix::fs::open(from, flags, Mode::empty())
            .map_err(super::opening(from))?
            .into(),
    );
    let length = source.size().map_err(failed)?;
    if LocalFolder::beside(to).can_reflink(&source) {
        // An unaligned end can be cloned only to the end of a file.
        let reflink = |image: &dyn File| {
            image.set_len(0)?;
            image.clone_range(&source, 0, length)?;
            image.set_len(size)
        };
        return clone_image(to, size, &source, None, |image| {
            reflink(image).map_err(failed)
        });
    }
    let mut copied = Ok(false);
    let image = write_image(to, size, None, |writer| {
        copied = copy_data(&source, length.min(size), writer, progress);
        matches!(copied, Ok(true))
    });
    copied.map_err(failed).and(image)
}

/// Returns false if the copy was canceled.
fn copy_data(
    source: &LocalFile,
    length: u64,
    writer: &mut ImageWriter,
    progress: &dyn Fn(u64) -> bool,
) -> io::Result<bool> {
    let (mut buffer, mut done) = (vec![0; CHUNK_BYTES], 0);
    while let Some(data) = source.seek_data(done)?.filter(|data| *data < length) {
        let start = data - data % CHUNK_BYTES as u64;
        if !progress(start) {
            return Ok(false);
        }
        let chunk =
            &mut buffer[..CHUNK_BYTES.min(usize::try_from(length - start).unwrap_or(usize::MAX))];
        source.read_at(chunk, start)?;
        writer.write_at(start, chunk)?;
        done = start + chunk.len() as u64;
    }
    Ok(true)
}
