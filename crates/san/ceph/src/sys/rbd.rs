//! Image handles of librbd.

use std::ffi::{CStr, c_int, c_void};
use std::ops::Range;
use std::ptr;
use std::sync::Arc;

use parking_lot::Mutex;
use ring::Buffer;

use super::{
    Handle, IoContext, Library, Outcome, c_string, check, close_in_background, copy_string,
};

const OPTION_FEATURES: c_int = 1;
const OPTION_CLONE_FORMAT: c_int = 12;
const FEATURE_EXCLUSIVE_LOCK: u64 = 1 << 2;
const FEATURE_OBJECT_MAP: u64 = 1 << 3;
/// Layering, exclusive-lock, object-map, fast-diff and deep-flatten.
const FEATURES: u64 = 0b11_1101;
const LOCK_EXCLUSIVE: c_int = 0;
const NAMESPACE_TRASH: c_int = 2;
const SNAPSHOT_SKIP_QUIESCE: u32 = 1;
const ZERO_THICK: c_int = 1;

type Progress = Mutex<(u64, u64)>;
type Extents = Mutex<Vec<Range<u64>>>;

impl IoContext {
    fn with_option(
        &self,
        option: c_int,
        value: u64,
        call: impl FnOnce(Handle) -> c_int,
    ) -> Outcome<()> {
        let mut options = Handle::NULL;
        // SAFETY: the options are used only between their creation and destruction.
        unsafe {
            (self.library.rbd_image_options_create)(&mut options);
            let outcome = check((self.library.rbd_image_options_set_uint64)(
                options, option, value,
            ))
            .and_then(|()| check(call(options)));
            (self.library.rbd_image_options_destroy)(options);
            outcome
        }
    }

    pub(crate) fn create_image(&self, name: &str, size: u64) -> Outcome<()> {
        let name = c_string(name)?;
        self.with_option(OPTION_FEATURES, FEATURES, |options| {
            // SAFETY: both handles are open, and the string outlives the call.
            unsafe { (self.library.rbd_create4)(self.handle, name.as_ptr(), size, options) }
        })
    }

    /// Clone format 2 needs no protected snapshot.
    pub(crate) fn clone_image(&self, parent: &str, snapshot: &str, name: &str) -> Outcome<()> {
        let (parent, snapshot, name) = (c_string(parent)?, c_string(snapshot)?, c_string(name)?);
        self.with_option(OPTION_CLONE_FORMAT, 2, |options| {
            // SAFETY: both handles are open, and the strings outlive the call.
            unsafe {
                (self.library.rbd_clone3)(
                    self.handle,
                    parent.as_ptr(),
                    snapshot.as_ptr(),
                    self.handle,
                    name.as_ptr(),
                    options,
                )
            }
        })
    }

    pub(crate) fn rename_image(&self, from: &str, to: &str) -> Outcome<()> {
        let (from, to) = (c_string(from)?, c_string(to)?);
        // SAFETY: the handle is open, and the strings outlive the call.
        check(unsafe { (self.library.rbd_rename)(self.handle, from.as_ptr(), to.as_ptr()) })
    }

    pub(crate) fn remove_image(&self, name: &str) -> Outcome<()> {
        let name = c_string(name)?;
        // SAFETY: the handle is open, and the string outlives the call.
        check(unsafe { (self.library.rbd_remove)(self.handle, name.as_ptr()) })
    }

    pub(crate) fn remove_from_trash(&self, id: &str) -> Outcome<()> {
        let id = c_string(id)?;
        // SAFETY: the handle is open, and the string outlives the call.
        check(unsafe { (self.library.rbd_trash_remove)(self.handle, id.as_ptr(), true) })
    }
}

/// `rbd_image_t`
#[derive(Debug)]
pub(crate) struct OpenImage {
    library: &'static Library,
    handle: Handle,
    pub(crate) context: Arc<IoContext>,
}

impl Drop for OpenImage {
    fn drop(&mut self) {
        let (library, handle, context) = (self.library, self.handle, Arc::clone(&self.context));
        close_in_background(move || {
            // SAFETY: no call or request is running, because each holds a reference to the image.
            unsafe { (library.rbd_close)(handle) };
            drop(context);
        });
    }
}

impl OpenImage {
    pub(crate) fn new(
        context: Arc<IoContext>,
        name: &str,
        snapshot: Option<&str>,
        read_only: bool,
    ) -> Outcome<Self> {
        let (library, mut handle) = (context.library, Handle::NULL);
        let (name, snapshot) = (c_string(name)?, snapshot.map(c_string).transpose()?);
        let snapshot = snapshot.as_deref().map_or(ptr::null(), CStr::as_ptr);
        let open = if read_only {
            library.rbd_open_read_only
        } else {
            library.rbd_open
        };
        // SAFETY: the context is open, and the strings outlive the call.
        check(unsafe { open(context.handle, name.as_ptr(), &mut handle, snapshot) })?;
        Ok(Self {
            library,
            handle,
            context,
        })
    }

    fn get<T: Default>(&self, getter: unsafe extern "C" fn(Handle, &mut T) -> c_int) -> Outcome<T> {
        let mut value = T::default();
        // SAFETY: the handle is open, and a getter only writes the value.
        check(unsafe { getter(self.handle, &mut value) })?;
        Ok(value)
    }

    /// Calls a function that fills an array, or fails with `ERANGE` and the required length. Returns an
    /// empty vector whose spare capacity holds the items, the status, and the length that the function set.
    fn list<T>(
        &self,
        fill: unsafe extern "C" fn(Handle, *mut T, &mut c_int) -> c_int,
    ) -> Outcome<(Vec<T>, c_int, c_int)> {
        let mut len: c_int = 128;
        loop {
            let mut items = Vec::with_capacity(len.unsigned_abs() as usize);
            // SAFETY: the handle is open, and the array has room for `len` items.
            let status = unsafe { fill(self.handle, items.as_mut_ptr(), &mut len) };
            if status != -libc::ERANGE || len.unsigned_abs() as usize <= items.capacity() {
                return check(status).map(|()| (items, status, len));
            }
        }
    }

    pub(crate) fn id(&self) -> Outcome<String> {
        let mut id = [0; 128];
        // SAFETY: the stated length leaves the final zero of the buffer in place.
        unsafe {
            check((self.library.rbd_get_id)(
                self.handle,
                id.as_mut_ptr(),
                id.len() - 1,
            ))?;
            Ok(copy_string(id.as_ptr()))
        }
    }

    pub(crate) fn size(&self) -> Outcome<u64> {
        self.get(self.library.rbd_get_size)
    }

    pub(crate) fn stripe_unit(&self) -> Outcome<u64> {
        self.get(self.library.rbd_get_stripe_unit)
    }

    pub(crate) fn is_lockable(&self) -> Outcome<bool> {
        Ok(self.get(self.library.rbd_get_features)? & FEATURE_EXCLUSIVE_LOCK != 0)
    }

    /// The effective librbd options, with the overrides of the pool and the image.
    pub(crate) fn options(&self) -> Outcome<Vec<(String, String)>> {
        let (mut items, _, len) = self.list(self.library.rbd_config_image_list)?;
        // SAFETY: librbd has initialized `len` items. Their strings are copied before they are freed.
        unsafe {
            items.set_len(len.unsigned_abs() as usize);
            let options = items
                .iter()
                .map(|item| (copy_string(item.name), copy_string(item.value)))
                .collect();
            (self.library.rbd_config_image_list_cleanup)(items.as_mut_ptr(), len);
            Ok(options)
        }
    }

    pub(crate) fn grow(&self, size: u64) -> Outcome<()> {
        // SAFETY: the handle is open, and the callback accepts a null argument.
        check(unsafe {
            (self.library.rbd_resize2)(self.handle, size, false, on_progress, ptr::null_mut())
        })
    }

    pub(crate) fn holds_lock(&self) -> Outcome<bool> {
        Ok(self.get(self.library.rbd_is_exclusive_lock_owner)? != 0)
    }

    pub(crate) fn lock(&self) -> Outcome<()> {
        // SAFETY: the handle is open.
        check(unsafe { (self.library.rbd_lock_acquire)(self.handle, LOCK_EXCLUSIVE) })
    }

    pub(crate) fn unlock(&self) -> Outcome<()> {
        // SAFETY: the handle is open.
        check(unsafe { (self.library.rbd_lock_release)(self.handle) })
    }

    pub(crate) fn lock_owner(&self) -> Outcome<Option<String>> {
        let (mut owner, mut count) = (ptr::null(), 1);
        // SAFETY: there is room for the one owner of an exclusive lock, which is copied before it is freed.
        unsafe {
            check((self.library.rbd_lock_get_owners)(
                self.handle,
                &mut 0,
                &mut owner,
                &mut count,
            ))?;
            let address = (count > 0).then(|| copy_string(owner));
            (self.library.rbd_lock_get_owners_cleanup)(&mut owner, count);
            Ok(address)
        }
    }

    pub(crate) fn break_lock(&self, owner: &str) -> Outcome<()> {
        let owner = c_string(owner)?;
        // SAFETY: the handle is open, and the string outlives the call.
        check(unsafe { (self.library.rbd_lock_break)(self.handle, LOCK_EXCLUSIVE, owner.as_ptr()) })
    }

    pub(crate) fn data_pool(&self) -> i64 {
        // SAFETY: the handle is open.
        unsafe { (self.library.rbd_get_data_pool_id)(self.handle) }
    }

    pub(crate) fn metadata(&self, key: &str) -> Outcome<String> {
        let (key, mut value) = (c_string(key)?, [0; 256]);
        let mut len = value.len() - 1;
        // SAFETY: the string outlives the call, and the stated length leaves the final zero of the buffer in place.
        unsafe {
            check((self.library.rbd_metadata_get)(
                self.handle,
                key.as_ptr(),
                value.as_mut_ptr(),
                &mut len,
            ))?;
            Ok(copy_string(value.as_ptr()))
        }
    }

    pub(crate) fn set_metadata(&self, key: &str, value: &str) -> Outcome<()> {
        let (key, value) = (c_string(key)?, c_string(value)?);
        // SAFETY: the handle is open, and the strings outlive the call.
        check(unsafe { (self.library.rbd_metadata_set)(self.handle, key.as_ptr(), value.as_ptr()) })
    }

    pub(crate) fn snapshots_without_map(&self, prefix: &str) -> Outcome<Vec<String>> {
        let (image, mut names) = (self.id()?, Vec::new());
        if self.get(self.library.rbd_get_features)? & FEATURE_OBJECT_MAP != 0 {
            for (id, name) in self.snapshots()? {
                if name.starts_with(prefix)
                    && !self
                        .context
                        .has_object(&format!("rbd_object_map.{image}.{id:016x}"))?
                {
                    names.push(name);
                }
            }
        }
        Ok(names)
    }

    /// The ID and name of each snapshot.
    pub(crate) fn snapshots(&self) -> Outcome<Vec<(u64, String)>> {
        let (mut items, count, _) = self.list(self.library.rbd_snap_list)?;
        // SAFETY: librbd has initialized `count` items and a terminator. The names are copied before they are freed.
        unsafe {
            items.set_len(count.unsigned_abs() as usize);
            let names = items
                .iter()
                .map(|item| (item.id, copy_string(item.name)))
                .collect();
            (self.library.rbd_snap_list_end)(items.as_mut_ptr());
            Ok(names)
        }
    }

    pub(crate) fn live_snapshots(&self) -> Outcome<Vec<String>> {
        let mut names = Vec::new();
        for (id, name) in self.snapshots()? {
            let mut kind = 0;
            // SAFETY: the handle is open, and the call only writes `kind`.
            let status =
                unsafe { (self.library.rbd_snap_get_namespace_type)(self.handle, id, &mut kind) };
            match check(status) {
                Ok(()) if kind != NAMESPACE_TRASH => names.push(name),
                outcome => super::ignore_missing(outcome)?,
            }
        }
        Ok(names)
    }

    pub(crate) fn create_snapshot(&self, name: &str) -> Outcome<()> {
        let name = c_string(name)?;
        // SAFETY: the string outlives the call, and the callback accepts a null argument.
        check(unsafe {
            (self.library.rbd_snap_create2)(
                self.handle,
                name.as_ptr(),
                SNAPSHOT_SKIP_QUIESCE,
                on_progress,
                ptr::null_mut(),
            )
        })
    }

    pub(crate) fn remove_snapshot(&self, name: &str) -> Outcome<()> {
        let name = c_string(name)?;
        // SAFETY: the handle is open, and the string outlives the call.
        check(unsafe { (self.library.rbd_snap_remove)(self.handle, name.as_ptr()) })
    }

    pub(crate) fn roll_back(&self, name: &str, progress: &Progress) -> Outcome<()> {
        let (name, argument) = (c_string(name)?, ptr::from_ref(progress).cast_mut().cast());
        // SAFETY: the string and the callback's argument outlive the call.
        check(unsafe {
            (self.library.rbd_snap_rollback_with_progress)(
                self.handle,
                name.as_ptr(),
                on_progress,
                argument,
            )
        })
    }

    /// Written and discarded extents in any order. `inherited` includes those of a clone's parent.
    pub(crate) fn diff(
        &self,
        since: Option<&str>,
        range: Range<u64>,
        whole_objects: bool,
        inherited: bool,
    ) -> Outcome<Vec<Range<u64>>> {
        let (since, extents) = (since.map(c_string).transpose()?, Extents::default());
        // SAFETY: the string and the callback's argument outlive the call.
        check(unsafe {
            (self.library.rbd_diff_iterate2)(
                self.handle,
                since.as_deref().map_or(ptr::null(), CStr::as_ptr),
                range.start,
                range.end.saturating_sub(range.start),
                inherited.into(),
                whole_objects.into(),
                on_extent,
                ptr::from_ref(&extents).cast_mut().cast(),
            )
        })?;
        Ok(extents.into_inner())
    }

    /// Submits I/O without blocking. After `Ok`, a thread of librbd calls `done` once.
    pub(crate) fn submit<F: FnOnce(Outcome<Buffer>) + Send + 'static>(
        self: &Arc<Self>,
        transfer: Transfer,
        offset: u64,
        len: usize,
        mut buffer: Buffer,
        done: F,
    ) -> Outcome<()> {
        if len > buffer.len() && !matches!(transfer, Transfer::Zero { .. }) {
            return Err(libc::EINVAL);
        }
        let (library, data, mut completion) = (self.library, buffer.as_mut_ptr(), Handle::NULL);
        let request = Box::into_raw(Box::new(Request {
            image: Arc::clone(self),
            expected: if matches!(transfer, Transfer::Read) {
                len
            } else {
                0
            },
            buffer,
            done,
        }));
        // SAFETY: the request keeps the image open and owns the buffer, whose `len` bytes do not move.
        // The callback frees the request. If the submission fails, there is no callback and it is freed here.
        unsafe {
            let outcome = check((library.rbd_aio_create_completion)(
                request.cast(),
                on_completion::<F>,
                &mut completion,
            ))
            .and_then(|()| {
                let status = match transfer {
                    Transfer::Read => {
                        (library.rbd_aio_read)(self.handle, offset, len, data, completion)
                    }
                    Transfer::Write => {
                        (library.rbd_aio_write)(self.handle, offset, len, data, completion)
                    }
                    // `rbd_aio_discard` would skip ranges that are smaller than its granularity.
                    Transfer::Zero { unmap } => {
                        let flags = if unmap { 0 } else { ZERO_THICK };
                        (library.rbd_aio_write_zeroes)(
                            self.handle,
                            offset,
                            len,
                            completion,
                            flags,
                            0,
                        )
                    }
                };
                check(status).inspect_err(|_| (library.rbd_aio_release)(completion))
            });
            outcome.inspect_err(|_| drop(Box::from_raw(request)))
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Transfer {
    Read,
    Write,
    Zero { unmap: bool },
}

struct Request<F> {
    image: Arc<OpenImage>,
    /// The least result that is a success. A read is short if another client has shrunk the image.
    expected: usize,
    buffer: Buffer,
    done: F,
}

unsafe extern "C" fn on_completion<F: FnOnce(Outcome<Buffer>)>(
    completion: Handle,
    request: *mut c_void,
) {
    // SAFETY: `submit` passed a boxed `Request<F>`. librbd calls back once, and allows the release here.
    let (request, result) = unsafe {
        let request = *Box::from_raw(request.cast::<Request<F>>());
        let result = (request.image.library.rbd_aio_get_return_value)(completion);
        (request.image.library.rbd_aio_release)(completion);
        (request, result)
    };
    (request.done)(match usize::try_from(result) {
        Ok(len) if len >= request.expected => Ok(request.buffer),
        Ok(_) => Err(libc::EINVAL),
        Err(_) => Err(i32::try_from(-result).unwrap_or(libc::EIO)),
    });
}

unsafe extern "C" fn on_progress(done: u64, total: u64, progress: *mut c_void) -> c_int {
    // SAFETY: the argument is null, or a `Progress` that outlives the operation.
    if let Some(progress) = unsafe { progress.cast::<Progress>().as_ref() } {
        *progress.lock() = (done, total);
    }
    0
}

unsafe extern "C" fn on_extent(
    offset: u64,
    len: usize,
    _exists: c_int,
    extents: *mut c_void,
) -> c_int {
    // SAFETY: `diff` passed `Extents` that outlive the operation.
    let extents = unsafe { &*extents.cast::<Extents>() };
    extents
        .lock()
        .push(offset..offset.saturating_add(len as u64));
    0
}
