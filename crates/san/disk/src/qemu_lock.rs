//! QEMU's image locks, so that a virtual machine or `qemu-img` never writes an image that is served.
//!
//! QEMU takes a shared open file description lock on byte 100 + N for each permission N that it uses, and on
//! byte 200 + N for each that it denies to others. Then it tests whether another process has locked the
//! opposite bytes. Like `flock`, these locks end when the last descriptor of the open file is closed.

use std::os::fd::OwnedFd;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

const USED: i64 = 100;
const DENIED: i64 = 200;

/// `f_type` of CIFS and SMB2 mounts.
const SMB: [u32; 2] = [0xff53_4d42, 0xfe53_4d42];

const READ: i64 = 0;
const WRITE: i64 = 1;
const RESIZE: i64 = 3;

/// Takes the locks, and returns `false` if another process has a conflicting one.
///
/// Errors of the file system count as no conflict: QEMU cannot lock there either.
pub(crate) fn take(file: &OwnedFd, read_only: bool) -> bool {
    // Byte-range locks of SMB are mandatory, and would block this process's own writes to the first sector.
    let is_smb = |about: rustix::fs::StatFs| {
        u32::try_from(about.f_type).is_ok_and(|kind| SMB.contains(&kind))
    };
    if rustix::fs::fstatfs(file).is_ok_and(is_smb) {
        return true;
    }
    let used: &[i64] = match read_only {
        true => &[READ],
        false => &[READ, WRITE, RESIZE],
    };
    let used = used.iter().map(|it| (USED + it, DENIED + it));
    let denied = [WRITE, RESIZE].map(|it| (DENIED + it, USED + it));
    used.chain(denied).all(|(own, opposite)| {
        let _ = fcntl(file, FcntlArg::F_OFD_SETLK(&byte(libc::F_RDLCK, own)));
        let mut other = byte(libc::F_WRLCK, opposite);
        let tested = fcntl(file, FcntlArg::F_OFD_GETLK(&mut other));
        tested.is_err() || i32::from(other.l_type) == libc::F_UNLCK
    })
}

/// Whether a device or a QEMU has the file open. On NFS, that includes other hosts. Takes no lock.
#[must_use]
pub fn is_in_use(file: &std::fs::File) -> bool {
    let mut other = byte(libc::F_WRLCK, USED + READ);
    let tested = fcntl(file, FcntlArg::F_OFD_GETLK(&mut other));
    tested.is_ok() && i32::from(other.l_type) != libc::F_UNLCK
}

#[expect(clippy::cast_possible_truncation, reason = "small constants of libc")]
const fn byte(kind: i32, offset: i64) -> libc::flock {
    libc::flock {
        l_type: kind as i16,
        l_whence: libc::SEEK_SET as i16,
        l_start: offset,
        l_len: 1,
        l_pid: 0,
    }
}
