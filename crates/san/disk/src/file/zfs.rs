//! Adjustments for image files on ZFS.

use std::os::fd::AsFd;
use std::time::Duration;

const MAGIC: i64 = 0x2fc1_2fc1;

/// Direct I/O on ZFS needs page alignment. `statx` reports the record size, which is only the most efficient one.
pub(super) const DIRECT_ALIGNMENT: u32 = 4096;

/// ZFS commits changes within 5 s by default. Until then, `SEEK_HOLE` and `SEEK_DATA` on the file force a sync of the pool.
const COMMIT_TIME: Duration = Duration::from_secs(10);

/// How much is reported as mapped at a time instead of seeking.
pub(super) const UNSEEN_BYTES: u64 = 1 << 30;

pub(crate) fn holds(file: impl AsFd) -> bool {
    #[expect(
        clippy::useless_conversion,
        reason = "the field's type differs by architecture"
    )]
    let is_zfs = |system: rustix::fs::StatFs| i64::from(system.f_type) == MAGIC;
    rustix::fs::fstatfs(file).is_ok_and(is_zfs)
}

/// Whether the file was changed so recently that looking for its holes would sync the pool.
pub(crate) fn is_uncommitted(file: impl AsFd) -> bool {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime).tv_sec;
    rustix::fs::fstat(file).is_ok_and(|stat| now.abs_diff(stat.st_mtime) < COMMIT_TIME.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_counts_as_uncommitted_after_a_change() {
        let file = tempfile::tempfile().unwrap();
        assert!(is_uncommitted(&file));
        let changed = file.metadata().unwrap().modified().unwrap();
        file.set_modified(changed - 2 * COMMIT_TIME).unwrap();
        assert!(!is_uncommitted(&file));
    }
}
