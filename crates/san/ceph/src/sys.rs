//! Safe wrappers of the C interface. Calls block without a limit and fail with an error number.
//!
//! Each wrapper owns its handle and keeps the parent handle open. Ceph's handles are thread-safe.

mod library;
mod rados;
mod rbd;

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::{ptr, thread};

pub(crate) use library::Library;
pub(crate) use rados::{Cluster, IoContext};
pub(crate) use rbd::{OpenImage, Transfer};

/// The error is a positive error number.
pub(crate) type Outcome<T> = Result<T, i32>;

/// An opaque pointer of librados or librbd.
#[derive(Clone, Copy, Debug)]
#[repr(transparent)]
struct Handle(*mut c_void);

// SAFETY: the libraries synchronize access to cluster, pool and image handles. No other handle is shared.
unsafe impl Send for Handle {}
// SAFETY: as for `Send`.
unsafe impl Sync for Handle {}

impl Handle {
    const NULL: Self = Self(ptr::null_mut());
}

pub(crate) fn ignore_missing<T: Default>(outcome: Outcome<T>) -> Outcome<T> {
    match outcome {
        Err(libc::ENOENT) => Ok(T::default()),
        other => other,
    }
}

const fn check(status: c_int) -> Outcome<()> {
    if status < 0 { Err(-status) } else { Ok(()) }
}

fn c_string(text: impl Into<Vec<u8>>) -> Outcome<CString> {
    CString::new(text).map_err(|_| libc::EINVAL)
}

/// # Safety
/// `text` must be null or point to a C string.
unsafe fn copy_string(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }
    // SAFETY: the caller guarantees a C string.
    unsafe { CStr::from_ptr(text) }
        .to_string_lossy()
        .into_owned()
}

/// Ends a process that may have used Ceph. A normal exit runs the static destructors of Ceph's libraries, which
/// can abort the process while their threads still run.
pub fn exit(code: u8) -> ! {
    let _ = io::stdout().flush();
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(code.into()) }
}

/// Closing waits for the cluster. If no thread can start, the handle and its parents are leaked.
fn close_in_background(close: impl FnOnce() + Send + 'static) {
    let close = ManuallyDrop::new(close);
    let builder = thread::Builder::new().name("ceph-close".to_owned());
    drop(builder.spawn(move || ManuallyDrop::into_inner(close)()));
}
