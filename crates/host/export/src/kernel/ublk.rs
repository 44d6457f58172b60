//! What the ublk driver needs: commands over io_uring, and the descriptors of requests, which it
//! shares with us.
//!
//! # What the kernel may touch, and until when
//!
//! A control command is given the address of one buffer, which [`Command`] owns and lets nobody see
//! before the command has ended; when it is dropped before that, the buffer is leaked. Commands of
//! a queue are given no address at all: data goes by pread and pwrite on the device.

#![expect(
    clippy::host_endian_bytes,
    reason = "the kernel's structures, in this machine's byte order"
)]

use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::ptr::NonNull;
use std::sync::Arc;
use std::time::Duration;

use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};
use rustix::io::Errno;
use rustix::mm::{MapFlags, ProtFlags};

/// Bytes of `struct ublksrv_ctrl_cmd`.
pub(crate) const CONTROL_BYTES: usize = 32;
/// Bytes of `struct ublksrv_io_desc`.
const DESCRIPTOR_BYTES: usize = 24;
/// The driver's largest depth: queues' descriptors lie so many apart in the device.
const DEPTH_MOST: usize = 4096;

/// One control command, on a ring of its own: they are few, and one that hangs is in nobody's way.
pub(crate) struct Command {
    ring: ManuallyDrop<IoUring<squeue::Entry128, cqueue::Entry>>,
    buffer: ManuallyDrop<Vec<u8>>,
    /// Open for as long as the kernel may look at its number.
    _control: Arc<File>,
    result: Option<i32>,
}

impl Command {
    /// Sends a command. The address and the length of the buffer are put into its header.
    pub(crate) fn send(
        control: &Arc<File>,
        operation: u32,
        header: &[u8; CONTROL_BYTES],
        buffer: Vec<u8>,
    ) -> io::Result<Self> {
        let ring = IoUring::<squeue::Entry128, cqueue::Entry>::builder().build(2)?;
        let mut command = Self {
            ring: ManuallyDrop::new(ring),
            buffer: ManuallyDrop::new(buffer),
            _control: Arc::clone(control),
            result: None,
        };
        let length = u16::try_from(command.buffer.len()).map_err(|_| Errno::INVAL)?;
        let address = command.buffer.as_mut_ptr().expose_provenance() as u64;
        let mut bytes = [0; 80];
        bytes[..CONTROL_BYTES].copy_from_slice(header);
        bytes[6..8].copy_from_slice(&length.to_ne_bytes());
        bytes[8..16].copy_from_slice(&address.to_ne_bytes());
        let target = Fd(control.as_raw_fd());
        let entry = opcode::UringCmd80::new(target, operation)
            .cmd(bytes)
            .build();
        // SAFETY: the descriptor is kept open by `_control`, and the buffer is neither freed nor
        // looked at until the completion has come (`wait`, `Drop`).
        unsafe { command.ring.submission().push(&entry) }.map_err(|_| Errno::AGAIN)?;
        while let Err(error) = command.ring.submit() {
            if error.kind() != io::ErrorKind::Interrupted {
                return Err(error);
            }
        }
        Ok(command)
    }

    /// Waits for the end of it, once more when a signal comes. `None`: it has not come yet.
    pub(crate) fn wait(&mut self, patience: Duration) -> io::Result<Option<i32>> {
        let time = Timespec::from(patience);
        while self.result.is_none() {
            let waited = self
                .ring
                .submitter()
                .submit_with_args(1, &SubmitArgs::new().timespec(&time));
            self.result = self.ring.completion().next().map(|entry| entry.result());
            match waited {
                Err(error) if error.raw_os_error() == Some(Errno::TIME.raw_os_error()) => break,
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(self.result)
    }

    /// What the kernel left in the buffer; nothing before the command has ended.
    pub(crate) fn answer(&self) -> &[u8] {
        match self.result {
            Some(_) => &self.buffer,
            None => &[],
        }
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        // SAFETY: both are dropped here only, once, and not used afterwards. The buffer goes only
        // when the kernel has said that it is done with it.
        unsafe {
            ManuallyDrop::drop(&mut self.ring);
            if self.result.is_some() {
                ManuallyDrop::drop(&mut self.buffer);
            }
        }
    }
}

/// The ring of one queue. Belongs to the thread that made it: the driver wants all commands of a
/// queue from one thread.
pub(crate) struct QueueRing {
    ring: IoUring,
    device: Arc<File>,
    queue: u16,
    alarm: Arc<OwnedFd>,
}

/// What came out of a ring.
pub(crate) enum Event {
    /// The alarm descriptor is readable.
    Alarm,
    /// The command of a tag ended so.
    Tag(u16, i32),
}

const ALARM: u64 = 1 << 32;

impl QueueRing {
    pub(crate) fn new(
        device: Arc<File>,
        queue: u16,
        depth: u16,
        alarm: Arc<OwnedFd>,
    ) -> io::Result<Self> {
        let entries = (u32::from(depth) + 1).next_power_of_two();
        let ring = IoUring::builder().setup_coop_taskrun().build(entries)?;
        Ok(Self {
            ring,
            device,
            queue,
            alarm,
        })
    }

    /// Gives the driver one tag, with the result of its last request.
    pub(crate) fn give(&mut self, operation: u32, tag: u16, result: i32) -> io::Result<()> {
        let mut bytes = [0; 16];
        bytes[..2].copy_from_slice(&self.queue.to_ne_bytes());
        bytes[2..4].copy_from_slice(&tag.to_ne_bytes());
        bytes[4..8].copy_from_slice(&result.to_ne_bytes());
        let target = Fd(self.device.as_raw_fd());
        let entry = opcode::UringCmd16::new(target, operation)
            .cmd(bytes)
            .build();
        self.push(&entry.user_data(u64::from(tag)))
    }

    /// Asks to be told when the alarm is readable; once.
    pub(crate) fn watch(&mut self) -> io::Result<()> {
        const READABLE: u32 = 1;
        let target = Fd(self.alarm.as_raw_fd());
        let entry = opcode::PollAdd::new(target, READABLE).build();
        self.push(&entry.user_data(ALARM))
    }

    fn push(&mut self, entry: &squeue::Entry) -> io::Result<()> {
        loop {
            // SAFETY: the entries of this file's two callers hold no address (the fields for one
            // are zero), and both descriptors live as long as the ring.
            if unsafe { self.ring.submission().push(entry) }.is_ok() {
                return Ok(());
            }
            match self.ring.submit() {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
    }

    /// Sends what was pushed and waits for at least one event.
    pub(crate) fn wait(&mut self, events: &mut Vec<Event>) -> io::Result<()> {
        match self.ring.submit_and_wait(1) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
        events.extend(
            self.ring
                .completion()
                .map(|entry| match u16::try_from(entry.user_data()) {
                    Ok(tag) => Event::Tag(tag, entry.result()),
                    Err(_) => Event::Alarm,
                }),
        );
        Ok(())
    }
}

/// One request as the driver describes it: `struct ublksrv_io_desc` without its address.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Description {
    pub(crate) operation: u32,
    pub(crate) sectors: u32,
    pub(crate) start: u64,
}

/// The descriptors of one queue, written by the driver, one for each tag.
pub(crate) struct Descriptions {
    start: NonNull<u8>,
    bytes: usize,
    depth: u16,
}

impl Descriptions {
    pub(crate) fn map(device: &File, queue: u16, depth: u16) -> io::Result<Self> {
        let page = rustix::param::page_size();
        let bytes = (usize::from(depth) * DESCRIPTOR_BYTES).next_multiple_of(page);
        let apart = (DEPTH_MOST * DESCRIPTOR_BYTES).next_multiple_of(page);
        let offset = (usize::from(queue) * apart) as u64;
        // SAFETY: a new mapping at a place of the kernel's choice, only to be read.
        let start = unsafe {
            rustix::mm::mmap(
                std::ptr::null_mut(),
                bytes,
                ProtFlags::READ,
                MapFlags::SHARED,
                device.as_fd(),
                offset,
            )?
        };
        let start = NonNull::new(start.cast()).ok_or(Errno::NOMEM)?;
        Ok(Self {
            start,
            bytes,
            depth,
        })
    }

    /// The request of a tag that the driver has handed out; `None` for a tag that there is not.
    pub(crate) fn get(&self, tag: u16) -> Option<Description> {
        if tag >= self.depth {
            return None;
        }
        // SAFETY: the tag is below the depth, so the 16 bytes read lie in the mapping; they are
        // aligned, for the mapping is and a descriptor is 24 bytes. The driver writes there before
        // it tells of the request, and not again until we have answered; the reads are volatile
        // because the memory is its, too, and every bit pattern of them is valid.
        unsafe {
            let at = self.start.add(usize::from(tag) * DESCRIPTOR_BYTES);
            Some(Description {
                operation: at.cast::<u32>().read_volatile(),
                sectors: at.add(4).cast::<u32>().read_volatile(),
                start: at.add(8).cast::<u64>().read_volatile(),
            })
        }
    }
}

impl Drop for Descriptions {
    fn drop(&mut self) {
        // SAFETY: our own mapping, to which nothing refers: `get` gives copies.
        let _ = unsafe { rustix::mm::munmap(self.start.as_ptr().cast(), self.bytes) };
    }
}
