//! One queue: a thread that takes requests from the driver and gives it answers. It never waits for
//! the disk: what it took is carried out by a task of the runtime, whose answer comes back through
//! the [`Port`].

#![expect(
    clippy::host_endian_bytes,
    reason = "an eventfd counts in this machine's byte order"
)]

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use rustix::event::EventfdFlags;

use super::wire::{self, errno};
use crate::kernel::ublk::{Description, Descriptions, Event, QueueRing};

/// Where a queue's thread is told things. At most one answer for each tag is in it.
#[derive(Debug)]
pub(super) struct Port {
    answers: Mutex<Vec<(u16, i32)>>,
    /// The alarm has been raised since the thread last looked.
    raised: AtomicBool,
    leaving: AtomicBool,
    alarm: Arc<OwnedFd>,
}

impl Port {
    pub(super) fn new() -> io::Result<Self> {
        let flags = EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK;
        Ok(Self {
            answers: Mutex::default(),
            raised: AtomicBool::new(false),
            leaving: AtomicBool::new(false),
            alarm: Arc::new(rustix::event::eventfd(0, flags)?),
        })
    }

    /// The result of a tag's request.
    pub(super) fn answer(&self, tag: u16, result: i32) {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.push((tag, result));
        drop(answers);
        self.raise();
    }

    /// The thread ends and leaves the device behind.
    pub(super) fn leave(&self) {
        self.leaving.store(true, Ordering::SeqCst);
        self.raise();
    }

    fn raise(&self) {
        if !self.raised.swap(true, Ordering::SeqCst) {
            // It can only fail when the counter is full, and then the alarm is raised.
            let _ = rustix::io::write(&self.alarm, &1_u64.to_ne_bytes());
        }
    }

    /// The alarm is taken down before the answers are taken out, so that none stays behind.
    fn take(&self, into: &mut Vec<(u16, i32)>) {
        let _ = rustix::io::read(&self.alarm, &mut [0_u8; 8]);
        self.raised.store(false, Ordering::SeqCst);
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        into.append(&mut answers);
    }
}

/// How a queue ended.
#[derive(Debug)]
pub(super) enum Over {
    /// The driver takes the device away.
    Removed,
    /// It was told to leave.
    Left,
    /// The driver or the ring failed.
    Failed(io::Error),
}

/// Serves a queue until it ends. `serve` must not wait.
pub(super) fn run(
    device: &Arc<File>,
    queue: u16,
    depth: u16,
    port: &Port,
    serve: impl FnMut(u16, Description),
) -> Over {
    match serve_queue(device, queue, depth, port, serve) {
        Ok(over) => over,
        Err(error) => Over::Failed(error),
    }
}

fn serve_queue(
    device: &Arc<File>,
    queue: u16,
    depth: u16,
    port: &Port,
    mut serve: impl FnMut(u16, Description),
) -> io::Result<Over> {
    let descriptions = Descriptions::map(device, queue, depth)?;
    let mut ring = QueueRing::new(Arc::clone(device), queue, depth, Arc::clone(&port.alarm))?;
    for tag in 0..depth {
        ring.give(wire::FETCH, tag, 0)?;
    }
    ring.watch()?;
    let mut tags_left = depth;
    let (mut events, mut answers) = (Vec::new(), Vec::new());
    while tags_left > 0 {
        ring.wait(&mut events)?;
        for event in events.drain(..) {
            match event {
                Event::Alarm => {
                    port.take(&mut answers);
                    ring.watch()?;
                }
                Event::Tag(tag, 0) => {
                    let told = descriptions.get(tag);
                    serve(tag, told.ok_or(io::ErrorKind::InvalidData)?);
                }
                Event::Tag(_, errno::ENODEV) => tags_left -= 1,
                Event::Tag(_, error) => return Err(io::Error::from_raw_os_error(-error)),
            }
        }
        if port.leaving.load(Ordering::SeqCst) {
            return Ok(Over::Left);
        }
        for (tag, result) in answers.drain(..) {
            ring.give(wire::COMMIT, tag, result)?;
        }
    }
    Ok(Over::Removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alarmed(port: &Port) -> bool {
        rustix::io::read(&port.alarm, &mut [0_u8; 8]).is_ok()
    }

    #[test]
    fn answers_are_taken_once_and_raise_one_alarm() {
        let port = Port::new().expect("an eventfd");
        assert!(!alarmed(&port));
        port.answer(3, 512);
        port.answer(4, errno::EIO);
        let mut taken = Vec::new();
        port.take(&mut taken);
        assert_eq!(taken, [(3, 512), (4, errno::EIO)]);
        assert!(!alarmed(&port), "taken down with the answers");
        port.take(&mut taken);
        assert_eq!(taken.len(), 2);
        port.answer(3, 0);
        assert!(alarmed(&port), "raised anew");
    }
}
