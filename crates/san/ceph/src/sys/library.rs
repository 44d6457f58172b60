//! Loads librbd and, as its dependency, librados. The signatures follow `librbd.h` and `librados.h`.

use std::ffi::{c_char, c_int, c_void};
use std::sync::OnceLock;
use std::{fmt, mem};

use super::{Handle, copy_string};

type Text = *const c_char;
type Progress = unsafe extern "C" fn(u64, u64, *mut c_void) -> c_int;
type Extent = unsafe extern "C" fn(u64, usize, c_int, *mut c_void) -> c_int;
type Completed = unsafe extern "C" fn(Handle, *mut c_void);

/// `rbd_snap_info_t`
#[repr(C)]
pub(super) struct SnapshotInfo {
    pub(super) id: u64,
    size: u64,
    pub(super) name: Text,
}

/// `rbd_config_option_t`
#[repr(C)]
pub(super) struct ConfigOption {
    pub(super) name: Text,
    pub(super) value: Text,
    source: c_int,
}

macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        pub(crate) struct Library {
            $(pub(super) $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        impl Library {
            fn load() -> Result<Self, String> {
                // SAFETY: the names are C strings, each symbol has the declared signature, and the
                // library is never unloaded.
                unsafe {
                    let library = found(libc::dlopen(c"librbd.so.1".as_ptr(), libc::RTLD_NOW))?;
                    Ok(Self {
                        $($name: mem::transmute::<*mut c_void, unsafe extern "C" fn($($argument),*) $(-> $result)?>(
                            found(libc::dlsym(library, concat!(stringify!($name), "\0").as_ptr().cast()))?,
                        ),)*
                    })
                }
            }
        }
    };
}

functions! {
    rados_create(&mut Handle, Text) -> c_int;
    rados_conf_read_file(Handle, Text) -> c_int;
    rados_conf_set(Handle, Text, Text) -> c_int;
    rados_conf_get(Handle, Text, *mut c_char, usize) -> c_int;
    rados_connect(Handle) -> c_int;
    rados_shutdown(Handle);
    rados_getaddrs(Handle, &mut *mut c_char) -> c_int;
    rados_blocklist_add(Handle, Text, u32) -> c_int;
    rados_mon_command(Handle, &Text, usize, Text, usize, *mut Text, *mut usize, *mut Text, *mut usize) -> c_int;
    rados_pg_command(Handle, Text, &Text, usize, Text, usize, *mut Text, *mut usize, *mut Text, *mut usize) -> c_int;
    rados_wait_for_latest_osdmap(Handle) -> c_int;
    rados_ioctx_create(Handle, Text, &mut Handle) -> c_int;
    rados_ioctx_destroy(Handle);
    rados_set_pool_full_try(Handle);
    rados_buffer_free(Text);
    rados_stat(Handle, Text, *mut u64, *mut c_void) -> c_int;
    rados_remove(Handle, Text) -> c_int;
    rados_create_read_op() -> Handle;
    rados_read_op_omap_get_vals2(Handle, Text, Text, u64, *mut Handle, *mut u8, *mut c_int);
    rados_read_op_operate(Handle, Handle, Text, c_int) -> c_int;
    rados_release_read_op(Handle);
    rados_omap_get_next2(Handle, &mut Text, &mut *const u8, &mut usize, &mut usize) -> c_int;
    rados_omap_get_end(Handle);
    rados_create_write_op() -> Handle;
    rados_write_op_create(Handle, c_int, Text);
    rados_write_op_omap_cmp2(Handle, *const u8, u8, *const u8, usize, usize, *mut c_int);
    rados_write_op_omap_set2(Handle, *const *const u8, *const *const u8, *const usize, *const usize, usize);
    rados_write_op_omap_rm_keys2(Handle, *const *const u8, *const usize, usize);
    rados_write_op_operate(Handle, Handle, Text, *mut c_void, c_int) -> c_int;
    rados_release_write_op(Handle);

    rbd_version(&mut c_int, &mut c_int, &mut c_int);
    rbd_image_options_create(&mut Handle);
    rbd_image_options_set_uint64(Handle, c_int, u64) -> c_int;
    rbd_image_options_destroy(Handle);
    rbd_create4(Handle, Text, u64, Handle) -> c_int;
    rbd_clone3(Handle, Text, Text, Handle, Text, Handle) -> c_int;
    rbd_rename(Handle, Text, Text) -> c_int;
    rbd_remove(Handle, Text) -> c_int;
    rbd_trash_remove(Handle, Text, bool) -> c_int;
    rbd_open(Handle, Text, &mut Handle, Text) -> c_int;
    rbd_open_read_only(Handle, Text, &mut Handle, Text) -> c_int;
    rbd_close(Handle) -> c_int;
    rbd_get_id(Handle, *mut c_char, usize) -> c_int;
    rbd_get_data_pool_id(Handle) -> i64;
    rbd_metadata_get(Handle, Text, *mut c_char, &mut usize) -> c_int;
    rbd_metadata_set(Handle, Text, Text) -> c_int;
    rbd_get_size(Handle, &mut u64) -> c_int;
    rbd_get_stripe_unit(Handle, &mut u64) -> c_int;
    rbd_get_features(Handle, &mut u64) -> c_int;
    rbd_config_image_list(Handle, *mut ConfigOption, &mut c_int) -> c_int;
    rbd_config_image_list_cleanup(*mut ConfigOption, c_int);
    rbd_resize2(Handle, u64, bool, Progress, *mut c_void) -> c_int;
    rbd_is_exclusive_lock_owner(Handle, &mut c_int) -> c_int;
    rbd_lock_acquire(Handle, c_int) -> c_int;
    rbd_lock_release(Handle) -> c_int;
    rbd_lock_get_owners(Handle, &mut c_int, &mut Text, &mut usize) -> c_int;
    rbd_lock_get_owners_cleanup(&mut Text, usize);
    rbd_lock_break(Handle, c_int, Text) -> c_int;
    rbd_snap_list(Handle, *mut SnapshotInfo, &mut c_int) -> c_int;
    rbd_snap_list_end(*mut SnapshotInfo);
    rbd_snap_get_namespace_type(Handle, u64, &mut c_int) -> c_int;
    rbd_snap_create2(Handle, Text, u32, Progress, *mut c_void) -> c_int;
    rbd_snap_remove(Handle, Text) -> c_int;
    rbd_snap_rollback_with_progress(Handle, Text, Progress, *mut c_void) -> c_int;
    rbd_diff_iterate2(Handle, Text, u64, u64, u8, u8, Extent, *mut c_void) -> c_int;
    rbd_aio_create_completion(*mut c_void, Completed, &mut Handle) -> c_int;
    rbd_aio_read(Handle, u64, usize, *mut u8, Handle) -> c_int;
    rbd_aio_write(Handle, u64, usize, *const u8, Handle) -> c_int;
    rbd_aio_write_zeroes(Handle, u64, usize, Handle, c_int, c_int) -> c_int;
    rbd_aio_get_return_value(Handle) -> isize;
    rbd_aio_release(Handle);
}

fn found(pointer: *mut c_void) -> Result<*mut c_void, String> {
    if pointer.is_null() {
        // SAFETY: `dlerror` returns null or a C string of this thread.
        return Err(unsafe { copy_string(libc::dlerror()) });
    }
    Ok(pointer)
}

impl Library {
    /// A failure is not cached, so installing the library needs no restart.
    pub(crate) fn get() -> Result<&'static Self, String> {
        static LOADED: OnceLock<Library> = OnceLock::new();
        match LOADED.get() {
            Some(library) => Ok(library),
            None => Self::load().map(|library| LOADED.get_or_init(|| library)),
        }
    }

    pub(crate) fn version(&self) -> String {
        let (mut major, mut minor, mut patch) = (0, 0, 0);
        // SAFETY: the call only writes the three numbers.
        unsafe { (self.rbd_version)(&mut major, &mut minor, &mut patch) };
        format!("{major}.{minor}.{patch}")
    }
}

impl fmt::Debug for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "librbd {}", self.version())
    }
}
