//! Cluster and pool handles of librados.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::{ptr, slice};

use zeroize::Zeroizing;

use super::{
    Handle, Library, Outcome, c_string, check, close_in_background, copy_string, ignore_missing,
};
use crate::daemon::Daemon;
use crate::limits::{MAP_KEYS_MAX, MAP_PAGE_KEYS};

const CREATE_IDEMPOTENT: c_int = 0;
const COMPARE_EQUAL: u8 = 1;

/// `rados_t`
#[derive(Debug)]
pub(crate) struct Cluster {
    library: &'static Library,
    handle: Handle,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let (library, handle) = (self.library, self.handle);
        // SAFETY: all pools and images are closed, because each holds a reference to the cluster.
        close_in_background(move || unsafe { (library.rados_shutdown)(handle) });
    }
}

impl Cluster {
    pub(crate) fn new(library: &'static Library, user: &str) -> Outcome<Self> {
        let (user, mut handle) = (c_string(user)?, Handle::NULL);
        // SAFETY: the string outlives the call.
        check(unsafe { (library.rados_create)(&mut handle, user.as_ptr()) })?;
        Ok(Self { library, handle })
    }

    pub(crate) fn read_configuration(&self, path: &Path) -> Outcome<()> {
        let path = c_string(path.as_os_str().as_bytes())?;
        // SAFETY: the handle is open, and the string outlives the call.
        check(unsafe { (self.library.rados_conf_read_file)(self.handle, path.as_ptr()) })
    }

    pub(crate) fn set(&self, option: &str, value: &[u8]) -> Outcome<()> {
        let (option, value) = (c_string(option)?, Zeroizing::new([value, &[0]].concat()));
        // SAFETY: the handle is open, and both strings are terminated and outlive the call.
        check(unsafe {
            (self.library.rados_conf_set)(self.handle, option.as_ptr(), value.as_ptr().cast())
        })
    }

    pub(crate) fn get(&self, option: &str) -> Outcome<String> {
        let (option, mut value) = (c_string(option)?, [0_u8; 4096]);
        // SAFETY: the handle is open, and the buffer has the stated length.
        check(unsafe {
            (self.library.rados_conf_get)(
                self.handle,
                option.as_ptr(),
                value.as_mut_ptr().cast(),
                value.len(),
            )
        })?;
        Ok(String::from_utf8_lossy(&value)
            .trim_end_matches('\0')
            .to_owned())
    }

    pub(crate) fn connect(&self) -> Outcome<()> {
        // SAFETY: the handle is open.
        check(unsafe { (self.library.rados_connect)(self.handle) })
    }

    /// The address without a protocol prefix, which is how librbd reports lock owners.
    pub(crate) fn address(&self) -> Outcome<String> {
        let mut text = ptr::null_mut();
        // SAFETY: on success the call returns a string from `malloc`, which is freed once.
        let address = unsafe {
            check((self.library.rados_getaddrs)(self.handle, &mut text))?;
            let address = copy_string(text);
            libc::free(text.cast());
            address
        };
        Ok(address
            .trim_start_matches("v1:")
            .trim_start_matches("v2:")
            .to_owned())
    }

    pub(crate) fn blocklist(&self, address: &str, seconds: u32) -> Outcome<()> {
        let address = c_string(address)?;
        // SAFETY: the handle is open, and the string outlives the call, which only reads it.
        check(unsafe { (self.library.rados_blocklist_add)(self.handle, address.as_ptr(), seconds) })
    }

    /// Runs a monitor command and returns its output.
    pub(crate) fn command(&self, json: &str) -> Outcome<Vec<u8>> {
        self.send(&Daemon::Monitor, json, &[])?
            .map_err(|(errno, _)| errno)
    }

    /// Runs a command. The inner error has the daemon's explanation.
    pub(crate) fn send(
        &self,
        to: &Daemon,
        json: &str,
        input: &[u8],
    ) -> Outcome<Result<Vec<u8>, (i32, String)>> {
        let (json, library) = (c_string(json)?, self.library);
        let (mut output, mut output_len, mut text, mut text_len) = (ptr::null(), 0, ptr::null(), 0);
        macro_rules! call {
            ($function:ident $(, $group:expr)?) => {
                (library.$function)(
                    self.handle, $($group,)? &json.as_ptr(), 1, input.as_ptr().cast(), input.len(),
                    &raw mut output, &raw mut output_len, &raw mut text, &raw mut text_len,
                )
            };
        }
        // SAFETY: the strings and the input outlive the call. Each result is null or has the reported length, and is
        // copied before it is freed.
        unsafe {
            let status = match to {
                Daemon::Monitor => call!(rados_mon_command),

                Daemon::Primary(group) => {
                    let group = c_string(group.as_str())?;
                    call!(rados_pg_command, group.as_ptr())
                }
            };
            let [output, text] = [(output, output_len), (text, text_len)].map(|(buffer, len)| {
                let mut bytes = Vec::new();
                if !buffer.is_null() {
                    bytes.extend_from_slice(slice::from_raw_parts(buffer.cast::<u8>(), len));
                    (library.rados_buffer_free)(buffer);
                }
                bytes
            });
            Ok(check(status)
                .map(|()| output)
                .map_err(|errno| (errno, String::from_utf8_lossy(&text).into_owned())))
        }
    }

    pub(crate) fn wait_for_latest_map(&self) -> Outcome<()> {
        // SAFETY: the handle is open.
        check(unsafe { (self.library.rados_wait_for_latest_osdmap)(self.handle) })
    }

    /// Writes through the context fail when the pool is full. By default they would wait.
    pub(crate) fn open_pool(self: Arc<Self>, name: &str) -> Outcome<IoContext> {
        let (library, name, mut handle) = (self.library, c_string(name)?, Handle::NULL);
        // SAFETY: the string outlives the call, and the new handle is used only after success.
        unsafe {
            check((library.rados_ioctx_create)(
                self.handle,
                name.as_ptr(),
                &mut handle,
            ))?;
            (library.rados_set_pool_full_try)(handle);
        }
        Ok(IoContext {
            library,
            handle,
            _cluster: self,
        })
    }
}

/// `rados_ioctx_t`
#[derive(Debug)]
pub(crate) struct IoContext {
    pub(super) library: &'static Library,
    pub(super) handle: Handle,
    _cluster: Arc<Cluster>,
}

impl Drop for IoContext {
    fn drop(&mut self) {
        // SAFETY: all images are closed, because each holds a reference to the context.
        unsafe { (self.library.rados_ioctx_destroy)(self.handle) };
    }
}

fn pointers_and_lengths<'a>(items: impl Iterator<Item = &'a [u8]>) -> (Vec<*const u8>, Vec<usize>) {
    items.map(|item| (item.as_ptr(), item.len())).unzip()
}

impl IoContext {
    pub(super) fn has_object(&self, object: &str) -> Outcome<bool> {
        let object = c_string(object)?;
        // SAFETY: the handle is open, and the string outlives the call, which accepts null for its outputs.
        let status = unsafe {
            (self.library.rados_stat)(
                self.handle,
                object.as_ptr(),
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        ignore_missing(check(status).map(|()| true))
    }

    pub(crate) fn remove_object(&self, object: &str) -> Outcome<()> {
        let object = c_string(object)?;
        // SAFETY: the handle is open, and the string outlives the call.
        check(unsafe { (self.library.rados_remove)(self.handle, object.as_ptr()) })
    }

    pub(crate) fn read_map(&self, object: &str) -> Outcome<BTreeMap<String, Vec<u8>>> {
        let mut map = BTreeMap::new();
        while ignore_missing(self.read_map_page(object, MAP_PAGE_KEYS, &mut map))? {
            if map.len() >= MAP_KEYS_MAX {
                return Err(libc::EFBIG);
            }
        }
        Ok(map)
    }

    /// Adds the keys that follow the last key of `map`. Returns whether more keys follow.
    fn read_map_page(
        &self,
        object: &str,
        keys: u64,
        map: &mut BTreeMap<String, Vec<u8>>,
    ) -> Outcome<bool> {
        let (library, object) = (self.library, c_string(object)?);
        let after = c_string(map.keys().next_back().map_or("", String::as_str))?;
        let (mut entries, mut more, mut status) = (Handle::NULL, 0, 0);
        // SAFETY: the output variables outlive the operation. The iterator is read only after success, and
        // its keys and values are copied before it is freed.
        unsafe {
            let operation = (library.rados_create_read_op)();
            (library.rados_read_op_omap_get_vals2)(
                operation,
                after.as_ptr(),
                c"".as_ptr(),
                keys,
                &raw mut entries,
                &raw mut more,
                &raw mut status,
            );
            let outcome = check((library.rados_read_op_operate)(
                operation,
                self.handle,
                object.as_ptr(),
                0,
            ))
            .and_then(|()| check(status));
            let (mut key, mut value, mut len) = (ptr::null(), ptr::null(), 0);
            while outcome.is_ok()
                && (library.rados_omap_get_next2)(entries, &mut key, &mut value, &mut 0, &mut len)
                    == 0
                && !key.is_null()
            {
                let bytes = if len == 0 {
                    &[]
                } else {
                    slice::from_raw_parts(value, len)
                };
                map.insert(copy_string(key), bytes.to_vec());
            }
            (library.rados_release_read_op)(operation);
            (library.rados_omap_get_end)(entries);
            outcome.map(|()| more != 0)
        }
    }

    /// Fails with `ECANCELED` if a comparison fails.
    pub(crate) fn update_map(
        &self,
        object: &str,
        expect: &[(String, Vec<u8>)],
        set: &[(String, Vec<u8>)],
        remove: &[String],
    ) -> Outcome<()> {
        let (library, object) = (self.library, c_string(object)?);
        let (keys, key_lens) = pointers_and_lengths(set.iter().map(|(key, _)| key.as_bytes()));
        let (values, value_lens) = pointers_and_lengths(set.iter().map(|(_, value)| &value[..]));
        let (removed, removed_lens) = pointers_and_lengths(remove.iter().map(String::as_bytes));
        // SAFETY: every pointer comes with its length and outlives the operation, which is released once.
        unsafe {
            let operation = (library.rados_create_write_op)();
            (library.rados_write_op_create)(operation, CREATE_IDEMPOTENT, ptr::null());
            for (key, value) in expect {
                (library.rados_write_op_omap_cmp2)(
                    operation,
                    key.as_ptr(),
                    COMPARE_EQUAL,
                    value.as_ptr(),
                    key.len(),
                    value.len(),
                    ptr::null_mut(),
                );
            }
            (library.rados_write_op_omap_set2)(
                operation,
                keys.as_ptr(),
                values.as_ptr(),
                key_lens.as_ptr(),
                value_lens.as_ptr(),
                set.len(),
            );
            (library.rados_write_op_omap_rm_keys2)(
                operation,
                removed.as_ptr(),
                removed_lens.as_ptr(),
                remove.len(),
            );
            let status = (library.rados_write_op_operate)(
                operation,
                self.handle,
                object.as_ptr(),
                ptr::null_mut(),
                0,
            );
            (library.rados_release_write_op)(operation);
            check(status)
        }
    }
}
