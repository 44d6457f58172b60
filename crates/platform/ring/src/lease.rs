//! Detects the writers of a file with a kernel lease.

#![expect(unsafe_code, reason = "no safe wrapper has F_SETLEASE")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

/// From `asm-generic/fcntl.h`.
const F_SETSIG: libc::c_int = 10;
/// NFS, CIFS and SMB 2. They also refuse a lease when the server has not delegated the file.
const REMOTE: [i64; 3] = [0x6969, 0xFF53_4D42, 0xFE53_4D42];

/// Whether a process has `file` open for writing. `file` itself must be open only for reading.
///
/// # Errors
/// The file system has no local leases, or this process neither owns the file nor has `CAP_LEASE`.
pub fn has_writer(file: &File) -> io::Result<bool> {
    if REMOTE.contains(&rustix::fs::fstatfs(file)?.f_type) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let control = |command, argument: libc::c_int| {
        // SAFETY: the descriptor is open, and the commands below take an integer and access no memory.
        match unsafe { libc::fcntl(file.as_raw_fd(), command, argument) } {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(()),
        }
    };
    // A writer that arrives during the lease causes a signal. SIGIO would end the process; SIGURG is ignored.
    control(F_SETSIG, libc::SIGURG)?;
    match control(libc::F_SETLEASE, libc::F_RDLCK) {
        Ok(()) => control(libc::F_SETLEASE, libc::F_UNLCK).map(|()| false),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
        Err(error) => Err(error),
    }
}
