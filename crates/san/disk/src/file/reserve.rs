//! Space before promise: under write-back, an image's blocks are reserved before a write into them
//! is acknowledged, so that the page cache never holds data that the disk has no room for.
//!
//! One bit per [`RESERVE_GRANULE`] says "reserved since this device was opened". Reserving twice
//! is harmless; a granule that holds data already costs one call that changes nothing. A write
//! holds its granules shared from the reservation to the end of the write; what punches holes
//! or zeroes holds them alone and takes the bits back first. A granule that is not whole, because
//! the device ends in it, never gets its bit. The promise is as good as `fallocate` of the
//! file system: one that copies on write may need space again to overwrite.
//!
//! Write-through reserves too, so that a full disk fails one write and not the shared sync. It skips the reservation
//! where the write call itself accounts for the space, and an image then grows only by the blocks written.
//!
//! `fallocate` reserves nothing for blocks that are shared with a snapshot or clone, and a thick image has no table at
//! all. The guarantee then rests on XFS and btrfs, which reserve the space for the copy inside the write call: the write
//! fails, never a later sync. `tests/snapshots/test_space.py` checks this on the running kernel.

use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;
use ring::{AllocateMode, Io};

use super::errors::{translate, unsupported};
use super::transfer::widened;
use super::{Core, Generation};
use crate::gate::{Hold, RangeGuard};
use crate::limits::RESERVE_GRANULE;
use crate::request::DiskError;

/// File systems on which a cached write fails at once if there is no space: ext4, XFS, Btrfs, ZFS and tmpfs.
const ACCOUNTING_FILE_SYSTEMS: [i64; 5] =
    [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0x0102_1994];

/// Which granules are reserved.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    words: RwLock<Vec<AtomicU64>>,
    /// Write-through does not reserve: the file system does not need it or does not support it.
    write_back_only: AtomicBool,
}

impl Reserve {
    /// An empty table for an image file.
    pub(crate) fn of(file: impl AsFd) -> Self {
        #[expect(
            clippy::useless_conversion,
            reason = "the field's type differs by architecture"
        )]
        let kind = rustix::fs::fstatfs(file).map(|system| i64::from(system.f_type));
        let is_accounted = kind.is_ok_and(|kind| ACCOUNTING_FILE_SYSTEMS.contains(&kind));
        Self {
            words: RwLock::default(),
            write_back_only: AtomicBool::new(is_accounted),
        }
    }

    fn is_needed(&self, files: &Generation) -> bool {
        files.write_back() || (files.durable() && !self.write_back_only.load(Ordering::Relaxed))
    }

    /// Sizes the table if the mode uses it. If memory is short, every write repeats its reservation.
    pub(super) fn prepare(&self, files: &Generation, bytes: u64) {
        if self.is_needed(files) {
            self.cover(bytes);
        }
    }

    /// Makes room for the bits of a device of `bytes`; false when memory is short.
    pub(crate) fn cover(&self, bytes: u64) -> bool {
        let Ok(words) = usize::try_from(bytes.div_ceil(RESERVE_GRANULE).div_ceil(64)) else {
            return false;
        };
        let mut table = self.words.write();
        let more = words.saturating_sub(table.len());
        if table.try_reserve_exact(more).is_err() {
            return false;
        }
        let len = table.len().max(words);
        table.resize_with(len, || AtomicU64::new(0));
        true
    }

    /// First run of granules without a bit in `start..end`, at least one long: others set bits
    /// meanwhile, and the first one's is therefore looked at once only.
    fn missing(&self, start: u64, end: u64) -> Option<(u64, u64)> {
        let words = self.words.read();
        let unset = |granule: &u64| {
            let word = usize::try_from(*granule / 64)
                .ok()
                .and_then(|word| words.get(word));
            word.is_none_or(|word| word.load(Ordering::Acquire) & bit(*granule) == 0)
        };
        let first = (start..end).find(unset)?;
        let after = (first + 1..end)
            .find(|granule| !unset(granule))
            .unwrap_or(end);
        Some((first, after))
    }

    fn mark(&self, start: u64, end: u64, reserved: bool) {
        let words = self.words.read();
        for granule in start..end {
            let word = usize::try_from(granule / 64)
                .ok()
                .and_then(|word| words.get(word));
            let Some(word) = word else { continue };
            if reserved {
                word.fetch_or(bit(granule), Ordering::AcqRel);
            } else {
                word.fetch_and(!bit(granule), Ordering::AcqRel);
            }
        }
    }
}

const fn bit(granule: u64) -> u64 {
    1 << (granule % 64)
}

impl Core {
    /// Reserves what a write needs; the guard is held until the write has ended.
    pub(super) async fn reserve_for(
        &self,
        io: &Io,
        files: &Generation,
        offset: u64,
        len: u64,
    ) -> Result<Option<RangeGuard>, DiskError> {
        let Some(reserve) = self.reserve.as_ref().filter(|it| it.is_needed(files)) else {
            return Ok(None);
        };
        let (start, end) = widened(offset, len, RESERVE_GRANULE);
        let held = self.ranges.acquire(start, end, Hold::Shared).await;
        let (mut first, last) = (start / RESERVE_GRANULE, end / RESERVE_GRANULE);
        while let Some((from, to)) = reserve.missing(first, last) {
            let (at, until) = (
                from * RESERVE_GRANULE,
                (to * RESERVE_GRANULE).min(self.geometry().bytes()),
            );
            match io
                .allocate(self.file(), AllocateMode::Reserve, at, until - at)
                .await
            {
                // Not the one that the device ends in: growing adds to it.
                Ok(()) => reserve.mark(from, until / RESERVE_GRANULE, true),
                Err(error) if translate(&error, offset) == DiskError::NoSpace => {
                    // No room for whole granules: the blocks themselves may still fit.
                    io.allocate(self.file(), AllocateMode::Reserve, offset, len)
                        .await
                        .map_err(|error| translate(&error, offset))?;
                    break;
                }
                Err(error) if files.durable() && unsupported(&error) => {
                    reserve.write_back_only.store(true, Ordering::Relaxed);
                    break;
                }
                Err(error) => return Err(translate(&error, offset)),
            }
            first = to;
        }
        Ok(Some(held))
    }

    /// Takes reservations back before space is given back. The caller holds the granules alone.
    pub(super) fn unreserve(&self, offset: u64, len: u64) {
        if let Some(reserve) = &self.reserve {
            let (start, end) = widened(offset, len, RESERVE_GRANULE);
            reserve.mark(start / RESERVE_GRANULE, end / RESERVE_GRANULE, false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_missing_granules() {
        let reserve = Reserve::default();
        assert!(reserve.cover(RESERVE_GRANULE * 200));
        assert_eq!(reserve.missing(0, 200), Some((0, 200)));
        reserve.mark(3, 130, true);
        assert_eq!(reserve.missing(0, 200), Some((0, 3)));
        assert_eq!(reserve.missing(3, 200), Some((130, 200)));
        assert_eq!(reserve.missing(3, 130), None);
        reserve.mark(64, 65, false);
        assert_eq!(reserve.missing(3, 130), Some((64, 65)));
        assert!(reserve.cover(RESERVE_GRANULE * 400));
        assert_eq!(reserve.missing(65, 130), None);
    }

    /// Two writers reserve one granule: neither may ask the file system for nothing at all.
    #[test]
    fn a_run_is_never_empty() {
        let reserve = Reserve::default();
        assert!(reserve.cover(RESERVE_GRANULE));
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    reserve.mark(0, 1, true);
                    reserve.mark(0, 1, false);
                }
            });
            let seen = (0..1_000_000).filter_map(|_| reserve.missing(0, 1));
            let empty = seen.filter(|(from, to)| from >= to).count();
            done.store(true, Ordering::Relaxed);
            assert_eq!(empty, 0);
        });
    }
}
