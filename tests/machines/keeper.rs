//! What a guest of a cluster of guests does: registers a key, reserves the disk, and writes for as long as both are its own.
//!
//! `keeper DEVICE KEY` (hexadecimal digits) counts in the first 8 bytes of the disk (O_DIRECT, O_SYNC). Before each step
//! it asks the disk for the reservation, as a cluster's software does. What is not as it left it ends the counting and
//! is said on the console, with what becomes of a write then.

use std::ffi::c_void;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::thread::sleep;
use std::time::Duration;

const BLOCK: usize = 4096;
const O_DIRECT_AND_SYNC: i32 = 0o4010000 | 0o40000;
const SG_IO: u64 = 0x2285;
const TO_DEVICE: i32 = -2;
const FROM_DEVICE: i32 = -3;
const CHECK_CONDITION: u8 = 2;
const BUSY: u8 = 8;
const UNIT_ATTENTION: u8 = 6;
/// Write Exclusive - Registrants Only.
const KIND: u8 = 5;

/// `struct sg_io_hdr`
#[repr(C)]
struct Request {
    interface: i32,
    direction: i32,
    command_bytes: u8,
    sense_bytes: u8,
    pieces: u16,
    bytes: u32,
    data: *mut c_void,
    command: *const u8,
    sense: *mut u8,
    timeout: u32,
    flags: u32,
    id: i32,
    own: *mut c_void,
    status: u8,
    masked_status: u8,
    message_status: u8,
    sense_written: u8,
    host_status: u16,
    driver_status: u16,
    residual: i32,
    duration: u32,
    info: u32,
}

unsafe extern "C" {
    fn ioctl(file: i32, request: u64, ...) -> i32;
}

/// Sends a command, and repeats it after a unit attention or BUSY.
fn send(disk: &File, command: &[u8], direction: i32, data: &mut [u8]) -> Result<(), String> {
    for _ in 0..5 {
        let mut sense = [0_u8; 64];
        let mut request = Request {
            interface: i32::from(b'S'),
            direction,
            command_bytes: command.len() as u8,
            sense_bytes: sense.len() as u8,
            pieces: 0,
            bytes: data.len() as u32,
            data: data.as_mut_ptr().cast(),
            command: command.as_ptr(),
            sense: sense.as_mut_ptr(),
            timeout: 60_000,
            flags: 0,
            id: 0,
            own: std::ptr::null_mut(),
            status: 0,
            masked_status: 0,
            message_status: 0,
            sense_written: 0,
            host_status: 0,
            driver_status: 0,
            residual: 0,
            duration: 0,
            info: 0,
        };
        // SAFETY: the request is of the kernel's form, and all that it points to lives until the call returns.
        if unsafe { ioctl(disk.as_raw_fd(), SG_IO, &raw mut request) } != 0 {
            return Err(io::Error::last_os_error().to_string());
        }
        match (request.status, request.host_status) {
            (0, 0) => return Ok(()),
            (BUSY, _) => sleep(Duration::from_millis(100)),
            (CHECK_CONDITION, _) if sense[2] & 0xf == UNIT_ATTENTION => {}
            (status, host) => return Err(format!("status {status:#x}, host {host:#x}, sense {:02x?}", &sense[..18])),
        }
    }
    Err("it always has something else to tell".to_owned())
}

/// PERSISTENT RESERVE OUT
fn reserve(disk: &File, action: u8, own: u64, new: u64) -> Result<(), String> {
    let mut list = [0; 24];
    list[..8].copy_from_slice(&own.to_be_bytes());
    list[8..16].copy_from_slice(&new.to_be_bytes());
    // Over a loss of power, where it registers.
    list[20] = u8::from(action == 0);
    send(disk, &[0x5f, action, KIND, 0, 0, 0, 0, 0, 24, 0], TO_DEVICE, &mut list)
}

/// PERSISTENT RESERVE IN: whether the reservation is ours.
fn look(disk: &File, key: u64) -> Result<(), String> {
    let mut found = [0; 24];
    send(disk, &[0x5e, 1, 0, 0, 0, 0, 0, 0, 24, 0], FROM_DEVICE, &mut found)?;
    match found[7] == 16 && found[8..16] == key.to_be_bytes() && found[21] == KIND {
        true => Ok(()),
        false => Err(format!("the reservation is {found:02x?}")),
    }
}

fn run(disk: &File, key: u64) -> Result<(), String> {
    reserve(disk, 0, 0, key)?;
    reserve(disk, 1, key, 0)?;
    println!("keeper: reserved");
    let mut space = vec![0_u8; 2 * BLOCK];
    let start = space.as_ptr().align_offset(BLOCK);
    let block = &mut space[start..start + BLOCK];
    for number in 1_u64.. {
        look(disk, key)?;
        block[..8].copy_from_slice(&number.to_le_bytes());
        disk.write_all_at(block, 0).map_err(|error| error.to_string())?;
        sleep(Duration::from_millis(5));
    }
    Ok(())
}

fn main() {
    let mut words = std::env::args().skip(1);
    let device = words.next().expect("a device");
    let key = u64::from_str_radix(&words.next().expect("a key"), 16).expect("hexadecimal digits");
    // The kernel is still finding it.
    let disk = loop {
        match OpenOptions::new().read(true).write(true).custom_flags(O_DIRECT_AND_SYNC).open(&device) {
            Ok(disk) => break disk,
            Err(_) => sleep(Duration::from_millis(50)),
        }
    };
    if let Err(why) = run(&disk, key) {
        println!("keeper: {why}");
        let space = vec![0_u8; 2 * BLOCK];
        let start = space.as_ptr().align_offset(BLOCK);
        match disk.write_all_at(&space[start..start + BLOCK], 0) {
            Ok(()) => println!("keeper: it writes all the same"),
            Err(error) => println!("keeper: a write ends with: {error}"),
        }
    }
    loop {
        sleep(Duration::from_secs(60));
    }
}
