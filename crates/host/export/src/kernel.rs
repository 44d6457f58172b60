//! The only unsafe code of this crate: the loop driver's ioctls, whose structures are repeated here
//! (the numbers are those of `linux/loop.h`), the promise that a descriptor stays what it is while
//! the runtime waits for it, and what the ublk driver shares with us ([`ublk`]).

#![expect(
    unsafe_code,
    reason = "an ioctl is a call whose argument only the kernel can check; there is no safe wrapper for loop devices; waiting for a descriptor wants a promise; io_uring and shared memory are raw pointers"
)]

pub(crate) mod ublk;

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use rustix::io::{Errno, Result};
use rustix::ioctl::{Getter, Ioctl, IoctlOutput, NoArg, Opcode, Setter, ioctl};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const SET_CAPACITY: Opcode = 0x4C07;
const CLR_FD: Opcode = 0x4C01;
const GET_STATUS64: Opcode = 0x4C05;
const CONFIGURE: Opcode = 0x4C0A;
const CTL_GET_FREE: Opcode = 0x4C82;

/// Refuses writes.
pub(crate) const READ_ONLY: u32 = 1;
/// Detaches at the last close.
pub(crate) const AUTOCLEAR: u32 = 4;
/// Looks for partitions.
pub(crate) const PARTSCAN: u32 = 8;
/// Goes around the file's page cache.
pub(crate) const DIRECT_IO: u32 = 16;

/// `struct loop_info64`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct Info {
    pub(crate) device: u64,
    pub(crate) inode: u64,
    pub(crate) rdevice: u64,
    pub(crate) offset: u64,
    pub(crate) sizelimit: u64,
    pub(crate) number: u32,
    encrypt_type: u32,
    encrypt_key_size: u32,
    pub(crate) flags: u32,
    pub(crate) file_name: [u8; 64],
    crypt_name: [u8; 64],
    encrypt_key: [u8; 32],
    init: [u64; 2],
}

/// `struct loop_config`.
#[repr(C)]
struct Config {
    fd: u32,
    block_size: u32,
    info: Info,
    reserved: [u64; 8],
}

// The layouts that the kernel expects.
const _: () = assert!(size_of::<Info>() == 232 && size_of::<Config>() == 304);

/// The number of a device that is free now; somebody else may take it before we do.
pub(crate) fn free_device(control: BorrowedFd<'_>) -> Result<u32> {
    // SAFETY: LOOP_CTL_GET_FREE takes no argument; `GetFree` passes none and reads only the
    // returned number.
    let number = unsafe { ioctl(control, GetFree)? };
    u32::try_from(number).map_err(|_| Errno::INVAL)
}

/// Binds a file to a device.
pub(crate) fn configure(
    device: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    block_size: u32,
    flags: u32,
    name: &[u8],
) -> Result<()> {
    let mut info = Info {
        device: 0,
        inode: 0,
        rdevice: 0,
        offset: 0,
        sizelimit: 0,
        number: 0,
        encrypt_type: 0,
        encrypt_key_size: 0,
        flags,
        file_name: [0; 64],
        crypt_name: [0; 64],
        encrypt_key: [0; 32],
        init: [0; 2],
    };
    // The last byte stays zero: the kernel's text ends there.
    for (to, from) in info.file_name[..63].iter_mut().zip(name) {
        *to = *from;
    }
    let config = Config {
        fd: file.as_fd().as_raw_fd().cast_unsigned(),
        block_size,
        info,
        reserved: [0; 8],
    };
    // SAFETY: LOOP_CONFIGURE reads one `struct loop_config`, which `Config` is (its size is checked
    // above), writes nothing back, and takes a reference of its own on the file.
    unsafe { ioctl(device, Setter::<CONFIGURE, Config>::new(config)) }
}

/// What a device is bound to; ENXIO when to nothing.
pub(crate) fn status(device: BorrowedFd<'_>) -> Result<Info> {
    // SAFETY: LOOP_GET_STATUS64 writes one whole `struct loop_info64`, which `Info` is; every bit
    // pattern of its fields is valid.
    unsafe { ioctl(device, Getter::<GET_STATUS64, Info>::new()) }
}

/// Unbinds a device; while somebody has it open, at the last close.
pub(crate) fn clear(device: BorrowedFd<'_>) -> Result<()> {
    // SAFETY: LOOP_CLR_FD takes no argument.
    unsafe { ioctl(device, NoArg::<CLR_FD>::new()) }
}

/// Takes the file's size anew.
pub(crate) fn set_capacity(device: BorrowedFd<'_>) -> Result<()> {
    // SAFETY: LOOP_SET_CAPACITY takes no argument.
    unsafe { ioctl(device, NoArg::<SET_CAPACITY>::new()) }
}

struct GetFree;

// SAFETY: the call takes no argument and writes to no memory of ours; the result is the number that
// it returns.
unsafe impl Ioctl for GetFree {
    type Output = IoctlOutput;

    const IS_MUTATING: bool = false;

    fn opcode(&self) -> Opcode {
        CTL_GET_FREE
    }

    fn as_ptr(&mut self) -> *mut std::ffi::c_void {
        std::ptr::null_mut()
    }

    unsafe fn output_from_ptr(
        out: IoctlOutput,
        _argument: *mut std::ffi::c_void,
    ) -> Result<Self::Output> {
        Ok(out)
    }
}

/// What is waited for: a message, and the end of the connection, which the kernel shows as an error.
pub(crate) const INTEREST: Interest = Interest::READABLE.add(Interest::ERROR);

/// Lets the runtime wait for a descriptor.
pub(crate) fn watched(device: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` is one open descriptor, always the same, until it is dropped; the
    // `AsyncFd` owns it and gives it to nobody.
    unsafe { AsyncFd::register_with_interest(device, INTEREST) }.map_err(io::Error::from)
}

/// Lets the kernel swap a mapping of a guest's memory, although this process locks all of its own.
pub(crate) fn unlock(region: &vm_memory::MmapRegion) -> io::Result<()> {
    // SAFETY: the range is one live mapping, and unlocking does not change its contents.
    Ok(unsafe { rustix::mm::munlock(region.as_ptr().cast(), region.size()) }?)
}
