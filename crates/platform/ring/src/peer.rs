//! Reads the groups of the process at the other end of a Unix socket.

#![expect(unsafe_code, reason = "no safe wrapper has SO_PEERGROUPS")]

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};

/// The supplementary groups that the peer had when it connected. Linux allows at most 65,536.
///
/// # Errors
/// `socket` is not a connected Unix socket.
pub fn peer_groups(socket: BorrowedFd<'_>) -> io::Result<Vec<u32>> {
    // The first call fails with the required size, unless the peer has no groups.
    let mut bytes: libc::socklen_t = 0;
    let mut read = || {
        let mut groups = vec![0_u32; (bytes as usize).div_ceil(size_of::<u32>())];
        // SAFETY: the descriptor is open, and the kernel writes at most `bytes` bytes, for which `groups` has room.
        let result = unsafe {
            libc::getsockopt(
                socket.as_raw_fd(),
                libc::SOL_SOCKET,
                libc::SO_PEERGROUPS,
                groups.as_mut_ptr().cast(),
                &raw mut bytes,
            )
        };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
        groups.truncate(bytes as usize / size_of::<u32>());
        Ok(groups)
    };
    read().or_else(|_| read())
}
