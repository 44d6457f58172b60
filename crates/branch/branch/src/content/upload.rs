//! Recognizes a file that is still being uploaded.
//!
//! Samba keeps its share modes in a private database, and a Windows client sets the final size before it sends the
//! data. A reader would get a file of the right length that ends in zeros.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use rustix::fs::{SeekFrom, fgetxattr, seek};
use rustix::io::Errno;

use crate::limits;

/// Fails with `EAGAIN` if `file` is open for writing, and either has holes or was recently written through Samba.
///
/// Call this after recording the file's state, so that an upload that starts later shows as a change.
pub(super) fn require_complete(file: &File, now: u64) -> io::Result<()> {
    match is_incomplete(file, now, ring::has_writer)? {
        true => Err(Errno::AGAIN.into()),
        false => Ok(()),
    }
}

fn is_incomplete(
    file: &File,
    now: u64,
    has_writer: fn(&File) -> io::Result<bool>,
) -> io::Result<bool> {
    let found = file.metadata()?;
    let changed = Duration::from_secs(found.ctime().try_into().unwrap_or(0));
    let is_from_samba = Duration::from_millis(now).abs_diff(changed) < limits::UPLOAD_PAUSE_MAX
        && fgetxattr(file, "user.DOSATTRIB", &mut [0_u8; 0]).is_ok();
    let last = found.len().checked_sub(1);
    let ends_in_hole =
        last.is_some_and(|last| seek(file, SeekFrom::Data(last)) == Err(Errno::NXIO));
    let has_holes = ends_in_hole || found.blocks().saturating_mul(512) < found.len();
    // A concurrent truncation also looks like a hole.
    let is_suspect = is_from_samba || has_holes && file.metadata()?.len() == found.len();
    Ok(is_suspect && has_writer(file).unwrap_or(is_from_samba && ends_in_hole))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use rustix::fs::{XattrFlags, fsetxattr};

    use super::*;

    #[test]
    fn without_leases_a_recent_padded_file_from_samba_is_incomplete() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        let now = file.metadata().unwrap().ctime().cast_unsigned() * 1000;
        let check = |now| is_incomplete(&file, now, |_| Err(Errno::ACCESS.into())).unwrap();
        assert!(!check(now));
        fsetxattr(&file, "user.DOSATTRIB", b"0x20", XattrFlags::empty()).unwrap();
        assert!(check(now));
        assert!(!check(now + 2000 * limits::UPLOAD_PAUSE_MAX.as_secs()));
        file.write_all_at(&vec![1; 1 << 20], 0).unwrap();
        assert!(!check(now));
    }
}
