//! Changes how `iscsi-test-cu` waits for the target. Its pauses take a tenth of the time, and it waits for the end of
//! a connection that it closes.

use std::ffi::{CStr, c_char, c_int, c_uint, c_void};
use std::io;
use std::mem::{ManuallyDrop, transmute};
use std::net::{Shutdown, TcpStream};
use std::os::fd::FromRawFd;
use std::time::Duration;

/// Waits a tenth of a second for each second.
#[unsafe(no_mangle)]
pub extern "C" fn sleep(seconds: c_uint) -> c_uint {
    std::thread::sleep(Duration::from_millis(100) * seconds);
    0
}

unsafe extern "C" {
    fn dlsym(handle: *mut c_void, name: *const c_char) -> *mut c_void;
}

/// Ends a session only when the target has closed the connection too.
///
/// `PreventAllow.ITNexusLoss` disconnects, and at once expects a new session to see the effect. TCP does not order two
/// connections, so on a busy machine the new session could overtake the end of the old one.
///
/// # Safety
/// `context` is a libiscsi context, or null.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn iscsi_destroy_context(context: *mut c_void) -> c_int {
    type Function = unsafe extern "C" fn(*mut c_void) -> c_int;
    const RTLD_NEXT: *mut c_void = -1_isize as *mut c_void;
    // SAFETY: libiscsi defines both functions with this signature, and the socket stays its own.
    unsafe {
        let next = |name: &CStr| transmute::<*mut c_void, Function>(dlsym(RTLD_NEXT, name.as_ptr()));
        if !context.is_null()
            && let descriptor @ 0.. = next(c"iscsi_get_fd")(context)
        {
            wait_for_close(&ManuallyDrop::new(TcpStream::from_raw_fd(descriptor))).ok();
        }
        next(c"iscsi_destroy_context")(context)
    }
}

fn wait_for_close(mut socket: &TcpStream) -> io::Result<u64> {
    socket.shutdown(Shutdown::Write)?;
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    io::copy(&mut socket, &mut io::sink())
}
