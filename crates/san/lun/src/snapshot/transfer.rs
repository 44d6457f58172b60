//! Moves a range from one file to the same range of another. All functions block.

use std::io;
use std::ops::Range;

use disk::folder::File;
use san_config::snapshot::SnapshotMethod;

use super::error::{Error, ErrorKind};

/// The unit in which data is saved before a change, in bytes.
pub const PIECE_BYTES: u64 = 1 << 20;
/// A multiple of every file system's block size. Reflinks and holes are aligned to it.
pub(super) const ALIGNMENT: usize = 64 << 10;
static ZEROS: [u8; ALIGNMENT] = [0; ALIGNMENT];

/// Receives the bytes done and the total. Returning `false` cancels the operation.
pub type Progress<'a> = &'a dyn Fn(u64, u64) -> bool;

pub(super) fn proceed(wanted: bool) -> Result<(), Error> {
    let cancelled = || ErrorKind::Cancelled.because("the operation was canceled");
    wanted.then_some(()).ok_or_else(cancelled)
}

/// Splits a range at the multiples of `unit`.
pub(super) fn split(range: Range<u64>, unit: u64) -> impl Iterator<Item = Range<u64>> {
    (range.start / unit..range.end.div_ceil(unit))
        .map(move |number| range.start.max(number * unit)..range.end.min((number + 1) * unit))
        .filter(|part| !part.is_empty())
}

pub(super) fn length(range: &Range<u64>) -> usize {
    usize::try_from(range.end - range.start).unwrap_or(usize::MAX)
}

/// The first offset in the range that may hold data, or the end of the range.
pub(super) fn next_data(file: &dyn File, range: &Range<u64>) -> io::Result<u64> {
    match file.seek_data(range.start)? {
        Some(offset) => Ok(offset.min(range.end)),
        None if file.size()? >= range.end => Ok(range.end),
        None => Err(io::Error::other("the file was truncated")),
    }
}

pub(super) fn read(file: &dyn File, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length(range)];
    file.read_at(&mut bytes, range.start)?;
    Ok(bytes)
}

/// Writes the parts of `bytes` that are not zeros.
pub(super) fn write_sparse(file: &dyn File, bytes: &[u8], mut offset: u64) -> io::Result<()> {
    for part in bytes.chunks(ALIGNMENT) {
        if part != &ZEROS[..part.len()] {
            file.write_at(part, offset)?;
        }
        offset += part.len() as u64;
    }
    Ok(())
}

/// Reflinks a range, and copies an unaligned end.
pub(super) fn reflink(from: &dyn File, to: &dyn File, range: &Range<u64>) -> io::Result<()> {
    let aligned = range.start.max(range.end - range.end % ALIGNMENT as u64);
    if aligned > range.start {
        to.clone_range(from, range.start, aligned - range.start)?;
    }
    if aligned < range.end {
        to.write_at(&read(from, &(aligned..range.end))?, aligned)?;
    }
    Ok(())
}

/// Fills a range of `to` that is a hole.
pub(super) fn fill(
    method: SnapshotMethod,
    from: &dyn File,
    to: &dyn File,
    range: Range<u64>,
) -> io::Result<()> {
    match method {
        SnapshotMethod::Reflink => reflink(from, to, &range),
        SnapshotMethod::Copy | SnapshotMethod::Rbd => split(range, PIECE_BYTES)
            .try_for_each(|piece| write_sparse(to, &read(from, &piece)?, piece.start)),
    }
}
